//! Tests the controller with the access sequences of Linux, edk2, SeaBIOS and Windows.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::testing::*;
use super::trb::{Trb, kind};
use super::*;
use crate::cpu::gate::{RunGate, StopReason};
use crate::interrupt::fake::{FakeLine, FakeMsi};
use crate::machine::input::GuestInput;
use crate::pci::intx::IntxLines;
use crate::pci::topology::USB_DEVICE;
use crate::pci::{PciAddress, PciFunction, PciMap, Topology};
use crate::sync::locked;
use crate::virtio::testing::{TEST_TIMEOUT, guest_memory};
use crate::vnc::input::{Input, Key, Leds, PointerEvent};

const GET_DEVICE: [u8; 8] = [0x80, 6, 0, 1, 0, 0, 64, 0];

#[test]
fn linux_finds_the_tablet_and_receives_reports() {
    let mut guest = Guest::new();
    let [length, version] = [guest.read(0) & 0xff, guest.read(0) >> 16];
    assert_eq!((length, version, guest.read(0x48)), (0x40, 0x100, 1));
    // One port of each kind, in the list of capabilities.
    let (usb2, usb3) = (guest.read(0x10) >> 16 << 2, 0x30);
    assert_eq!((usb2, guest.read(0x20), guest.read(0x28) & 0xffff), (0x20, 0x0200_0402, 0x101));
    assert_eq!((guest.read(usb3), guest.read(0x38) & 0xffff), (0x0300_0002, 0x102));
    guest.start();
    assert_eq!((guest.interrupts(), guest.events().len()), (0, 0), "drivers scan the ports at startup");
    assert_eq!(guest.read(PORTSC), 0x2_0ee1, "connected, polling, not enabled");
    assert_eq!(guest.read(PORTSC + 0x10), 0x2a0, "the USB 3 port is empty");

    guest.write(PORTSC, 0x2_0210);
    assert_eq!(guest.read(PORTSC), 0x20_0e03, "enabled, in use, at high speed");
    let port_events = guest.events();
    assert_eq!(
        (port_events.len(), port_events[0].kind, port_events[0].parameter),
        (1, kind::PORT_STATUS_CHANGE, 1 << 24)
    );
    guest.write(PORTSC, 0x20_0200);
    let (_, slot) = guest.command(kind::ENABLE_SLOT, 0, 0);
    let target = u32::from(slot) << 24;
    guest.put(DEVICES + u64::from(slot) * 8, &OUTPUT.to_le_bytes());
    // Linux first queries the device without assigning an address.
    guest.prepare_input(0, 3);
    assert_eq!(guest.command(kind::ADDRESS_DEVICE, INPUT, target | 1 << 9), (SUCCESS, slot));
    assert_eq!(guest.word(OUTPUT + 12), 1 << 27);
    let device = guest.request(slot, GET_DEVICE).unwrap();
    assert_eq!((device.len(), device[7]), (18, 64));
    guest.write(PORTSC, 0x210);
    guest.events();
    guest.write(PORTSC, 0x20_0200);
    assert_eq!(guest.command(kind::RESET_DEVICE, 0, target), (SUCCESS, slot));
    guest.prepare_input(0, 3);
    assert_eq!(guest.command(kind::ADDRESS_DEVICE, INPUT, target), (SUCCESS, slot));
    assert_eq!(guest.word(OUTPUT + 12), 2 << 27 | u32::from(slot));
    let configuration = guest.request(slot, [0x80, 6, 0, 2, 0, 0, 9, 0]).unwrap();
    assert_eq!(guest.request(slot, [0x80, 6, 0, 2, 0, 0, configuration[2], 0]).unwrap().len(), 34);
    guest.prepare_input(0, 1 | 1 << 3);
    assert_eq!(guest.command(kind::CONFIGURE_ENDPOINT, INPUT, target), (SUCCESS, slot));
    assert_eq!((guest.word(OUTPUT + 12) >> 27, guest.word(OUTPUT + 3 * 32) & 7), (3, 1));
    guest.request(slot, [0, 9, 1, 0, 0, 0, 0, 0]).unwrap();
    let report = guest.request(slot, [0x81, 6, 0, 0x22, 0, 0, 72, 0]).unwrap();
    assert_eq!(report[..4], [5, 1, 9, 2], "a mouse");

    let transfer = guest.queue_report(slot);
    let before = guest.interrupts();
    assert!(guest.point(100, 200, 0));
    assert!(guest.point(300, 400, 1));
    assert_eq!(guest.interrupts() - before, 1);
    let events = guest.events();
    assert_eq!((events.len(), events[0].parameter, guest.report(&events[0])), (1, transfer, (0, 100, 200, 0)));
    // A queued report is delivered as soon as the driver submits a transfer.
    guest.queue_report(slot);
    assert_eq!(guest.interrupts() - before, 2);
    let events = guest.events();
    assert_eq!(guest.report(&events[0]), (1, 300, 400, 0));
}

#[test]
fn every_report_is_delivered_as_the_rings_wrap() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    for n in 0..100 {
        let before = guest.interrupts();
        assert!(guest.point(n, 1000 - n, 0));
        assert_eq!(guest.interrupts() - before, 1);
        let events = guest.events();
        assert_eq!((events.len(), guest.report(&events[0])), (1, (0, n, 1000 - n, 0)));
        guest.queue_report(slot);
    }
}

#[test]
fn an_event_that_comes_while_the_driver_reads_another_interrupts_again() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    guest.queue_report(slot);
    let before = guest.interrupts();
    guest.point(1, 1, 0);
    assert_eq!((guest.interrupts() - before, guest.peek().len()), (1, 1));
    guest.point(2, 2, 0);
    assert_eq!(guest.interrupts() - before, 1, "the driver is still handling events");
    guest.acknowledge_events();
    assert_eq!(guest.interrupts() - before, 2);
    let events = guest.events();
    assert_eq!((guest.report(&events[0]), guest.interrupts() - before), ((0, 2, 2, 0), 2));
}

#[test]
fn edk2_gets_events_for_the_setup_and_status_stages() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.address_device();
    let memory = guest.memory.clone();
    let setup = u64::from_le_bytes(GET_DEVICE);
    let first = guest.control.put(&memory, Trb::new(kind::SETUP_STAGE, setup, 8, IOC | 1 << 6 | 3 << 16));
    let data = guest.control.put(&memory, Trb::new(kind::DATA_STAGE, BUFFER, 64, ISP | 1 << 16));
    let last = guest.control.put(&memory, Trb::new(kind::STATUS_STAGE, 0, 0, IOC));
    guest.write(DOORBELLS + u64::from(slot) * 4, 1);
    let received: Vec<_> =
        guest.events().iter().map(|event| (event.parameter, event.code, event.residual_bytes)).collect();
    assert_eq!(received, [(first, SUCCESS, 0), (data, SHORT_PACKET, 46), (last, SUCCESS, 0)]);
    assert_eq!(guest.bytes(BUFFER, 2), [18, 1]);
}

/// SeaBIOS polls, updates the dequeue pointer after each event, and waits for a request's last TRB.
#[test]
fn seabios_finds_a_device_that_it_has_no_use_for() {
    let mut guest = Guest::new();
    guest.start();
    guest.write(USBCMD, RUN);
    guest.write(IMAN, 0);
    assert_eq!(guest.read(PORTSC) >> 5 & 0xf, 7, "SeaBIOS resets ports in the polling state");
    let slot = guest.address_device();
    let memory = guest.memory.clone();
    let mut get = |setup: [u8; 8], len: u32| {
        guest.control.put(&memory, Trb::new(kind::SETUP_STAGE, u64::from_le_bytes(setup), 8, 1 << 6 | 3 << 16));
        guest.control.put(&memory, Trb::new(kind::DATA_STAGE, BUFFER, len, 1 << 16));
        let last = guest.control.put(&memory, Trb::new(kind::STATUS_STAGE, 0, 0, IOC));
        guest.write(DOORBELLS + u64::from(slot) * 4, 1);
        let events = guest.peek();
        guest.acknowledge_events();
        assert_eq!((events.len(), events[0].parameter, events[0].code), (1, last, SUCCESS));
        guest.bytes(BUFFER, len as usize)
    };
    assert_eq!(get([0x80, 6, 0, 1, 0, 0, 8, 0], 8)[7], 64);
    let configuration = get([0x80, 6, 0, 2, 0, 0, 34, 0], 34);
    assert_eq!(configuration[14..17], [3, 0, 0], "not a boot protocol mouse");
    assert_eq!(guest.interrupts(), 0, "SeaBIOS has disabled interrupts");
}

/// Windows ends its transfers with an Event Data TRB.
#[test]
fn windows_gets_its_event_data() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    guest.point(1, 1, 0);
    guest.events();
    // A buffer in two pieces, of which the report fills one and a half.
    let memory = guest.memory.clone();
    for (at, len) in [(BUFFER, 4), (BUFFER + 0x100, 4)] {
        guest.reports.put(&memory, Trb::new(kind::NORMAL, at, len, CHAIN));
    }
    guest.reports.put(&memory, Trb::new(kind::EVENT_DATA, 0x1234_5678_9abc, 0, IOC));
    guest.write(DOORBELLS + u64::from(slot) * 4, 3);
    guest.point(64, 32, 0);
    let events = guest.events();
    assert_eq!((events.len(), events[0].parameter, events[0].residual_bytes), (1, 0x1234_5678_9abc, 6));
    assert_eq!([guest.bytes(BUFFER, 4), guest.bytes(BUFFER + 0x100, 4)], [[0, 16, 8, 16], [4, 0, 0, 0]]);
}

#[test]
fn a_stalled_request_halts_the_pipe_until_it_is_reset() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.address_device();
    let target = u32::from(slot) << 24 | 1 << 16;
    assert_eq!(guest.request(slot, [0x80, 6, 0, 6, 0, 0, 10, 0]), Err(STALL), "a qualifier");
    assert_eq!(guest.word(OUTPUT + 32) & 7, 2, "halted");
    assert_eq!(guest.command(kind::STOP_ENDPOINT, 0, target), (CONTEXT_STATE, slot));
    assert_eq!(guest.command(kind::RESET_ENDPOINT, 0, target), (SUCCESS, slot));
    let next = guest.control.pointer();
    assert_eq!(guest.command(kind::SET_DEQUEUE, next, target), (SUCCESS, slot));
    assert_eq!(u64::from(guest.word(OUTPUT + 40)), next, "Linux checks the dequeue pointer");
    assert_eq!(guest.request(slot, GET_DEVICE).unwrap().len(), 18);
}

#[test]
fn a_driver_can_cancel_a_report_transfer() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    let target = u32::from(slot) << 24 | 3 << 16;
    guest.commands.put(&guest.memory, Trb::new(kind::STOP_ENDPOINT, 0, 0, target));
    guest.write(DOORBELLS, 0);
    let events = guest.events();
    assert_eq!((events[0].kind, events[0].code, events[0].residual_bytes), (kind::TRANSFER_EVENT, STOPPED, 8));
    assert_eq!((events[1].kind, events[1].code), (kind::COMMAND_COMPLETION, SUCCESS));
    assert_eq!(u64::from(guest.word(OUTPUT + 3 * 32 + 8)), REPORT_RING | 1, "the dequeue pointer is unchanged");
    assert!(!guest.point(5, 5, 0), "the tablet is not polled");
    let next = guest.reports.pointer();
    assert_eq!(guest.command(kind::SET_DEQUEUE, next, target), (SUCCESS, slot));
    let transfer = guest.queue_report(slot);
    assert_eq!(guest.word(OUTPUT + 3 * 32) & 7, 1, "the endpoint is running again");
    assert!(guest.point(6, 6, 0));
    assert_eq!(guest.events()[0].parameter, transfer);
}

#[test]
fn a_driver_that_reads_no_events_loses_none() {
    let mut guest = Guest::new();
    guest.start();
    let memory = guest.memory.clone();
    // 14 commands at a time, more than the event ring has space for.
    let mut sent = Vec::new();
    for _ in 0..2 {
        sent.extend((0..14).map(|_| guest.commands.put(&memory, Trb::new(kind::NO_OP_COMMAND, 0, 0, 0))));
        guest.write(DOORBELLS, 0);
        let received = guest.peek();
        assert!(received.len() < EVENT_ENTRIES as usize);
        let mut received: Vec<_> =
            received.iter().filter(|event| event.kind == kind::COMMAND_COMPLETION).copied().collect();
        let interrupts = guest.interrupts();
        guest.acknowledge_events();
        assert_eq!(guest.interrupts(), interrupts + 1, "the remaining events follow when there is space");
        received.extend(guest.events());
        assert_eq!(received.iter().map(|event| event.parameter).collect::<Vec<_>>(), std::mem::take(&mut sent));
    }
}

#[test]
fn each_command_ring_stop_posts_an_event() {
    let mut guest = Guest::new();
    guest.start();
    let memory = guest.memory.clone();
    for _ in 0..13 {
        guest.commands.put(&memory, Trb::new(kind::NO_OP_COMMAND, 0, 0, 0));
    }
    for stopped in 1..=3 {
        guest.write(DOORBELLS, 0);
        guest.write(CRCR, 2);
        assert_eq!(
            guest.read(CRCR) != 0,
            stopped == 3,
            "the command ring stops only when there is space for the event"
        );
    }
    let mut received = guest.peek();
    guest.acknowledge_events();
    assert_eq!(guest.read(CRCR), 0);
    received.extend(guest.events());
    assert_eq!(received.iter().filter(|event| event.code == COMMANDS_STOPPED).count(), 3);
}

/// A mouse that records its events.
#[derive(Default)]
struct Mouse(Mutex<Vec<PointerEvent>>);

impl Input for Mouse {
    fn key(&self, _key: Key, _down: bool) {}
    fn pointer(&self, event: PointerEvent) {
        locked(&self.0).push(event);
    }
    fn leds(&self) -> Leds {
        Leds::default()
    }
}

#[test]
fn the_mouse_has_the_pointer_until_a_driver_listens_to_the_tablet_and_after_a_reset() {
    let (mut guest, mouse) = (Guest::new(), Arc::new(Mouse::default()));
    let input = GuestInput::new(mouse.clone(), Arc::downgrade(&guest.xhci));
    let mouse_has = |event| {
        input.pointer(event);
        std::mem::take(&mut *locked(&mouse.0))
    };
    assert_eq!(mouse_has(pointer_event(1, 1, 0)), [pointer_event(1, 1, 0)]);
    guest.start();
    guest.address_device();
    assert_eq!(mouse_has(pointer_event(2, 2, 1)), [pointer_event(2, 2, 1)]);
    guest.start();
    guest.configure_tablet();
    assert_eq!(mouse_has(pointer_event(3, 3, 1)), [pointer_event(2, 2, 0)], "no button sticks");
    assert_eq!(mouse_has(pointer_event(4, 4, 0)), []);
    guest.write(PORTSC, 0x210);
    assert_eq!(mouse_has(pointer_event(5, 5, 0)), [pointer_event(5, 5, 0)]);
    for end in [
        |guest: &Guest| guest.write(USBCMD, RESET),
        |guest: &Guest| guest.write(USBCMD, 0),
        |guest: &Guest| guest.xhci.reset(),
    ] {
        guest.start();
        guest.configure_tablet();
        assert_eq!(mouse_has(pointer_event(6, 6, 0)), []);
        end(&guest);
        assert_eq!(mouse_has(pointer_event(7, 7, 0)), [pointer_event(7, 7, 0)]);
    }
    let Guest { xhci, .. } = guest;
    drop(xhci);
    assert_eq!(mouse_has(pointer_event(8, 8, 0)), [pointer_event(8, 8, 0)]);
}

#[test]
fn a_paused_guest_gets_its_reports_on_resume() {
    let mut guest = Guest::new();
    let msi = FakeMsi::new();
    guest.xhci = Xhci::open(guest.memory.clone(), &*msi, guest.gate.clone()).unwrap();
    guest.vectors = msi.function(0).unwrap();
    guest.start();
    guest.configure_tablet();
    guest.gate.close(StopReason::Requested);
    assert!(guest.gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    guest.xhci.pointer(pointer_event(10, 20, 0));
    guest.xhci.pointer(pointer_event(30, 40, 0));
    // Longer than the thread takes.
    std::thread::sleep(Duration::from_millis(30));
    assert_eq!(guest.peek(), []);
    guest.gate.open(StopReason::Requested);
    let until = Instant::now() + TEST_TIMEOUT;
    let events = loop {
        assert!(Instant::now() < until, "the guest received no event");
        match guest.peek() {
            none if none.is_empty() => std::thread::sleep(Duration::from_millis(1)),
            events => break events,
        }
    };
    assert_eq!((events.len(), guest.report(&events[0])), (1, (0, 30, 40, 0)));
}

#[test]
fn firmware_places_the_controller_like_any_function() {
    let msi = FakeMsi::new();
    let xhci = Xhci::without_thread(guest_memory(), &*msi, RunGate::new()).unwrap();
    let map = PciMap {
        ecam_base: 0xb000_0000,
        ecam_buses: 64,
        mmio32: 0xc000_0000..0xfc00_0000,
        mmio64: 0x40_0000_0000..0x50_0000_0000,
    };
    let mut topology = Topology::new(map, msi).unwrap();
    let at = topology.add_fixed(USB_DEVICE, xhci).unwrap();
    assert_eq!(at, PciAddress::on_root_bus(2));
    let bus = topology.build();
    let config_u32 = |register| {
        let mut data = [0; 4];
        bus.config_read(at, register, &mut data);
        u32::from_le_bytes(data)
    };
    assert_eq!(
        (config_u32(0), config_u32(8), config_u32(0x2c), config_u32(0x60)),
        (0x000d_1b36, 0x0c03_3001, 0x1100_1af4, 0x2030)
    );
    bus.config_write(at, 0x10, &[0xff; 4]);
    assert_eq!(config_u32(0x10), 0xffff_c000);
    bus.config_write(at, 0x10, &0xc010_0000u32.to_le_bytes());
    bus.config_write(at, 4, &[6, 0]);
    let mut first = [0; 4];
    bus.mmio_read(0xc010_0000, &mut first);
    assert_eq!(u32::from_le_bytes(first), 0x0100_0040);
}

#[test]
fn without_msi_intx_is_asserted_until_the_driver_clears_the_pending_flag() {
    let (mut guest, line) = (Guest::new(), Arc::<FakeLine>::default());
    guest.xhci.add_pin(IntxLines::new(|_| line.clone()).pin(USB_DEVICE));
    guest.start();
    guest.command(kind::ENABLE_SLOT, 0, 0);
    assert_eq!((guest.interrupts(), line.asserted()), (1, false));

    const MSI_CONTROL: u16 = 0x42;
    guest.xhci.config_write(MSI_CONTROL, &[0, 0]);
    guest.write(PORTSC, 0x2_0210);
    assert_eq!((guest.interrupts(), line.asserted()), (1, true));
    // The order of Linux's `xhci_irq`.
    assert_eq!((guest.read(USBSTS) & EINT, guest.read(IMAN)), (EINT, 3));
    guest.write(USBSTS, EINT);
    guest.write(IMAN, 3);
    assert_eq!((line.asserted(), guest.read(USBSTS) & EINT), (false, 0));
    assert_eq!((guest.events().len(), line.asserted()), (1, false));
}
