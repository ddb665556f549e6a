//! Compares the options of a bond, bridge or VLAN with its definition. They are read from the kernel, so the comparison
//! holds for every network manager. No I/O.

use serde_json::Value;
use statemachine::network::{BondMode, BondOptions, BondingMode, InterfaceKind};

use crate::kernel::Link;

/// The kernel's defaults of the compared options of a bond. The empty text stands for an unset option.
const BOND_DEFAULTS: [(&str, &str); 17] = [
    ("xmit_hash_policy", "layer2"),
    ("lacp_rate", "slow"),
    ("miimon", "0"),
    ("ad_select", "stable"),
    ("fail_over_mac", "none"),
    ("primary", ""),
    ("primary_reselect", "always"),
    ("updelay", "0"),
    ("downdelay", "0"),
    ("arp_interval", "0"),
    ("arp_ip_target", ""),
    ("arp_validate", "none"),
    ("min_links", "0"),
    ("arp_all_targets", "any"),
    ("tlb_dynamic_lb", "1"),
    ("packets_per_slave", "1"),
    ("all_slaves_active", "0"),
];

/// The options that `link` has and that its definition lacks, for the list of losses. An option that the definition
/// sets to another value is a requested change.
pub(crate) fn dropped_options(link: &Link, kind: &InterfaceKind, bond: &BondOptions) -> Vec<String> {
    let (name, old_kind) = (&link.name, link.info.kind.as_deref().unwrap_or_default());
    let new_values = match (old_kind, kind) {
        ("bond", InterfaceKind::Bond { mode, .. }) => implied_bond_values(link, *mode, bond),
        ("bridge", InterfaceKind::Bridge { .. }) => {
            ["stp_state", "vlan_filtering"].map(|it| (it, "0".to_owned())).into()
        }
        ("vlan", InterfaceKind::Vlan { .. }) => vec![("protocol", "802.1Q".to_owned())],
        _ => Vec::new(),
    };
    let lost_options = new_values.into_iter().filter_map(|(option, new_value)| {
        let value = current_value(link, option).filter(|value| *value != new_value)?;
        Some(format!("the {old_kind} option `{option} {value}` of {name}"))
    });
    lost_options.collect()
}

/// The values that a bond gets although its definition does not request them.
fn implied_bond_values(link: &Link, base_mode: BondMode, bond: &BondOptions) -> Vec<(&'static str, String)> {
    let (new_mode, requested, effective) =
        (bond.mode(base_mode), bond.settings(), bond.with_defaults(base_mode).settings());
    let old_mode_name = current_value(link, "mode").unwrap_or_default();
    let old_mode = BondingMode::ALL.iter().copied().find(|mode| mode.as_str() == old_mode_name).unwrap_or(new_mode);
    // Only a definition that names a mode can change the default one.
    let mode = (old_mode != BondingMode::ActiveBackup).then(|| ("mode", new_mode.as_str().to_owned()));
    let is_requested = |option: &str| {
        requested.iter().any(|(name, _)| *name == option) || option == "miimon" && bond.arp_interval.is_some()
    };
    // An option without effect in the old mode is no loss. One that the new mode lacks goes with a listed mode.
    let is_relevant = |option: &str| old_mode.supports(option) && (new_mode.supports(option) || mode.is_none());
    let options = BOND_DEFAULTS.into_iter().filter(|(option, _)| !is_requested(option) && is_relevant(option));
    let values = options.map(|(option, default)| {
        let value = effective.iter().find(|(name, _)| *name == option).map_or(default, |(_, value)| value.as_str());
        (option, value.to_owned())
    });
    mode.clone().into_iter().chain(values).collect()
}

/// The first of these options that a bond lacks in the kernel, as `OPTION VALUE`.
pub(crate) fn first_unapplied_option(link: &Link, bond: &BondOptions) -> Option<String> {
    let to_set = |text: &str| text.split(',').map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
    let is_applied = |option: &str, value: &str| {
        let default = || BOND_DEFAULTS.iter().find(|(name, _)| *name == option).map(|(_, value)| (*value).to_owned());
        current_value(link, option).or_else(default).is_some_and(|current| to_set(&current) == to_set(value))
    };
    let (option, value) = bond.settings().into_iter().find(|(option, value)| !is_applied(option, value))?;
    Some(format!("{option} {value}"))
}

/// The value of an option in the output of `ip -details link`, which has its own name for one.
fn current_value(link: &Link, option: &str) -> Option<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match &link.info.data[if option == "lacp_rate" { "ad_lacp_rate" } else { option }] {
        Value::Null => None,
        Value::Array(values) => Some(values.iter().map(text).collect::<Vec<_>>().join(",")),
        value => Some(text(value)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kernel::{self, tests::enter_new_network};
    use crate::program::run;

    /// Creates `up0` with the member `eno1`, and returns whether the kernel has accepted the options.
    fn create(bond: &BondOptions) -> bool {
        let (primary, others): (Vec<_>, Vec<_>) = bond.settings().into_iter().partition(|it| it.0 == "primary");
        let [primary, others] = [primary, others]
            .map(|all| all.iter().map(|(option, value)| format!(" {option} {value}")).collect::<String>());
        let script = format!(
            "ip link delete up0 || true; ip link add up0 type bond{others}; ip link set eno1 down master up0
            ip link set up0 type bond{primary}"
        );
        run(&["sh", "-ec", &script]).is_ok()
    }

    #[test]
    fn with_bonding_the_kernel_accepts_each_supported_option_and_a_takeover_keeps_it() {
        enter_new_network("ip link add eno1 type veth peer sw1");
        let groups = [
            ("miimon", json!({"miimon": 50, "updelay": 200, "downdelay": 100})),
            ("primary", json!({"primary": "eno1", "primary_reselect": "failure"})),
            ("lacp_rate", json!({"lacp_rate": "slow", "min_links": 1})),
            ("xmit_hash_policy", json!({"xmit_hash_policy": "encap2+3"})),
            (
                "arp_interval",
                json!({"arp_interval": 500, "arp_ip_target": ["192.0.2.2", "192.0.2.1"], "arp_validate": "all"}),
            ),
        ];
        for &mode in BondingMode::ALL {
            let kind = InterfaceKind::Bond { mode: mode.base_mode(), members: vec!["eno1".to_owned()] };
            let plain = BondOptions { mode: Some(mode), ..BondOptions::default() };
            for (option, group) in &groups {
                let bond = BondOptions { mode: Some(mode), ..serde_json::from_value(group.clone()).unwrap() };
                // The kernel stores a hash policy also in the modes that ignore it.
                let is_accepted = mode.supports(option) || *option == "xmit_hash_policy";
                assert_eq!(create(&bond.with_defaults(mode.base_mode())), is_accepted, "{bond:?}");
                if mode.supports(option) {
                    let link = kernel::links().unwrap().into_iter().find(|link| link.name == "up0").unwrap();
                    assert_eq!(
                        (first_unapplied_option(&link, &bond), dropped_options(&link, &kind, &bond)),
                        (None, Vec::new()),
                        "{bond:?}"
                    );
                    assert!(dropped_options(&link, &kind, &plain).concat().contains(option), "{bond:?}");
                }
            }
        }
    }
}
