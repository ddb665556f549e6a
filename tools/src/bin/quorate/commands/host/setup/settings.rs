//! Selects a host's name and address. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hostd_node::config::{Config, DEFAULT_PORT};
use serde::{Deserialize, Serialize};
use statemachine::names;

use crate::commands::host::args::HostSettingsArgs;

const OVERLAY_PORT_COUNT: u16 = 2;

/// Name prefixes of the NAT bridges of libvirt and container engines, which no other host can reach.
const PRIVATE_BRIDGE_PREFIXES: [&str; 6] = ["virbr", "docker", "podman", "cni", "lxcbr", "lxdbr"];

/// Guest networks use the two ports after the host's.
const MAX_PORT: u16 = u16::MAX - OVERLAY_PORT_COUNT;

/// The required keys of `hostd.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostSettings {
    pub name: String,
    pub address: SocketAddr,
}

impl HostSettings {
    pub(crate) fn from_config(config: &Config) -> HostSettings {
        HostSettings { name: config.name.clone(), address: config.address }
    }
}

pub(crate) struct MachineFacts {
    pub hostname: String,
    pub addresses: Vec<(String, IpAddr)>,
    pub site_facing_ip: Option<IpAddr>,
}

/// An option takes precedence over `hostd.toml`, and that over detection.
pub(crate) fn select(
    requested: &HostSettingsArgs,
    config: &Config,
    machine: &MachineFacts,
) -> Result<HostSettings, String> {
    let name = match &requested.host_name {
        Some(name) => name,
        None if !config.name.is_empty() => &config.name,
        None if machine.hostname.split('.').next() == Some("localhost") => {
            return Err(format!("the hostname is {}; specify a unique name with --host-name", machine.hostname));
        }
        None => &machine.hostname,
    };
    names::check_host(name)
        .map_err(|why| format!("the host name {name:?} is invalid: {why}; set it with --host-name"))?;
    let address = match requested.address {
        Some(address) => address,
        None if !config.address.ip().is_unspecified() => config.address,
        None => SocketAddr::new(detect_address(machine)?, DEFAULT_PORT),
    };
    let (ip, port) = (address.ip(), address.port());
    if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST {
        return Err(format!("other hosts cannot connect to {ip}; specify an address of the host with --address"));
    }
    if !(1..=MAX_PORT).contains(&port) {
        return Err(format!(
            "port {port} is invalid; specify 1 to {MAX_PORT} with --address, because networks use the next two ports"
        ));
    }
    if ip.is_loopback() && machine.site_facing_ip.is_some_and(|source| !source.is_loopback()) {
        return Err(format!("the site cannot reach the loopback address {address}; specify another with --address"));
    }
    Ok(HostSettings { name: name.clone(), address })
}

fn detect_address(machine: &MachineFacts) -> Result<IpAddr, String> {
    // An IPv6 source may be a temporary address, so it selects only the IP version.
    if let Some(source) = machine.site_facing_ip.filter(IpAddr::is_ipv4) {
        return Ok(source);
    }
    let mut candidates = Vec::from_iter(machine.addresses.iter().filter(|(name, ip)| is_reachable(name, *ip)));
    let uses_ipv4 = machine.site_facing_ip.is_none() && candidates.iter().any(|(_, ip)| ip.is_ipv4());
    candidates.retain(|(_, ip)| ip.is_ipv4() == uses_ipv4);
    match candidates.as_slice() {
        [] => Err("the host has no address that other hosts can reach; configure one, or specify --address".to_owned()),
        [(_, only)] => Ok(*only),
        several => {
            let address_list = Vec::from_iter(several.iter().map(|(name, ip)| format!("{ip} on {name}"))).join(", ");
            Err(format!("the host has several addresses ({address_list}); select the one for the site with --address"))
        }
    }
}

fn is_reachable(interface: &str, ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(ip.is_loopback() || is_link_local || PRIVATE_BRIDGE_PREFIXES.iter().any(|prefix| interface.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn machine(hostname: &str, addresses: &str, source: &str) -> MachineFacts {
        let pairs = addresses.split(' ').map(|pair| pair.split_once('=').unwrap());
        let addresses = pairs.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap())).collect();
        MachineFacts { hostname: hostname.to_owned(), addresses, site_facing_ip: source.parse().ok() }
    }

    fn selected(requested: &HostSettingsArgs, config: &str, machine: &MachineFacts) -> Result<String, String> {
        let config = Config::parse_unchecked(Path::new("hostd.toml"), config).unwrap();
        select(requested, &config, machine).map(|it| format!("{} {}", it.name, it.address))
    }

    #[test]
    fn an_unambiguous_address_is_detected() {
        for (addresses, source, expected) in [
            ("lo=127.0.0.1 virbr0=192.168.122.1 usb0=169.254.0.2 a=2001:db8::1 a=192.0.2.1", "", "192.0.2.1"),
            ("lo=::1 a=fe80::1 a=2001:db8::1", "", "2001:db8::1"),
            ("a=192.0.2.1 b=198.51.100.1", "198.51.100.1", "198.51.100.1"),
            ("a=192.0.2.1 a=2001:db8::1", "2001:db8::1", "2001:db8::1"),
        ] {
            assert_eq!(detect_address(&machine("n1", addresses, source)).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn errors_name_the_candidates_and_the_option() {
        for (hostname, addresses, source, cause, option) in [
            ("n1", "a=192.0.2.1 b=198.51.100.1", "", "192.0.2.1 on a, 198.51.100.1 on b", "--address"),
            ("n1", "a=2001:db8::1 a=2001:db8::2", "2001:db8::2", "several", "--address"),
            ("n1", "lo=127.0.0.1", "", "no address", "--address"),
            ("localhost.localdomain", "a=192.0.2.1", "", "localhost", "--host-name"),
            ("(none)", "a=192.0.2.1", "", "invalid", "--host-name"),
        ] {
            let error = selected(&HostSettingsArgs::default(), "", &machine(hostname, addresses, source)).unwrap_err();
            assert!(error.contains(cause) && error.contains(option), "{error}");
        }
    }

    #[test]
    fn an_unusable_address_is_reported_with_its_option() {
        let with_address = |address: &str| {
            let requested = HostSettingsArgs { host_name: None, address: Some(address.parse().unwrap()) };
            selected(&requested, "", &machine("n1", "a=192.0.2.1", ""))
        };
        assert!(with_address("192.0.2.1:65533").is_ok());
        for address in ["0.0.0.0:1", "[::]:1", "224.0.0.1:1", "255.255.255.255:1", "192.0.2.1:0", "192.0.2.1:65534"] {
            assert!(with_address(address).unwrap_err().contains("--address"), "{address}");
        }
    }

    #[test]
    fn options_override_the_file_and_the_file_overrides_detection() {
        let (machine, none) = (machine("n1", "a=192.0.2.1", "192.0.2.1"), HostSettingsArgs::default());
        let config = "name = 'n2'\naddress = '192.0.2.2'";
        let both = HostSettingsArgs { host_name: Some("n3".to_owned()), address: "192.0.2.3:8443".parse().ok() };
        assert_eq!(selected(&none, "", &machine).unwrap(), "n1 192.0.2.1:7443");
        assert_eq!(selected(&none, config, &machine).unwrap(), "n2 192.0.2.2:7443");
        assert_eq!(selected(&both, config, &machine).unwrap(), "n3 192.0.2.3:8443");
        assert!(selected(&none, "address = '127.0.0.1'", &machine).unwrap_err().contains("loopback"));
    }
}
