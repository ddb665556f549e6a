//! Responses that describe the disk: capacity, block limits, thin provisioning and write cache.

use super::super::identity::{Identity, Vendor};
use super::super::{Command, CommandResponse, mode};
use super::Disk;

const MAX_TRANSFER_OFFSET: usize = 4;
const MAX_UNMAP_BLOCKS_OFFSET: usize = 16;
const MAX_UNMAP_DESCRIPTORS_OFFSET: usize = 20;
const UNMAP_GRANULARITY_OFFSET: usize = 24;
const MAX_WRITE_SAME_LOW_OFFSET: usize = 36;

const DEVICE_TYPE: u8 = 0;

/// Pages of vital product data that only disks have (SBC-3, 6.5).
const BLOCK_LIMITS: u8 = 0xb0;
const BLOCK_CHARACTERISTICS: u8 = 0xb1;
const PROVISIONING: u8 = 0xb2;

const CACHING: u8 = 0x08;

impl Disk<'_> {
    pub(super) fn inquiry(&self, vendor: Vendor, command: Command) -> CommandResponse {
        let serial = String::from_utf8_lossy(self.serial).into_owned();
        let product = match vendor {
            Vendor::Quorate => "DISK",
            Vendor::Qemu => "QEMU HARDDISK",
        };
        let identity =
            Identity { device_type: DEVICE_TYPE, is_removable: false, has_command_queue: true, product, serial };
        let pages = [
            (BLOCK_LIMITS, self.block_limits()),
            (BLOCK_CHARACTERISTICS, block_characteristics()),
            (PROVISIONING, self.provisioning()),
        ];
        identity.inquiry_as(vendor, command, &pages)
    }

    fn block_limits(&self) -> Vec<u8> {
        /// WRITE SAME must specify a nonzero block count.
        const WRITE_SAME_NON_ZERO: u8 = 1;
        let mut page = vec![0; 60];
        let mut put = |offset: usize, value: u32| page[offset..offset + 4].copy_from_slice(&value.to_be_bytes());
        put(MAX_TRANSFER_OFFSET, self.limits.max_transfer_blocks);
        if let Some(granularity) = self.unmap_granularity {
            put(MAX_UNMAP_BLOCKS_OFFSET, self.limits.max_unmap_blocks);
            // The maximum number of ranges per UNMAP.
            put(MAX_UNMAP_DESCRIPTORS_OFFSET, 1);
            put(UNMAP_GRANULARITY_OFFSET, granularity);
        }
        if !self.read_only {
            put(MAX_WRITE_SAME_LOW_OFFSET, self.limits.max_zero_blocks);
        }
        page[0] = WRITE_SAME_NON_ZERO;
        page
    }

    fn provisioning(&self) -> Vec<u8> {
        /// UNMAP, and WRITE SAME(10) and (16) with the unmap bit.
        const UNMAP_SUPPORTED: u8 = 0xe0;
        const FULL: u8 = 1;
        const THIN: u8 = 2;
        match self.unmap_granularity {
            Some(_) => vec![0, UNMAP_SUPPORTED, THIN, 0],
            None => vec![0, 0, FULL, 0],
        }
    }

    pub(super) fn capacity_10(&self) -> CommandResponse {
        // All ones makes the driver use READ CAPACITY(16).
        let last = u32::try_from(self.last_block()).unwrap_or(u32::MAX);
        CommandResponse::Data([last.to_be_bytes(), self.block_bytes.to_be_bytes()].concat())
    }

    pub(super) fn capacity_16(&self, command: Command) -> CommandResponse {
        const THIN_PROVISIONED: u8 = 1 << 7;
        let mut data = vec![0; 32];
        data[..8].copy_from_slice(&self.last_block().to_be_bytes());
        data[8..12].copy_from_slice(&self.block_bytes.to_be_bytes());
        data[14] = if self.unmap_granularity.is_some() { THIN_PROVISIONED } else { 0 };
        CommandResponse::data(data, command.u32(10) as usize)
    }

    fn last_block(&self) -> u64 {
        self.blocks.saturating_sub(1)
    }

    pub(super) fn mode_sense(&self, command: Command) -> CommandResponse {
        const WRITE_PROTECTED: u8 = 1 << 7;
        /// Writes can request force unit access (FUA).
        const FORCE_UNIT_ACCESS: u8 = 1 << 4;
        let device_specific = if self.read_only { WRITE_PROTECTED } else { FORCE_UNIT_ACCESS };
        mode::sense(command, [0, device_specific], [caching_page()])
    }
}

/// Reports a non-rotating medium, like an SSD: adjacent blocks are not faster to access.
fn block_characteristics() -> Vec<u8> {
    const NON_ROTATING: u8 = 1;
    let mut page = vec![0; 60];
    page[1] = NON_ROTATING;
    page
}

/// Reports a write cache, so writes are durable only after a flush.
fn caching_page() -> Vec<u8> {
    const WRITE_CACHE: u8 = 1 << 2;
    let mut page = vec![0; 20];
    (page[0], page[1], page[2]) = (CACHING, 18, WRITE_CACHE);
    page
}
