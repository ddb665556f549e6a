//! An edit is applied whole or not at all, and keeps what it omits or must not remove.

use statemachine::command::{AtomicPart, Command, InventoryCommand, QuotaChange, VmChange, VmMetadataChange};
use statemachine::ids::VmId;
use statemachine::quota::Quota;
use statemachine::rejection::Rejection;
use statemachine::state::{Scope, UserRole};

use crate::escalation::site::{DEFAULT, OTHER, Site};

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
