//! Applies the events of clusters and VM metadata, and tracks the times of VMs and the clusters of disks.

use super::BatchPosition;
use crate::event;
use crate::ids::{DiskId, VmId};
use crate::project::OwnedObject;
use crate::quota::Quota;
use crate::state::{ClusterSettings, EntryOwner, INVENTORY_LEVEL, Scope, State, VmSpec, VmTimes};
use crate::storage::{DiskContent, DiskOwner, disks_of, exclusive_disks_of};

pub(super) fn cluster_changed(state: &mut State, e: &event::ClusterChanged) {
    state.clusters.update(&e.cluster, |cluster| cluster.name = e.name.clone());
    match e.settings == ClusterSettings::default() {
        true => drop(state.cluster_settings.remove(&e.cluster)),
        false => state.cluster_settings.insert(e.cluster, e.settings.clone()),
    }
}

pub(super) fn external_event_recorded(state: &mut State, e: &event::ExternalEventRecorded, at: BatchPosition) {
    let (Some(id), ids) = (e.custom_id, &mut state.external_event_ids) else { return };
    if ids.len() >= crate::command::ExternalEvent::MAX_DEDUP_IDS
        && let Some(oldest) = ids.iter().min_by_key(|(_, seq)| **seq).map(|(key, _)| key.clone())
    {
        ids.remove(&oldest);
    }
    ids.insert((e.origin.clone(), id), at.seq);
}

pub(super) fn cluster_removed(state: &mut State, e: &event::ClusterRemoved) {
    state.clusters.remove(&e.cluster);
    state.remove_owned_by(EntryOwner::Cluster(&e.cluster));
    state.retain_roles(|_, scope| scope != Scope::Cluster(e.cluster));
}

pub(super) fn data_center_removed(state: &mut State, e: &event::DataCenterRemoved) {
    state.data_centers.remove(&e.data_center);
    state.remove_owned_by(EntryOwner::DataCenter(&e.data_center));
    state.retain_roles(|_, scope| scope != Scope::DataCenter(e.data_center));
}

pub(super) fn quota_changed(state: &mut State, e: &event::QuotaChanged) {
    match e.quota == Quota::default() {
        true => drop(state.quotas.remove(&e.cluster)),
        false => state.quotas.insert(e.cluster, e.quota),
    }
}

pub(super) fn host_moved(state: &mut State, e: &event::HostClusterChanged) {
    state.hosts.update(&e.host, |host| host.cluster = e.to);
    // Guests cannot fail back to a host of another cluster.
    state.evacuees.retain(|_, evacuee| evacuee.from != e.host);
    if state.data_center_of(e.from) != state.data_center_of(e.to) {
        state.domain_errors.retain(|(host, _), _| *host != e.host);
    }
}

pub(super) fn vm_moved(state: &mut State, e: &event::VmClusterChanged) {
    state.vms.update(&e.vm, |vm| (vm.cluster, vm.placement) = (e.to, None));
    state.restart_backoffs.remove(&e.vm);
    state.evacuees.remove(&e.vm);
    // Restoring a snapshot would attach its disks again.
    let snapshot_disks =
        state.snapshots_of(e.vm).into_iter().flat_map(|(_, snapshot)| snapshot.volumes.keys().copied());
    for disk in snapshot_disks.collect::<Vec<_>>() {
        state.disk_clusters.update(&disk, |cluster| *cluster = e.to);
    }
    assign_disks_to_cluster(state, e.vm, None);
}

pub(super) fn metadata_changed(state: &mut State, e: &event::VmMetadataChanged) {
    match e.metadata.is_empty() {
        true => drop(state.vm_metadata.remove(&e.vm)),
        false => state.vm_metadata.insert(e.vm, e.metadata.clone()),
    }
}

pub(super) fn annotations_changed(state: &mut State, e: &event::AnnotationsChanged) {
    let mut annotations = state.annotations.remove(&e.object).unwrap_or_default();
    annotations.extend(e.values.clone());
    annotations.retain(|_, value| !value.is_empty());
    if !annotations.is_empty() {
        state.annotations.insert(e.object, annotations);
    }
}

pub(super) fn record_creation(state: &mut State, vm: VmId, at: BatchPosition) {
    if state.feature_level() >= INVENTORY_LEVEL {
        state.vm_times.insert(vm, VmTimes { created_ms: Some(at.at_ms), started_ms: None });
    }
}

pub(super) fn record_start(state: &mut State, vm: VmId, at: BatchPosition) {
    if state.feature_level() >= INVENTORY_LEVEL {
        let times = state.vm_times.get(&vm).copied().unwrap_or_default();
        state.vm_times.insert(vm, VmTimes { started_ms: Some(at.at_ms), ..times });
    }
}

fn can_assign_to_cluster(state: &State, disk: DiskId) -> bool {
    let has_owner = state.owners.contains(&OwnedObject::Disk(disk));
    let disk = state.disks.get(&disk).filter(|_| !has_owner && state.feature_level() >= INVENTORY_LEVEL);
    disk.is_some_and(|disk| disk.content != DiskContent::Iso && !matches!(disk.owner, DiskOwner::Template(_)))
}

/// Assigns the disks that the VM's definition has gained since `former` to its cluster. A disk that two clusters share
/// belongs to neither, because it may hold the data of both.
pub(super) fn assign_disks_to_cluster(state: &mut State, vm: VmId, old_spec: Option<&VmSpec>) {
    let Some((cluster, spec)) = state.vms.get(&vm).map(|stored_vm| (stored_vm.cluster, stored_vm.spec.clone())) else {
        return;
    };
    for disk in
        disks_of(&spec).filter(|disk| old_spec.is_none_or(|old_spec| disks_of(old_spec).all(|old| old != *disk)))
    {
        if !can_assign_to_cluster(state, disk) || state.disk_clusters.get(&disk) == Some(&cluster) {
            continue;
        }
        let is_exclusive = state.clusters.len() == 1 || exclusive_disks_of(&spec).any(|own_disk| own_disk == disk);
        match is_exclusive || state.vms_using_disk(disk).all(|(_, attached_vm)| attached_vm.cluster == cluster) {
            true => state.disk_clusters.insert(disk, cluster),
            false => drop(state.disk_clusters.remove(&disk)),
        }
    }
}

/// For disks that were attached below feature level 12, or before their domain was imported.
pub(super) fn assign_all_disks_to_clusters(state: &mut State) {
    let vm_specs = state.vms.values().map(|vm| (vm.cluster, &vm.spec));
    let snapshot_specs =
        state.snapshots.iter().filter_map(|((vm, _), it)| Some((state.vms.get(vm)?.cluster, &it.spec)));
    let mut unassigned = Vec::new();
    for (cluster, spec) in vm_specs.chain(snapshot_specs) {
        let disks = exclusive_disks_of(spec).chain(disks_of(spec).filter(|_| state.clusters.len() == 1));
        let disks = disks.filter(|disk| can_assign_to_cluster(state, *disk) && !state.disk_clusters.contains(disk));
        unassigned.extend(disks.map(|disk| (disk, cluster)));
    }
    for (disk, cluster) in unassigned {
        state.disk_clusters.insert(disk, cluster);
    }
}
