//! Reserved MAC addresses: new NICs and pools avoid them, and existing NICs keep theirs.

use pnet_base::MacAddr;
use statemachine::command::{Command, InventoryCommand, NewObject, StorageCommand};
use statemachine::ids::VmId;
use statemachine::network::{MacRange, floating_mac, gateway_mac};
use statemachine::rejection::Rejection;
use statemachine::state::{Nic, RunStrategy, VmSpec};
use statemachine::storage::{DomainId, DomainPlace, DomainRecord};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic};
use crate::physical_network_rules::range;

/// The derived address of its `net0` starts with 0e:72, like those of floating addresses.
const VM: VmId = VmId(Uuid::from_u128(0x00000000_0000_4000_8000_000000001878));

fn bridged() -> Nic {
    Nic::new("net0", "br0")
}

fn substitute() -> MacAddr {
    let MacAddr(0x0e, 0x72, c, d, e, f) = bridged().effective_mac(VM) else { panic!("the derivation has changed") };
    MacAddr(0x0a, 0x72, c, d, e, f)
}

fn mac(cluster: &Cluster, name: &str) -> MacAddr {
    let (id, vm) = cluster.fold.state.vm_by_name(name).unwrap();
    vm.spec.nics[0].effective_mac(id)
}

fn set_pool(cluster: &mut Cluster, range: MacRange) -> Result<(), Rejection> {
    let id = *cluster.fold.state.clusters.iter().next().unwrap().0;
    cluster.root(Command::MacPoolSet { cluster: id, ranges: vec![range] }).map(drop)
}

/// Defines [`VM`] as `old`, from a domain that an earlier release wrote.
fn import(cluster: &mut Cluster, nic: Nic) {
    let (domain, location) = (DomainId(Uuid::from_u128(1)), DomainPlace::Shared { path: "/srv/nas".to_owned() });
    let add = StorageCommand::DomainAdd { domain, name: "nas".to_owned(), location, secret: None, generation: 1 };
    cluster.root(add.into()).unwrap();
    let spec = VmSpec { nics: vec![nic], ..Cluster::spec(1, 64) }.into();
    let items = vec![DomainRecord::Vm { id: VM, name: "old".to_owned(), spec }];
    cluster.root(StorageCommand::DomainImportRecords { domain, items }.into()).unwrap();
}

#[test]
fn a_new_nic_never_gets_a_reserved_address_and_keeps_its_substitute() {
    for nics in [vec![nic("lan", None)], vec![bridged()], Vec::new()] {
        let mut cluster = Cluster::with_network(1);
        let (name, spec) = ("new".to_owned(), Box::new(VmSpec { nics, ..Cluster::spec(1, 64) }));
        let object =
            NewObject::Vm { name, cluster: None, spec, run_strategy: RunStrategy::Manual, scheduling: Box::default() };
        cluster.root(InventoryCommand::CreateWithId { id: VM.0, object }.into()).unwrap();
        cluster.set_nics("new", vec![nic("lan", None)]).unwrap();
        assert_eq!(mac(&cluster, "new"), substitute());
        set_pool(&mut cluster, range(1, 9)).unwrap();
        cluster.set_nics("new", vec![nic("lan", Some("10.9.0.5"))]).unwrap();
        assert_eq!(mac(&cluster, "new"), substitute());
        cluster.start("new").unwrap();
    }
}

#[test]
fn an_existing_nic_on_a_bridge_keeps_a_reserved_address() {
    let derived = bridged().effective_mac(VM);
    for stored in [None, Some(derived)] {
        let mut cluster = Cluster::with_network(1);
        import(&mut cluster, Nic { mac: stored, ..bridged() });
        cluster.set_nics("old", vec![Nic::new("net0", "br1")]).unwrap();
        assert_eq!(mac(&cluster, "old"), derived);
        assert_rejected(cluster.set_nics("old", vec![nic("lan", None)]), "of NIC net0 of VM old is reserved");
    }
}

#[test]
fn an_import_does_not_replace_a_used_address_with_a_reserved_one() {
    let mut cluster = Cluster::with_network(1);
    let used = Nic { mac: Some(range(1, 1).first), ..nic("lan", None) };
    cluster.create_vm("holder", vec![used.clone()]).unwrap();
    import(&mut cluster, used);
    assert_eq!(mac(&cluster, "old"), substitute());
}

#[test]
fn pools_and_nics_are_denied_the_addresses_of_gateways_and_floating_addresses() {
    let mut cluster = Cluster::with_network(1);
    for mac in [gateway_mac(0), gateway_mac(u16::MAX), floating_mac([0; 4].into()), floating_mac([255; 4].into())] {
        assert_rejected(set_pool(&mut cluster, MacRange { first: mac, last: mac }), "is reserved");
        assert_rejected(cluster.create_vm("a", vec![Nic { mac: Some(mac), ..nic("lan", None) }]), "is reserved");
    }
}

#[test]
fn a_pool_of_an_earlier_release_assigns_its_reserved_addresses_last() {
    let mut cluster = Cluster::with_network(1);
    set_pool(&mut cluster, range(1, 1)).unwrap();
    let id = *cluster.fold.state.clusters.iter().next().unwrap().0;
    let reserved = MacRange { first: floating_mac([0; 4].into()), last: floating_mac([255; 4].into()) };
    cluster.fold.state.mac_pools.update(&id, |pool| pool.ranges.insert(0, reserved));
    cluster.create_vm("a", vec![nic("lan", None)]).unwrap();
    assert_rejected(cluster.create_vm("b", vec![nic("lan", None)]), "`quorate network mac-pool set`");
    cluster.create_vm("b", vec![bridged()]).unwrap();
    assert_eq!([mac(&cluster, "a"), mac(&cluster, "b")], [range(1, 1).first, reserved.first]);
}
