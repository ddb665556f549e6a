//! Describes the backup of a checkpoint, a template or a disk to the worker.

use std::sync::Arc;

use backup_protocol::{
    BackupKind, BackupOrder, CLUSTER_KEY, DiskInput, ENCRYPTED_KEY, GroupLabel, InputLayer, KIND_KEY, Label, Manifest,
    ManifestDisk, OBJECT_KEY, PROJECT_KEY, PROVENANCE_KEY, Provenance, Slice, TIMELINE_KEY, WAS_DOWN_KEY,
};
use hostd_api::backup::global_id;
use hostd_node::guest_documents;
use statemachine::backup::{BackupObject, BackupTaskOption, Repository};
use statemachine::command::{SavedDisk, SavedObject, SavedReplica, SavedVm};
use statemachine::state::{DiskFormat, VmSpec};
use statemachine::storage::{Consistency, DiskId, Snapshot, VolumeId};
use statemachine::{Seq, State, VmId};
use storage::volumes::{Layer, Volumes};
use storage::{Error, PathContext, Result};

use super::retention;
use crate::storage::Storage;

const DAY_MS: u64 = 86_400_000;
const SECTOR_BYTES: u64 = 512;

pub(super) fn for_vm(
    storage: &Storage,
    state: &State,
    task: Seq,
    vm: VmId,
    repository: &str,
    schedule: Option<String>,
) -> Result<BackupOrder> {
    let (_, checkpoint) = state.checkpoint_of(task, vm).ok_or(Error::Interrupted)?;
    let last_backup = state.protection(vm, repository).and_then(|protection| protection.last.as_ref());
    let last_backup = last_backup.filter(|_| state.backup_task_options.get(&task) != Some(&BackupTaskOption::FullRead));
    let previous_checkpoint = last_backup.and_then(|last_backup| state.snapshots.get(&(vm, last_backup.checkpoint)));
    let mut saved = saved_vm(state, vm, checkpoint).ok_or(Error::Interrupted)?;
    decrypt_documents(storage, &mut saved.spec)?;
    let (mut disks, mut sources) = (Vec::new(), Vec::new());
    for (disk, top) in &checkpoint.volumes {
        let name = state.disks.get(disk).map_or_else(|| disk.to_string(), |disk| disk.name.clone());
        disks.push(ManifestDisk { id: disk.to_string(), name, size_bytes: saved.disks[disk].bytes });
        let chain = input_chain(&storage.volumes, state, *top)?;
        sources.push(DiskInput { chain, changed_layers: changed_layers(state, *disk, *top, previous_checkpoint) });
    }
    let consistency = match checkpoint.consistency {
        Consistency::Stopped => "stopped",
        Consistency::Frozen => "frozen",
        Consistency::Crash => "crash",
    };
    let recheck = last_backup
        .filter(|_| schedule.is_some())
        .and_then(|last_backup| daily_recheck(last_backup.at_ms, checkpoint.at_ms));
    let group = state.backup_group_of(task).filter(|(_, group)| group.consistency_point_ms == Some(checkpoint.at_ms));
    let provenance = retention::provenance(state, task, schedule.as_deref()).map(|it| Provenance {
        failover_claim: saved.replica.claim,
        is_standby: is_standby(state, vm),
        group: group.map(|(id, group)| GroupLabel { id: id.0, size: group.members.len() as u32 }),
        ..it
    });
    let label = Label {
        site: site_id(state),
        vm_id: vm.to_string(),
        vm_name: state.vms.get(&vm).ok_or(Error::Interrupted)?.name.clone(),
        at_ms: checkpoint.at_ms,
        consistency: consistency.to_owned(),
        schedule,
    };
    let mut definition = serde_json::to_value(saved).map_err(|error| Error::Rejected(error.to_string()))?;
    definition[CLUSTER_KEY] = state.vms.get(&vm).map(|it| global_id(state, it.cluster.0)).into();
    definition[PROJECT_KEY] = state.project_of_vm(vm).map(|it| global_id(state, it.0)).into();
    if checkpoint.volumes.values().any(|top| state.has_encrypted_layer(*top)) {
        definition[ENCRYPTED_KEY] = true.into();
    }
    if checkpoint.consistency == Consistency::Crash && state.has_been_down_since(task, vm) {
        definition[WAS_DOWN_KEY] = true.into();
    }
    if let Some(history) = state.timelines.values().next_back() {
        definition[TIMELINE_KEY] = history.to_string().into();
    }
    if let Some(provenance) = provenance {
        definition[PROVENANCE_KEY] = serde_json::json!(provenance);
    }
    Ok(BackupOrder {
        manifest: Manifest { label, disks, definition },
        sources,
        parent: last_backup.map(|it| it.id.clone()),
        recheck,
    })
}

/// Reads all data, because no checkpoint identifies the changes. No guest writes to the object meanwhile.
pub(super) fn for_object(
    storage: &Storage,
    state: &State,
    task: Seq,
    object: BackupObject,
    schedule: Option<String>,
) -> Result<BackupOrder> {
    let mut saved = state.saved_object(object).ok_or(Error::Interrupted)?;
    if let SavedObject::Template { definition, .. } = &mut saved {
        decrypt_documents(storage, Arc::make_mut(&mut definition.spec))?;
    }
    let (mut disks, mut sources) = (Vec::new(), Vec::new());
    for (id, disk) in saved.disks() {
        let top = state.disks.get(&id).and_then(|it| it.top).ok_or(Error::Interrupted)?;
        let name = disk.name.clone().unwrap_or_default();
        disks.push(ManifestDisk { id: id.to_string(), name, size_bytes: disk.bytes });
        sources.push(DiskInput { chain: input_chain(&storage.volumes, state, top)?, changed_layers: None });
    }
    let kind = match object {
        BackupObject::Disk(_) => BackupKind::Disk,
        BackupObject::Template(_) => BackupKind::Template,
    };
    let owner = object.to_owned_object(state).and_then(|it| state.owner_of(&it));
    let mut definition = serde_json::json!({});
    definition[KIND_KEY] = serde_json::json!(kind);
    definition[OBJECT_KEY] = serde_json::to_value(&saved).map_err(|error| Error::Rejected(error.to_string()))?;
    definition[PROJECT_KEY] = owner.map(|it| global_id(state, it.0)).into();
    if saved.disks().iter().filter_map(|(id, _)| state.disks.get(id)?.top).any(|top| state.has_encrypted_layer(top)) {
        definition[ENCRYPTED_KEY] = true.into();
    }
    // The object can change between two attempts that both store a backup, so the seq of the task would not order them.
    let attempt = state.backup_tasks.get(&task).and_then(|it| it.attempt()).ok_or(Error::Interrupted)?.attempt_id;
    definition[PROVENANCE_KEY] = serde_json::json!(retention::provenance(state, attempt, schedule.as_deref()));
    let label = Label {
        site: site_id(state),
        vm_id: object.to_string(),
        vm_name: object.name(state).ok_or(Error::Interrupted)?,
        at_ms: state.backup_tasks.get(&task).ok_or(Error::Interrupted)?.requested_ms,
        consistency: "stopped".to_owned(),
        schedule,
    };
    Ok(BackupOrder { manifest: Manifest { label, disks, definition }, sources, parent: None, recheck: None })
}

/// The repository encrypts the definition with its own key, which a site that restores it has.
fn decrypt_documents(storage: &Storage, spec: &mut VmSpec) -> Result {
    if spec.has_sealed_documents() {
        let (cluster, sealed) = (storage.log.cluster.clone(), spec.clone());
        let opened =
            storage.log.block_on(async move { guest_documents::decrypted_spec_for_backup(&*cluster, sealed).await })?;
        *spec =
            opened.map_err(|why| if storage.log.is_current() { Error::Rejected(why) } else { Error::Interrupted })?;
    }
    Ok(())
}

fn input_chain(volumes: &Volumes, state: &State, top: VolumeId) -> Result<Vec<InputLayer>> {
    let layer = |Layer { path, format }| InputLayer { path, qcow2: format == DiskFormat::Qcow2 };
    let chain: Vec<_> = volumes.chain(state, top)?.into_iter().map(layer).collect();
    check_raw_sizes(state, top, &chain)?;
    Ok(chain)
}

fn is_standby(state: &State, vm: VmId) -> bool {
    state.replicas.get(&vm).is_some_and(|it| it.is_standby_side())
}

/// The first backup of a day compares that day's slice of the unchanged parts with the disk.
fn daily_recheck(last_ms: u64, now_ms: u64) -> Option<Slice> {
    let ([last_day, day], count) = ([last_ms, now_ms].map(|ms| (ms / DAY_MS) as u32), Repository::VERIFY_SLICES);
    // The order shifts with each round, or a backup on every second day would never check half of the slices.
    (day != last_day).then_some(Slice { index: (day + day / count) % count, count })
}

/// qemu-img reports the missing end of a truncated base image as zeros, which would be stored as a good backup.
fn check_raw_sizes(state: &State, top: VolumeId, chain: &[InputLayer]) -> Result {
    for ((_, volume), layer) in
        state.backing_chain(top).into_iter().flatten().zip(chain).filter(|(_, layer)| !layer.qcow2)
    {
        let file = layer.path.metadata().io_context("read", &layer.path)?;
        if file.is_file() && file.len().next_multiple_of(SECTOR_BYTES) < volume.bytes {
            let disk = state.disks.get(&volume.disk).map_or("", |disk| &disk.name);
            let (path, length, expected) = (layer.path.display(), file.len(), volume.bytes);
            return Err(Error::Rejected(format!(
                "disk {disk} is damaged: {path} has {length} of its {expected} bytes; restore it from an earlier backup"
            )));
        }
    }
    Ok(())
}

pub(super) fn site_id(state: &State) -> String {
    state.site.as_ref().map(|site| site.id.to_string()).unwrap_or_default()
}

/// The layers above the previous checkpoint. `None` if the disk does not descend from it, as after a restore, and
/// for UEFI variables, of which each checkpoint has a copy.
fn changed_layers(state: &State, disk: DiskId, top: VolumeId, previous: Option<&Snapshot>) -> Option<usize> {
    let base = previous?.volumes.get(&disk)?;
    state.backing_chain(top)?.iter().position(|(volume, _)| volume == base)
}

fn saved_vm(state: &State, id: VmId, checkpoint: &Snapshot) -> Option<SavedVm> {
    let (vm, mut spec) = (state.vms.get(&id)?, VmSpec::clone(&checkpoint.spec));
    (spec.smbios.uuid, spec.smbios.serial) = (Some(spec.smbios.effective_uuid(id)), spec.smbios.effective_serial(id));
    spec.nics.iter_mut().for_each(|nic| nic.mac = Some(nic.effective_mac(id)));
    // The setting may have changed while the checkpoint was created.
    for disk in spec.disks.iter_mut().filter(|disk| !disk.read_only && !disk.shareable) {
        disk.no_backup = DiskId::from_path(&disk.path).is_none_or(|it| !checkpoint.volumes.contains_key(&it));
    }
    let disk = |(disk, top): (&DiskId, &VolumeId)| {
        let (volume, allocation) = (state.volumes.get(top)?, state.backing_chain(*top)?.last()?.1.allocation);
        let name = state.disks.get(disk).map(|it| it.name.clone());
        Some((
            *disk,
            SavedDisk {
                name,
                bytes: volume.bytes,
                wipe: volume.wipe,
                allocation,
                settings: state.settings_of_disk(*disk),
            },
        ))
    };
    let replica = state.replicas.get(&id).filter(|it| !it.is_standby_side());
    let replica = replica.map(|it| SavedReplica { claim: it.claim.number, networks: it.settings.networks.clone() });
    Some(SavedVm {
        replica: replica.unwrap_or_default(),
        cluster: state.clusters.get(&vm.cluster)?.name.clone(),
        run_strategy: vm.run_strategy,
        spec,
        metadata: state.vm_metadata.get(&id).cloned().unwrap_or_default(),
        scheduling: state.vm_scheduling.get(&id).cloned().unwrap_or_default(),
        disks: checkpoint.volumes.iter().map(disk).collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_schedule_up_to_two_weeks_rechecks_all_slices() {
        for days in 1..=14 {
            let slices = (1..=90).filter_map(|run| super::daily_recheck(0, (20_000 + run * days) * 86_400_000));
            assert_eq!(
                slices.map(|it| it.index).collect::<std::collections::BTreeSet<_>>().len(),
                30,
                "every {days} days"
            );
        }
    }
}
