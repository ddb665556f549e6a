//! virtio-scsi, for guests without a virtio-blk driver. Each disk is LUN 0 of target 0 on a separate controller (virtio
//! 1.2, 5.6).
//!
//! Only the guest interface differs. A SCSI command becomes the same [`Request`](super::request::Request) as a
//! virtio-blk request, so files, limits, errors and migration work as for any disk.
//!
//! - [`request`] parses a chain as a SCSI command; [`response`] encodes its result.
//! - [`control`] handles task management, and [`event`] reports a new capacity.
//! - [`forwarded`] selects the commands of a passthrough disk that hostd executes.
//! - [`scsi::disk`](crate::devices::scsi::disk) emulates the disk, independently of virtio.

use virtio_bindings::virtio_scsi::{
    VIRTIO_SCSI_CDB_DEFAULT_SIZE, VIRTIO_SCSI_F_CHANGE, VIRTIO_SCSI_F_HOTPLUG, VIRTIO_SCSI_SENSE_DEFAULT_SIZE,
};

use super::config::{
    Geometry, MAX_DISCARD_SECTORS, MAX_REQUEST_BYTES, MAX_SEGMENTS, MAX_ZERO_SECTORS, QUEUE_SIZE, SECTOR_BYTES,
};
use crate::devices::scsi::disk::{BlockLimits, Disk};

pub mod control;
pub(super) mod event;
pub(super) mod forwarded;
pub mod request;
pub mod response;

#[cfg(test)]
mod hostile_driver_tests;
#[cfg(test)]
mod tests;

pub const CONTROL_QUEUE: u16 = 0;
pub(super) const EVENT_QUEUE: u16 = 1;
/// The first request queue.
pub const REQUEST_QUEUE: u16 = 2;
pub const CONTROL_QUEUE_SIZE: u16 = 64;
pub(super) const EVENT_QUEUE_SIZE: u16 = 64;
/// The queues on version 1 machine types.
pub const QUEUE_SIZES: &[u16] = &[CONTROL_QUEUE_SIZE, EVENT_QUEUE_SIZE, QUEUE_SIZE];

/// Version 1 machine types have no features: no capacity change events, no hot plug behind the controller, no bidirectional requests.
pub const FEATURES: u64 = 0;
/// The features of a disk that reports capacity changes. No hot plug event is ever sent, but Linux and Windows supply
/// event buffers only if HOTPLUG is negotiated.
pub(super) const EVENT_FEATURES: u64 = 1 << VIRTIO_SCSI_F_HOTPLUG | 1 << VIRTIO_SCSI_F_CHANGE;

/// The device configuration structure (virtio 1.2, 5.6.4). Drivers could set larger CDB or sense sizes, but none does,
/// and writes are ignored.
pub(super) fn config_bytes(request_queues: u16) -> Vec<u8> {
    let words = [
        request_queues.into(),
        MAX_SEGMENTS,
        (MAX_REQUEST_BYTES / SECTOR_BYTES) as u32,
        // The maximum number of concurrent requests, on all queues together.
        QUEUE_SIZE.into(),
        event::EVENT_BYTES,
        VIRTIO_SCSI_SENSE_DEFAULT_SIZE,
        VIRTIO_SCSI_CDB_DEFAULT_SIZE,
        // max_channel (0), then max_target. Windows treats max_target and max_lun as counts.
        1 << 16,
        1,
    ];
    words.into_iter().flat_map(u32::to_le_bytes).collect()
}

/// Whether a request addresses LUN 0 of target 0.
fn addresses_disk(lun: &[u8]) -> bool {
    // Drivers may use flat space addressing.
    const FLAT_ADDRESSING: u8 = 0x40;
    matches!(lun, [1, 0, 0 | FLAT_ADDRESSING, 0, ..])
}

/// Converts the geometry to the SCSI disk's parameters.
fn scsi_disk(disk: &Geometry) -> Disk<'_> {
    let sectors_per_block = disk.block_bytes / SECTOR_BYTES as u32;
    Disk {
        serial: disk.serial.split(|byte| *byte == 0).next().unwrap_or_default(),
        blocks: disk.capacity_sectors / u64::from(sectors_per_block),
        block_bytes: disk.block_bytes,
        read_only: disk.read_only,
        unmap_granularity: disk.discard_granularity_bytes.map(|bytes| bytes / disk.block_bytes),
        limits: BlockLimits {
            max_transfer_blocks: (MAX_REQUEST_BYTES / u64::from(disk.block_bytes)) as u32,
            max_unmap_blocks: MAX_DISCARD_SECTORS / sectors_per_block,
            max_zero_blocks: MAX_ZERO_SECTORS / sectors_per_block,
        },
    }
}
