//! Validates the network configuration of a seed.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use crate::{Addresses, Interface, Seed, SeedError};

pub(crate) fn check(interfaces: &[Interface]) -> Result<(), SeedError> {
    if interfaces.len() > Seed::MAX_INTERFACES {
        return Err(SeedError::TooManyInterfaces { count: interfaces.len() });
    }
    let mut seen = BTreeSet::new();
    for interface in interfaces {
        let mac = interface.mac;
        if mac.is_zero() || !mac.is_unicast() {
            return Err(SeedError::Mac { mac });
        }
        if !seen.insert(mac.octets()) {
            return Err(SeedError::DuplicateMac { mac });
        }
        let networks = match &interface.addresses {
            Addresses::Static(networks) if networks.is_empty() && !interface.dhcp6 && !interface.slaac => {
                return Err(SeedError::NoAddress { mac });
            }
            addresses => addresses.static_addresses(),
        };
        check_addresses(interface, networks)?;
        check_gateways(interface, networks)?;
        check_name_servers(interface)?;
    }
    Ok(())
}

fn check_addresses(interface: &Interface, networks: &[IpNet]) -> Result<(), SeedError> {
    let mac = interface.mac;
    if networks.len() > Seed::MAX_ADDRESSES {
        return Err(SeedError::TooManyAddresses { mac, count: networks.len() });
    }
    let mut seen = BTreeSet::new();
    for network in networks {
        let is_network_or_broadcast = match network {
            // The network and broadcast addresses are not host addresses, except in /31 and /32.
            IpNet::V4(v4) if v4.prefix_len() < 31 => v4.addr() == v4.network() || v4.addr() == v4.broadcast(),
            _ => false,
        };
        if is_network_or_broadcast
            || !is_unicast(network.addr())
            || network.addr().is_loopback()
            || network.prefix_len() == 0
        {
            return Err(SeedError::Address { address: *network });
        }
        if !seen.insert(network.addr()) {
            return Err(SeedError::DuplicateAddress { mac, address: network.addr() });
        }
    }
    Ok(())
}

fn check_gateways(interface: &Interface, networks: &[IpNet]) -> Result<(), SeedError> {
    let configured_gateways = [interface.gateway4.map(IpAddr::V4), interface.gateway6.map(IpAddr::V6)];
    for gateway in configured_gateways.into_iter().flatten() {
        if !is_directly_reachable(&gateway, networks) && !is_on_link(&gateway, networks) {
            return Err(SeedError::GatewayOutsideSubnet { mac: interface.mac, gateway });
        }
    }
    Ok(())
}

fn is_directly_reachable(gateway: &IpAddr, networks: &[IpNet]) -> bool {
    let is_interface_address = networks.iter().any(|network| network.addr() == *gateway);
    let is_in_subnet = networks.iter().any(|network| network.contains(gateway));
    let is_link_local = matches!(gateway, IpAddr::V6(v6) if v6.is_unicast_link_local());
    let has_v6 = networks.iter().any(|network| network.addr().is_ipv6());
    !is_interface_address && (is_in_subnet || is_link_local && has_v6)
}

/// Hosting providers assign a single address, `203.0.113.7/32`, with an on-link gateway in another subnet. If the
/// address has a larger subnet, a gateway outside it is a typo.
pub(crate) fn is_on_link(gateway: &IpAddr, networks: &[IpNet]) -> bool {
    let mut same_family = networks.iter().filter(|network| network.addr().is_ipv4() == gateway.is_ipv4()).peekable();
    same_family.peek().is_some()
        && is_unicast(*gateway)
        && !gateway.is_loopback()
        && !is_directly_reachable(gateway, networks)
        && same_family.all(|network| network.prefix_len() == network.max_prefix_len() && network.addr() != *gateway)
}

fn check_name_servers(interface: &Interface) -> Result<(), SeedError> {
    if interface.dns.len() > Seed::MAX_DNS {
        return Err(SeedError::TooManyNameServers { mac: interface.mac, count: interface.dns.len() });
    }
    match interface.dns.iter().find(|address| !is_unicast(**address)) {
        Some(invalid_address) => Err(SeedError::NameServer { address: *invalid_address }),
        None => Ok(()),
    }
}

fn is_unicast(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != IpAddr::V4(Ipv4Addr::BROADCAST)
}
