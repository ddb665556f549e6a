//! Rules for overwriting a disk on LUNs.

use statemachine::command::{Command, DiskOrigin, NewDisk, StorageCommand, StorageReport};
use statemachine::storage::{Allocation, DiskId, GIB, ImageFormat, JobId, Outcome, OverwriteMode, Progress, Task};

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

fn begin(site: &mut Site, disk: DiskId, mode: OverwriteMode) -> Result<JobId, String> {
    site.user(StorageCommand::DiskOverwriteWith { disk, mode }).map(|seq| JobId(seq.0))
}

#[test]
fn an_overwrite_in_place_allocates_nothing_and_ends_with_its_commit() {
    let mut site = Site::new();
    let disk = preallocated(&mut site, "data", 80);
    site.ok(Cluster::define_on_disk("app", "disk:data", false));
    let (before, events) = (site.state(), site.events.len());
    let job = begin(&mut site, disk, OverwriteMode::InPlace).unwrap();
    assert_eq!(site.events[events..], ["JobOrdered", "DiskOverwriteBegan", "VmGenerationChanged"]);
    run_step(&mut site, job);
    site.user(StorageCommand::DiskOverwriteCommit { job }).unwrap();
    let after = site.state();
    assert!(after.jobs.is_empty() && after.volumes == before.volumes && !site.oracle.disks[&disk].is_empty());
    site.check().unwrap();
    site.ok(StorageCommand::DiskOverwriteCommit { job });
}

#[test]
fn a_canceled_overwrite_locks_its_disk_until_the_write_of_a_fenced_host_has_ended() {
    for returns in [true, false] {
        let mut site = Site::new();
        let (host, vm, disk) = (site.cluster.host(2), site.cluster.vm("db"), site.state().find_disk("db").unwrap());
        let job = begin(&mut site, disk, OverwriteMode::InPlace).unwrap();
        let token = site.take(host, job).unwrap();
        site.leader_task(Command::HostLost { host });
        site.user(Command::HostConfirmOff { host }).unwrap();
        for _ in 0..2 {
            site.user(StorageCommand::JobCancel { job }).unwrap();
        }
        assert!(site.user(StorageCommand::DiskOverwriteCommit { job }).is_err());
        assert!(begin(&mut site, disk, OverwriteMode::InPlace).unwrap_err().contains("in progress"));
        assert_eq!(site.take(site.cluster.host(1), job), None);
        site.user(Command::VmStart { vm, host: None }).unwrap();
        site.tick();
        assert_eq!(site.state().vms.get(&vm).unwrap().permit, None);

        if returns {
            site.work(token, false);
            site.work(token, false);
        } else {
            site.workers.clear();
            site.user(Command::HostMaintenance { host }).unwrap();
            site.tick();
            site.user(Command::HostRemove { host }).unwrap();
        }
        assert!(site.state().ended_jobs.get(&job).unwrap().failure.is_some());
        site.settle().unwrap();
        assert!(site.state().vms.get(&vm).unwrap().permit.is_some());
    }
}

#[test]
fn an_image_is_converted_from_the_staged_volume_up_to_its_highest_write() {
    let mut site = Site::new();
    let (host, disk) = (site.cluster.host(1), site.state().find_disk("db").unwrap());
    let job = begin(&mut site, disk, OverwriteMode::Image { format: ImageFormat::Qcow2, bytes: None }).unwrap();
    run_step(&mut site, job);
    assert!(site.user(StorageCommand::DiskOverwriteCommit { job }).unwrap_err().contains("no image was written"));
    let attempt_id = site.take(host, job).unwrap();
    let staged = site.state().attempts.get(&attempt_id).unwrap().written_volumes().next().unwrap();
    let progress = Progress { done_bytes: 4096, total_bytes: 0 };
    site.report(host, StorageReport::Progress { attempt_id, progress }).unwrap();
    site.end(attempt_id, Outcome::Interrupted);
    site.user(StorageCommand::DiskOverwriteCommit { job }).unwrap();
    site.tick();
    let attempt_id = site.take(host, job).unwrap();
    let state = site.state();
    let [Task::Convert { from, image, .. }] = &state.attempts.get(&attempt_id).unwrap().tasks[..] else { panic!() };
    assert_eq!((*from, image.bytes, state.jobs.len()), (staged, 4096, 1));
}
