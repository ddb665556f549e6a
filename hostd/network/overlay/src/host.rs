//! The host's own addresses, routes and mounts, and whether it can run a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, unshare};
use pnet_base::MacAddr;
use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteHeader, RouteType};
use rtnetlink::{LinkBridge, LinkVeth, LinkVxlan, LinkWireguard, RouteMessageBuilder};
use statemachine::network::Network;

use crate::error::{OperationContext, Result};
use crate::links::Links;
use crate::namespace::on_new_thread;
use crate::underlay::VXLAN_OVERHEAD_BYTES;
use crate::{nft, rules};

const DEFAULT_ROUTE_MAX_PREFIX_LEN: u8 = 1;

const DEFAULT_MTU: u16 = 1500;

/// The host's ends of the veth pairs to the networks are named this plus the VNI.
pub const UPLINK_PREFIX: &str = "qnat";
/// The IPv4, UDP and WireGuard headers, and the authentication tag.
const WIREGUARD_OVERHEAD_BYTES: u16 = 60;
const IPV6_EXTRA_BYTES: u16 = 20;

/// The IPv4 configuration of the host's namespace, without loopback and the uplinks of networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// Each with the name of its interface.
    pub(crate) addresses: BTreeSet<(String, Ipv4Net)>,
    /// The destinations of the main routing table, except for default routes.
    pub routes: Vec<Ipv4Net>,
    /// The interfaces that have a default route or the cluster address.
    outbound_interfaces: BTreeSet<String>,
    cluster_interface: Option<String>,
    /// The metric, the gateway and the interface of each default route.
    default_routes: BTreeSet<(u32, Option<Ipv4Addr>, String)>,
}

impl HostNetwork {
    pub fn read(cluster_address: IpAddr) -> Result<HostNetwork> {
        let mut host = HostNetwork::default();
        for interface in nix::ifaddrs::getifaddrs().with_operation("list the host's addresses")? {
            // An address can have a label, such as `eth0:1`.
            let name = interface.interface_name.split(':').next().unwrap_or_default().to_owned();
            if interface.address.as_ref().and_then(sockaddr_ip) == Some(cluster_address) {
                host.outbound_interfaces.insert(name.clone());
                host.cluster_interface = Some(name.clone());
            }
            let [ip, mask] = [interface.address, interface.netmask].map(|it| Some(it?.as_sockaddr_in()?.ip()));
            let address = ip.zip(mask).and_then(|(ip, mask)| Ipv4Net::with_netmask(ip, mask).ok());
            let is_internal = |address: &Ipv4Net| address.addr().is_loopback() || name.starts_with(UPLINK_PREFIX);
            host.addresses
                .extend(address.filter(|address| !is_internal(address)).map(|address| (name.clone(), address)));
        }
        let request = Message::GetRoute(RouteMessageBuilder::<Ipv4Addr>::new().build());
        for response in Links::open()?.0.dump(request).with_operation("list the host's routes")? {
            let Message::NewRoute(route) = response else { continue };
            if route.header.table != RouteHeader::RT_TABLE_MAIN || route.header.kind != RouteType::Unicast {
                continue;
            }
            // VPN clients replace the default route with 0.0.0.0/1 and 128.0.0.0/1.
            let prefix_len = route.header.destination_prefix_length;
            host.default_routes
                .extend(default_route(&route.attributes).filter(|_| prefix_len <= DEFAULT_ROUTE_MAX_PREFIX_LEN));
            for attribute in route.attributes {
                match attribute {
                    RouteAttribute::Destination(RouteAddress::Inet(ip))
                        if prefix_len > DEFAULT_ROUTE_MAX_PREFIX_LEN && !ip.is_link_local() =>
                    {
                        host.routes.extend(Ipv4Net::new(ip, prefix_len));
                    }
                    RouteAttribute::Oif(index) if prefix_len <= DEFAULT_ROUTE_MAX_PREFIX_LEN => {
                        host.outbound_interfaces.extend(interface_name(index))
                    }
                    RouteAttribute::MultiPath(hops) if prefix_len <= DEFAULT_ROUTE_MAX_PREFIX_LEN => {
                        host.outbound_interfaces
                            .extend(hops.iter().filter_map(|hop| interface_name(hop.interface_index)));
                    }
                    _ => {}
                }
            }
        }
        Ok(host)
    }

    pub(crate) fn default_gateway(&self) -> Option<Ipv4Addr> {
        self.default_routes.first()?.1
    }

    pub(crate) fn is_default_gateway(&self, ip: Ipv4Addr) -> bool {
        self.default_routes.iter().any(|(_, gateway, _)| *gateway == Some(ip))
    }

    /// Whether packets to other hosts leave where the outbound traffic of guests does.
    pub(crate) fn is_cluster_interface_outbound(&self) -> bool {
        self.default_routes.first().is_none_or(|(.., name)| self.cluster_interface.as_ref() == Some(name))
    }

    /// The host's addresses with their broadcast addresses, and the whole subnets of its other interfaces: those are
    /// for storage, migration or BMCs, and have devices that the site does not know.
    pub(crate) fn denied_ranges(&self) -> impl Iterator<Item = Ipv4Net> {
        self.addresses.iter().flat_map(|(name, address)| match self.outbound_interfaces.contains(name) {
            true => vec![address.addr().into(), address.broadcast().into()],
            false => vec![address.trunc()],
        })
    }
}

/// `None` for a route with several next hops.
fn default_route(attributes: &[RouteAttribute]) -> Option<(u32, Option<Ipv4Addr>, String)> {
    let (mut metric, mut gateway, mut interface) = (0, None, None);
    for attribute in attributes {
        match attribute {
            RouteAttribute::Priority(value) => metric = *value,
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) => gateway = Some(*ip),
            RouteAttribute::Oif(index) => interface = Some(*index),
            _ => {}
        }
    }
    Some((metric, gateway, interface_name(interface?)?))
}

/// The IPv4 addresses on all interfaces, except those that guests are denied in any case.
pub fn host_addresses() -> Result<BTreeSet<Ipv4Addr>> {
    let addresses = nix::ifaddrs::getifaddrs().with_operation("list the host's addresses")?;
    let addresses = addresses.filter(|interface| !interface.interface_name.starts_with(UPLINK_PREFIX));
    let addresses = addresses.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    Ok(addresses.filter(|ip| !ip.is_loopback() && !ip.is_link_local()).collect())
}

fn sockaddr_ip(address: &nix::sys::socket::SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
}

pub(crate) fn interface_name(index: u32) -> Option<String> {
    nix::net::if_::if_indextoname(index).ok()?.into_string().ok()
}

pub(crate) fn interface_with_address(address: IpAddr) -> Option<String> {
    interface_and_prefix(address).map(|(name, _)| name)
}

/// The interface that has this address, and the address with its prefix length.
pub(crate) fn interface_and_prefix(address: IpAddr) -> Option<(String, ipnet::IpNet)> {
    let interface =
        nix::ifaddrs::getifaddrs().ok()?.find(|it| it.address.as_ref().and_then(sockaddr_ip) == Some(address))?;
    let net = interface
        .netmask
        .as_ref()
        .and_then(sockaddr_ip)
        .and_then(|mask| ipnet::IpNet::with_netmask(address, mask).ok());
    Some((interface.interface_name.split(':').next()?.to_owned(), net.unwrap_or(address.into())))
}

/// The burned-in MAC addresses of the host's NICs, by interface index.
pub fn permanent_macs() -> Result<BTreeMap<u32, MacAddr>> {
    Ok(Links::open()?.all()?.into_iter().filter_map(|link| Some((link.index, link.permanent_mac?))).collect())
}

/// The servers of the network file systems in `mounts`, which has the format of /proc/mounts. A storage domain
/// on a directory does not name its server.
pub(crate) fn file_servers(mounts: &str) -> Vec<&str> {
    let mut all_servers = Vec::new();
    for line in mounts.lines() {
        let [source, _, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
        let option = |name: &'static str| options.split(',').filter_map(move |option| option.strip_prefix(name));
        let source_servers = source.split_once(":/").map_or("", |(servers, _)| servers);
        let servers: Vec<&str> = match kind {
            "nfs" | "nfs4" | "cifs" | "smb3" => option("addr=").collect(),
            "ceph" => source_servers.split(',').chain(option("mon_addr=").flat_map(|list| list.split('/'))).collect(),
            "fuse.glusterfs" => source.split(':').take(1).collect(),
            _ => Vec::new(),
        };
        all_servers.extend(servers);
    }
    all_servers
}

/// The largest MTU of a network whose packets fit the interface with the cluster address.
pub fn largest_mtu(cluster_address: IpAddr, encrypted: bool) -> u16 {
    let mtu = interface_with_address(cluster_address).and_then(|name| Links::open().ok()?.find(&name).ok()?);
    // Loopback has 65536, which is unrelated to the links between hosts.
    let mtu = mtu.and_then(|link| u16::try_from(link.mtu).ok()).unwrap_or(DEFAULT_MTU);
    let tunnel_overhead =
        if encrypted { WIREGUARD_OVERHEAD_BYTES + VXLAN_OVERHEAD_BYTES } else { VXLAN_OVERHEAD_BYTES };
    let overhead = tunnel_overhead + if cluster_address.is_ipv6() { IPV6_EXTRA_BYTES } else { 0 };
    mtu.saturating_sub(overhead).clamp(*Network::MTUS.start(), *Network::MTUS.end())
}

/// Creates the devices and rules of a network in a temporary namespace, to find what this host lacks.
pub fn check_support(encrypted: bool) -> Result {
    on_new_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET).with_operation("create a network namespace; hostd must run as root")?;
        let mut links = Links::open()?;
        if encrypted {
            links.create("wireguard", LinkWireguard::new("tunnel").build())?;
        }
        links.create("bridge", LinkBridge::new(rules::BRIDGE).up().build())?;
        links.create("vxlan", LinkVxlan::new("overlay", 1).build())?;
        links.create("veth", LinkVeth::new("one", "other").build())?;
        nft::load(&rules::render_tables(&rules::Settings::default(), false))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_of_network_mounts_are_found() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\n\
            nas:/vms /mnt/a nfs4 rw,vers=4.2,clientaddr=192.0.2.99,addr=192.0.2.1 0 0\n\
            //files/iso /mnt/b cifs rw,addr=192.0.2.2,soft 0 0\n\
            192.0.2.3:6789,192.0.2.4:6789:/ /mnt/c ceph rw,name=admin 0 0\n\
            admin@.fs=/ /mnt/d ceph rw,mon_addr=192.0.2.5:6789/192.0.2.6:6789 0 0\n\
            gluster1:vms /mnt/e fuse.glusterfs rw 0 0\n";
        let mut found = statemachine::network::Infrastructure::default();
        file_servers(mounts).into_iter().for_each(|server| found.add_server(server));
        assert_eq!(found.addresses, (1..=6).map(|last| Ipv4Addr::new(192, 0, 2, last)).collect());
        assert_eq!(found.names, ["gluster1".to_owned()].into());
    }
}
