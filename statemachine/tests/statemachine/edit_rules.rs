//! An edit is applied whole or not at all, and keeps what it omits or must not remove.

use statemachine::command::{
    AtomicPart, Command, InventoryCommand, QuotaChange, VmChange, VmMetadataChange, VmSpecChange,
};
use statemachine::ids::VmId;
use statemachine::quota::Quota;
use statemachine::rejection::Rejection;
use statemachine::state::{Disk, Nic, Scope, UserRole};
use statemachine::storage::MIB;

use crate::escalation::site::{DEFAULT, NAS, OTHER, Site, blank_disk, change, plug, restore, snapshot, unplug};

fn rename(vm: VmId) -> AtomicPart {
    let change = Box::new(VmChange { name: Some("shop".to_owned()), ..VmChange::default() });
    AtomicPart::VmDefinition { vm, change, scheduling: None }
}

fn protect(vm: VmId, is_protected: bool) -> AtomicPart {
    AtomicPart::VmMetadata {
        vm,
        change: VmMetadataChange { delete_protected: Some(is_protected), ..Default::default() },
    }
}

fn limit_vcpus(limit: Option<u64>) -> Command {
    InventoryCommand::QuotaChange { cluster: OTHER, change: QuotaChange { vcpus: Some(limit), ..Default::default() } }
        .into()
}

#[test]
fn each_part_of_an_atomic_command_needs_its_permission_and_its_quota() {
    let mut site = Site::new();
    let (vm, ann) = (site.cluster.vm("web"), site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT)));
    let parts = vec![rename(vm), protect(vm, true), AtomicPart::VmCluster { vm, cluster: OTHER }];
    let command = Command::Atomic { parts };
    assert!(matches!(site.submit(&ann, command.clone()), Err(Rejection::Forbidden { .. })));
    site.set_up(limit_vcpus(Some(1)));
    assert!(matches!(site.root(command.clone()), Err(Rejection::QuotaExceeded { .. })));
    assert!(site.root(Command::Atomic { parts: vec![rename(vm), rename(vm)] }).is_err());
    assert!(site.state().vm_by_name("web").is_some() && site.state().vm_metadata.is_empty());

    site.set_up(limit_vcpus(None));
    site.set_up(command);
    assert_eq!(site.state().vm_by_name("shop").unwrap().1.cluster, OTHER);
    assert!(site.state().vm_metadata.get(&vm).unwrap().delete_protected);
}

#[test]
fn a_quota_change_keeps_the_other_limits() {
    let mut site = Site::new();
    let quota = Quota { memory_mib: Some(512), ..Quota::default() };
    site.set_up(InventoryCommand::QuotaSet { cluster: OTHER, quota }.into());
    site.set_up(limit_vcpus(Some(4)));
    assert_eq!(site.state().quotas.get(&OTHER), Some(&Quota { vcpus: Some(4), ..quota }));
}

#[test]
fn delete_protection_keeps_disks_attached() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    for command in [protect(vm, true).into(), blank_disk("data", MIB, NAS), change(vm, plug("data", false))] {
        site.set_up(command);
    }
    for command in [change(vm, unplug()), restore(&site, "web", "plain")] {
        let error = site.root(command).unwrap_err().to_string();
        assert!(error.contains("delete protection keeps disk data attached"), "{error}");
    }
    site.set_up(protect(vm, false).into());
    site.set_up(change(vm, unplug()));
}

#[test]
fn an_omitted_mac_address_or_disk_serial_stays() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    let identity = (Some("00:50:56:00:00:01".parse().unwrap()), Some("S1".to_owned()));
    for (mac, serial) in [identity.clone(), (None, None)] {
        let nics = Some(vec![Nic { mac, ..Nic::new("net0", "br0") }]);
        let disks = Some(vec![Disk { serial, ..Disk::raw("root", "disk:web") }]);
        site.set_up(change(vm, VmSpecChange { nics, disks, ..VmSpecChange::default() }));
    }
    let spec = site.state().vms.get(&vm).unwrap().spec.clone();
    assert_eq!((spec.nics[0].mac, spec.disks[0].serial.clone()), identity);
}

#[test]
fn a_snapshot_name_may_be_a_phrase() {
    let mut site = Site::new();
    let (vm, name) = (site.cluster.vm("web"), "Before upgrade (9:30)");
    site.set_up(snapshot(vm, name));
    site.set_up(restore(&site, "web", name));
    for rejected in [name, " a", "a ", "( )", "a/b", "a\tb"] {
        assert!(site.root(snapshot(vm, rejected)).is_err(), "{rejected:?}");
    }
}
