//! Which machine or outlets a fence device controls, as far as its options show.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::FenceDevice;

/// Options of the fence agents that say how to reach a device, not which one. An unknown option is taken to select.
const TUNING: [&str; 15] = [
    "auth",
    "cipher",
    "cmd_prompt",
    "delay",
    "identity_file",
    "lanplus",
    "login",
    "notls",
    "plug_separator",
    "privlvl",
    "retry_on",
    "secure",
    "ssh",
    "timeout",
    "username",
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    /// `None` for a device with an address, because several agents can reach the same one.
    agent: Option<&'a str>,
    selectors: BTreeMap<String, &'a str>,
    plugs: BTreeSet<&'a str>,
}

impl<'a> Target<'a> {
    pub(crate) fn of(device: &'a FenceDevice) -> Target<'a> {
        let options = device.options.iter().map(|(key, value)| (canonical_name(key), value.as_str()));
        let mut selectors: BTreeMap<String, &str> = options.collect();
        let separator = selectors.get("plug_separator").copied().filter(|it| !it.is_empty()).unwrap_or(",");
        let plugs = selectors.remove("plug").into_iter().flat_map(|list| list.split(separator));
        // Agents that read a plug as a number take 04 for 4.
        let plugs =
            plugs.map(|plug| if plug.parse::<u32>().is_ok() { plug.trim_start_matches('0') } else { plug }).collect();
        selectors.retain(|key, _| !is_tuning(key));
        Target { agent: (!selectors.contains_key("ip")).then_some(device.agent.as_str()), selectors, plugs }
    }

    /// Whether both switch a common machine or outlet. Devices whose options select nothing are not comparable.
    pub(crate) fn overlaps(&self, other: &Target<'_>) -> bool {
        let is_whole_device = self.plugs.is_empty() && other.plugs.is_empty() && !self.selectors.is_empty();
        let shares_plug = self.plugs.iter().any(|plug| other.plugs.contains(plug));
        self.agent == other.agent && self.selectors == other.selectors && (is_whole_device || shares_plug)
    }
}

/// The agents accept `-` for `_`, and older names of some options.
fn canonical_name(key: &str) -> String {
    match key {
        "port" => "plug".to_owned(),
        "ipaddr" => "ip".to_owned(),
        _ => key.replace('-', "_"),
    }
}

fn is_tuning(key: &str) -> bool {
    TUNING.contains(&key)
        || FenceDevice::is_credential(key)
        || ["ssl", "snmp_", "inet"].iter().any(|prefix| key.starts_with(prefix))
        || ["_timeout", "_wait"].iter().any(|suffix| key.ends_with(suffix))
}
