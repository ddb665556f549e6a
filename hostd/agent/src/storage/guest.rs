//! What storage work asks of a guest that runs here: to close disks, and to open them as the log has them by then.

use std::cell::Cell;
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use statemachine::state::VmSpec;
use statemachine::storage::{DiskId, MIB, Progress, VolumeId};
use statemachine::{Epoch, State, VmId};
use storage::work::Permit;
use storage::{At, Error, Result};
use vmm_control::open::{Access, open_files};
use vmm_control::{Call, Status, SwitchState};

use super::Storage;
use crate::agent::plug::Line;
use crate::agent::run_dir::RunDir;
use crate::migration::source::sent_whole;

/// The first that closes disks.
const PROTOCOL: u32 = 7;
const LOOK_EVERY: Duration = Duration::from_millis(2);
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
/// Windows thaws by itself after so long.
const FROZEN_FOR: Duration = Duration::from_secs(10);

pub(super) struct Guest<'a> {
    storage: &'a Storage,
    vm: VmId,
    epoch: Epoch,
    is_frozen: Cell<bool>,
}

/// What it is made of, for as long as it has this permit.
pub(super) fn spec(state: &State, vm: VmId, epoch: Epoch) -> Option<Arc<VmSpec>> {
    state.vms.get(&vm).filter(|vm| vm.permit.is_some_and(|permit| permit.epoch == epoch))?.granted_spec.clone()
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::Refused(why.to_string())
}

impl<'a> Guest<'a> {
    pub(super) fn of(storage: &'a Storage, vm: VmId, epoch: Epoch) -> Guest<'a> {
        Guest { storage, vm, epoch, is_frozen: Cell::new(false) }
    }

    fn socket(&self) -> PathBuf {
        RunDir::of(&self.storage.config.vms_run_dir(), self.vm).control_socket()
    }

    pub(super) fn line(&self) -> Result<Line> {
        Line::at(self.socket(), self.vm, self.epoch).map_err(failed)
    }

    pub(super) fn spec(&self) -> Result<Arc<VmSpec>> {
        spec(&self.storage.log.fold().state, self.vm, self.epoch).ok_or(Error::Interrupted)
    }

    pub(super) fn status(&self) -> Result<Status> {
        self.line()?.answer(Call::Status).map_err(failed)
    }

    pub(super) fn check_able(&self) -> Result {
        match self.line()?.answer::<vmm_control::Hello>(Call::Hello).map_err(failed)?.protocol {
            PROTOCOL.. => Ok(()),
            _ => Err(failed(
                "the guest's process is of an earlier release; `quorate vm migrate`, or a stop and a start, gives it a new one",
            )),
        }
    }

    /// A job may be ordered as soon as the log has aborted a migration, before the agent has resumed the vmm.
    pub(super) fn wait_for_resume(&self) -> Result {
        let began = Instant::now();
        while self.status()?.saving.is_some_and(|it| it.migration.is_some()) && began.elapsed() < RESUME_TIMEOUT {
            self.storage.log.pause(10 * LOOK_EVERY).then_some(()).ok_or(Error::Interrupted)?;
        }
        Ok(())
    }

    /// What the guest calls it.
    fn device(&self, disk: DiskId) -> Result<String> {
        self.spec()?.disks.iter().find(|it| it.path == disk.path()).map(|it| it.id.clone()).ok_or(Error::Interrupted)
    }

    /// How far it has written a top, whose tables on the storage may say less.
    pub(super) fn written(&self, top: VolumeId) -> Result<u64> {
        let disk = self.storage.log.fold().state.volumes.get(&top).ok_or(Error::Interrupted)?.disk;
        Ok(self.status()?.written.get(&self.device(disk)?).copied().unwrap_or(0))
    }

    /// Its status, once it is neither closing nor opening disks.
    fn settled(&self, line: &mut Line) -> Result<Status> {
        loop {
            let status: Status = line.answer(Call::Status).map_err(failed)?;
            match &status.switch {
                Some(switch) if switch.state != SwitchState::Closed => {
                    self.storage.log.pause(LOOK_EVERY).then_some(()).ok_or(Error::Interrupted)?
                }
                _ => return Ok(status),
            }
        }
    }

    /// Closes these disks. True: the guest's file systems were frozen then.
    pub(super) fn hold(&self, disks: &[DiskId], freeze: bool) -> Result<bool> {
        let (mut line, disks) =
            (self.line()?, disks.iter().map(|disk| self.device(*disk)).collect::<Result<Vec<_>>>()?);
        let before = self.settled(&mut line)?;
        match before.switch {
            // By an attempt before this one.
            Some(switch) if switch.disks == disks => return Ok(false),
            Some(_) => self.open()?,
            None => {}
        }
        let runs = before.agent_open && before.run == vmm_control::RunState::Running;
        if let Some(agent) = self.storage.agent.guest_agent(self.vm).filter(|_| freeze && runs) {
            let frozen = self.storage.log.wait(async move { agent.freeze(3 * FROZEN_FOR).await })?;
            self.is_frozen.set(
                frozen
                    .inspect_err(|why| tracing::warn!(vm = %self.vm, "the guest is not frozen for its snapshot: {why}"))
                    .is_ok(),
            );
        }
        let began = Instant::now();
        line.ask(Call::CloseDisks { disks }, &[]).map_err(failed)?;
        match self.settled(&mut line)?.switch.and_then(|switch| switch.failure) {
            Some(why) => Err(failed(why)),
            None => Ok(self.is_frozen.get() && began.elapsed() < FROZEN_FOR),
        }
    }

    /// Writes the guest, whose disks are held, to a volume. Returns its bytes.
    pub(super) fn save(&self, path: &Path, permit: &dyn Permit) -> Result<u64> {
        let mut file = File::options().write(true).open(path).at("open", path)?;
        let mut stream = self.line()?.into_stream(Call::SaveAttach { migration: None, live: None }).map_err(failed)?;
        let (mut progress, mut piece) =
            (Progress { done_bytes: 0, total_bytes: self.spec()?.memory_mib * MIB }, Vec::new());
        while stream.by_ref().take(8 * MIB).read_to_end(&mut piece).map_err(failed)? > 0 {
            progress.done_bytes += piece.len() as u64;
            if progress.done_bytes > 2 * progress.total_bytes + 256 * MIB {
                return Err(failed("the guest's process sends more than the guest has"));
            }
            permit.go_on(progress)?;
            file.write_all(&piece).at("write", path)?;
            piece.clear();
        }
        file.sync_all().at("write", path)?;
        let socket = self.socket();
        self.storage.log.wait(async move { sent_whole(&socket).await })?.map_err(failed)?;
        Ok(progress.done_bytes)
    }

    /// Has closed disks go on, however long that takes. The log knows the end of every attempt that closed them. Not while headers may be
    /// half changed.
    pub(super) fn release(&self) {
        let log = &self.storage.log;
        let is_half = || log.fold().state.jobs.values().any(|job| job.vm == Some(self.vm) && job.must_finish());
        let mut wait = LOOK_EVERY;
        while let Some(Err(why)) = (self.spec().is_ok() && !is_half() && log.pause(Duration::ZERO)).then(|| self.open())
        {
            // At first it is only the lock of a file that is still being closed.
            if wait > Duration::from_secs(1) {
                tracing::warn!(vm = %self.vm, "the guest waits for its disks: {why}");
            }
            log.pause(wait);
            wait = (wait * 2).min(Duration::from_secs(4));
        }
        if let Some(agent) = self.storage.agent.guest_agent(self.vm).filter(|_| self.is_frozen.take())
            && let Ok(Err(why)) = log.wait(async move { agent.thaw().await })
        {
            tracing::warn!(vm = %self.vm, "the guest is thawed when its time is over: {why}");
        }
    }

    fn open(&self) -> Result {
        let mut line = self.line()?;
        let Status { switch: Some(switch), saving, .. } = self.settled(&mut line)? else { return Ok(()) };
        let is_current = || self.storage.log.is_current().then_some(()).ok_or(Error::Interrupted);
        let spec = is_current().and_then(|()| self.spec())?;
        let closed = || spec.disks.iter().filter(|disk| switch.disks.contains(&disk.id));
        self.storage.resolver.wait_for_records(closed());
        is_current()?;
        for disk in closed() {
            let config = self.storage.resolver.disk_config(disk, &[]).map_err(failed)?;
            // A try that failed at a later disk has left this one's files with the vmm, and their lock would keep every
            // retry out. Staging no files closes them.
            line.ask(Call::StageDisk { config: Box::new(config.clone()) }, &[]).map_err(failed)?;
            let files = open_files(&config, Access::Use).map_err(failed)?;
            line.ask(Call::StageDisk { config: Box::new(config) }, &files).map_err(failed)?;
        }
        if saving.is_some_and(|saving| saving.migration.is_none()) {
            line.ask(Call::Resume, &[]).map_err(failed)?;
        }
        line.ask(Call::OpenDisks, &[]).map_err(failed)?;
        self.settled(&mut line)?.switch.map_or(Ok(()), |switch| Err(failed(switch.failure.unwrap_or_default())))
    }
}
