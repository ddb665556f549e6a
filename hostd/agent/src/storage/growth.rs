//! Extends a guest's thin volumes on LUNs before it needs the space. Extents are allocated directly through the log,
//! without the SPM. If none are free, the guest reaches the end of its device and is paused, and the agent retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use statemachine::command::StorageReport;
use statemachine::storage::{Allocation, DiskId, MIB, StoredVolume, VolumeId, extents};
use statemachine::{Epoch, State, VmId};
use storage::Result;
use storage::thin::{GrowthPolicy, POLL_INTERVAL};
use storage::work::used_bytes;

use super::guest::Guest;
use super::{Storage, WorkKey};

/// For a guest that has no thin top on a LUN, and after an extension failed.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// A thin top on a LUN that a guest has open.
#[derive(Default)]
struct WatchedVolume {
    /// The known size of its device.
    mapped_bytes: u64,
    policy: Option<GrowthPolicy>,
}

fn thin_top_volume(state: &State, disk: DiskId) -> Option<(VolumeId, &StoredVolume)> {
    let id = state.disks.get(&disk)?.top?;
    let top = state.volumes.get(&id).filter(|top| top.allocation == Allocation::Thin && !top.extents.is_empty())?;
    Some((id, top))
}

impl Storage {
    /// Gives thin tops their headroom before a guest opens them: an upload, copy, move, merge or import sizes a top to
    /// its data. True if a volume has changed. A failure only warns, because the guest may never write that much.
    pub(crate) fn add_headroom(&self, disks: &[DiskId]) -> bool {
        let (fold, mut has_changed) = (self.log.fold(), false);
        for (volume, top) in disks.iter().filter_map(|disk| thin_top_volume(&fold.state, *disk)) {
            let mut extend = || -> Result {
                // Saves reading an image that already has all the space that it can use.
                if top.growth_target(extents::total_bytes(&top.extents)).is_some()
                    && let Some(bytes) = top.growth_target_before_open(used_bytes(&self.volumes.layer(volume, top)?)?)
                {
                    self.log.report_blocking(StorageReport::RequestExtend { volume, bytes })?;
                    has_changed = true;
                }
                Ok(())
            };
            if let Err(error) = extend() {
                tracing::warn!(%volume, "cannot extend a thin volume before its guest opens it: {error}");
            }
        }
        has_changed
    }
}

/// Runs for as long as the guest has this permit.
pub(super) fn watch(storage: &Arc<Storage>, vm: VmId, epoch: Epoch) {
    let guest = Guest::of(storage, vm, epoch);
    let (mut watched, mut has_reopened_disks, mut last_error) = (BTreeMap::new(), false, None);
    while guest.spec().is_ok() {
        has_reopened_disks = has_reopened_disks || guest.status().is_ok() && reopen_disks_if_idle(storage, &guest, vm);
        let failure = grow(storage, &guest, &mut watched).err().map(|why| why.to_string());
        if let Some(why) = failure.as_ref().filter(|_| failure != last_error) {
            tracing::warn!(%vm, "cannot extend a thin disk: {why}");
        }
        last_error = failure;
        if !storage.log.sleep_unless_shutdown(if last_error.is_some() || watched.is_empty() {
            IDLE_INTERVAL
        } else {
            POLL_INTERVAL
        }) {
            return;
        }
    }
}

/// An earlier hostd may have exited while the guest's disks were closed.
fn reopen_disks_if_idle(storage: &Arc<Storage>, guest: &Guest<'_>, vm: VmId) -> bool {
    let claim = storage.claim(vec![WorkKey::DisksOf(vm)], true).filter(|_| storage.log.has_lease_and_caught_up());
    let is_idle = claim.is_some() && storage.log.fold().state.jobs.values().all(|job| job.vm != Some(vm));
    is_idle.then(|| guest.reopen_and_thaw()).is_some()
}

fn grow(storage: &Storage, guest: &Guest<'_>, watched: &mut BTreeMap<VolumeId, WatchedVolume>) -> Result {
    let (spec, fold) = (guest.spec()?, storage.log.fold());
    let tops = spec.disks.iter().filter_map(|disk| {
        let (id, top) = thin_top_volume(&fold.state, DiskId::from_path(&disk.path)?)?;
        Some((id, (&disk.id, top)))
    });
    let tops: BTreeMap<_, _> = tops.collect();
    watched.retain(|id, _| tops.contains_key(id));
    // A guest that has just exited needs nothing.
    let Some(Ok(status)) = (!tops.is_empty()).then(|| guest.status()) else { return Ok(()) };
    let (sampled_at, mut grow_result) = (Instant::now(), Ok(()));
    for (volume, (device, top)) in tops {
        let WatchedVolume { mapped_bytes, policy } = watched.entry(volume).or_default();
        // While a disk is switched, the figure may be that of its previous top.
        let is_switching = status.disk_switch.as_ref().is_some_and(|switch| switch.disks.contains(device));
        let mut new_headroom = None;
        if let Some(&written) = status.written_end_offsets.get(device).filter(|_| !is_switching) {
            let policy = policy.get_or_insert_with(|| {
                let used = storage.volumes.layer(volume, top).and_then(|layer| used_bytes(&layer));
                GrowthPolicy::new(sampled_at, used.unwrap_or(0).max(written))
            });
            if let Some(bytes) = policy.sample(sampled_at, volume.header_bytes() + written, top) {
                let result = storage.log.report_blocking(StorageReport::RequestExtend { volume, bytes });
                new_headroom = result.is_ok().then(|| policy.headroom_bytes());
                grow_result = result.and(grow_result);
            }
        }
        let current_fold = storage.log.fold();
        if let Some(top) =
            current_fold.state.volumes.get(&volume).filter(|top| extents::total_bytes(&top.extents) != *mapped_bytes)
        {
            storage.volumes.layer(volume, top)?;
            *mapped_bytes = extents::total_bytes(&top.extents);
        }
        if let Some(headroom) = new_headroom {
            let (size_mib, headroom_mib, took) = (*mapped_bytes / MIB, headroom / MIB, sampled_at.elapsed());
            tracing::info!(%volume, size_mib, headroom_mib, ?took, "extended a thin volume");
        }
    }
    grow_result
}

impl crate::reconcile::resolve::DiskPreparer for Storage {
    fn extend_thin_volumes(&self, disks: &[DiskId]) -> bool {
        self.add_headroom(disks)
    }

    fn mount_backups(&self, disks: &[DiskId]) {
        let _ = super::backup::mounts::mount_backing_backups(self, disks);
    }

    fn log_in_to_lun(
        &self,
        state: &statemachine::State,
        wwid: &str,
        access: storage::medium::Access,
    ) -> storage::Result {
        super::lun_logins::ensure_logged_in(self, state, wwid, access)
    }
}
