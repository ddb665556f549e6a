//! Affinity groups: affinity and anti-affinity rules among VMs, and between VMs and hosts.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{ClusterId, HostId, VmId};

/// The rule of a group. A soft rule (`prefer-`) may be violated; a VM that would violate a hard rule does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Affinity {
    /// No rule.
    #[default]
    None,
    Together,
    Apart,
    PreferTogether,
    PreferApart,
}

impl Affinity {
    pub fn is_hard(self) -> bool {
        matches!(self, Affinity::Together | Affinity::Apart)
    }

    pub fn is_together(self) -> bool {
        matches!(self, Affinity::Together | Affinity::PreferTogether)
    }
}

impl fmt::Display for Affinity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Affinity::None => "none",
            Affinity::Together => "together",
            Affinity::Apart => "apart",
            Affinity::PreferTogether => "prefer-together",
            Affinity::PreferApart => "prefer-apart",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffinityGroup {
    pub name: String,
    pub cluster: ClusterId,
    /// 1 to 100. When soft rules conflict, groups with a higher priority win.
    pub priority: u8,
    /// Whether the VMs share one host (affinity) or run on different hosts (anti-affinity).
    pub among_vms: Affinity,
    /// Whether the VMs run on the group's hosts or avoid them.
    pub with_hosts: Affinity,
    /// Sorted and without duplicates.
    pub vms: Vec<VmId>,
    pub hosts: Vec<HostId>,
}

impl AffinityGroup {
    /// The most groups in a site.
    pub const MAX: usize = 1000;
    /// The most VMs in a group.
    pub const MAX_VMS: usize = 1000;
    /// The most groups that one VM can be in.
    pub const MAX_PER_VM: usize = 16;
    pub const DEFAULT_PRIORITY: u8 = 50;

    pub fn has_vm(&self, vm: VmId) -> bool {
        self.vms.binary_search(&vm).is_ok()
    }

    pub fn has_host(&self, host: HostId) -> bool {
        self.hosts.binary_search(&host).is_ok()
    }
}
