//! Rules for overwriting a disk on LUNs.

use statemachine::command::{DiskOrigin, NewDisk, StorageCommand};
use statemachine::storage::{Allocation, DiskId, GIB, JobId, Outcome, Task};

use super::site::{SAN, Site};
use crate::cluster::Cluster;

fn preallocated(site: &mut Site, name: &str, gib: u64) -> DiskId {
    let (bytes, allocation) = (Some(gib * GIB), Some(Allocation::Preallocated));
    let disk = NewDisk { name: name.to_owned(), domain: Some(SAN), bytes, allocation, ..NewDisk::default() };
    site.ok(StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank });
    site.state().find_disk(name).unwrap()
}

fn run_step(site: &mut Site, job: JobId) {
    let token = site.take(site.cluster.host(1), job).unwrap();
    while site.workers.contains_key(&token) {
        site.work(token, false);
    }
}

#[test]
fn writes_never_overlap_and_reach_the_disk_only_with_the_commit() {
    let mut site = Site::new();
    let disk = preallocated(&mut site, "data", 1);
    site.ok(Cluster::define_on_disk("app", "disk:data", false));
    site.ok(StorageCommand::SnapshotCreate {
        vm: site.cluster.vm("app"),
        name: None,
        note: String::new(),
        memory: false,
    });
    let job = JobId(site.user(StorageCommand::DiskOverwrite { disk }).unwrap().0);
    run_step(&mut site, job);

    let token = site.take(site.cluster.host(2), job).unwrap();
    assert_eq!(site.take(site.cluster.host(1), job), None);
    assert!(site.user(StorageCommand::DiskOverwriteCommit { job }).unwrap_err().contains("a write is in progress"));
    let (state, blocks) = (site.state(), [(1, 7)].into());
    let [Task::Receive(staged)] = state.attempts.get(&token).unwrap().tasks[..] else { panic!("not a write") };
    site.medium.write(&state, staged, &blocks).unwrap();
    site.end(token, Outcome::Interrupted);
    site.tick();
    site.check().unwrap();

    site.user(StorageCommand::DiskOverwriteCommit { job }).unwrap();
    run_step(&mut site, job);
    site.oracle.wrote(disk, &blocks);
    site.settle().unwrap();
    assert_eq!(site.state().chain_of_disk(disk).unwrap()[0].1.allocation, Allocation::Preallocated);
    assert!(!site.state().volumes.contains(&staged));
}

#[test]
fn an_overwrite_needs_space_for_both_copies_from_the_start() {
    let mut site = Site::new();
    let disk = preallocated(&mut site, "data", 40);
    let why = site.user(StorageCommand::DiskOverwrite { disk }).unwrap_err();
    assert!(why.contains("this needs 80"), "{why}");
}
