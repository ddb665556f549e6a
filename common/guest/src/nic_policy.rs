//! The settings of a NIC that its host enforces outside the VMM. They apply to a running guest immediately.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Nic;

/// The fields of [`Nic`] with the same names. The default restricts nothing, and sorts first.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct NicPolicy {
    pub security_groups: BTreeSet<String>,
    pub rate_in_kbps: u32,
    pub rate_out_kbps: u32,
    pub mirror: bool,
}

impl NicPolicy {
    pub const MAX_GROUPS: usize = 8;
    pub const RATES_KBPS: RangeInclusive<u32> = 64..=100_000_000;

    pub fn is_default(&self) -> bool {
        *self == NicPolicy::default()
    }

    /// A rate in the largest unit that shows it exactly, such as `2500kbit` or `1Gbit`.
    pub fn rate_text(kbps: u32) -> String {
        let unit = [(1_000_000, "Gbit"), (1000, "Mbit")].into_iter().find(|(size, _)| kbps.is_multiple_of(*size));
        let (size, name) = unit.unwrap_or((1, "kbit"));
        format!("{}{name}", kbps / size)
    }

    /// The settings that differ from their defaults, in the syntax of `--nic`.
    pub fn options(&self) -> Vec<String> {
        let rates = [("rate-in", self.rate_in_kbps), ("rate-out", self.rate_out_kbps)].into_iter();
        let rates = rates.filter(|(_, kbps)| *kbps > 0).map(|(name, kbps)| format!("{name}={}", Self::rate_text(kbps)));
        let groups = self.security_groups.iter().map(|group| format!("group={group}"));
        groups.chain(rates).chain(self.mirror.then(|| "mirror=on".to_owned())).collect()
    }
}

impl fmt::Display for NicPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_default() {
            true => f.write_str("no security group, rate limit or mirroring"),
            false => f.write_str(&self.options().join(",")),
        }
    }
}

impl Nic {
    pub fn policy(&self) -> NicPolicy {
        let Nic { rate_in_kbps, rate_out_kbps, mirror, .. } = *self;
        NicPolicy { security_groups: self.security_groups.clone(), rate_in_kbps, rate_out_kbps, mirror }
    }

    pub fn set_policy(&mut self, policy: NicPolicy) {
        let NicPolicy { security_groups, rate_in_kbps, rate_out_kbps, mirror } = policy;
        (self.security_groups, self.mirror) = (security_groups, mirror);
        (self.rate_in_kbps, self.rate_out_kbps) = (rate_in_kbps, rate_out_kbps);
    }
}
