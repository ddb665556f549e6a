//! Which machine or outlets a fence device controls, as far as its options show.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::collect::CollectMap;
use crate::ids::HostId;
use crate::state::{FenceDevice, State};

/// Fence agent options that specify how to reach a device, not which one. An unknown option is assumed to select a
/// device.
const TUNING_OPTIONS: [&str; 15] = [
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

/// IPMI's default port. An address selects the same device with and without it.
const IPMI_PORT: &str = "623";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    /// `None` for a device with an address, because several agents can reach the same one.
    agent: Option<&'a str>,
    selectors: BTreeMap<String, &'a str>,
    plugs: BTreeSet<&'a str>,
}

impl<'a> Target<'a> {
    pub(crate) fn from_device(device: &'a FenceDevice) -> Target<'a> {
        let options = device.options.iter().map(|(key, value)| (canonical_name(key), value.as_str()));
        let mut selectors: BTreeMap<String, &str> = options.collect_map();
        let separator = selectors.get("plug_separator").copied().filter(|it| !it.is_empty()).unwrap_or(",");
        let plugs = selectors.remove("plug").into_iter().flat_map(|list| list.split(separator));
        // Agents that read a plug as a number take 04 for 4.
        let plugs =
            plugs.map(|plug| if plug.parse::<u32>().is_ok() { plug.trim_start_matches('0') } else { plug }).collect();
        selectors.retain(|key, value| !is_tuning_option(key) && (key != "ipport" || *value != IPMI_PORT));
        if let Some(address) = selectors.get_mut("ip") {
            *address = without_ipmi_port(address);
        }
        Target { agent: (!selectors.contains_key("ip")).then_some(device.agent.as_str()), selectors, plugs }
    }

    /// Whether both switch a common machine or outlet. Devices whose options select nothing are not comparable.
    pub(crate) fn overlaps(&self, other: &Target<'_>) -> bool {
        let is_whole_device = self.plugs.is_empty() && other.plugs.is_empty() && !self.selectors.is_empty();
        let shares_plug = self.plugs.iter().any(|plug| other.plugs.contains(plug));
        self.agent == other.agent && self.selectors == other.selectors && (is_whole_device || shares_plug)
    }

    /// An option value that is the name or an address of another host of the site, and that host.
    pub(crate) fn targeted_other_host(&self, state: &State, owner: HostId) -> Option<(&'a str, HostId)> {
        // With a plug or a port, the address may be that of a hypervisor or a proxy that serves several machines.
        let is_whole_device = self.plugs.is_empty() && self.selectors.len() == 1;
        let address = self.selectors.get("ip").filter(|_| is_whole_device);
        let names = ["uuid", "nodename"].into_iter().filter_map(|key| self.selectors.get(key));
        let values = self.plugs.iter().chain(names).chain(address).copied();
        // A number is an outlet, and several hosts can have one address, such as that of libvirt's default bridge.
        let mut values = values.filter(|value| value.parse::<u32>().is_err() && !identifies_host(state, owner, value));
        values.find_map(|value| {
            let (host, _) = state.hosts.iter().find(|(host, _)| identifies_host(state, **host, value))?;
            Some((value, *host))
        })
    }

    /// Two names of one option that have different values. The agent would use only one of them.
    pub(crate) fn conflicting_options(device: &FenceDevice) -> Option<(&str, &str)> {
        let mut seen = BTreeMap::new();
        device.options.iter().find_map(|(key, value)| {
            let (first_key, first_value) = seen.insert(canonical_name(key), (key, value))?;
            (first_value != value).then_some((first_key.as_str(), key.as_str()))
        })
    }
}

/// Whether the value is the host's name, its address in the site, or an address of one of its NICs.
fn identifies_host(state: &State, id: HostId, value: &str) -> bool {
    let Some(host) = state.hosts.get(&id) else { return false };
    let Ok(ip) = value.parse::<IpAddr>() else { return host.name.eq_ignore_ascii_case(host_name(state, value)) };
    let nics = state.host_inventories.get(&id).into_iter().flat_map(|machine| &machine.nics);
    host.address.parse::<SocketAddr>().is_ok_and(|address| address.ip() == ip)
        || nics.flat_map(|nic| &nic.addresses).any(|network| network.addr() == ip)
}

/// The first label of a DNS name, unless a host has the full name.
fn host_name<'a>(state: &State, name: &'a str) -> &'a str {
    match name.split_once('.') {
        Some((label, _)) if !state.hosts.values().any(|host| host.name.eq_ignore_ascii_case(name)) => label,
        _ => name,
    }
}

fn without_ipmi_port(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((host, IPMI_PORT)) if !host.contains(':') || host.ends_with(']') => host.trim_matches(['[', ']']),
        _ => address,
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

fn is_tuning_option(key: &str) -> bool {
    TUNING_OPTIONS.contains(&key)
        || FenceDevice::is_credential(key)
        || ["ssl", "snmp_", "inet"].iter().any(|prefix| key.starts_with(prefix))
        || ["_timeout", "_wait"].iter().any(|suffix| key.ends_with(suffix))
}
