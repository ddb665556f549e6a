//! The modes and options of a bond, and the combinations that Linux supports. The names are those of the kernel's
//! `Documentation/networking/bonding.rst`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::BondMode;
use super::host_config::is_unicast;
use crate::reasons;

/// Defines an enum whose values have the kernel's names, also in JSON.
///
/// utoipa would ignore a `literal` fragment in `rename`.
macro_rules! kernel_enum {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:tt),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[non_exhaustive]
        pub enum $name { $(#[serde(rename = $text)] $variant),+ }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant),+];

            pub fn as_str(self) -> &'static str {
                match self { $($name::$variant => $text),+ }
            }
        }
    };
}

kernel_enum! {
    /// All modes of Linux, in the order of their numbers.
    BondingMode {
        BalanceRr = "balance-rr",
        ActiveBackup = "active-backup",
        BalanceXor = "balance-xor",
        Broadcast = "broadcast",
        Lacp = "802.3ad",
        BalanceTlb = "balance-tlb",
        BalanceAlb = "balance-alb",
    }
}

kernel_enum! {
    /// The headers that select the member for a packet.
    BondHashPolicy {
        Layer2 = "layer2",
        Layer23 = "layer2+3",
        Layer34 = "layer3+4",
        Encap23 = "encap2+3",
        Encap34 = "encap3+4",
    }
}

kernel_enum! {
    /// How often the switch is to send LACP packets: every 30 seconds, or every second.
    LacpRate { Slow = "slow", Fast = "fast" }
}

kernel_enum! {
    /// When a primary member that has recovered becomes active again.
    PrimaryReselect { Always = "always", Better = "better", Failure = "failure" }
}

kernel_enum! {
    /// The members on which only the monitor's own ARP packets prove a link, and not any traffic.
    ArpValidate { None = "none", Active = "active", Backup = "backup", All = "all" }
}

/// The options of a bond. Times are in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BondOptions {
    /// Replaces the mode of the definition, which must be `802.3ad` for that mode, and `active-backup` for all others.
    pub mode: Option<BondingMode>,
    /// The interval of the carrier check. Default: 100, or 0 with `arp_interval`.
    pub miimon: Option<u32>,
    /// How long a member must have its carrier before it is used. A multiple of `miimon`.
    pub updelay: Option<u32>,
    /// How long a member stays in use without its carrier. A multiple of `miimon`.
    pub downdelay: Option<u32>,
    /// For `802.3ad`. Default: `fast`.
    pub lacp_rate: Option<LacpRate>,
    /// For `802.3ad`: the bond has no carrier with fewer working members.
    pub min_links: Option<u32>,
    /// For `802.3ad`, where the default is `layer3+4`, and for `balance-xor` and `balance-tlb`, where it is `layer2`.
    pub xmit_hash_policy: Option<BondHashPolicy>,
    /// The preferred member, for `active-backup`, `balance-tlb` and `balance-alb`.
    pub primary: Option<String>,
    pub primary_reselect: Option<PrimaryReselect>,
    /// The interval of ARP requests, which replace the carrier check. Not for `802.3ad`, `balance-tlb` and `balance-alb`.
    pub arp_interval: Option<u32>,
    /// The addresses that the ARP requests query.
    #[schema(value_type = Vec<String>)]
    pub arp_ip_target: Vec<Ipv4Addr>,
    pub arp_validate: Option<ArpValidate>,
}

impl From<BondMode> for BondingMode {
    fn from(mode: BondMode) -> BondingMode {
        match mode {
            BondMode::ActiveBackup => BondingMode::ActiveBackup,
            BondMode::Lacp => BondingMode::Lacp,
        }
    }
}

impl BondingMode {
    /// The mode in the bond's definition. Released clients and stored data have only these two.
    pub fn base_mode(self) -> BondMode {
        if self == BondingMode::Lacp { BondMode::Lacp } else { BondMode::ActiveBackup }
    }

    /// Whether an option works in this mode. The kernel rejects or ignores the others.
    pub fn supports(self, option: &str) -> bool {
        use BondingMode::{ActiveBackup, BalanceAlb, BalanceTlb, BalanceXor, Lacp};
        match option {
            "lacp_rate" | "min_links" => self == Lacp,
            "xmit_hash_policy" => matches!(self, Lacp | BalanceXor | BalanceTlb),
            "primary" | "primary_reselect" => matches!(self, ActiveBackup | BalanceTlb | BalanceAlb),
            "arp_interval" | "arp_ip_target" | "arp_validate" => !matches!(self, Lacp | BalanceTlb | BalanceAlb),
            _ => true,
        }
    }
}

impl BondOptions {
    const DEFAULT_MIIMON_MS: u32 = 100;
    /// No trial lasts longer.
    const MAX_TIME_MS: u32 = 600_000;

    /// The effective mode of a bond whose definition has `base`.
    pub fn mode(&self, base: BondMode) -> BondingMode {
        self.mode.unwrap_or(base.into())
    }

    /// The options that are set, with the kernel's names and values. Commas separate the ARP targets.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let to_text = |value: Option<u32>| value.map(|value| value.to_string());
        let targets: Vec<String> = self.arp_ip_target.iter().map(Ipv4Addr::to_string).collect();
        let options = [
            ("mode", self.mode.map(|it| it.as_str().to_owned())),
            ("miimon", to_text(self.miimon)),
            ("updelay", to_text(self.updelay)),
            ("downdelay", to_text(self.downdelay)),
            ("lacp_rate", self.lacp_rate.map(|it| it.as_str().to_owned())),
            ("min_links", to_text(self.min_links)),
            ("xmit_hash_policy", self.xmit_hash_policy.map(|it| it.as_str().to_owned())),
            ("primary", self.primary.clone()),
            ("primary_reselect", self.primary_reselect.map(|it| it.as_str().to_owned())),
            ("arp_interval", to_text(self.arp_interval)),
            ("arp_ip_target", (!targets.is_empty()).then(|| targets.join(","))),
            ("arp_validate", self.arp_validate.map(|it| it.as_str().to_owned())),
        ];
        options.into_iter().filter_map(|(option, value)| Some((option, value?))).collect()
    }

    /// These options with Quorate's defaults, where those differ from the kernel's.
    pub fn with_defaults(&self, base: BondMode) -> BondOptions {
        let mode = self.mode(base);
        let is_lacp = mode == BondingMode::Lacp;
        BondOptions {
            mode: Some(mode),
            miimon: Some(self.miimon_ms()),
            lacp_rate: self.lacp_rate.or(is_lacp.then_some(LacpRate::Fast)),
            // The hash includes the ports, so that the connections of one migration use several members.
            xmit_hash_policy: self.xmit_hash_policy.or(is_lacp.then_some(BondHashPolicy::Layer34)),
            ..self.clone()
        }
    }

    fn miimon_ms(&self) -> u32 {
        self.miimon.unwrap_or(if self.arp_interval.is_some() { 0 } else { Self::DEFAULT_MIIMON_MS })
    }

    pub(super) fn check(&self, base: BondMode, members: &[String]) -> Result<(), String> {
        let mode = self.mode(base);
        if mode.base_mode() != base {
            return Err(reasons::bond_modes_differ(&mode.as_str(), &mode.base_mode().as_str()));
        }
        if let Some((option, _)) = self.settings().into_iter().find(|(option, _)| !mode.supports(option)) {
            return Err(reasons::bond_option_unsupported(&mode.as_str(), &option));
        }
        if let Some(primary) = self.primary.as_ref().filter(|primary| !members.contains(primary)) {
            return Err(reasons::bond_primary_not_member(&primary));
        }
        if self.min_links.is_some_and(|count| count as usize > members.len()) {
            return Err(reasons::bond_min_links_too_high(&members.len()));
        }
        let (has_arp, has_targets) = (self.arp_interval.is_some(), !self.arp_ip_target.is_empty());
        for (option, is_set, needed, has_needed) in [
            ("primary_reselect", self.primary_reselect.is_some(), "primary", self.primary.is_some()),
            ("arp_interval", has_arp, "arp_ip_target", has_targets),
            ("arp_ip_target", has_targets, "arp_interval", has_arp),
            ("arp_validate", self.arp_validate.is_some(), "arp_interval", has_arp),
        ] {
            if is_set && !has_needed {
                return Err(reasons::bond_option_needs(&option, &needed));
            }
        }
        self.check_times()?;
        let mut seen = BTreeSet::new();
        self.arp_ip_target.iter().try_for_each(|target| match target {
            _ if !is_unicast((*target).into()) || target.octets()[0] == 0 => Err(reasons::arp_target_invalid(&target)),
            _ if !seen.insert(target) => Err(reasons::listed_twice(&target)),
            _ => Ok(()),
        })
    }

    fn check_times(&self) -> Result<(), String> {
        let miimon = self.miimon_ms();
        let delays = [("updelay", self.updelay.unwrap_or(0)), ("downdelay", self.downdelay.unwrap_or(0))];
        // The kernel turns one monitor off when the other is set.
        if self.arp_interval.is_some() && (miimon > 0 || self.updelay.is_some() || self.downdelay.is_some()) {
            return Err(reasons::BOND_TWO_MONITORS.to_owned());
        }
        let (monitor, interval) = self.arp_interval.map_or(("miimon", miimon), |interval| ("arp_interval", interval));
        // Without a monitor, a bond keeps sending through a dead member.
        if !(1..=Self::MAX_TIME_MS).contains(&interval) {
            return Err(reasons::bond_interval_out_of_range(&monitor, &Self::MAX_TIME_MS));
        }
        // The kernel would round the delay down.
        match delays.into_iter().find(|(_, delay)| delay % interval != 0 || *delay > Self::MAX_TIME_MS) {
            Some((option, _)) => Err(reasons::bond_delay_invalid(&option, &miimon, &Self::MAX_TIME_MS)),
            None => Ok(()),
        }
    }
}
