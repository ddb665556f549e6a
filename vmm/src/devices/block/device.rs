//! The [`VirtioDevice`] implementation of a disk, called by the virtio transport.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use virtio_bindings::virtio_blk::{VIRTIO_BLK_F_FLUSH, VIRTIO_BLK_F_MQ};
use virtio_bindings::virtio_scsi::VIRTIO_SCSI_F_CHANGE;
use vmm_control::DiskBus;

use super::BlockError;
use super::config::{BlockConfig, Geometry, MAX_CHAIN_BUFFERS, QUEUE_SIZE, RETIRED_FEATURES, ScsiIdentity};
use super::disk::{self, FileInfo, OpenDisk};
use super::engine::{QueueState, Virtqueues};
use super::fault::DiskFaults;
use super::files::DiskFiles;
use super::profile::{DiskProfile, first_request_queue};
use super::request::Request;
use super::state::{SavedBlock, UnfinishedWork};
use super::thread::{self, ActivationParameters, BlockHandle, Command, ThreadLink};
use super::virtio_scsi;
use crate::bus::read_registers;
use crate::lease::quiesce::DiskGate;
use crate::memory::GuestMemory;
use crate::sync::locked;
use crate::virtio::device::{DeviceError, QueuePosition};
use crate::virtio::{Activation, DeviceKind, DeviceQueue, VirtioDevice};

const VIRTIO_ID_BLOCK: u16 = 2;
const VIRTIO_ID_SCSI: u16 = 8;

const DEVICE_NAME: &str = "block";

/// A disk as a virtio device: virtio-blk, or a virtio-scsi controller with one disk. The disk thread does the I/O.
///
/// For a SATA disk, the machine drops this device and attaches an AHCI controller to the [`BlockHandle`].
pub struct Block {
    bus: DiskBus,
    link: Arc<ThreadLink>,
    profile: DiskProfile,
    /// From a saved state, held until the queues are activated.
    restored_work: Mutex<UnfinishedWork>,
}

impl Block {
    /// Opens a disk and starts its thread. Requests pass through `gate`, which all disks of a guest share. `faults` is
    /// notified when an I/O error pauses the guest.
    pub fn open(
        config: BlockConfig,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        Self::open_with_identity(config, ScsiIdentity::default(), files, gate, faults)
    }

    pub(crate) fn open_with_identity(
        config: BlockConfig,
        identity: ScsiIdentity,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        let disk = match (OpenDisk::open(&config, &files), files.file_info()) {
            // The files were closed when the guest's lease expired, and are passed again when it is renewed.
            (Err(BlockError::FilesNotPassed { .. }), Some(file_info)) => {
                return Self::new_closed(config, identity, files, file_info, gate, faults);
            }
            (opened, _) => opened?,
        };
        // The page cache would acknowledge a write that a reservation forbids.
        if identity == ScsiIdentity::Passthrough && disk.info.is_device && disk.direct_alignment.is_none() {
            let source = std::io::Error::other(
                "the LUN does not support direct I/O with this block size; attach it without `passthrough`",
            );
            return Err(BlockError::Open { disk: config.name, path: config.path, source });
        }
        let geometry = Geometry::from_file_info(&config, &disk.info);
        let (file_info, direct) = (disk.info, disk.direct_alignment);
        let backend = disk.into_backend(&config.name)?;
        tracing::info!(
            disk = %config.name,
            path = %config.path.display(),
            images = config.backing.len() + 1,
            sectors = geometry.capacity_sectors,
            read_only = config.read_only,
            io = backend.name(),
            direct = direct.is_some(),
            "disk opened"
        );
        let link = thread::start(&config, geometry, identity, gate, Some((backend, direct)), faults)?;
        Ok(Self::from_parts(config, files, file_info, link))
    }

    /// Creates a closed disk whose file another process is still writing. The file is probed once, and
    /// [`reopen`](crate::lease::quiesce::Quiesce::reopen) opens it later.
    pub fn closed(
        config: BlockConfig,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        Self::closed_with_identity(config, ScsiIdentity::default(), files, gate, faults)
    }

    pub(crate) fn closed_with_identity(
        config: BlockConfig,
        identity: ScsiIdentity,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        let file_info = disk::inspect(&config, &files)?;
        Self::new_closed(config, identity, files, file_info, gate, faults)
    }

    fn new_closed(
        config: BlockConfig,
        identity: ScsiIdentity,
        files: Arc<DiskFiles>,
        file_info: FileInfo,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        let geometry = Geometry::from_file_info(&config, &file_info);
        let link = thread::start(&config, geometry, identity, gate, None, faults)?;
        Ok(Self::from_parts(config, files, file_info, link))
    }

    fn from_parts(
        config: BlockConfig,
        files: Arc<DiskFiles>,
        file_info: FileInfo,
        link: Arc<ThreadLink>,
    ) -> (Arc<Self>, Arc<BlockHandle>) {
        let (name, bus) = (config.name.clone(), config.bus);
        let handle = Arc::new(BlockHandle {
            name,
            files,
            config_and_info: Mutex::new((config, file_info)),
            link: Arc::clone(&link),
        });
        (Arc::new(Self { bus, link, profile: DiskProfile::VERSION_1, restored_work: Mutex::default() }), handle)
    }

    /// Creates the device of an open disk for a machine type. It replaces the version 1 device that was returned with
    /// `handle`, which must not be active.
    pub(crate) fn with_profile(handle: &BlockHandle, profile: DiskProfile) -> Arc<Self> {
        let link = Arc::clone(&handle.link);
        // If the thread has exited, activation reports that.
        let _ = link.send(Command::SetProfile(profile));
        Arc::new(Self { bus: link.geometry().bus, link, profile, restored_work: Mutex::default() })
    }

    /// Creates a disk on a test backend.
    #[cfg(test)]
    pub(crate) fn with_backend(
        config: BlockConfig,
        file_info: FileInfo,
        gate: Arc<DiskGate>,
        backend: Box<dyn super::backend::Backend>,
        faults: Arc<dyn DiskFaults>,
    ) -> (Arc<Self>, Arc<BlockHandle>) {
        let geometry = Geometry::from_file_info(&config, &file_info);
        let link =
            thread::start(&config, geometry, ScsiIdentity::default(), gate, Some((backend, None)), faults).unwrap();
        Self::from_parts(config, DiskFiles::by_path(), file_info, link)
    }
}

impl Block {
    fn queue_state(&self) -> Result<QueueState, DeviceError> {
        self.link.queue_state()?.ok_or(DeviceError::Busy { device: DEVICE_NAME })
    }

    /// Whether the disk can have had these pending requests, given the positions of its request queues.
    fn are_requests_valid(
        &self,
        pending: &[(u16, Request)],
        queues: &[Option<DeviceQueue>],
        memory: &GuestMemory,
    ) -> bool {
        let geometry = self.link.geometry();
        let mut seen_heads = HashSet::new();
        let is_valid = |(number, request): &(u16, Request)| {
            let Some(Some(queue)) = queues.get(usize::from(*number)) else {
                return false;
            };
            // Each pending request was popped from its ring but not completed. If the queue is broken, the list may
            // lack some.
            let QueuePosition { next_avail, next_used } = queue.position();
            let pending_on_queue = pending.iter().filter(|(queue_number, _)| queue_number == number).count();
            pending_on_queue <= usize::from(next_avail.wrapping_sub(next_used))
                && request.head < queue.size()
                && seen_heads.insert((*number, request.head))
                && request.is_valid_for(&geometry, memory)
        };
        pending.len() <= usize::from(QUEUE_SIZE) && pending.iter().all(is_valid)
    }
}

impl VirtioDevice for Block {
    fn kind(&self) -> DeviceKind {
        let (id, name) = match self.bus {
            DiskBus::Virtio => (VIRTIO_ID_BLOCK, DEVICE_NAME),
            DiskBus::Scsi | DiskBus::Sata => (VIRTIO_ID_SCSI, "scsi"),
        };
        DeviceKind { id, class: [0x01, 0x00, 0x00], name }
    }

    fn features(&self) -> u64 {
        match self.bus {
            DiskBus::Virtio => {
                self.link.geometry().features() | u64::from(self.profile.request_queues > 1) << VIRTIO_BLK_F_MQ
            }
            DiskBus::Scsi if self.profile.reports_capacity_change => virtio_scsi::EVENT_FEATURES,
            DiskBus::Scsi | DiskBus::Sata => virtio_scsi::FEATURES,
        }
    }

    fn retired_features(&self) -> u64 {
        match self.bus {
            // Earlier releases offered discard for preallocated disks. Such a request now ends as unsupported.
            DiskBus::Virtio => RETIRED_FEATURES | (1 << virtio_bindings::virtio_blk::VIRTIO_BLK_F_DISCARD),
            DiskBus::Scsi | DiskBus::Sata => 0,
        }
    }

    fn queue_sizes(&self) -> &'static [u16] {
        self.profile.queue_sizes(self.bus)
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let queues = self.profile.request_queues;
        match self.bus {
            DiskBus::Virtio => read_registers(&self.link.geometry().config_bytes(queues), offset, data),
            DiskBus::Scsi | DiskBus::Sata => read_registers(&virtio_scsi::config_bytes(queues), offset, data),
        }
    }

    fn activate(&self, mut activation: Activation) -> Result<(), DeviceError> {
        let unfinished = std::mem::take(&mut *locked(&self.restored_work));
        let (is_scsi, features) = (self.bus != DiskBus::Virtio, activation.features);
        let mut kicks = Vec::new();
        let mut take_queue = |index: u16, max_buffers: usize| {
            let (queue, kick) = activation.take(index, max_buffers)?;
            kicks.push(kick);
            Some(queue)
        };
        let first_queue = first_request_queue(self.bus);
        let requests: Vec<_> = (0..self.profile.request_queues)
            .map(|number| take_queue(first_queue + number, MAX_CHAIN_BUFFERS))
            .collect();
        let (mut control, mut events) = (None, None);
        if is_scsi {
            control = take_queue(virtio_scsi::CONTROL_QUEUE, virtio_scsi::CONTROL_QUEUE_SIZE.into());
            if features & 1 << VIRTIO_SCSI_F_CHANGE != 0 {
                events = take_queue(virtio_scsi::EVENT_QUEUE, virtio_scsi::EVENT_QUEUE_SIZE.into());
            }
        }
        if requests.iter().all(Option::is_none) {
            // A driver that enables no request queue submits no requests.
            return Ok(());
        }
        if !self.are_requests_valid(&unfinished.requests, &requests, &activation.memory) {
            let reason = "the saved state has pending requests that are invalid for this disk".to_owned();
            return Err(DeviceError::IncompatibleState { device: DEVICE_NAME, detail: reason });
        }
        self.link.send(Command::Activate(Box::new(ActivationParameters {
            queues: Virtqueues { requests, control, events },
            kicks,
            interrupt: activation.interrupt,
            write_through: !is_scsi && features & 1 << VIRTIO_BLK_F_FLUSH == 0,
            unfinished,
        })))
    }

    fn begin_reset(&self) {
        self.link.begin_reset();
    }

    fn is_reset(&self) -> bool {
        self.link.is_reset()
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        let active_positions = self.queue_state()?.positions;
        if self.bus == DiskBus::Virtio && active_positions.is_empty() {
            return Ok(Vec::new());
        }
        // A queue that the disk does not use is never consumed.
        let mut positions = vec![QueuePosition::default(); self.queue_sizes().len()];
        for (index, position) in active_positions {
            positions[usize::from(index)] = position;
        }
        Ok(positions)
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        let unfinished = self.queue_state()?.unfinished;
        SavedBlock::encode(&self.link.geometry(), &unfinished, self.link.has_large_requests.load(Ordering::SeqCst))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let (unfinished, has_large_requests) = SavedBlock::decode(&self.link.geometry(), saved)?;
        self.link.has_large_requests.store(has_large_requests, Ordering::SeqCst);
        *locked(&self.restored_work) = unfinished;
        Ok(())
    }
}
