//! The balloon's guest-visible constants and configuration registers (virtio 1.2, 5.5).

use std::sync::atomic::{AtomicU32, Ordering};

use crate::bus::read_registers;

/// The balloon's page size, regardless of the guest CPU's.
pub const PAGE_BYTES: u64 = 4096;

/// The driver reports statistics.
pub const FEATURE_STATS: u64 = 1 << 1;
/// The driver may deflate when it runs out of memory.
pub const FEATURE_DEFLATE_ON_OOM: u64 = 1 << 2;
/// The driver reports free pages.
pub const FEATURE_REPORTING: u64 = 1 << 5;
pub const FEATURES: u64 = FEATURE_STATS | FEATURE_DEFLATE_ON_OOM | FEATURE_REPORTING;

pub const INFLATE_QUEUE: u16 = 0;
pub const DEFLATE_QUEUE: u16 = 1;
pub const STATS_QUEUE: u16 = 2;
/// Queue 3 is for free page hints, which are not offered, and 4 is for free page reports. Linux numbers its queues
/// without gaps and so reports on 3. Both are therefore served as report queues.
pub const REPORTING_QUEUES: [u16; 2] = [3, 4];
/// Part of the machine type.
pub const QUEUE_SIZES: &[u16] = &[128, 128, 16, 32, 32];

/// num_pages, actual, and the two registers of features that are not offered.
pub const CONFIG_BYTES: usize = 16;
const ACTUAL_OFFSET: usize = 4;

/// The configuration registers. They are lock-free, because vCPUs access them while the device is working.
#[derive(Debug, Default)]
pub struct Registers {
    /// The target balloon size in pages (`num_pages`).
    target_pages: AtomicU32,
    /// The balloon size in pages as reported by the driver (`actual`).
    actual_pages: AtomicU32,
}

impl Registers {
    pub fn target_pages(&self) -> u32 {
        self.target_pages.load(Ordering::SeqCst)
    }

    /// Sets the target and returns the previous one.
    pub fn swap_target_pages(&self, pages: u32) -> u32 {
        self.target_pages.swap(pages, Ordering::SeqCst)
    }

    /// The driver's unverified `actual` value.
    pub fn actual_pages(&self) -> u32 {
        self.actual_pages.load(Ordering::SeqCst)
    }

    pub fn set_actual_pages(&self, pages: u32) {
        self.actual_pages.store(pages, Ordering::SeqCst);
    }

    pub fn read(&self, offset: u64, data: &mut [u8]) {
        let mut config = [0; CONFIG_BYTES];
        config[..ACTUAL_OFFSET].copy_from_slice(&self.target_pages().to_le_bytes());
        config[ACTUAL_OFFSET..ACTUAL_OFFSET + 4].copy_from_slice(&self.actual_pages().to_le_bytes());
        read_registers(&config, offset, data);
    }

    /// The driver may write only `actual`.
    pub fn write(&self, offset: u64, data: &[u8]) {
        let mut actual = self.actual_pages().to_le_bytes();
        for (i, byte) in data.iter().enumerate() {
            let position = usize::try_from(offset).unwrap_or(usize::MAX).saturating_add(i);
            if let Some(slot) = position.checked_sub(ACTUAL_OFFSET).and_then(|position| actual.get_mut(position)) {
                *slot = *byte;
            }
        }
        self.set_actual_pages(u32::from_le_bytes(actual));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_reads_the_target_and_writes_the_actual_size() {
        let registers = Registers::default();
        registers.swap_target_pages(0x0102_0304);
        let mut all = [0xff; 20];
        registers.read(0, &mut all);
        assert_eq!(all, [4, 3, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        registers.write(4, &[1, 2, 0, 0]);
        assert_eq!(registers.actual_pages(), 0x201);
        registers.write(6, &[3]);
        assert_eq!(registers.actual_pages(), 0x3_0201);
        for (offset, data) in [(0, [9; 4]), (8, [9; 4]), (u64::MAX, [9; 4])] {
            registers.write(offset, &data);
            registers.read(offset, &mut [0; 8]);
        }
        assert_eq!((registers.target_pages(), registers.actual_pages()), (0x0102_0304, 0x3_0201));
        registers.write(2, &[7; 4]);
        assert_eq!((registers.target_pages(), registers.actual_pages()), (0x0102_0304, 0x3_0707));
    }
}
