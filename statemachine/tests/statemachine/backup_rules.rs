//! Backup tasks and schedules, on a site whose hosts report what each test chooses.

use std::collections::BTreeSet;

use statemachine::backup::{
    self, BackupAttempt, BackupOutcome, BackupSchedule, BackupTiming, BackupWork, Coverage, Maintenance,
    MaintenanceResult, VerifyScope,
};
use statemachine::command::{
    Actor, BackupCommand, BackupReport, Command, DiskOrigin, NewDisk, StorageCommand, StorageReport, VmSpecChange,
};
use statemachine::ids::{HostId, Seq, VmId};
use statemachine::rejection::Rejection;
use statemachine::state::Nic;
use statemachine::storage::{Allocation, DomainPhase, JobId, MIB, Outcome};

use crate::escalation::site::{NAS, SAN, Site, blank_disk, change, plug, set_phase};
use crate::samples::backup::{copying_from, repository, schedule, stored};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

pub(crate) fn site() -> Site {
    let mut site = Site::new();
    site.set_up(BackupCommand::RepositoryAdd { name: "vault".to_owned(), definition: repository("/backup") }.into());
    site
}

pub(crate) fn set_schedule(site: &mut Site, definition: BackupSchedule) {
    site.set_up(BackupCommand::ScheduleSet { name: "nightly".to_owned(), definition }.into());
}

/// Submits what the leader would, until only hosts can continue.
pub(crate) fn plan(site: &mut Site) {
    loop {
        let (state, now_ms) = (site.state(), site.cluster.clock_ms);
        let last_daily_ms = |_: &BackupSchedule| Some(now_ms - now_ms % DAY_MS);
        let (before, leader) = (site.cluster.fold.head.seq, site.cluster.host(0));
        for command in backup::due_commands(&state, now_ms, &last_daily_ms) {
            site.submit(&Actor::LeaderTask(leader), command.clone()).unwrap_or_else(|why| panic!("{command:?}: {why}"));
        }
        if site.cluster.fold.head.seq == before {
            return;
        }
    }
}

pub(crate) fn attempt(site: &Site, task: Seq) -> BackupAttempt {
    site.state().backup_tasks.get(&task).and_then(|it| it.attempt()).expect("a running task").clone()
}

pub(crate) fn report(
    site: &mut Site,
    task: Seq,
    attempt: &BackupAttempt,
    report: BackupReport,
) -> Result<(), Rejection> {
    let BackupAttempt { host, attempt_id, .. } = *attempt;
    site.cluster
        .submit(Actor::Host(host), host, BackupCommand::Report { host, task, attempt_id, report }.into())
        .map(drop)
}

pub(crate) fn start(site: &mut Site, vm: VmId) -> Seq {
    let task =
        site.root(BackupCommand::Create { vm, repository: "vault".to_owned(), schedule: None }.into()).unwrap().seq;
    plan(site);
    task
}

/// Ends all tasks, and those that follow. Returns the work that was done.
pub(crate) fn finish_all(site: &mut Site, fails: bool) -> Vec<BackupWork> {
    finish_all_failing(site, |_| fails)
}

fn finish_all_failing(site: &mut Site, fails: impl Fn(&BackupWork) -> bool) -> Vec<BackupWork> {
    let mut done = Vec::new();
    loop {
        plan(site);
        let state = site.state();
        let Some((id, task)) = state.backup_tasks.iter().find(|(_, task)| task.attempt().is_some()) else {
            return done;
        };
        let outcome = match task.work {
            _ if fails(&task.work) => BackupOutcome::Failed("the repository is full".to_owned()),
            BackupWork::Backup { .. } | BackupWork::ObjectBackup { .. } => BackupOutcome::Stored(stored(id.0)),
            BackupWork::Maintain(_) => BackupOutcome::Maintained(MaintenanceResult::default()),
        };
        report(site, *id, task.attempt().unwrap(), BackupReport::Ended(outcome)).unwrap();
        done.push(task.work.clone());
    }
}

fn checkpoints(site: &Site, vm: VmId) -> usize {
    site.state().snapshots_of(vm).iter().filter(|(_, it)| it.is_checkpoint()).count()
}

fn coverage(site: &Site, vm: VmId) -> Coverage {
    site.state().coverage(vm, site.cluster.clock_ms)
}

fn backups_of(done: &[BackupWork], vm: VmId) -> usize {
    done.iter().filter(|work| work.vm() == Some(vm)).count()
}

#[test]
fn a_vm_starts_and_migrates_while_its_backup_is_read() {
    let mut site = site();
    let db = site.cluster.vm("db");
    let task = start(&mut site, db);
    let first = attempt(&site, task);
    site.set_up(Command::VmStart { vm: db, host: None });
    site.cluster.duty(StorageCommand::DiskMerge { disk: site.state().find_disk("db").unwrap() }.into()).unwrap();
    assert!(site.state().jobs.is_empty(), "the canceled merge is ordered again");
    site.cluster.root(Command::VmMigrate { vm: db, host: None }).unwrap();
    assert_eq!(report(&mut site, task, &first, BackupReport::ReadComplete), Ok(()));
}

#[test]
fn a_backup_waits_for_a_migration() {
    let mut site = site();
    let db = site.cluster.vm("db");
    site.set_up(Command::VmStart { vm: db, host: None });
    site.cluster.root(Command::VmMigrate { vm: db, host: None }).unwrap();
    let create = BackupCommand::Create { vm: db, repository: "vault".to_owned(), schedule: None };
    let task = site.cluster.root(create.into()).unwrap().seq;
    assert_eq!((checkpoints(&site, db), site.state().jobs.len()), (0, 0));
    site.set_up(Command::VmCancelMigration { vm: db });
    plan(&mut site);
    assert_eq!((checkpoints(&site, db), attempt(&site, task).interruptions), (1, 0));
}

#[test]
fn a_merge_waits_for_the_backup_that_reads_its_volumes() {
    let mut site = site();
    let web = site.cluster.vm("web");
    let task = start(&mut site, web);
    let (first, layers) = (attempt(&site, task), site.state().volumes.len());
    let snapshot = site.state().snapshots_of(web)[0].0;
    site.set_up(StorageCommand::SnapshotRemove { vm: web, snapshot }.into());
    assert_eq!(report(&mut site, task, &first, BackupReport::ReadComplete), Ok(()));
    finish_all(&mut site, false);
    // Any command lets the background jobs run.
    site.set_up(set_phase(NAS, DomainPhase::Active));
    assert_eq!(site.state().volumes.len(), layers - 1);
}

#[test]
fn reads_of_volumes_that_were_moved_or_detached_meanwhile_are_never_committed() {
    let mut site = site();
    site.add_domain(SAN, "san");
    let (db, disk) = (site.cluster.vm("db"), site.state().find_disk("db").unwrap());
    let task = start(&mut site, db);
    let first = attempt(&site, task);
    site.set_up(StorageCommand::DiskMove { disk, domain: SAN }.into());
    assert_eq!(report(&mut site, task, &first, BackupReport::ReadComplete), Err(Rejection::StaleReport));
    plan(&mut site);
    let second = attempt(&site, task);
    assert_eq!(report(&mut site, task, &second, BackupReport::ReadComplete), Ok(()));

    site.set_up(set_phase(SAN, DomainPhase::Maintenance));
    assert_eq!(report(&mut site, task, &second, BackupReport::ReadComplete), Err(Rejection::StaleReport));
    plan(&mut site);
    assert!(matches!(site.state().ended_backup_tasks.get(&task).unwrap().outcome, BackupOutcome::Failed(_)));
}

/// Makes two backups, and leaves the merge of the first checkpoint in progress on a host.
fn begin_merge(site: &mut Site, vm: VmId) -> Seq {
    start(site, vm);
    finish_all(site, false);
    let task = start(site, vm);
    report(site, task, &attempt(site, task), BackupReport::Ended(BackupOutcome::Stored(stored(task.0)))).unwrap();
    let remove = backup::due_commands(&site.state(), site.cluster.clock_ms, &|_| None).remove(0);
    let job = JobId(site.cluster.duty(remove).unwrap().seq.0);
    let host = site.state().worker_host(site.state().jobs.get(&job).unwrap()).unwrap();
    let take = StorageCommand::Report { host, report: StorageReport::RequestAttempt { job } };
    site.cluster.submit(Actor::Host(host), host, take.into()).unwrap().seq
}

#[test]
fn the_merge_of_a_checkpoint_is_canceled_for_a_start() {
    let mut site = site();
    let db = site.cluster.vm("db");
    begin_merge(&mut site, db);
    site.cluster.root(Command::VmStart { vm: db, host: None }).unwrap();
    let cancel = backup::due_commands(&site.state(), site.cluster.clock_ms, &|_| None).remove(0);
    site.cluster.duty(cancel).unwrap();
    site.run_without_jobs();
    assert!(site.state().vms.get(&db).unwrap().permit.is_some());
}

#[test]
fn a_migration_follows_a_canceled_merge_only_after_its_host_has_stopped_writing() {
    let mut site = site();
    let db = site.cluster.vm("db");
    site.set_up(Command::VmStart { vm: db, host: None });
    let (attempt_id, host) = (begin_merge(&mut site, db), site.cluster.permit("db").host);
    site.cluster.root(Command::HostMaintenance { host }).unwrap();
    let cancel = backup::due_commands(&site.state(), site.cluster.clock_ms, &|_| None).remove(0);
    site.cluster.duty(cancel).unwrap();
    let error = site.cluster.root(Command::VmMigrate { vm: db, host: None }).unwrap_err().to_string();
    assert!(error.contains("has not stopped yet"), "{error}");
    let ended =
        StorageCommand::Report { host, report: StorageReport::Ended { attempt_id, outcome: Outcome::Interrupted } };
    site.cluster.submit(Actor::Host(host), host, ended.into()).unwrap();
    site.cluster.root(Command::VmMigrate { vm: db, host: None }).unwrap();
}

#[test]
fn another_host_continues_the_backup_of_a_silent_one_whose_result_no_longer_counts() {
    let mut site = site();
    let db = site.cluster.vm("db");
    let task = start(&mut site, db);
    // The leader cannot suspect itself.
    while attempt(&site, task).host == HostId(1) {
        let current = attempt(&site, task);
        report(&mut site, task, &current, BackupReport::Interrupted("killed".to_owned())).unwrap();
        plan(&mut site);
    }
    let first = attempt(&site, task);
    site.cluster.duty(Command::HostSuspect { host: first.host }).unwrap();
    plan(&mut site);
    assert_ne!(attempt(&site, task).host, first.host);
    let result = BackupReport::Ended(BackupOutcome::Stored(stored(1)));
    assert_eq!(report(&mut site, task, &first, result), Err(Rejection::StaleReport));
    assert_eq!(site.state().protection(db, "vault"), None);
}

#[test]
fn retries_reach_every_host_although_the_failing_one_is_the_least_busy() {
    let mut site = site();
    let (web, db) = (site.cluster.vm("web"), site.cluster.vm("db"));
    let other = start(&mut site, web);
    let (busy, task) = (attempt(&site, other).host, start(&mut site, db));
    let retry = |_| {
        let current = attempt(&site, task);
        report(&mut site, task, &current, BackupReport::Interrupted("not mounted".to_owned())).unwrap();
        plan(&mut site);
        attempt(&site, task).host
    };
    let hosts: Vec<_> = (0..4).map(retry).collect();
    assert!(hosts.contains(&busy) && hosts.is_sorted_by(|a, b| a != b), "{hosts:?}");
}

#[test]
fn a_site_without_the_maintenance_checks_its_backups_daily_and_retries_a_failed_retention() {
    let mut site = site();
    let change = statemachine::command::RepositoryChange { maintenance: Some(false), ..Default::default() };
    site.set_up(BackupCommand::RepositoryChange { name: "vault".to_owned(), change }.into());
    let maintenance_after = |site: &mut Site, delay_ms: u64, fails: bool| -> Vec<(bool, bool, bool)> {
        site.cluster.clock_ms += delay_ms;
        let steps = |work| match work {
            BackupWork::Maintain(it) => Some((it.verify.is_some(), it.expire, it.prune)),
            BackupWork::Backup { .. } | BackupWork::ObjectBackup { .. } => None,
        };
        finish_all(site, fails).into_iter().filter_map(steps).collect()
    };
    let error = |site: &Site| site.state().repository_health.get("vault").unwrap().error.clone();
    let check = [(true, true, false)];
    assert_eq!(maintenance_after(&mut site, DAY_MS, false), [], "the site has no backup");
    let db = site.cluster.vm("db");
    start(&mut site, db);
    assert_eq!(maintenance_after(&mut site, 0, false), check);
    assert_eq!(maintenance_after(&mut site, HOUR_MS, false), []);
    assert_eq!(maintenance_after(&mut site, DAY_MS, true), check);
    assert_eq!(maintenance_after(&mut site, HOUR_MS / 4, false), []);
    assert!(error(&site).is_some());
    assert_eq!(maintenance_after(&mut site, HOUR_MS / 4, false), check);
    assert_eq!((error(&site), site.state().repository_health.get("vault").unwrap().verified_ms), (None, None));
}

#[test]
fn a_task_fails_after_five_interruptions_and_its_checkpoint_is_deleted() {
    let mut site = site();
    let db = site.cluster.vm("db");
    let task = start(&mut site, db);
    for _ in 0..5 {
        let current = attempt(&site, task);
        report(&mut site, task, &current, BackupReport::Interrupted("killed".to_owned())).unwrap();
        plan(&mut site);
    }
    let outcome = site.state().ended_backup_tasks.get(&task).unwrap().outcome.clone();
    assert_eq!(outcome, BackupOutcome::Failed("it was interrupted 5 times: killed".to_owned()));
    assert_eq!(checkpoints(&site, db), 0);
}

#[test]
fn a_daily_schedule_runs_once_a_day_and_a_full_repository_raises_the_alarm_without_piling_up_checkpoints() {
    let mut site = site();
    let (web, db) = (site.cluster.vm("web"), site.cluster.vm("db"));
    let daily = schedule(BackupTiming::Daily { hour: 0, minute: 0 });
    set_schedule(&mut site, BackupSchedule { excluded: [web].into(), ..daily });
    assert_eq!(finish_all(&mut site, false), []);
    assert_eq!([web, db].map(|vm| coverage(&site, vm)), [Coverage::Unscheduled, Coverage::Pending]);
    let run_hours = |site: &mut Site, hours: u64, fails: bool| -> Vec<BackupWork> {
        let hour = |_| {
            site.cluster.clock_ms += HOUR_MS;
            // A full repository can still be verified.
            let done = finish_all_failing(site, |work| fails && work.vm().is_some());
            assert!(checkpoints(site, db) <= 1);
            done
        };
        (0..hours).flat_map(hour).collect()
    };

    let done = run_hours(&mut site, 31 * 24, false);
    assert_eq!([web, db].map(|vm| backups_of(&done, vm)), [0, 31]);
    let slices = done.iter().filter_map(|work| match work {
        BackupWork::Maintain(Maintenance { verify: Some(VerifyScope::Slice(slice)), .. }) => Some(*slice),
        _ => None,
    });
    assert_eq!(slices.take(30).collect::<Vec<_>>(), Vec::from_iter(0..30));
    assert_eq!(coverage(&site, db), Coverage::Protected);

    let last = site.state().protection(db, "vault").unwrap().last.clone();
    assert_eq!(backups_of(&run_hours(&mut site, 35, true), db), 12, "one attempt an hour, from midnight");
    assert_eq!(coverage(&site, db), Coverage::Protected);
    run_hours(&mut site, 2, true);
    assert_eq!((coverage(&site, db), &site.state().protection(db, "vault").unwrap().last), (Coverage::Overdue, &last));
    assert_eq!(backups_of(&run_hours(&mut site, 1, false), db), 1);
    assert_eq!(coverage(&site, db), Coverage::Protected);
}

#[test]
fn a_backup_from_the_future_protects_nothing_and_postpones_nothing() {
    let mut site = site();
    let (db, now_ms) = (site.cluster.vm("db"), site.cluster.clock_ms);
    set_schedule(&mut site, schedule(BackupTiming::Every { minutes: 60 }));
    site.cluster.clock_ms += 400 * DAY_MS;
    assert_eq!(backups_of(&finish_all(&mut site, false), db), 1);
    site.cluster.clock_ms = now_ms + DAY_MS;
    assert_eq!(coverage(&site, db), Coverage::Overdue);
    assert_eq!(backups_of(&finish_all(&mut site, false), db), 1);
    assert_eq!(coverage(&site, db), Coverage::Protected);
}

#[test]
fn a_vm_whose_last_backup_is_damaged_or_deleted_is_backed_up_again() {
    let mut site = site();
    let (web, db) = (site.cluster.vm("web"), site.cluster.vm("db"));
    set_schedule(&mut site, schedule(BackupTiming::Every { minutes: 60 }));
    finish_all(&mut site, false);
    let last_id = |site: &Site, vm| site.state().protection(vm, "vault").unwrap().last.clone().unwrap().id;
    let maintenance = Maintenance { verify: Some(VerifyScope::All), expire: false, prune: false };
    let task = site.root(BackupCommand::Maintain { repository: "vault".to_owned(), maintenance }.into()).unwrap().seq;
    let result = MaintenanceResult { damaged_backups: [last_id(&site, db)].into(), ..MaintenanceResult::default() };
    let current = attempt(&site, task);
    report(&mut site, task, &current, BackupReport::Ended(BackupOutcome::Maintained(result))).unwrap();
    assert_eq!([web, db].map(|vm| coverage(&site, vm)), [Coverage::Protected, Coverage::Pending]);
    let done = finish_all(&mut site, false);
    assert_eq!([web, db].map(|vm| backups_of(&done, vm)), [0, 1]);

    site.set_up(BackupCommand::Delete { repository: "vault".to_owned(), backup: last_id(&site, web) }.into());
    let done = finish_all(&mut site, false);
    assert_eq!([web, db].map(|vm| (backups_of(&done, vm), checkpoints(&site, vm))), [(1, 1), (0, 1)]);
}

#[test]
fn a_backup_that_passes_its_own_verification_is_not_damaged_any_more() {
    let mut site = site();
    let (repository, backup) = ("vault".to_owned(), stored(1).id);
    for damaged in [BTreeSet::from([backup.clone()]), BTreeSet::new()] {
        let verify =
            BackupCommand::VerifyOrSalvage { repository: repository.clone(), backup: backup.clone(), salvage: false };
        let task = site.root(verify.into()).unwrap().seq;
        let (running, damaged_backups) = (attempt(&site, task), damaged.clone());
        let result = MaintenanceResult { damaged_backups, ..MaintenanceResult::default() };
        report(&mut site, task, &running, BackupReport::Ended(BackupOutcome::Maintained(result))).unwrap();
        assert_eq!(site.state().repository_health.get("vault").unwrap().damaged_backups, damaged);
    }
}

#[test]
fn a_repository_stays_while_it_is_used_or_holds_the_only_copy_of_its_key() {
    let mut site = Site::new();
    let (db, name) = (site.cluster.vm("db"), || "vault".to_owned());
    let definition = backup::Repository { key_confirmed: false, ..repository("/backup") };
    site.set_up(BackupCommand::RepositoryAdd { name: name(), definition }.into());
    let remove = |site: &mut Site| site.root(BackupCommand::RepositoryRemove { name: name() }.into());
    start(&mut site, db);
    assert!(remove(&mut site).unwrap_err().to_string().contains("quorate backup wait"));
    finish_all(&mut site, false);
    assert!(remove(&mut site).unwrap_err().to_string().contains("quorate backup repository key vault"));
    let change = statemachine::command::RepositoryChange { key: Some(Default::default()), ..Default::default() };
    site.set_up(BackupCommand::RepositoryChange { name: name(), change }.into());
    remove(&mut site).unwrap();
    plan(&mut site);
    assert_eq!((checkpoints(&site, db), site.state().protections.len()), (0, 0));
}

#[test]
fn a_guest_that_keeps_an_unplugged_device_leaves_no_backup_waiting() {
    let mut site = site();
    let db = site.cluster.vm("db");
    let unplug = |id: &str| change(db, VmSpecChange { unplug: vec![id.to_owned()], ..VmSpecChange::default() });
    site.set_up(change(db, crate::tenant_rules::nics(Nic::new("net0", "br0"))));
    site.set_up(blank_disk("logs", MIB, NAS));
    site.set_up(change(db, plug("logs", false)));
    site.set_up(Command::VmStart { vm: db, host: None });

    site.set_up(unplug("net0"));
    start(&mut site, db);
    assert_eq!(backups_of(&finish_all(&mut site, false), db), 1);
    let with_memory = StorageCommand::SnapshotCreate { vm: db, name: None, note: String::new(), memory: true };
    assert!(site.root(with_memory.into()).unwrap_err().to_string().contains("hot-unplug"));

    site.set_up(unplug("root"));
    let task = start(&mut site, db);
    assert!(site.state().backup_tasks.contains(&task));
    site.cluster.clock_ms += 120_000;
    plan(&mut site);
    let outcome = site.state().ended_backup_tasks.get(&task).unwrap().outcome.clone();
    assert!(matches!(&outcome, BackupOutcome::Failed(why) if why.contains("hot-unplug")), "{outcome:?}");
}

#[test]
fn a_checkpoint_without_a_schedule_is_merged_after_eight_days_and_its_backup_stays_recorded() {
    let mut site = site();
    let db = site.cluster.vm("db");
    start(&mut site, db);
    finish_all(&mut site, false);
    let last = site.state().protection(db, "vault").unwrap().last.clone();
    for (days, expected) in [(7, 1), (1, 0)] {
        site.cluster.clock_ms += days * DAY_MS;
        finish_all(&mut site, false);
        assert_eq!(checkpoints(&site, db), expected);
    }
    assert_eq!(site.state().protection(db, "vault").unwrap().last, last);
}

#[test]
fn a_preallocated_disk_has_a_checkpoint_only_while_a_schedule_needs_it() {
    let mut site = site();
    let (db, allocation) = (site.cluster.vm("db"), Some(Allocation::Preallocated));
    let disk = NewDisk { name: "logs".to_owned(), bytes: Some(MIB), allocation, ..NewDisk::default() };
    site.set_up(StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }.into());
    site.set_up(change(db, plug("logs", false)));
    let logs = site.state().find_disk("logs").unwrap();
    let layers = |site: &Site| site.state().chain_of_disk(logs).unwrap().len();

    start(&mut site, db);
    assert_eq!(layers(&site), 2, "the backup reads its checkpoint");
    finish_all(&mut site, false);
    assert_eq!((checkpoints(&site, db), layers(&site)), (0, 1));

    set_schedule(&mut site, schedule(BackupTiming::Every { minutes: 60 }));
    finish_all(&mut site, false);
    assert_eq!((checkpoints(&site, db), layers(&site)), (1, 2));
    site.set_up(BackupCommand::ScheduleRemove { name: "nightly".to_owned() }.into());
    plan(&mut site);
    assert_eq!((checkpoints(&site, db), layers(&site)), (0, 1));
    assert!(site.state().protection(db, "vault").unwrap().last.is_some());
}

fn site_with_copy_job() -> Site {
    let (mut site, name) = (site(), "offsite".to_owned());
    site.set_up(BackupCommand::RepositoryAdd { name: name.clone(), definition: repository("/offsite") }.into());
    site.set_up(BackupCommand::RepositoryConfigure { name, settings: copying_from("vault") }.into());
    site
}

#[test]
fn a_copy_follows_each_backup_and_a_failed_one_is_retried_without_blocking_the_repository() {
    let mut site = site_with_copy_job();
    let copies_after = |site: &mut Site, delay_ms: u64, fails: bool| {
        site.cluster.clock_ms += delay_ms;
        finish_all(site, fails).into_iter().filter(|work| work.is_maintenance()).count()
    };
    assert_eq!([copies_after(&mut site, 0, false), copies_after(&mut site, HOUR_MS, false)], [1, 0]);
    let db = site.cluster.vm("db");
    let task = start(&mut site, db);
    let running = attempt(&site, task);
    report(&mut site, task, &running, BackupReport::Ended(BackupOutcome::Stored(stored(1)))).unwrap();
    assert_eq!([copies_after(&mut site, 0, true), copies_after(&mut site, HOUR_MS / 4, true)], [1, 0]);
    assert_eq!(site.state().repository_health.get("offsite").unwrap().error, None);

    site.cluster.clock_ms += HOUR_MS / 4;
    plan(&mut site);
    let task = *site.state().backup_tasks.iter().next().expect("the retry").0;
    let BackupAttempt { host, attempt_id, .. } = attempt(&site, task);
    let copied = |attempt_id| BackupCommand::CopyReport { host, task, attempt_id, backups: 1, error: None }.into();
    assert!(site.cluster.submit(Actor::Host(host), host, copied(Seq(1))).is_err());
    site.cluster.submit(Actor::Host(host), host, copied(attempt_id)).unwrap();
    let status = site.state().copy_statuses.get("offsite").unwrap().clone();
    assert!(status.copied_ms.is_some() && status.failure.is_none() && !status.is_due, "{status:?}");
}

#[test]
fn copy_jobs_form_no_cycle_and_keep_their_source() {
    let mut site = site_with_copy_job();
    let configure =
        |name: &str, settings| BackupCommand::RepositoryConfigure { name: name.to_owned(), settings }.into();
    let remove = || BackupCommand::RepositoryRemove { name: "vault".to_owned() }.into();
    for source in ["vault", "offsite", "absent"] {
        assert!(site.root(configure("vault", copying_from(source))).is_err(), "{source}");
    }
    assert!(site.root(remove()).is_err());
    site.root(configure("offsite", Default::default())).unwrap();
    site.root(remove()).unwrap();
    assert!(site.state().copy_statuses.is_empty() && site.state().repository_settings.is_empty());
}
