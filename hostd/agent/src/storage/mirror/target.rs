//! The attempt of a mirror job, on the target host.

use std::cell::Cell;
use std::time::{Duration, Instant};

use backon::{ConstantBuilder, Retryable};
use hostd_api::problem::Code;
use statemachine::command::StorageReport;
use statemachine::network::NetworkRole;
use statemachine::storage::{Allocation, DomainId, Progress, StoredVolume, VolumeCopy};
use statemachine::{Seq, State};
use storage::mirror::{self, EncryptedCopy, Observer, TargetFile};
use storage::reserve::SpaceReserve;
use storage::{Error, Result};

use super::MIRROR_PROTOCOL;
use super::link::BlockingStream;
use crate::storage::Storage;
use crate::storage::encryption::passphrase;
use crate::storage::worker::PROGRESS_INTERVAL;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The source may not have applied the start of the migration yet.
const CONNECT_RETRIES: usize = 600;

struct MirrorTarget<'a> {
    storage: &'a Storage,
    attempt_id: Seq,
    domain: DomainId,
    reported_at: Cell<Instant>,
    encrypted: Vec<EncryptedCopy>,
}

impl MirrorTarget<'_> {
    /// Unlike other attempts this one needs no lease, so that a long copy survives an election. It only writes new files
    /// on this host, and the log decides whether they are ever used.
    fn ensure_current(&self) -> Result {
        let log = &self.storage.log;
        let is_current = !log.shutdown.is_cancelled() && log.fold().state.current_attempt(self.attempt_id).is_some();
        is_current.ok_or(Error::Interrupted)
    }

    fn adapt_encrypted_copies(&self) -> Result {
        self.encrypted.iter().try_for_each(|copy| copy.rewrite_headers(&self.storage.volumes))
    }
}

impl Observer for MirrorTarget<'_> {
    fn check_space(&self, bytes: u64) -> Result {
        SpaceReserve::measure(&self.storage.volumes, &self.storage.log.fold().state, self.domain)?.check(bytes)
    }

    fn on_progress(&self, progress: Progress) -> Result {
        let log = &self.storage.log;
        if progress.total_bytes > 0 && self.reported_at.get().elapsed() >= PROGRESS_INTERVAL {
            self.reported_at.set(Instant::now());
            log.runtime.spawn(log.clone().report(StorageReport::Progress { attempt_id: self.attempt_id, progress }));
        }
        self.ensure_current()
    }

    fn on_converged(&self) -> Result {
        // The incoming guest opens the copies after this report.
        self.adapt_encrypted_copies()?;
        loop {
            match self.storage.log.report_blocking(StorageReport::Synchronized { attempt_id: self.attempt_id }) {
                // There is no leader at the moment.
                Err(Error::Interrupted) if self.storage.log.sleep_unless_shutdown(RETRY_INTERVAL) => {
                    self.ensure_current()?
                }
                reported => return reported.map(drop),
            }
        }
    }
}

/// Returns when the copies have the paused guest's last write.
pub(in crate::storage) fn receive(storage: &Storage, attempt_id: Seq) -> Result {
    let (log, fold) = (&storage.log, storage.log.fold());
    let state = &fold.state;
    let lookup_mirror = || {
        let (_, job) = state.current_attempt(attempt_id)?;
        let (copies, _) = job.mirror()?;
        Some((job.vm?, state.active_migration(job.vm?)?, copies, state.volumes.get(&copies.first()?.to)?.domain))
    };
    let (vm, migration, copies, domain) = lookup_mirror().ok_or(Error::Interrupted)?;
    let files = copies.iter().map(|copy| target_file(storage, state, *copy)).collect::<Result<Vec<_>>>()?;
    let encrypted = copies.iter().filter(|copy| copy.to.is_encrypted());
    let encrypted = encrypted.map(|copy| encrypted_copy(storage, state, *copy)).collect::<Result<_>>()?;

    let member = storage.member.get().ok_or(Error::Interrupted)?.clone();
    let (source, path) = (migration.from, format!("/v1/vms/{vm}/migrations/{}/disks", migration.id));
    let connected = log.block_on(async move {
        let connect = || async {
            member
                .peers()
                .open_upgraded_via_role(NetworkRole::Migration, &member.current_fold(), source, &path, MIRROR_PROTOCOL)
                .await
        };
        let backoff = ConstantBuilder::default().with_delay(RETRY_INTERVAL).with_max_times(CONNECT_RETRIES);
        connect.retry(backoff).when(|problem| problem.code() == Code::Retry.as_str()).await
    })?;
    let connect_error =
        |why: String| Error::Rejected(format!("cannot connect to the source host for the disks: {why}"));
    let (remote, _) = connected.map_err(|problem| connect_error(problem.detail.clone()))?;
    let target = MirrorTarget { storage, attempt_id, domain, reported_at: Cell::new(Instant::now()), encrypted };
    let is_wanted = || target.ensure_current().is_ok();
    let mut link =
        BlockingStream::new(&log.runtime, remote, is_wanted).map_err(|error| connect_error(error.to_string()))?;
    mirror::receive(&mut link, &files, &target).and_then(|()| target.adapt_encrypted_copies())
}

fn target_file(storage: &Storage, state: &State, copy: VolumeCopy) -> Result<TargetFile> {
    let (original, volume) =
        state.volumes.get(&copy.from).zip(state.volumes.get(&copy.to)).ok_or(Error::Interrupted)?;
    Ok(TargetFile {
        path: storage.volumes.store(volume.domain)?.volume_file(copy.to).ok_or(Error::Interrupted)?,
        preallocated: volume.allocation == Allocation::Preallocated,
        parent: copied_parent(original, volume).filter(|_| !copy.to.is_encrypted()),
    })
}

fn encrypted_copy(storage: &Storage, state: &State, copy: VolumeCopy) -> Result<EncryptedCopy> {
    let (original, volume) =
        state.volumes.get(&copy.from).zip(state.volumes.get(&copy.to)).ok_or(Error::Interrupted)?;
    let passphrases = [passphrase(storage, original.domain, false)?, passphrase(storage, volume.domain, true)?];
    Ok(EncryptedCopy::new(copy.to, volume.clone(), copied_parent(original, volume), passphrases))
}

fn copied_parent(original: &StoredVolume, copy: &StoredVolume) -> Option<VolumeCopy> {
    original.parent.zip(copy.parent).filter(|(from, to)| from != to).map(|(from, to)| VolumeCopy { from, to })
}
