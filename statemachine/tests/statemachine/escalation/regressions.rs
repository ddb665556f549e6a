//! One test for each known escalation, and for the permitted commands next to it.

use statemachine::Rejection;
use statemachine::command::{Actor, CloneSource, Command, DiskOrigin, StorageCommand, VmSpecChange};
use statemachine::ids::{HostId, VmId};
use statemachine::state::{Created, PoolKey, Principal, Scope, StopMode, UserRole};
use statemachine::storage::{JobKind, MIB};

use super::site::{
    DEFAULT, OTHER, SECRET_BYTES, Site, change, clone_vm, define, new_disk, plug, restore, set_ha, snapshot, take,
};
use crate::samples::users::account;

#[track_caller]
pub(crate) fn assert_needs(site: &mut Site, user: &Actor, command: Command, needed: &str) {
    match site.submit(user, command) {
        Err(Rejection::Forbidden { why, .. }) => assert_eq!(why, format!("it needs the role {needed}")),
        other => panic!("expected a rejection that requires {needed}, got {other:?}"),
    }
}

fn take_vm(site: &mut Site, user: &Actor) -> VmId {
    match site.submit(user, take()).unwrap().created {
        Some(Created::Vm(vm)) => vm,
        other => panic!("taking from a pool returned {other:?}"),
    }
}

fn stop(vm: VmId) -> Command {
    Command::VmStop { vm, mode: StopMode::Shutdown }
}

fn two_vcpus() -> VmSpecChange {
    VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() }
}

fn lab() -> Scope {
    Scope::Pool(PoolKey::from_name("lab"))
}

#[test]
fn a_vm_admin_cannot_restore_a_setting_that_needs_a_cluster_admin() {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    let ann = site.user("ann", UserRole::Admin, Scope::Vm(web));
    let (ha, plain) = (restore(&site, "web", "ha"), restore(&site, "web", "plain"));
    assert_needs(&mut site, &ann, ha, "admin on the cluster");
    site.submit(&ann, change(web, two_vcpus())).unwrap();
    site.submit(&ann, plain).unwrap();
    assert_eq!(site.state().vms.get(&web).unwrap().spec.vcpus, 1);
}

#[test]
fn a_running_restore_cannot_undo_a_later_change() {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    let (ann, plain) = (site.user("ann", UserRole::Admin, Scope::Vm(web)), restore(&site, "web", "plain"));
    site.cluster.submit(ann, HostId(1), plain).unwrap();
    let rejection = site.cluster.root(change(web, set_ha(true))).unwrap_err().to_string();
    assert!(rejection.contains("quorate job wait"), "{rejection}");
}

#[test]
fn the_refresh_of_a_pool_vm_does_not_block_a_change() {
    let mut site = Site::new();
    let vm = take_vm(&mut site, &Actor::Root(HostId(1)));
    site.cluster.root(stop(vm)).unwrap();
    site.run_without_jobs();
    assert!(site.state().jobs.values().any(|job| job.vm == Some(vm) && job.kind == JobKind::Restore));
    site.cluster.root(change(vm, two_vcpus())).unwrap();
}

#[test]
fn a_cluster_admin_creates_resizes_and_clones_in_their_cluster() {
    let mut site = Site::new();
    let ann = site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT));
    site.submit(&ann, new_disk("app-root", MIB, DiskOrigin::Blank)).unwrap();
    let bob = site.user("bob", UserRole::Admin, Scope::Cluster(OTHER));
    assert_needs(&mut site, &bob, define("app", OTHER, "app-root"), "admin on the site");
    site.submit(&ann, define("app", DEFAULT, "app-root")).unwrap();
    let state = site.state();
    let (disk, template) = (state.find_disk("app-root").unwrap(), state.versions_of("base")[0].0);
    site.submit(&ann, StorageCommand::DiskResize { disk, bytes: 2 * MIB }.into()).unwrap();
    for (name, from) in [("copy", CloneSource::Vm(site.cluster.vm("app"))), ("thin", CloneSource::Template(template))] {
        site.submit(&ann, clone_vm(name, from, VmSpecChange::default())).unwrap();
    }
    let state = site.state();
    let size = |name| state.chain_of_disk(state.find_disk(name).unwrap()).unwrap()[0].1.bytes;
    assert_eq!(["app-root", "copy-root", "thin-root"].map(size), [2 * MIB, 2 * MIB, MIB]);
}

#[test]
fn a_cluster_admin_cannot_reach_the_disks_of_another_cluster() {
    let mut site = Site::new();
    let ann = site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT));
    let [web, payroll] = ["web", "payroll"].map(|name| site.cluster.vm(name));
    for name in ["archive", "payroll"] {
        let disk = site.state().find_disk(name).unwrap();
        for command in [
            change(web, plug(name, true)),
            define("app", DEFAULT, name),
            clone_vm("app", CloneSource::Vm(web), plug(name, true)),
            new_disk("copy", MIB, DiskOrigin::Copy(disk)),
            StorageCommand::DiskResize { disk, bytes: 2 * SECRET_BYTES }.into(),
            StorageCommand::DiskRemove { disk }.into(),
        ] {
            assert_needs(&mut site, &ann, command, "admin on the site");
        }
    }
    let clone = clone_vm("app", CloneSource::Vm(payroll), VmSpecChange::default());
    assert_needs(&mut site, &ann, clone, "admin on the cluster");
}

#[test]
fn a_pool_user_holds_one_vm_until_it_is_returned() {
    let mut site = Site::new();
    let [ann, bob] = ["ann", "bob"].map(|name| site.user(name, UserRole::Operator, lab()));
    let (anns, bobs) = (take_vm(&mut site, &ann), take_vm(&mut site, &bob));
    assert_ne!(anns, bobs);
    assert_eq!(take_vm(&mut site, &ann), anns);
    assert_needs(&mut site, &ann, stop(bobs), "operator on the VM");
    site.submit(&ann, stop(anns)).unwrap();
    assert!(!site.state().pool_members.get(&anns).unwrap().taken);
    assert_needs(&mut site, &ann, Command::VmStart { vm: anns, host: None }, "operator on the VM");
}

#[test]
fn a_role_on_a_stateless_vm_does_not_reach_the_next_session() {
    let mut site = Site::new();
    let [first, second] = ["lab-1", "lab-2"].map(|name| site.cluster.vm(name));
    let eve = site.user("eve", UserRole::Admin, Scope::Vm(first));
    let principal = Principal::User(account("eve"));
    site.set_up(Command::RoleSet { principal, scope: Scope::Vm(second), role: Some(UserRole::Admin) });
    assert_needs(&mut site, &eve, change(first, two_vcpus()), "admin on the cluster");
    assert_needs(&mut site, &eve, snapshot(first, "kept"), "admin on the cluster");
    let ann = site.user("ann", UserRole::Operator, Scope::Cluster(DEFAULT));
    let taken = take_vm(&mut site, &ann);
    assert_needs(&mut site, &eve, stop(taken), "operator on the VM");
}

#[test]
fn a_new_pool_does_not_inherit_the_roles_of_a_deleted_one() {
    let mut site = Site::new();
    let ann = site.user("ann", UserRole::Operator, lab());
    let pool = *site.state().pools.get("lab").unwrap();
    site.set_up(StorageCommand::PoolRemove { name: "lab".to_owned() }.into());
    site.set_up(StorageCommand::PoolSet { name: "lab".to_owned(), pool }.into());
    assert_needs(&mut site, &ann, take(), "operator on the pool");
}

#[test]
fn the_reset_of_a_pool_vm_ends_although_its_disks_are_lost() {
    let mut site = Site::new();
    let vm = take_vm(&mut site, &Actor::Root(statemachine::HostId(1)));
    site.cluster.root(stop(vm)).unwrap();
    site.run_without_jobs();
    site.set_up(StorageCommand::DomainRemove { domain: super::site::NAS, force: true }.into());
    assert!(site.state().jobs.is_empty(), "{:?}", site.state().jobs);
}
