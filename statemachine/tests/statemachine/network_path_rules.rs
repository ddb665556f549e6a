//! DHCP options, the default route of a VM, and the reports of hosts about their paths and addresses.

use std::net::Ipv4Addr;

use statemachine::command::{Actor, Command, NetworkSettings, TrafficCommand};
use statemachine::network::{DhcpOptions, Infrastructure, PathResult};
use statemachine::rejection::Rejection;
use statemachine::state::Nic;

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, settings};
use crate::samples::network_paths::failures;

fn set(cluster: &mut Cluster, network: &str, options: serde_json::Value) -> Result<(), Rejection> {
    let options = serde_json::from_value(options).unwrap();
    cluster.root(TrafficCommand::DhcpSet { network: network.to_owned(), options }.into()).map(drop)
}

fn options(cluster: &Cluster) -> DhcpOptions {
    cluster.fold.state.dhcp_options_of(cluster.fold.state.networks.get("lan").unwrap())
}

#[test]
fn dhcp_options_are_validated_and_end_with_their_network() {
    use serde_json::json;
    let mut cluster = Cluster::with_network(1);
    for (options, expected) in [
        (json!({"dns_servers": ["127.0.0.53"]}), "reserved address"),
        (json!({"ntp_servers": vec!["192.0.2.1"; 5]}), "at most 4"),
        (json!({"search_domains": ["corp..example"]}), "not a DNS name"),
        (json!({"search_domains": ["회사.example"]}), "not a DNS name"),
        (json!({"search_domains": vec!["a".repeat(60); 3]}), "more than 170 bytes"),
        (json!({"routes": ["192.0.2.1/24"]}), "192.0.2.0/24"),
        (json!({"routes": ["0.0.0.0/0"]}), "its own setting"),
        (json!({"routes": ["10.9.0.4/32"]}), "needs no route"),
        (json!({"uefi_boot_file": "shimx64.efi"}), "needs a TFTP server"),
        (json!({"boot_file": format!("http://{}", "a".repeat(121))}), "up to 127"),
    ] {
        assert_rejected(set(&mut cluster, "lan", options), expected);
    }
    let typed = json!({"search_domains": ["Corp.Example.", "corp.example"], "dns_servers": ["192.0.2.53"]});
    set(&mut cluster, "lan", typed.clone()).unwrap();
    assert_eq!(options(&cluster).search_domains, ["corp.example"]);

    let without_nat = || {
        let settings = NetworkSettings { nat: Some(false), ..NetworkSettings::default() };
        Command::NetworkChange { name: "lan".to_owned(), settings }
    };
    assert_rejected(cluster.root(without_nat()), "192.0.2.53, which guests reach only with NAT");
    set(&mut cluster, "lan", json!({"dns_servers": ["10.9.0.2"]})).unwrap();
    cluster.root(without_nat()).unwrap();
    assert_rejected(set(&mut cluster, "lan", typed), "only with NAT");

    cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    assert!(cluster.fold.state.dhcp_options.is_empty());
}

#[test]
fn the_first_nic_that_can_have_it_gets_the_default_route() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_network("wan", settings("10.8.0.0/24")).unwrap();
    cluster.create_network("closed", NetworkSettings { nat: Some(false), ..settings("10.7.0.0/24") }).unwrap();
    cluster.create_vm("web", ["closed", "lan", "wan"].map(|name| Nic::on_network(name, name)).into()).unwrap();
    let vm = cluster.vm("web");
    let routed = |cluster: &Cluster, client: &str| {
        ["lan", "wan"].map(|nic| cluster.fold.state.missing_route_reason(vm, nic, client.parse().ok()).is_none())
    };
    assert_eq!(routed(&cluster, "192.0.2.7"), [true, false]);
    set(&mut cluster, "lan", serde_json::json!({"default_route": false, "routes": ["192.0.2.0/24"]})).unwrap();
    assert_eq!(cluster.fold.state.default_route_nic(vm).unwrap().id, "wan");
    assert_eq!([routed(&cluster, "192.0.2.7"), routed(&cluster, "198.51.100.7")], [[true, true], [false, true]]);
}

#[test]
fn a_host_reports_only_its_own_paths_and_addresses_within_bounds() {
    let mut cluster = Cluster::with_network(2);
    let (host, other, added) = (cluster.host(0), cluster.host(1), Ipv4Addr::new(192, 0, 2, 22));
    let paths = |failures| Command::from(TrafficCommand::ReportPaths { host, failures });
    let addresses = |addresses| Command::from(TrafficCommand::ReportAddresses { host, addresses });
    for command in [paths(failures("lan")), addresses([added].into())] {
        let before = cluster.fold.state.clone();
        assert!(cluster.submit(Actor::Host(other), other, command.clone()).is_err());
        cluster.submit(Actor::Host(host), host, command).unwrap();
        assert_eq!(Infrastructure::has_changed(&before, &cluster.fold.state), !before.path_failures.is_empty());
    }
    assert!(Infrastructure::from_state(&cluster.fold.state).addresses.contains(&added));
    assert_eq!(cluster.fold.state.failed_paths().count(), 1);

    let many = (0..=PathResult::MAX_FAILURES).flat_map(|number| failures(&number.to_string())).collect();
    assert_rejected(cluster.submit(Actor::Host(host), host, paths(many)), "at most 32");
    let many = (0..=Infrastructure::MAX_HOST_ADDRESSES as u32).map(Ipv4Addr::from_bits).collect();
    assert_rejected(cluster.submit(Actor::Host(host), host, addresses(many)), "at most 4096");

    cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    assert_eq!(cluster.fold.state.failed_paths().count(), 0);
}
