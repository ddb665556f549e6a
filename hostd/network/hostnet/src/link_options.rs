//! The options of an existing bond, bridge or VLAN that a takeover changes. They are read from the kernel, so the
//! comparison holds for every network manager. No I/O.

use serde_json::Value;
use statemachine::network::{BondMode, InterfaceKind};

use crate::kernel::Link;

/// The options that `link` has and that an interface of `kind` lacks, for the list of losses. The names and values are
/// those of `ip -details link`. The new values come from `networkd` and `keyfiles`, or are the kernel's defaults.
pub(crate) fn losses(link: &Link, kind: &InterfaceKind) -> Vec<String> {
    let current = |option: &str| match &link.info.data[option] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let (name, old_kind) = (&link.name, link.info.kind.as_deref().unwrap_or_default());
    let mut kept: Vec<(&str, &[&str])> = Vec::new();
    match (old_kind, kind) {
        ("bond", InterfaceKind::Bond { mode, .. }) => {
            // 802.3ad is not the default, so a definition with it requests the change, with the options of that mode.
            let was_lacp = current("mode").is_some_and(|old| old == BondMode::Lacp.as_str());
            let (modes, policies, rates): (&[&str], &[&str], &[&str]) = match mode {
                BondMode::ActiveBackup => (&["active-backup"], &["layer2"], &["slow"]),
                BondMode::Lacp if was_lacp => (&["802.3ad"], &["layer3+4"], &["fast"]),
                BondMode::Lacp => (&["active-backup"], &["layer2", "layer3+4"], &["slow", "fast"]),
            };
            kept.extend([("mode", modes), ("xmit_hash_policy", policies), ("ad_lacp_rate", rates)]);
            kept.extend::<[(_, &[&str]); 4]>([
                ("miimon", &["100"]),
                ("ad_select", &["stable"]),
                ("fail_over_mac", &["none"]),
                ("primary", &[]),
            ]);
            kept.extend(["updelay", "downdelay", "arp_interval", "min_links"].map(|option| (option, &["0"][..])));
        }
        ("bridge", InterfaceKind::Bridge { .. }) => {
            kept.extend(["stp_state", "vlan_filtering"].map(|option| (option, &["0"][..])));
        }
        ("vlan", InterfaceKind::Vlan { .. }) => kept.push(("protocol", &["802.1Q"])),
        _ => {}
    }
    let changed = kept.into_iter().filter_map(|(option, values)| {
        let value = current(option).filter(|value| !values.contains(&value.as_str()))?;
        Some(format!("the {old_kind} option `{option} {value}` of {name}"))
    });
    changed.collect()
}
