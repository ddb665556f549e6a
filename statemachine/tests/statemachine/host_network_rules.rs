//! Changes of a host's own network, and the roles of subnets.

use serde_json::{Value, json};
use statemachine::command::{Actor, Command, HostNetworkCommand};
use statemachine::fencing;
use statemachine::ids::{ClusterId, HostId, Seq};
use statemachine::network::{
    ChangeOutcome, ChangeStep, HostNetworkChange, HostNetworkConfig, HostNetworkStatus, NetworkRole,
};
use statemachine::rejection::Rejection;
use statemachine::state::{HostMachine, HostNic};

use crate::cluster::Cluster;
use crate::network_rules::assert_rejected;

pub(crate) fn config(interfaces: Value) -> HostNetworkConfig {
    serde_json::from_value(json!({"interfaces": interfaces})).unwrap()
}

/// It has every kind of interface, and every option.
pub(crate) fn change() -> HostNetworkChange {
    let config = config(json!({
        "bond0": {"kind": bond(&["a", "b"])},
        "br0": {"kind": bridge("bond0"), "addresses": ["192.0.2.200/24"], "gateways": ["192.0.2.254"], "dns": ["192.0.2.53"]},
        "bond0.30": {"kind": vlan("bond0", 30), "mtu": 9000, "dhcp": true},
        "c": {"autoconf": true, "routes": [{"to": "fd00::/64", "via": "fe80::1"}]},
    }));
    HostNetworkChange { config, timeout_s: 90, discard_unlisted: true, skip_checks: false }
}

fn bond(members: &[&str]) -> Value {
    json!({"bond": {"mode": "802.3ad", "members": members}})
}

fn bridge(port: &str) -> Value {
    json!({"bridge": {"port": port}})
}

fn vlan(parent: &str, id: u16) -> Value {
    json!({"vlan": {"parent": parent, "id": id}})
}

impl Cluster {
    fn change_host(&mut self, host: HostId, config: HostNetworkConfig) -> Result<Seq, Rejection> {
        let change = HostNetworkChange { config, ..change() };
        Ok(self.root(HostNetworkCommand::Change { host, change, expected: None }.into())?.seq)
    }

    fn report_outcome(&mut self, host: HostId, request_seq: Seq) -> Result<(), Rejection> {
        let status = HostNetworkStatus { config: change().config, ..Default::default() };
        let outcome = Some(ChangeOutcome { request_seq, failure: None });
        self.submit(Actor::Host(host), host, HostNetworkCommand::Report { host, status, outcome }.into()).map(drop)
    }

    pub(crate) fn report_address(&mut self, host: HostId, address: &str) {
        let nic = HostNic { name: "a".to_owned(), addresses: [address.parse().unwrap()].into(), ..Default::default() };
        let (report, machine) = (self.report(host), HostMachine { nics: [nic].into(), ..Default::default() }.into());
        self.submit(Actor::Host(host), host, Command::ReportMachine { report, machine }).unwrap();
    }

    pub(crate) fn with_two_in_maintenance() -> (Cluster, [HostId; 2]) {
        let mut cluster = Cluster::with_network(4);
        let hosts = [cluster.host(1), cluster.host(2)];
        hosts.iter().for_each(|host| _ = cluster.root(Command::HostMaintenance { host: *host }).unwrap());
        (cluster, hosts)
    }
}

#[test]
fn an_invalid_configuration_is_rejected_with_its_cause() {
    let (mut cluster, [host, other]) = Cluster::with_two_in_maintenance();
    cluster.report_address(other, "198.51.100.2/24");
    for (interfaces, expected) in [
        (json!({"a\n[Network]": {}}), "not a valid interface name"),
        (json!({"br0": {"kind": bridge("../a")}}), "not a valid interface name"),
        (json!({"x": {"kind": bond(&["a", "a"])}}), "a member twice"),
        (json!({"x": {"kind": bond(&["x"])}}), "must be a NIC without a definition"),
        (json!({"x": {"kind": bond(&["a"])}, "y": {"kind": vlan("a", 5)}}), "y already uses a"),
        (json!({"x": {"kind": bridge("a")}, "y": {"kind": bridge("a")}}), "y already uses a"),
        (json!({"x": {"kind": bridge("y")}, "y": {"kind": vlan("x", 5)}}), "on top of the bridge x"),
        (json!({"x": {"kind": vlan("x", 5)}}), "is a VLAN too"),
        (json!({"x": {"kind": bridge("a")}, "a": {"dhcp": true}}), "move them to x"),
        (json!({"x": {"kind": vlan("a", 4095)}}), "out of range"),
        (
            json!({"x": {"kind": vlan("a", 5)}, "y": {"kind": bridge("a")}, "z": {"kind": vlan("y", 5)}}),
            "a has another",
        ),
        (json!({"x": {"kind": vlan("a", 5), "mtu": 9000}, "a": {"mtu": 1500}}), "below the 9000 of x"),
        (json!({"a": {"mtu": 900}}), "out of range"),
        (json!({"a": {"addresses": ["192.0.2.0/24"]}}), "not an address for a host"),
        (json!({"a": {"addresses": ["10.1.0.1/24"]}, "b": {"addresses": ["10.1.0.2/24"]}}), "one interface"),
        (json!({"a": {"addresses": ["10.1.0.1/24"], "gateways": ["10.2.0.1"]}}), "in one of its subnets"),
        (json!({"a": {"addresses": ["10.1.0.1/24"], "gateways": ["10.1.0.1"]}}), "another machine"),
        (json!({"a": {"dhcp": true, "gateways": ["10.1.0.1", "10.1.0.2"]}}), "one default gateway"),
        (json!({"a": {"dhcp": true, "routes": [{"to": "10.5.0.1/16", "via": "10.1.0.1"}]}}), "write 10.5.0.0/16"),
        (json!({"a": {"addresses": ["198.51.100.2/24"]}}), "is an address of host"),
        (json!({"a": {"addresses": ["10.9.0.77/24"]}}), "of network lan"),
        (json!({"a": {"dns": vec!["10.0.0.1"; 17]}}), "up to 16"),
        (json!({}), "nothing to release"),
    ] {
        assert_rejected(cluster.change_host(host, config(interfaces)), expected);
    }
}

#[test]
fn an_interface_gets_the_mtu_that_those_on_top_of_it_need() {
    let config = change().config;
    assert_eq!(
        ["a", "b", "bond0", "bond0.30", "br0", "c"].map(|name| config.mtu(name)),
        [9000, 9000, 9000, 9000, 1500, 1500]
    );
}

#[test]
fn one_host_in_maintenance_changes_at_a_time_and_stays_there_until_the_outcome() {
    let (mut cluster, [host, other]) = Cluster::with_two_in_maintenance();
    assert_rejected(cluster.change_host(cluster.host(3), change().config), "first run `quorate host maintenance");
    let order = cluster.change_host(host, change().config).unwrap();
    for command in [
        HostNetworkCommand::Change { host: other, change: change(), expected: None }.into(),
        Command::HostActivate { host },
        Command::HostFailBack { host },
        Command::SiteUpgrade { hosts: Default::default(), reboot: false },
    ] {
        assert_rejected(cluster.root(command), "its network is being changed");
    }
    assert_rejected(cluster.root(HostNetworkCommand::Confirm { host }.into()), "does not await a confirmation");
    assert_eq!(cluster.report_outcome(host, Seq(order.0 - 1)), Err(Rejection::StaleReport));
    cluster.report_outcome(host, order).unwrap();
    let outdated = HostNetworkCommand::Change { host, change: change(), expected: Some(Default::default()) };
    assert_rejected(cluster.root(outdated.into()), "changed in the meantime");
    assert_rejected(cluster.change_host(other, change().config), "192.0.2.200 is an address of host");
    cluster.root(Command::HostActivate { host }).unwrap();
}

#[test]
fn a_cancelled_change_of_a_lost_host_blocks_only_that_host_until_its_report() {
    let (mut cluster, [host, other]) = Cluster::with_two_in_maintenance();
    let request_seq = cluster.change_host(host, change().config).unwrap();
    cluster.root(HostNetworkCommand::Cancel { host }.into()).unwrap();
    assert_eq!(cluster.fold.state.network_change(host).unwrap().step, ChangeStep::Cancelled);
    let checked = HostNetworkCommand::ReportChecked { host, request_seq }.into();
    assert_eq!(cluster.submit(Actor::Host(host), host, checked), Err(Rejection::StaleReport));
    assert_rejected(cluster.change_host(other, change().config), "its network is being changed");
    cluster.duty(Command::HostLost { host }).unwrap();
    cluster.change_host(other, change().config).unwrap();
    assert_rejected(cluster.root(Command::HostActivate { host }), "its network is being changed");
    cluster.report_outcome(host, request_seq).unwrap();
    cluster.root(Command::HostActivate { host }).unwrap();
}

#[test]
fn a_host_is_not_powered_off_during_its_trial() {
    let (mut cluster, [host, _]) = Cluster::with_two_in_maintenance();
    crate::fencing_rules::add_verified(&mut cluster, host, &crate::samples::fence_device());
    cluster.change_host(host, change().config).unwrap();
    cluster.duty(Command::HostLost { host }).unwrap();
    // Nothing else makes a host without guests worth fencing.
    let make_spm = |cluster: &Cluster| {
        let mut state = cluster.fold.state.clone();
        let data_center = *state.data_centers.iter().next().unwrap().0;
        let granted = statemachine::event::SpmGranted { data_center, host };
        statemachine::evolve::evolve(
            &mut state,
            &granted.into(),
            statemachine::evolve::BatchPosition { seq: Seq(1), at_ms: 0 },
        );
        state
    };
    assert_eq!(fencing::next_power_action(&make_spm(&cluster), host), None);
    cluster.root(HostNetworkCommand::Cancel { host }.into()).unwrap();
    assert!(fencing::next_power_action(&make_spm(&cluster), host).is_some());
}

#[test]
fn a_host_outside_the_storage_subnet_gets_no_guests_while_another_is_in_it() {
    let mut cluster = Cluster::of(2);
    let [one, two] = [cluster.host(0), cluster.host(1)];
    let set = |cluster: &mut Cluster, subnet: &str| {
        let subnet = subnet.parse().ok();
        cluster.root(HostNetworkCommand::RoleSet { cluster: ClusterId(1), role: NetworkRole::Storage, subnet }.into())
    };
    let take_guests = |cluster: &Cluster| [one, two].map(|host| cluster.fold.state.accepts_guests(host));
    cluster.report_address(one, "10.1.0.1/24");
    assert_rejected(set(&mut cluster, "10.1.0.1/24"), "write 10.1.0.0/24");
    set(&mut cluster, "10.1.0.0/24").unwrap();
    assert_eq!(take_guests(&cluster), [true, false]);
    cluster.report_address(one, "10.2.0.1/24");
    assert_eq!(take_guests(&cluster), [true, true]);
    cluster.report_address(two, "10.1.0.2/24");
    assert_eq!(take_guests(&cluster), [false, true]);
    set(&mut cluster, "").unwrap();
    assert_eq!(take_guests(&cluster), [true, true]);
}
