//! The interfaces, routes and neighbors of the host, as `ip -json` prints them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::{OperationContext, Result};
use crate::program;

/// The ports of guest networks in the host's namespace, which hostd restores by itself.
pub(crate) const GUEST_PORT_PREFIXES: [&str; 2] = ["qlan", "qnat"];

#[derive(Debug, Clone, Default)]
pub(crate) struct KernelNetworkState {
    pub(crate) links: Vec<Link>,
    pub(crate) routes: Vec<Route>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    #[serde(rename = "ifindex")]
    pub(crate) index: u32,
    #[serde(rename = "ifname")]
    pub(crate) name: String,
    pub(crate) mtu: u32,
    pub(crate) master: Option<String>,
    #[serde(rename = "address")]
    pub(crate) mac: String,
    /// `ip` prints it only if it differs from the current address, so [`KernelNetworkState::read`] replaces it.
    #[serde(rename = "permaddr")]
    pub(crate) permanent_mac: Option<String>,
    #[serde(rename = "addr_info")]
    pub(crate) addresses: Vec<Address>,
    #[serde(rename = "linkinfo")]
    pub(crate) info: LinkInfo,
    link: Option<String>,
    link_type: String,
    flags: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LinkInfo {
    /// `None` for a NIC.
    #[serde(rename = "info_kind")]
    pub(crate) kind: Option<String>,
    #[serde(rename = "info_data")]
    pub(crate) data: serde_json::Value,
    /// For a member of a bond or a bridge.
    #[serde(rename = "info_slave_data")]
    pub(crate) member_data: serde_json::Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    local: Option<IpAddr>,
    prefixlen: u8,
    scope: String,
    /// From DHCP or a router advertisement.
    pub(crate) dynamic: bool,
    tentative: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Route {
    /// `default`, an address or a subnet.
    pub(crate) dst: String,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) dev: String,
    pub(crate) protocol: String,
    pub(crate) metric: u32,
    /// `None` for the main table.
    pub(crate) table: Option<String>,
    #[serde(skip)]
    pub(crate) is_ipv6: bool,
    nexthops: Vec<Route>,
}

impl KernelNetworkState {
    pub(crate) fn read() -> Result<KernelNetworkState> {
        let mut links: Vec<Link> = query_ip(&["-details", "address", "show"])?;
        links.retain(|link| !link.is_guest_port());
        let (macs, site_addresses) = (overlay::permanent_macs()?, overlay::site_addresses());
        links
            .iter_mut()
            .for_each(|link| link.addresses.retain(|it| it.local.is_none_or(|ip| !site_addresses.contains(&ip))));
        links.iter_mut().for_each(|link| link.permanent_mac = macs.get(&link.index).map(ToString::to_string));
        let mut routes = Vec::new();
        for (family, is_ipv6) in [("-4", false), ("-6", true)] {
            routes.extend(query_ip::<Route>(&[family, "route", "show", "table", "all"])?.into_iter().flat_map(
                |route| {
                    let hops = if route.nexthops.is_empty() { vec![route.clone()] } else { route.nexthops.clone() };
                    hops.into_iter().map(move |hop| Route {
                        gateway: hop.gateway,
                        dev: hop.dev,
                        is_ipv6,
                        ..route.clone()
                    })
                },
            ));
        }
        routes.retain(|route| route.protocol != "kernel");
        Ok(KernelNetworkState { links, routes })
    }

    pub(crate) fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == name)
    }

    pub(crate) fn link_with_address(&self, address: IpAddr) -> Option<&Link> {
        self.links.iter().find(|link| link.usable_addresses().any(|link_address| link_address.addr() == address))
    }

    /// These names, and all interfaces that are stacked with one of them.
    pub(crate) fn stacked_link_names(&self, mut names: BTreeSet<String>) -> BTreeSet<String> {
        loop {
            let previous_count = names.len();
            for link in &self.links {
                for stacked_name in link.master.as_ref().into_iter().chain(link.parent()) {
                    if names.contains(stacked_name) || names.contains(&link.name) {
                        names.extend([stacked_name.clone(), link.name.clone()]);
                    }
                }
            }
            if names.len() == previous_count {
                return names;
            }
        }
    }
}

impl Link {
    fn is_guest_port(&self) -> bool {
        GUEST_PORT_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix))
    }

    /// A veth is the NIC of a host that is a container.
    pub(crate) fn is_nic(&self) -> bool {
        self.link_type == "ether" && matches!(self.info.kind.as_deref(), None | Some("veth"))
    }

    /// Whether it is of a kind that Quorate creates and deletes.
    pub(crate) fn is_virtual(&self) -> bool {
        matches!(self.info.kind.as_deref(), Some("bond" | "bridge" | "vlan"))
    }

    pub(crate) fn has_carrier(&self) -> bool {
        self.flags.iter().any(|flag| flag == "LOWER_UP")
    }

    pub(crate) fn parent(&self) -> Option<&String> {
        self.link.as_ref().filter(|_| !self.is_nic())
    }

    /// The global addresses that have passed duplicate address detection.
    pub(crate) fn usable_addresses(&self) -> impl Iterator<Item = IpNet> {
        self.addresses.iter().filter(|address| !address.tentative).filter_map(Address::global_address)
    }
}

impl Address {
    pub(crate) fn global_address(&self) -> Option<IpNet> {
        IpNet::new(self.local.filter(|_| self.scope == "global")?, self.prefixlen).ok()
    }
}

impl Route {
    /// Whether it is from DHCP or a router advertisement.
    pub(crate) fn is_learned(&self) -> bool {
        matches!(self.protocol.as_str(), "dhcp" | "ra")
    }

    /// `None` for a default route.
    pub(crate) fn destination(&self) -> Option<IpNet> {
        self.dst.parse().ok().or_else(|| self.dst.parse::<IpAddr>().ok().map(IpNet::from))
    }
}

/// The links without their addresses, which is cheaper than [`KernelNetworkState::read`].
pub(crate) fn links() -> Result<Vec<Link>> {
    Ok(query_ip::<Link>(&["-details", "link", "show"])?.into_iter().filter(|link| !link.is_guest_port()).collect())
}

/// The host's global addresses, each with the MTU of its interface.
pub fn addresses() -> std::result::Result<Vec<(IpAddr, u32)>, crate::Error> {
    let kernel = KernelNetworkState::read()?;
    Ok(kernel.links.iter().flat_map(|link| link.usable_addresses().map(|address| (address.addr(), link.mtu))).collect())
}

/// The neighbors that have recently responded to ARP or neighbor discovery, which firewalls do not block.
pub(crate) fn neighbors() -> Result<BTreeSet<IpAddr>> {
    #[derive(Deserialize)]
    struct Neighbor {
        dst: IpAddr,
        #[serde(default)]
        state: Vec<String>,
    }
    let is_confirmed = |state: &String| matches!(state.as_str(), "REACHABLE" | "PERMANENT");
    let entries = query_ip::<Neighbor>(&["neighbor", "show"])?.into_iter();
    Ok(entries.filter(|neighbor| neighbor.state.iter().any(is_confirmed)).map(|neighbor| neighbor.dst).collect())
}

fn query_ip<T: DeserializeOwned>(arguments: &[&str]) -> Result<Vec<T>> {
    let output = program::run(&[&["ip", "-json"], arguments].concat())?;
    serde_json::from_str(&output).with_operation(format!("parse the output of `ip {}`", arguments.join(" ")))
}

#[cfg(test)]
pub(crate) mod tests {
    use rustix::thread::{UnshareFlags, unshare_unsafe};

    /// Moves this thread to a network namespace of its own, and runs a shell script there.
    pub(crate) fn enter_new_network(script: &str) {
        // SAFETY: only this thread's network namespace changes.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.unwrap();
        crate::program::run(&["sh", "-ec", script]).unwrap();
    }
}
