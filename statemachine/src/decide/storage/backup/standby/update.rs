//! Applies a backup to a standby VM. One storage job writes an overlay for each disk, and one batch switches to all of
//! them, so the VM can fail over at any moment.

use std::sync::Arc;

use super::{find_replica, save_replica};
use crate::backup::{PendingUpdate, RecoveryPoint, Replica};
use crate::command::{RestoreParams, RestoreTarget, SavedVm, VmMetadataChange};
use crate::decide::chosen_id::ChosenId;
use crate::decide::network::policies::add_required_groups;
use crate::decide::storage::backup::{lost, restore};
use crate::decide::storage::disk_settings;
use crate::decide::storage::draft::{Draft, state_error};
use crate::decide::storage::job::{self, JobRequest};
use crate::decide::storage::{RuleResult, attach, disk_id, domain};
use crate::decide::{Context, changed_metadata, check_scheduling, validate, vm};
use crate::event::{
    SnapshotDefined, VmMetadataChanged, VmRenamed, VmRunStrategyChanged, VmSchedulingChanged, VmSpecChanged,
};
use crate::ids::VmId;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::settings::Derivation;
use crate::state::{Nic, RunStrategy, State, VmSpec};
use crate::storage::{
    Allocation, BackupChanges, Consistency, DiskContent, DiskId, JobId, JobKind, NewVolume, Snapshot, SnapshotId,
    SnapshotKind, Source, StepEffect, disks_of, exclusive_disks_of,
};

pub(super) fn start_replica_update(
    draft: &mut Draft<'_>,
    id: VmId,
    name: &str,
    point: &RecoveryPoint,
    saved: &SavedVm,
) -> RuleResult {
    let replica = find_replica(draft, id)?;
    if !draft.state.is_ready_for_standby_update(id) || !is_newer(&draft.state, id, &replica, point) {
        return Ok(());
    }
    let params = RestoreParams {
        repository: replica.settings.repository.clone(),
        backup: point.backup.clone(),
        vm: saved.clone(),
        target: RestoreTarget::LostDisks { vm: id, domain: replica.settings.domain },
    };
    restore::check_params(draft, &params)?;
    if let Some(disk) = saved.spec.disks.iter().find(|disk| disk.is_excluded_from_backups()) {
        validate::text("disk id", &disk.id, validate::DISK_ID_MAX)?;
        let why = reasons::standby_lacks_disk(&disk.id);
        return Err(validate::invalid("backup", why));
    }
    let name = validate::vm_name(draft.base, name)?;
    let volumes = saved.disks.keys().map(|disk| update_volume(draft, &params, (id, &name), &replica, *disk));
    let volumes = volumes.collect::<RuleResult<_>>()?;
    let spec = apply_definition(draft, id, &name, &replica, saved)?;
    JobRequest::on_vm(draft, JobKind::Restore, id)?.create_volumes(volumes, StepEffect::UpdateStandby).submit(draft)?;
    let update = PendingUpdate { job: JobId(draft.base.seq.0), point: point.clone(), spec };
    save_replica(draft, id, Replica { update: Some(update), ..replica });
    Ok(())
}

/// The holder's newest backup may be from an earlier time as the primary, so claims count before clocks.
fn is_newer(state: &State, id: VmId, replica: &Replica, point: &RecoveryPoint) -> bool {
    match (replica.handover_to(state.site_id()), &replica.applied) {
        _ if replica.has_applied(&point.backup) => false,
        (Some(handover), _) => handover.backup == point.backup,
        (None, Some(applied)) => (point.claim_number, point.at_ms) > (applied.claim_number, applied.at_ms),
        (None, None) => {
            let has_data =
                state.vms.get(&id).is_some_and(|vm| exclusive_disks_of(&vm.spec).any(|it| state.disks.contains(&it)));
            !has_data || point.claim_number >= replica.claim.number
        }
    }
}

fn update_volume(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
    (id, name): (VmId, &str),
    replica: &Replica,
    disk: DiskId,
) -> RuleResult<NewVolume> {
    let own_disks: Vec<_> =
        draft.state.vms.get(&id).map(|vm| exclusive_disks_of(&vm.spec).collect()).unwrap_or_default();
    // A detached disk equals no known backup, and may hold data that exists nowhere else.
    if !own_disks.contains(&disk) {
        job::check_unlocked(&draft.state, disk)?;
        if !disk_id::try_free_disk_id(draft, disk) {
            let why = reasons::standby_disk_id_conflict(&name);
            return Err(state_error(EntityKind::Disk, &draft.disk(disk)?.name, why));
        }
    }
    let Ok(stored_disk) = draft.disk(disk) else {
        let sibling_domain = own_disks.iter().find_map(|it| draft.state.disks.get(it)).map(|it| it.domain);
        let domain = domain::choose(
            draft,
            replica.settings.domain.filter(|it| draft.state.domains.contains(it)).or(sibling_domain),
        )?;
        return lost::define_disk(draft, params, (id, name), disk, domain);
    };
    disk_settings::inherit(draft, disk, &params.vm.disks[&disk].settings, Derivation::Restore)?;
    disk_id::mark_recreated(draft, disk);
    let (full_restore, (top_id, top)) = (restore::restored_volume(draft, params, disk, disk)?, draft.top_volume(disk)?);
    Ok(match (&replica.applied, &full_restore.source) {
        (Some(base), Source::Backup(target_backup))
            if stored_disk.content == DiskContent::Data && full_restore.bytes >= top.bytes =>
        {
            let changes =
                BackupChanges { backing_volume: top_id, base: base.backup.clone(), to: (**target_backup).clone() };
            NewVolume { allocation: Allocation::Thin, source: Source::Changes(Box::new(changes)), ..full_restore }
        }
        _ => full_restore,
    })
}

/// Returns the definition if it has to change together with the disks. The NICs change now, because the batch that ends
/// the job cannot be rejected for a missing network or an address that is in use.
fn apply_definition(
    draft: &mut Draft<'_>,
    id: VmId,
    name: &str,
    replica: &Replica,
    saved: &SavedVm,
) -> RuleResult<Option<Arc<VmSpec>>> {
    let mut spec = attach::without_lost_media(&draft.state, &saved.spec);
    attach::check_media(&draft.state, spec.cdroms.iter())?;
    let local_nics = draft.state.vms.get(&id).map(|vm| vm.spec.nics.clone()).unwrap_or_default();
    spec.nics.iter_mut().for_each(|nic| map_network(nic, &local_nics, replica, saved));
    add_required_groups(&draft.state, &[], &mut spec);
    let run_strategy =
        if saved.run_strategy == RunStrategy::Manual { RunStrategy::Manual } else { RunStrategy::Halted };
    if !draft.state.vms.contains(&id) {
        let same_name_cluster = draft.state.clusters.iter().find(|(_, it)| it.name == saved.cluster).map(|(id, _)| *id);
        let (cluster, chosen_id) = (
            replica.settings.cluster.filter(|it| draft.state.clusters.contains(it)).or(same_name_cluster),
            Some(ChosenId::Vm(id)),
        );
        draft
            .apply_rule(|context| vm::define(&Context { chosen_id, ..*context }, name, cluster, &spec, run_strategy))?;
    }
    let stored_vm = draft.vm(id)?;
    let spec = validate::vm_spec(&draft.context(), name, &spec, Some(&stored_vm.spec))?;
    vm::check_macs(&draft.context(), id, &spec)?;
    vm::check_smbios_uuid(&draft.context(), id, &spec)?;
    if spec.nics != stored_vm.spec.nics {
        let mut interim_spec = VmSpec { nics: spec.nics.clone(), ..VmSpec::clone(&stored_vm.spec) };
        interim_spec.prune_boot_order();
        draft.emit(VmSpecChanged { vm: id, spec: Arc::new(interim_spec) });
    }
    if draft.state.vm_by_name(name).is_none() {
        draft.emit(VmRenamed { vm: id, name: name.to_owned() });
    }
    if stored_vm.run_strategy != run_strategy {
        draft.emit(VmRunStrategyChanged { vm: id, run_strategy });
    }
    let metadata = changed_metadata(&saved.metadata, &VmMetadataChange::default())?;
    if draft.state.vm_metadata.get(&id).cloned().unwrap_or_default() != metadata {
        draft.emit(VmMetadataChanged { vm: id, metadata });
    }
    check_scheduling(&saved.scheduling)?;
    if draft.state.vm_scheduling.get(&id).cloned().unwrap_or_default() != saved.scheduling {
        draft.emit(VmSchedulingChanged { vm: id, scheduling: saved.scheduling.clone() });
    }
    Ok((*draft.vm(id)?.spec != spec).then(|| Arc::new(spec)))
}

/// A NIC that the other site has mapped away from its network here gets that network back, with its fixed address.
fn map_network(nic: &mut Nic, local_nics: &[Nic], replica: &Replica, saved: &SavedVm) {
    let network_of = |nic: &Nic| if nic.network.is_empty() { nic.bridge.clone() } else { nic.network.clone() };
    let mapped_network = replica.settings.networks.get(&network_of(nic));
    let is_original = |it: &&Nic| match mapped_network {
        Some(network) => *network == it.network,
        None => saved.replica.networks.get(&network_of(it)) == Some(&nic.network),
    };
    if let Some(it) = local_nics.iter().filter(|it| it.id == nic.id).find(is_original).cloned() {
        (nic.network, nic.bridge, nic.ip, nic.profile) = (it.network, it.bridge, it.ip, it.profile);
    } else if let Some(network) = mapped_network {
        (nic.bridge, nic.ip, nic.profile) = Default::default();
        nic.network.clone_from(network);
    }
}

/// The disks have their new top volumes. `before` describes the old ones.
pub(in crate::decide::storage) fn complete_replica_update(
    draft: &mut Draft<'_>,
    vm: VmId,
    mut before: Snapshot,
) -> RuleResult {
    let mut replica = find_replica(draft, vm)?;
    let PendingUpdate { job, point, spec } = replica.update.take().ok_or(Rejection::StaleReport)?;
    let mut detached = Vec::new();
    if let Some(spec) = spec {
        detached.extend(exclusive_disks_of(&before.spec).filter(|old| disks_of(&spec).all(|it| it != *old)));
        attach::clear_owner_of_removed(&draft.state, &before.spec, &spec)
            .into_iter()
            .for_each(|event| draft.emit(event));
        draft.emit(VmSpecChanged { vm, spec });
    }
    if replica.applied.is_none() && !before.volumes.is_empty() {
        before.name = format!("before-failover-{job}");
        "The data that this site had when another one took the VM over".clone_into(&mut before.note);
        (before.kind, before.consistency) = (SnapshotKind::Manual, Consistency::Crash);
        let snapshot = SnapshotId(draft.new_id());
        draft.emit(SnapshotDefined { vm, snapshot, definition: before });
    }
    // The other site may attach these disks again after a user here has given them to another VM.
    for disk in detached {
        disk_id::try_free_disk_id(draft, disk);
    }
    save_replica(draft, vm, Replica { applied: Some(point), was_log_recovered: false, error: None, ..replica });
    Ok(())
}
