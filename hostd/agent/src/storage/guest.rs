//! The VMM calls of live storage jobs: close a running guest's disks, and reopen them as the log then describes them.

use std::cell::Cell;
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use statemachine::state::VmSpec;
use statemachine::storage::{DiskId, MIB, Progress, VolumeId};
use statemachine::{Epoch, State, VmId};
use storage::work::JobPermit;
use storage::{Error, PathContext, Result};
use vmm_control::open::{Access, open_files};
use vmm_control::{Call, DiskSwitchState, Status};

use super::Storage;
use crate::migration::source::wait_for_save_result;
use crate::reconcile::hotplug::ControlConnection;
use crate::reconcile::run_dir::RunDir;

const SAVE_CHUNK_BYTES: u64 = 8 * MIB;
const SAVE_OVERHEAD_MAX_BYTES: u64 = 256 * MIB;
const REOPEN_WARNING_DELAY: Duration = Duration::from_secs(1);
const REOPEN_RETRY_DELAY_MAX: Duration = Duration::from_secs(4);

const POLL_INTERVAL: Duration = Duration::from_millis(2);
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
/// Windows thaws by itself after this long.
const WINDOWS_FREEZE_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Guest<'a> {
    storage: &'a Storage,
    vm: VmId,
    epoch: Epoch,
    is_frozen: Cell<bool>,
}

/// The guest's definition, as long as it has this permit.
pub(super) fn spec(state: &State, vm: VmId, epoch: Epoch) -> Option<Arc<VmSpec>> {
    state.vms.get(&vm).filter(|vm| vm.permit.is_some_and(|permit| permit.epoch == epoch))?.granted_spec.clone()
}

fn to_storage_error(why: impl std::fmt::Display) -> Error {
    Error::Rejected(why.to_string())
}

impl<'a> Guest<'a> {
    pub(super) fn of(storage: &'a Storage, vm: VmId, epoch: Epoch) -> Guest<'a> {
        Guest { storage, vm, epoch, is_frozen: Cell::new(false) }
    }

    fn socket(&self) -> PathBuf {
        RunDir::for_vm(&self.storage.config.vms_run_dir(), self.vm).control_socket()
    }

    pub(super) fn connection(&self) -> Result<ControlConnection> {
        ControlConnection::connect_to_socket(self.socket(), self.vm, self.epoch).map_err(to_storage_error)
    }

    pub(super) fn spec(&self) -> Result<Arc<VmSpec>> {
        spec(&self.storage.log.fold().state, self.vm, self.epoch).ok_or(Error::Interrupted)
    }

    pub(super) fn status(&self) -> Result<Status> {
        self.connection()?.query(Call::Status).map_err(to_storage_error)
    }

    pub(super) fn check_protocol(&self) -> Result {
        self.connection()?.check_protocol().map_err(to_storage_error)
    }

    /// A job may be queued as soon as the log has aborted a migration, before the agent has resumed the VMM.
    pub(super) fn wait_for_resume(&self) -> Result {
        let started = Instant::now();
        while self.status()?.saving.is_some_and(|it| it.migration.is_some()) && started.elapsed() < RESUME_TIMEOUT {
            self.storage.log.sleep_unless_shutdown(10 * POLL_INTERVAL).ok_or(Error::Interrupted)?;
        }
        Ok(())
    }

    /// The disk's device id in the guest's definition.
    fn device(&self, disk: DiskId) -> Result<String> {
        self.spec()?.disks.iter().find(|it| it.path == disk.path()).map(|it| it.id.clone()).ok_or(Error::Interrupted)
    }

    /// The highest offset that the guest has written in a top volume. The tables on storage may show less.
    pub(super) fn written_bytes(&self, top: VolumeId) -> Result<u64> {
        let disk = self.storage.log.fold().state.volumes.get(&top).ok_or(Error::Interrupted)?.disk;
        Ok(self.status()?.written_end_offsets.get(&self.device(disk)?).copied().unwrap_or(0))
    }

    /// The VMM's status, once it is neither closing nor opening disks.
    fn wait_for_switch(&self, connection: &mut ControlConnection) -> Result<Status> {
        loop {
            let status: Status = connection.query(Call::Status).map_err(to_storage_error)?;
            match &status.disk_switch {
                Some(switch) if switch.state != DiskSwitchState::Closed => {
                    self.storage.log.sleep_unless_shutdown(POLL_INTERVAL).ok_or(Error::Interrupted)?
                }
                _ => return Ok(status),
            }
        }
    }

    /// Closes these disks. Returns whether the guest's file systems were frozen at that time.
    pub(super) fn close_disks(&self, disks: &[DiskId], should_freeze: bool) -> Result<bool> {
        let (mut connection, disks) =
            (self.connection()?, disks.iter().map(|disk| self.device(*disk)).collect::<Result<Vec<_>>>()?);
        let initial_status = self.wait_for_switch(&mut connection)?;
        match initial_status.disk_switch {
            // An earlier attempt already closed them.
            Some(switch) if switch.disks == disks => return Ok(false),
            Some(_) => self.reopen_disks()?,
            None => {}
        }
        let can_freeze = initial_status.agent_open && initial_status.run == vmm_control::RunState::Running;
        if let Some(agent) = self.storage.agent.guest_agent(self.vm).filter(|_| should_freeze && can_freeze) {
            let frozen = self.storage.log.block_on(async move { agent.freeze(3 * WINDOWS_FREEZE_LIMIT).await })?;
            self.is_frozen.set(
                frozen
                    .inspect_err(|why| tracing::warn!(vm = %self.vm, "cannot freeze the guest for its snapshot: {why}"))
                    .is_ok(),
            );
        }
        let started = Instant::now();
        connection.execute(Call::CloseDisks { disks }, &[]).map_err(to_storage_error)?;
        match self.wait_for_switch(&mut connection)?.disk_switch.and_then(|switch| switch.failure) {
            Some(why) => Err(to_storage_error(why)),
            None => Ok(self.is_frozen.get() && started.elapsed() < WINDOWS_FREEZE_LIMIT),
        }
    }

    /// Saves the state of the guest, whose disks are closed, to a volume. Returns its size in bytes.
    pub(super) fn save(&self, path: &Path, permit: &dyn JobPermit) -> Result<u64> {
        let mut file = File::options().write(true).open(path).io_context("open", path)?;
        let mut stream = self
            .connection()?
            .into_stream(Call::SaveAttach { migration: None, live: None })
            .map_err(to_storage_error)?;
        let (mut progress, mut chunk) =
            (Progress { done_bytes: 0, total_bytes: self.spec()?.memory_mib * MIB }, Vec::new());
        while stream.by_ref().take(SAVE_CHUNK_BYTES).read_to_end(&mut chunk).map_err(to_storage_error)? > 0 {
            progress.done_bytes += chunk.len() as u64;
            if progress.done_bytes > 2 * progress.total_bytes + SAVE_OVERHEAD_MAX_BYTES {
                return Err(to_storage_error("the VMM sent more data than the guest's memory size allows"));
            }
            permit.report_progress(progress)?;
            file.write_all(&chunk).io_context("write", path)?;
            chunk.clear();
        }
        file.sync_all().io_context("write", path)?;
        let socket = self.socket();
        self.storage.log.block_on(async move { wait_for_save_result(&socket).await })?.map_err(to_storage_error)?;
        Ok(progress.done_bytes)
    }

    /// Reopens closed disks, retrying indefinitely. The log must have the end of every attempt that closed them. Does
    /// nothing while image headers may be partly changed.
    pub(super) fn reopen_and_thaw(&self) {
        let log = &self.storage.log;
        let is_mid_change =
            || log.fold().state.jobs.values().any(|job| job.vm == Some(self.vm) && job.is_uncancelable());
        let mut retry_delay = POLL_INTERVAL;
        while let Some(Err(why)) =
            (self.spec().is_ok() && !is_mid_change() && log.sleep_unless_shutdown(Duration::ZERO))
                .then(|| self.reopen_disks())
        {
            // Early failures are only the lock of a file that is still being closed.
            if retry_delay > REOPEN_WARNING_DELAY {
                tracing::warn!(vm = %self.vm, "cannot reopen the guest's disks; retrying: {why}");
            }
            log.sleep_unless_shutdown(retry_delay);
            retry_delay = (retry_delay * 2).min(REOPEN_RETRY_DELAY_MAX);
        }
        if let Some(agent) = self.storage.agent.guest_agent(self.vm).filter(|_| self.is_frozen.take())
            && let Ok(Err(why)) = log.block_on(async move { agent.thaw().await })
        {
            tracing::warn!(vm = %self.vm, "cannot thaw the guest now; it is thawed at the freeze timeout: {why}");
        }
    }

    fn reopen_disks(&self) -> Result {
        let mut connection = self.connection()?;
        let Status { disk_switch: Some(switch), saving, .. } = self.wait_for_switch(&mut connection)? else {
            return Ok(());
        };
        let check_current = || self.storage.log.is_current().ok_or(Error::Interrupted);
        let spec = check_current().and_then(|()| self.spec())?;
        let closed_disks = || spec.disks.iter().filter(|disk| switch.disks.contains(&disk.id));
        self.storage.resolver.wait_for_metadata(closed_disks());
        check_current()?;
        for disk in closed_disks() {
            let config = self.storage.resolver.disk_config(disk, &[]).map_err(to_storage_error)?;
            // An attempt that failed at a later disk has left this one's files with the VMM, and their lock would block
            // every retry. Staging no files closes them.
            connection.execute(Call::StageDisk { config: Box::new(config.clone()) }, &[]).map_err(to_storage_error)?;
            let files = open_files(&config, Access::Locked).map_err(to_storage_error)?;
            connection.execute(Call::StageDisk { config: Box::new(config) }, &files).map_err(to_storage_error)?;
        }
        if saving.is_some_and(|saving| saving.migration.is_none()) {
            connection.execute(Call::Resume, &[]).map_err(to_storage_error)?;
        }
        connection.execute(Call::OpenDisks, &[]).map_err(to_storage_error)?;
        self.wait_for_switch(&mut connection)?
            .disk_switch
            .map_or(Ok(()), |switch| Err(to_storage_error(switch.failure.unwrap_or_default())))
    }
}
