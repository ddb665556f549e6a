//! Physical networks, their profiles, the adoption of bridges, the links of NICs, and MAC pools.

use pnet_base::MacAddr;
use statemachine::command::{Command, NetworkSettings, PhysicalSettings, ProfileSettings};
use statemachine::invariants;
use statemachine::network::{MacRange, NicFilter, NicProfile, OverlayStatus, VlanRange};
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, HostMachine, HostNic, Nic};

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic, settings};

pub(crate) fn range(first: u8, last: u8) -> MacRange {
    MacRange { first: MacAddr(0x56, 0x6f, 0, 0, 0, first), last: MacAddr(0x56, 0x6f, 0, 0, 0, last) }
}

fn with_profile(network: &str, profile: &str) -> Nic {
    Nic { profile: profile.to_owned(), ..nic(network, None) }
}

impl Cluster {
    pub(crate) fn create_physical(&mut self, name: &str, vlan: u16) -> Result<(), Rejection> {
        let settings = PhysicalSettings { vlan: Some(vlan), ..Default::default() };
        self.root(Command::PhysicalNetworkCreate { name: name.to_owned(), settings }).map(drop)
    }

    fn change_physical(&mut self, name: &str, settings: PhysicalSettings) -> Result<(), Rejection> {
        self.root(Command::PhysicalNetworkChange { name: name.to_owned(), settings }).map(drop)
    }

    fn set_trunk(&mut self, network: &str, name: &str, trunk: Option<&[(u16, u16)]>) -> Result<(), Rejection> {
        let trunk = trunk.map(|ranges| ranges.iter().map(|&(first, last)| VlanRange { first, last }).collect());
        let settings = trunk.map(|trunk| ProfileSettings { filter: None, trunk: Some(trunk) });
        self.root(Command::NicProfileSet { network: network.to_owned(), name: name.to_owned(), settings }).map(drop)
    }

    fn adopt(&mut self, bridge: &str, network: &str) -> Result<(), Rejection> {
        self.root(Command::BridgeAdopt { bridge: bridge.to_owned(), network: network.to_owned(), mtu: 9000 }).map(drop)
    }

    fn set_link(&mut self, name: &str, nic: &str, is_up: bool) -> Result<(), Rejection> {
        self.root(Command::VmLink { vm: self.vm(name), nic: nic.to_owned(), is_up }).map(drop)
    }

    fn set_mac_pool(&mut self, ranges: &[MacRange]) -> Result<(), Rejection> {
        let cluster = *self.fold.state.clusters.iter().next().unwrap().0;
        self.root(Command::MacPoolSet { cluster, ranges: ranges.to_vec() }).map(drop)
    }

    /// The first NIC of the definition, and that of the running guest.
    fn first_nics(&self, name: &str) -> (Nic, Option<Nic>) {
        assert_eq!(invariants::check(&self.fold.state), []);
        let vm = self.fold.state.vms.get(&self.vm(name)).unwrap();
        (vm.spec.nics[0].clone(), vm.granted_spec.as_ref().map(|spec| spec.nics[0].clone()))
    }

    fn last_mac_bytes(&self, name: &str) -> Vec<Option<u8>> {
        self.fold.state.vms.get(&self.vm(name)).unwrap().spec.nics.iter().map(|nic| Some(nic.mac?.5)).collect()
    }
}

#[test]
fn invalid_physical_networks_are_rejected() {
    let mut cluster = Cluster::with_network(2);
    cluster.create_physical("lan20", 20).unwrap();
    assert_rejected(cluster.create_physical("other", 4095), "4095 is out of range; use 1 to 4094");
    assert_rejected(cluster.create_physical("other", 20), "network lan20 already has VLAN 20 on this uplink");
    assert_rejected(cluster.create_physical("lan", 21), "lan");
    assert_rejected(cluster.create_network("lan20", settings("10.7.0.0/24")), "lan20");
    let uplink = |name: &str| PhysicalSettings { uplink: Some(name.to_owned()), ..Default::default() };
    assert_rejected(cluster.change_physical("lan20", uplink("eth0\" }")), "is not a valid interface name");
    assert_rejected(cluster.change_physical("lan", uplink("eth0")), "it is an overlay network");
    let (name, settings) = ("lan20".to_owned(), NetworkSettings::default());
    assert_rejected(cluster.root(Command::NetworkChange { name, settings }), "it is a physical network");

    cluster.change_physical("lan20", uplink("bond0")).unwrap();
    cluster.create_physical("other", 20).unwrap();
    let host_uplinks = vec![(cluster.host(1), "bond0".to_owned())];
    let on_one_host = PhysicalSettings { host_uplinks, ..Default::default() };
    assert_rejected(cluster.change_physical("other", on_one_host), "network lan20 already has VLAN 20");
}

#[test]
fn a_network_and_a_profile_in_use_are_kept() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_physical("trunk", 0).unwrap();
    assert_rejected(cluster.create_vm("fw", vec![with_profile("trunk", "router")]), "it has no profile router");
    assert_rejected(cluster.create_vm("fw", vec![nic("trunk", Some("10.9.0.2"))]), "assigns no addresses");
    assert_rejected(cluster.create_vm("fw", vec![with_profile("lan", "router")]), "which has no profiles");
    cluster.set_trunk("trunk", "router", Some(&[(30, 39), (10, 10), (35, 40), (11, 12)])).unwrap();
    let trunk = vec![VlanRange { first: 10, last: 12 }, VlanRange { first: 30, last: 40 }];
    let profile = &cluster.fold.state.physical_networks.get("trunk").unwrap().profiles["router"];
    assert_eq!(*profile, NicProfile { filter: NicFilter::Mac, trunk });
    assert_rejected(cluster.set_trunk("trunk", "bad", Some(&[(0, 5)])), "0 is out of range");
    assert_rejected(cluster.set_trunk("trunk", "bad", Some(&[(9, 5)])), "write 5-9");
    let tagged = PhysicalSettings { vlan: Some(20), ..Default::default() };
    assert_rejected(cluster.change_physical("trunk", tagged), "its profile router is a trunk");

    cluster.create_vm("fw", vec![with_profile("trunk", "router")]).unwrap();
    cluster.start("fw").unwrap();
    cluster.set_nics("fw", vec![with_profile("trunk", "default")]).unwrap();
    assert_eq!(cluster.first_nics("fw").0.profile, "");
    assert_rejected(cluster.set_trunk("trunk", "router", None), "its profile router is in use by VM fw");
    let jumbo = PhysicalSettings { mtu: Some(9000), ..Default::default() };
    assert_rejected(cluster.change_physical("trunk", jumbo.clone()), "first stop VM fw");
    cluster.exit("fw", ExitReason::GuestPoweredOff);
    cluster.change_physical("trunk", jumbo).and_then(|()| cluster.set_trunk("trunk", "router", None)).unwrap();
    assert_rejected(cluster.set_trunk("trunk", "default", None), "cannot be deleted");
    assert_rejected(cluster.root(Command::NetworkRemove { name: "trunk".to_owned() }), "in use by VM fw");
}

#[test]
fn the_scheduler_avoids_hosts_that_lack_a_network() {
    let mut cluster = Cluster::with_network(2);
    cluster.create_physical("lan20", 20).unwrap();
    cluster.create_vm("on-it", vec![nic("lan20", None)]).and_then(|()| cluster.create_vm("other", Vec::new())).unwrap();
    let [first, second] = [cluster.host(0), cluster.host(1)];
    let can_start = |cluster: &mut Cluster, name: &str, host| {
        let result = cluster.root(Command::VmStart { vm: cluster.vm(name), host: Some(host) });
        result.inspect(|_| cluster.exit(name, ExitReason::GuestPoweredOff)).is_ok()
    };
    let failed = OverlayStatus { errors: [("lan20".to_owned(), "no eth1".to_owned())].into(), ..Default::default() };
    let no_link = OverlayStatus { networks_without_link: ["lan20".to_owned()].into(), ..Default::default() };
    cluster.report_overlay(first, failed);
    assert_eq!(["on-it", "other"].map(|name| can_start(&mut cluster, name, first)), [false, true]);

    cluster.root(Command::VmStart { vm: cluster.vm("other"), host: Some(first) }).unwrap();
    assert_rejected(
        cluster.set_nics("other", vec![nic("lan20", None)]),
        "network lan20 has failed on its host: no eth1",
    );
    cluster.exit("other", ExitReason::GuestPoweredOff);

    cluster.change_physical("lan20", PhysicalSettings { required: Some(true), ..Default::default() }).unwrap();
    assert!(!can_start(&mut cluster, "other", first) && !cluster.fold.state.accepts_guests(first));
    // A required network that fails everywhere stops no other guest, and a missing link stops none.
    cluster.report_overlay(second, no_link.clone());
    assert!(can_start(&mut cluster, "other", first) && can_start(&mut cluster, "on-it", second));

    cluster.create_physical("lan21", 21).unwrap();
    cluster.change_physical("lan21", PhysicalSettings { required: Some(true), ..Default::default() }).unwrap();
    cluster.report_overlay(
        second,
        OverlayStatus { networks_without_link: ["lan21".to_owned()].into(), ..Default::default() },
    );
    assert_eq!([first, second].map(|host| can_start(&mut cluster, "other", host)), [true, true]);

    cluster.change_physical("lan20", PhysicalSettings { required: Some(false), ..Default::default() }).unwrap();
    for (unplugged, working) in [(first, second), (second, first)] {
        cluster.report_overlay(unplugged, no_link.clone());
        cluster.report_overlay(working, OverlayStatus::default());
        cluster.start("on-it").unwrap();
        assert_eq!(cluster.permit("on-it").host, working);
        cluster.report_up("on-it");
        assert_rejected(cluster.root(Command::VmMigrate { vm: cluster.vm("on-it"), host: Some(unplugged) }), "no link");
        cluster.exit("on-it", ExitReason::GuestPoweredOff);
    }
}

#[test]
fn adoption_moves_definitions_and_leaves_running_guests_alone() {
    let mut cluster = Cluster::with_network(1);
    let bridged = Nic::new("net0", "br0");
    (0..20).for_each(|number| cluster.create_vm(&format!("vm{number}"), vec![bridged.clone()]).unwrap());
    cluster.create_vm("elsewhere", vec![Nic::new("net0", "br1")]).unwrap();
    cluster.start("vm0").unwrap();
    assert_rejected(cluster.adopt("br0", "lan"), "it is an overlay network");
    (0..2).for_each(|_| cluster.adopt("br0", "office").unwrap());
    assert!((1..20).all(|number| cluster.first_nics(&format!("vm{number}")).0 == nic("office", None)));
    assert_eq!(cluster.first_nics("vm0"), (nic("office", None), Some(bridged)));
    assert_eq!(cluster.first_nics("elsewhere").0.bridge, "br1");
    let office = cluster.fold.state.physical_networks.get("office").unwrap();
    assert_eq!((office.mtu, office.profiles["default"].filter), (9000, NicFilter::None));
    assert_rejected(cluster.adopt("br1", "office"), "it is not the untagged network on br1");
    let host_uplinks = vec![(cluster.host(0), "br7".to_owned())];
    cluster.change_physical("office", PhysicalSettings { host_uplinks, ..Default::default() }).unwrap();
    assert_rejected(cluster.adopt("br0", "office"), "it is not the untagged network on br0 on all hosts");

    let settings = PhysicalSettings { uplink: Some("br1".to_owned()), ..Default::default() };
    cluster.root(Command::PhysicalNetworkCreate { name: "dmz".to_owned(), settings }).unwrap();
    cluster.set_trunk("dmz", "adopted", Some(&[])).unwrap();
    assert_rejected(cluster.adopt("br1", "dmz"), "the NICs need a profile without a filter");
    cluster.set_trunk("dmz", "adopted", None).and_then(|()| cluster.adopt("br1", "dmz")).unwrap();
    assert_eq!(cluster.first_nics("elsewhere").0, with_profile("dmz", "adopted"));
}

#[test]
fn a_link_changes_in_the_running_guest_but_never_comes_up_on_a_former_network() {
    let mut cluster = Cluster::with_network(1);
    let down = |nic: Nic| Nic { link_down: true, ..nic };
    let (old, new) = (Nic::new("net0", "br0"), Nic::new("net0", "br1"));
    cluster.create_vm("web", vec![old.clone()]).unwrap();
    cluster.start("web").unwrap();
    assert_rejected(cluster.set_link("web", "net1", false), "VM web has no NIC net1");
    cluster.set_link("web", "net0", false).unwrap();
    assert_eq!(cluster.first_nics("web"), (down(old.clone()), Some(down(old.clone()))));
    cluster.set_nics("web", vec![old.clone()]).unwrap();
    assert_eq!(cluster.first_nics("web"), (old.clone(), Some(old.clone())));
    cluster.set_nics("web", vec![down(new.clone())]).and_then(|()| cluster.set_nics("web", vec![new.clone()])).unwrap();
    assert_eq!(cluster.first_nics("web"), (new.clone(), Some(down(old.clone()))));
    assert_rejected(cluster.set_link("web", "net0", true), "its NIC net0 would come up on br0");
    cluster.set_nics("web", vec![down(old.clone())]).and_then(|()| cluster.adopt("br0", "office")).unwrap();
    cluster.set_link("web", "net0", true).unwrap();
    assert_eq!(cluster.first_nics("web"), (nic("office", None), Some(old)));
}

#[test]
fn new_nics_get_pool_addresses_in_order_and_existing_ones_keep_theirs() {
    let mut cluster = Cluster::with_network(1);
    let [net0, net1] = ["net0", "net1"].map(|id| Nic::new(id, "br0"));
    cluster.create_vm("old", vec![net0.clone()]).unwrap();
    cluster.set_mac_pool(&[range(7, 8), range(1, 3)]).unwrap();
    cluster.set_nics("old", vec![net0.clone(), net1.clone()]).unwrap();
    assert_eq!(cluster.last_mac_bytes("old"), [None, Some(1)]);
    cluster.create_vm("a", vec![net0.clone(), Nic { mac: Some(range(2, 2).first), ..net1.clone() }]).unwrap();
    assert_eq!(cluster.last_mac_bytes("a"), [Some(3), Some(2)]);
    cluster.set_nics("a", vec![net0.clone()]).unwrap();
    assert_eq!(cluster.last_mac_bytes("a"), [Some(3)]);
    cluster.create_vm("b", vec![net0.clone(), net1.clone()]).unwrap();
    assert_eq!(cluster.last_mac_bytes("b"), [Some(7), Some(8)]);
    assert_rejected(cluster.create_vm("c", vec![net0.clone(), net1]), "all 5 addresses of the MAC pool are in use");
    cluster.create_vm("c", vec![net0.clone()]).unwrap();
    assert_eq!(cluster.last_mac_bytes("c"), [Some(2)]);
    cluster.set_mac_pool(&[]).and_then(|()| cluster.create_vm("d", vec![net0])).unwrap();
    assert_eq!(cluster.last_mac_bytes("d"), [None]);
}

#[test]
fn invalid_mac_ranges_are_rejected() {
    let mut cluster = Cluster::with_network(1);
    let between = |first: &str, last: &str| MacRange { first: first.parse().unwrap(), last: last.parse().unwrap() };
    for (ranges, expected) in [
        (vec![range(9, 1)], "is reversed"),
        (vec![range(1, 5), range(5, 9)], "overlaps"),
        (vec![between("57:00:00:00:00:00", "57:00:00:00:00:09")], "no NIC can have"),
        (vec![between("56:00:00:00:00:00", "58:00:00:00:00:00")], "no NIC can have"),
        (vec![between("0e:00:00:00:00:00", "0e:ff:00:00:00:00")], "reserved for gateways"),
        (vec![between("fe:ff:00:00:01:00", "fe:ff:00:00:01:05")], "like the hosts' ports"),
    ] {
        assert_rejected(cluster.set_mac_pool(&ranges), expected);
    }
}

#[test]
fn the_default_uplink_is_the_interface_with_the_cluster_address() {
    let mut cluster = Cluster::with_network(1);
    let (host, addresses) = (cluster.host(0), ["10.0.0.1/24".parse().unwrap()].into());
    let nics = [HostNic { name: "br0".to_owned(), mac: None, speed_mbps: None, master: None, addresses }].into();
    cluster.fold.state.host_inventories.insert(host, HostMachine { nics, ..Default::default() });
    cluster.adopt("br0", "office").unwrap();
    assert_rejected(cluster.create_physical("again", 0), "network office already has the untagged segment");
}
