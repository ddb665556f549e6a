//! Bond options, route metrics and on-link gateways of a host's own network.

use serde_json::{Value, json};
use statemachine::command::{Actor, HostNetworkCommand};
use statemachine::ids::{HostId, Seq};
use statemachine::network::{BondingMode, ChangeOutcome, HostNetworkChange, HostNetworkOptions, HostNetworkStatus};

use crate::cluster::Cluster;
use crate::host_network_rules::{change, config};
use crate::network_rules::assert_rejected;

fn parse(interfaces: Value) -> HostNetworkOptions {
    serde_json::from_value(json!({"interfaces": interfaces})).unwrap()
}

/// For the configuration of [`change`].
pub(crate) fn options() -> HostNetworkOptions {
    parse(json!({
        "bond0": {"bond": {"lacp_rate": "slow", "xmit_hash_policy": "layer2+3", "updelay": 200}},
        "br0": {"metric": 50, "onlink": true},
        "c": {"route_metrics": [{"to": "fd00::/64", "via": "fe80::1", "metric": 7}]},
    }))
}

fn request(host: HostId, change: HostNetworkChange, options: HostNetworkOptions) -> HostNetworkCommand {
    HostNetworkCommand::ChangeWithOptions { host, change, options, expected: None, expected_options: None }
}

/// An empty `expected` stands for a valid configuration.
fn assert_decided(interfaces: Value, options: Value, expected: &str) {
    let (mut cluster, [host, _]) = Cluster::with_two_in_maintenance();
    let change = HostNetworkChange { config: config(interfaces), ..change() };
    match cluster.root(request(host, change, parse(options.clone())).into()) {
        result if expected.is_empty() => assert_eq!(result.err(), None, "{options}"),
        result => assert_rejected(result, expected),
    }
}

#[test]
fn a_bond_has_only_options_that_work_in_its_mode() {
    let arp = |mut bond: Value| {
        (bond["arp_interval"], bond["arp_ip_target"]) = (json!(500), json!(["192.0.2.1"]));
        bond
    };
    let targets = |targets: Value| json!({"arp_interval": 500, "arp_ip_target": targets});
    for (bond, expected) in [
        (arp(json!({"mode": "balance-rr", "miimon": 0})), ""),
        (arp(json!({"primary": "b", "primary_reselect": "failure", "arp_validate": "all"})), ""),
        (json!({"mode": "balance-xor", "xmit_hash_policy": "encap3+4", "miimon": 50, "updelay": 150}), ""),
        (json!({"mode": "802.3ad", "lacp_rate": "slow", "min_links": 2}), ""),
        (json!({"mode": "balance-alb", "primary": "a"}), ""),
        (json!({"lacp_rate": "fast"}), "active-backup does not support lacp_rate"),
        (json!({"min_links": 1}), "active-backup does not support min_links"),
        (json!({"mode": "broadcast", "xmit_hash_policy": "layer2"}), "does not support xmit_hash_policy"),
        (json!({"mode": "802.3ad", "primary": "a"}), "802.3ad does not support primary"),
        (arp(json!({"mode": "802.3ad"})), "does not support arp_interval"),
        (arp(json!({"mode": "balance-tlb"})), "does not support arp_interval"),
        (arp(json!({"mode": "balance-alb"})), "does not support arp_interval"),
        (json!({"primary": "c"}), "c is not a member"),
        (json!({"primary": "a\n[Network]"}), "not a valid interface name"),
        (json!({"mode": "802.3ad", "min_links": 3}), "at most 2"),
        (json!({"primary_reselect": "always"}), "primary_reselect needs primary"),
        (json!({"arp_interval": 500}), "arp_interval needs arp_ip_target"),
        (json!({"arp_ip_target": ["192.0.2.1"]}), "arp_ip_target needs arp_interval"),
        (json!({"arp_validate": "all"}), "arp_validate needs arp_interval"),
        (arp(json!({"miimon": 100})), "replaces the carrier check"),
        (arp(json!({"updelay": 500})), "replaces the carrier check"),
        (json!({"miimon": 0}), "miimon must be from 1"),
        (json!({"arp_interval": 600_001, "arp_ip_target": ["192.0.2.1"]}), "arp_interval must be from 1"),
        (json!({"downdelay": 150}), "downdelay must be a multiple of miimon, which is 100 ms"),
        (json!({"updelay": 600_100}), "at most 600000 ms"),
        (targets(json!(["255.255.255.255"])), "not a unicast address"),
        (targets(json!(["0.1.2.3"])), "not a unicast address"),
        (targets(json!(["192.0.2.1", "192.0.2.1"])), "listed twice"),
        (targets(json!(vec!["192.0.2.1"; 17])), "up to 16"),
    ] {
        let base = if bond["mode"] == "802.3ad" { "802.3ad" } else { "active-backup" };
        let interfaces = json!({"x": {"kind": {"bond": {"mode": base, "members": ["a", "b"]}}}});
        assert_decided(interfaces, json!({"x": {"bond": bond}}), expected);
    }
    let lacp = json!({"x": {"kind": {"bond": {"mode": "802.3ad", "members": ["a"]}}}});
    assert_decided(lacp, json!({"x": {"bond": {"mode": "broadcast"}}}), "needs the mode active-backup");
    assert_decided(json!({"a": {}}), json!({"a": {"bond": {"miimon": 50}}}), "it is not a bond");
    assert_decided(json!({"a": {}}), json!({"b": {"metric": 5}}), "no definition");
}

#[test]
fn metrics_order_routes_and_only_onlink_allows_a_gateway_outside_the_subnets() {
    let rented = |gateway: &str| json!({"a": {"addresses": ["10.1.0.1/32"], "gateways": [gateway]}});
    let two = || json!({"a": {"dhcp": true, "gateways": ["10.1.0.1"]}, "b": {"dhcp": true, "gateways": ["10.2.0.1"]}});
    let routes = ["10.1.0.1", "10.1.0.2"].map(|via| json!({"to": "10.5.0.0/16", "via": via}));
    let routed = || json!({"a": {"dhcp": true, "routes": routes}});
    let metrics = |all: &[(u8, u32)]| {
        let all = all
            .iter()
            .map(|(host, metric)| json!({"to": "10.5.0.0/16", "via": format!("10.1.0.{host}"), "metric": metric}));
        json!({"a": {"route_metrics": all.collect::<Vec<_>>()}})
    };
    let onlink = || json!({"a": {"onlink": true}});
    for (interfaces, options, expected) in [
        (rented("10.2.0.1"), onlink(), ""),
        (rented("10.2.0.1"), json!({}), "add onlink"),
        (rented("10.1.0.1"), onlink(), "another machine"),
        (json!({"a": rented("10.2.0.1")["a"], "b": {"addresses": ["10.2.0.5/24"]}}), onlink(), "another machine"),
        (rented("2001:db8::1"), onlink(), "another machine"),
        (json!({"a": {"dhcp": true}}), onlink(), "onlink applies to gateways"),
        (two(), json!({"a": {"metric": 1}, "b": {"metric": 2}}), ""),
        (two(), json!({"a": {"metric": 1}, "b": {"metric": 1}}), "one default gateway"),
        (two(), json!({"a": {"metric": 1}}), "one default gateway"),
        (json!({"a": {"dhcp": true}}), json!({"a": {"metric": 0}}), "at least 1"),
        (json!({"a": {}}), json!({"a": {"metric": 1}}), "a metric applies to default routes"),
        (routed(), json!({}), ""),
        (routed(), metrics(&[(1, 1), (2, 2)]), ""),
        (routed(), metrics(&[(1, 1)]), "no clear order"),
        (routed(), metrics(&[(1, 0), (2, 2)]), "at least 1"),
        (routed(), metrics(&[(3, 1)]), "no such route"),
        (routed(), metrics(&[(1, 1), (2, 2), (1, 3)]), "listed twice"),
    ] {
        assert_decided(interfaces, options, expected);
    }
}

#[test]
fn options_follow_the_hosts_reports_and_no_request_drops_them_unseen() {
    let (mut cluster, [host, _]) = Cluster::with_two_in_maintenance();
    let outcome = |request_seq: Seq| Some(ChangeOutcome { request_seq, failure: None });
    let known = |cluster: &Cluster| {
        cluster.fold.state.host_network_options.get(&host).map(|it| [it.current.clone(), it.pending.clone()])
    };
    let request_seq = cluster.root(request(host, change(), options()).into()).unwrap().seq;
    assert_eq!(known(&cluster), Some([HostNetworkOptions::default(), options()]));
    let status = HostNetworkStatus { config: change().config, ..Default::default() };
    let report =
        HostNetworkCommand::ReportWithOptions { host, status, options: options(), outcome: outcome(request_seq) };
    cluster.submit(Actor::Host(host), host, report.into()).unwrap();
    assert_eq!(known(&cluster), Some([options(), HostNetworkOptions::default()]));

    let of_older_client = |change| HostNetworkCommand::Change { host, change, expected: None }.into();
    assert_rejected(cluster.root(of_older_client(change())), "upgrade the client");
    let expected_options = Some(HostNetworkOptions::default());
    let outdated = HostNetworkCommand::ChangeWithOptions {
        host,
        change: change(),
        options: options(),
        expected: None,
        expected_options,
    };
    assert_rejected(cluster.root(outdated.into()), "changed in the meantime");

    let request_seq =
        cluster.root(of_older_client(HostNetworkChange { config: config(json!({})), ..change() })).unwrap().seq;
    let report = HostNetworkCommand::Report { host, status: Default::default(), outcome: outcome(request_seq) };
    cluster.submit(Actor::Host(host), host, report.into()).unwrap();
    assert_eq!(known(&cluster), None);
}

#[test]
fn the_openapi_schema_has_the_names_that_the_api_accepts() {
    assert_eq!(json!(<BondingMode as utoipa::PartialSchema>::schema())["enum"], json!(BondingMode::ALL));
}
