//! Opens a hot-pluggable device and links its host backend (files or tap) to its guest slot.
//!
//! All code that the [`device_manager`](super::device_manager) needs per device kind is here. A new kind adds a variant
//! of [`DeviceHandle`], a variant of [`Backend`] if it needs a new host resource, and an arm in each function.

mod e1000e;
mod sata;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;
use vmm_control::{DeviceConfig, DiskBus, DiskConfig, NicConfig, NicModel, Notice};

use super::build::StartMode;
use crate::cpu::gate::RunGate;
use crate::devices::block::config::ScsiIdentity;
use crate::devices::block::files::{FileRequestCallback, FilesRejection};
use crate::devices::block::profile::DiskProfile;
use crate::devices::block::{Block, BlockConfig, BlockError, BlockHandle, DiskFaults, DiskFiles};
use crate::devices::net::{KernelTap, Net, NetConfig, NetError, NetHandle, TapError};
use crate::firmware::variables::UefiVariableStore;
use crate::interrupt::{IoEvents, MsiSink};
use crate::lease::Lease;
use crate::lease::quiesce::{DiskGate, Quiesce};
use crate::memory::GuestMemory;
use crate::pci::intx::{IntxLines, Pin};
use crate::pci::profile::PciProfile;
use crate::pci::{PciError, SharedFunction};
use crate::saved::header::{DeviceHardware, DiskHardware, SavedNicHardware};
use crate::virtio::pci::TransportError;
use crate::virtio::{PciAttachment, VirtioDevice, VirtioPci};

/// Timeout of one attempt to drain an unplugged disk, and the delay before the next attempt.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The reason why a device could not be opened or connected.
#[derive(Debug, thiserror::Error)]
pub enum PlugError {
    #[error(transparent)]
    Disk(#[from] BlockError),
    #[error(transparent)]
    Nic(#[from] NetError),
    #[error(transparent)]
    Tap(#[from] TapError),
    #[error(transparent)]
    Virtio(#[from] TransportError),
    #[error(transparent)]
    Pci(#[from] PciError),
}

/// A disk's virtio device, and the handle for stopping it and reading its metrics.
pub type OpenDisk = (Arc<dyn VirtioDevice>, Arc<BlockHandle>);
/// Opens a disk or, for an incoming guest, only inspects it. May block on storage indefinitely.
pub type DiskOpener = Box<dyn Fn(&DiskConfig, Arc<DiskFiles>, StartMode) -> Result<OpenDisk, BlockError> + Send + Sync>;

/// Open disk files, by disk id.
pub type OpenFiles = BTreeMap<String, Vec<OwnedFd>>;

/// A device's host resources, which are reused by the next machine after a reset.
pub(super) enum Backend {
    Files(Arc<DiskFiles>),
    Tap(Arc<KernelTap>),
    /// The newly received descriptors of a tap's queues.
    NewTap(Vec<OwnedFd>),
}

/// The properties of a NIC that depend on the machine.
#[derive(Clone, Copy)]
pub(super) struct NicHardware {
    /// The queue pairs wanted for each virtio NIC, if the machine type has multiqueue NICs.
    pub queue_pairs: Option<u16>,
    pub is_version_3: bool,
}

/// Anything whose files hostd passes to the VMM: disks and the UEFI variable store.
pub trait Storage: Quiesce {
    fn name(&self) -> &str;
    fn files(&self) -> &DiskFiles;
}

impl Storage for BlockHandle {
    fn name(&self) -> &str {
        self.name()
    }

    fn files(&self) -> &DiskFiles {
        self.files()
    }
}

/// What all devices of a guest share, for the life of the process.
pub struct DeviceOpener {
    pub gate: Arc<RunGate>,
    pub lease: Arc<Lease>,
    pub open_block_device: DiskOpener,
    /// The UEFI variable store, which has no slot and is not hot-pluggable.
    pub variables: Option<Arc<UefiVariableStore>>,
    /// Whether a disk without passed descriptors is opened by path.
    pub opens_paths: bool,
    /// Sends a notice to hostd. Must not block.
    pub notify: Arc<dyn Fn(Notice) + Send + Sync>,
}

impl DeviceOpener {
    /// Returns an opener for disks whose requests pass `gate` and whose errors are reported to `faults`.
    pub fn disk_opener(gate: Arc<DiskGate>, faults: Arc<dyn DiskFaults>) -> DiskOpener {
        Self::disk_opener_for(DiskProfile::VERSION_1, gate, faults)
    }

    /// Like [`DeviceOpener::disk_opener`], for the disks of any machine type.
    pub(crate) fn disk_opener_for(
        profile: DiskProfile,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> DiskOpener {
        Box::new(move |disk, files, start_mode| {
            let (gate, faults) = (Arc::clone(&gate), Arc::clone(&faults));
            let (config, identity) = (BlockConfig::from(disk), ScsiIdentity::from(disk));
            let (_, handle) = match start_mode {
                StartMode::Boot => Block::open_with_identity(config, identity, files, gate, faults)?,
                StartMode::Incoming => Block::closed_with_identity(config, identity, files, gate, faults)?,
            };
            Ok((Block::with_profile(&handle, profile), handle))
        })
    }

    /// Builds a disk's file set from the passed descriptors, if any.
    pub fn disk_files(&self, disk: &DiskConfig, passed_fds: Vec<OwnedFd>) -> Result<Arc<DiskFiles>, FilesRejection> {
        if passed_fds.is_empty() && self.opens_paths {
            return Ok(DiskFiles::by_path());
        }
        DiskFiles::passed(disk, passed_fds, Self::file_requester(&self.notify))
    }

    /// Returns a callback that notifies hostd when a disk needs its files.
    pub fn file_requester(notify: &Arc<dyn Fn(Notice) + Send + Sync>) -> FileRequestCallback {
        let notify = Arc::clone(notify);
        Arc::new(move |disk| notify(Notice::FilesRequested { disk: disk.to_owned() }))
    }

    /// Takes a configured device's backend from the resources that the process was started with.
    pub(super) fn backend(
        &self,
        device: &DeviceConfig,
        taps: &mut BTreeMap<String, KernelTap>,
        files: &mut OpenFiles,
    ) -> Result<Option<Backend>, FilesRejection> {
        match device {
            DeviceConfig::Disk(disk) => {
                let passed_fds = files.remove(&disk.id).unwrap_or_default();
                self.disk_files(disk, passed_fds).map(|files| Some(Backend::Files(files)))
            }
            DeviceConfig::Nic(nic) => Ok(taps.remove(&nic.id).map(|tap| Backend::Tap(Arc::new(tap)))),
        }
    }

    pub(super) fn open(
        &self,
        device: &DeviceConfig,
        backend: Option<Backend>,
        start_mode: StartMode,
        nics: NicHardware,
    ) -> Result<OpenDevice, PlugError> {
        match (device, backend) {
            (DeviceConfig::Disk(disk), Some(Backend::Files(files))) => self.open_disk(disk, files, start_mode),
            (DeviceConfig::Disk(disk), _) => self.open_disk(disk, DiskFiles::by_path(), start_mode),
            (DeviceConfig::Nic(nic), Some(Backend::Tap(tap))) => self.open_nic(nic, tap, nics),
            (DeviceConfig::Nic(nic), Some(Backend::NewTap(tap))) => {
                self.open_nic(nic, Arc::new(KernelTap::adopt_queues(&nic.id, tap)?), nics)
            }
            (DeviceConfig::Nic(nic), _) => Err(TapError::MissingDescriptor { nic: nic.id.clone() }.into()),
        }
    }

    fn open_disk(
        &self,
        disk: &DiskConfig,
        files: Arc<DiskFiles>,
        start_mode: StartMode,
    ) -> Result<OpenDevice, PlugError> {
        let (device, handle) = match disk.bus {
            DiskBus::Virtio | DiskBus::Scsi => {
                let (device, handle) = (self.open_block_device)(disk, files, start_mode)?;
                (Frontend::Virtio(device), handle)
            }
            DiskBus::Sata => sata::open(self, disk, files, start_mode)?,
        };
        Ok(OpenDevice { device, handle: DeviceHandle::Disk { disk: handle, shared: disk.shared } })
    }

    fn open_nic(&self, nic: &NicConfig, tap: Arc<KernelTap>, hardware: NicHardware) -> Result<OpenDevice, PlugError> {
        let config = NetConfig { name: nic.id.clone(), mac: nic.mac, mtu: nic.mtu };
        tracing::info!(nic = %nic.id, mac = %nic.mac, mtu = nic.mtu, tap = tap.interface(), "NIC connected");
        let (device, handle) = if nic.model == NicModel::E1000e {
            tap.check_queue_count(1)?;
            e1000e::open(self, config, &tap, hardware.is_version_3)?
        } else {
            let (device, handle) = Net::open_on_tap(config, hardware.queue_pairs, &tap, Arc::clone(&self.gate))?;
            (Frontend::Virtio(device), handle)
        };
        Ok(OpenDevice { device, handle: DeviceHandle::Nic { nic: handle, mac: nic.mac, tap } })
    }
}

/// The machine resources that a device is connected to.
#[derive(Clone)]
pub struct DeviceWiring {
    pub memory: GuestMemory,
    pub msi: Arc<dyn MsiSink>,
    pub io_events: Arc<dyn IoEvents>,
    /// INTx lines, if the machine has any.
    pub lines: Option<Arc<IntxLines>>,
}

impl DeviceWiring {
    /// Wraps a device as a PCI function for a slot.
    pub fn connect(&self, slot: u8, device: Arc<dyn VirtioDevice>) -> Result<Arc<VirtioPci>, TransportError> {
        let profile = self.version_1_profile();
        self.create_function(profile, PciAttachment { is_integrated: false, pin: self.slot_pin(profile, slot) }, device)
    }

    /// Wraps a device as an integrated PCI function with this device number on bus 0.
    pub fn integrate(
        &self,
        device_number: u8,
        device: Arc<dyn VirtioDevice>,
    ) -> Result<Arc<VirtioPci>, TransportError> {
        self.create_function(
            self.version_1_profile(),
            PciAttachment { is_integrated: true, pin: self.pin(device_number) },
            device,
        )
    }

    fn version_1_profile(&self) -> PciProfile {
        PciProfile { is_version_2: false, is_transitional: self.lines.is_some() }
    }

    /// The INTx pin of the function with this device number on bus 0.
    pub(super) fn pin(&self, device_number: u8) -> Option<Pin> {
        self.lines.as_ref().map(|lines| lines.pin(device_number))
    }

    fn slot_pin(&self, profile: PciProfile, slot: u8) -> Option<Pin> {
        self.pin(profile.port_address(slot).device())
    }

    pub(super) fn create_function(
        &self,
        profile: PciProfile,
        attachment: PciAttachment,
        device: Arc<dyn VirtioDevice>,
    ) -> Result<Arc<VirtioPci>, TransportError> {
        VirtioPci::with_profile(
            profile,
            attachment,
            device,
            self.memory.clone(),
            &*self.msi,
            Arc::clone(&self.io_events),
        )
    }
}

/// Creates the PCI function of an emulated device, with the pin of its slot.
type FunctionBuilder = Box<dyn FnOnce(&DeviceWiring, Option<Pin>) -> Result<SharedFunction, PlugError> + Send>;

/// The guest-facing half of an open device.
pub(super) enum Frontend {
    Virtio(Arc<dyn VirtioDevice>),
    /// A model of real hardware, for guests without virtio drivers.
    Emulated(FunctionBuilder),
}

impl Frontend {
    /// Connects the device to a machine, as the PCI function of `slot`.
    pub(super) fn connect(
        self,
        connections: &DeviceWiring,
        profile: PciProfile,
        slot: u8,
    ) -> Result<SharedFunction, PlugError> {
        let pin = connections.slot_pin(profile, slot);
        match self {
            Self::Virtio(device) => {
                Ok(connections.create_function(profile, PciAttachment { is_integrated: false, pin }, device)?)
            }
            Self::Emulated(build) => build(connections, pin),
        }
    }
}

/// A device that was opened, before it is connected.
pub(super) struct OpenDevice {
    pub(super) device: Frontend,
    pub(super) handle: DeviceHandle,
}

/// The management handle of a device.
#[derive(Clone)]
pub(super) enum DeviceHandle {
    Disk {
        disk: Arc<BlockHandle>,
        shared: bool,
    },
    /// The tap is kept for the next machine.
    Nic {
        nic: Arc<NetHandle>,
        mac: MacAddr,
        tap: Arc<KernelTap>,
    },
}

impl DeviceHandle {
    pub(super) fn backend(&self) -> Backend {
        match self {
            Self::Disk { disk, .. } => Backend::Files(Arc::clone(disk.files())),
            Self::Nic { tap, .. } => Backend::Tap(Arc::clone(tap)),
        }
    }

    pub(super) fn disk(&self) -> Option<Arc<BlockHandle>> {
        match self {
            Self::Disk { disk, .. } => Some(Arc::clone(disk)),
            Self::Nic { .. } => None,
        }
    }

    pub(super) fn nic(&self) -> Option<Arc<NetHandle>> {
        match self {
            Self::Nic { nic, .. } => Some(Arc::clone(nic)),
            Self::Disk { .. } => None,
        }
    }

    /// A NIC's MAC address and tap.
    pub(super) fn mac_and_tap(&self) -> Option<(MacAddr, Arc<KernelTap>)> {
        match self {
            Self::Nic { mac, tap, .. } => Some((*mac, Arc::clone(tap))),
            Self::Disk { .. } => None,
        }
    }

    /// Returns the disk if other hosts can also open it, so that the lease must guard it.
    pub(super) fn lease_guarded_disk(&self) -> Option<Arc<dyn Quiesce>> {
        match self {
            Self::Disk { disk, shared: true } => Some(Arc::clone(disk) as Arc<dyn Quiesce>),
            Self::Disk { .. } | Self::Nic { .. } => None,
        }
    }

    /// The guest-visible properties of the device.
    pub(super) fn shape(&self, config: DeviceConfig) -> Option<DeviceHardware> {
        match (self, config) {
            (Self::Disk { disk, .. }, DeviceConfig::Disk(config)) => Some(DeviceHardware::Disk(DiskHardware {
                bytes: disk.file_info().bytes,
                serial: config.serial,
                read_only: config.read_only,
                bus: config.bus,
            })),
            (Self::Nic { .. }, DeviceConfig::Nic(config)) => {
                Some(DeviceHardware::Nic(SavedNicHardware { mac: config.mac, mtu: config.mtu }))
            }
            _ => None,
        }
    }

    /// Tries once to release all of the device's resources. Returns false if its storage does not respond.
    fn try_close(&self) -> bool {
        match self {
            Self::Disk { disk, .. } => {
                if let Err(error) = disk.cancel_and_drain(Instant::now() + DRAIN_TIMEOUT) {
                    tracing::debug!(%error, "unplugged disk is not drained yet");
                    return false;
                }
                disk.close();
                disk.shut_down()
            }
            Self::Nic { nic, .. } => match nic.stop() {
                Ok(()) => true,
                Err(error) => {
                    tracing::debug!(nic = nic.name(), %error, "unplugged NIC has not stopped yet");
                    false
                }
            },
        }
    }
}

/// Retries until the device is closed or `is_awaited` returns false. Hung storage blocks only the calling thread.
pub(super) fn close_with_retry(handle: &DeviceHandle, should_retry: impl Fn() -> bool) {
    let mut is_first_attempt = true;
    while should_retry() && !handle.try_close() {
        if std::mem::take(&mut is_first_attempt) {
            tracing::warn!("cannot close an unplugged device: its storage does not respond; retrying");
        }
        std::thread::sleep(DRAIN_RETRY_DELAY);
    }
}
