//! Serves the target's mirror connection on the source host.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use statemachine::ids::{HostId, MigrationId, VmId};
use statemachine::state::{Migration, VmSpec};
use statemachine::storage::{DiskId, VolumeId};
use statemachine::{Fold, State};
use storage::mirror::{self, ChangeTracking, Limits, RunningGuest, SourceFile};
use storage::{Error, Result};
use vmm_control::protocol::MAX_DIRTY_RANGES;
use vmm_control::{Call, SaveState, Status};

use super::link::BlockingStream;
use crate::auth::Caller;
use crate::migration::Stream;
use crate::migration::source::limits;
use crate::reconcile::hotplug::ControlConnection;
use crate::storage::guest::Guest;
use crate::storage::{Storage, run_on_thread};

/// Accepts the connection if it comes from the target of this migration, and sends the disks in the background.
pub fn serve(
    storage: &Arc<Storage>,
    caller: Caller,
    (vm, id): (VmId, MigrationId),
    upgrade: OnUpgrade,
) -> std::result::Result<(), Problem> {
    let fold = storage.log.fold();
    let (storage, migration) = (storage.clone(), authorize(&fold, caller, storage.log.host(), vm, id)?);
    tokio::spawn(async move {
        let Ok(remote) = upgrade.await else { return };
        if let Err(why) = run_on_thread(move || send(&storage, &fold.state, vm, &migration, TokioIo::new(remote))).await
        {
            tracing::warn!(%vm, migration = %id, "the guest's local disks were not sent: {why}");
        }
    });
    Ok(())
}

fn authorize(
    fold: &Fold,
    caller: Caller,
    local_host: HostId,
    vm: VmId,
    id: MigrationId,
) -> std::result::Result<Migration, Problem> {
    let forbidden = || Problem::new(Code::Forbidden, "only the target host of a migration may read its disks here");
    let Caller::Host(target) = caller else { return Err(forbidden()) };
    match fold
        .state
        .active_migration(vm)
        .filter(|it| it.id == id && it.from == local_host && fold.state.mirror_job(vm).is_some())
    {
        Some(migration) if migration.to == target => Ok(migration.clone()),
        Some(_) => Err(forbidden()),
        None if fold.head.seq < id.into() => {
            Err(Problem::new(Code::Retry, format!("migration {id} is not known here yet")))
        }
        None => Err(Problem::new(Code::NotRunning, format!("migration {id} of VM {vm} is over, or copies no disks"))),
    }
}

fn send(storage: &Storage, state: &State, vm: VmId, migration: &Migration, remote: impl Stream + 'static) -> Result {
    let log = &storage.log;
    let is_wanted = || {
        !log.shutdown.is_cancelled() && log.fold().state.active_migration(vm).is_some_and(|it| it.id == migration.id)
    };
    let mut link = BlockingStream::new(&log.runtime, remote, is_wanted).map_err(to_storage_error)?;
    let guest = Guest::of(storage, vm, migration.epoch);
    let (spec, policy) = (guest.spec()?, limits(state, state.vms.get(&vm).ok_or(Error::Interrupted)?));
    let (copies, _) = state.mirror_job(vm).and_then(|(_, job)| job.mirror()).ok_or(Error::Interrupted)?;
    let files = copies.iter().map(|copy| source_file(storage, state, &spec, copy.from)).collect();
    let limits =
        Limits { downtime: Duration::from_millis(policy.downtime_ms), bytes_per_second: policy.bytes_per_second };
    let header_bytes = spec.disks.iter().filter_map(|disk| {
        let top = state.disks.get(&DiskId::from_path(&disk.path)?)?.top?;
        Some((disk.id.clone(), top.header_bytes()))
    });
    let header_bytes = header_bytes.collect();
    // Random, so that a second connection invalidates the first instead of taking some of its dirty ranges.
    let mut vmm = Vmm {
        guest,
        connection: None,
        migration: migration.id,
        session: rand::random(),
        dirty_logged_disks: Vec::new(),
        header_bytes,
    };
    mirror::send(&mut link, files, &mut vmm, limits)
}

fn source_file(storage: &Storage, state: &State, spec: &VmSpec, id: VolumeId) -> Result<SourceFile> {
    let volume = state.volumes.get(&id).ok_or(Error::Interrupted)?;
    let is_top = |path: &str| DiskId::from_path(path).and_then(|disk| state.disks.get(&disk)?.top) == Some(id);
    let changes = match spec.disks.iter().find(|disk| is_top(&disk.path)) {
        Some(disk) => ChangeTracking::DirtyLog(disk.id.clone()),
        None if spec.uefi_variables.as_deref().is_some_and(is_top) => ChangeTracking::Untracked,
        None => ChangeTracking::Immutable,
    };
    Ok(SourceFile { path: storage.volumes.container_path(id, volume)?, changes })
}

fn to_storage_error(why: impl std::fmt::Display) -> Error {
    Error::Rejected(why.to_string())
}

struct Vmm<'a> {
    guest: Guest<'a>,
    /// Opened on first use, so that the target learns why that fails.
    connection: Option<ControlConnection>,
    migration: MigrationId,
    session: u64,
    dirty_logged_disks: Vec<String>,
    /// For each disk, where the image whose offsets the VMM reports starts in its file.
    header_bytes: BTreeMap<String, u64>,
}

impl Vmm<'_> {
    fn connection(&mut self) -> Result<&mut ControlConnection> {
        let connection = self.connection.take().map_or_else(|| self.guest.connection(), Ok)?;
        Ok(self.connection.insert(connection))
    }
}

impl RunningGuest for Vmm<'_> {
    fn start_dirty_log(&mut self, disk: &str) -> Result {
        self.dirty_logged_disks.push(disk.to_owned());
        let call = Call::StartDirtyLog { disk: disk.to_owned(), session: self.session };
        self.connection()?.execute(call, &[]).map_err(to_storage_error)
    }

    fn take_dirty_ranges(&mut self, disk: &str) -> Result<Vec<Range<u64>>> {
        let mut dirty_ranges: Vec<Range<u64>> = Vec::new();
        loop {
            let from = dirty_ranges.last().map_or(0, |range| range.end);
            let call = Call::TakeDirtyRanges { disk: disk.to_owned(), session: self.session, from };
            let ranges: Vec<(u64, u64)> = self.connection()?.query(call).map_err(to_storage_error)?;
            dirty_ranges.extend(ranges.iter().map(|(start, end)| *start..*end));
            if ranges.len() < MAX_DIRTY_RANGES {
                let offset = self.header_bytes.get(disk).copied().unwrap_or(0);
                return Ok(dirty_ranges
                    .into_iter()
                    .map(|range| range.start + offset..range.end.saturating_add(offset))
                    .collect());
            }
        }
    }

    fn has_stopped(&mut self) -> Result<bool> {
        let status: Status = self.connection()?.query(Call::Status).map_err(to_storage_error)?;
        Ok(status.saving.is_some_and(|it| it.state == SaveState::Saved && it.migration == Some(self.migration.0)))
    }
}

impl Drop for Vmm<'_> {
    fn drop(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        for disk in self.dirty_logged_disks.drain(..) {
            // The VMM may have exited. A log that is left on only costs memory until the next session.
            let _ = connection.execute(Call::StopDirtyLog { disk, session: self.session }, &[]);
        }
    }
}
