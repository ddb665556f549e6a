//! Keeps the backups mounted that guests run from, and unmounts the others.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use statemachine::storage::{Allocation, BackupSource, DiskId, Job, JobStep, Source, disks_of};
use statemachine::{Epoch, State, VmId};
use storage::backup_mounts::has_stale_image;
use storage::work::JobExecutor;
use storage::{Error, PathContext, Result};
use vmm_control::{Call, Hello};

use crate::storage::guest::{self, Guest};
use crate::storage::{POLL_INTERVAL, Storage, WorkKey};

const UNMOUNT_RETRY_DELAY: Duration = RETRY_DELAY.saturating_mul(20);

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(in crate::storage) fn start_due(storage: &Arc<Storage>, state: &State) {
    if state.repositories.is_empty() {
        return;
    }
    storage.spawn_exclusive(vec![WorkKey::BackupCleanup], |storage| clean_up(storage));
    for guest in storage.agent.running().iter().filter(|guest| guest.is_alive() && !state.backup_volumes.is_empty()) {
        let (vm, epoch) = (guest.vm, guest.epoch);
        if guest::spec(state, vm, epoch).is_some_and(|spec| state.runs_from_backup(&spec)) {
            storage.spawn_exclusive(vec![WorkKey::MountsOf(vm)], move |storage| watch(storage, vm, epoch));
        }
    }
}

pub(in crate::storage) fn mount(storage: &Storage, source: &BackupSource) -> Result {
    storage.volumes.backups.mount(source, || super::access(storage, &source.repository))
}

pub(in crate::storage) fn mount_backing_backups(storage: &Storage, disks: &[DiskId]) -> Result {
    let fold = storage.log.fold();
    disks.iter().filter_map(|disk| fold.state.backing_backup(*disk)).try_for_each(|(_, source)| mount(storage, source))
}

/// Fails a live restore before its guest starts if the copies do not fit. The log has only their virtual size.
pub(in crate::storage) fn check_copies_fit(storage: &Storage, work: &JobExecutor<'_>, job: &Job) -> Result {
    let [JobStep::CreateVolumes { .. }, later_steps @ ..] = &job.steps[..] else { return Ok(()) };
    let mut needed_bytes = BTreeMap::<_, u64>::new();
    for step in later_steps {
        if let JobStep::Fetch { copy, .. } = step
            && let (Source::Backup(source), Allocation::Thin | Allocation::Sparse) = (&copy.source, copy.allocation)
        {
            let image = mount(storage, source).and_then(|()| storage.volumes.backups.image_path(source))?;
            *needed_bytes.entry(copy.domain).or_default() +=
                image.metadata().io_context("read", &image)?.blocks() * STAT_BLOCK_BYTES;
        }
    }
    needed_bytes.into_iter().try_for_each(|(domain, bytes)| work.check_space(domain, bytes))
}

fn watch(storage: &Arc<Storage>, vm: VmId, epoch: Epoch) {
    let (guest, mut last_error) = (Guest::of(storage, vm, epoch), None);
    while guest.spec().is_ok_and(|spec| storage.log.fold().state.runs_from_backup(&spec)) {
        let error = reconnect(storage, &guest, vm).err().filter(|why| !matches!(why, Error::Interrupted));
        let error = error.map(|why| why.to_string());
        if let Some(why) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(%vm, "cannot reconnect the guest to its backup; retrying: {why}");
        }
        last_error = error;
        if !storage.log.sleep_unless_shutdown(if last_error.is_some() { RETRY_DELAY } else { POLL_INTERVAL }) {
            return;
        }
    }
}

/// Replaces a worker that has exited, and reopens the disks that it served. Meanwhile the guest is paused on its first
/// failed request, which the agent retries.
fn reconnect(storage: &Arc<Storage>, guest: &Guest<'_>, vm: VmId) -> Result {
    let mut disks: Vec<_> = disks_of(&*guest.spec()?).collect();
    mount_backing_backups(storage, &disks)?;
    // The guest may be starting or stopping.
    let hello = guest.connection().ok().and_then(|mut it| it.query::<Hello>(Call::Hello).ok());
    let (Some(Hello { pid, .. }), Ok(status)) = (hello, guest.status()) else { return Ok(()) };
    let fold = storage.log.fold();
    disks.retain(|disk| fold.state.backing_backup(*disk).is_some_and(|(_, source)| has_stale_image(pid, source)));
    // An earlier hostd may have exited while the disks were closed.
    if disks.is_empty() && status.disk_switch.is_none() {
        return Ok(());
    }
    let claim = storage.claim(vec![WorkKey::DisksOf(vm)], true).filter(|_| storage.log.is_current());
    if claim.is_none() || storage.log.fold().state.jobs.values().any(|job| job.vm == Some(vm) && !job.is_fetching()) {
        return Ok(());
    }
    let close_result = if disks.is_empty() { Ok(()) } else { guest.close_disks(&disks, false).map(drop) };
    guest.reopen_and_thaw();
    close_result
}

/// Runs while the site has a repository.
fn clean_up(storage: &Storage) {
    let mut cleaned_digest = None;
    while storage.log.sleep_unless_shutdown(POLL_INTERVAL) {
        let fold = storage.log.fold();
        // Each call reads the state again, because a backup may have been mounted since.
        let is_used = |backup: &str| storage.log.fold().state.backup_volumes.values().any(|it| it.backup == backup);
        if let Err(why) = storage.volumes.backups.unmount_unused(is_used) {
            tracing::warn!("cannot unmount an unused backup: {why}");
            storage.log.sleep_unless_shutdown(UNMOUNT_RETRY_DELAY);
        }
        let drills_digest = fold.state.last_drills.digest();
        if cleaned_digest.replace(drills_digest) != Some(drills_digest) {
            super::drill::remove_old_screenshots(storage, &fold);
        }
        if fold.state.repositories.is_empty() {
            return;
        }
    }
}
