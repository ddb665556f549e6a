//! Computes the rows of a [`RowInputs`] in chunks, and the rows that changed or were deleted between two scenes.
//!
//! Rows are compared only for entities whose inputs changed. Entries that both states share are skipped, so the cost
//! depends on the size of the change and the number of hosts, but usually not on the number of VMs.

use std::collections::BTreeSet;

use statemachine::state::{Desired, Host, Liveness};
use statemachine::storage::JobId;
use statemachine::{HostId, State, VmId};

use super::{DeletedRows, RowInputs, Rows};
use crate::host::status_in;

/// VMs per chunk: about 50 KB, so that other tasks can run between chunks.
const VMS_PER_CHUNK: usize = 256;

impl Rows {
    /// All rows of the scene, in chunks.
    pub fn snapshot_chunks(inputs: &RowInputs) -> impl Iterator<Item = Rows> + use<> {
        let state = inputs.state();
        let first_chunk = Rows {
            hosts: state.hosts.iter().filter_map(|(id, _)| inputs.host(*id)).collect(),
            clusters: state.clusters.iter().filter_map(|(id, _)| inputs.cluster(*id)).collect(),
            alarms: Some(inputs.local.alarms.clone()),
            site: inputs.site(),
            ..Rows::empty_at(inputs)
        };
        let vms: Vec<VmId> = state.vms.iter().map(|(id, _)| *id).collect();
        let (inputs, chunks) = (inputs.clone(), vms.len().div_ceil(VMS_PER_CHUNK));
        let chunks = (0..chunks).map(move |chunk_index| {
            let vms = vms.iter().skip(chunk_index * VMS_PER_CHUNK).take(VMS_PER_CHUNK);
            Rows { vms: vms.filter_map(|id| inputs.vm(*id)).collect(), ..Rows::empty_at(&inputs) }
        });
        std::iter::once(first_chunk).chain(chunks)
    }

    /// The changes from `before` to `after`, or `None` if the rows are the same.
    pub fn diff(before: &RowInputs, after: &RowInputs) -> Option<Rows> {
        let mut rows = Rows::empty_at(after);
        for id in changed_vms(before, after) {
            match (before.vm(id), after.vm(id)) {
                (Some(_), None) => rows.gone.vms.push(id),
                (old_row, Some(new_row)) if old_row.as_ref() != Some(&new_row) => rows.vms.push(new_row),
                _ => {}
            }
        }
        for id in changed_hosts(before, after) {
            match (before.host(id), after.host(id)) {
                (Some(_), None) => rows.gone.hosts.push(id),
                (old_row, Some(new_row)) if old_row.as_ref() != Some(&new_row) => rows.hosts.push(new_row),
                _ => {}
            }
        }
        for id in before.state().clusters.changed(&after.state().clusters) {
            match (before.cluster(*id), after.cluster(*id)) {
                (Some(_), None) => rows.gone.clusters.push(*id),
                (old_row, Some(new_row)) if old_row.as_ref() != Some(&new_row) => rows.clusters.push(new_row),
                _ => {}
            }
        }
        let alarms = &after.local.alarms;
        rows.alarms = (before.local.alarms != *alarms).then(|| alarms.clone());
        rows.site = after.site().filter(|site| before.site().as_ref() != Some(site));
        (rows != Rows::empty_at(after)).then_some(rows)
    }

    /// Filters the rows for a client that may see only certain VMs, and no hosts or alarms. `None` if nothing remains.
    pub fn filter_visible(mut self, is_visible: impl Fn(VmId) -> bool) -> Option<Rows> {
        self.vms.retain(|row| is_visible(row.id));
        self.gone.vms.retain(|id| is_visible(*id));
        let Rows { seq, at, vms, clusters, site, gone, hosts: _, alarms: _ } = self;
        let empty_rows = Rows { seq, at, ..Rows::default() };
        let rows = Rows { vms, clusters, site, gone: DeletedRows { hosts: Vec::new(), ..gone }, ..empty_rows.clone() };
        (rows != empty_rows).then_some(rows)
    }

    fn empty_at(inputs: &RowInputs) -> Rows {
        Rows { seq: inputs.fold.head.seq, at: inputs.fold.stamp.at_ms, ..Rows::default() }
    }
}

/// The VMs whose row may differ.
fn changed_vms(before: &RowInputs, after: &RowInputs) -> BTreeSet<VmId> {
    let mut changed = vms_changed_by_log(before.state(), after.state());
    changed.extend(before.local.status_change_times.changed(&after.local.status_change_times));
    changed.extend(vms_with_changed_notice(before.state(), after.state()));
    let notices = (&before.local.vm_notices, &after.local.vm_notices);
    if notices.0 != notices.1 {
        changed.extend(notices.0.keys().chain(notices.1.keys()));
    }
    changed
}

/// The VMs whose notice may differ although their own entries are the same.
fn vms_with_changed_notice(before: &State, after: &State) -> Vec<VmId> {
    // The notice of a failed shutdown also ends with time.
    let failed_shutdowns = before.failed_shutdowns.iter().chain(after.failed_shutdowns.iter());
    let mut changed: Vec<VmId> = failed_shutdowns.map(|(id, _)| *id).collect();
    // Most changes of a job are progress, which must not cost a scan of the VMs.
    let job_locks = |state: &State, id: &JobId| state.jobs.get(id).map(|job| (job.is_fetching(), job.locks.clone()));
    if before.jobs.changed(&after.jobs).any(|id| job_locks(before, id) != job_locks(after, id)) {
        let waiting = after.vms.iter().filter(|(_, vm)| vm.permit.is_none() && vm.desired == Desired::Running);
        changed.extend(waiting.map(|(id, _)| *id));
    }
    changed
}

pub(super) fn vms_changed_by_log(before: &State, after: &State) -> BTreeSet<VmId> {
    let mut changed: BTreeSet<VmId> = before.vms.changed(&after.vms).copied().collect();
    changed.extend(before.guests.changed(&after.guests));
    changed.extend(before.vm_addresses.changed(&after.vm_addresses));
    changed.extend(before.migrations.changed(&after.migrations));
    changed.extend(before.suspensions.changed(&after.suspensions));
    changed.extend(before.vm_scheduling.changed(&after.vm_scheduling));
    changed.extend(before.vm_metadata.changed(&after.vm_metadata));
    changed.extend(before.disk_faults.changed(&after.disk_faults));
    changed.extend(before.restart_backoffs.changed(&after.restart_backoffs));
    // When a host becomes unreachable or recovers, the rows of all its guests change although their entries do not.
    let visible_host_fields = |state: &State, id| state.hosts.get(&id).map(host_fields_in_vm_rows);
    let hosts: BTreeSet<HostId> = before
        .hosts
        .changed(&after.hosts)
        .copied()
        .filter(|id| visible_host_fields(before, *id) != visible_host_fields(after, *id))
        .collect();
    if !hosts.is_empty() {
        let guests = after.vms.iter().filter(|(_, vm)| vm.permit.is_some_and(|permit| hosts.contains(&permit.host)));
        changed.extend(guests.map(|(id, _)| *id));
    }
    changed
}

/// The host properties that affect the rows of its guests.
fn host_fields_in_vm_rows(host: &Host) -> (String, bool) {
    (host.name.clone(), host.liveness == Liveness::Unreachable)
}

fn changed_hosts(before: &RowInputs, after: &RowInputs) -> BTreeSet<HostId> {
    let (old_state, new_state) = (before.state(), after.state());
    let mut changed: BTreeSet<HostId> = old_state.hosts.changed(&new_state.hosts).copied().collect();
    // A host's status follows from many maps, such as those of its required domains and networks.
    let status = |state: &State, id: HostId| state.hosts.get(&id).map(|host| status_in(state, id, host));
    let all_hosts = new_state.hosts.iter().map(|(id, _)| *id);
    changed.extend(all_hosts.filter(|id| status(old_state, *id) != status(new_state, *id)));
    changed.extend(old_state.busy_hosts.changed(&new_state.busy_hosts));
    let spm_changed = old_state.data_centers.changed(&new_state.data_centers).next().is_some();
    let clusters_changed = old_state.clusters.changed(&new_state.clusters).next().is_some();
    let local_inputs = (&before.local, &after.local);
    let leader_and_voters = |local_inputs: &super::LocalRowInputs| (local_inputs.leader, local_inputs.voters.clone());
    if spm_changed
        || clusters_changed
        || leader_and_voters(local_inputs.0) != leader_and_voters(local_inputs.1)
        || local_inputs.0.host_notices != local_inputs.1.host_notices
    {
        changed.extend(new_state.hosts.iter().map(|(id, _)| *id));
    }
    changed
}

impl DeletedRows {
    pub fn is_empty(&self) -> bool {
        self.vms.is_empty() && self.hosts.is_empty() && self.clusters.is_empty()
    }
}
