//! Jobs after a storage failure: a full domain, and a merge that cannot finish.

use statemachine::command::{Actor, Command, StorageCommand};
use statemachine::state::{DiskFault, GuestStatus};
use statemachine::storage::{JobId, MIB, Outcome, Task};

use super::rules::{assert_rejected, snapshot};
use super::site::{SAN, Site};

fn pause_web(site: &mut Site, no_space: bool) {
    let (vm, permit) = (site.cluster.vm("web"), site.cluster.permit("web"));
    let (host, epoch) = (permit.host, permit.epoch);
    let fault = Some(DiskFault { disk: "root".to_owned(), message: "a write failed".to_owned(), no_space });
    let report = site.cluster.report(host);
    let paused = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::PausedIo };
    site.submit(Actor::Host(host), host, paused).unwrap();
    let report = site.cluster.report(host);
    site.submit(Actor::Host(host), host, Command::ReportVmDiskFault { report, vm, epoch, fault }).unwrap();
}

#[test]
fn a_guest_that_is_paused_for_space_accepts_the_jobs_that_free_space() {
    let mut site = Site::new();
    let (vm, disk) = (site.cluster.vm("web"), site.state().find_disk("web").unwrap());
    let create = snapshot(&site, "web");
    site.ok(create.clone());
    site.ok(Command::VmStart { vm, host: None });
    pause_web(&mut site, false);
    assert_rejected(&mut site, StorageCommand::DiskMove { disk, domain: SAN }, "paused on a disk error");

    pause_web(&mut site, true);
    assert_rejected(&mut site, create, "quorate disk move");
    assert_rejected(&mut site, Command::VmMigrate { vm, host: None }, "quorate disk move");
    let snapshot = site.state().snapshots_of(vm)[0].0;
    site.ok(StorageCommand::SnapshotRemove { vm, snapshot });
    site.ok(StorageCommand::DiskMove { disk, domain: SAN });
    assert!(site.state().volumes.values().all(|volume| volume.domain == SAN));
}

/// Runs a job in which every merge fails, and returns the job's error.
fn run_without_merges(site: &mut Site, job: JobId) -> Option<String> {
    while let Some(known) = site.state().jobs.get(&job).cloned() {
        let host = site.state().worker_host(&known).unwrap();
        let token = site.take(host, job).unwrap();
        if matches!(site.state().attempts.get(&token).unwrap().tasks.last(), Some(Task::Commit { .. })) {
            site.end(token, Outcome::Failed("an I/O error".to_owned()));
        }
        while site.state().attempts.contains(&token) {
            site.work(token, false);
        }
    }
    site.state().ended_jobs.get(&job).unwrap().failure.clone()
}

#[test]
fn a_failing_merge_fails_no_other_job_and_is_reported_until_it_succeeds() {
    let mut site = Site::new();
    let disk = site.state().find_disk("web").unwrap();
    let resize = site.user(StorageCommand::DiskResize { disk, bytes: 2 * MIB }).unwrap();
    assert_eq!(run_without_merges(&mut site, JobId(resize.0)), None);

    site.leader_task(StorageCommand::DiskMerge { disk }.into());
    let merge = *site.state().jobs.iter().next().unwrap().0;
    assert_eq!(run_without_merges(&mut site, merge).as_deref(), Some("an I/O error"));
    assert_eq!(Vec::from_iter(site.state().failed_merges()), [("web", "an I/O error")]);
    site.settle().unwrap();
    assert!(site.state().failed_merges().is_empty());
}
