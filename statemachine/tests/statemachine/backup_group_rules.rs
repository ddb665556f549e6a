//! Backup groups: the barrier of their checkpoints, their failure, and their schedules.

use statemachine::backup::{self, BackupGroupStage, BackupOutcome, BackupSchedule, BackupTiming};
use statemachine::command::{Actor, BackupCommand, Command, StorageCommand, StorageReport};
use statemachine::ids::{Seq, VmId};
use statemachine::rejection::Rejection;
use statemachine::storage::Outcome;

use crate::backup_rules::{finish_all, set_schedule, site};
use crate::escalation::site::Site;
use crate::samples::backup::schedule;

pub(crate) fn create(vms: &[VmId]) -> BackupCommand {
    let (vms, repository) = (vms.iter().copied().collect(), "vault".to_owned());
    BackupCommand::GroupCreate { vms, repository, schedule: None, full: false }
}

/// `web` runs, and `db` is stopped.
fn site_with_vms() -> (Site, [VmId; 2]) {
    let mut site = site();
    let vms = ["web", "db"].map(|name| site.cluster.vm(name));
    site.set_up(Command::VmStart { vm: vms[0], host: None });
    (site, vms)
}

/// Submits what the leader would. No host does anything.
fn plan(site: &mut Site) {
    for _ in 0..4 {
        for command in backup::due_commands(&site.state(), site.cluster.clock_ms, &|_| None) {
            site.cluster.duty(command).unwrap();
        }
    }
}

fn start(site: &mut Site, vms: [VmId; 2]) -> Seq {
    let group = site.cluster.root(create(&vms).into()).unwrap().seq;
    plan(site);
    group
}

/// Begins an attempt at the VM's job.
fn take(site: &mut Site, vm: VmId) -> Seq {
    let state = site.state();
    let (job, known) = state.jobs.iter().find(|(_, job)| job.vm == Some(vm)).expect("a job");
    let (host, report) = (state.worker_host(known).unwrap(), StorageReport::RequestAttempt { job: *job });
    site.cluster.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into()).unwrap().seq
}

fn report(site: &mut Site, attempt_id: Seq, stage: BackupGroupStage) -> Result<(), Rejection> {
    let host = site.state().attempts.get(&attempt_id).unwrap().host;
    site.cluster
        .submit(Actor::Host(host), host, BackupCommand::GroupReport { host, attempt_id, stage }.into())
        .map(drop)
}

fn hold(site: &mut Site, vm: VmId) -> Seq {
    let token = take(site, vm);
    report(site, token, BackupGroupStage::Held).unwrap();
    token
}

fn end(site: &mut Site, attempt_id: Seq, outcome: Outcome) {
    let (host, report) =
        (site.state().attempts.get(&attempt_id).unwrap().host, StorageReport::Ended { attempt_id, outcome });
    site.cluster.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into()).unwrap();
}

fn done() -> Outcome {
    Outcome::Done { sizes: Default::default(), frozen: false }
}

fn cut_ms(site: &Site, group: Seq) -> Option<u64> {
    site.state().backup_groups.get(&group).unwrap().consistency_point_ms
}

fn checkpoint_ms(site: &Site, vm: VmId) -> Option<u64> {
    site.state().snapshots_of(vm).iter().rfind(|(_, it)| it.is_checkpoint()).map(|(_, it)| it.at_ms)
}

fn failure(site: &Site, vm: VmId) -> String {
    let state = site.state();
    match state.ended_backup_tasks.values().rfind(|task| task.work.vm() == Some(vm)).map(|task| &task.outcome) {
        Some(BackupOutcome::Failed(why)) => why.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_checkpoints_have_the_time_at_which_all_members_were_held() {
    let (mut site, [web, db]) = site_with_vms();
    let group = start(&mut site, [web, db]);
    let (first, second) = (hold(&mut site, web), take(&mut site, db));
    report(&mut site, second, BackupGroupStage::Ready).unwrap();
    assert_eq!(cut_ms(&site, group), None);
    report(&mut site, second, BackupGroupStage::Held).unwrap();
    for token in [first, second] {
        site.cluster.clock_ms += 1000;
        end(&mut site, token, done());
    }
    let cut = cut_ms(&site, group).expect("the cut");
    assert_eq!([web, db].map(|vm| checkpoint_ms(&site, vm)), [Some(cut); 2]);
}

#[test]
fn a_checkpoint_before_the_cut_is_rejected_and_fails_the_group() {
    let (mut site, [web, db]) = site_with_vms();
    start(&mut site, [web, db]);
    let (early, late) = (hold(&mut site, web), take(&mut site, db));
    end(&mut site, early, done());
    plan(&mut site);
    assert_eq!(report(&mut site, late, BackupGroupStage::Held), Err(Rejection::StaleReport));
    end(&mut site, late, done());
    assert_eq!([web, db].map(|vm| checkpoint_ms(&site, vm)), [None; 2]);
    assert!(failure(&site, db).contains("VM web of its group"));
    assert!(site.state().jobs.is_empty() && site.state().backup_tasks.is_empty());
}

#[test]
fn only_the_attempt_that_is_held_at_the_cut_counts() {
    let (mut site, [web, db]) = site_with_vms();
    let group = start(&mut site, [web, db]);
    let interrupted = hold(&mut site, web);
    end(&mut site, interrupted, Outcome::Interrupted);
    let of_db = hold(&mut site, db);
    assert_eq!(cut_ms(&site, group), None, "the guest has its disks open again");

    let at_cut = hold(&mut site, web);
    end(&mut site, at_cut, Outcome::Interrupted);
    let after_cut = take(&mut site, web);
    assert!(report(&mut site, after_cut, BackupGroupStage::Held).is_err());
    for token in [after_cut, of_db] {
        end(&mut site, token, done());
    }
    let cut = cut_ms(&site, group).expect("the cut");
    assert_eq!([web, db].map(|vm| checkpoint_ms(&site, vm)), [None, Some(cut)]);
}

#[test]
fn canceling_one_member_ends_the_attempts_of_all() {
    let (mut site, [web, db]) = site_with_vms();
    let group = start(&mut site, [web, db]);
    let held = hold(&mut site, web);
    site.cluster.root(BackupCommand::TaskCancel { task: group }.into()).unwrap();
    let state = site.state();
    assert!(state.current_attempt(held).is_none() && state.jobs.is_empty() && state.backup_tasks.is_empty());
}

#[test]
fn no_member_is_locked_while_another_one_is_busy() {
    let (mut site, [web, db]) = site_with_vms();
    site.cluster.root(Command::VmMigrate { vm: web, host: None }).unwrap();
    start(&mut site, [web, db]);
    assert_eq!((site.state().backup_tasks.len(), site.state().jobs.len()), (2, 0));
    site.set_up(Command::VmCancelMigration { vm: web });
    plan(&mut site);
    assert_eq!(site.state().jobs.len(), 2);
}

#[test]
fn a_group_needs_two_idle_vms() {
    let (mut site, [web, db]) = site_with_vms();
    let payroll = site.cluster.vm("payroll");
    assert!(site.cluster.root(create(&[web, web]).into()).is_err());
    site.cluster.root(create(&[web, db]).into()).unwrap();
    for vm in [web, db] {
        assert!(site.cluster.root(create(&[vm, payroll]).into()).is_err());
    }
}

#[test]
fn a_schedule_repeats_the_whole_group_after_a_failure() {
    let (mut site, [web, db]) = site_with_vms();
    let of_all = schedule(BackupTiming::Every { minutes: 60 });
    let definition = BackupSchedule { all: false, vms: [web, db].into(), ..of_all.clone() };
    let set = |definition| Command::from(BackupCommand::GroupScheduleSet { name: "nightly".to_owned(), definition });
    assert!(site.root(set(of_all)).is_err());
    site.set_up(set(definition.clone()));
    let task =
        site.cluster.duty(backup::due_commands(&site.state(), site.cluster.clock_ms, &|_| None).remove(0)).unwrap().seq;
    site.cluster.root(BackupCommand::TaskCancel { task }.into()).unwrap();
    plan(&mut site);
    assert!(site.state().backup_tasks.is_empty(), "the member that had no task waits too");

    site.cluster.clock_ms += 31 * 60_000;
    plan(&mut site);
    for token in [web, db].map(|vm| hold(&mut site, vm)) {
        end(&mut site, token, done());
    }
    // Any command lets the hosts finish the jobs.
    site.set_up(set(definition.clone()));
    assert_eq!(finish_all(&mut site, false).iter().filter(|work| work.vm().is_some()).count(), 2);

    set_schedule(&mut site, definition);
    assert!(site.state().group_schedules.is_empty());
}
