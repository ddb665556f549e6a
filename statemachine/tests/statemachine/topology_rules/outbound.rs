//! Outbound addresses and outbound IPv6.

use statemachine::network::{FloatingRange, Infrastructure};

use super::*;
use crate::host_network_rules::{change, config};
use crate::inbound_rules::range;

/// Two hosts on 10.0.0.0/24, which has the floating addresses 100 and 101 and the gateway 254.
pub(super) fn site_on_lan() -> Cluster {
    let mut cluster = Cluster::with_range();
    cluster.report_address(cluster.host(0), "10.0.0.1/24");
    cluster.accept(create_overlay("dmz", "10.8.0.0/24", None));
    cluster
}

#[test]
fn an_outbound_range_has_an_unused_address_of_the_lan_for_each_host() {
    let mut cluster = site_on_lan();
    cluster.accept(set_options("lan", outbound(200, 203)));
    let too_large = AddressRange { first: [10, 0, 0, 10].into(), last: [10, 0, 4, 10].into() };
    for (options, expected) in [
        (outbound(12, 10), "write the lower address first"),
        (outbound(10, 10), "2 to 1024 addresses"),
        (OverlayOptionsChange { outbound_addresses: Some(Some(too_large)), ..Default::default() }, "2 to 1024"),
        (outbound(0, 9), "not within a subnet of a host"),
        (outbound(250, 255), "not within a subnet of a host"),
        (outbound(2, 9), "10.0.0.2 belongs to"),
        (outbound(90, 100), "10.0.0.100 belongs to"),
        (outbound(250, 254), "10.0.0.254 belongs to"),
        (outbound(201, 210), "10.0.0.200-10.0.0.203 of network lan"),
    ] {
        cluster.reject(set_options("dmz", options), expected);
    }
    cluster.accept(set_options("dmz", outbound(200, 210)));
    let state = &cluster.fold.state;
    let sources = [0, 1].map(|index| state.outbound_address(state.networks.get("dmz").unwrap(), cluster.host(index)));
    assert_eq!(sources, [200, 201].map(|last| Some([10, 0, 0, last].into())));
}

#[test]
fn nothing_else_takes_an_outbound_address() {
    let mut cluster = site_on_lan();
    let (before, ip) = (cluster.fold.state.clone(), [10, 0, 0, 201].into());
    cluster.accept(set_options("lan", outbound(200, 203)));
    assert!(Infrastructure::has_changed(&before, &cluster.fold.state));
    assert!(Infrastructure::from_state(&cluster.fold.state).addresses.contains(&ip));
    let floating = FloatingRange { last: ip, ..range() };
    assert_rejected(cluster.set_range("office", Some(floating)), "10.0.0.200 is an outbound address");
    cluster.reject(InboundCommand::ApiSet { address: Some((ip, 443).into()) }, "outbound address of network lan");

    let (mut cluster, [host, _]) = Cluster::with_two_in_maintenance();
    cluster.report_address(cluster.host(0), "10.0.0.1/24");
    cluster.accept(create_overlay("dmz", "10.8.0.0/24", None));
    cluster.accept(set_options("dmz", outbound(200, 209)));
    let mut change = change();
    change.config = config(serde_json::json!({"a": {"addresses": ["10.0.0.201/24"]}}));
    cluster.reject(HostNetworkCommand::Change { host, change, expected: None }, "outbound address of network dmz");
}

#[test]
fn a_host_without_an_outbound_address_gets_no_guest_of_the_network() {
    let mut cluster = Cluster::of(2);
    let [first, later] = [0, 1].map(|index| cluster.host(index));
    cluster.report_address(first, "10.0.0.1/24");
    cluster.report_overlay(first, Default::default());
    cluster.accept(create_overlay("lan", "10.9.0.0/24", None));
    cluster.accept(set_options("lan", outbound(200, 200)));
    cluster.report_overlay(later, Default::default());
    cluster.create_vm("web", vec![nic("lan", None)]).unwrap();
    let start = Command::VmStart { vm: cluster.vm("web"), host: Some(later) };
    cluster.reject(start.clone(), "none for this host");
    cluster.accept(set_options("lan", outbound(200, 201)));
    cluster.accept(start);
}

#[test]
fn explain_distinguishes_the_traffic_of_guests_from_that_of_hosts() {
    let mut cluster = site_on_lan();
    cluster.run_guest("web", nic("lan", None), 1);
    cluster.run_guest("db", nic("office", None), 0);
    cluster.create_group("probes", "in tcp 22 from 10.0.0.0/30").unwrap();
    cluster.set_groups("db", &["probes"]).unwrap();
    cluster.assert_explained("web", "db@10.0.0.50", Verdict::Allowed, "through NAT");
    cluster.accept(set_options("lan", outbound(200, 203)));
    cluster.assert_explained("web", "db@10.0.0.50", Verdict::Blocked, "through NAT, with 10.0.0.201");
    cluster.assert_explained("web", "10.0.0.200", Verdict::Blocked, "--allow");
}

#[test]
fn outbound_ipv6_needs_nat_and_ipv6() {
    let mut cluster = Cluster::with_network(1);
    let enable = set_options("lan", OverlayOptionsChange { outbound_ipv6: Some(true), ..Default::default() });
    let set = |nat, ipv6| set_settings("lan", NetworkSettings { nat, ipv6, ..Default::default() });
    cluster.reject(enable.clone(), "needs NAT and IPv6");
    cluster.accept(set(None, Some(true)));
    cluster.run_guest("web", nic("lan", None), 0);
    cluster.assert_explained("web", "2001:db8::1", Verdict::Blocked, "only between its guests");
    cluster.accept(enable);
    cluster.assert_explained("web", "2001:db8::1", Verdict::Allowed, "through NAT");
    cluster.assert_explained("2001:db8::1", "web", Verdict::Blocked, "network lan");
    cluster.exit("web", ExitReason::GuestPoweredOff);
    cluster.reject(set(Some(false), None), "needs NAT and IPv6");
    cluster.reject(set(None, Some(false)), "needs NAT and IPv6");
}
