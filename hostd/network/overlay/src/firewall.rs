//! NAT and forwarding in the host's namespace: the table `inet quorate`, and the forwarding flag of interfaces.
//!
//! Other software shares this namespace and may flush the ruleset. The filters of guests are not affected by that,
//! because they are in the namespaces of their networks, and [`routing_guard`] keeps the host from becoming a router.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::Ipv4Net;
use statemachine::network::HostPort;

use crate::conntrack::{self, Flow};
use crate::error::{OperationContext, Result};
use crate::host::{HostNetwork, UPLINK_PREFIX};
use crate::namespace::{is_sysctl_enabled, set_sysctl};
use crate::network::{TRANSIT_SUBNET, transit_addresses};
use crate::{firewalld, nft, routing_guard, rules};

const TABLE: &str = "table inet quorate";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The allowed destinations of each network that has an uplink on this host, by VNI.
    pub(crate) allowed_ranges_by_vni: BTreeMap<u32, Vec<Ipv4Net>>,
    /// The source address of each network that does not use the host's. `None`: its range has none for this host.
    pub(crate) snat_sources: BTreeMap<u32, Option<Ipv4Addr>>,
    /// The port of plain VXLAN, and the hosts that may send to it.
    pub(crate) unencrypted_tunnel: Option<(u16, BTreeSet<IpAddr>)>,
    /// The forwarded ports, each with the transit address of its network.
    pub(crate) port_forwards: BTreeMap<HostPort, Ipv4Addr>,
}

pub(crate) struct Firewall {
    /// Lists the interfaces on which Quorate has enabled forwarding. It exists as long as the table does.
    forwarding_record_path: PathBuf,
    monitor: Option<nft::Monitor>,
    /// The rules as they were loaded, and as nft listed them then.
    loaded: Option<(String, String)>,
    /// The [`Settings::snat_sources`] that connection tracking is known to agree with.
    tracked_sources: BTreeMap<u32, Option<Ipv4Addr>>,
    /// Foreign chains that drop forwarded packets by default and have no rule for the uplinks.
    pub(crate) blocking_chains: Vec<String>,
    pub(crate) was_restored: bool,
}

impl Firewall {
    pub(crate) fn new(forwarding_record_path: PathBuf) -> Firewall {
        Firewall {
            forwarding_record_path,
            monitor: None,
            loaded: None,
            tracked_sources: BTreeMap::new(),
            blocking_chains: Vec::new(),
            was_restored: false,
        }
    }

    /// Starts no program unless the settings or the ruleset have changed.
    pub(crate) fn apply(&mut self, settings: &Settings, host: &HostNetwork) -> Result {
        let stored_record = fs::read_to_string(&self.forwarding_record_path).ok();
        let mut enabled_interfaces: BTreeSet<&str> = stored_record.iter().flat_map(|text| text.lines()).collect();
        let forwards_everything = is_sysctl_enabled("ipv4/ip_forward");
        if settings.allowed_ranges_by_vni.is_empty() && !enabled_interfaces.is_empty() {
            for name in enabled_interfaces.iter().filter(|_| !forwards_everything) {
                set_sysctl(&forwarding_sysctl(name), false)?;
            }
            routing_guard::remove(&std::mem::take(&mut enabled_interfaces))?;
        }
        if *settings == Settings::default() {
            return stored_record.map_or(Ok(()), |_| self.remove());
        }
        // Linux forwards a packet only if the flag is set on the interface that received it, so responses need it on
        // the host's NICs.
        let nics = host.addresses.iter().map(|(name, _)| name.as_str()).filter(|name| is_safe_interface_name(name));
        let disabled_interfaces: Vec<&str> = nics
            .filter(|name| !settings.allowed_ranges_by_vni.is_empty() && !is_sysctl_enabled(&forwarding_sysctl(name)))
            .collect();
        enabled_interfaces.extend(&disabled_interfaces);
        let record: String = enabled_interfaces.iter().map(|name| format!("{name}\n")).collect();
        if stored_record.as_ref() != Some(&record) {
            fs::write(&self.forwarding_record_path, record)
                .with_operation(format!("write {}", self.forwarding_record_path.display()))?;
        }
        let guard_result = match forwards_everything {
            _ if enabled_interfaces.is_empty() => Ok(()),
            true => routing_guard::remove(&enabled_interfaces),
            false => routing_guard::add(&enabled_interfaces),
        };
        // The failure of one safeguard must not delay the other.
        self.load(render_table(settings, enabled_interfaces.into_iter().filter(|_| !forwards_everything)))
            .and(guard_result)?;
        self.delete_stale_flows(settings);
        disabled_interfaces.into_iter().try_for_each(|name| set_sysctl(&forwarding_sysctl(name), true))
    }

    /// A flow keeps its source address when the rules change.
    fn delete_stale_flows(&mut self, settings: &Settings) {
        let previous_sources = std::mem::replace(&mut self.tracked_sources, settings.snat_sources.clone());
        let changed_vnis = settings
            .allowed_ranges_by_vni
            .keys()
            .filter(|vni| previous_sources.get(vni) != settings.snat_sources.get(vni));
        let sources_by_client: BTreeMap<Ipv4Addr, Option<Ipv4Addr>> = changed_vnis
            .map(|vni| (transit_addresses(*vni)[1], settings.snat_sources.get(vni).copied().flatten()))
            .collect();
        let is_stale = |flow: &Flow| {
            sources_by_client.get(&flow.client).is_some_and(|source| *source != Some(flow.translated_source))
        };
        if !sources_by_client.is_empty()
            && let Err(error) = conntrack::delete(is_stale)
        {
            tracing::warn!("old connections of guests keep their source address: {error}");
        }
    }

    fn load(&mut self, rules: String) -> Result {
        let monitor = match &mut self.monitor {
            Some(monitor) => monitor,
            empty_slot => empty_slot.insert(nft::Monitor::open()?),
        };
        let has_changed = monitor.take_changed();
        if let Some((loaded_rules, listed_table)) =
            self.loaded.take().filter(|(loaded_rules, _)| *loaded_rules == rules)
        {
            if !has_changed || inspect_ruleset(&mut self.blocking_chains)? == listed_table {
                self.loaded = Some((loaded_rules, listed_table));
                return Ok(());
            }
            tracing::warn!("another program has changed or deleted the nftables {TABLE}; loading it again");
            self.was_restored = true;
        }
        nft::load(&rules)?;
        monitor.take_changed();
        let listed_table = inspect_ruleset(&mut self.blocking_chains)?;
        self.loaded = (!listed_table.is_empty()).then_some((rules, listed_table));
        Ok(())
    }

    fn remove(&mut self) -> Result {
        (self.monitor, self.loaded, self.blocking_chains) = (None, None, Vec::new());
        nft::load(&format!("add {TABLE}\ndelete {TABLE}"))?;
        fs::remove_file(&self.forwarding_record_path)
            .with_operation(format!("delete {}", self.forwarding_record_path.display()))
    }
}

fn forwarding_sysctl(interface: &str) -> String {
    format!("ipv4/conf/{interface}/forwarding")
}

/// Whether the name needs no escaping in a rule.
fn is_safe_interface_name(name: &str) -> bool {
    name.chars().all(|character| character.is_ascii_alphanumeric() || "._-@+".contains(character))
}

/// Returns Quorate's table as nft lists it, and finds the foreign chains that block guests.
fn inspect_ruleset(blocking_chains: &mut Vec<String>) -> Result<String> {
    let ruleset = nft::ruleset()?;
    let tables = || ruleset.split("\n}\n").filter_map(|text| Some(&text[text.find("table ")?..]));
    *blocking_chains = tables().flat_map(blocking_chains_of).collect();
    let quorate_table = tables().find(|table| table.starts_with(&format!("{TABLE} {{"))).unwrap_or_default();
    if let Some(rules) = firewalld::Rules::parse(&ruleset) {
        blocking_chains.extend(rules.blocking_chains(quorate_table.contains("chain forward_port ")));
    }
    Ok(quorate_table.to_owned())
}

/// The forward chains of a table that drop by default, as `FAMILY TABLE CHAIN`, unless a rule names the uplinks.
fn blocking_chains_of(table: &str) -> Vec<String> {
    let name = table.lines().next().unwrap_or_default().trim_start_matches("table ").trim_end_matches(" {");
    // firewalld has the table `firewalld_policy_drop` for the duration of a reload.
    let is_firewalld = name.starts_with("inet firewalld");
    if is_firewalld || table.contains(UPLINK_PREFIX) || !(name.starts_with("ip ") || name.starts_with("inet ")) {
        return Vec::new();
    }
    let chains = table
        .split("\tchain ")
        .skip(1)
        .filter(|chain| chain.lines().any(|line| line.contains("hook forward") && line.contains("policy drop")));
    chains.map(|chain| format!("{name} {}", chain.split(' ').next().unwrap_or_default())).collect()
}

/// `guarded` are the interfaces that forward only because of Quorate. They must not make the host a router between its
/// networks.
fn render_table<'a>(settings: &Settings, guarded_interfaces: impl Iterator<Item = &'a str>) -> String {
    let uplinks = format!("\"{UPLINK_PREFIX}*\"");
    let (mut input, mut forward, mut notrack_rules) = (String::new(), String::new(), String::new());
    if let Some((port, hosts)) = &settings.unencrypted_tunnel {
        for (family, is_ipv4) in [("ip", true), ("ip6", false)] {
            let host_list = rules::comma_separated(hosts.iter().filter(|host| host.is_ipv4() == is_ipv4));
            let unknown_source_match = match host_list.is_empty() {
                true => format!("meta nfproto {}", if is_ipv4 { "ipv4" } else { "ipv6" }),
                false => format!("{family} saddr != {{ {host_list} }}"),
            };
            let _ = writeln!(input, "udp dport {port} {unknown_source_match} drop");
            // Each flow between guests has its own source port, and would take an entry in connection tracking.
            if !host_list.is_empty() {
                let _ = writeln!(notrack_rules, "udp dport {port} {family} daddr {{ {host_list} }} notrack");
            }
        }
    }
    let (mut source_nat, mut outbound) = (String::new(), String::new());
    for (vni, source) in &settings.snat_sources {
        let uplink = format!("iifname \"{UPLINK_PREFIX}{vni}\"");
        match source {
            Some(ip) => {
                let _ = writeln!(source_nat, "{uplink} ip saddr {TRANSIT_SUBNET} oifname != {uplinks} snat ip to {ip}");
                let _ = writeln!(input, "ip daddr {ip} drop");
                let _ = writeln!(outbound, "ct direction original ct original ip daddr {ip} drop");
            }
            None => _ = writeln!(outbound, "{uplink} ct direction original drop"),
        }
    }
    for (vni, allowed) in &settings.allowed_ranges_by_vni {
        input.extend(allowed.iter().map(|range| format!("iifname \"{UPLINK_PREFIX}{vni}\" ip daddr {range} accept\n")));
    }
    let forwards =
        settings.port_forwards.iter().map(|(it, target)| format!("{} . {} : {target}", it.protocol, it.port));
    let forwarding = match rules::comma_separated(forwards) {
        elements if elements.is_empty() => String::new(),
        elements => port_forward_chains(&uplinks, &elements),
    };
    for name in guarded_interfaces {
        let _ = writeln!(forward, "meta nfproto ipv4 iifname \"{name}\" oifname != \"{name}\" drop");
    }
    format!(
        "add {TABLE}\ndelete {TABLE}\n{TABLE} {{
    chain raw_in {{
        type filter hook prerouting priority raw; policy accept;
        {notrack_rules}
    }}
    chain raw_out {{
        type filter hook output priority raw; policy accept;
        {notrack_rules}
    }}
    chain input {{
        type filter hook input priority filter; policy accept;
        {input}
        iifname {uplinks} ct direction reply ct status dnat accept
        iifname {uplinks} ip6 hoplimit 255 icmpv6 type 135-136 accept
        iifname {uplinks} drop
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        {outbound}
        oifname {uplinks} ct state established,related accept
        oifname {uplinks} ct status dnat accept
        oifname {uplinks} drop
        iifname {uplinks} ct state invalid drop
        {forward}
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        {source_nat}
        iifname {uplinks} ip saddr {TRANSIT_SUBNET} oifname != {uplinks} masquerade
        iifname {uplinks} meta nfproto ipv6 oifname != {uplinks} masquerade
    }}
{forwarding}}}
"
    )
}

/// The host changes only the destination address, and the network's namespace then selects the guest.
fn port_forward_chains(uplinks: &str, elements: &str) -> String {
    let limit = rules::CONNECTION_LIMIT;
    format!(
        "    map forwards {{ type inet_proto . inet_service : ipv4_addr; elements = {{ {elements} }}; }}
    set connections {{ type inet_proto . inet_service; flags dynamic; size 65536; }}
    chain admit {{
        type filter hook forward priority -1; policy accept;
        oifname {uplinks} ct state new ct status ! confirmed add @connections {{ meta l4proto . th dport ct count over {limit} }} drop
    }}
    chain forward_port {{
        ip daddr != 127.0.0.0/8 fib daddr type local dnat ip to meta l4proto . th dport map @forwards
    }}
    chain from_outside {{
        type nat hook prerouting priority dstnat; policy accept;
        iifname != {uplinks} goto forward_port
    }}
    chain from_host {{
        type nat hook output priority -100; policy accept;
        goto forward_port
    }}
"
    )
}
