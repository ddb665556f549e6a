//! The nftables rules in the namespace of a physical network, as text. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use pnet_base::MacAddr;
use statemachine::network::{Entry, NicFilter, NicProfile, PhysicalNetwork, ProfileOptions};

use super::probe::{ETHER_TYPE, MAGIC};
use crate::floating::PORT_PREFIX;
use crate::health::guest::{PORT as SYNTHETIC_PORT, SYNTHETIC_MAC_MATCH};
use crate::rules::{IS_MULTICAST, UPLINK, address_pair_elements, comma_separated, flood_limit};
use crate::tap;

/// 802.1Q, 802.1ad, and the type that switches used for stacked tags before 802.1ad.
const VLAN_ETHER_TYPES: &str = "{ 0x8100, 0x88a8, 0x9100 }";
/// The start of an ARP or RARP message: the types and the lengths of Ethernet and IPv4 addresses.
const ARP_HEADER: &str = "0x000108000604";
/// The source addresses besides their own that the guests of one host can use on a layer 2 overlay.
const MAX_OTHER_SOURCES: u32 = 2048;

#[derive(Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Those of the profiles, numbered in the order of their names, and the one that leads to them.
    chains: String,
    /// The number of each tap's profile. A NIC that is being unplugged can share its tap with a new one.
    profile_index_by_mac: BTreeMap<MacAddr, usize>,
    /// The set elements for the profile options, each with the name of its set.
    set_elements: BTreeSet<(&'static str, String)>,
}

impl Rules {
    pub(super) fn new<'a>(
        network: &PhysicalNetwork,
        options_of: impl Fn(&str) -> ProfileOptions,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Rules {
        let profiles = &network.profiles;
        let (mut profile_index_by_mac, mut set_elements, mut addresses) =
            (BTreeMap::new(), BTreeSet::new(), Vec::new());
        for entry in entries {
            match entry {
                Entry::Port { mac, profile } => {
                    profile_index_by_mac
                        .extend(profiles.keys().position(|name| name == profile).map(|index| (*mac, index)));
                }
                Entry::AdditionalRange { mac, range } => addresses.push((*mac, *range)),
                Entry::Isolated { mac } => _ = set_elements.insert(("isolated", mac.to_string())),
                _ => {}
            }
        }
        set_elements
            .extend(address_pair_elements(addresses.into_iter()).into_iter().map(|element| ("addresses", element)));
        let chains = profiles.iter().enumerate().map(|(index, (name, it))| profile_chains(index, it, options_of(name)));
        Rules { chains: chains.chain([guest_chain(network)]).collect(), profile_index_by_mac, set_elements }
    }

    /// The transaction that turns `loaded` into these rules, if only set elements differ. Replacing the table would lose
    /// frames of the other guests.
    pub(super) fn update_commands(&self, loaded: &Rules) -> Option<String> {
        (self.chains == loaded.chains)
            .then(|| loaded.elements_not_in(self, "delete") + &self.elements_not_in(loaded, "add"))
    }

    fn elements_not_in(&self, other: &Rules, verb: &str) -> String {
        let ports = self
            .profile_index_by_mac
            .iter()
            .filter(|(mac, profile)| other.profile_index_by_mac.get(mac) != Some(profile));
        let options = self.set_elements.difference(&other.set_elements);
        let options = options.map(|(set, element)| format!("{verb} element bridge quorate {set} {{ {element} }}\n"));
        ports.map(|(mac, profile)| port_element_commands(verb, *mac, *profile)).chain(options).collect()
    }

    /// One transaction that replaces all rules. With `keep_table` it keeps the hooks, and fails if another version has
    /// declared the sets differently. Every policy is `drop`, so a tap without elements passes nothing (N2).
    ///
    /// The RARP request in `address_filter` is the VMM's announcement of a migration.
    pub(super) fn render_table(&self, keep_table: bool) -> String {
        let (verb, chains, magic) =
            (if keep_table { "flush" } else { "delete" }, &self.chains, u32::from_be_bytes(MAGIC));
        let elements = self.elements_not_in(&Rules::default(), "add");
        format!(
            r#"add table bridge quorate
{verb} table bridge quorate
table bridge quorate {{
    set senders {{ type ifname . ether_addr; }}
    map from_taps {{ type ifname : verdict; }}
    map to_taps {{ type ifname : verdict; }}
    set addresses {{ type ether_addr . ipv4_addr; flags interval; }}
    set isolated {{ type ether_addr; }}
    chain address_filter {{
        meta protocol ip udp sport 67 drop
        meta protocol ip udp dport 68 drop
        meta protocol ip ether saddr . ip saddr @addresses accept
        meta protocol ip ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp sport 68 udp dport 67 accept
        meta protocol 0x8035 ether daddr ff:ff:ff:ff:ff:ff @nh,0,64 {ARP_HEADER}0003 accept
        @nh,0,48 != {ARP_HEADER} drop
        meta protocol arp iifname . arp saddr ether != @senders drop
        meta protocol arp arp saddr ether . arp saddr ip @addresses accept
        meta protocol arp arp saddr ip 0.0.0.0 accept
        drop
    }}
{chains}    chain prerouting {{
        type filter hook prerouting priority filter; policy drop;
        ether type {ETHER_TYPE:#x} @nh,0,32 {magic:#x} drop
        iifname "{UPLINK}" accept
        iifname "{PORT_PREFIX}*" accept
        iifname "{SYNTHETIC_PORT}" ether type ip accept
        goto from_guest
    }}
    chain forward {{
        type filter hook forward priority filter; policy drop;
        oifname "{UPLINK}" accept
        ether saddr {SYNTHETIC_MAC_MATCH} iifname "{UPLINK}" oifname "{SYNTHETIC_PORT}" accept
        ether saddr {SYNTHETIC_MAC_MATCH} drop
        oifname "{PORT_PREFIX}*" accept
        oifname vmap @to_taps
    }}
    chain input {{
        type filter hook input priority filter; policy drop;
    }}
}}
flush set bridge quorate senders
flush set bridge quorate addresses
flush set bridge quorate isolated
flush map bridge quorate from_taps
flush map bridge quorate to_taps
{elements}"#
        )
    }
}

/// No switch limits a layer 2 overlay, and each source address takes memory in the bridges of all hosts.
fn guest_chain(network: &PhysicalNetwork) -> String {
    if !network.is_layer2_overlay() {
        return "    chain from_guest { iifname vmap @from_taps; }\n".to_owned();
    }
    let flood_limit = flood_limit();
    format!(
        "    set flooding_taps {{ type ifname; flags dynamic,timeout; timeout 10s; size 65536; }}
    set other_sources {{ type ether_addr; flags dynamic,timeout; timeout 5m; size {MAX_OTHER_SOURCES}; }}
    chain from_guest {{
        {IS_MULTICAST} update @flooding_taps {{ iifname {flood_limit} }} drop
        iifname . ether saddr @senders iifname vmap @from_taps
        update @other_sources {{ ether saddr }} iifname vmap @from_taps
    }}
"
    )
}

fn port_element_commands(verb: &str, mac: MacAddr, profile: usize) -> String {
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
///
/// Both options identify a NIC by its MAC address, so they restrict it to its own with any filter.
fn profile_chains(index: usize, profile: &NicProfile, options: ProfileOptions) -> String {
    let check_tags = |verdict: &str| match (profile.filter, profile.trunk.is_empty()) {
        (NicFilter::None, _) => verdict.to_owned(),
        (_, true) => format!("ether type {VLAN_ETHER_TYPES} drop; {verdict}"),
        (_, false) => format!(
            "vlan type {VLAN_ETHER_TYPES} drop; vlan id {{ {} }} {verdict}; ether type {VLAN_ETHER_TYPES} drop; {verdict}",
            comma_separated(&profile.trunk)
        ),
    };
    let source_check = match profile.filter == NicFilter::Mac || options != ProfileOptions::default() {
        true => "iifname . ether saddr != @senders drop; ether daddr { 01:80:c2:00:00:00, 01:00:0c:cc:cc:cd } drop; ",
        false => "",
    };
    let isolation = if options.isolated { "ether saddr @isolated drop; " } else { "" };
    let [from_rules, to_rules] =
        [if options.address_filter { "goto address_filter" } else { "accept" }, "accept"].map(check_tags);
    format!(
        "    chain from_{index} {{ {source_check}{from_rules}; }}\n    chain to_{index} {{ {isolation}{to_rules}; }}\n"
    )
}
