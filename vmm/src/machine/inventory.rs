//! The hot plug state machine for a guest's disks and NICs and their slots. It does no I/O.
//!
//! The inventory outlives the machine: a reset builds the next one from it. [`device_manager`](super::device_manager)
//! executes its decisions.
//!
//! ```text
//! plug -> Opening -> Present -> Leaving -> (gone)
//!            |  unplug: abandoned, gone when the open returns
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use vmm_control::DeviceConfig;
use vmm_control::{ConfigError, DeviceKind, DeviceState, DeviceStatus, DiskConfig, ErrorCode, Fault, VmmConfig};

use crate::devices::block::files::FilesRejection;
use crate::pci::topology::slot_address;

/// Maximum of concurrent opens. With hung storage, each one blocks a thread.
pub const MAX_CONCURRENT_PLUGS: usize = 4;
/// Minimum interval between attention button presses. The guest waits five seconds, during which a second press cancels
/// the first, and needs a moment to start blinking the indicator.
pub const MIN_BUTTON_PRESS_INTERVAL: Duration = Duration::from_secs(6);

/// The reason why a device request was rejected.
#[derive(Debug, thiserror::Error)]
pub enum DeviceRejection {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("no free slot for {id}")]
    NoSlot { id: String },
    #[error("slot {slot} is used by {occupant}")]
    SlotTaken { slot: u8, occupant: String },
    #[error("another device has the id {id}")]
    IdTaken { id: String },
    #[error("{id} is being unplugged; retry when that has finished")]
    Unplugging { id: String },
    #[error("no device has the id {id}")]
    NotFound { id: String },
    #[error("the id {id} matches both a disk and a NIC")]
    Ambiguous { id: String },
    #[error("{id} is not a NIC")]
    NotANic { id: String },
    #[error("{MAX_CONCURRENT_PLUGS} devices are already being opened; check that their storage responds")]
    Busy,
    #[error("{id} is being plugged; save the guest when that has finished")]
    Plugging { id: String },
    #[error("{id} is being forcibly unplugged; save the guest when that has finished")]
    ForcedUnplugPending { id: String },
    #[error("the guest's lease has expired")]
    LeaseExpired,
    #[error("the guest's disks are being switched to other files")]
    Switching,
    #[error("the guest has no closed disks")]
    NotClosed,
    #[error("the request has no tap; send its file descriptor with the request")]
    NoTap,
    #[error(transparent)]
    Files(#[from] FilesRejection),
    #[error("cannot start a thread to open {id}")]
    Thread {
        id: String,
        #[source]
        source: std::io::Error,
    },
}

impl DeviceRejection {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Config(_) | Self::Ambiguous { .. } | Self::NotANic { .. } | Self::NoTap => ErrorCode::BadRequest,
            Self::Files(FilesRejection::NotRequested { .. }) => ErrorCode::InvalidState,
            Self::Files(_) => ErrorCode::BadRequest,
            Self::NoSlot { .. } | Self::SlotTaken { .. } | Self::IdTaken { .. } => ErrorCode::InUse,
            Self::Unplugging { .. }
            | Self::Plugging { .. }
            | Self::ForcedUnplugPending { .. }
            | Self::Busy
            | Self::LeaseExpired => ErrorCode::InvalidState,
            Self::Switching | Self::NotClosed => ErrorCode::InvalidState,
            Self::NotFound { .. } => ErrorCode::NotFound,
            Self::Thread { .. } => ErrorCode::Failed,
        }
    }

    /// Converts to a control protocol error.
    pub fn fault(&self) -> Fault {
        let message = match std::error::Error::source(self) {
            Some(cause) if !self.to_string().ends_with(&cause.to_string()) => format!("{self}: {cause}"),
            _ => self.to_string(),
        };
        Fault { code: self.code(), message }
    }
}

/// Distinguishes successive uses of the same slot.
pub type PlugId = u64;

/// Identifies one use of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotAssignment {
    pub slot: u8,
    pub plug_id: PlugId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlugState {
    Opening { is_canceled: bool },
    Present,
    Unplugging { button_pressed_at: Option<Instant>, forced: bool },
}

#[derive(Debug)]
struct Entry {
    config: DeviceConfig,
    plug_id: PlugId,
    state: PlugState,
    /// A NIC's link state.
    link_up: bool,
}

/// The action needed for a hot plug request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlugAction {
    Open(SlotAssignment),
    /// The request repeats an earlier one.
    AlreadyPlugged,
}

/// The action needed for a hot unplug request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnplugAction {
    /// Press the attention button.
    RequestRemoval(u8),
    /// Remove the device without the guest's cooperation.
    ForceRemoval(u8),
    /// Do nothing: the button was just pressed, or the device is still being opened and is dropped afterwards.
    Wait,
}

/// Disks and NICs, by slot.
#[derive(Debug)]
pub struct Inventory {
    /// The configuration without devices, against which new devices are validated.
    base_config: VmmConfig,
    entries: BTreeMap<u8, Entry>,
    last_plug_id: PlugId,
}

impl Inventory {
    /// Assigns slots to a configuration's devices: first those with an explicit slot, then the others in order.
    pub fn new(config: &VmmConfig) -> Result<Self, DeviceRejection> {
        config.check_guest()?;
        let (with_slot, without_slot): (Vec<_>, Vec<_>) = config.devices().partition(|device| device.slot().is_some());
        let mut inventory = Self { base_config: config.without_devices(), entries: BTreeMap::new(), last_plug_id: 0 };
        for device in with_slot.into_iter().chain(without_slot) {
            let slot = inventory.find_slot(&device)?;
            inventory.insert_entry(slot, device, PlugState::Present);
        }
        Ok(inventory)
    }

    fn insert_entry(&mut self, slot: u8, config: DeviceConfig, state: PlugState) -> SlotAssignment {
        self.last_plug_id += 1;
        let plug_id = self.last_plug_id;
        let link_up = !matches!(&config, DeviceConfig::Nic(nic) if nic.link_down);
        self.entries.insert(slot, Entry { config, plug_id, state, link_up });
        SlotAssignment { slot, plug_id }
    }

    fn find_slot(&self, device: &DeviceConfig) -> Result<u8, DeviceRejection> {
        let Some(slot) = device.slot() else {
            let free_slot =
                device.kind().slots_of(self.base_config.machine).find(|slot| self.occupant(*slot).is_none());
            return free_slot.ok_or_else(|| DeviceRejection::NoSlot { id: device.id().to_owned() });
        };
        match self.occupant(slot) {
            None => Ok(slot),
            Some(occupant_id) => Err(DeviceRejection::SlotTaken { slot, occupant: occupant_id.to_owned() }),
        }
    }

    /// The ID of the device in a slot, which may be a host device.
    fn occupant(&self, slot: u8) -> Option<&str> {
        let host_device = self.base_config.pci_devices.iter().find(|device| device.slot == slot);
        self.entries.get(&slot).map(|entry| entry.config.id()).or(host_device.map(|device| &*device.id))
    }

    fn find(&self, id: &str) -> Result<u8, DeviceRejection> {
        let mut matching_slots =
            self.entries.iter().filter(|(_, entry)| entry.config.id() == id).map(|(slot, _)| *slot);
        match (matching_slots.next(), matching_slots.next()) {
            (None, _) => Err(DeviceRejection::NotFound { id: id.to_owned() }),
            (Some(slot), None) => Ok(slot),
            (Some(_), Some(_)) => Err(DeviceRejection::Ambiguous { id: id.to_owned() }),
        }
    }

    fn entry_mut(&mut self, assignment: SlotAssignment) -> Option<&mut Entry> {
        self.entries.get_mut(&assignment.slot).filter(|entry| entry.plug_id == assignment.plug_id)
    }

    /// Registers a hot plug request. Idempotent: a repeated request returns [`PlugAction::AlreadyPlugged`].
    pub fn plug(&mut self, device: DeviceConfig) -> Result<PlugAction, DeviceRejection> {
        match self.find(device.id()) {
            Err(DeviceRejection::NotFound { .. }) => {}
            Err(other) => return Err(other),
            Ok(slot) => {
                let id = || device.id().to_owned();
                // Two requests still match if only one of them specifies the slot.
                let same_slot = device.slot().is_none_or(|requested| requested == slot);
                let same_device = |entry: &Entry| entry.config.clone().without_slot() == device.clone().without_slot();
                return match self.entries.get(&slot) {
                    Some(entry) if !same_slot || !same_device(entry) => Err(DeviceRejection::IdTaken { id: id() }),
                    Some(Entry {
                        state: PlugState::Unplugging { .. } | PlugState::Opening { is_canceled: true },
                        ..
                    }) => Err(DeviceRejection::Unplugging { id: id() }),
                    _ => Ok(PlugAction::AlreadyPlugged),
                };
            }
        }
        let slot = self.find_slot(&device)?;
        self.config_with(&device).check_guest()?;
        let opening = self.entries.values().filter(|entry| matches!(entry.state, PlugState::Opening { .. }));
        if opening.count() >= MAX_CONCURRENT_PLUGS {
            return Err(DeviceRejection::Busy);
        }
        Ok(PlugAction::Open(self.insert_entry(slot, device, PlugState::Opening { is_canceled: false })))
    }

    /// Records a disk's new files, so that the next machine opens them.
    pub fn set_files(&mut self, new_config: &DiskConfig) {
        for entry in self.entries.values_mut() {
            if let DeviceConfig::Disk(disk) = &mut entry.config
                && disk.id == new_config.id
            {
                (disk.path, disk.format, disk.backing) =
                    (new_config.path.clone(), new_config.format, new_config.backing.clone());
            }
        }
    }

    /// The configuration with `device` added.
    fn config_with(&self, device: &DeviceConfig) -> VmmConfig {
        let present = self.entries.values().map(|entry| &entry.config);
        present.chain([device]).cloned().fold(self.base_config.clone(), VmmConfig::with_device)
    }

    /// Marks a device as opened and ready to connect. Returns false if the hot plug was canceled.
    pub fn mark_opened(&mut self, assignment: SlotAssignment) -> bool {
        let is_requested = self.is_wanted(assignment);
        if let Some(entry) = self.entry_mut(assignment).filter(|_| is_requested) {
            entry.state = PlugState::Present;
        }
        is_requested
    }

    /// Whether no unplug has been requested since the hot plug.
    pub fn is_wanted(&self, assignment: SlotAssignment) -> bool {
        let entry = self.entries.get(&assignment.slot).filter(|entry| entry.plug_id == assignment.plug_id);
        entry.is_some_and(|entry| matches!(entry.state, PlugState::Opening { is_canceled: false } | PlugState::Present))
    }

    /// Registers a hot unplug request.
    pub fn unplug(&mut self, id: &str, force: bool, now: Instant) -> Result<UnplugAction, DeviceRejection> {
        let slot = self.find(id)?;
        let Some(entry) = self.entries.get_mut(&slot) else {
            return Err(DeviceRejection::NotFound { id: id.to_owned() });
        };
        let (button_pressed_at, forced) = match entry.state {
            PlugState::Opening { .. } => {
                entry.state = PlugState::Opening { is_canceled: true };
                return Ok(UnplugAction::Wait);
            }
            PlugState::Present => (None, force),
            PlugState::Unplugging { button_pressed_at, forced } => (button_pressed_at, forced || force),
        };
        let was_recently_pressed = button_pressed_at.is_some_and(|button_pressed_at| {
            now.saturating_duration_since(button_pressed_at) < MIN_BUTTON_PRESS_INTERVAL
        });
        let (action, button_pressed_at) = match (force, was_recently_pressed) {
            (true, _) => (UnplugAction::ForceRemoval(slot), button_pressed_at),
            (false, true) => (UnplugAction::Wait, button_pressed_at),
            (false, false) => (UnplugAction::RequestRemoval(slot), Some(now)),
        };
        entry.state = PlugState::Unplugging { button_pressed_at, forced };
        Ok(action)
    }

    /// Marks a device as leaving, because the restored state has a pending removal or the guest ejected it.
    pub fn mark_unplugging(&mut self, slot: u8) -> Option<SlotAssignment> {
        let entry = self.entries.get_mut(&slot)?;
        if entry.state == PlugState::Present {
            entry.state = PlugState::Unplugging { button_pressed_at: None, forced: false };
        }
        matches!(entry.state, PlugState::Unplugging { .. }).then_some(SlotAssignment { slot, plug_id: entry.plug_id })
    }

    /// The pending unplug actions, to issue when a machine starts with these devices.
    pub fn pending_unplugs(&self) -> Vec<UnplugAction> {
        let leaving = |(slot, entry): (&u8, &Entry)| match entry.state {
            PlugState::Unplugging { forced: true, .. } => Some(UnplugAction::ForceRemoval(*slot)),
            PlugState::Unplugging { forced: false, .. } => Some(UnplugAction::RequestRemoval(*slot)),
            PlugState::Opening { .. } | PlugState::Present => None,
        };
        self.entries.iter().filter_map(leaving).collect()
    }

    /// Records that the guest declined to release a device, and returns its id.
    pub fn cancel_unplug(&mut self, slot: u8) -> Option<String> {
        let entry = self.entries.get_mut(&slot)?;
        if !matches!(entry.state, PlugState::Unplugging { .. }) {
            return None;
        }
        entry.state = PlugState::Present;
        Some(entry.config.id().to_owned())
    }

    /// Removes a device and returns its id, unless the slot has been reused.
    pub fn remove(&mut self, assignment: SlotAssignment) -> Option<String> {
        self.entry_mut(assignment)?;
        self.entries.remove(&assignment.slot).map(|entry| entry.config.id().to_owned())
    }

    /// Removes and returns the devices being unplugged. Called on reset, after which the guest no longer uses them.
    pub fn remove_unplugging(&mut self) -> Vec<(SlotAssignment, String)> {
        let leaving = self.entries.iter().filter(|(_, entry)| matches!(entry.state, PlugState::Unplugging { .. }));
        let assignments: Vec<_> =
            leaving.map(|(slot, entry)| SlotAssignment { slot: *slot, plug_id: entry.plug_id }).collect();
        assignments.into_iter().filter_map(|assignment| Some((assignment, self.remove(assignment)?))).collect()
    }

    /// Checks that no hot plug or forced unplug is in progress.
    pub fn check_no_plug_in_progress(&self) -> Result<(), DeviceRejection> {
        for entry in self.entries.values() {
            let id = || entry.config.id().to_owned();
            match entry.state {
                PlugState::Opening { is_canceled: false } => return Err(DeviceRejection::Plugging { id: id() }),
                PlugState::Unplugging { forced: true, .. } => {
                    return Err(DeviceRejection::ForcedUnplugPending { id: id() });
                }
                // A canceled hot plug never reaches the guest.
                PlugState::Opening { is_canceled: true }
                | PlugState::Present
                | PlugState::Unplugging { forced: false, .. } => {}
            }
        }
        Ok(())
    }

    /// The devices that a new machine is built with.
    pub fn present(&self) -> Vec<(SlotAssignment, DeviceConfig)> {
        let present = self.entries.iter().filter(|(_, entry)| !matches!(entry.state, PlugState::Opening { .. }));
        present
            .map(|(slot, entry)| (SlotAssignment { slot: *slot, plug_id: entry.plug_id }, entry.config.clone()))
            .collect()
    }

    /// Records a NIC's link state and returns its slot.
    pub fn set_link(&mut self, nic: &str, up: bool) -> Result<u8, DeviceRejection> {
        let is_this_nic = |entry: &Entry| entry.config.kind() == DeviceKind::Nic && entry.config.id() == nic;
        let Some((slot, entry)) = self.entries.iter_mut().find(|(_, entry)| is_this_nic(entry)) else {
            let id = nic.to_owned();
            let is_disk = self.entries.values().any(|entry| entry.config.id() == nic);
            return Err(if is_disk { DeviceRejection::NotANic { id } } else { DeviceRejection::NotFound { id } });
        };
        entry.link_up = up;
        Ok(*slot)
    }

    pub fn link_is_up(&self, slot: u8) -> bool {
        self.entries.get(&slot).is_none_or(|entry| entry.link_up)
    }

    pub fn device(&self, id: &str) -> Result<DeviceStatus, DeviceRejection> {
        let slot = self.find(id)?;
        let device_status = self.status().into_iter().find(|device| device.slot == slot);
        device_status.ok_or_else(|| DeviceRejection::NotFound { id: id.to_owned() })
    }

    pub fn status(&self) -> Vec<DeviceStatus> {
        let status = |(slot, entry): (&u8, &Entry)| {
            Some(DeviceStatus {
                id: entry.config.id().to_owned(),
                kind: entry.config.kind(),
                slot: *slot,
                address: slot_address(*slot)?.to_string(),
                state: match entry.state {
                    PlugState::Opening { is_canceled: false } => DeviceState::Plugging,
                    PlugState::Present => DeviceState::Present,
                    PlugState::Unplugging { .. } | PlugState::Opening { is_canceled: true } => DeviceState::Unplugging,
                },
                link_up: (entry.config.kind() == DeviceKind::Nic).then_some(entry.link_up),
            })
        };
        self.entries.iter().filter_map(status).collect()
    }
}
