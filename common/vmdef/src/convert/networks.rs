//! Finds the physical network of the site that a source NIC was on.

use crate::model::{Restriction, SourceNic};

/// Marks the target of a mapping as a network. No bridge name has a colon.
pub const NETWORK_PREFIX: &str = "network:";

/// A physical network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteNetwork {
    pub name: String,
    pub uplink: Option<String>,
    pub vlan: Option<u16>,
    /// Whether its default profile drops frames from other MAC addresses.
    pub filters_macs: bool,
}

impl SiteNetwork {
    /// Whether the default profile does what this filter of oVirt or libvirt did.
    pub(super) fn replaces_filter(&self, filter: &str) -> bool {
        let is_name_part = |character: char| character.is_ascii_alphanumeric() || character == '-';
        let mut words = filter.split(|character| !is_name_part(character));
        self.filters_macs && words.any(|word| ["vdsm-no-mac-spoofing", "no-mac-spoofing"].contains(&word))
    }
}

/// A tagged NIC gets the network with its VLAN, and any other NIC the network with the name of its source network, or
/// the untagged one on its bridge. `None` if there is no such network, or more than one.
pub(super) fn find<'a>(networks: &'a [SiteNetwork], nic: &SourceNic) -> Option<&'a SiteNetwork> {
    let unique_match = |is_match: &dyn Fn(&SiteNetwork) -> bool| {
        let mut matches = networks.iter().filter(|network| is_match(network));
        matches.next().filter(|_| matches.next().is_none())
    };
    let is_on_bridge = |network: &SiteNetwork| network.uplink.as_ref() == Some(&nic.network);
    let mut tag = None;
    for restriction in &nic.restrictions {
        match restriction {
            Restriction::Vlan(text) => tag = Some(text.trim().parse::<u16>().ok()?),
            Restriction::NotBridged(_) | Restriction::UnknownBridge(_) | Restriction::PortGroup(_) => return None,
            Restriction::Trunk(_) | Restriction::Disconnected | Restriction::Filter(_) => {}
        }
    }
    match tag {
        Some(_) => {
            unique_match(&|it| it.vlan == tag && is_on_bridge(it)).or_else(|| unique_match(&|it| it.vlan == tag))
        }
        None => {
            let name = nic.network.to_lowercase().replace(['_', '.', ' '], "-");
            unique_match(&|it| it.name == name).or_else(|| unique_match(&|it| it.vlan.is_none() && is_on_bridge(it)))
        }
    }
}
