//! The properties of a virtio disk that depend on the machine type.

use vmm_control::{DiskBus, VmmConfig};

use super::config::QUEUE_SIZE;
use super::virtio_scsi;

/// The limit on request queues per disk. Each takes an interrupt vector in the guest and an MSI route in KVM.
const MAX_REQUEST_QUEUES: u16 = 16;
const SCSI_QUEUES: usize = (virtio_scsi::REQUEST_QUEUE + MAX_REQUEST_QUEUES) as usize;

static BLOCK_QUEUE_SIZES: [u16; MAX_REQUEST_QUEUES as usize] = [QUEUE_SIZE; MAX_REQUEST_QUEUES as usize];
static SCSI_QUEUE_SIZES: [u16; SCSI_QUEUES] = {
    let mut sizes = [QUEUE_SIZE; SCSI_QUEUES];
    (sizes[0], sizes[1]) = (virtio_scsi::QUEUE_SIZES[0], virtio_scsi::QUEUE_SIZES[1]);
    sizes
};

/// The same for all disks of a guest, on every host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskProfile {
    pub(super) request_queues: u16,
    /// A SCSI disk that grows reports a unit attention and an event.
    pub(super) reports_capacity_change: bool,
    /// Requests stay in the rings while the pending ones have this many data buffers. The saved state lists them all,
    /// and the disks of a guest must fit in [`MAX_STATE_BYTES`](crate::saved::frame::MAX_STATE_BYTES) together.
    pub(super) max_pending_buffers: usize,
}

impl DiskProfile {
    /// A driver that respects `seg_max` never reaches the limit on buffers.
    pub(crate) const VERSION_1: Self =
        Self { request_queues: 1, reports_capacity_change: false, max_pending_buffers: 65_536 };

    /// The limit on buffers is lower because a guest may have four times as many disks. It still allows 64 MiB in
    /// single pages.
    pub(crate) fn version_2(vcpus: u16) -> Self {
        let request_queues = vcpus.clamp(1, MAX_REQUEST_QUEUES);
        Self { request_queues, reports_capacity_change: true, max_pending_buffers: 16_384 }
    }

    pub(crate) fn from_config(config: &VmmConfig) -> Self {
        if config.machine.is_at_least_version_2() { Self::version_2(config.vcpus) } else { Self::VERSION_1 }
    }

    /// The sizes of all virtqueues of a disk.
    pub(super) fn queue_sizes(self, bus: DiskBus) -> &'static [u16] {
        let count = usize::from(first_request_queue(bus) + self.request_queues);
        match bus {
            DiskBus::Virtio => &BLOCK_QUEUE_SIZES[..count],
            DiskBus::Scsi | DiskBus::Sata => &SCSI_QUEUE_SIZES[..count],
        }
    }
}

/// The virtqueue index of request queue 0.
pub(super) fn first_request_queue(bus: DiskBus) -> u16 {
    match bus {
        DiskBus::Virtio => 0,
        DiskBus::Scsi | DiskBus::Sata => virtio_scsi::REQUEST_QUEUE,
    }
}
