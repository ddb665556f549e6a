//! Switches a running guest's disks to other files, for a snapshot, merge, storage migration or resize.
//!
//! ```text
//!         close_disks                       stage_disk for each, then open_disks
//! (none) ------------> Closing --> Closed ----------------------------------------> Opening --> (none)
//!                                    ^------------------- an open fails ---------------'
//! ```
//!
//! All disks stop at the same moment, and the guest's requests wait in their rings. The VMM makes no decisions here and
//! never aborts the switch. While the files are closed, hostd makes its changes and commits them to the log, so a guest
//! never writes to a file that the log does not reference.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use vmm_control::{DiskConfig, DiskSwitchState, DiskSwitchStatus};

use super::DeviceManager;
use crate::devices::block::BlockHandle;
use crate::error::chain;
use crate::lease::Phase;
use crate::lease::quiesce::Quiesce;
use crate::machine::inventory::DeviceRejection;
use crate::sandbox::ThreadRole;
use crate::sync::locked;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

type StagedDisks = BTreeMap<String, (DiskConfig, Vec<OwnedFd>)>;

pub(super) struct DiskFileSwitch {
    status: DiskSwitchStatus,
    staged: StagedDisks,
}

impl DeviceManager {
    pub fn switch_status(&self) -> Option<DiskSwitchStatus> {
        locked(&self.file_switch).as_ref().map(|switch| switch.status.clone())
    }

    pub fn close_disks(self: &Arc<Self>, disks: Vec<String>) -> Result<(), DeviceRejection> {
        let mut switch = locked(&self.file_switch);
        if switch.is_some() {
            return Err(DeviceRejection::Switching);
        }
        if self.opener.lease.phase() != Phase::Valid {
            return Err(DeviceRejection::LeaseExpired);
        }
        disks.iter().try_for_each(|id| locked(&self.inventory).device(id).map(drop))?;
        let disk_ids = disks.clone();
        self.spawn_switch_step(move |manager| manager.close_all(&disk_ids).map(|()| true))?;
        let status = DiskSwitchStatus { state: DiskSwitchState::Closing, disks, failure: None };
        *switch = Some(DiskFileSwitch { status, staged: StagedDisks::new() });
        Ok(())
    }

    pub fn stage_disk(&self, config: DiskConfig, files: Vec<OwnedFd>) -> Result<(), DeviceRejection> {
        let mut switch = locked(&self.file_switch);
        let switch = require_closed(&mut switch)?;
        if !switch.status.disks.contains(&config.id) {
            return Err(DeviceRejection::NotFound { id: config.id });
        }
        switch.staged.insert(config.id.clone(), (config, files));
        Ok(())
    }

    pub fn open_staged(self: &Arc<Self>) -> Result<(), DeviceRejection> {
        let mut switch = locked(&self.file_switch);
        let switch = require_closed(&mut switch)?;
        let staged = std::mem::take(&mut switch.staged);
        if matches!(self.opener.lease.phase(), Phase::Expired | Phase::Quiesced) {
            return Err(DeviceRejection::LeaseExpired);
        }
        self.spawn_switch_step(move |manager| manager.open_all_staged(staged).map(|()| false))?;
        (switch.status.state, switch.status.failure) = (DiskSwitchState::Opening, None);
        Ok(())
    }

    /// Runs `work` on a thread that may block on storage, while resets are held off. `work` returns whether the disks
    /// are closed afterwards.
    fn spawn_switch_step(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<bool, String> + Send + 'static,
    ) -> Result<(), DeviceRejection> {
        let manager = Arc::clone(self);
        let task = move || {
            let _connect_guard = manager.lock_connections();
            manager.wait_for_machine();
            let result = work(&manager);
            let closed_disks = manager.disks().into_iter().filter(|disk| disk.files().is_revoked());
            let disks = closed_disks.map(|disk| disk.name().to_owned()).collect();
            let status = DiskSwitchStatus { state: DiskSwitchState::Closed, disks, failure: result.clone().err() };
            *locked(&manager.file_switch) =
                (result != Ok(false)).then(|| DiskFileSwitch { status, staged: StagedDisks::new() });
        };
        ThreadRole::PlugOpen
            .spawn("", task)
            .map(drop)
            .map_err(|source| DeviceRejection::Thread { id: "disks".to_owned(), source })
    }

    fn close_all(&self, disk_ids: &[String]) -> Result<(), String> {
        let (gate, deadline) = (self.opener.lease.disk_gate(), Instant::now() + DRAIN_TIMEOUT);
        gate.begin_file_switch();
        while gate.submitters() > 0 && Instant::now() < deadline {
            std::thread::sleep(DRAIN_POLL_INTERVAL);
        }
        let is_selected = |disk: &Arc<BlockHandle>| disk_ids.iter().any(|id| id == disk.name());
        let disks: Vec<_> = self.disks().into_iter().filter(is_selected).collect();
        disks.iter().try_for_each(|disk| disk.cancel_and_drain(deadline).map(drop)).map_err(|error| chain(&error))?;
        for disk in disks {
            disk.close();
            let close_failed = disk.files().are_available();
            disk.files().revoke();
            if close_failed {
                return Err(format!("cannot close disk {}", disk.name()));
            }
        }
        Ok(())
    }

    fn open_all_staged(&self, mut staged: StagedDisks) -> Result<(), String> {
        for disk in self.disks().iter().filter(|disk| disk.files().is_revoked()) {
            let (config, files) =
                staged.remove(disk.name()).ok_or_else(|| format!("no files were staged for disk {}", disk.name()))?;
            let replace_result = disk.files().replace(&config, files).map_err(|error| chain(&error));
            replace_result
                .and_then(|()| disk.open_as(&config).map_err(|error| chain(&error)))
                .inspect_err(|_| disk.files().revoke())?;
            locked(&self.inventory).set_files(&config);
        }
        // If the lease has expired meanwhile, this closes the disks again. If it was renewed, it is waiting for their
        // files.
        self.update_guarded_disks();
        self.opener.lease.notify_files_received();
        self.opener.lease.disk_gate().end_file_switch();
        self.disks().iter().for_each(|disk| disk.kick());
        Ok(())
    }
}

fn require_closed(switch: &mut Option<DiskFileSwitch>) -> Result<&mut DiskFileSwitch, DeviceRejection> {
    switch.as_mut().filter(|switch| switch.status.state == DiskSwitchState::Closed).ok_or(DeviceRejection::NotClosed)
}
