//! The legacy (pre-1.0) view of the registers, as a range of I/O ports (virtio 1.2, 4.1.4.8).
//!
//! A legacy driver's feature selection cannot be rejected. It locates a queue with one page number, and may use its
//! queues before it sets DRIVER_OK.

use super::{Effect, QueueRegisters, Registers, status};

/// Size of the I/O port range.
pub const LEGACY_BAR_BYTES: u64 = 128;

pub mod field {
    pub const DEVICE_FEATURES: u64 = 0;
    pub const DRIVER_FEATURES: u64 = 4;
    pub const QUEUE_PAGE: u64 = 8;
    pub const QUEUE_SIZE: u64 = 12;
    pub const QUEUE_SELECT: u64 = 14;
    pub const NOTIFY: u64 = 16;
    pub const STATUS: u64 = 18;
    pub const ISR: u64 = 19;
    /// Start of the device-specific registers. With MSI-X enabled, they follow the vector registers instead.
    pub const DEVICE: u64 = 20;
    pub const CONFIG_VECTOR: u64 = 20;
    pub const QUEUE_VECTOR: u64 = 22;
    pub const DEVICE_BEHIND_VECTORS: u64 = 24;
}

const PAGE_SHIFT: u32 = 12;
const PAGE_BYTES: u64 = 1 << PAGE_SHIFT;
const DESCRIPTOR_BYTES: u64 = 16;
/// Size of the available ring's flags, index and event fields, excluding its 2-byte entries.
const AVAIL_BYTES: u64 = 6;

impl QueueRegisters {
    /// Lays out the three parts of a queue consecutively from this page. Page 0 disables the queue.
    fn set_legacy_pfn(&mut self, page: u32) {
        let size = u64::from(self.size);
        self.enabled = page != 0;
        self.descriptors = u64::from(page) << PAGE_SHIFT;
        self.avail = self.descriptors + DESCRIPTOR_BYTES * size;
        self.used = (self.avail + AVAIL_BYTES + 2 * size).next_multiple_of(PAGE_BYTES);
    }
}

impl Registers {
    /// Reads a legacy register that the transport does not handle itself.
    pub fn read_legacy(&self, offset: u64) -> u32 {
        let queue = self.queues.get(usize::from(self.queue_select));
        match offset {
            field::DEVICE_FEATURES => self.device_features as u32,
            field::DRIVER_FEATURES => self.driver_features as u32,
            field::QUEUE_PAGE => queue.map_or(0, |queue| (queue.descriptors >> PAGE_SHIFT) as u32),
            field::QUEUE_SIZE => queue.map_or(0, |queue| queue.size.into()),
            field::QUEUE_SELECT => self.queue_select.into(),
            field::STATUS => u32::from(self.status & !status::FEATURES_OK),
            field::CONFIG_VECTOR => self.config_vector.into(),
            field::QUEUE_VECTOR => queue.map_or(super::NO_VECTOR, |queue| queue.vector).into(),
            _ => 0,
        }
    }

    pub fn write_legacy(&mut self, offset: u64, value: u32) -> Effect {
        let vector = self.checked_vector(value as u16);
        let is_ready = self.is_driver_ok();
        let queue = self.queues.get_mut(usize::from(self.queue_select));
        match (offset, queue) {
            (field::DRIVER_FEATURES, _) if !is_ready => {
                self.driver_features = u64::from(value) & self.device_features;
            }
            (field::QUEUE_PAGE, Some(queue)) if !is_ready => queue.set_legacy_pfn(value),
            (field::QUEUE_SELECT, _) => self.queue_select = value as u16,
            (field::STATUS, _) if value as u8 == 0 => return Effect::Reset,
            (field::STATUS, _) => {
                let bits = value as u8 & status::BY_DRIVER & !status::FEATURES_OK;
                self.status |= bits & !status::DRIVER_OK;
                if bits & status::DRIVER_OK != 0 {
                    return self.begin_legacy();
                }
            }
            (field::CONFIG_VECTOR, _) => {
                self.config_vector = vector;
                return Effect::VectorsChanged;
            }
            (field::QUEUE_VECTOR, Some(queue)) => {
                queue.vector = vector;
                return Effect::VectorsChanged;
            }
            _ => {}
        }
        Effect::Nothing
    }

    /// Activates the device, on DRIVER_OK or on the first notification.
    pub fn begin_legacy(&mut self) -> Effect {
        if self.is_driver_ok() {
            return Effect::Nothing;
        }
        self.status |= status::FEATURES_OK | status::DRIVER_OK;
        Effect::Activate
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn registers() -> Registers {
        Registers::new(1 << 9 | 1 << 5, &[256, 64], 3)
    }

    #[test]
    fn queue_uses_the_legacy_layout() {
        let mut r = registers();
        r.write_legacy(field::QUEUE_SELECT, 1);
        assert_eq!((r.read_legacy(field::QUEUE_SIZE), r.read_legacy(field::QUEUE_PAGE)), (64, 0));
        r.write_legacy(field::QUEUE_PAGE, 0x123);
        let queue = &r.queues()[1];
        assert_eq!((queue.descriptors, queue.avail, queue.used), (0x12_3000, 0x12_3400, 0x12_4000));
        assert!(queue.enabled && !r.queues()[0].enabled);
        r.write_legacy(field::QUEUE_PAGE, 0);
        assert!(!r.queues()[1].enabled);
        r.write_legacy(field::QUEUE_SELECT, 2);
        assert_eq!(r.read_legacy(field::QUEUE_SIZE), 0, "there is no third queue");
    }

    #[test]
    fn device_activates_on_driver_ok_or_first_doorbell() {
        let mut r = registers();
        assert_eq!(r.write_legacy(field::STATUS, 3), Effect::Nothing);
        r.write_legacy(field::DRIVER_FEATURES, u32::MAX);
        assert_eq!(
            r.features(),
            1 << 9 | 1 << 5 | (r.device_features & 0xffff_ffff),
            "a legacy driver sees only the first 32 features"
        );
        assert_eq!(r.begin_legacy(), Effect::Activate);
        assert_eq!(r.write_legacy(field::STATUS, 7), Effect::Nothing, "already active");
        assert_eq!(r.read_legacy(field::STATUS), 7);
        assert_eq!(r.write_legacy(field::STATUS, 0), Effect::Reset);
    }

    proptest! {
        /// For any mix of legacy and modern writes, a device activates once, and only with features that it offers.
        #[test]
        fn device_activates_once_under_any_writes(
            writes in prop::collection::vec((any::<bool>(), 0u64..64, any::<u32>()), 0..300)
        ) {
            let mut r = registers();
            for (is_legacy, offset, value) in writes {
                let was_ready = r.is_driver_ok();
                let effect = match is_legacy {
                    true if offset == field::NOTIFY => r.begin_legacy(),
                    true => r.write_legacy(offset, value),
                    false => r.write(offset, &value.to_le_bytes()[..[1, 2, 4][offset as usize % 3]]),
                };
                prop_assert!(effect != Effect::Activate || !was_ready);
                if effect == Effect::Reset {
                    r.reset();
                }
                prop_assert!(!r.is_driver_ok() || r.driver_features & !r.device_features == 0);
                prop_assert!(r.queues().iter().all(|queue| queue.vector < 3 || queue.vector == super::super::NO_VECTOR));
                r.read_legacy(offset);
            }
        }
    }
}
