//! The nftables rules in the namespace of a physical network, as text. No I/O.

use std::collections::BTreeMap;

use pnet_base::MacAddr;
use statemachine::network::{Entry, NicFilter, NicProfile};

use super::probe::{ETHER_TYPE, MAGIC};
use crate::floating::PORT_PREFIX;
use crate::health::guest::{IS_SYNTHETIC, PORT as SYNTHETIC_PORT};
use crate::rules::{UPLINK, list};
use crate::tap;

/// 802.1Q, 802.1ad, and the type that switches used for stacked tags before 802.1ad.
const TAG_TYPES: &str = "{ 0x8100, 0x88a8, 0x9100 }";

#[derive(PartialEq, Eq)]
pub(super) struct Rules {
    /// Those of the profiles, numbered in the order of their names.
    chains: String,
    /// The number of each tap's profile. A NIC that is being unplugged can share its tap with a new one.
    ports: BTreeMap<MacAddr, usize>,
}

impl Rules {
    pub(super) fn new<'a>(profiles: &BTreeMap<String, NicProfile>, entries: impl Iterator<Item = &'a Entry>) -> Rules {
        let ports = entries.filter_map(|entry| match entry {
            Entry::Port { mac, profile } => Some((*mac, profiles.keys().position(|name| name == profile)?)),
            _ => None,
        });
        let chains = profiles.values().enumerate().map(|(index, profile)| chains_of(index, profile));
        Rules { chains: chains.collect(), ports: ports.collect() }
    }

    /// The transaction that turns `loaded` into these rules, if only taps differ. Replacing the table would lose frames
    /// of the other guests.
    pub(super) fn update(&self, loaded: &Rules) -> Option<String> {
        let only_in = |one: &Rules, other: &Rules, verb| -> String {
            let ports = one.ports.iter().filter(|(mac, profile)| other.ports.get(mac) != Some(profile));
            ports.map(|(mac, profile)| elements(verb, *mac, *profile)).collect()
        };
        (self.chains == loaded.chains).then(|| only_in(loaded, self, "delete") + &only_in(self, loaded, "add"))
    }

    /// One transaction that replaces all rules. With `keep_table` it keeps the hooks, and fails if another version has
    /// declared the sets differently. Every policy is `drop`, so a tap without elements passes nothing (N2).
    pub(super) fn table(&self, keep_table: bool) -> String {
        let (verb, chains, magic) =
            (if keep_table { "flush" } else { "delete" }, &self.chains, u32::from_be_bytes(MAGIC));
        let elements: String = self.ports.iter().map(|(mac, profile)| elements("add", *mac, *profile)).collect();
        format!(
            r#"add table bridge quorate
{verb} table bridge quorate
table bridge quorate {{
    set senders {{ type ifname . ether_addr; }}
    map from_taps {{ type ifname : verdict; }}
    map to_taps {{ type ifname : verdict; }}
{chains}    chain prerouting {{
        type filter hook prerouting priority filter; policy drop;
        ether type {ETHER_TYPE:#x} @nh,0,32 {magic:#x} drop
        iifname "{UPLINK}" accept
        iifname "{PORT_PREFIX}*" accept
        iifname "{SYNTHETIC_PORT}" ether type ip accept
        iifname vmap @from_taps
    }}
    chain forward {{
        type filter hook forward priority filter; policy drop;
        oifname "{UPLINK}" accept
        ether saddr {IS_SYNTHETIC} iifname "{UPLINK}" oifname "{SYNTHETIC_PORT}" accept
        ether saddr {IS_SYNTHETIC} drop
        oifname "{PORT_PREFIX}*" accept
        oifname vmap @to_taps
    }}
    chain input {{
        type filter hook input priority filter; policy drop;
    }}
}}
flush set bridge quorate senders
flush map bridge quorate from_taps
flush map bridge quorate to_taps
{elements}"#
        )
    }
}

fn elements(verb: &str, mac: MacAddr, profile: usize) -> String {
    let tap = tap::name(mac);
    format!(
        r#"{verb} element bridge quorate senders {{ "{tap}" . {mac} }}
{verb} element bridge quorate from_taps {{ "{tap}" : goto from_{profile} }}
{verb} element bridge quorate to_taps {{ "{tap}" : goto to_{profile} }}
"#
    )
}

/// The chains for the frames from and to the taps with one profile. Spanning tree frames of a guest would make a switch
/// with BPDU guard disable the host's port. A second tag would select any VLAN, once a switch has removed
/// the tag of its native VLAN.
fn chains_of(index: usize, profile: &NicProfile) -> String {
    let trunk = match profile.trunk.is_empty() {
        true => String::new(),
        false => format!("vlan type {TAG_TYPES} drop; vlan id {{ {} }} accept; ", list(&profile.trunk)),
    };
    let tags = format!("{trunk}ether type {TAG_TYPES} drop; ");
    let (source, tags) = match profile.filter {
        NicFilter::Mac => (
            "iifname . ether saddr != @senders drop; ether daddr { 01:80:c2:00:00:00, 01:00:0c:cc:cc:cd } drop; ",
            &*tags,
        ),
        NicFilter::Vlan => ("", &*tags),
        NicFilter::None => ("", ""),
    };
    format!("    chain from_{index} {{ {source}{tags}accept; }}\n    chain to_{index} {{ {tags}accept; }}\n")
}
