//! Quotas of projects, and the usage that counts toward them (docs/adr/0041-a-quota-limits-what-a-cluster-defines.md).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::collect::CollectMap;
use crate::ids::{ClusterId, DiskId, VmId};
use crate::project::{OwnedObject, ProjectId};
use crate::state::{State, Vm, VmSpec};
use crate::storage::{JobStep, Snapshot, SnapshotKind, Source, StepEffect, VolumeId, exclusive_disks_of};

/// The limits of a cluster. An absent one is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    pub vcpus: Option<u64>,
    pub memory_mib: Option<u64>,
    pub storage_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct QuotaUsage {
    /// Of all VMs, whether they run or not.
    pub vcpus: u64,
    pub memory_mib: u64,
    /// The virtual size of disks and snapshots.
    pub storage_bytes: u64,
}

/// What storage jobs will add when they end. It counts at once, or concurrent requests could all claim the same space.
#[derive(Default)]
struct PendingUsage<'a> {
    disk_bytes: BTreeMap<DiskId, u64>,
    snapshot_bytes: BTreeMap<VmId, u64>,
    restored_specs: BTreeMap<VmId, &'a VmSpec>,
}

impl<'a> PendingUsage<'a> {
    fn from_jobs(state: &'a State) -> PendingUsage<'a> {
        let mut pending = PendingUsage::default();
        for (job, step) in state.jobs.values().flat_map(|job| job.steps.iter().map(move |step| (job, step))) {
            let JobStep::CreateVolumes { volumes, effect } = step else { continue };
            for volume in volumes.iter().filter(|volume| volume.source != Source::Memory) {
                let bytes = pending.disk_bytes.entry(volume.disk).or_default();
                *bytes = volume.bytes.max(*bytes);
            }
            let Some(vm) = job.vm else { continue };
            // The reservation of its schedule covers a scheduled snapshot.
            if matches!(effect, StepEffect::Snapshot { kind: SnapshotKind::Manual, .. }) {
                pending.snapshot_bytes.insert(vm, volumes.iter().map(|volume| volume.bytes).sum());
            }
            // A live restore keeps the disks that it overwrites as a snapshot.
            if *effect == StepEffect::Start {
                pending
                    .snapshot_bytes
                    .insert(vm, volumes.iter().map(|new_volume| top_bytes(state, new_volume.disk)).sum());
            }
            if let StepEffect::Restore { snapshot, preview, .. } = effect {
                pending.restored_specs.extend(state.snapshots.get(&(vm, *snapshot)).map(|it| (vm, &*it.spec)));
                // A preview keeps the current disks as a snapshot.
                let preview_disks =
                    state.vms.get(&vm).filter(|_| *preview).map(|stored_vm| exclusive_disks_of(&stored_vm.spec));
                pending
                    .snapshot_bytes
                    .insert(vm, preview_disks.into_iter().flatten().map(|disk| top_bytes(state, disk)).sum());
            }
        }
        pending
    }

    fn disk_size_bytes(&self, state: &State, disk: DiskId) -> u64 {
        top_bytes(state, disk).max(self.disk_bytes.get(&disk).copied().unwrap_or(0))
    }
}

fn volume_bytes(state: &State, volume: VolumeId) -> u64 {
    state.volumes.get(&volume).map_or(0, |volume| volume.bytes)
}

fn top_bytes(state: &State, disk: DiskId) -> u64 {
    state.disks.get(&disk).and_then(|disk| disk.top).map_or(0, |top| volume_bytes(state, top))
}

/// A schedule reserves the space of the snapshots that it keeps, so that the quota never has to reject one.
fn snapshot_bytes(state: &State, pending: &PendingUsage<'_>, id: VmId, vm: &Vm) -> u64 {
    let size = |snapshot: &Snapshot| snapshot.all_volumes().map(|volume| volume_bytes(state, volume)).sum::<u64>();
    let (mut manual_bytes, mut scheduled_sizes) = (pending.snapshot_bytes.get(&id).copied().unwrap_or(0), Vec::new());
    for (_, snapshot) in state.snapshots_of(id) {
        match snapshot.kind {
            SnapshotKind::Scheduled => scheduled_sizes.push(size(snapshot)),
            SnapshotKind::Manual | SnapshotKind::BeforePreview => manual_bytes += size(snapshot),
            // A quota must not block a backup.
            SnapshotKind::Checkpoint => {}
        }
    }
    let existing_bytes: u64 = scheduled_sizes.iter().sum();
    let Some(schedule) = state.snapshot_schedules.get(&id) else { return manual_bytes + existing_bytes };
    let disk_bytes =
        |spec: &VmSpec| exclusive_disks_of(spec).map(|disk| pending.disk_size_bytes(state, disk)).sum::<u64>();
    let next_snapshot_bytes =
        disk_bytes(&vm.spec).max(pending.restored_specs.get(&id).map_or(0, |spec| disk_bytes(spec)));
    // An existing snapshot may be larger than the next ones, and stays until they have replaced it.
    let keep = usize::from(schedule.keep);
    scheduled_sizes.extend(std::iter::repeat_n(next_snapshot_bytes, keep));
    scheduled_sizes.sort_unstable();
    manual_bytes + existing_bytes.max(scheduled_sizes.iter().rev().take(keep).sum())
}

/// A pool reserves the VMs that it has yet to create, so that the quota never has to reject one.
fn add_missing_pool_vms(state: &State, usage_by_project: &mut BTreeMap<ProjectId, QuotaUsage>) {
    let mut members: BTreeMap<&str, u64> = BTreeMap::new();
    state.pool_members.values().for_each(|member| *members.entry(&member.pool).or_default() += 1);
    for (name, pool) in state.pools.iter() {
        let Some(usage) = state.owner_of(&OwnedObject::pool(name)).and_then(|it| usage_by_project.get_mut(&it)) else {
            continue;
        };
        let Some(spec) = state.templates.get(&pool.template).map(|template| &template.spec) else { continue };
        let missing = u64::from(pool.size).saturating_sub(members.get(name.as_str()).copied().unwrap_or(0));
        let bytes: u64 = exclusive_disks_of(spec).map(|disk| top_bytes(state, disk)).sum();
        usage.vcpus += missing * u64::from(spec.vcpus);
        usage.memory_mib += missing * spec.memory_mib;
        usage.storage_bytes = usage.storage_bytes.saturating_add(missing.saturating_mul(bytes));
    }
}

/// The usage of the built-in projects of the given clusters.
pub fn usage(state: &State, clusters: impl IntoIterator<Item = ClusterId>) -> BTreeMap<ClusterId, QuotaUsage> {
    let usage_by_project = project_usage(state, clusters.into_iter().map(ProjectId::from));
    usage_by_project.into_iter().map(|(project, usage)| (ClusterId(project.0), usage)).collect()
}

/// It takes one pass over the objects of the projects, or over the site's VMs and disks if one of them is built in.
pub fn project_usage(state: &State, projects: impl IntoIterator<Item = ProjectId>) -> BTreeMap<ProjectId, QuotaUsage> {
    usage_of_projects(state, projects.into_iter().collect())
}

// Not generic, so that it is compiled once.
fn usage_of_projects(state: &State, projects: BTreeSet<ProjectId>) -> BTreeMap<ProjectId, QuotaUsage> {
    let mut usage_by_project: BTreeMap<_, _> =
        projects.iter().map(|project| (*project, QuotaUsage::default())).collect_map();
    if usage_by_project.is_empty() {
        return usage_by_project;
    }
    let pending = PendingUsage::from_jobs(state);
    let has_built_in = projects.iter().any(|project| !state.projects.contains(project));
    let owned_by_clusters =
        state.vms.iter().take_while(|_| has_built_in).filter(|(id, _)| !state.owners.contains(&OwnedObject::Vm(**id)));
    let owned_by_projects =
        projects.iter().flat_map(|project| state.vms_of(*project).map(|(id, vm)| (*project, id, vm)));
    for (project, ref id, vm) in
        owned_by_clusters.map(|(id, vm)| (ProjectId::from(vm.cluster), *id, vm)).chain(owned_by_projects)
    {
        let Some(usage) = usage_by_project.get_mut(&project).filter(|_| !state.is_drill_guest(*id)) else { continue };
        // A running guest keeps its size when its definition shrinks, and the undo of a preview must fit.
        let restored_specs = pending.restored_specs.get(id).copied().into_iter().chain(state.spec_before_preview(*id));
        let specs = || state.specs_of(id, vm).chain(restored_specs.clone());
        usage.vcpus += specs().map(|spec| u64::from(spec.vcpus)).max().unwrap_or(0);
        usage.memory_mib += specs().map(|spec| spec.memory_mib).max().unwrap_or(0);
        usage.storage_bytes = usage.storage_bytes.saturating_add(snapshot_bytes(state, &pending, *id, vm));
    }
    add_missing_pool_vms(state, &mut usage_by_project);
    let owned_by_clusters =
        state.disk_clusters.iter().take_while(|_| has_built_in).map(|(disk, it)| (ProjectId::from(*it), disk));
    let owned_by_projects = projects.iter().flat_map(|project| {
        state
            .objects_of(*project)
            .filter_map(|it| if let OwnedObject::Disk(disk) = it { Some((*project, disk)) } else { None })
    });
    for (project, disk) in owned_by_clusters.chain(owned_by_projects).filter(|(_, disk)| !state.is_drill_disk(**disk)) {
        if let Some(usage) = usage_by_project.get_mut(&project) {
            usage.storage_bytes = usage.storage_bytes.saturating_add(pending.disk_size_bytes(state, *disk));
        }
    }
    usage_by_project
}
