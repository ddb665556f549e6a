//! Samples of backup commands and events.

use statemachine::Event;
use statemachine::backup::*;
use statemachine::command::{
    BackupCommand, BackupReport, DrillReport, ObjectRestoreParams, RestoreParams, RestoreTarget, SavedDisk,
    SavedObject, SavedVm, SiteBackupCommand, StandbyCommand,
};
use statemachine::event::*;
use statemachine::ids::{DiskId, HostId, Seq, SiteId, VmId, VolumeId};
use statemachine::state::{RunStrategy, Sealed};
use statemachine::storage::{Allocation, BackupSource, DiskContent};

pub(crate) fn repository(path: &str) -> Repository {
    Repository {
        location: RepositoryLocation::Directory { path: path.to_owned() },
        key: Sealed(vec![1]),
        secret_access_key: None,
        key_confirmed: true,
        runs_maintenance: true,
        stores_site_backup: true,
    }
}

pub(crate) fn schedule(timing: BackupTiming) -> BackupSchedule {
    BackupSchedule {
        repository: "vault".to_owned(),
        all: true,
        vms: [].into(),
        tags: [].into(),
        excluded: [].into(),
        timing,
        zone: "UTC".to_owned(),
        keep: BackupRetention { daily: 7, ..BackupRetention::default() },
        rpo_minutes: timing.default_rpo_minutes(),
        since_ms: 0,
        drill: None,
    }
}

pub(crate) fn copying_from(source: &str) -> RepositorySettings {
    let keep = BackupRetention { last: 2, ..BackupRetention::default() };
    let copy = Some(CopyJob { source: source.to_owned(), keep, zone: "UTC".to_owned() });
    RepositorySettings { copy, ..RepositorySettings::default() }
}

pub(crate) fn stored(number: u64) -> StoredBackup {
    StoredBackup { id: format!("{number:064x}"), read_bytes: 2, added_bytes: 1, full_read_reason: None }
}

pub(crate) fn commands(host: HostId, vm: VmId) -> Vec<BackupCommand> {
    let (name, task) = (|| "vault".to_owned(), Seq(1));
    let saved = SavedVm {
        cluster: name(),
        run_strategy: RunStrategy::Manual,
        spec: Default::default(),
        metadata: Default::default(),
        scheduling: Default::default(),
        disks: [].into(),
        replica: Default::default(),
    };
    let target = RestoreTarget::Disks { vm, devices: Vec::new() };
    let order = Box::new(RestoreParams { repository: name(), backup: name(), vm: saved, target });
    let report = DrillReport::Ended { failure: None, has_screenshot: true };
    let (id, disk) = (DiskId(vm.0), SavedDisk { bytes: 1, allocation: Allocation::Sparse, ..SavedDisk::default() });
    let saved = SavedObject::Disk { id, content: DiskContent::Iso, shareable: false, disk };
    let of_object = ObjectRestoreParams { repository: name(), backup: name(), saved, name: None, domain: None };
    vec![
        BackupCommand::Site(SiteBackupCommand::Request),
        BackupCommand::Site(SiteBackupCommand::Report { repository: name(), head: task, error: None }),
        BackupCommand::Site(SiteBackupCommand::Resume),
        BackupCommand::Standby(StandbyCommand::Enable {
            vms: [(vm, Default::default())].into(),
            change: Default::default(),
        }),
        BackupCommand::Standby(StandbyCommand::Failover { vms: [vm].into(), source_is_off: true }),
        BackupCommand::Standby(StandbyCommand::Unblock),
        BackupCommand::Standby(StandbyCommand::Observe { vm, claims: Default::default() }),
        BackupCommand::Standby(StandbyCommand::Checked { repository: name(), boots: None, error: None }),
        BackupCommand::RepositoryAdd { name: name(), definition: repository("/backup") },
        BackupCommand::RepositoryChange { name: name(), change: Default::default() },
        BackupCommand::RepositoryRemove { name: name() },
        BackupCommand::ScheduleSet { name: name(), definition: schedule(BackupTiming::Every { minutes: 60 }) },
        BackupCommand::ScheduleRemove { name: name() },
        BackupCommand::Create { vm, repository: name(), schedule: None },
        BackupCommand::Maintain {
            repository: name(),
            maintenance: Maintenance { verify: None, expire: true, prune: true },
        },
        BackupCommand::Delete { repository: name(), backup: name() },
        BackupCommand::Restore(order.clone()),
        BackupCommand::TaskAdvance { task },
        BackupCommand::TaskCancel { task },
        BackupCommand::Report { host, task, attempt_id: task, report: BackupReport::ReadComplete },
        BackupCommand::RestoreLive(order),
        BackupCommand::RestoreResume { vm },
        BackupCommand::DrillCreate { vm, repository: None, backup: None, check: DrillCheck::default() },
        BackupCommand::DrillAdvance { vm },
        BackupCommand::DrillCancel { vm },
        BackupCommand::DrillDismiss { vm },
        BackupCommand::DrillReport { host, vm, drill: task, report },
        BackupCommand::RepositoryConfigure { name: name(), settings: Default::default() },
        BackupCommand::RepositoryKeyReplace { name: name(), key: Sealed(vec![2]) },
        BackupCommand::CreateFull { vm, repository: name() },
        BackupCommand::Annotate { repository: name(), backup: name(), note: None, is_protected: Some(true) },
        BackupCommand::VerifyOrSalvage { repository: name(), backup: name(), salvage: false },
        BackupCommand::CopyReport { host, task, attempt_id: task, backups: 1, error: None },
        BackupCommand::ObjectCreate { object: BackupObject::Disk(id), repository: name(), schedule: None },
        BackupCommand::ObjectRestore(Box::new(of_object)),
        BackupCommand::GroupCreate { vms: [vm].into(), repository: name(), schedule: None, full: false },
        BackupCommand::GroupAdvance { group: task, vm },
        BackupCommand::GroupReport { host, attempt_id: task, stage: BackupGroupStage::Held },
        BackupCommand::GroupScheduleSet { name: name(), definition: schedule(BackupTiming::Every { minutes: 60 }) },
        BackupCommand::DiskInclude { vm, device: "root".to_owned(), is_included: false },
    ]
}

pub(crate) fn events(vm: VmId) -> Vec<Event> {
    let (name, task) = (|| "vault".to_owned(), Seq(7));
    let work = BackupWork::Backup { vm, vm_name: "web".to_owned(), schedule: Some("nightly".to_owned()) };
    let definition = BackupTask { repository: name(), work, requested_ms: 9, phase: BackupPhase::Waiting };
    let result = MaintenanceResult { expired_backups: 3, stored_bytes: Some(4), ..MaintenanceResult::default() };
    let source = BackupSource { repository: name(), backup: stored(1).id, disk: DiskId(vm.0) };
    let check = DrillCheck { console_text: Some("login:".to_owned()), timeout_s: 60 };
    let drill = Drill {
        id: task,
        repository: name(),
        backup: stored(1).id,
        check,
        ordered_ms: 9,
        reader_host: HostId(1),
        temporary_vm: None,
        has_ended: false,
    };
    let passed = DrillResult {
        id: task,
        repository: name(),
        backup: stored(1).id,
        ordered_ms: 9,
        duration_ms: 8,
        failure: None,
        screenshot_host: Some(HostId(1)),
    };
    let (site, point) =
        (SiteId::default(), RecoveryPoint { backup: stored(1).id, claim_number: 2, at_ms: 9, was_running: true });
    let replica = Box::new(Replica {
        name: "web".to_owned(),
        settings: StandbySettings {
            repository: name(),
            cluster: None,
            domain: None,
            networks: [].into(),
            rpo_minutes: 30,
        },
        role: ReplicaRole::Standby,
        claim: Claim { number: 2, site, handover: None },
        is_claim_published: true,
        has_replication_ended: false,
        was_log_recovered: false,
        applied: Some(point.clone()),
        update: None,
        error: None,
    });
    let (object, image) = (BackupObject::Disk(DiskId(vm.0)), || "setup.iso".to_owned());
    let work = BackupWork::ObjectBackup { name: image(), schedule: None };
    let of_object = BackupTask { work, phase: BackupPhase::Queued { interruptions: 0 }, ..definition.clone() };
    let member = BackupGroupMember { vm, task: Some(task), attempt: Some(Seq(8)), stage: BackupGroupStage::Ready };
    let group = BackupGroup {
        repository: name(),
        schedule: None,
        full: true,
        members: vec![member],
        consistency_point_ms: None,
    };
    vec![
        RepositoryDefined { name: name(), definition: repository("/backup") }.into(),
        RepositoryRemoved { name: name() }.into(),
        BackupScheduleDefined { name: name(), definition: schedule(BackupTiming::Daily { hour: 2, minute: 30 }) }
            .into(),
        BackupScheduleRemoved { name: name() }.into(),
        BackupTaskOrdered { task, definition }.into(),
        BackupTaskAdvanced { task, phase: BackupPhase::Queued { interruptions: 1 } }.into(),
        BackupCompleted { task, repository: name(), vm, backup: stored(1) }.into(),
        BackupFailed { task, repository: name(), vm: Some(vm), why: "full".to_owned() }.into(),
        RepositoryMaintained { task, repository: name(), result }.into(),
        BackupDeleted { repository: name(), backup: stored(1).id }.into(),
        BackupVolumeDefined { volume: VolumeId(vm.0), source }.into(),
        DrillOrdered { vm, definition: drill }.into(),
        DrillStarted { vm, guest: vm }.into(),
        DrillPassed { vm, result: passed.clone() }.into(),
        DrillFailed { vm, result: DrillResult { failure: Some("timeout".to_owned()), ..passed } }.into(),
        DrillDismissed { vm }.into(),
        SiteBackupChanged { repository: name(), status: SiteBackup { stored_seq: task, ..Default::default() } }.into(),
        SiteRestored { site, seq: task, at_ms: 9 }.into(),
        SiteResumed { site }.into(),
        ReplicaChanged { vm, replica }.into(),
        ReplicaRemoved { vm }.into(),
        ClaimsChecked { repository: name(), check: ClaimCheck::default() }.into(),
        VmFailedOver { vm, repository: name(), kind: FailoverKind::Planned, point: Some(point) }.into(),
        DiskRecreated { disk: DiskId(vm.0) }.into(),
        statemachine::event::DiskOverwriteBegan { disk: DiskId(vm.0) }.into(),
        RepositoryConfigured { name: name(), settings: copying_from("local") }.into(),
        BackupTaskOptionSet { task, option: BackupTaskOption::VerifyBackup { backup: stored(1).id } }.into(),
        BackupAnnotated { repository: name(), backup: stored(1).id, note: Some(name()), protected: Some(true) }.into(),
        BackupsCopied { repository: name(), backups: 2, error: None }.into(),
        FailoverPointRecorded {
            vm,
            repository: name(),
            point: FailoverPoint {
                vm,
                claim_number: 9,
                site: Default::default(),
                backup: stored(1).id,
                backup_claim_number: 1,
            },
        }
        .into(),
        RepositoryReadabilityChanged { repository: name(), is_readable: false }.into(),
        ObjectBackupOrdered { task, object, definition: of_object }.into(),
        ObjectBackupCompleted { task, repository: name(), object, name: image(), backup: stored(1), is_current: true }
            .into(),
        ObjectBackupFailed { task, repository: name(), object, name: image(), why: "full".to_owned() }.into(),
        BackupGroupOrdered { group: task, definition: group }.into(),
        BackupGroupAdvanced { group: task, member }.into(),
        BackupGroupHeld { group: task, at_ms: 9 }.into(),
        BackupScheduleGroupingChanged { name: name(), is_group: true }.into(),
    ]
}
