//! Allows the ports between hosts and the traffic of guests in firewalld or ufw, if one of them is active.

use std::net::IpAddr;
use std::path::Path;

use hostd_node::config::{Config, DEFAULT_PORT};
use ipnet::IpNet;
use overlay::UPLINK_PREFIX;

use super::{network, program, ufw};

/// Networks use the UDP ports that follow the cluster port.
const NETWORK_PORT_COUNT: u16 = 2;

const FIREWALL_CMD: &str = "firewall-cmd";

/// The exit code of `--state` when firewalld could not load its configuration. It may still filter.
const RUNNING_BUT_FAILED_STATUS: i32 = 251;
const SERVICE_FILE: &str = "/usr/lib/firewalld/services/quorate.xml";
const ZONE_FILE: &str = "/usr/lib/firewalld/zones/quorate.xml";

/// Returns a description of each change.
pub(crate) async fn open_ports(config: &Config) -> Result<Vec<String>, String> {
    let (listen, port) = (config.listen().ip(), config.listen().port());
    let address = if listen.is_unspecified() { config.address.ip() } else { listen };
    if address.is_loopback() || address.is_unspecified() {
        return Ok(Vec::new());
    }
    let opened = match program::run(FIREWALL_CMD, &["--state"]).await?.and_then(|output| output.status.code()) {
        Some(0) => open_firewalld(address, port).await,
        Some(RUNNING_BUT_FAILED_STATUS) => {
            Err("firewalld has failed; see `journalctl -u firewalld`, and restart it".to_owned())
        }
        _ => open_ufw(port).await,
    };
    opened.map_err(|error| format!("cannot open {} in the firewall: {error}", ports(port).join(", ")))
}

/// HTTPS, then QUIC, WireGuard and VXLAN.
pub(crate) fn cluster_ports(port: u16) -> impl Iterator<Item = (u16, &'static str)> {
    std::iter::once((port, "tcp")).chain((port..=port.saturating_add(NETWORK_PORT_COUNT)).map(|port| (port, "udp")))
}

fn ports(port: u16) -> Vec<String> {
    cluster_ports(port).map(|(port, protocol)| format!("{port}/{protocol}")).collect()
}

async fn firewall_cmd_succeeds(args: &[&str]) -> Result<bool, String> {
    Ok(program::run(FIREWALL_CMD, args).await?.is_some_and(|output| output.status.success()))
}

/// The zone with a source that contains the address, in the output of `--get-active-zones`. Of several, firewalld
/// uses the first by name.
fn source_zone(active_zones: &str, address: IpAddr) -> Option<&str> {
    let contains =
        |source: &str| source.parse::<IpNet>().map_or(source.parse() == Ok(address), |net| net.contains(&address));
    let (mut zone, mut matching_zones) = (None, Vec::new());
    for line in active_zones.lines() {
        match line.trim_start().strip_prefix("sources:") {
            Some(sources) => matching_zones.extend(zone.filter(|_| sources.split_whitespace().any(contains))),
            None if line.starts_with(' ') => {}
            None => zone = line.split_whitespace().next(),
        }
    }
    matching_zones.into_iter().min()
}

/// The zone of connections from the neighbors of this address. A source takes precedence over an interface.
async fn zone_of(address: IpAddr) -> Result<String, String> {
    if let Some(zone) = source_zone(&program::run_checked(FIREWALL_CMD, &["--get-active-zones"]).await?, address) {
        return Ok(zone.to_owned());
    }
    // The query fails for an interface without a zone, to which the default zone applies.
    if let Some((interface, _)) =
        network::addresses()?.into_iter().find(|(_, interface_address)| *interface_address == address)
        && let Ok(zone) = program::run_checked(FIREWALL_CMD, &[&format!("--get-zone-of-interface={interface}")]).await
    {
        return Ok(zone);
    }
    program::run_checked(FIREWALL_CMD, &["--get-default-zone"]).await
}

async fn open_firewalld(address: IpAddr, port: u16) -> Result<Vec<String>, String> {
    let uses_service = port == DEFAULT_PORT && Path::new(SERVICE_FILE).exists();
    // A reload discards the administrator's runtime rules, so it is only for files that firewalld has not read.
    let lacks_service = uses_service && !firewall_cmd_succeeds(&["--info-service=quorate"]).await?;
    let lacks_zone = Path::new(ZONE_FILE).exists() && !firewall_cmd_succeeds(&["--info-zone=quorate"]).await?;
    let mut changes = Vec::new();
    if lacks_service || lacks_zone {
        program::run_checked(FIREWALL_CMD, &["--reload"]).await?;
        changes.push("reloaded firewalld, which discards runtime-only rules".to_owned());
    }
    let (kind, entries) = if uses_service { ("service", vec!["quorate".to_owned()]) } else { ("port", ports(port)) };
    let zone = zone_of(address).await?;
    let zone_option = format!("--zone={zone}");
    let mut is_changed = false;
    for entry in &entries {
        let (query, add) = (format!("--query-{kind}={entry}"), format!("--add-{kind}={entry}"));
        for scope in [Some("--permanent"), None] {
            let [query, add] = [&query, &add]
                .map(|action| Vec::from_iter(scope.into_iter().chain([zone_option.as_str(), action.as_str()])));
            if !firewall_cmd_succeeds(&query).await? {
                program::run_checked(FIREWALL_CMD, &add).await?;
                is_changed = true;
            }
        }
    }
    changes.extend(is_changed.then(|| format!("allowed {kind} {} in the firewalld zone {zone}", entries.join(", "))));
    Ok(changes)
}

async fn open_ufw(port: u16) -> Result<Vec<String>, String> {
    if ufw::status().await?.is_none() {
        return Ok(Vec::new());
    }
    let mut added = Vec::new();
    // Quorate's own table filters the uplinks. DHCP and DNS are in other namespaces, and need no rule.
    let routes = ["in", "out"].map(|direction| format!("route allow {direction} on {UPLINK_PREFIX}+"));
    for rule in ports(port).into_iter().map(|entry| format!("allow {entry}")).chain(routes) {
        // There is one line for each IP version.
        let output = program::run_checked("ufw", &Vec::from_iter(rule.split(' '))).await?;
        if output.lines().any(|line| !line.starts_with("Skipping")) {
            added.push(format!("added the ufw rule `{rule}`"));
        }
    }
    Ok(added)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_selected_by_its_sources() {
        let zones = "work\n  sources: 192.0.0.0/8 2001:db8::1\nadmin (default)\n  interfaces: eth0\n  \
                     sources: ipset:hosts 192.0.2.0/24\npublic\n  interfaces: eth1";
        let zone = |address: &str| source_zone(zones, address.parse().unwrap());
        assert_eq!(
            ["192.0.2.11", "192.0.3.11", "2001:db8::1", "10.0.0.1"].map(zone),
            [Some("admin"), Some("work"), Some("work"), None]
        );
    }
}
