//! The [`VirtioDevice`] implementation of a disk, called by the virtio transport.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use virtio_bindings::virtio_blk::VIRTIO_BLK_F_FLUSH;
use vmm_control::DiskBus;

use super::BlockError;
use super::config::{BlockConfig, Geometry, MAX_CHAIN_BUFFERS, QUEUE_SIZE, RETIRED_FEATURES, ScsiIdentity};
use super::disk::{self, FileFacts, OpenDisk};
use super::engine::Standing;
use super::fault::DiskFaults;
use super::files::DiskFiles;
use super::request::Request;
use super::state::SavedBlock;
use super::thread::{self, BlockHandle, Command, Link, Setup};
use super::virtio_scsi;
use crate::bus::read_registers;
use crate::lease::quiesce::DiskGate;
use crate::sync::locked;
use crate::virtio::device::{DeviceError, QueuePosition};
use crate::virtio::{Activation, DeviceKind, VirtioDevice};

const NAME: &str = "block";

/// A disk as a virtio device: virtio-blk, or a virtio-scsi controller with one disk. The disk thread does the I/O.
///
/// For a SATA disk, the machine drops this device and attaches an AHCI controller to the [`BlockHandle`].
pub struct Block {
    bus: DiskBus,
    link: Arc<Link>,
    /// Requests from a saved state, held until the queue is activated.
    pending: Mutex<Vec<Request>>,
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
        let disk = match (OpenDisk::open(&config, &files), files.facts()) {
            // The files were closed when the guest's lease expired, and are passed again when it is renewed.
            (Err(BlockError::NotHandedOver { .. }), Some(facts)) => {
                return Self::new_closed(config, identity, files, facts, gate, faults);
            }
            (opened, _) => opened?,
        };
        let geometry = Geometry::on(&config, &disk.facts);
        let (facts, direct) = (disk.facts, disk.direct);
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
        Ok(Self::from_parts(config, files, facts, link))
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
        let facts = disk::look(&config, &files)?;
        Self::new_closed(config, identity, files, facts, gate, faults)
    }

    fn new_closed(
        config: BlockConfig,
        identity: ScsiIdentity,
        files: Arc<DiskFiles>,
        facts: FileFacts,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<(Arc<Self>, Arc<BlockHandle>), BlockError> {
        let geometry = Geometry::on(&config, &facts);
        let link = thread::start(&config, geometry, identity, gate, None, faults)?;
        Ok(Self::from_parts(config, files, facts, link))
    }

    fn from_parts(
        config: BlockConfig,
        files: Arc<DiskFiles>,
        facts: FileFacts,
        link: Arc<Link>,
    ) -> (Arc<Self>, Arc<BlockHandle>) {
        let (name, bus) = (config.name.clone(), config.bus);
        let handle = Arc::new(BlockHandle { name, files, known: Mutex::new((config, facts)), link: Arc::clone(&link) });
        (Arc::new(Self { bus, link, pending: Mutex::default() }), handle)
    }

    /// Creates a disk on a test backend.
    #[cfg(test)]
    pub(crate) fn on_backend(
        config: BlockConfig,
        facts: FileFacts,
        gate: Arc<DiskGate>,
        backend: Box<dyn super::backend::Backend>,
        faults: Arc<dyn DiskFaults>,
    ) -> (Arc<Self>, Arc<BlockHandle>) {
        let geometry = Geometry::on(&config, &facts);
        let link =
            thread::start(&config, geometry, ScsiIdentity::default(), gate, Some((backend, None)), faults).unwrap();
        Self::from_parts(config, DiskFiles::by_path(), facts, link)
    }
}

impl Block {
    fn queue_state(&self) -> Result<Standing, DeviceError> {
        self.link.queue_state()?.ok_or(DeviceError::Busy { device: NAME })
    }
}

impl VirtioDevice for Block {
    fn kind(&self) -> DeviceKind {
        let (id, name) = match self.bus {
            DiskBus::Virtio => (2, NAME),
            DiskBus::Scsi | DiskBus::Sata => (8, "scsi"),
        };
        DeviceKind { id, class: [0x01, 0x00, 0x00], name }
    }

    fn features(&self) -> u64 {
        match self.bus {
            DiskBus::Virtio => self.link.geometry().features(),
            DiskBus::Scsi | DiskBus::Sata => virtio_scsi::FEATURES,
        }
    }

    fn retired_features(&self) -> u64 {
        match self.bus {
            DiskBus::Virtio => RETIRED_FEATURES,
            DiskBus::Scsi | DiskBus::Sata => 0,
        }
    }

    fn queue_sizes(&self) -> &'static [u16] {
        match self.bus {
            DiskBus::Virtio => &[QUEUE_SIZE],
            DiskBus::Scsi | DiskBus::Sata => virtio_scsi::QUEUE_SIZES,
        }
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        match self.bus {
            DiskBus::Virtio => read_registers(&self.link.geometry().config_bytes(), offset, data),
            DiskBus::Scsi | DiskBus::Sata => read_registers(&virtio_scsi::config_bytes(), offset, data),
        }
    }

    fn activate(&self, mut activation: Activation) -> Result<(), DeviceError> {
        let pending = std::mem::take(&mut *locked(&self.pending));
        let (index, control) = match self.bus {
            DiskBus::Virtio => (0, None),
            DiskBus::Scsi | DiskBus::Sata => (
                virtio_scsi::REQUEST_QUEUE,
                activation.take(virtio_scsi::CONTROL_QUEUE, virtio_scsi::CONTROL_QUEUE_SIZE.into()),
            ),
        };
        let Some((queue, kick)) = activation.take(index, MAX_CHAIN_BUFFERS) else {
            // A driver that enables no queue submits no requests.
            return Ok(());
        };
        let fits =
            |request: &Request| request.head < queue.size() && request.fits(&self.link.geometry(), &activation.memory);
        // Each pending request was popped from the ring but not completed. If the queue is broken, the list may lack
        // some.
        let QueuePosition { next_avail, next_used } = queue.position();
        let heads: HashSet<u16> = pending.iter().map(|request| request.head).collect();
        if pending.len() > usize::from(next_avail.wrapping_sub(next_used))
            || heads.len() < pending.len()
            || !pending.iter().all(fits)
        {
            let what = "the saved state has pending requests that are invalid for this disk".to_owned();
            return Err(DeviceError::Unfit { device: NAME, what });
        }
        let (control, control_kick) = control.unzip();
        self.link.send(Command::Activate(Box::new(Setup {
            queue,
            control,
            kicks: control_kick.into_iter().chain([kick]).collect(),
            interrupt: activation.interrupt,
            write_through: self.bus == DiskBus::Virtio && activation.features & 1 << VIRTIO_BLK_F_FLUSH == 0,
            pending,
        })))
    }

    fn begin_reset(&self) {
        self.link.begin_reset();
    }

    fn is_reset(&self) -> bool {
        self.link.is_reset()
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        let Standing { position, control, .. } = self.queue_state()?;
        Ok(match self.bus {
            DiskBus::Virtio => position.into_iter().collect(),
            // The event queue, in the middle, is never consumed.
            DiskBus::Scsi | DiskBus::Sata => {
                vec![control.unwrap_or_default(), QueuePosition::default(), position.unwrap_or_default()]
            }
        })
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        let saved = SavedBlock::of(&self.link.geometry(), &self.queue_state()?.pending);
        saved.encode(self.link.has_large_requests.load(Ordering::SeqCst))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let (saved, has_large_requests) = SavedBlock::decode(saved)?;
        saved.check(&self.link.geometry())?;
        self.link.has_large_requests.store(has_large_requests, Ordering::SeqCst);
        *locked(&self.pending) = saved.requests();
        Ok(())
    }
}
