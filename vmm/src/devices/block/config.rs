//! A disk's settings from the VM definition, and the virtio device configuration derived from them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_F_BLK_SIZE, VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_FLUSH, VIRTIO_BLK_F_RO, VIRTIO_BLK_F_SEG_MAX,
    VIRTIO_BLK_F_SIZE_MAX, VIRTIO_BLK_F_WRITE_ZEROES, VIRTIO_BLK_ID_BYTES,
};
pub use vmm_control::BlockSize;
use vmm_control::{BackingImage, Discard, DiskBus, DiskConfig, DiskFormat, OnError, RateLimit};

use super::disk::FileInfo;

const CAPACITY_OFFSET: usize = 0;
const SIZE_MAX_OFFSET: usize = 8;
const SEG_MAX_OFFSET: usize = 12;
const BLK_SIZE_OFFSET: usize = 20;
const NUM_QUEUES_OFFSET: usize = 34;
const MAX_DISCARD_SECTORS_OFFSET: usize = 36;
const MAX_DISCARD_SEG_OFFSET: usize = 40;
const DISCARD_ALIGNMENT_OFFSET: usize = 44;
const MAX_ZEROES_SECTORS_OFFSET: usize = 48;
const MAX_ZEROES_SEG_OFFSET: usize = 52;
const ZEROES_MAY_UNMAP_OFFSET: usize = 56;

/// Virtio counts disk space in sectors of 512 bytes, whatever the block size.
pub const SECTOR_BYTES: u64 = 512;
/// The size of each request queue, which is part of the machine type, and the most requests that a disk has in
/// progress from all its queues together.
pub const QUEUE_SIZE: u16 = 256;
/// The data segments per request advertised to drivers; header and status use the other two descriptors of the ring.
pub const MAX_SEGMENTS: u32 = QUEUE_SIZE as u32 - 2;
/// The most buffers accepted in one chain, as in QEMU. Windows' vioscsi ignores [`MAX_SEGMENTS`] and sends up to 515.
pub const MAX_CHAIN_BUFFERS: usize = 1024;
/// The value of `size_max`, which applies only to a restored guest that has negotiated SIZE_MAX.
pub const MAX_SEGMENT_BYTES: u32 = 64 << 10;
/// The most bytes in one submission to the storage, and the maximum transfer length of a SCSI disk. A larger virtio-blk
/// request is transferred in parts, which bounds the bounce buffers and the I/O that a drain must wait for.
pub const MAX_REQUEST_BYTES: u64 = MAX_SEGMENTS as u64 * MAX_SEGMENT_BYTES as u64;
/// FreeBSD does not attach a disk whose `size_max` is below its `maxphys`, which is tunable. QEMU does not offer
/// SIZE_MAX either.
pub(super) const RETIRED_FEATURES: u64 = 1 << VIRTIO_BLK_F_SIZE_MAX;
/// 2 GiB in one discard.
pub const MAX_DISCARD_SECTORS: u32 = 4 << 20;
/// 64 MiB per write-zeroes request, because a device without that command must write all the zeros.
pub const MAX_ZERO_SECTORS: u32 = 128 << 10;
pub const SERIAL_BYTES: usize = VIRTIO_BLK_ID_BYTES as usize;
const CONFIG_BYTES: usize = 60;

/// A disk's settings from the VM definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockConfig {
    /// The name in logs, metrics and errors.
    pub name: String,
    pub path: PathBuf,
    #[serde(default)]
    pub read_only: bool,
    /// Visible to the guest (`/dev/disk/by-id`), truncated to 20 bytes.
    #[serde(default)]
    pub serial: String,
    /// The logical block size, which determines the storage that can be used with O_DIRECT.
    #[serde(default)]
    pub block_size: BlockSize,
    #[serde(default)]
    pub discard: Discard,
    #[serde(default)]
    pub format: DiskFormat,
    /// The backing chain of a qcow2 image, nearest image first.
    #[serde(default)]
    pub backing: Vec<BackingImage>,
    #[serde(default)]
    pub on_error: OnError,
    #[serde(default)]
    pub rate_limit: Option<RateLimit>,
    #[serde(default)]
    pub bus: DiskBus,
}

impl From<&DiskConfig> for BlockConfig {
    fn from(disk: &DiskConfig) -> Self {
        Self {
            name: disk.id.clone(),
            path: disk.path.clone(),
            read_only: disk.read_only,
            serial: disk.serial.clone(),
            block_size: disk.block_size,
            discard: disk.discard,
            format: disk.format,
            backing: disk.backing.clone(),
            on_error: disk.on_error,
            rate_limit: disk.rate_limit,
            bus: disk.bus,
        }
    }
}

/// How a SCSI disk identifies itself in INQUIRY.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ScsiIdentity {
    /// Quorate's vendor and product, with [`Geometry::serial`].
    #[default]
    Quorate,
    /// QEMU's vendor and product, with the whole serial number. See [`DiskConfig::qemu_identity`].
    Qemu { serial: String },
    /// That of the LUN. See [`DiskConfig::passthrough`].
    Passthrough,
}

impl From<&DiskConfig> for ScsiIdentity {
    fn from(disk: &DiskConfig) -> Self {
        match disk {
            DiskConfig { passthrough: true, .. } => Self::Passthrough,
            DiskConfig { qemu_identity: true, serial, .. } => Self::Qemu { serial: serial.clone() },
            _ => Self::Quorate,
        }
    }
}

/// The disk properties that the driver sees. Requests are validated against them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Geometry {
    pub bus: DiskBus,
    pub capacity_sectors: u64,
    pub block_bytes: u32,
    pub read_only: bool,
    pub serial: [u8; SERIAL_BYTES],
    /// The storage's discard granularity, to which discards are trimmed. `None` if discard is not offered.
    pub discard_granularity_bytes: Option<u32>,
}

impl Geometry {
    /// The geometry on storage without restrictions.
    pub fn new(config: &BlockConfig, bytes: u64) -> Self {
        Self::from_file_info(config, &FileInfo::plain(bytes))
    }

    pub fn from_file_info(config: &BlockConfig, storage: &FileInfo) -> Self {
        let bytes = storage.bytes;
        let block_bytes = config.block_size.bytes(storage.block_bytes);
        let can_discard = storage.can_discard && config.discard == Discard::Unmap && !config.read_only;
        let mut serial = [0; SERIAL_BYTES];
        let len = config.serial.len().min(SERIAL_BYTES);
        serial[..len].copy_from_slice(&config.serial.as_bytes()[..len]);
        Self {
            bus: config.bus,
            capacity_sectors: bytes / u64::from(block_bytes) * (u64::from(block_bytes) / SECTOR_BYTES),
            block_bytes,
            read_only: config.read_only,
            serial,
            discard_granularity_bytes: can_discard.then_some(block_bytes.max(storage.block_bytes)),
        }
    }

    /// The virtio-blk feature bits.
    pub fn features(&self) -> u64 {
        let base_features = 1 << VIRTIO_BLK_F_SEG_MAX | 1 << VIRTIO_BLK_F_BLK_SIZE | 1 << VIRTIO_BLK_F_FLUSH;
        let discard = u64::from(self.discard_granularity_bytes.is_some()) << VIRTIO_BLK_F_DISCARD;
        if self.read_only {
            base_features | 1 << VIRTIO_BLK_F_RO
        } else {
            base_features | discard | 1 << VIRTIO_BLK_F_WRITE_ZEROES
        }
    }

    /// The device configuration structure of virtio-blk (virtio 1.2, 5.2.4).
    pub(super) fn config_bytes(&self, request_queues: u16) -> [u8; CONFIG_BYTES] {
        let mut bytes = [0; CONFIG_BYTES];
        let mut put = |offset: usize, value: &[u8]| bytes[offset..offset + value.len()].copy_from_slice(value);
        put(CAPACITY_OFFSET, &self.capacity_sectors.to_le_bytes());
        put(SIZE_MAX_OFFSET, &MAX_SEGMENT_BYTES.to_le_bytes());
        put(SEG_MAX_OFFSET, &MAX_SEGMENTS.to_le_bytes());
        put(BLK_SIZE_OFFSET, &self.block_bytes.to_le_bytes());
        put(NUM_QUEUES_OFFSET, &request_queues.to_le_bytes());
        if let Some(discard_bytes) = self.discard_granularity_bytes {
            put(MAX_DISCARD_SECTORS_OFFSET, &MAX_DISCARD_SECTORS.to_le_bytes());
            put(MAX_DISCARD_SEG_OFFSET, &1u32.to_le_bytes());
            put(DISCARD_ALIGNMENT_OFFSET, &(discard_bytes / SECTOR_BYTES as u32).to_le_bytes());
        }
        if !self.read_only {
            put(MAX_ZEROES_SECTORS_OFFSET, &MAX_ZERO_SECTORS.to_le_bytes());
            put(MAX_ZEROES_SEG_OFFSET, &1u32.to_le_bytes());
            put(ZEROES_MAY_UNMAP_OFFSET, &[u8::from(self.discard_granularity_bytes.is_some())]);
        }
        bytes
    }
}
