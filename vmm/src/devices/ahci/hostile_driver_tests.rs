//! Tests malicious drivers: an address outside memory halts the port, every step terminates, and a reset always
//! recovers the port.

use proptest::prelude::*;
use vm_memory::{Bytes, GuestAddress};

use super::testing::*;
use crate::pci::PciFunction;
use crate::virtio::testing::MEMORY_BYTES;

/// Resets the controller and asserts that the drive works.
fn assert_recovers(guest: &Guest) {
    guest.set(GHC, 1);
    guest.write(0x104, 0);
    guest.write(0x10c, 0);
    guest.start_port();
    // At most two commands report a media change.
    let failures = (0..3).filter(|_| guest.test_unit_ready().is_err()).count();
    assert!(failures <= 2 || guest.drive.medium_info().is_none());
    if guest.drive.medium_info().is_some() {
        assert_eq!(guest.packet(&read_10(40, 1), 2048).unwrap(), sector(40));
    }
}

#[test]
fn addresses_outside_of_memory_stop_the_port() {
    let beyond = MEMORY_BYTES as u64;
    for buffers in [[(beyond, 2048)], [(beyond - 100, 2048)], [(u64::MAX - 9, 2048)]] {
        let guest = Guest::new();
        guest.start_port();
        guest.prepare(0, &PACKET, &read_10(0, 1), &buffers);
        guest.write(PX_CI, 1);
        guest.run();
        assert_eq!((guest.read(PX_IS) & HBFS, guest.read(PX_CI)), (HBFS, 1), "{buffers:x?}");
        assert_recovers(&guest);
    }
    for (register, high) in [(0x104, 1), (0x104, u32::MAX)] {
        let guest = Guest::new();
        guest.start_port();
        guest.write(register, high);
        guest.write(PX_CI, u32::MAX);
        guest.run();
        assert_eq!(guest.read(PX_IS) & HBFS, HBFS);
        assert_recovers(&guest);
    }
}

#[test]
fn a_list_of_65535_buffers_of_a_byte_is_read_to_its_end() {
    let guest = Guest::new();
    guest.start_port();
    guest.prepare(0, &PACKET, &read_10(0, 100), &[]);
    // One byte per entry, all at the same address after the list.
    let entry = [0x20_0000u32, 0, 0, 0].map(u32::to_le_bytes).concat();
    guest.put(COMMAND_TABLE + 0x80, &entry.repeat(65_535));
    guest.put(COMMAND_LIST + 2, &u16::MAX.to_le_bytes());
    guest.write(PX_CI, 1);
    guest.run();
    assert_eq!((guest.read(PX_CI), guest.transferred(0)), (0, 65_535));
    assert_recovers(&guest);
}

#[test]
fn an_invalid_received_fis_address_is_ignored() {
    let guest = Guest::new();
    guest.write(0x10c, 0xffff);
    guest.start_port();
    assert_eq!(guest.packet(&read_10(3, 1), 2048).unwrap(), sector(3));
}

#[derive(Debug, Clone)]
enum DriverAction {
    Register(u64, Vec<u8>),
    Config(u16, Vec<u8>),
    Poke(u64, Vec<u8>),
    Command(u32, u8, Vec<u8>, Vec<(u64, u32)>),
    Serve,
    Eject,
    Insert,
    Migrate,
    Read(u64, usize),
}

fn bytes(len: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), len)
}

fn address() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..0x20_0000u64, 1 => any::<u64>(), 1 => MEMORY_BYTES as u64 - 4096..MEMORY_BYTES as u64 + 4096]
}

fn step() -> impl Strategy<Value = DriverAction> {
    let register = prop_oneof![(0..6u64).prop_map(|at| at * 4), (0..17u64).prop_map(|at| 0x100 + at * 4), 0..0xff8u64];
    let opcode =
        prop::sample::select(vec![0x00u8, 0x03, 0x12, 0x1b, 0x1e, 0x28, 0x43, 0x46, 0x4a, 0x5a, 0xa8, 0xad, 0xbe]);
    let packet = (opcode, bytes(11..12)).prop_map(|(opcode, mut rest)| {
        rest.insert(0, opcode);
        // Usually sectors that exist.
        if rest[11] & 3 != 0 {
            rest[2..4].fill(0);
            (rest[4], rest[6], rest[7]) = (rest[4] & 1, 0, 0);
        }
        rest
    });
    let buffers = prop::collection::vec((address(), prop_oneof![1..9000u32, any::<u32>()]), 0..8);
    let frame = prop_oneof![4 => Just(0xa0u8), 1 => Just(0xa1), 1 => any::<u8>()];
    prop_oneof![
        4 => (register.clone(), prop_oneof![bytes(4..5), bytes(0..9), Just(vec![0x11, 0, 0, 0])])
            .prop_map(|(register, data)| DriverAction::Register(register, data)),
        1 => (0..0x100u16, bytes(0..9)).prop_map(|(register, data)| DriverAction::Config(register, data)),
        1 => (address(), bytes(1..64)).prop_map(|(at, data)| DriverAction::Poke(at, data)),
        6 => (0..32u32, frame, packet, buffers).prop_map(|(slot, frame, packet, buffers)| DriverAction::Command(slot, frame, packet, buffers)),
        4 => Just(DriverAction::Serve),
        1 => Just(DriverAction::Eject),
        1 => Just(DriverAction::Insert),
        1 => Just(DriverAction::Migrate),
        1 => (register, 0..9usize).prop_map(|(register, len)| DriverAction::Read(register, len)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// For any driver behavior, including across migrations, every step terminates and the drive works after a reset.
    #[test]
    fn a_hostile_driver_harms_only_itself(steps in prop::collection::vec(step(), 0..60)) {
        let mut guest = Guest::new();
        guest.start_port();
        for step in steps {
            match step {
                DriverAction::Register(register, data) => guest.ahci.bar_write(5, register, &data),
                DriverAction::Config(register, data) => guest.ahci.config_write(register, &data),
                DriverAction::Poke(at, data) => {
                    let _ = guest.memory.write_slice(&data, GuestAddress(at));
                }
                DriverAction::Command(slot, frame, packet, buffers) => {
                    guest.prepare(slot, &command(frame), &packet, &buffers);
                    guest.write(PX_CI, 1 << slot);
                }
                DriverAction::Serve => {
                    guest.ahci.step_inline();
                }
                DriverAction::Eject => {
                    guest.drive.eject();
                }
                DriverAction::Insert => {
                    let _ = guest.drive.insert(medium(SECTORS));
                }
                DriverAction::Migrate => {
                    let saved = guest.ahci.save().unwrap();
                    let new = Guest::with(guest.drive.clone(), guest.memory.clone());
                    new.ahci.restore(saved.clone()).unwrap();
                    prop_assert_eq!(new.ahci.save().unwrap(), saved);
                    guest = new;
                }
                DriverAction::Read(register, len) => guest.ahci.bar_read(5, register, &mut vec![0; len]),
            }
        }
        guest.run();
        assert_recovers(&guest);
    }
}
