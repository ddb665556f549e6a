//! The files of NetworkManager for a configuration (nm-settings-keyfile(5), NetworkManager.conf(5)). No I/O.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use statemachine::network::{ConfiguredRoute, HostInterface, HostNetworkConfig, InterfaceKind};

use crate::error::{Error, Result};
use crate::kernel::GUEST_PORT_PREFIXES;
use crate::network_manager::{SERVICE, SETTINGS_FILE};
use crate::networkd::HEADER;
use crate::plan::{Generation, lowest_nic};
use crate::profile::Profile;

pub(crate) const EXTENSION: &str = "nmconnection";
const DIRECTORY: &str = "/etc/NetworkManager/system-connections";
/// After a timeout, NetworkManager would take the interface down, with its static addresses and its guests.
const NO_TIMEOUT: i32 = i32::MAX;
/// A configured gateway takes precedence over one from DHCP, whose metric is at least 99.
const GATEWAY_METRIC: u32 = 50;

/// NetworkManager ignores a profile that has name servers for a disabled address family.
pub(crate) fn check(config: &HostNetworkConfig) -> Result {
    for (name, interface) in &config.interfaces {
        if let Some(server) = interface.dns.iter().find(|server| ip_method(interface, server.is_ipv6()) == "disabled") {
            return Err(Error::Rejected(format!(
                "{name} has no address of the family of its name server {server}, which NetworkManager requires; set \
                 the name server on an interface that has one"
            )));
        }
    }
    Ok(())
}

pub(crate) fn config_files(generation: &Generation) -> BTreeMap<PathBuf, String> {
    let path = |name: &str| Path::new(DIRECTORY).join(format!("quorate-{name}.{EXTENSION}"));
    let profiles = generation.config.names().into_iter().map(|name| (path(name), keyfile(generation, name)));
    let contents = profiles.chain([(PathBuf::from(SETTINGS_FILE), settings_file(generation))]);
    contents.map(|(path, text)| (path, format!("{HEADER}{text}"))).collect()
}

/// NetworkManager may run without being enabled.
pub(crate) fn boot_file() -> String {
    format!("{HEADER}[Unit]\nWants={SERVICE}\n")
}

/// The UUID of an interface's profile: `q` and the name, which has at most 15 bytes.
pub(crate) fn profile_uuid(name: &str) -> String {
    let bytes = "q".bytes().chain(name.bytes()).chain(std::iter::repeat(0)).take(16);
    let hex = format!("{:032x}", bytes.fold(0_u128, |value, byte| (value << 8) | u128::from(byte)));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// `allowed-connections` displaces the former profiles without a change to their files, and `keep-configuration` those
/// of the initramfs. The addresses stay without a carrier, so that hostd can bind to them.
fn settings_file(generation: &Generation) -> String {
    let names = generation.config.names();
    let device = |name: &String| match permanent_mac(generation, name) {
        Some(mac) => format!("mac:{mac}"),
        None => format!("interface-name:={name}"),
    };
    let mut unmanaged = GUEST_PORT_PREFIXES.map(|prefix| format!("interface-name:{prefix}*")).to_vec();
    unmanaged.extend(generation.managed_nics.keys().filter(|name| !names.contains(name)).map(device));
    format!(
        "[keyfile]\nunmanaged-devices+={}\n\n[device-quorate]\nmatch-device={}\nmanaged=true\nignore-carrier=true\n\
         keep-configuration=false\nallowed-connections={}\n",
        unmanaged.join(";"),
        names.iter().copied().map(device).collect::<Vec<_>>().join(";"),
        names.iter().map(|name| format!("uuid:{}", profile_uuid(name))).collect::<Vec<_>>().join(";"),
    )
}

/// An upgrade of the kernel or of systemd can rename a NIC.
fn permanent_mac<'a>(generation: &'a Generation, name: &str) -> Option<&'a String> {
    let is_nic = *generation.config.kind(name) == InterfaceKind::Nic;
    generation.managed_nics.get(name).filter(|nic| nic.is_permanent && is_nic).map(|nic| &nic.mac)
}

fn type_name(kind: &InterfaceKind) -> &'static str {
    match kind {
        InterfaceKind::Nic => "ethernet",
        InterfaceKind::Bond { .. } => "bond",
        InterfaceKind::Bridge { .. } => "bridge",
        InterfaceKind::Vlan { .. } => "vlan",
    }
}

fn keyfile(generation: &Generation, name: &str) -> String {
    let config = &generation.config;
    let interface = config.interfaces.get(name).cloned().unwrap_or_default();
    let former_profile = generation.profiles.get(name).cloned().unwrap_or_default();
    let (controller, permanent_mac) = (config.controller(name), permanent_mac(generation, name));
    let mut text = format!(
        "[connection]\nid=quorate-{name}\nuuid={}\ntype={}\nautoconnect-priority=999\nautoconnect-retries=0\n",
        profile_uuid(name),
        type_name(&interface.kind),
    );
    text.extend(permanent_mac.is_none().then(|| format!("interface-name={name}\n")));
    // Older versions lack the names `controller` and `port-type`.
    text.extend(controller.map(|(controller_name, kind)| {
        format!("master={}\nslave-type={}\n", profile_uuid(controller_name), type_name(kind))
    }));
    text.extend(former_profile.zone().map(|zone| format!("zone={}\n", zone.replace('\\', "\\\\"))));

    let base_interface =
        lowest_nic(config, &generation.managed_nics, name).filter(|_| interface.kind != InterfaceKind::Nic);
    let mac = base_interface.map_or("preserve", |nic| nic.mac.as_str());
    let _ = writeln!(text, "\n[ethernet]\nmtu={}\ncloned-mac-address={mac}", config.mtu(name));
    text.extend(permanent_mac.map(|mac| format!("mac-address={mac}\n")));
    // `networkd::netdev_file` has the reasons for the options of a bridge.
    text += &match &interface.kind {
        InterfaceKind::Nic => String::new(),
        InterfaceKind::Bond { mode, .. } => {
            let settings = generation.options.for_interface(name).bond.with_defaults(*mode).settings();
            let lines: String = settings.iter().map(|(option, value)| format!("{option}={value}\n")).collect();
            format!("\n[bond]\n{lines}")
        }
        InterfaceKind::Bridge { .. } => "\n[bridge]\nstp=false\nmulticast-snooping=false\n".to_owned(),
        InterfaceKind::Vlan { parent, id } => format!("\n[vlan]\nid={id}\nparent={}\n", profile_uuid(parent)),
    };
    if controller.is_none() {
        text.extend([4, 6].map(|it| ip_section(generation, name, &interface, &former_profile, it)));
    }
    text
}

fn ip_method(interface: &HostInterface, is_ipv6: bool) -> &'static str {
    let is_automatic = if is_ipv6 { interface.autoconf } else { interface.dhcp };
    match interface.addresses.iter().any(|address| address.addr().is_ipv6() == is_ipv6) {
        _ if is_automatic => "auto",
        true => "manual",
        false => "disabled",
    }
}

fn ip_section(
    generation: &Generation,
    name: &str,
    interface: &HostInterface,
    former_profile: &Profile,
    ip_version: u8,
) -> String {
    let is_ipv6 = ip_version == 6;
    let method = ip_method(interface, is_ipv6);
    let mut text = format!("\n[ipv{ip_version}]\nmethod={method}\n");
    if method == "disabled" {
        return text;
    }
    // The default IPv6 address and DHCP identifier depend on the profile. A conflict must not cost the host its address.
    text += if is_ipv6 { "addr-gen-mode=eui64\nip6-privacy=0\n" } else { "dad-timeout=0\n" };
    let is_automatic = method == "auto";
    if is_automatic {
        let keys = if is_ipv6 { "ra-timeout" } else { "dhcp-client-id=mac\ndhcp-timeout" };
        let _ = writeln!(text, "{keys}={NO_TIMEOUT}");
        text.extend(generation.learned_route_metric(name, ip_version).map(|metric| format!("route-metric={metric}\n")));
        text.extend(former_profile.ignores_learned_dns(ip_version).then_some("ignore-auto-dns=true\n"));
    }
    let is_in_family = |address: &IpAddr| address.is_ipv6() == is_ipv6;
    let addresses: Vec<_> = interface.addresses.iter().filter(|it| is_in_family(&it.addr())).collect();
    text.extend(addresses.iter().zip(1..).map(|(address, number)| format!("address{number}={address}\n")));
    text += &route_keys(generation, name, is_ipv6, is_automatic);
    let servers = match interface.dns.is_empty() {
        true => former_profile.name_servers(ip_version, is_automatic),
        false => interface.dns.iter().copied().filter(is_in_family).map(|server| server.to_string()).collect(),
    };
    let domains = former_profile.search_domains(ip_version, is_automatic);
    for (key, values) in
        [("dns", servers), ("dns-search", domains), ("dns-options", former_profile.dns_options(ip_version))]
    {
        let values: Vec<String> = values.iter().map(|it| it.replace('\\', "\\\\").replace(';', "\\;")).collect();
        text.extend((!values.is_empty()).then(|| format!("{key}={};\n", values.join(";"))));
    }
    text
}

fn route_keys(generation: &Generation, name: &str, is_ipv6: bool, is_automatic: bool) -> String {
    let mut configured_routes = generation.options.routes(&generation.config, name);
    configured_routes.retain(|route| route.via.is_ipv6() == is_ipv6);
    configured_routes.sort_by_key(|route| route.to.is_none());
    let gateways = generation.onlink_gateways(name).into_iter().filter(|gateway| gateway.is_ipv6() == is_ipv6);
    let mut routes: Vec<(String, bool)> = gateways.map(|gateway| (IpNet::from(gateway).to_string(), false)).collect();
    let mut text = String::new();
    for ConfiguredRoute { to, via, metric, is_onlink } in configured_routes {
        let default_metric = metric.unwrap_or(GATEWAY_METRIC);
        let route = match to {
            Some(to) => format!("{to},{via}{}", metric.map(|metric| format!(",{metric}")).unwrap_or_default()),
            // The key `gateway` is valid only with a static address, has no options, and its metric also applies to
            // the other routes.
            None if is_automatic || is_onlink || metric.is_some() => {
                format!("{}/0,{via},{default_metric}", if is_ipv6 { "::" } else { "0.0.0.0" })
            }
            None => {
                text = format!("gateway={via}\nroute-metric={GATEWAY_METRIC}\n");
                continue;
            }
        };
        routes.push((route, is_onlink));
    }
    for ((route, is_onlink), number) in routes.iter().zip(1..) {
        let _ = writeln!(text, "route{number}={route}");
        text.extend(is_onlink.then(|| format!("route{number}_options=onlink=true\n")));
    }
    text
}
