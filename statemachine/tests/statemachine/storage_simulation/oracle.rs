//! The expected contents of each disk and snapshot, derived from the events that users see. The oracle does not model
//! layers. Each VM has one disk.

use std::collections::{BTreeMap, BTreeSet};

use statemachine::command::{CloneSource, Command, DiskOrigin, StorageCommand};
use statemachine::state::VmSpec;
use statemachine::storage::{DiskId, JobId, SnapshotId, disks_of};
use statemachine::{Event, State, invariants};

use super::Checked;
use super::medium::{Content, Medium};

#[derive(Default)]
pub(crate) struct Oracle {
    pub disks: BTreeMap<DiskId, Content>,
    snapshots: BTreeMap<SnapshotId, Content>,
    /// Pending copies. Each must equal its source at some moment after it was ordered.
    unmade: BTreeMap<DiskId, (Option<DiskId>, Vec<Content>)>,
    jobs: BTreeSet<JobId>,
}

pub(crate) fn disk_of(spec: &VmSpec) -> DiskId {
    disks_of(spec).next().expect("one disk")
}

impl Oracle {
    pub(crate) fn wrote(&mut self, disk: DiskId, blocks: &Content) {
        self.disks.entry(disk).or_default().extend(blocks);
        for (_, moments) in self.unmade.values_mut().filter(|(original, _)| *original == Some(disk)) {
            moments.push(self.disks[&disk].clone());
        }
    }

    fn original(&self, state: &State, command: &Command) -> Option<(Option<DiskId>, Vec<Content>)> {
        let Command::Storage(command) = command else { return None };
        if let StorageCommand::DiskCreate { from: DiskOrigin::Snapshot { snapshot, .. }, .. } = **command {
            return Some((None, vec![self.snapshots[&snapshot].clone()]));
        }
        let (StorageCommand::VmClone { from, .. } | StorageCommand::TemplateCreate { from, .. }) = **command else {
            return None;
        };
        let disk = match from {
            CloneSource::Snapshot(_, snapshot) => return Some((None, vec![self.snapshots[&snapshot].clone()])),
            CloneSource::Vm(vm) => disk_of(&state.vms.get(&vm)?.spec),
            CloneSource::Template(template) => disk_of(&state.templates.get(&template)?.spec),
        };
        Some((Some(disk), vec![self.disks[&disk].clone()]))
    }

    pub(crate) fn observe(&mut self, state: &State, medium: &Medium, command: &Command, event: &Event) -> Checked {
        match event {
            Event::DiskDefined(e) if !self.disks.contains_key(&e.disk) => match e.definition.top {
                None => {
                    drop(self.unmade.insert(e.disk, self.original(state, command).unwrap_or((None, vec![[].into()]))))
                }
                Some(top) => {
                    let (_, moments) = self.unmade.remove(&e.disk).unwrap_or_default();
                    let made = medium.read(state, top).filter(|made| moments.contains(made));
                    self.disks.insert(e.disk, made.ok_or(format!("{} is no copy of its original", e.definition.name))?);
                }
            },
            Event::SnapshotDefined(e) => {
                self.snapshots.entry(e.snapshot).or_insert_with(|| self.disks[&disk_of(&e.definition.spec)].clone());
            }
            Event::SnapshotRestored(e)
                if state.snapshots.get(&(e.vm, e.snapshot)).is_some_and(|it| it.volumes.is_empty()) => {}
            Event::SnapshotRestored(e) => {
                let disk = disk_of(&state.vms.get(&e.vm).expect("just restored").spec);
                self.disks.insert(disk, self.snapshots[&e.snapshot].clone());
            }
            Event::JobOrdered(e) => drop(self.jobs.insert(e.job)),
            Event::JobEnded(e) => {
                let has_cause = |why: &String| {
                    ["cancelled", "guest stopped", "an I/O error", "was aborted", "interrupted the copy"]
                        .iter()
                        .any(|it| why.contains(it))
                };
                if !self.jobs.remove(&e.job) || !e.failure.as_ref().is_none_or(has_cause) {
                    return Err(format!("a job ended twice, or failed without a cause: {e:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn check(&self, state: &State, medium: &Medium) -> Checked {
        let disks = state.disks.iter().filter_map(|(id, disk)| Some((&disk.name, *id, disk.top?, &self.disks[id])));
        let snapshots = state.snapshots.iter().flat_map(|((_, id), snapshot)| {
            snapshot.volumes.iter().map(|(disk, volume)| (&snapshot.name, *disk, *volume, &self.snapshots[id]))
        });
        for (name, disk, top, expected) in disks.chain(snapshots) {
            let read = medium.read(state, top);
            if read.as_ref() != Some(expected) {
                return Err(format!("{name} reads {read:?}, and not {expected:?}"));
            }
            if state.job_of_disk(disk).is_none() && !medium.opens(state, top) {
                return Err(format!("a header of {name} names another parent than the log"));
            }
        }
        let mut taken = BTreeSet::new();
        if let Some(twice) = state.attempts.values().find(|it| !it.fenced && !taken.insert(it.job)) {
            return Err(format!("two hosts are at job {}, and neither is fenced", twice.job));
        }
        if !self.jobs.iter().eq(state.jobs.iter().map(|(id, _)| id)) {
            return Err("a job is gone without an end".to_owned());
        }
        invariants::check(state).first().map_or(Ok(()), |broken| Err(broken.to_string()))
    }
}
