//! Device manager operations for saving a guest and for receiving an incoming one.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use super::super::inventory::{DeviceRejection, SlotAssignment, UnplugAction};
use super::DeviceManager;
use crate::lease::quiesce::QuiesceError;
use crate::pci::{PciBus, PciError};
use crate::saved::header::DeviceHardware;
use crate::sync::locked;

/// How often a wait for disk files checks for cancellation.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl DeviceManager {
    /// Checks that a save can start: no hot plug or forced unplug is in progress. A pending cooperative unplug is
    /// allowed; it is saved, and the guest completes it on the destination.
    pub fn check_no_plug_in_progress(&self) -> Result<(), DeviceRejection> {
        locked(&self.inventory).check_no_plug_in_progress()
    }

    /// Presses the attention button for each accepted unplug that has not been signaled yet, so that it is part of the
    /// saved state. Call under [`hold`](Self::hold) while the guest is paused.
    pub fn request_pending_removals(&self, bus: &PciBus) -> Result<(), PciError> {
        let requested_slots = bus.requested_removals();
        let pending_unplugs = locked(&self.inventory).pending_unplugs();
        pending_unplugs.into_iter().try_for_each(|action| match action {
            UnplugAction::RequestRemoval(slot) if !requested_slots.contains(&slot) => bus.request_removal(slot),
            _ => Ok(()),
        })
    }

    /// The devices in the guest's slots, for the saved state's header. Excludes those that the guest has released and
    /// that are still closing. Call under [`hold`](Self::hold) while the guest is paused.
    pub fn shapes(&self, bus: &PciBus) -> BTreeMap<u8, DeviceHardware> {
        let present = locked(&self.inventory).present();
        let handles = locked(&self.state).handles.clone();
        let plugged_devices = present.into_iter().filter(|(assignment, _)| bus.is_occupied(assignment.slot));
        let shape = |(assignment, device): (SlotAssignment, _)| {
            Some((assignment.slot, handles.get(&assignment)?.shape(device)?))
        };
        plugged_devices.filter_map(shape).collect()
    }

    /// Waits until all disks of an incoming guest have their files. Returns false if canceled.
    pub fn wait_for_files(&self, is_canceled: impl Fn() -> bool) -> bool {
        loop {
            let disks_without_files: Vec<_> = self.storage().into_iter().filter(|disk| !disk.has_file()).collect();
            if disks_without_files.is_empty() || is_canceled() {
                return disks_without_files.is_empty();
            }
            disks_without_files.iter().filter(|disk| !disk.files().is_requested()).for_each(|disk| disk.request_file());
            let state = locked(&self.state);
            if disks_without_files.iter().all(|disk| !disk.has_file()) {
                let _ = self
                    .files_received
                    .wait_timeout(state, CANCEL_POLL_INTERVAL)
                    .unwrap_or_else(PoisonError::into_inner);
            }
        }
    }

    /// Opens the disks of an incoming guest, once the source has stopped writing to them.
    pub fn open_disks(&self) -> Result<(), QuiesceError> {
        self.storage().iter().try_for_each(|disk| disk.reopen())?;
        // If the lease has expired meanwhile, this closes them again.
        self.update_guarded_disks();
        Ok(())
    }
}
