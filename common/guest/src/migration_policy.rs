//! The live migration policy.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Live migration settings. An omitted value is inherited from the cluster, and then from [`MigrationPolicy::DEFAULT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = MigrationPolicyBody)]
pub struct MigrationPolicy {
    /// Whether the cluster may migrate the VM automatically, for example when its host enters maintenance.
    pub automatic: Option<bool>,
    /// The maximum downtime while the last of the guest's memory is sent.
    pub downtime_ms: Option<u32>,
    /// The bandwidth limit.
    pub mib_per_second: Option<u32>,
    /// The migration timeout, in seconds per GiB of guest memory.
    pub seconds_per_gib: Option<u32>,
}

impl MigrationPolicy {
    pub const DEFAULT: MigrationPolicy =
        MigrationPolicy { automatic: Some(true), downtime_ms: Some(300), mib_per_second: None, seconds_per_gib: None };
    /// The timeout that the VMM uses if no policy sets one.
    pub const DEFAULT_SECONDS_PER_GIB: u32 = 800;
    pub const MAX_DOWNTIME_MS: u32 = 60_000;
    pub const MAX_MIB_PER_SECOND: u32 = 100_000;
    pub const MAX_SECONDS_PER_GIB: u32 = 86_400;

    /// Returns this policy, with unset values taken from `other`.
    pub fn or(self, other: MigrationPolicy) -> MigrationPolicy {
        MigrationPolicy {
            automatic: self.automatic.or(other.automatic),
            downtime_ms: self.downtime_ms.or(other.downtime_ms),
            mib_per_second: self.mib_per_second.or(other.mib_per_second),
            seconds_per_gib: self.seconds_per_gib.or(other.seconds_per_gib),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vm_settings_override_cluster_settings() {
        let cluster =
            MigrationPolicy { automatic: Some(false), mib_per_second: Some(50), ..MigrationPolicy::default() };
        let guest = MigrationPolicy { downtime_ms: Some(20), mib_per_second: Some(10), ..MigrationPolicy::default() };
        let both = guest.or(cluster).or(MigrationPolicy::DEFAULT);
        assert_eq!((both.automatic, both.downtime_ms, both.mib_per_second), (Some(false), Some(20), Some(10)));
    }
}
