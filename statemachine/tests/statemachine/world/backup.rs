//! Samples of backup commands and events.

use statemachine::Event;
use statemachine::backup::*;
use statemachine::command::{BackupCommand, BackupReport, RestoreOrder, RestoreTarget, SavedVm};
use statemachine::event::*;
use statemachine::ids::{HostId, Seq, VmId};
use statemachine::state::{RunStrategy, Sealed};

pub fn repository(path: &str) -> Repository {
    Repository {
        location: RepositoryLocation::Directory { path: path.to_owned() },
        key: Sealed(vec![1]),
        secret_access_key: None,
        key_confirmed: true,
        maintenance: true,
    }
}

pub fn schedule(timing: BackupTiming) -> BackupSchedule {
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
    }
}

pub fn stored(number: u64) -> StoredBackup {
    StoredBackup { id: format!("{number:064x}"), read_bytes: 2, added_bytes: 1, full_read_reason: None }
}

pub fn commands(host: HostId, vm: VmId) -> Vec<BackupCommand> {
    let (name, task) = (|| "vault".to_owned(), Seq(1));
    let saved = SavedVm {
        cluster: name(),
        run_strategy: RunStrategy::Manual,
        spec: Default::default(),
        metadata: Default::default(),
        scheduling: Default::default(),
        disks: [].into(),
    };
    let target = RestoreTarget::Disks { vm, devices: Vec::new() };
    vec![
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
        BackupCommand::Restore(Box::new(RestoreOrder { repository: name(), backup: name(), vm: saved, target })),
        BackupCommand::TaskAdvance { task },
        BackupCommand::TaskCancel { task },
        BackupCommand::Report { host, task, token: task, report: BackupReport::ReadComplete },
    ]
}

pub fn events(vm: VmId) -> Vec<Event> {
    let (name, task) = (|| "vault".to_owned(), Seq(7));
    let work = BackupWork::Backup { vm, vm_name: "web".to_owned(), schedule: Some("nightly".to_owned()) };
    let definition = BackupTask { repository: name(), work, ordered_ms: 9, phase: BackupPhase::Waiting };
    let result = MaintenanceResult { expired_backups: 3, stored_bytes: Some(4), ..MaintenanceResult::default() };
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
    ]
}
