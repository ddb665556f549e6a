//! The files of systemd-networkd for a configuration, and its state.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use statemachine::network::{BondOptions, ConfiguredRoute, HostInterface, HostNetworkConfig, InterfaceKind};

use crate::error::Result;
use crate::files;
use crate::kernel::Link;
use crate::plan::{Generation, lowest_nic};

pub(crate) const SERVICE: &str = "systemd-networkd.service";
pub(crate) const SOCKET: &str = "systemd-networkd.socket";
/// Starts the backend at boot. Unlike `systemctl enable`, it is Quorate's own file, and waits only for chosen interfaces.
pub(crate) const BOOT_FILE: &str = "/etc/systemd/system/multi-user.target.d/quorate-network.conf";
const DIRECTORY: &str = "/etc/systemd/network";
const SETTINGS_FILE: &str = "/etc/systemd/networkd.conf.d/quorate.conf";
pub(crate) const HEADER: &str = "# Written by Quorate. Change it with `quorate host network set`.\n";

pub(crate) fn is_installed() -> bool {
    Path::new("/lib/systemd/systemd-networkd").exists()
}

/// networkd uses the first file that matches an interface, so these shadow those of an administrator or of netplan.
pub(crate) fn files(generation: &Generation) -> BTreeMap<PathBuf, String> {
    let Generation { config, managed_nics, .. } = generation;
    let path = |name: String| Path::new(DIRECTORY).join(name);
    // networkd would delete the routes and rules of other programs, such as a VPN, when it starts.
    let settings = "[Network]\nManageForeignRoutingPolicyRules=no\nManageForeignRoutes=no\nManageForeignNextHops=no\n";
    let mut files = BTreeMap::from([(SETTINGS_FILE.into(), settings.to_owned())]);
    let names = config.names();
    for name in &names {
        files.insert(path(format!("00-quorate-{name}.network")), network_file(generation, name));
        files.extend(netdev_file(generation, name).map(|text| (path(format!("00-quorate-{name}.netdev")), text)));
    }
    for name in managed_nics.keys().filter(|name| !names.contains(name)) {
        let text = format!("[Match]\nName={name}\n\n[Link]\nUnmanaged=yes\n");
        files.insert(path(format!("01-quorate-{name}.network")), text);
    }
    files.into_iter().map(|(path, text)| (path, format!("{HEADER}{text}"))).collect()
}

/// The text of [`BOOT_FILE`]. A NIC without a link on another network must not delay hostd.
pub(crate) fn boot_file(config: &HostNetworkConfig, cluster_address: IpAddr) -> String {
    let is_needed =
        |it: &HostInterface| it.dhcp || it.addresses.iter().any(|address| address.addr() == cluster_address);
    let required_interfaces = config.interfaces.iter().filter(|(_, interface)| is_needed(interface));
    let wait_online_units: String =
        required_interfaces.map(|(name, _)| format!(" systemd-networkd-wait-online@{name}.service")).collect();
    format!("{HEADER}[Unit]\nWants={SERVICE}{wait_online_units}\n")
}

fn netdev_file(generation: &Generation, name: &str) -> Option<String> {
    let Generation { config, options, managed_nics, .. } = generation;
    let (kind, section) = match config.kind(name) {
        InterfaceKind::Nic => return None,
        InterfaceKind::Bond { mode, .. } => {
            ("bond", bond_section(&options.for_interface(name).bond.with_defaults(*mode)))
        }
        // A snooping bridge without a querier can drop the multicast traffic of guests.
        InterfaceKind::Bridge { .. } => ("bridge", "[Bridge]\nSTP=no\nMulticastSnooping=no\n".to_owned()),
        InterfaceKind::Vlan { id, .. } => ("vlan", format!("[VLAN]\nId={id}\n")),
    };
    let mac = lowest_nic(config, managed_nics, name).map(|nic| format!("MACAddress={}\n", nic.mac)).unwrap_or_default();
    Some(format!("[NetDev]\nName={name}\nKind={kind}\nMTUBytes={}\n{mac}\n{section}", config.mtu(name)))
}

/// The keys of systemd.netdev(5). The primary member is set in that member's file.
fn bond_section(bond: &BondOptions) -> String {
    let lines = bond.settings().into_iter().filter_map(|(option, value)| {
        let (key, unit) = match option {
            "mode" => ("Mode", ""),
            "miimon" => ("MIIMonitorSec", "ms"),
            "updelay" => ("UpDelaySec", "ms"),
            "downdelay" => ("DownDelaySec", "ms"),
            "lacp_rate" => ("LACPTransmitRate", ""),
            "min_links" => ("MinLinks", ""),
            "xmit_hash_policy" => ("TransmitHashPolicy", ""),
            "primary_reselect" => ("PrimaryReselectPolicy", ""),
            "arp_interval" => ("ARPIntervalSec", "ms"),
            "arp_ip_target" => ("ARPIPTargets", ""),
            "arp_validate" => ("ARPValidate", ""),
            _ => return None,
        };
        Some(format!("{key}={}{unit}\n", value.replace(',', " ")))
    });
    format!("[Bond]\n{}", lines.collect::<String>())
}

fn route_section(ConfiguredRoute { to, via, metric, is_onlink }: &ConfiguredRoute) -> String {
    let mut text = "\n[Route]\n".to_owned();
    text.extend(to.map(|to| format!("Destination={to}\n")));
    let _ = writeln!(text, "Gateway={via}");
    text.extend(metric.map(|metric| format!("Metric={metric}\n")));
    text.extend(is_onlink.then_some("GatewayOnLink=yes\n"));
    text
}

fn network_file(generation: &Generation, name: &str) -> String {
    let Generation { config, options, managed_nics, .. } = generation;
    let interface = config.interfaces.get(name).cloned().unwrap_or_default();
    let yes_no = |is_on: bool| if is_on { "yes" } else { "no" };
    // An upgrade of the kernel or of systemd can rename a NIC.
    let match_condition =
        match managed_nics.get(name).filter(|nic| nic.is_permanent && interface.kind == InterfaceKind::Nic) {
            Some(nic) => format!("PermanentMACAddress={}", nic.mac),
            None => format!("Name={name}"),
        };
    let has_ipv6 = interface.autoconf || interface.addresses.iter().any(|address| address.addr().is_ipv6());
    // The addresses stay without a carrier, so that hostd can bind to them.
    let mut text = format!(
        "[Match]\n{match_condition}\n\n[Link]\nMTUBytes={}\nRequiredForOnline={}\n\n[Network]\nConfigureWithoutCarrier=yes\n\
         LinkLocalAddressing={}\nIPv6AcceptRA={}\n",
        config.mtu(name),
        yes_no(interface.has_addresses()),
        if has_ipv6 { "ipv6" } else { "no" },
        yes_no(interface.autoconf),
    );
    for (upper, kind) in config.upper_interfaces(name) {
        let key = match kind {
            InterfaceKind::Bond { .. } => "Bond",
            InterfaceKind::Bridge { .. } => "Bridge",
            InterfaceKind::Vlan { .. } | InterfaceKind::Nic => "VLAN",
        };
        let _ = writeln!(text, "{key}={upper}");
        text.extend(
            (options.for_interface(upper).bond.primary.as_deref() == Some(name)).then_some("PrimarySlave=yes\n"),
        );
    }
    text.extend(interface.addresses.iter().map(|address| format!("Address={address}\n")));
    let is_plain_gateway = |it: &ConfiguredRoute| it.to.is_none() && it.metric.is_none() && !it.is_onlink;
    let (gateways, routes): (Vec<_>, Vec<_>) = options.routes(config, name).into_iter().partition(is_plain_gateway);
    text.extend(gateways.iter().map(|gateway| format!("Gateway={}\n", gateway.via)));
    text.extend(interface.dns.iter().map(|server| format!("DNS={server}\n")));
    if interface.dhcp {
        // The default identifier depends on the interface's name. The lease's MTU would override the configured one.
        text += "DHCP=ipv4\n\n[DHCPv4]\nClientIdentifier=mac\nUseMTU=no\nUseHostname=no\n";
        text.extend(generation.learned_route_metric(name, 4).map(|metric| format!("RouteMetric={metric}\n")));
    }
    if interface.autoconf {
        text.extend(
            generation.learned_route_metric(name, 6).map(|metric| format!("\n[IPv6AcceptRA]\nRouteMetric={metric}\n")),
        );
    }
    for gateway in generation.onlink_gateways(name) {
        let scope = if gateway.is_ipv4() { "Scope=link\n" } else { "" };
        let _ = write!(text, "\n[Route]\nDestination={}\n{scope}", IpNet::from(gateway));
    }
    text.extend(routes.iter().map(route_section));
    text
}

/// The file with which a running networkd configures this link.
pub(crate) fn network_file_of(link: &Link) -> Result<Option<String>> {
    let state = files::read_text(Path::new(&format!("/run/systemd/netif/links/{}", link.index)))?;
    Ok(state.unwrap_or_default().lines().find_map(|line| line.strip_prefix("NETWORK_FILE=")).map(str::to_owned))
}

/// The files of others that would take effect if networkd were started.
pub(crate) fn foreign_files() -> Result<Vec<PathBuf>> {
    let paths = [files::list(Path::new(DIRECTORY))?, files::list(Path::new("/run/systemd/network"))?].concat();
    let is_foreign = |path: &PathBuf| {
        let is_written_by_quorate = path.file_name().is_some_and(|name| name.to_string_lossy().contains("-quorate-"));
        !is_written_by_quorate && path.is_file() && path.extension().is_some_and(|it| it == "network" || it == "netdev")
    };
    Ok(paths.into_iter().filter(is_foreign).collect())
}
