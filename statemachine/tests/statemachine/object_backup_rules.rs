//! The backups of templates and of the disks that no VM's backup contains, and excluded disks.

use statemachine::backup::{BackupObject, BackupObjectIndex, BackupOutcome, BackupTiming, BackupWork};
use statemachine::command::{
    BackupCommand, BackupReport, CloneSource, Command, DiskOrigin, InventoryCommand, NewDisk, NewObject,
    ObjectRestoreParams, RestoreParams, RestoreTarget, SavedObject, StorageCommand, VmSpecChange,
};
use statemachine::ids::{DiskId, Seq};
use statemachine::rejection::Rejection;
use statemachine::state::{StopMode, VmSpec};
use statemachine::storage::{Allocation, DiskContent, MIB, exclusive_disks_of};

use crate::backup_rules::{attempt, finish_all, plan, report, set_schedule, site, start};
use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::{NAS, SAN, Site, blank_disk, change, clone_vm, plug, snapshot, unplug};
use crate::restore_rules::saved;
use crate::samples::backup::{schedule, stored};

const HOUR_MS: u64 = 3_600_000;

fn disk(site: &Site, name: &str) -> DiskId {
    site.state().find_disk(name).expect(name)
}

fn template(site: &Site, name: &str) -> BackupObject {
    BackupObject::Template(site.state().versions_of(name)[0].0)
}

fn spec(site: &Site, vm: &str) -> VmSpec {
    VmSpec::clone(&site.state().vms.get(&site.cluster.vm(vm)).unwrap().spec)
}

fn create(object: BackupObject) -> Command {
    BackupCommand::ObjectCreate { object, repository: "vault".to_owned(), schedule: None }.into()
}

pub(crate) fn restore(saved: &SavedObject, name: Option<&str>) -> Command {
    let (repository, backup, name) = ("vault".to_owned(), stored(1).id, name.map(str::to_owned));
    let order = ObjectRestoreParams { repository, backup, saved: saved.clone(), name, domain: Some(NAS) };
    BackupCommand::ObjectRestore(Box::new(order)).into()
}

/// The sorted names of the objects whose backups run after the delay.
fn backed_up_after(site: &mut Site, delay_ms: u64, fails: bool) -> Vec<String> {
    site.cluster.clock_ms += delay_ms;
    let name = |work| match work {
        BackupWork::ObjectBackup { name, .. } => Some(name),
        _ => None,
    };
    let mut names: Vec<_> = finish_all(site, fails).into_iter().filter_map(name).collect();
    names.sort();
    names
}

/// The domain `san` has the template `gold`, the unattached disk `scratch`, and the shareable disk `quorum` of `db`.
fn site_with_san() -> Site {
    let mut site = site();
    site.add_domain(SAN, "san");
    let (db, domain) = (site.cluster.vm("db"), Some(SAN));
    let (name, from) = ("gold".to_owned(), CloneSource::Vm(db));
    site.set_up(StorageCommand::TemplateCreate { name, note: String::new(), from, domain, seal: false }.into());
    site.set_up(blank_disk("scratch", MIB, SAN));
    let quorum = NewDisk { name: "quorum".to_owned(), bytes: Some(MIB), domain, shareable: true, ..NewDisk::default() };
    site.set_up(StorageCommand::DiskCreate { disk: quorum, from: DiskOrigin::Blank }.into());
    site.set_up(change(db, plug("quorum", false)));
    site
}

fn back_up_hourly(site: &mut Site) {
    set_schedule(site, schedule(BackupTiming::Every { minutes: 60 }));
}

fn lost(site: &Site) -> Vec<BackupObject> {
    let state = site.state();
    BackupObjectIndex::new(&state).all_objects().into_iter().filter(|it| state.is_object_lost(*it)).collect()
}

#[test]
fn a_schedule_reads_an_object_again_only_after_it_has_changed_or_lost_its_backup() {
    let mut site = site();
    back_up_hourly(&mut site);
    assert_eq!(backed_up_after(&mut site, 0, false), ["archive", "base@1"]);
    assert!(backed_up_after(&mut site, 2 * HOUR_MS, false).is_empty());

    // The merge that ends a resize brings back the former top volume.
    site.set_up(StorageCommand::DiskResize { disk: disk(&site, "archive"), bytes: 2048 * MIB }.into());
    assert_eq!(backed_up_after(&mut site, 0, false), ["archive"]);
    let key = (template(&site, "base"), "vault".to_owned());
    let backup = site.state().object_protections.get(&key).unwrap().last.clone().unwrap().id;
    site.set_up(BackupCommand::Delete { repository: "vault".to_owned(), backup }.into());
    assert_eq!(backed_up_after(&mut site, 0, false), ["base@1"]);
}

#[test]
fn each_schedule_has_its_own_backup_of_a_change() {
    let mut site = site();
    back_up_hourly(&mut site);
    let definition = schedule(BackupTiming::Every { minutes: 300 });
    site.set_up(BackupCommand::ScheduleSet { name: "rare".to_owned(), definition }.into());
    assert_eq!(backed_up_after(&mut site, 0, false), ["archive", "archive", "base@1", "base@1"]);
    site.set_up(StorageCommand::DiskResize { disk: disk(&site, "archive"), bytes: 2048 * MIB }.into());
    for (hours, expected) in [(2, &["archive"][..]), (4, &["archive"]), (9, &[])] {
        assert_eq!(backed_up_after(&mut site, hours * HOUR_MS, false), expected);
    }
}

#[test]
fn a_lost_disk_stays_listed_when_its_last_backup_is_damaged() {
    let mut site = site_with_san();
    back_up_hourly(&mut site);
    finish_all(&mut site, false);
    let id = disk(&site, "scratch");
    let scratch = BackupObject::Disk(id);
    let backup = site.state().object_protections.get(&(scratch, "vault".to_owned())).unwrap().last.clone().unwrap().id;
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    let maintenance = statemachine::backup::daily_maintenance(&site.state(), "vault", site.cluster.clock_ms);
    let task = site.root(BackupCommand::Maintain { repository: "vault".to_owned(), maintenance }.into()).unwrap().seq;
    let result =
        statemachine::backup::MaintenanceResult { damaged_backups: [backup.clone()].into(), ..Default::default() };
    let running = attempt(&site, task);
    report(&mut site, task, &running, BackupReport::Ended(BackupOutcome::Maintained(result))).unwrap();
    assert!(lost(&site).contains(&scratch));
    let (disk, from) =
        (NewDisk { name: "other".to_owned(), bytes: Some(MIB), ..NewDisk::default() }, DiskOrigin::Blank);
    let create = InventoryCommand::CreateWithId { id: id.0, object: NewObject::Disk { disk, from } };
    assert_rejected(&mut site, ROOT, create, "removed storage domain");
    site.set_up(BackupCommand::Delete { repository: "vault".to_owned(), backup }.into());
    assert!(!lost(&site).contains(&scratch));
}

#[test]
fn a_backup_from_before_a_vm_has_used_a_disk_does_not_replace_that_disk() {
    let mut site = site_with_san();
    back_up_hourly(&mut site);
    finish_all(&mut site, false);
    let saved = site.state().saved_object(BackupObject::Disk(disk(&site, "scratch"))).unwrap();
    let db = site.cluster.vm("db");
    site.set_up(change(db, unplug()));
    site.set_up(change(db, plug("scratch", false)));
    site.set_up(Command::VmStart { vm: db, host: None });
    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    assert_rejected(&mut site, ROOT, restore(&saved, None), "restore-lost");
    site.set_up(restore(&saved, Some("blank")));
}

#[test]
fn a_failed_backup_raises_the_alarm_until_its_retry_succeeds() {
    let mut site = site();
    back_up_hourly(&mut site);
    assert_eq!(backed_up_after(&mut site, 0, true).len(), 2);
    assert!(backed_up_after(&mut site, HOUR_MS / 4, false).is_empty());
    assert_eq!(site.state().objects_with_failed_backups().len(), 2);
    assert_eq!(site.state().repository_health.get("vault").unwrap().error, None);
    assert_eq!(backed_up_after(&mut site, HOUR_MS / 2, false).len(), 2);
    assert!(site.state().objects_with_failed_backups().is_empty());
}

#[test]
fn a_guest_that_runs_during_the_read_invalidates_it_and_one_that_keeps_running_prevents_it() {
    let mut site = site_with_san();
    let (db, quorum) = (site.cluster.vm("db"), BackupObject::Disk(disk(&site, "quorum")));
    let task = site.root(create(quorum)).unwrap().seq;
    let first = attempt(&site, task);
    site.set_up(Command::VmStart { vm: db, host: None });
    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    assert_eq!(report(&mut site, task, &first, BackupReport::ReadComplete), Err(Rejection::StaleReport));
    plan(&mut site);
    let second = attempt(&site, task);
    assert_eq!(report(&mut site, task, &second, BackupReport::ReadComplete), Ok(()));

    site.set_up(Command::VmStart { vm: db, host: None });
    report(&mut site, task, &second, BackupReport::Ended(BackupOutcome::Stored(stored(1)))).unwrap();
    assert!(site.state().has_object_backup(quorum));
    assert_rejected(&mut site, ROOT, create(quorum), "VM db can write to it");
    back_up_hourly(&mut site);
    assert!(!backed_up_after(&mut site, 2 * HOUR_MS, false).contains(&"quorum".to_owned()));
    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    assert_eq!(backed_up_after(&mut site, 0, false), ["quorum"]);
}

#[test]
fn backups_of_objects_take_no_slot_from_vms_or_from_the_maintenance() {
    let mut site = site_with_san();
    let objects = BackupObjectIndex::new(&site.state()).all_objects();
    let tasks: Vec<Seq> = objects.into_iter().map(|object| site.root(create(object)).unwrap().seq).collect();
    let is_running = |task: &&Seq| site.state().backup_tasks.get(*task).unwrap().attempt().is_some();
    assert_eq!((tasks.len(), tasks.iter().filter(is_running).count()), (5, 3), "one on each host");
    for name in ["web", "db", "payroll"] {
        let vm = site.cluster.vm(name);
        let task = start(&mut site, vm);
        attempt(&site, task);
    }
    let maintenance = statemachine::backup::daily_maintenance(&site.state(), "vault", site.cluster.clock_ms);
    let task = site.root(BackupCommand::Maintain { repository: "vault".to_owned(), maintenance }.into()).unwrap().seq;
    attempt(&site, task);
}

#[test]
fn lost_objects_return_under_their_ids_and_deleted_ones_do_not_count_as_lost() {
    let mut site = site_with_san();
    site.set_up(blank_disk("obsolete", MIB, SAN));
    back_up_hourly(&mut site);
    finish_all(&mut site, false);
    site.set_up(StorageCommand::DiskRemove { disk: disk(&site, "obsolete") }.into());
    let (before, quorum) = (site.state(), disk(&site, "quorum"));
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    let backups: Vec<_> = lost(&site).into_iter().map(|object| before.saved_object(object).unwrap()).collect();
    assert_eq!(backups.len(), 3);

    let SavedObject::Disk { id, disk: stored, .. } = before.saved_object(BackupObject::Disk(quorum)).unwrap() else {
        panic!("quorum is a disk")
    };
    let exclusive = SavedObject::Disk { id, content: DiskContent::Data, shareable: false, disk: stored };
    assert_rejected(&mut site, ROOT, restore(&exclusive, None), "do not match");
    // A failed restore can be repeated.
    for saved in &backups {
        let job = statemachine::ids::JobId(site.cluster.root(restore(saved, None)).unwrap().seq.0);
        site.set_up(StorageCommand::JobCancel { job }.into());
    }
    assert_eq!(lost(&site).len(), 3);
    for saved in &backups {
        site.set_up(restore(saved, None));
        assert_rejected(&mut site, ROOT, restore(saved, None), "--as NAME");
    }
    assert!(lost(&site).is_empty());
    assert_eq!([disk(&site, "scratch"), disk(&site, "quorum")], [before.find_disk("scratch").unwrap(), quorum]);
    assert_eq!(site.state().chain_of_disk(quorum).unwrap()[0].1.allocation, Allocation::Sparse);
    let gold = CloneSource::Template(site.state().versions_of("gold")[0].0);
    site.set_up(clone_vm("new", gold, VmSpecChange::default()));
    site.set_up(Command::VmStart { vm: site.cluster.vm("db"), host: None });
    site.cluster.permit("db");
}

#[test]
fn a_deleted_template_returns_with_its_version_and_an_invalid_one_is_rejected() {
    let mut site = site_with_san();
    let saved = site.state().saved_object(template(&site, "gold")).unwrap();
    let SavedObject::Template { id, mut definition, disks } = saved.clone() else { panic!("gold is a template") };
    site.set_up(StorageCommand::TemplateRemove { template: id }.into());
    let without_disks = SavedObject::Template { id, definition: definition.clone(), disks: [].into() };
    assert_rejected(&mut site, ROOT, restore(&without_disks, None), "do not match");
    assert_rejected(&mut site, ROOT, restore(&saved, Some("base")), "base");

    definition.version = 4;
    let fourth = SavedObject::Template { id, definition: definition.clone(), disks: disks.clone() };
    site.set_up(restore(&fourth, None));
    assert_rejected(&mut site, ROOT, restore(&fourth, None), "gold");
    site.set_up(restore(&fourth, Some("silver")));
    assert_eq!(["gold", "silver"].map(|name| site.state().versions_of(name)[0].1.version), [4, 1]);
    std::sync::Arc::make_mut(&mut definition.spec).vcpus = 0;
    assert!(site.root(restore(&SavedObject::Template { id, definition, disks }, Some("bronze"))).is_err());
}

#[test]
fn an_excluded_disk_is_in_no_backup_and_no_restore_changes_it() {
    let mut site = site();
    let db = site.cluster.vm("db");
    site.set_up(blank_disk("swap", MIB, NAS));
    site.set_up(change(db, plug("swap", false)));
    site.set_up(Command::VmStart { vm: db, host: None });
    let (included, swap) = (spec(&site, "db"), disk(&site, "swap"));
    let mut disks = included.disks.clone();
    disks[1].no_backup = true;
    site.set_up(change(db, VmSpecChange { disks: Some(disks), ..VmSpecChange::default() }));
    assert!(!site.state().vms.get(&db).unwrap().has_spec_drift());
    assert!(site.state().replication_blocker(db).is_some_and(|why| why.contains("excluded")));

    let top = |site: &Site| site.state().disks.get(&swap).unwrap().top;
    let (before, task) = (top(&site), start(&mut site, db));
    assert!(attempt(&site, task).volumes.iter().all(|id| site.state().volumes.get(id).unwrap().disk != swap));
    back_up_hourly(&mut site);
    assert_eq!(backed_up_after(&mut site, 0, false), ["archive", "base@1"]);
    assert_rejected(&mut site, ROOT, create(BackupObject::Disk(swap)), "excludes it");

    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    let mut without_swap = saved(spec(&site, "db"));
    without_swap.disks.remove(&swap);
    let overwrite = RestoreTarget::Disks { vm: db, devices: Vec::new() };
    let copy = RestoreTarget::NewVm { name: "copy".to_owned(), is_copy: true, cluster: None, domain: None };
    for (vm, target) in [(saved(included), overwrite.clone()), (without_swap.clone(), overwrite), (without_swap, copy)]
    {
        let order = RestoreParams { repository: "vault".to_owned(), backup: stored(1).id, vm, target };
        site.set_up(BackupCommand::Restore(Box::new(order)).into());
    }
    assert_eq!((top(&site), exclusive_disks_of(&spec(&site, "copy")).count()), (before, 1));
}

fn include(site: &Site, vm: &str, device: &str, is_included: bool) -> Command {
    BackupCommand::DiskInclude { vm: site.cluster.vm(vm), device: device.to_owned(), is_included }.into()
}

fn exclusions(site: &Site, vm: &str) -> Vec<bool> {
    spec(site, vm).disks.iter().map(|it| it.no_backup).collect()
}

#[test]
fn excluding_a_disk_undoes_no_concurrent_change() {
    let mut site = site();
    let db = site.cluster.vm("db");
    site.set_up(blank_disk("swap", MIB, NAS));
    let exclude_root = include(&site, "db", &spec(&site, "db").disks[0].id, false);
    site.set_up(change(db, plug("swap", false)));
    site.set_up(exclude_root);
    assert_eq!(exclusions(&site, "db"), [true, false]);

    let exclude = include(&site, "db", &disk(&site, "swap").path(), false);
    site.set_up(change(db, unplug()));
    assert_rejected(&mut site, ROOT, exclude, "has no hard disk");
}

#[test]
fn a_snapshot_restore_excludes_no_disk_that_is_backed_up() {
    let mut site = site();
    let db = site.cluster.vm("db");
    site.set_up(blank_disk("swap", MIB, NAS));
    site.set_up(change(db, plug("swap", false)));
    let [root, swap] = [0, 1].map(|position| spec(&site, "db").disks[position].id.clone());
    site.set_up(include(&site, "db", &swap, false));
    site.set_up(snapshot(db, "excluded"));
    site.set_up(include(&site, "db", &swap, true));
    site.set_up(include(&site, "db", &root, false));
    site.set_up(crate::escalation::site::restore(&site, "db", "excluded"));
    assert_eq!(exclusions(&site, "db"), [true, false], "the current settings stay");

    site.set_up(change(db, VmSpecChange { unplug: vec![swap], ..VmSpecChange::default() }));
    site.set_up(crate::escalation::site::restore(&site, "db", "excluded"));
    assert_eq!(exclusions(&site, "db"), [true, false], "a detached disk returns as included");
}

#[test]
fn a_shareable_disk_that_stays_in_use_is_overdue_until_it_is_backed_up_or_excluded() {
    let mut site = site_with_san();
    let (db, quorum) = (site.cluster.vm("db"), disk(&site, "quorum"));
    let is_overdue =
        |site: &Site| site.state().overdue_shareable_disks(site.cluster.clock_ms).contains(&BackupObject::Disk(quorum));
    site.set_up(Command::VmStart { vm: db, host: None });
    assert!(!is_overdue(&site), "no schedule selects it");
    back_up_hourly(&mut site);
    assert!(is_overdue(&site));

    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    assert!(backed_up_after(&mut site, 0, false).contains(&"quorum".to_owned()));
    site.set_up(Command::VmStart { vm: db, host: None });
    assert!(!is_overdue(&site), "its backup is recent");
    site.cluster.clock_ms += 100 * HOUR_MS;
    assert!(is_overdue(&site));
    site.set_up(include(&site, "db", &quorum.path(), false));
    assert!(!is_overdue(&site));
}
