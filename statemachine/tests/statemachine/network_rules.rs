//! Networks, the addresses of NICs (N1), and placement by the hosts' overlay reports.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use statemachine::command::{Actor, Command, NetworkSettings, VmChange, VmSpecChange};
use statemachine::ids::HostId;
use statemachine::invariants;
use statemachine::network::{Infrastructure, OverlayStatus, dns_names};
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, GuestStatus, Nic, RunStrategy, VmSpec};

use crate::cluster::{Cluster, boot};

pub(crate) fn settings(subnet: &str) -> NetworkSettings {
    NetworkSettings { subnet: Some(subnet.parse().unwrap()), mtu: Some(1390), ..NetworkSettings::default() }
}

pub(crate) fn nic(network: &str, ip: Option<&str>) -> Nic {
    Nic { ip: ip.map(|ip| ip.parse().unwrap()), ..Nic::on_network("net0", network) }
}

impl Cluster {
    /// Hosts that have reported their overlay, and the network `lan` with the five addresses 10.9.0.2 to 10.9.0.6.
    pub(crate) fn with_network(hosts: u16) -> Cluster {
        let mut cluster = Cluster::of(hosts);
        cluster.create_network("lan", settings("10.9.0.0/29")).unwrap();
        (0..hosts.into()).for_each(|index| cluster.report_overlay(cluster.host(index), OverlayStatus::default()));
        cluster
    }

    pub(crate) fn create_network(&mut self, name: &str, settings: NetworkSettings) -> Result<(), Rejection> {
        self.root(Command::NetworkCreate { name: name.to_owned(), settings }).map(drop)
    }

    fn change_network(&mut self, settings: NetworkSettings) -> Result<(), Rejection> {
        self.root(Command::NetworkChange { name: "lan".to_owned(), settings }).map(drop)
    }

    pub(crate) fn report_overlay(&mut self, host: HostId, status: OverlayStatus) {
        let boot = self.fold.state.hosts.get(&host).unwrap().facts.boot;
        self.submit(Actor::Host(host), host, Command::ReportOverlay { host, boot, status: status.into() }).unwrap();
    }

    pub(crate) fn create_vm(&mut self, name: &str, nics: Vec<Nic>) -> Result<(), Rejection> {
        self.root(Cluster::definition(name, VmSpec { nics, ..Cluster::spec(1, 64) }, RunStrategy::Manual)).map(drop)
    }

    pub(crate) fn set_nics(&mut self, name: &str, nics: Vec<Nic>) -> Result<(), Rejection> {
        let change = VmChange { spec: VmSpecChange { nics: Some(nics), ..Default::default() }, ..Default::default() };
        self.root(Command::VmChange { vm: self.vm(name), change }).map(drop)
    }

    pub(crate) fn report_up(&mut self, name: &str) {
        let (vm, permit) = (self.vm(name), self.permit(name));
        let report = self.report(permit.host);
        let command = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
        self.submit(Actor::Host(permit.host), permit.host, command).unwrap();
    }

    /// The addresses that the VM uses now.
    fn ips(&self, name: &str) -> Vec<String> {
        assert_eq!(invariants::check(&self.fold.state), []);
        self.fold.state.current_addresses(self.vm(name)).map(|(_, address)| address.ip.to_string()).collect()
    }
}

#[track_caller]
pub(crate) fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Rejection>, expected: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn addresses_are_assigned_in_order_and_released_ones_are_reused_last() {
    let mut cluster = Cluster::with_network(1);
    for name in ["a", "b", "c"] {
        cluster.create_vm(name, vec![nic("lan", None)]).unwrap();
    }
    assert_eq!([cluster.ips("a"), cluster.ips("c")], [["10.9.0.2"], ["10.9.0.4"]]);
    cluster.root(Command::VmDelete { vm: cluster.vm("a") }).unwrap();
    for (name, expected) in [("d", "10.9.0.5"), ("e", "10.9.0.6"), ("f", "10.9.0.2")] {
        cluster.create_vm(name, vec![nic("lan", None)]).unwrap();
        assert_eq!(cluster.ips(name), [expected]);
    }
    assert_rejected(cluster.create_vm("g", vec![nic("lan", None)]), "all 5 addresses of 10.9.0.0/29 are in use");
    assert!(cluster.fold.state.vm_by_name("g").is_none());
}

#[test]
fn a_fixed_address_must_be_free_and_in_the_pool() {
    let mut cluster = Cluster::with_network(1);
    let second = |ip| Nic { id: "net1".to_owned(), ..nic("lan", ip) };
    // The first NIC would get the address that the second requests.
    cluster.create_vm("a", vec![nic("lan", None), second(Some("10.9.0.2"))]).unwrap();
    assert_eq!(cluster.ips("a"), ["10.9.0.3", "10.9.0.2"]);
    assert_rejected(cluster.create_vm("b", vec![nic("lan", Some("10.9.0.3"))]), "10.9.0.3 is in use by VM a");
    let twice = vec![nic("lan", Some("10.9.0.6")), second(Some("10.9.0.6"))];
    assert_rejected(cluster.create_vm("b", twice), "in use by another NIC of this VM");
    for outside in ["10.9.0.0", "10.9.0.1", "10.9.0.7", "10.8.0.2"] {
        assert_rejected(cluster.create_vm("b", vec![nic("lan", Some(outside))]), "use 10.9.0.2 to 10.9.0.6");
    }
    cluster.set_nics("a", vec![nic("lan", Some("10.9.0.2")), second(Some("10.9.0.3"))]).unwrap();
    assert_eq!(cluster.ips("a"), ["10.9.0.2", "10.9.0.3"], "two NICs can swap their addresses");
}

#[test]
fn invalid_nics_are_rejected() {
    let mut cluster = Cluster::with_network(1);
    let cases = [
        (nic("wan", None), "network wan does not exist; see `quorate network list`"),
        (Nic { bridge: "br0".to_owned(), ..nic("lan", None) }, "both a network and a bridge"),
        (nic("", None), "neither a network nor a bridge"),
        (Nic { bridge: "br0".to_owned(), ..nic("", Some("10.9.0.2")) }, "no addresses are assigned"),
        (Nic { mac: "0e:71:00:00:00:00".parse().ok(), ..nic("lan", None) }, "reserved for the gateways"),
    ];
    for (nic, expected) in cases {
        assert_rejected(cluster.create_vm("a", vec![nic]), expected);
    }
}

#[test]
fn a_running_guest_keeps_its_address_until_it_stops() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_vm("a", vec![nic("lan", None)]).unwrap();
    cluster.start("a").unwrap();
    cluster.set_nics("a", vec![nic("lan", Some("10.9.0.6"))]).unwrap();
    assert_eq!(cluster.ips("a"), ["10.9.0.2"]);
    for taken in ["10.9.0.2", "10.9.0.6"] {
        assert_rejected(cluster.create_vm("b", vec![nic("lan", Some(taken))]), "in use by VM a");
    }
    cluster.exit("a", ExitReason::GuestPoweredOff);
    assert_eq!(cluster.ips("a"), ["10.9.0.6"]);
    cluster.create_vm("b", vec![nic("lan", Some("10.9.0.2"))]).unwrap();
    cluster.set_nics("a", vec![nic("lan", None)]).unwrap();
    assert_eq!(cluster.ips("a"), ["10.9.0.6"], "a NIC keeps its address when that is no longer fixed");
}

#[test]
fn invalid_networks_are_rejected() {
    let mut cluster = Cluster::with_network(2);
    let cases = [
        ("wan", settings("10.9.0.0/24"), "overlaps 10.9.0.0/29 of network lan"),
        ("wan", settings("10.0.0.0/24"), "overlaps 10.0.0.1/32 of host host1"),
        ("wan", settings("10.8.0.1/24"), "write 10.8.0.0/24"),
        ("wan", settings("10.8.0.0/30"), "from 16 to 29"),
        ("wan", settings("11.0.0.0/8"), "from 16 to 29"),
        ("wan", settings("169.254.1.0/24"), "reserved range"),
        ("wan", settings("239.0.0.0/24"), "reserved range"),
        ("wan", NetworkSettings { mtu: Some(575), ..settings("10.8.0.0/24") }, "use 576 to 9000"),
        (
            "wan",
            NetworkSettings { allow: Some(vec!["10.0.0.5/24".parse().unwrap()]), ..settings("10.8.0.0/24") },
            "write 10.0.0.5/32 for one address, or 10.0.0.0/24",
        ),
        ("lan", settings("10.8.0.0/24"), "network lan already exists"),
        ("a.b", settings("10.8.0.0/24"), "network name is invalid"),
        ("../x", settings("10.8.0.0/24"), "network name is invalid"),
    ];
    for (name, settings, expected) in cases {
        assert_rejected(cluster.create_network(name, settings), expected);
    }
}

#[test]
fn a_network_in_use_keeps_the_settings_that_its_guests_depend_on() {
    let mut cluster = Cluster::with_network(1);
    let remove = || Command::NetworkRemove { name: "lan".to_owned() };
    let mtu = || NetworkSettings { mtu: Some(1300), ..NetworkSettings::default() };
    cluster.create_vm("a", vec![nic("lan", None)]).unwrap();
    cluster.start("a").unwrap();
    assert_rejected(cluster.change_network(settings("10.8.0.0/24")), "addresses are assigned to VM a");
    assert_rejected(cluster.change_network(mtu()), "first stop VM a");
    assert_rejected(cluster.change_network(NetworkSettings { encrypted: Some(false), ..Default::default() }), "stop");
    cluster.change_network(NetworkSettings { nat: Some(false), ..NetworkSettings::default() }).unwrap();
    cluster.set_nics("a", vec![Nic::new("net0", "br0")]).unwrap();
    assert_rejected(cluster.root(remove()), "in use by VM a");
    cluster.exit("a", ExitReason::GuestPoweredOff);
    cluster.change_network(mtu()).unwrap();
    cluster.root(remove()).unwrap();
    cluster.create_network("lan", settings("10.9.0.0/29")).unwrap();
    assert_eq!(cluster.fold.state.networks.get("lan").unwrap().vni, 2, "a VNI is not reused");
}

#[test]
fn a_subnet_grows_under_running_guests() {
    let mut cluster = Cluster::with_network(1);
    for name in ["a", "b", "c", "d", "e"] {
        cluster.create_vm(name, vec![nic("lan", None)]).unwrap();
    }
    cluster.start("a").unwrap();
    cluster.create_network("wan", settings("10.9.0.32/29")).unwrap();
    assert_rejected(cluster.change_network(settings("10.9.0.0/26")), "overlaps 10.9.0.32/29 of network wan");
    cluster.change_network(settings("10.9.0.0/28")).unwrap();
    cluster.create_vm("f", vec![nic("lan", None)]).unwrap();
    assert_eq!([cluster.ips("a"), cluster.ips("f")], [["10.9.0.2"], ["10.9.0.7"]]);
    assert_rejected(cluster.change_network(settings("10.9.0.0/29")), "can only grow");
}

#[test]
fn a_growing_subnet_moves_its_gateway_only_without_guests() {
    let mut cluster = Cluster::with_network(1);
    cluster.change_network(settings("10.9.1.0/24")).unwrap();
    cluster.create_vm("a", vec![nic("lan", None)]).unwrap();
    cluster.start("a").unwrap();
    assert_rejected(cluster.change_network(settings("10.9.0.0/23")), "first stop VM a");
    cluster.exit("a", ExitReason::GuestPoweredOff);
    cluster.change_network(settings("10.9.0.0/23")).unwrap();
    assert_eq!(cluster.ips("a"), ["10.9.1.2"]);
}

#[test]
fn the_automatic_subnet_avoids_routes_and_other_networks() {
    let mut cluster = Cluster::with_network(1);
    let free = |cluster: &Cluster, routes: &[&str]| {
        let routes: Vec<_> = routes.iter().map(|route| route.parse().unwrap()).collect();
        cluster.fold.state.free_subnet(&routes).map(|subnet| subnet.to_string())
    };
    assert_eq!(free(&cluster, &[]).unwrap(), "10.200.0.0/20");
    cluster.create_network("wan", settings("10.200.0.0/20")).unwrap();
    assert_eq!(free(&cluster, &["10.200.17.0/24"]).unwrap(), "10.200.32.0/20");
    assert_eq!(free(&cluster, &["10.0.0.0/8"]).unwrap(), "172.16.0.0/20");
    assert_eq!(free(&cluster, &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]), None);
}

#[test]
fn the_scheduler_avoids_hosts_with_a_failed_or_blocked_overlay() {
    let mut cluster = Cluster::with_network(3);
    let [one, two, three] = [0, 1, 2].map(|index| cluster.host(index));
    cluster.create_vm("a", vec![nic("lan", None)]).unwrap();
    let vm = cluster.vm("a");
    let blocked = |peers: &[HostId]| OverlayStatus {
        unreachable_encrypted: peers.iter().copied().collect(),
        ..OverlayStatus::default()
    };
    let before = cluster.fold.state.clone();
    cluster.report_overlay(one, blocked(&[two, three]));
    assert!(!Infrastructure::has_changed(&before, &cluster.fold.state), "a probe result makes no host reconcile");
    cluster.report_overlay(three, blocked(&[one]));
    let errors = [("lan".to_owned(), "no WireGuard".to_owned())].into();
    cluster.report_overlay(two, OverlayStatus { errors, ..blocked(&[one]) });
    assert_rejected(cluster.root(Command::VmStart { vm, host: Some(two) }), "network lan failed: no WireGuard");
    cluster.start("a").unwrap();
    assert_eq!(cluster.permit("a").host, three);
    cluster.report_up("a");
    assert_rejected(cluster.root(Command::VmMigrate { vm, host: Some(one) }), "host1: most hosts cannot be reached");

    cluster.create_vm("b", vec![nic("lan", None)]).unwrap();
    cluster.root(Command::VmStart { vm: cluster.vm("b"), host: Some(one) }).expect("a start harms no running guest");
    cluster.create_vm("bridged", vec![Nic::new("net0", "br0")]).unwrap();
    cluster.root(Command::VmStart { vm: cluster.vm("bridged"), host: Some(two) }).unwrap();
}

#[test]
fn an_overlay_report_needs_the_current_boot_and_a_unique_key() {
    let mut cluster = Cluster::with_network(2);
    let [one, two] = [0, 1].map(|index| cluster.host(index));
    let status = OverlayStatus { public_key: Some([7; 32]), ..OverlayStatus::default() };
    let before = cluster.fold.state.clone();
    cluster.report_overlay(one, status.clone());
    assert!(Infrastructure::has_changed(&before, &cluster.fold.state));
    let report = |boot| Command::ReportOverlay { host: two, boot, status: status.clone().into() };
    assert_eq!(cluster.submit(Actor::Host(two), two, report(boot(99))), Err(Rejection::StaleReport));
    assert_rejected(cluster.submit(Actor::Host(two), two, report(boot(2))), "the same WireGuard key");
    let indexes: Vec<u16> = cluster.fold.state.host_overlays.values().map(|overlay| overlay.index).collect();
    assert_eq!(indexes, [1, 2]);
}

#[test]
fn a_vm_cannot_take_the_dns_name_of_another() {
    let names = dns_names(["db-1", "DB-1", "db_1", "Web", "Web", "a_b", "A-B", "웹"].into_iter());
    assert_eq!(names, [("db-1", "db-1".to_owned()), ("Web", "web".to_owned())].into());
}

#[test]
fn names_that_clients_trust_get_no_dns_record() {
    let reserved = ["wpad", "WPAD", "Isatap", "localhost", "localhost.localdomain", "wpad.corp", "app.localhost"];
    let names = dns_names(reserved.into_iter().chain(["wpad2", "my-localhost"]));
    assert_eq!(names.into_keys().collect::<Vec<_>>(), ["my-localhost", "wpad2"]);
}

#[test]
fn servers_are_recognized_in_every_notation() {
    let mut found = Infrastructure::from_state(&Cluster::of(2).fold.state);
    for server in
        ["192.0.2.1", " 192.0.2.2:3260", "https://192.0.2.3:8443/redfish", "nas:3260", "[::1]:3260", "fe80::1"]
    {
        found.add_server(server);
    }
    let expected = ["10.0.0.1", "10.0.0.2", "192.0.2.1", "192.0.2.2", "192.0.2.3"];
    assert_eq!(found.addresses, expected.iter().map(|it| it.parse().unwrap()).collect::<BTreeSet<Ipv4Addr>>());
    assert_eq!(found.names, ["nas".to_owned()].into());
}
