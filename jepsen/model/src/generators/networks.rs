//! Networks, security groups and inbound access.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::network::OverlayStatus;

use super::{GeneratorContext, generators};
use crate::kinds::with_defaults;

generators! { draw;
    "NetworkCreate" Tenant 4
        => {"name": draw.random_name("net"), "settings": {"subnet": subnet(draw), "mtu": 1360, "nat": !draw.world.is_real_site}};
    "NetworkChange" Tenant 3 => {
        "name": draw.network()?, "settings": {"subnet": draw.maybe(subnet(draw)), "mtu": 1300 + draw.next_below(50)},
    };
    "NetworkRemove" Tenant 6 => {"name": draw.network()?};
    "PhysicalNetworkCreate" Infrastructure 2 => {"name": draw.random_name("vlan"), "settings": physical_network_settings(draw)?};
    "PhysicalNetworkChange" Infrastructure 2 => {"name": physical_network(draw)?, "settings": physical_network_settings(draw)?};
    "NicProfileSet" Infrastructure 4
        => {"network": physical_network(draw)?, "name": "open", "settings": draw.maybe(json!({"filter": "vlan"}))};
    "BridgeAdopt" Infrastructure 2 => {"bridge": "br0", "network": "bridged", "mtu": 1500};
    "MacPoolSet" Admin 2, prefix = format!("02:10:00:00:{:02x}", draw.next_below(256)) => {
        "cluster": draw.cluster()?,
        "ranges": Vec::from_iter(draw.maybe(json!({"first": format!("{prefix}:00"), "last": format!("{prefix}:ff")}))),
    };
    "VmLink" Tenant 3, (vm, nic) = draw.nic()? => {"vm": vm, "nic": nic, "is_up": draw.next_bool()};

    "Traffic.GroupCreate" Tenant 4 => {"name": draw.random_name("group"), "rules": [rule(draw)]};
    "Traffic.GroupChange" Tenant 3, name = pick_security_group(draw)? => {
        "name": name, "allow": [rule(draw)],
        "revoke": Vec::from_iter(draw.pick(&draw.state.security_groups.get(name)?.rules)),
    };
    "Traffic.GroupRulesChange" Tenant 4, name = pick_security_group(draw)? => {
        "name": name, "add": [filter_rule(draw)], "remove": Vec::from_iter(draw.pick(&draw.state.rules_of(name))),
    };
    "Traffic.AddressSetCreate" Admin 2 => {"name": draw.random_name("set"), "addresses": [subnet(draw)]};
    "Traffic.AddressSetChange" Admin 2, name = address_set(draw)? => {
        "name": name, "add": [subnet(draw)],
        "remove": Vec::from_iter(draw.pick(&draw.state.address_sets.get(name)?.addresses)),
    };
    "Traffic.AddressSetRemove" Admin 2 => {"name": address_set(draw)?};
    "Traffic.GroupRemove" Tenant 5 => {"name": pick_security_group(draw)?};
    "Traffic.GroupRequire" Admin 4 => {"network": draw.network()?, "group": draw.maybe(pick_security_group(draw)?)};
    "Traffic.DhcpSet" Admin 3 => {"network": draw.pick_name(&draw.state.networks)?, "options": {
        "default_route": draw.next_bool(), "search_domains": Vec::from_iter(draw.maybe("corp.example")),
        "dns_servers": Vec::from_iter(draw.maybe("198.51.100.53")), "boot_file": draw.maybe("pxelinux.0"),
        "boot_server": draw.maybe("198.51.100.9"),
    }};
    "Traffic.ReportPaths" System 1 => {"host": draw.report_as_host(draw.host()?)?.host, "failures": {
        draw.network()?: [{"path": "dns", "target": "10.201.0.1", "status": "failed", "detail": "the probes are lost"}],
    }};
    "Traffic.ReportAddresses" System 1
        => {"host": draw.report_as_host(draw.host()?)?.host, "addresses": [format!("198.51.100.{}", 100 + draw.next_below(8))]};
    "Traffic.NicChange" Tenant 6, (vm, nic) = draw.nic()? => {"vm": vm, "nic": nic, "change": {
        "security_groups": Vec::from_iter(draw.maybe(pick_security_group(draw)).flatten()), "rate_in_kbps": draw.maybe(10_000),
    }};
    "Traffic.Capture" Tenant 3, (vm, nic) = draw.nic()? => {"vm": vm, "nic": nic};

    // Few subnets, so that they overlap.
    "Traffic.OverlayCreate" Tenant 4 => {"name": draw.random_name("net"), "options": {"router": router(draw)}, "settings": {
        "subnet": format!("10.201.{}.0/24", draw.next_below(4)), "mtu": 1360, "nat": !draw.world.is_real_site, "encrypted": false,
    }};
    "Traffic.OverlayChange" Admin 6 => {
        "name": draw.pick_name(&draw.state.networks)?, "settings": {"ipv6": draw.maybe(draw.next_bool())},
        "options": {"router": router(draw), "outbound_addresses": outbound_range(draw), "outbound_ipv6": draw.one_in(4)},
    };
    "Traffic.Layer2Create" Tenant 3 => {"name": draw.random_name("wire"), "mtu": 1360, "encrypted": false};
    "Traffic.Layer2Change" Admin 3 => {
        "name": physical_network(draw)?, "mtu": draw.maybe(1300), "encrypted": draw.next_bool() && !draw.world.is_real_site,
    };
    "Traffic.ProfileSet" Admin 4 => {
        "network": physical_network(draw)?, "name": draw.pick(["default", "strict", "open"]),
        "settings": {"filter": draw.maybe("mac")}, "options": {"address_filter": draw.next_bool(), "isolated": draw.next_bool()},
    };
    "Traffic.NicAddressesSet" Tenant 8, (vm, nic) = draw.nic()?
        => {"vm": vm, "nic": nic, "ranges": further_addresses(draw, vm, nic)?};
    "Traffic.NicMove" Tenant 8, (vm, nic) = draw.nic()?, network = draw.network()? => {"vm": vm, "nic": nic, "to": {
        "network": network, "ip": draw.maybe(address_in(draw, network)),
        "profile": draw.pick(draw.state.physical_networks.get(network).iter().flat_map(|it| it.profiles.keys())),
    }};

    "Inbound.ForwardCreate" Infrastructure 5
        => {"port": {"protocol": "tcp", "port": 8000 + draw.next_below(20)}, "to": nic_target(draw)?, "target_port": 80};
    "Inbound.ForwardRemove" Tenant 2 => {"port": draw.pick_key(&draw.state.port_forwards)?.1};
    "Inbound.ForwardRangeCreate" Infrastructure 3
        => {"protocol": "tcp", "ports": port_range(draw), "to": nic_target(draw)?, "target_port": 80};
    "Inbound.ForwardRangeRemove" Tenant 3 => {"protocol": "tcp", "ports": port_range(draw)};
    "Inbound.RangeSet" Infrastructure 2 => {
        "network": physical_network(draw)?,
        "range": draw.maybe(json!({"subnet": "203.0.113.0/24", "first": "203.0.113.10", "last": "203.0.113.20"})),
    };
    "Inbound.FloatingCreate" Tenant 5
        => {"network": draw.pick_name(&draw.state.floating_ranges)?, "to": draw.maybe(nic_target(draw))};
    "Inbound.FloatingAttach" Tenant 5 => {"ip": draw.pick_key(&draw.state.floating_ips)?, "to": draw.maybe(nic_target(draw))};
    "Inbound.FloatingRemove" Tenant 3 => {"ip": draw.pick_key(&draw.state.floating_ips)?};
    "Inbound.ApiSet" Infrastructure 3 => {"address": draw.maybe("192.0.2.250:7443")};

    "Inbound.ApiAssign" System 1 => (draw.pick_due_command()?);
    "Inbound.ApiReport" System 4, api = draw.state.api_address()? => {
        "host": draw.report_as_host(api.holder?)?.host, "since": api.since,
        "report": draw.pick([json!("Active"), json!({"Failed": "the address is in use"})]),
    };
    "ReportOverlay" System 1, report = draw.report_as_host(draw.host()?)? => {
        "host": report.host, "boot": report.boot,
        "status": with_defaults::<OverlayStatus>(json!({"public_key": draw.secret()})),
    };
    "ReportFirewallRestored" System 1 => {"host": draw.report_as_host(draw.host()?)?.host};
}

fn subnet(draw: &GeneratorContext<'_>) -> String {
    format!("10.201.{}.0/24", draw.next_below(16))
}

fn router(draw: &GeneratorContext<'_>) -> Option<String> {
    draw.maybe(format!("router{}", draw.next_below(2)))
}

/// Real hosts would claim these addresses on their LAN.
fn outbound_range(draw: &GeneratorContext<'_>) -> Option<Value> {
    let first = 200 + 4 * draw.next_below(4);
    let range = json!({"first": format!("192.0.2.{first}"), "last": format!("192.0.2.{}", first + 7)});
    draw.maybe(range).filter(|_| !draw.world.is_real_site)
}

/// From the start of an overlay's subnet, so that assigned, fixed and shared addresses collide.
fn address_in(draw: &GeneratorContext<'_>, network: &str) -> Option<Ipv4Addr> {
    Some(Ipv4Addr::from_bits(draw.state.networks.get(network)?.gateway().to_bits() + 1 + draw.next_below(12) as u32))
}

fn further_addresses(draw: &GeneratorContext<'_>, vm: VmId, id: &str) -> Option<Vec<String>> {
    let nic = draw.state.vms.get(&vm)?.spec.nics.iter().find(|it| it.id == id)?;
    let shared = address_in(draw, &nic.network).filter(|_| !draw.one_in(4)).map(|ip| format!("{ip}/32"));
    Some(shared.into_iter().chain(draw.maybe(subnet(draw))).collect())
}

fn port_range(draw: &GeneratorContext<'_>) -> Value {
    let first = 8000 + draw.next_below(20);
    json!({"first": first, "last": first + draw.next_below(5)})
}

fn physical_network<'a>(draw: &GeneratorContext<'a>) -> Option<&'a String> {
    draw.pick_name(&draw.state.physical_networks)
}

fn physical_network_settings(draw: &GeneratorContext<'_>) -> Option<Value> {
    Some(
        json!({"uplink": "eth1", "host_uplinks": [[draw.host()?, "eth2"]], "vlan": draw.maybe(2 + draw.next_below(100))}),
    )
}

fn pick_security_group<'a>(draw: &GeneratorContext<'a>) -> Option<&'a String> {
    draw.pick_name(&draw.state.security_groups)
}

fn rule(draw: &GeneratorContext<'_>) -> Value {
    let (port, peer) = (1 + draw.next_below(1000), draw.maybe(pick_security_group(draw)));
    json!({"direction": "in", "protocol": "tcp", "ports": {"first": port, "last": port}, "group": peer})
}

fn address_set<'a>(draw: &GeneratorContext<'a>) -> Option<&'a String> {
    draw.pick_name(&draw.state.address_sets)
}

fn filter_rule(draw: &GeneratorContext<'_>) -> Value {
    let (action, traffic) = (if draw.next_bool() { "deny" } else { "allow" }, rule(draw));
    let set = draw.maybe(address_set(draw)).filter(|_| traffic["group"].is_null());
    json!({"action": action, "traffic": traffic, "address_set": set})
}

fn nic_target(draw: &GeneratorContext<'_>) -> Option<Value> {
    draw.nic().map(|(vm, nic)| json!({"vm": vm, "nic": nic}))
}
