//! The import record of a VM, and what its hold rejects.

use statemachine::State;
use statemachine::backup::BackupTiming;
use statemachine::command::{BackupCommand, CloneSource, Command, NewDisk, StorageCommand, VmChange, VmImportCommand};
use statemachine::command::{DiskOrigin, VmSpecChange};
use statemachine::ids::VmId;
use statemachine::rejection::RejectionClass;
use statemachine::state::VmImportPhase::{self, Copying, Creating, CuttingOver, Moved, RollingBack};
use statemachine::state::{Disk, ExitReason, RunOnce, RunStrategy, StopMode, VmImportRecord, VmSpec};
use statemachine::storage::{Allocation, MIB, SnapshotSchedule};
use uuid::Uuid;

use crate::backup_rules::{self, plan, set_schedule};
use crate::cluster::Cluster;
use crate::escalation::site::{self, NAS, Site, blank_disk, change, clone_vm, plug, snapshot};
use crate::samples::backup::schedule;
use crate::samples::vm_imports::{SOURCE, define_with_id, set_phase};
use crate::site_restore_rules::restore;

const VM: VmId = VmId(Uuid::from_u128(0x77));
const HELD: [VmImportPhase; 4] = [Creating, Copying, CuttingOver, RollingBack];
const HOLD: &str = "`quorate import ovirt https://engine.test ";

fn enter(site: &mut Site, phases: &[VmImportPhase]) {
    phases.iter().for_each(|phase| site.set_up(set_phase(&site.state(), VM, *phase)));
}

/// The imported VM `mail` has the disk `mail`.
fn site_in(phase: VmImportPhase) -> Site {
    let mut site = backup_rules::site();
    enter(&mut site, &[Creating]);
    site.set_up(blank_disk("mail", MIB, NAS));
    let spec = VmSpec { disks: vec![Disk::raw("root", "disk:mail")], ..crate::samples::host_devices::spec(&[]) };
    site.set_up(define_with_id(VM, "mail", spec, RunStrategy::Manual));
    let path = [Creating, Copying, CuttingOver, Moved, RollingBack];
    enter(&mut site, &path[..=path.iter().position(|it| *it == phase).unwrap()]);
    site
}

#[track_caller]
fn assert_rejected(site: &mut Site, command: Command, expected: &str) {
    let error = site.root(command).expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

fn start(vm: VmId) -> Command {
    Command::VmStart { vm, host: None }
}

#[test]
fn a_record_precedes_its_vm_and_changes_only_from_the_current_revision() {
    let mut site = Site::new();
    let (web, empty) = (site.cluster.vm("web"), State::default());
    assert_rejected(&mut site, set_phase(&empty, web, Creating), "already has a VM");
    assert_rejected(&mut site, set_phase(&empty, VM, Copying), "`creating`");
    enter(&mut site, &[Creating]);
    let stale = site.state();
    enter(&mut site, &[Creating, Copying]);
    assert_eq!(site.state().vm_imports.get(&VM).unwrap().revision, 3);
    for read in [&empty, &stale] {
        assert_eq!(site.root(set_phase(read, VM, Creating)).unwrap_err().class(), RejectionClass::Conflict);
    }
    let with = |source: &str, progress_bytes| {
        let (name, source, progress, summary) = ("mail".into(), source.into(), "x".repeat(progress_bytes), "".into());
        Command::from(VmImportCommand::Set { vm: VM, name, source, phase: Copying, progress, summary, revision: 3 })
    };
    assert_rejected(&mut site, with("https://other.test", 0), "imported from https://engine.test");
    assert_rejected(&mut site, with(SOURCE, (32 << 10) + 1), "progress");
    site.set_up(with(SOURCE, 32 << 10));
    let cut_over = set_phase(&site.state(), VM, CuttingOver);
    assert_rejected(&mut site, cut_over, "does not exist");
    assert_rejected(&mut site, define_with_id(VM, "mail", Cluster::spec(1, 64), RunStrategy::Always), HOLD);
    site.set_up(VmImportCommand::Remove { vm: VM, force: false }.into());
    assert!(site.state().vm_imports.is_empty());
}

#[test]
fn each_phase_allows_only_its_successors_and_deletions() {
    for (from, successors, deletes_vm, removes, removes_by_force) in [
        (Creating, &[Copying][..], true, false, false),
        (Copying, &[Creating, CuttingOver], true, false, true),
        (CuttingOver, &[Moved, RollingBack], false, false, true),
        (Moved, &[RollingBack], true, true, true),
        (RollingBack, &[Copying], false, false, true),
    ] {
        let mut site = site_in(from);
        let before = site.cluster.fold.clone();
        let mut result_of = |command| {
            site.cluster.fold = before.clone();
            site.root(command).ok().map(|_| site.state())
        };
        for to in VmImportPhase::ALL {
            let is_accepted = result_of(set_phase(&before.state, VM, to)).is_some();
            assert_eq!(is_accepted, to == from || successors.contains(&to), "{from:?} to {to:?}");
        }
        let remove = |force| Command::from(VmImportCommand::Remove { vm: VM, force });
        let is_removed = [Command::VmDelete { vm: VM }, remove(false), remove(true)]
            .map(|command| result_of(command).is_some_and(|state| state.vm_imports.is_empty()));
        assert_eq!(is_removed, [deletes_vm, removes, removes_by_force], "{from:?}");
    }
}

#[test]
fn a_held_vm_neither_starts_nor_gets_other_content() {
    for phase in VmImportPhase::ALL {
        let mut site = site_in(phase);
        let before = site.cluster.fold.clone();
        let (name, note, from) = ("golden".to_owned(), String::new(), CloneSource::Vm(VM));
        let always = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        let settings = RunOnce { boot_order: None, cdroms: Some(vec!["/srv/rescue.iso".to_owned()]) };
        for command in [
            start(VM),
            Command::VmRunOnce { vm: VM, host: None, settings, preflight_failures: Vec::new() },
            Command::VmChange { vm: VM, change: always },
            snapshot(VM, "half"),
            StorageCommand::TemplateCreate { name, note, from, domain: None, seal: false }.into(),
            BackupCommand::Create { vm: VM, repository: "vault".to_owned(), schedule: None }.into(),
            StorageCommand::DiskOverwrite { disk: before.state.find_disk("mail").unwrap() }.into(),
        ] {
            site.cluster.fold = before.clone();
            let error = site.cluster.root(command.clone()).err().map(|it| it.to_string());
            assert_eq!(error.as_ref().is_some_and(|it| it.contains(HOLD)), phase != Moved, "{command:?}: {error:?}");
        }
    }
}

#[test]
fn a_held_vm_can_be_changed_resized_and_cloned_for_a_test_boot() {
    let mut site = site_in(Copying);
    let disk = site.state().find_disk("mail").unwrap();
    site.set_up(blank_disk("spool", MIB, NAS));
    site.set_up(change(VM, plug("spool", false)));
    site.set_up(change(VM, site::unplug()));
    site.set_up(StorageCommand::DiskResize { disk, bytes: 2 * MIB }.into());
    site.set_up(clone_vm("trial", CloneSource::Vm(VM), VmSpecChange::default()));
    site.set_up(start(site.cluster.vm("trial")));
}

#[test]
fn the_cutover_waits_for_jobs_and_the_rollback_for_the_guest() {
    let mut site = site_in(CuttingOver);
    let disk = site.state().find_disk("mail").unwrap();
    let job = site.cluster.root(StorageCommand::DiskResize { disk, bytes: 2 * MIB }.into()).unwrap().seq;
    assert!(site.cluster.root(set_phase(&site.state(), VM, Moved)).is_err());
    site.set_up(StorageCommand::JobCancel { job: statemachine::storage::JobId(job.0) }.into());
    enter(&mut site, &[Moved]);
    site.set_up(snapshot(VM, "moved"));
    let stopped = site.cluster.fold.clone();

    site.cluster.root(site::restore(&site, "mail", "moved")).unwrap();
    assert!(site.cluster.root(set_phase(&site.state(), VM, RollingBack)).is_err(), "a restore is in progress");
    // The start waits for that job, so the VM has no permit.
    site.cluster.root(start(VM)).unwrap();
    let roll_back = set_phase(&site.state(), VM, RollingBack);
    assert_rejected(&mut site, roll_back.clone(), "stop it first");

    site.cluster.fold = stopped;
    site.set_up(start(VM));
    site.cluster.root(Command::VmStop { vm: VM, mode: StopMode::PowerOff }).unwrap();
    assert_rejected(&mut site, roll_back.clone(), "stop it first");
    site.cluster.exit("mail", ExitReason::PoweredOff);
    site.set_up(roll_back);
    let restore = site::restore(&site, "mail", "moved");
    assert_rejected(&mut site, restore, HOLD);
}

#[test]
fn no_other_guest_opens_a_disk_of_a_held_vm_for_writing() {
    let mut site = site_in(Copying);
    let [web, db] = ["web", "db"].map(|name| site.cluster.vm(name));
    let disk = NewDisk {
        name: "quorum".to_owned(),
        bytes: Some(MIB),
        shareable: true,
        allocation: Some(Allocation::Preallocated),
        ..NewDisk::default()
    };
    site.set_up(StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }.into());
    [VM, web].into_iter().for_each(|vm| site.set_up(change(vm, plug("quorum", false))));
    assert_rejected(&mut site, start(web), "with VM mail");
    site.set_up(start(db));
    assert_rejected(&mut site, change(db, plug("quorum", false)), "with VM mail");
    enter(&mut site, &[CuttingOver, Moved]);
    site.set_up(start(web));
}

#[test]
fn schedules_skip_a_held_vm() {
    for (phase, is_due) in [(Copying, false), (Moved, true)] {
        let mut site = site_in(phase);
        let hourly = Some(SnapshotSchedule { every_minutes: 60, keep: 2 });
        site.cluster.root(StorageCommand::SnapshotSchedule { vm: VM, schedule: hourly }.into()).unwrap();
        let due = format!(
            "{:?}",
            statemachine::storage::background_tasks::pending_commands(&site.state(), site.cluster.clock_ms)
        );
        assert_eq!(due.contains("SnapshotCreate"), is_due, "{due}");
        set_schedule(&mut site, schedule(BackupTiming::Every { minutes: 60 }));
        assert_eq!(site.state().backup_schedules_of(VM).count(), usize::from(is_due));
        plan(&mut site);
    }
}

#[test]
fn a_site_restore_marks_the_progress_of_a_held_vm() {
    let unchanged: &dyn Fn(&mut State) = &|_| ();
    for phase in VmImportPhase::ALL {
        let site = site_in(phase);
        let before = site.state().vm_imports.get(&VM).unwrap().progress.clone();
        let prefix = if phase == Moved { "" } else { VmImportRecord::RESTORED_PREFIX };
        let restored = restore(&site.cluster, unchanged);
        assert_eq!(restored.vm_imports.get(&VM).unwrap().progress, format!("{prefix}{before}"));
    }
}

#[test]
fn a_site_restore_takes_the_newest_record_and_holds_a_vm_that_was_deleted() {
    let phase_after = |restored, later: &dyn Fn(&mut State)| {
        restore(&site_in(restored).cluster, later).vm_imports.get(&VM).map(|record| record.phase)
    };
    let set = |phase| move |state: &mut State| state.vm_imports.update(&VM, |record| record.phase = phase);
    let finish = |state: &mut State| _ = state.vm_imports.remove(&VM);
    let delete = |state: &mut State| _ = (state.vm_imports.remove(&VM), state.vms.remove(&VM));
    for phase in HELD {
        assert_eq!(phase_after(phase, &|_| ()), Some(phase));
    }
    assert_eq!(phase_after(Moved, &set(Copying)), Some(Copying));
    // Another `sync` would overwrite what the guest has written here.
    assert_eq!(phase_after(Copying, &set(Moved)), Some(Moved));
    assert_eq!(phase_after(Copying, &finish), None);
    assert_eq!(phase_after(Copying, &delete), Some(Copying));
    assert_eq!(phase_after(Moved, &delete), Some(RollingBack));
}
