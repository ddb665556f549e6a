//! Tests malicious drivers: every access terminates, the controller reports the error, and it works again after a
//! reset.

use proptest::prelude::*;
use vm_memory::{Bytes, GuestAddress};

use super::testing::*;
use super::trb::{Trb, flag, kind};
use crate::pci::PciFunction;
use crate::virtio::testing::MEMORY_BYTES;

/// Resets the controller and asserts that the tablet works.
fn assert_recovers(guest: &mut Guest) {
    guest.start();
    guest.configure_tablet();
    let before = guest.interrupts();
    assert!(guest.point(12, 34, 1));
    let events = guest.events();
    assert_eq!((guest.interrupts() - before, guest.report(&events[0])), (1, (1, 12, 34, 0)));
}

#[test]
fn a_looping_ring_stops_the_controller() {
    for target in [0, 1, 3] {
        let mut guest = Guest::new();
        guest.start();
        let slot = guest.configure_tablet();
        let (ring, doorbell) = match target {
            0 => (guest.commands, DOORBELLS),
            1 => (guest.control, DOORBELLS + u64::from(slot) * 4),
            _ => (guest.reports, DOORBELLS + u64::from(slot) * 4),
        };
        let at = ring.pointer();
        Trb::new(kind::LINK, at & !1, 0, 0).store(&guest.memory, at & !1, at & 1 != 0).unwrap();
        guest.write(doorbell, target);
        // The first report uses the queued transfer; the second makes the controller read the ring.
        guest.point(1, 1, 0);
        guest.point(2, 2, 0);
        assert_eq!(guest.read(USBSTS) & (HCE | HALTED), HCE | HALTED, "{target}");
        guest.write(USBCMD, RUN);
        assert_eq!(guest.read(USBCMD), 0, "the controller does not run before a reset");
        assert_recovers(&mut guest);
    }
}

#[test]
fn a_ring_of_transfers_without_an_end_stops_the_controller() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.address_device();
    let at = guest.control.pointer() & !1;
    Trb::new(kind::NO_OP, 0, 0, 0).store(&guest.memory, at, true).unwrap();
    Trb::new(kind::LINK, at, 0, 0).store(&guest.memory, at + 16, true).unwrap();
    guest.write(DOORBELLS + u64::from(slot) * 4, 1);
    assert_eq!(guest.read(USBSTS) & HCE, HCE);
    assert_recovers(&mut guest);
}

#[test]
fn addresses_outside_of_memory_stop_the_controller() {
    let beyond = MEMORY_BYTES as u64;
    for register in [CRCR, ERSTBA, DCBAAP] {
        for address in [beyond, !0x3f] {
            let mut guest = Guest::new();
            guest.start();
            guest.events();
            guest.write(USBCMD, 0);
            guest.write_64(register, address | 1);
            guest.write(USBCMD, RUN);
            guest.write(PORTSC, 0x210);
            guest.prepare_input(0, 3);
            guest.commands.put(&guest.memory.clone(), Trb::new(kind::ENABLE_SLOT, 0, 0, 0));
            guest.commands.put(&guest.memory.clone(), Trb::new(kind::ADDRESS_DEVICE, INPUT, 0, 1 << 24));
            guest.write(DOORBELLS, 0);
            assert_eq!(guest.read(USBSTS) & HCE, HCE, "{register:x} {address:x}");
            assert_recovers(&mut guest);
        }
    }
}

#[test]
fn invalid_commands_and_transfers_fail_individually() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    let target = u32::from(slot) << 24;
    assert_eq!(guest.command(kind::NORMAL, 0, target), (TRB_ERROR, slot));
    assert_eq!(guest.command(kind::STOP_ENDPOINT, 0, target | 5 << 16).0, 12, "no such endpoint");
    assert_eq!(guest.command(kind::RESET_DEVICE, 0, 7 << 24).0, 11, "no such slot");
    guest.prepare_input(0, 1 | 1 << 4);
    assert_eq!(guest.command(kind::CONFIGURE_ENDPOINT, INPUT, target).0, TRB_ERROR);
    guest.control.put(&guest.memory.clone(), Trb::new(kind::NORMAL, BUFFER, 8, IOC));
    guest.write(DOORBELLS + u64::from(slot) * 4, 1);
    assert_eq!(guest.events()[0].code, TRB_ERROR);
    assert!(guest.point(1, 1, 0), "the other endpoint works");
    let slots = (0..9).map(|_| guest.command(kind::ENABLE_SLOT, 0, 0)).collect::<Vec<_>>();
    assert_eq!((slots[6], slots[7]), ((SUCCESS, 8), (9, 0)));
    assert_recovers(&mut guest);
}

#[derive(Debug, Clone)]
enum DriverAction {
    Register(u64, Vec<u8>),
    Config(u16, Vec<u8>),
    Poke(u64, Vec<u8>),
    Command(u32, u64, u32),
    Request([u8; 8], u32),
    QueueReport,
    Point(u16, u16, u8),
    Read,
    Migrate,
}

fn bytes(len: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), len)
}

fn step() -> impl Strategy<Value = DriverAction> {
    let operational = prop::sample::select(vec![USBCMD, USBSTS, CRCR, CRCR + 4, DCBAAP, CONFIG, PORTSC]);
    let others = prop::sample::select(vec![IMAN, ERSTSZ, ERSTBA, ERDP, DOORBELLS, DOORBELLS + 4]);
    let register = prop_oneof![operational, others];
    let address = prop_oneof![8 => 0..0xa000u64, 1 => any::<u64>()];
    let command = prop_oneof![8 => 9..18u32, 1 => 0..64u32];
    let parameter = prop_oneof![4 => Just(INPUT), 1 => any::<u64>(), 1 => 0..0xa000u64];
    let target = (prop_oneof![6 => Just(1u32), 1 => 0..12u32], prop_oneof![Just(1u32), Just(3), 0..32u32], any::<u8>());
    prop_oneof![
        3 => (prop_oneof![3 => register, 1 => 0..0x4000u64], prop_oneof![bytes(4..5), bytes(0..9)])
            .prop_map(|(register, data)| DriverAction::Register(register, data)),
        1 => (0..0x100u16, bytes(0..9)).prop_map(|(register, data)| DriverAction::Config(register, data)),
        2 => (address, bytes(1..24)).prop_map(|(at, data)| DriverAction::Poke(at, data)),
        4 => (command, parameter, target).prop_map(|(kind, parameter, (slot, endpoint, flags))| {
            DriverAction::Command(kind, parameter, slot << 24 | endpoint << 16 | u32::from(flags & 2) << 8)
        }),
        3 => (any::<[u8; 8]>(), 0..0x2_0000u32).prop_map(|(setup, len)| DriverAction::Request(setup, len)),
        4 => Just(DriverAction::QueueReport),
        4 => any::<(u16, u16, u8)>().prop_map(|(x, y, buttons)| DriverAction::Point(x, y, buttons)),
        3 => Just(DriverAction::Read),
        1 => Just(DriverAction::Migrate),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// For any driver behavior, including across migrations, every access terminates and the tablet works after a
    /// reset.
    #[test]
    fn a_hostile_driver_harms_only_itself(steps in prop::collection::vec(step(), 0..80)) {
        let mut guest = Guest::new();
        guest.start();
        guest.configure_tablet();
        for step in steps {
            let memory = guest.memory.clone();
            match step {
                DriverAction::Register(register, data) => guest.xhci.bar_write(0, register, &data),
                DriverAction::Config(register, data) => guest.xhci.config_write(register, &data),
                DriverAction::Poke(at, data) => {
                    let _ = memory.write_slice(&data, GuestAddress(at));
                }
                DriverAction::Command(kind, parameter, control) => {
                    guest.commands.put(&memory, Trb::new(kind, parameter, 0, control));
                    guest.write(DOORBELLS, 0);
                }
                DriverAction::Request(setup, len) => {
                    guest.control.put(&memory, Trb::new(kind::SETUP_STAGE, u64::from_le_bytes(setup), 8, 1 << 6));
                    guest.control.put(&memory, Trb::new(kind::DATA_STAGE, BUFFER, len, flag::SHORT));
                    guest.control.put(&memory, Trb::new(kind::STATUS_STAGE, 0, 0, IOC));
                    guest.write(DOORBELLS + 4, 1);
                }
                DriverAction::QueueReport => _ = guest.queue_report(1),
                DriverAction::Point(x, y, buttons) => _ = guest.point(x, y, buttons),
                DriverAction::Read => {
                    guest.write(USBSTS, guest.read(USBSTS));
                    guest.peek().clear();
                    guest.acknowledge_events();
                }
                DriverAction::Migrate => {
                    guest = guest.migrated();
                    // Raising an interrupt again changes the state, but only on the first restore.
                    let saved = guest.xhci.save().unwrap();
                    guest = guest.migrated();
                    prop_assert_eq!(guest.xhci.save().unwrap(), saved);
                }
            }
        }
        assert_recovers(&mut guest);
    }
}
