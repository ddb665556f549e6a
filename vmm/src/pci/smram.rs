//! The host bridge's system management RAM registers. SMRAM is the top of low RAM (TSEG), which firmware fills, closes
//! and locks before any other code runs. After that it is visible only in system management mode.
//!
//! The registers are the subset of Intel's 82Q35 that edk2's driver uses (`OvmfPkg/SmmAccess`), with QEMU's extended
//! size. The legacy SMRAM at 0xA0000 and QEMU's SMRAM at the default SMBASE are not implemented, which firmware can
//! detect.

use super::config_space::ConfigSpace;

pub const TSEG_BYTES: u64 = 16 << 20;

/// Extended TSEG size in MiB. Firmware writes all ones and reads the size back.
const EXTENDED_TSEG_SIZE: u16 = 0x50;
const SMRAM: u16 = 0x9d;
const SMRAM_ENABLED: u8 = 1 << 3;
const SMRAM_LOCKED: u8 = 1 << 4;
const ESMRAMC: u16 = 0x9e;
/// Hides TSEG outside system management mode.
const TSEG_CLOSED: u8 = 1;
/// Selects the size in [`EXTENDED_TSEG_SIZE`].
const TSEG_EXTENDED: u8 = 0b11 << 1;
/// Firmware detects SMRAM support by these bits.
const CACHED: u8 = 0b111 << 3;
/// Firmware stores the TSEG base here and reads it back later. The VMM computes the base independently.
const TSEG_BASE: u16 = 0xac;
const TSEG_BASE_MASK: u32 = 0xfff0_0000;

/// Adds the registers.
pub(super) fn declare(space: &mut ConfigSpace) {
    space.init_u16(EXTENDED_TSEG_SIZE, (TSEG_BYTES >> 20) as u16);
    space.init_u8(ESMRAMC, CACHED | TSEG_EXTENDED);
    space.set_writable_u16(SMRAM, u16::from_le_bytes([SMRAM_ENABLED | SMRAM_LOCKED, TSEG_CLOSED]));
    space.set_writable_u32(TSEG_BASE, TSEG_BASE_MASK);
    space.add_lock_bit(SMRAM, SMRAM_LOCKED, SMRAM..TSEG_BASE + 4);
}

/// Whether TSEG is visible outside system management mode.
pub(super) fn is_open(space: &ConfigSpace) -> bool {
    space.u8(SMRAM) & SMRAM_ENABLED == 0 || space.u8(ESMRAMC) & TSEG_CLOSED == 0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::config_space::Identity;
    use super::*;

    fn space() -> ConfigSpace {
        let class = [0x06, 0x00, 0x00];
        let mut space =
            ConfigSpace::endpoint(Identity { vendor: 0x8086, device: 0x29c0, revision: 0, class, subsystem: None });
        declare(&mut space);
        space
    }

    /// The setup sequence of edk2's drivers.
    fn set_up(space: &mut ConfigSpace) {
        space.write(EXTENDED_TSEG_SIZE, &[0xff, 0xff]);
        assert_eq!(space.u16(EXTENDED_TSEG_SIZE), 16);
        space.write(TSEG_BASE, &0x1ef0_0000u32.to_le_bytes());
        space.write(ESMRAMC, &[CACHED | TSEG_EXTENDED | TSEG_CLOSED]);
        assert!(is_open(space), "it is not enabled yet");
        space.write(SMRAM, &[SMRAM_ENABLED]);
        assert!(!is_open(space));
    }

    #[test]
    fn firmware_opens_and_closes_its_memory_until_it_locks_it() {
        let mut space = space();
        assert!(is_open(&space));
        set_up(&mut space);
        for closed in [0, TSEG_CLOSED] {
            space.write(ESMRAMC, &[closed]);
            assert_eq!((is_open(&space), space.u8(ESMRAMC) & TSEG_EXTENDED), (closed == 0, TSEG_EXTENDED));
        }
        space.write(SMRAM, &[SMRAM_ENABLED | SMRAM_LOCKED]);
        assert_eq!(space.u32(TSEG_BASE), 0x1ef0_0000);
        space.reset();
        assert!(is_open(&space));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        /// Holds for writes of any width to any register, and across migration.
        #[test]
        fn nothing_that_is_written_opens_what_is_locked(
            writes in prop::collection::vec((0u16..256, prop::collection::vec(any::<u8>(), 1..9)), 0..50)
        ) {
            let mut locked = space();
            set_up(&mut locked);
            locked.write(SMRAM, &[SMRAM_ENABLED | SMRAM_LOCKED]);
            for (register, data) in writes {
                locked.write(register, &data);
                prop_assert!(!is_open(&locked));
                let mut elsewhere = space();
                elsewhere.restore(&locked.save()).unwrap();
                locked = elsewhere;
            }
        }
    }
}
