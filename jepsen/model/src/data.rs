//! The contents of volumes and repositories. A volume holds a set of numbered writes, and a disk reads as the union of
//! its backing chain.

use std::collections::{BTreeMap, BTreeSet};

use statemachine::backup::BackupOutcome;
use statemachine::command::{BackupCommand, BackupReport, SavedDisk, SavedVm, StorageCommand, StorageReport};
use statemachine::storage::{DiskId, Outcome, Source, Task, VolumeId, exclusive_disks_of};
use statemachine::{Command, Seq, State, VmId};

pub(crate) type Writes = BTreeSet<u64>;

#[derive(Clone)]
pub(crate) struct Backup {
    pub id: String,
    pub repository: String,
    pub vm: VmId,
    pub saved: SavedVm,
    contents: BTreeMap<DiskId, Writes>,
}

#[derive(Default, Clone)]
pub(crate) struct StoredData {
    volumes: BTreeMap<VolumeId, Writes>,
    last_write: u64,
    pub backups: Vec<Backup>,
}

impl StoredData {
    /// Writes to each exclusive disk of a VM.
    pub(crate) fn write(&mut self, state: &State, vm: VmId) {
        let disks = state.vms.get(&vm).into_iter().flat_map(|it| exclusive_disks_of(&it.spec));
        for top in disks.filter_map(|disk| state.disks.get(&disk)?.top) {
            self.last_write += 1;
            self.volumes.entry(top).or_default().insert(self.last_write);
        }
    }

    pub(crate) fn read(&self, state: &State, top: VolumeId) -> Writes {
        state.backing_chain(top).into_iter().flatten().flat_map(|(volume, _)| self.writes_of_volume(volume)).collect()
    }

    fn writes_of_volume(&self, volume: VolumeId) -> Writes {
        self.volumes.get(&volume).cloned().unwrap_or_default()
    }

    /// Does the work whose success `command` reports.
    pub(crate) fn apply(&mut self, state: &State, command: &Command) {
        if let Command::Storage(command) = command
            && let StorageCommand::Report { report, .. } = &**command
            && let StorageReport::Ended { attempt_id, outcome: Outcome::Done { .. } } = report
        {
            state.attempts.get(attempt_id).iter().flat_map(|it| &it.tasks).for_each(|task| self.run_task(state, task));
        }
        if let Command::Backup(command) = command
            && let BackupCommand::Report { task, report, .. } = &**command
            && let BackupReport::Ended(BackupOutcome::Stored(stored)) = report
        {
            self.backups.extend(self.back_up(state, *task, &stored.id));
        }
    }

    fn run_task(&mut self, state: &State, task: &Task) {
        let (volume, writes) = match task {
            Task::Fill { volume, source: Source::Copy(from) } => (volume, self.read(state, *from)),
            Task::Fill { volume, source: Source::Backup(from) } => {
                let backup = self.backups.iter().find(|it| it.id == from.backup);
                (volume, backup.and_then(|it| it.contents.get(&from.disk)).cloned().unwrap_or_default())
            }
            Task::CopyLayer { from, to } => (to, self.writes_of_volume(*from)),
            Task::Commit { child, parent } => {
                (parent, &self.writes_of_volume(*parent) | &self.writes_of_volume(*child))
            }
            Task::Delete(volume) => (volume, Writes::new()),
            _ => return,
        };
        self.volumes.insert(*volume, writes);
    }

    fn back_up(&self, state: &State, task: Seq, id: &str) -> Option<Backup> {
        let backup_task = state.backup_tasks.get(&task)?;
        let vm = backup_task.work.vm()?;
        let (stored_vm, (_, checkpoint)) = (state.vms.get(&vm)?, state.checkpoint_of(task, vm)?);
        let disks = checkpoint.volumes.iter().map(|(id, volume)| {
            let (disk, chain) = (state.disks.get(id)?, state.backing_chain(*volume)?);
            let (bytes, allocation) = (chain.first()?.1.bytes, chain.last()?.1.allocation);
            Some((
                *id,
                SavedDisk {
                    name: Some(disk.name.clone()),
                    bytes,
                    wipe: disk.wipe,
                    allocation,
                    settings: state.settings_of_disk(*id),
                },
            ))
        });
        let saved = SavedVm {
            cluster: state.clusters.get(&stored_vm.cluster)?.name.clone(),
            run_strategy: stored_vm.run_strategy,
            spec: (*checkpoint.spec).clone(),
            metadata: state.vm_metadata.get(&vm).cloned().unwrap_or_default(),
            scheduling: state.vm_scheduling.get(&vm).cloned().unwrap_or_default(),
            disks: disks.collect::<Option<_>>()?,
            replica: Default::default(),
        };
        let contents = checkpoint.volumes.iter().map(|(disk, volume)| (*disk, self.read(state, *volume))).collect();
        Some(Backup { id: id.to_owned(), repository: backup_task.repository.clone(), vm, saved, contents })
    }
}
