//! Lifecycle of a running guest's hot-pluggable devices: open, connect to a slot, request removal, drain and close.
//!
//! Hot plug: [`DeviceManager::plug_disk`] (control thread) reserves a slot in the [`inventory`](super::inventory) and
//! spawns a thread, which opens the disk without a timeout, connects it to the machine and sends a notice.
//!
//! Hot unplug: [`DeviceManager::unplug`] passes the request to the `plug` thread, which presses the slot's attention
//! button. When the guest powers the slot off, the vCPU thread sends an event to `plug`. That spawns a thread, which
//! drains the device without a timeout, closes it and sends a notice. Neither the control thread nor a vCPU ever waits
//! for storage, and a hung disk blocks no other device.
//!
//! The manager outlives the machine. A reset [detaches](DeviceManager::detach) the old machine and builds the next with
//! the current devices; a device that is being opened meanwhile waits for the new machine.

mod saved;
mod switch;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Instant;

use pnet_base::MacAddr;
use vmm_control::{DeviceConfig, DeviceStatus, DiskConfig, NicConfig, Notice, VmmConfig};

use super::build::StartMode;
use super::inventory::{DeviceRejection, Inventory, PlugAction, SlotAssignment, UnplugAction};
pub use super::open_device::OpenFiles;
use super::open_device::{
    Backend, DeviceHandle, DeviceOpener, DeviceWiring, Frontend, NicHardware, OpenDevice, PlugError, Storage,
    close_with_retry,
};
use crate::devices::block::BlockHandle;
use crate::devices::net::{KernelTap, NetHandle};
use crate::devices::usb::host::ports::UsbPorts;
use crate::devices::vfio::Passthrough;
use crate::firmware::files::BootDevices;
use crate::lease::Phase;
use crate::lease::quiesce::Quiesce;
use crate::pci::topology::slot_address;
use crate::pci::{PciBus, PciError, SharedFunction, SlotEvents};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// The current machine.
#[derive(Clone)]
struct CurrentMachine {
    bus: Arc<PciBus>,
    connections: DeviceWiring,
}

/// An event for the `plug` thread.
enum Event {
    RequestRemoval(u8),
    ForceRemoval(u8),
    Ejected { machine_generation: u64, slot: u8, device: SharedFunction },
    RemovalDeclined { machine_generation: u64, slot: u8 },
}

#[derive(Default)]
struct DeviceManagerState {
    current_machine: Option<CurrentMachine>,
    /// Machine generation, used to ignore slot events from earlier machines.
    machine_generation: u64,
    /// Handles of the machine's devices, including those being unplugged.
    handles: BTreeMap<SlotAssignment, DeviceHandle>,
    /// Backends of the devices for the next machine.
    backends: BTreeMap<SlotAssignment, Backend>,
}

pub struct DeviceManager {
    opener: DeviceOpener,
    nics: NicHardware,
    /// Set before the first machine is built, if the guest has PCI devices of the host.
    pub(crate) passthrough: OnceLock<Arc<Passthrough>>,
    usb: Option<Arc<UsbPorts>>,
    inventory: Mutex<Inventory>,
    state: Mutex<DeviceManagerState>,
    machine_attached: Condvar,
    files_received: Condvar,
    /// Held while connecting or removing a device, and while detaching the machine.
    connect_lock: Mutex<()>,
    /// Held while updating the lease's list of guarded disks, so that an older list cannot replace a newer one.
    guarded_disks_lock: Mutex<()>,
    file_switch: Mutex<Option<switch::DiskFileSwitch>>,
    events: Sender<Event>,
}

impl DeviceManager {
    /// Creates the manager for a configuration's devices. `taps` are in NIC order; `files` holds the descriptors of
    /// disks that are not opened by path.
    pub fn new(
        config: &VmmConfig,
        taps: Vec<KernelTap>,
        mut files: OpenFiles,
        opener: DeviceOpener,
    ) -> Result<Arc<Self>, Box<dyn std::error::Error>> {
        let inventory = Inventory::new(config)?;
        let mut taps = config.nics.iter().map(|nic| nic.id.clone()).zip(taps).collect();
        let mut state = DeviceManagerState::default();
        for (assignment, device) in inventory.present() {
            if let Some(backend) = opener.backend(&device, &mut taps, &mut files)? {
                state.backends.insert(assignment, backend);
            }
        }
        let (events, event_receiver) = channel();
        let manager = Arc::new(Self {
            opener,
            nics: NicHardware { queue_pairs: config.nic_queue_pairs(), is_version_3: config.machine.is_version_3() },
            passthrough: OnceLock::new(),
            usb: (config.tablet && config.machine.is_version_3()).then(Arc::default),
            inventory: Mutex::new(inventory),
            state: Mutex::new(state),
            machine_attached: Condvar::new(),
            files_received: Condvar::new(),
            connect_lock: Mutex::new(()),
            guarded_disks_lock: Mutex::new(()),
            file_switch: Mutex::new(None),
            events,
        });
        if let Some(ports) = &manager.usb {
            // hostd can attach a device before the first machine is built.
            manager.opener.lease.set_guarded_disks(vec![Arc::clone(ports) as _]);
        }
        let weak = Arc::downgrade(&manager);
        ThreadRole::Plug.spawn("", move || serve(&weak, &event_receiver))?;
        Ok(manager)
    }

    /// The ports for USB devices of the host, if the machine has them.
    pub(crate) fn usb(&self) -> Option<&Arc<UsbPorts>> {
        self.usb.as_ref()
    }

    // -- Requests from hostd: the response comes from the inventory, and other threads do the work.

    /// Reserves a slot for a disk and opens it in the background. Returns before the disk is attached.
    pub fn plug_disk(self: &Arc<Self>, disk: DiskConfig, files: Vec<OwnedFd>) -> Result<DeviceStatus, DeviceRejection> {
        let files = self.opener.disk_files(&disk, files)?;
        self.plug(DeviceConfig::Disk(disk), Some(Backend::Files(files)))
    }

    /// Reserves a slot for a NIC and opens it in the background, with a descriptor for each queue of the tap. If the
    /// NIC is already known, the descriptors are closed.
    pub(crate) fn plug_nic(
        self: &Arc<Self>,
        nic: NicConfig,
        queues: Vec<OwnedFd>,
    ) -> Result<DeviceStatus, DeviceRejection> {
        self.plug(DeviceConfig::Nic(nic), (!queues.is_empty()).then_some(Backend::NewTap(queues)))
    }

    fn plug(self: &Arc<Self>, device: DeviceConfig, backend: Option<Backend>) -> Result<DeviceStatus, DeviceRejection> {
        if self.opener.lease.phase() != Phase::Valid {
            return Err(DeviceRejection::LeaseExpired);
        }
        let id = device.id().to_owned();
        // Read the status under the same lock, or a disk that fails immediately would be missing from the response.
        let (plug_action, status) = {
            let mut inventory = locked(&self.inventory);
            (inventory.plug(device.clone())?, inventory.device(&id)?)
        };
        if let PlugAction::Open(assignment) = plug_action {
            let Some(backend) = backend else {
                locked(&self.inventory).remove(assignment);
                return Err(DeviceRejection::NoTap);
            };
            let manager = Arc::clone(self);
            let task = move || manager.open_and_connect(assignment, &device, backend);
            if let Err(source) = ThreadRole::PlugOpen.spawn("", task) {
                locked(&self.inventory).remove(assignment);
                return Err(DeviceRejection::Thread { id, source });
            }
        }
        Ok(status)
    }

    /// Requests that the guest release a device or, with `force`, removes it.
    pub fn unplug(&self, id: &str, force: bool) -> Result<DeviceStatus, DeviceRejection> {
        let (action, status) = {
            let mut inventory = locked(&self.inventory);
            (inventory.unplug(id, force, Instant::now())?, inventory.device(id)?)
        };
        self.queue_unplug(action);
        Ok(status)
    }

    /// Sets a NIC's link up or down.
    pub fn set_link(&self, nic: &str, up: bool) -> Result<(), DeviceRejection> {
        let slot = locked(&self.inventory).set_link(nic, up)?;
        let entry = self.handles().into_iter().find(|(assignment, _)| assignment.slot == slot);
        if let Some(nic) = entry.and_then(|(_, handle)| handle.nic())
            && let Err(error) = nic.set_link(up)
        {
            // The NIC is stopping. Its replacement gets the requested link state from the inventory.
            tracing::debug!(nic = nic.name(), %error, "cannot set the link state of a stopped NIC");
        }
        Ok(())
    }

    /// Passes open files to a disk that is waiting for them.
    pub fn provide_files(&self, disk: &str, files: Vec<OwnedFd>) -> Result<(), DeviceRejection> {
        let handle = self.storage().into_iter().find(|handle| handle.name() == disk);
        handle.ok_or_else(|| DeviceRejection::NotFound { id: disk.to_owned() })?.files().provide(files)?;
        self.opener.lease.notify_files_received();
        let _state_guard = locked(&self.state);
        self.files_received.notify_all();
        Ok(())
    }

    /// The disks that are waiting for their files.
    pub fn disks_needing_files(&self) -> Vec<String> {
        let disks_needing_files = self.storage().into_iter().filter(|disk| disk.files().is_requested());
        disks_needing_files.map(|disk| disk.name().to_owned()).collect()
    }

    /// The highest written offset of each disk image.
    pub fn written_ends(&self) -> BTreeMap<String, u64> {
        let written_end = |disk: &Arc<BlockHandle>| {
            Some((disk.name().to_owned(), disk.files().written_end()?.load(Ordering::Relaxed)))
        };
        self.disks().iter().filter_map(written_end).filter(|(_, end)| *end > 0).collect()
    }

    pub fn status(&self) -> Vec<DeviceStatus> {
        locked(&self.inventory).status()
    }

    fn queue_unplug(&self, action: UnplugAction) {
        let event = match action {
            UnplugAction::RequestRemoval(slot) => Event::RequestRemoval(slot),
            UnplugAction::ForceRemoval(slot) => Event::ForceRemoval(slot),
            UnplugAction::Wait => return,
        };
        // The receiver lives as long as the manager.
        let _ = self.events.send(event);
    }

    // -- Calls from the machine

    fn handles(&self) -> Vec<(SlotAssignment, DeviceHandle)> {
        locked(&self.state).handles.iter().map(|(assignment, handle)| (*assignment, handle.clone())).collect()
    }

    /// The slots of the configured boot devices that are present, in boot order, for the firmware.
    pub fn boot_devices(&self, config: &VmmConfig) -> BootDevices {
        let present = locked(&self.inventory).present();
        let slot_and_bus = |disk: &DiskConfig| {
            let is_this_disk = |device: &DeviceConfig| matches!(device, DeviceConfig::Disk(it) if it.id == disk.id);
            present.iter().find(|(_, device)| is_this_disk(device)).map(|(assignment, _)| (assignment.slot, disk.bus))
        };
        let is_nic = |device: &DeviceConfig| matches!(device, DeviceConfig::Nic(_));
        // NICs are assigned from the last slot down, and the first NIC is tried first.
        let nics =
            present.iter().rev().filter(|(_, device)| is_nic(device)).map(|(assignment, _)| assignment.slot).collect();
        let disks = config.disks.iter().filter_map(slot_and_bus).collect();
        BootDevices { disks, cdroms: config.cdroms.len(), nics }
    }

    /// The devices that the guest has, with their slots.
    pub(super) fn present_devices(&self) -> Vec<(u8, DeviceConfig)> {
        let present = locked(&self.inventory).present();
        present.into_iter().map(|(assignment, device)| (assignment.slot, device)).collect()
    }

    pub fn disks(&self) -> Vec<Arc<BlockHandle>> {
        self.handles().iter().filter_map(|(_, handle)| handle.disk()).collect()
    }

    /// Everything that holds storage files open.
    pub fn storage(&self) -> Vec<Arc<dyn Storage>> {
        let disks = self.disks().into_iter().map(|disk| disk as Arc<dyn Storage>);
        disks.chain(self.opener.variables.clone().map(|variables| variables as Arc<dyn Storage>)).collect()
    }

    /// The MAC address and tap of each NIC.
    pub fn macs_and_taps(&self) -> Vec<(MacAddr, Arc<KernelTap>)> {
        self.handles().iter().filter_map(|(_, handle)| handle.mac_and_tap()).collect()
    }

    pub fn nics(&self) -> Vec<Arc<NetHandle>> {
        self.handles().iter().filter_map(|(_, handle)| handle.nic()).collect()
    }

    /// Opens the devices for a new machine. An incoming guest's disks stay closed until
    /// [`open_disks`](Self::open_disks).
    pub(super) fn open_frontends(&self, start_mode: StartMode) -> Result<Vec<(u8, Frontend)>, PlugError> {
        let present = locked(&self.inventory).present();
        let mut devices = Vec::with_capacity(present.len());
        for (assignment, device) in present {
            let backend = locked(&self.state).backends.remove(&assignment);
            let opened = self.opener.open(&device, backend, start_mode, self.nics)?;
            self.publish_handle(assignment, opened.handle);
            devices.push((assignment.slot, opened.device));
        }
        Ok(devices)
    }

    /// The event sink for the slots of the machine being built.
    pub fn slot_events(&self) -> Arc<dyn SlotEvents> {
        let machine_generation = locked(&self.state).machine_generation + 1;
        Arc::new(SlotEventSender { machine_generation, events: self.events.clone() })
    }

    /// Attaches a newly built machine, which enables hot plug.
    pub fn attach(&self, bus: Arc<PciBus>, connections: DeviceWiring) {
        {
            let mut state = locked(&self.state);
            state.machine_generation += 1;
            state.current_machine = Some(CurrentMachine { bus, connections });
            self.machine_attached.notify_all();
        }
        self.update_guarded_disks();
        self.sync_with_guest();
    }

    /// Synchronizes the inventory with the machine's device state, for example after a restore.
    pub fn sync_with_guest(&self) {
        let Some(CurrentMachine { bus, .. }) = locked(&self.state).current_machine.clone() else {
            return;
        };
        // The saved state may predate a request to set a link down.
        self.handles()
            .into_iter()
            .for_each(|(assignment, handle)| self.apply_requested_link_state(assignment, &handle));
        let link_down_nics: Vec<_> = self.nics().into_iter().filter(|nic| !nic.is_link_up()).collect();
        let mut inventory = locked(&self.inventory);
        for nic in link_down_nics {
            // A NIC that is being unplugged has no link state.
            let _ = inventory.set_link(nic.name(), false);
        }
        // A removal that was requested before the save is still in progress.
        let requested_slots: Vec<u8> =
            bus.requested_removals().into_iter().filter(|slot| inventory.mark_unplugging(*slot).is_some()).collect();
        // Issue the unplug requests that arrived while the machine was being built.
        let pending_unplugs = inventory
            .pending_unplugs()
            .into_iter()
            .filter(|action| !requested_slots.iter().any(|slot| *action == UnplugAction::RequestRemoval(*slot)));
        pending_unplugs.for_each(|action| self.queue_unplug(action));
    }

    /// Returns a guard that blocks connecting and removing devices.
    pub fn lock_connections(&self) -> MutexGuard<'_, ()> {
        locked(&self.connect_lock)
    }

    /// Detaches the machine before teardown, so that nothing more is connected to it. The device handles remain for
    /// stopping the devices.
    pub fn detach(&self) {
        let _connect_guard = self.lock_connections();
        locked(&self.state).current_machine = None;
    }

    /// Releases the devices of a stopped machine. Pending unplugs complete, because the guest no longer uses them.
    /// `drained` is false if I/O is still in the kernel; the process then exits and sends no further notices.
    pub fn release_handles(&self, drained: bool) {
        let mut handles = std::mem::take(&mut locked(&self.state).handles);
        if drained {
            for (assignment, id) in locked(&self.inventory).remove_unplugging() {
                if let Some(handle) = handles.remove(&assignment) {
                    close_with_retry(&handle, || true);
                }
                self.notify_unplugged(id);
            }
        }
        let mut state = locked(&self.state);
        for (assignment, handle) in handles {
            state.backends.insert(assignment, handle.backend());
        }
        drop(state);
        self.update_guarded_disks();
    }

    /// Publishes a device's handle, for stopping it, reading its metrics and setting its link state.
    fn publish_handle(&self, assignment: SlotAssignment, handle: DeviceHandle) {
        locked(&self.state).handles.insert(assignment, handle.clone());
        // Check after publishing, so that a concurrent request either finds the NIC or is seen here.
        self.apply_requested_link_state(assignment, &handle);
    }

    /// Sets the link of a new or restored NIC down, if that was requested.
    fn apply_requested_link_state(&self, assignment: SlotAssignment, handle: &DeviceHandle) {
        if let Some(nic) = handle.nic()
            && nic.is_link_up()
            && !locked(&self.inventory).link_is_up(assignment.slot)
            && let Err(error) = nic.set_link(false)
        {
            tracing::warn!(nic = nic.name(), %error, "cannot apply the requested NIC link state");
        }
    }

    /// Updates the lease's list of disks that other hosts can also open.
    fn update_guarded_disks(&self) {
        let _guarding_lock = locked(&self.guarded_disks_lock);
        let disks = self.handles().into_iter().filter_map(|(_, handle)| handle.lease_guarded_disk());
        let variables = self.opener.variables.clone().map(|variables| variables as Arc<dyn Quiesce>);
        // First, so that a hung disk does not keep the USB devices connected.
        let usb = self.usb.clone().map(|ports| ports as Arc<dyn Quiesce>);
        self.opener.lease.set_guarded_disks(usb.into_iter().chain(disks).chain(variables).collect());
    }

    // -- Hot plug

    /// Body of the thread that hot-plugs one device.
    fn open_and_connect(&self, assignment: SlotAssignment, device: &DeviceConfig, backend: Backend) {
        let id = device.id().to_owned();
        let opened = self.opener.open(device, Some(backend), StartMode::Boot, self.nics);
        let connected = opened.and_then(|opened| self.connect(assignment, opened));
        let is_still_requested = locked(&self.inventory).is_wanted(assignment);
        match connected {
            Ok(true) => {
                let address = slot_address(assignment.slot).map(|address| address.to_string()).unwrap_or_default();
                tracing::info!(device = id, slot = assignment.slot, "device hot-plugged");
                (self.opener.notify)(Notice::Plugged { id, slot: assignment.slot, address });
            }
            Err(error) if is_still_requested => {
                let message = crate::error::chain(&error);
                tracing::warn!(device = id, message, "device hot plug failed");
                locked(&self.inventory).remove(assignment);
                (self.opener.notify)(Notice::PlugFailed { id, message });
            }
            Ok(false) | Err(_) => {
                locked(&self.inventory).remove(assignment);
                self.notify_unplugged(id);
            }
        }
    }

    /// Inserts a device into its slot. Closes it and returns false if the hot plug was canceled.
    fn connect(&self, assignment: SlotAssignment, opened: OpenDevice) -> Result<bool, PlugError> {
        let OpenDevice { device, handle } = opened;
        let connected = {
            let _connect_guard = self.lock_connections();
            let machine = self.wait_for_machine();
            if locked(&self.inventory).mark_opened(assignment) {
                // Put the disk under the lease before the guest can write to it.
                self.publish_handle(assignment, handle.clone());
                self.update_guarded_disks();
                let function = device.connect(&machine.connections, machine.bus.profile(), assignment.slot);
                function.and_then(|function| Ok(machine.bus.insert(assignment.slot, function)?)).map(|()| true)
            } else {
                Ok(false)
            }
        };
        if !matches!(connected, Ok(true)) {
            locked(&self.state).handles.remove(&assignment);
            self.update_guarded_disks();
            close_with_retry(&handle, || true);
            return connected;
        }
        Ok(true)
    }

    fn wait_for_machine(&self) -> CurrentMachine {
        let mut state = locked(&self.state);
        loop {
            if let Some(machine) = &state.current_machine {
                return machine.clone();
            }
            state = self.machine_attached.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    // -- Hot unplug

    fn handle_event(self: &Arc<Self>, event: Event) {
        // Wait for any device being connected, so that a request made meanwhile finds it in its slot.
        let _connect_guard = self.lock_connections();
        let current_machine = locked(&self.state).current_machine.clone();
        let is_current = |machine_generation: u64| locked(&self.state).machine_generation == machine_generation;
        let result = match (event, current_machine) {
            // No machine exists. The next one is built without the device, or gets the request then.
            (Event::RequestRemoval(_) | Event::ForceRemoval(_), None) => Ok(()),
            (Event::RequestRemoval(slot), Some(current_machine)) => current_machine.bus.request_removal(slot),
            (Event::ForceRemoval(slot), Some(current_machine)) => match current_machine.bus.force_remove(slot) {
                Ok(device) => {
                    self.begin_device_removal(slot, device);
                    Ok(())
                }
                // The guest ejected the device first.
                Err(PciError::SlotEmpty { .. }) => Ok(()),
                Err(error) => Err(error),
            },
            (Event::Ejected { machine_generation, slot, device }, _) if is_current(machine_generation) => {
                self.begin_device_removal(slot, device);
                Ok(())
            }
            (Event::RemovalDeclined { machine_generation, slot }, _) if is_current(machine_generation) => {
                if let Some(id) = locked(&self.inventory).cancel_unplug(slot) {
                    tracing::info!(device = id, slot, "the guest declined to release a device");
                    (self.opener.notify)(Notice::UnplugRejected { id });
                }
                Ok(())
            }
            (Event::Ejected { .. } | Event::RemovalDeclined { .. }, _) => Ok(()),
        };
        if let Err(error) = result {
            tracing::error!(%error, "hot unplug request failed");
        }
    }

    /// Starts the teardown of a device that has left its slot.
    fn begin_device_removal(self: &Arc<Self>, slot: u8, device: SharedFunction) {
        // Release the doorbells and interrupt vectors.
        drop(device);
        let Some(assignment) = locked(&self.inventory).mark_unplugging(slot) else {
            return;
        };
        let manager = Arc::clone(self);
        let task = move || manager.close_unplugged_device(assignment);
        if let Err(error) = ThreadRole::Unplug.spawn("", task) {
            tracing::error!(%error, slot, "cannot start the unplug thread; the device stays open until the machine stops");
        }
    }

    /// Body of the thread that tears down one device.
    fn close_unplugged_device(&self, assignment: SlotAssignment) {
        let handle = locked(&self.state).handles.get(&assignment).cloned();
        // If the machine stops meanwhile, its teardown handles the device.
        let is_attached = || locked(&self.state).handles.contains_key(&assignment);
        if let Some(handle) = handle {
            close_with_retry(&handle, is_attached);
        }
        if locked(&self.state).handles.remove(&assignment).is_none() {
            return;
        }
        self.update_guarded_disks();
        let id = locked(&self.inventory).remove(assignment);
        if let Some(id) = id {
            tracing::info!(device = id, slot = assignment.slot, "device hot-unplugged");
            self.notify_unplugged(id);
        }
    }

    fn notify_unplugged(&self, id: String) {
        (self.opener.notify)(Notice::Unplugged { id });
    }
}

/// Runs until the manager and all its machines are dropped.
fn serve(manager: &Weak<DeviceManager>, event_receiver: &Receiver<Event>) {
    while let Ok(event) = event_receiver.recv() {
        let Some(manager) = manager.upgrade() else {
            return;
        };
        manager.handle_event(event);
    }
}

/// Forwards one machine's slot events to the `plug` thread.
struct SlotEventSender {
    machine_generation: u64,
    events: Sender<Event>,
}

impl SlotEvents for SlotEventSender {
    fn ejected(&self, slot: u8, device: SharedFunction) {
        // A send error means that the process is exiting, which closes the device.
        let _ = self.events.send(Event::Ejected { machine_generation: self.machine_generation, slot, device });
    }

    fn removal_declined(&self, slot: u8) {
        let _ = self.events.send(Event::RemovalDeclined { machine_generation: self.machine_generation, slot });
    }
}
