//! The outbound filter of guests. Hosts load it into nftables, and `network explain` evaluates the same value.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::infrastructure::{Infrastructure, Service, enclosing_subnet};
use super::server_address::ServerHost;
use crate::state::State;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
const SMTPS_PORT: u16 = 465;
const SUBMISSION_PORT: u16 = 587;
const LDAPS_PORT: u16 = 636;

/// Contains the transit addresses, and the metadata services of clouds.
const LINK_LOCAL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16);
/// The shared address space (RFC 6598), which VPNs use, and the range for benchmarks (RFC 2544).
const SHARED_AND_BENCHMARK_RANGES: [Ipv4Net; 2] =
    [Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10), Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15)];
const IPV6_DOCUMENTATION: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0), 32);
/// HTTP, HTTPS, mail submission and LDAPS. Port 25 is absent, because a relay identifies its clients by their address.
const PUBLIC_SERVICE_PORTS: [u16; 5] = [HTTP_PORT, HTTPS_PORT, SMTPS_PORT, SUBMISSION_PORT, LDAPS_PORT];

/// The destinations that guests may not reach unless their network allows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DenyList {
    pub ipv4: BTreeSet<Ipv4Net>,
    pub ipv6: BTreeSet<Ipv6Net>,
    /// Each is denied for TCP and UDP.
    pub ports: BTreeSet<SocketAddr>,
}

impl DenyList {
    /// `resolved` has the known addresses of [`Infrastructure::all_names`].
    pub fn new(
        state: &State,
        infrastructure: &Infrastructure,
        resolved: &BTreeMap<String, BTreeSet<IpAddr>>,
    ) -> DenyList {
        let host_ipv6_subnets = host_ipv6_subnets(state);
        let mut list = DenyList {
            ipv4: infrastructure.addresses.iter().map(|ip| Ipv4Net::from(*ip)).chain([LINK_LOCAL]).collect(),
            ipv6: &infrastructure.ipv6_subnets | &host_ipv6_subnets,
            ports: BTreeSet::new(),
        };
        let addresses_of = |name: &String| resolved.get(name).into_iter().flatten().map(IpAddr::to_canonical);
        infrastructure.names.iter().flat_map(addresses_of).for_each(|ip| list.deny_address(ip));

        let host_subnets = state.host_subnets().map(|(_, subnet)| IpNet::from(subnet.trunc()));
        let host_subnets: BTreeSet<_> = host_subnets.chain(host_ipv6_subnets.into_iter().map(IpNet::from)).collect();
        let is_internal = |ip: IpAddr| is_private(ip) || host_subnets.iter().any(|subnet| subnet.contains(&ip));
        for Service { host, port, denies_all_ports } in &infrastructure.services {
            let addresses: Vec<IpAddr> = match host {
                ServerHost::Address(ip) => vec![*ip],
                // A public service shares its addresses with unrelated ones that guests need, and changes them often.
                ServerHost::Name(name)
                    if PUBLIC_SERVICE_PORTS.contains(port) && !addresses_of(name).any(is_internal) =>
                {
                    continue;
                }
                ServerHost::Name(name) => addresses_of(name).collect(),
            };
            match denies_all_ports {
                true => addresses.into_iter().for_each(|ip| list.deny_address(ip)),
                false => list.ports.extend(addresses.into_iter().map(|ip| SocketAddr::new(ip, *port))),
            }
        }
        list
    }

    /// The part that the log determines: without named servers, and without the mounts and subnets of a host.
    pub fn from_log(state: &State) -> DenyList {
        DenyList::new(state, &Infrastructure::from_state(state), &BTreeMap::new())
    }

    pub fn denies_address(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(ip) => self.ipv4.iter().any(|range| range.contains(&ip)),
            IpAddr::V6(ip) => self.ipv6.iter().any(|range| range.contains(&ip)),
        }
    }

    fn deny_address(&mut self, ip: IpAddr) {
        match ip {
            IpAddr::V4(ip) => self.ipv4.insert(ip.into()),
            IpAddr::V6(ip) => self.ipv6.insert(enclosing_subnet(ip)),
        };
    }
}

fn host_ipv6_subnets(state: &State) -> BTreeSet<Ipv6Net> {
    let nics = state.host_inventories.values().flat_map(|machine| &machine.nics);
    let nic_ips = nics.flat_map(|nic| &nic.addresses).map(IpNet::addr);
    let cluster_ips = state.hosts.values().filter_map(|host| Some(host.address.parse::<SocketAddr>().ok()?.ip()));
    let subnets = nic_ips.chain(cluster_ips).filter_map(|ip| match ip {
        IpAddr::V4(_) => None,
        IpAddr::V6(ip) => Some(enclosing_subnet(ip)),
    });
    subnets.collect()
}

/// Whether the Internet does not route the address.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            ip.is_private()
                || ip.is_documentation()
                || SHARED_AND_BENCHMARK_RANGES.iter().any(|range| range.contains(&ip))
        }
        IpAddr::V6(ip) => ip.is_unique_local() || IPV6_DOCUMENTATION.contains(&ip),
    }
}
