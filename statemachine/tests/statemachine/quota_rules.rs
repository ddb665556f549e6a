//! Quotas. The cluster `Other` starts with one VM (1 vCPU, 64 MiB), its disk, one snapshot and a detached disk, of
//! 1 GiB each.

use statemachine::command::{Actor, CloneSource, Command, DiskOrigin, InventoryCommand, StorageCommand, VmSpecChange};
use statemachine::ids::HostId;
use statemachine::quota::{self, Quota, QuotaUsage};
use statemachine::rejection::Rejection;
use statemachine::state::{RunStrategy, Scope, UserRole};
use statemachine::storage::{GIB, MIB, SnapshotSchedule, VmPool};

use crate::cluster::Cluster;
use crate::escalation::site::{
    DEFAULT, NAS, OTHER, Site, blank_disk, change, clone_vm, new_disk, plug, restore, snapshot,
};

const START: QuotaUsage = QuotaUsage { vcpus: 1, memory_mib: 64, storage_bytes: 3 * GIB };

fn site_with(quota: Quota) -> (Site, Actor) {
    let mut site = Site::new();
    site.set_up(InventoryCommand::QuotaSet { cluster: OTHER, quota }.into());
    let bob = site.user("bob", UserRole::Admin, Scope::Cluster(OTHER));
    assert_eq!(usage(&site), START);
    (site, bob)
}

fn storage_quota(bytes: u64) -> Quota {
    Quota { storage_bytes: Some(bytes), ..Quota::default() }
}

fn usage(site: &Site) -> QuotaUsage {
    quota::usage(&site.state(), [OTHER])[&OTHER]
}

fn vcpus(count: u32) -> VmSpecChange {
    VmSpecChange { vcpus: Some(count), ..VmSpecChange::default() }
}

#[track_caller]
fn assert_exceeds(site: &mut Site, actor: &Actor, command: Command, expected: &str) {
    match site.cluster.submit(actor.clone(), HostId(1), command.clone()) {
        Err(Rejection::QuotaExceeded { resource, .. }) => assert_eq!(resource, expected),
        other => panic!("{command:?}: {other:?}"),
    }
}

#[test]
fn every_way_to_add_storage_is_limited() {
    let (mut site, bob) = site_with(storage_quota(3 * GIB));
    let (state, root) = (site.state(), Actor::Root(HostId(1)));
    let (vm, disk) = (site.cluster.vm("payroll"), state.find_disk("archive").unwrap());
    let plain = state.snapshots_of(vm)[0].0;
    for command in [
        new_disk("more", MIB, DiskOrigin::Blank),
        StorageCommand::DiskResize { disk, bytes: GIB + MIB }.into(),
        snapshot(vm, "second"),
        StorageCommand::SnapshotRestore { vm, snapshot: plain, preview: true, memory: false }.into(),
        StorageCommand::SnapshotSchedule { vm, schedule: Some(SnapshotSchedule { every_minutes: 60, keep: 1 }) }.into(),
        clone_vm("copy", CloneSource::Vm(vm), VmSpecChange::default()),
        clone_vm("thin", CloneSource::Template(state.versions_of("base")[0].0), VmSpecChange::default()),
    ] {
        assert_exceeds(&mut site, &bob, command, "storage");
    }
    site.set_up(blank_disk("spare", MIB, NAS));
    assert_exceeds(&mut site, &root, change(vm, plug("spare", false)), "storage");
    let db = site.cluster.vm("db");
    assert_exceeds(&mut site, &root, InventoryCommand::VmClusterSet { vm: db, cluster: OTHER }.into(), "storage");

    site.submit(&bob, restore(&site, "payroll", "plain")).unwrap();
    site.submit(&bob, StorageCommand::DiskRemove { disk }.into()).unwrap();
    site.submit(&bob, snapshot(vm, "second")).unwrap();
    assert_eq!(usage(&site), START);
    site.set_up(InventoryCommand::VmClusterSet { vm, cluster: DEFAULT }.into());
    assert_eq!(usage(&site), QuotaUsage::default());
}

#[test]
fn unfinished_jobs_count() {
    let (mut site, bob) = site_with(storage_quota(4 * GIB + 10 * MIB));
    let vm = site.cluster.vm("payroll");
    site.cluster.submit(bob.clone(), HostId(1), snapshot(vm, "second")).unwrap();
    let create = |number: &u32| {
        site.cluster.submit(bob.clone(), HostId(1), new_disk(&format!("d{number}"), MIB, DiskOrigin::Blank)).is_ok()
    };
    assert_eq!((0..100).filter(create).count(), 10);
    site.set_up(change(vm, vcpus(1)));
    assert_eq!((site.state().jobs.len(), usage(&site).storage_bytes), (0, 4 * GIB + 10 * MIB));
}

#[test]
fn a_schedule_reserves_its_snapshots_and_keeps_running_at_the_limit() {
    let (mut site, bob) = site_with(storage_quota(5 * GIB));
    let (vm, schedule) = (site.cluster.vm("payroll"), Some(SnapshotSchedule { every_minutes: 10, keep: 2 }));
    site.submit(&bob, StorageCommand::SnapshotSchedule { vm, schedule }.into()).unwrap();
    for _ in 0..4 {
        assert_eq!(usage(&site).storage_bytes, 5 * GIB);
        site.cluster.clock_ms += 11 * 60_000;
        site.set_up(change(vm, vcpus(1)));
        let newest_ms = site.state().snapshots_of(vm).last().unwrap().1.at_ms;
        assert!(site.cluster.clock_ms - newest_ms < 60_000);
    }
}

#[test]
fn a_pool_reserves_the_vms_that_it_will_create() {
    let (mut site, root) = (Site::new(), Actor::Root(HostId(1)));
    let usage = |site: &Site| quota::usage(&site.state(), [DEFAULT])[&DEFAULT];
    let (before, pool) = (usage(&site), *site.state().pools.get("lab").unwrap());
    let grow = |more: u32| -> Command {
        StorageCommand::PoolSet { name: "lab".to_owned(), pool: VmPool { size: pool.size + more, ..pool } }.into()
    };
    let full = QuotaUsage {
        vcpus: before.vcpus + 3,
        memory_mib: before.memory_mib + 3 * 64,
        storage_bytes: before.storage_bytes + 3 * MIB,
    };
    for (quota, resource) in [
        (Quota { vcpus: Some(full.vcpus), ..Quota::default() }, "vCPU"),
        (Quota { memory_mib: Some(full.memory_mib), ..Quota::default() }, "memory"),
        (storage_quota(full.storage_bytes), "storage"),
    ] {
        site.set_up(InventoryCommand::QuotaSet { cluster: DEFAULT, quota }.into());
        assert_exceeds(&mut site, &root, grow(4), resource);
    }
    site.cluster.submit(root, HostId(1), grow(3)).unwrap();
    assert_eq!((site.state().members_of("lab").count(), usage(&site)), (2, full));
    site.set_up(grow(3));
    assert_eq!((site.state().members_of("lab").count(), usage(&site)), (5, full));
}

#[test]
fn a_restore_cannot_give_a_schedule_larger_disks() {
    let (mut site, bob) = site_with(storage_quota(4 * GIB));
    let (vm, schedule) = (site.cluster.vm("payroll"), Some(SnapshotSchedule { every_minutes: 60, keep: 24 }));
    let disks = Some(vec![statemachine::state::Disk::raw("root", "disk:small")]);
    site.submit(&bob, new_disk("small", MIB, DiskOrigin::Blank)).unwrap();
    site.submit(&bob, change(vm, VmSpecChange { disks, ..VmSpecChange::default() })).unwrap();
    site.submit(&bob, StorageCommand::SnapshotSchedule { vm, schedule }.into()).unwrap();
    let large = restore(&site, "payroll", "plain");
    assert_exceeds(&mut site, &bob, large, "storage");
}

#[test]
fn a_running_guest_and_an_unfinished_restore_keep_their_vcpus() {
    let (mut site, bob) = site_with(Quota { vcpus: Some(3), ..Quota::default() });
    let (vm, host) = (site.cluster.vm("payroll"), site.cluster.host(2));
    let define = |name| Cluster::define(name, 1, 64, RunStrategy::Manual);
    assert_exceeds(&mut site, &bob, change(vm, vcpus(4)), "vCPU");
    for command in [
        InventoryCommand::HostClusterSet { host, cluster: OTHER }.into(),
        change(vm, vcpus(3)),
        snapshot(vm, "large"),
        Command::VmStart { vm, host: None },
        change(vm, vcpus(1)),
    ] {
        site.set_up(command);
    }
    assert_exceeds(&mut site, &bob, define("second"), "vCPU");
    site.set_up(Command::VmStop { vm, mode: statemachine::state::StopMode::Shutdown });

    site.submit(&bob, define("second")).unwrap();
    let large = restore(&site, "payroll", "large");
    assert_exceeds(&mut site, &bob, large.clone(), "vCPU");
    site.set_up(Command::VmDelete { vm: site.cluster.vm("second") });
    site.cluster.submit(bob.clone(), HostId(1), large).unwrap();
    assert_exceeds(&mut site, &bob, define("second"), "vCPU");
}

#[test]
fn a_preview_reserves_the_vcpus_of_its_undo() {
    let (mut site, bob) = site_with(Quota { vcpus: Some(3), ..Quota::default() });
    let vm = site.cluster.vm("payroll");
    let snapshot = site.state().snapshots_of(vm)[0].0;
    site.set_up(change(vm, vcpus(3)));
    site.set_up(StorageCommand::SnapshotRestore { vm, snapshot, preview: true, memory: false }.into());
    assert_eq!(site.state().vms.get(&vm).unwrap().spec.vcpus, 1);
    assert_exceeds(&mut site, &bob, Cluster::define("second", 1, 64, RunStrategy::Manual), "vCPU");
}

#[test]
fn a_cluster_above_its_quota_starts_and_shrinks_its_vms() {
    let (mut site, bob) = site_with(Quota { memory_mib: Some(256), ..Quota::default() });
    let (vm, host) = (site.cluster.vm("payroll"), site.cluster.host(2));
    let memory = |mib| change(vm, VmSpecChange { memory_mib: Some(mib), ..VmSpecChange::default() });
    assert_eq!(
        site.submit(&bob, memory(1088)).unwrap_err().to_string(),
        "the request would exceed the memory quota of cluster Other: 64 MiB in use, 1 GiB more requested, and the \
         limit is 256 MiB; reduce the usage, or have a site admin raise the quota"
    );
    site.submit(&bob, memory(256)).unwrap();
    let quota = Quota { vcpus: Some(0), memory_mib: Some(0), storage_bytes: Some(0) };
    site.set_up(InventoryCommand::QuotaSet { cluster: OTHER, quota }.into());
    site.set_up(InventoryCommand::HostClusterSet { host, cluster: OTHER }.into());
    site.submit(&bob, memory(128)).unwrap();
    site.submit(&bob, Command::VmStart { vm, host: None }).unwrap();
    assert_eq!(site.cluster.permit("payroll").host, host);
    site.set_up(Cluster::define("elsewhere", 4, 512, RunStrategy::Manual));
}
