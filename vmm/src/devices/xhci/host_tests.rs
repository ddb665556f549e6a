//! Tests host ports from the driver's registers to a fake device.

use super::host_testing::*;
use super::testing::*;
use super::trb::{Trb, kind};
use crate::cpu::gate::StopReason;
use crate::devices::usb::host::TransferStatus::{Babble, Completed, Failed, Stalled};
use crate::devices::usb::host::fake::DeviceCall::{Change, Claim, Discard, Reset};
use crate::devices::usb::host::{Speed, StateChange};
use crate::pci::PciFunction;
use crate::virtio::testing::guest_memory;

const BABBLE: u32 = 3;
const TRANSACTION_ERROR: u32 = 4;
/// PORTSC: powered, no device, connect status change.
const DISCONNECTED: u32 = 0x2_02a0;

fn enumerated() -> PassthroughFixture {
    let mut host = PassthroughFixture::new(guest_memory(), Speed::High);
    host.enumerate();
    host
}

fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn setup_stage(setup: [u8; 8]) -> Trb {
    Trb::new(kind::SETUP_STAGE, u64::from_le_bytes(setup), 8, IDT)
}

fn event_data(value: u64, flags: u32) -> Trb {
    Trb::new(kind::EVENT_DATA, value, 0, IOC | flags)
}

/// Queues a control transfer as Linux does.
fn request(host: &mut PassthroughFixture, setup: [u8; 8]) -> Vec<u64> {
    let mut trbs = vec![setup_stage(setup)];
    trbs.extend((setup[6] > 0).then_some(Trb::new(kind::DATA_STAGE, BUFFER, setup[6].into(), ISP)));
    trbs.push(Trb::new(kind::STATUS_STAGE, 0, 0, IOC));
    host.queue(EP0, &trbs)
}

#[test]
fn each_speed_connects_to_the_root_port_of_its_protocol() {
    for (speed, usb2, usb3) in [
        (Speed::Low, 0x2_0ae1, 0x2a0),
        (Speed::Full, 0x2_06e1, 0x2a0),
        (Speed::High, 0x2_0ee1, 0x2a0),
        (Speed::Super, 0x2a0, 0x2_1203),
    ] {
        let mut host = PassthroughFixture::new(guest_memory(), speed);
        let registers = [0x04, 0x28, 0x38, 0x450, 0x4a0].map(|register| host.guest.read(register));
        assert_eq!(registers, [0x0a00_0108, 0x501, 0x506, usb2, usb3]);
        host.enumerate();
        host.assert_reads();
    }
}

#[test]
fn large_chains_are_sent_in_parts_of_whole_packets() {
    let (mut host, data) = (enumerated(), pattern(180_000));
    let buffers = [0x30_0001, 0x10_0000, 0x20_0000];
    let trbs = [normal(buffers[0], 60_000, CHAIN), normal(buffers[1], 60_000, CHAIN), normal(buffers[2], 60_000, IOC)];
    let at = host.queue(IN, &trbs);
    for part in data.chunks(128 << 10) {
        assert_eq!(host.events(), []);
        let transfer = host.respond(IN, Completed, part).unwrap();
        assert_eq!((transfer.endpoint_address, transfer.buffer.len()), (0x81, part.len()));
    }
    assert_eq!(host.events(), [(SUCCESS, at[2], 0)]);
    assert!(buffers.map(|at| host.guest.bytes(at, 60_000)).concat() == data);

    host.guest.put_words(INPUT + 0x64, &[3 << 3 | 1000 << 16]);
    assert_eq!(host.guest.command(kind::CONFIGURE_ENDPOINT, INPUT, 1 << 24).0, SUCCESS);
    let at = host.queue(OUT, &trbs);
    for part in data.chunks(131_000) {
        let transfer = host.respond(OUT, Completed, part).unwrap();
        assert!(transfer.endpoint_address == 1 && transfer.buffer == part);
    }
    assert_eq!(host.events(), [(SUCCESS, at[2], 0)]);
}

#[test]
fn immediate_data_and_empty_packets_reach_the_device() {
    let mut host = enumerated();
    let at = host.queue(OUT, &[normal(0x0403_0201, 3, IDT), normal(0, 0, IOC), normal(0, 9, IDT)]);
    assert_eq!(host.respond(OUT, Completed, &[0; 3]).unwrap().buffer, [1, 2, 3]);
    assert!(host.respond(OUT, Completed, &[]).unwrap().buffer.is_empty());
    assert_eq!(host.events(), [(SUCCESS, at[1], 0), (TRB_ERROR, at[2], 9)]);
}

#[test]
fn a_short_packet_skips_the_rest_of_its_td() {
    let mut host = enumerated();
    let at = host.queue(IN, &[CHAIN, CHAIN, IOC].map(|flags| normal(BUFFER, 0x1_0000, ISP | flags)));
    host.respond(IN, Completed, &pattern(0x1_0010));
    assert_eq!(host.events(), [(SHORT_PACKET, at[1], 0xfff0)]);
    host.assert_reads();
}

#[test]
fn event_data_trbs_report_the_bytes_since_the_previous_one() {
    let mut host = enumerated();
    let buffer = normal(BUFFER, 512, CHAIN);
    for (bytes, events) in [
        (1536, vec![(SUCCESS, 71, 1024), (SUCCESS, 72, 512)]),
        (1030, vec![(SUCCESS, 71, 1024), (SHORT_PACKET, 72, 6)]),
        (13, vec![(SHORT_PACKET, 71, 13)]),
        (0, vec![(SHORT_PACKET, 71, 0)]),
    ] {
        host.queue(IN, &[buffer, buffer, event_data(71, CHAIN), buffer, event_data(72, 0)]);
        host.respond(IN, Completed, &pattern(bytes));
        assert_eq!(host.events(), events);
    }
    let (data, status) = (Trb::new(kind::DATA_STAGE, BUFFER, 64, CHAIN), Trb::new(kind::STATUS_STAGE, 0, 0, CHAIN));
    host.queue(EP0, &[setup_stage([0x80, 6, 0, 1, 0, 0, 64, 0]), data, event_data(73, 0), status, event_data(74, 0)]);
    host.respond(EP0, Completed, &pattern(18));
    assert_eq!(host.events(), [(SHORT_PACKET, 73, 18), (SUCCESS, 74, 0)]);
}

#[test]
fn control_transfers_carry_data_in_both_directions() {
    let mut host = enumerated();
    let at = request(&mut host, [0x80, 6, 0, 2, 0, 0, 64, 0]);
    host.respond(EP0, Completed, &[9, 2, 9, 0, 1, 1, 0, 0xe0, 50]);
    assert_eq!(host.events(), [(SHORT_PACKET, at[1], 55), (SUCCESS, at[2], 0)]);
    assert_eq!(host.guest.bytes(BUFFER, 9), [9, 2, 9, 0, 1, 1, 0, 0xc0, 50], "remote wakeup is hidden");
    // HID's SET_REPORT has the number of SET_CONFIGURATION.
    let set_report = [0x21, 9, 0, 2, 0, 0, 2, 0];
    let at = request(&mut host, set_report);
    let transfer = host.respond(EP0, Stalled, &[0; 2]).unwrap();
    assert_eq!((transfer.endpoint_address, transfer.setup, transfer.buffer), (0, Some(set_report), vec![9, 2]));
    assert_eq!(host.events(), [(STALL, at[2], 0)]);
}

#[test]
fn requests_that_concern_the_host_are_not_sent_as_urbs() {
    for ([request_type, number, value, index], code, change) in [
        ([0, 9, 2, 0], SUCCESS, Some(StateChange::Configuration(2))),
        ([1, 11, 3, 4], SUCCESS, Some(StateChange::Interface { number: 4, alternate: 3 })),
        ([2, 1, 0, 0x81], SUCCESS, Some(StateChange::ClearHalt(0x81))),
        ([0, 9, 0, 0], SUCCESS, None),
        ([0, 3, 48, 0], SUCCESS, None),
        ([0, 5, 3, 0], STALL, None),
        ([0x83, 5, 3, 0], STALL, None),
    ] {
        let mut host = enumerated();
        let at = request(&mut host, [request_type, number, value, 0, index, 0, 0, 0]);
        assert_eq!(host.respond(EP0, Completed, &[]), None);
        assert_eq!(host.events(), [(code, at[1], 0)]);
        assert_eq!(&host.device.state().calls[1..], change.map(Change).as_slice());
    }
}

#[test]
fn an_error_halts_the_endpoint_until_the_driver_skips_the_td() {
    for (status, code) in [(Stalled, STALL), (Babble, BABBLE), (Failed, TRANSACTION_ERROR)] {
        let mut host = enumerated();
        let at = host.queue(IN, &[normal(BUFFER, 512, CHAIN), normal(BUFFER, 2048, 0), normal(BUFFER, 13, IOC)]);
        host.respond(IN, status, &pattern(1024));
        assert_eq!(host.events(), [(code, at[1], 1536)]);
        assert_eq!([0x60, 0x68].map(|word| host.guest.word(OUTPUT + word)), [2, at[0] as u32 | 1]);
        host.queue(IN, &[]);
        assert_eq!(host.respond(IN, Completed, &[]), None);
        let commands = [host.command(kind::RESET_ENDPOINT, IN, 0), host.command(kind::SET_DEQUEUE, IN, at[2] | 1)];
        host.queue(IN, &[]);
        assert_eq!(host.respond(IN, Completed, &pattern(13)).unwrap().buffer.len(), 13);
        assert_eq!(host.events(), [commands[0], commands[1], at[2]].map(|at| (SUCCESS, at, 0)));
    }
}

#[test]
fn a_halted_or_stopped_endpoint_points_at_its_td_and_not_at_the_link_before_it() {
    for is_stopped in [false, true] {
        let mut host = enumerated();
        (1..ENTRIES).for_each(|_| host.assert_reads());
        let at = host.queue(IN, &[normal(BUFFER, 512, IOC)]);
        host.run();
        if is_stopped {
            host.command(kind::STOP_ENDPOINT, IN, 0);
        }
        host.respond(IN, Stalled, &[]);
        assert_eq!(host.events()[0].0, if is_stopped { STOPPED } else { STALL });
        assert_eq!(host.guest.word(OUTPUT + 0x68), at[0] as u32, "the cycle bit is 0 after the link");
    }
}

#[test]
fn a_td_is_not_retried_after_a_transaction_error() {
    let mut host = enumerated();
    let at = host.queue(OUT, &[normal(BUFFER, 512, IOC)]);
    host.respond(OUT, Failed, &[]);
    let reset = host.command(kind::RESET_ENDPOINT, OUT, 0);
    host.queue(OUT, &[]);
    assert_eq!(host.events(), [(TRANSACTION_ERROR, at[0], 512), (SUCCESS, reset, 0), (TRANSACTION_ERROR, at[0], 512)]);
}

#[test]
fn a_stopped_td_continues_without_losing_data() {
    let (mut host, data) = (enumerated(), pattern(2048));
    let at = host.queue(IN, &[normal(BUFFER, 2048, IOC)]);
    host.run();
    host.device.state().partial = data[..512].to_vec();
    let stop = host.command(kind::STOP_ENDPOINT, IN, 0);
    assert_eq!(host.events(), [], "the command waits for the device, and the vCPU does not");
    assert_eq!(host.respond(IN, Completed, &[]), None);
    assert_eq!(host.events(), [(STOPPED, at[0], 1536), (SUCCESS, stop, 0)]);
    host.queue(IN, &[]);
    host.respond(IN, Completed, &data[512..]);
    assert_eq!((host.events(), host.guest.bytes(BUFFER, 2048)), (vec![(SUCCESS, at[0], 0)], data));
}

#[test]
fn a_td_that_ends_during_a_stop_is_completed() {
    for (bytes, code) in [(512, SUCCESS), (13, SHORT_PACKET)] {
        let mut host = enumerated();
        let at = host.queue(IN, &[normal(BUFFER, 512, IOC)]);
        host.run();
        host.device.state().partial = pattern(bytes);
        let stop = host.command(kind::STOP_ENDPOINT, IN, 0);
        host.run();
        assert_eq!(host.events(), [(code, at[0], 512 - bytes as u32), (SUCCESS, stop, 0)]);
    }
}

#[test]
fn a_disabled_endpoint_discards_its_transfer() {
    for command in [kind::DISABLE_SLOT, kind::RESET_DEVICE, kind::CONFIGURE_ENDPOINT, kind::ADDRESS_DEVICE] {
        let mut host = enumerated();
        host.queue(IN, &[normal(BUFFER, 4, IOC)]);
        host.run();
        host.device.state().partial = b"late".to_vec();
        let at = host.command(command, 0, INPUT);
        host.queue(IN, &[]);
        host.run();
        assert_eq!((host.events(), host.guest.word(BUFFER)), (vec![(SUCCESS, at, 0)], 0));
        assert_eq!(host.device.state().calls, [Claim, Discard(IN)]);
    }
}

#[test]
fn streams_and_isochronous_bandwidth_are_rejected() {
    assert_eq!(enumerated().guest.read(0x10) >> 12 & 0xf, 0, "MaxPSASize");
    for (context, code) in [([0, 1 << 3 | 192 << 16], 8), ([4 << 10, 2 << 3 | 1024 << 16], 17), ([0, 1 << 3], SUCCESS)]
    {
        let mut host = enumerated();
        host.guest.put_words(INPUT + 0x60, &context);
        assert_eq!(host.guest.command(kind::CONFIGURE_ENDPOINT, INPUT, 1 << 24).0, code);
        host.assert_reads();
    }
}

#[test]
fn a_port_reset_fails_running_transfers_and_resets_the_device_once() {
    let mut host = PassthroughFixture::new(guest_memory(), Speed::Super);
    host.enumerate();
    let at = host.queue(OUT, &[normal(BUFFER, 512, IOC)]);
    for (reset, portsc) in [(PORT_RESET, 0x20_1203), (1 << 31, 0x28_1203)] {
        host.run();
        host.guest.write(host.portsc(), reset);
        assert_eq!(host.guest.read(host.portsc()), portsc);
    }
    host.run();
    assert_eq!(host.events(), [(SUCCESS, 7 << 24, 0), (TRANSACTION_ERROR, at[0], 512), (SUCCESS, 7 << 24, 0)]);
    assert_eq!(host.device.state().calls, [Claim, Discard(OUT), Reset]);
}

#[test]
fn a_device_stays_attached_across_a_guest_reset() {
    let mut host = enumerated();
    host.queue(IN, &[normal(BUFFER, 4, IOC)]);
    host.run();
    host.guest = PassthroughFixture::machine(guest_memory(), &host.ports);
    host.enumerate();
    host.assert_reads();
    assert_eq!(host.device.state().calls, [Claim, Discard(IN), Reset]);
}

#[test]
fn a_replacement_appears_after_the_disconnect_and_gets_no_old_transfer() {
    let mut host = enumerated();
    host.replace_device(Speed::Full);
    assert_eq!((host.events(), host.guest.read(host.portsc())), (vec![(SUCCESS, 2 << 24, 0)], DISCONNECTED));
    host.guest.write(host.portsc(), PORT_CHANGES);
    assert_eq!((host.events(), host.guest.read(host.portsc())), (vec![(SUCCESS, 2 << 24, 0)], 0x2_06e1));
    let at = host.queue(OUT, &[normal(BUFFER, 512, IOC)]);
    assert_eq!(host.events(), [(TRANSACTION_ERROR, at[0], 512)]);
}

#[test]
fn a_paused_guest_is_unchanged_and_migrates_after_a_detach() {
    let mut host = enumerated();
    let at = host.queue(IN, &[normal(BUFFER, 4, IOC)]);
    host.guest.gate.close(StopReason::Requested);
    host.respond(IN, Completed, b"data").unwrap();
    assert_eq!((host.guest.peek(), host.guest.word(BUFFER)), (vec![], 0));
    host.detach_and_migrate();
    host.run();
    assert_eq!(host.events(), [(SUCCESS, 2 << 24, 0), (TRANSACTION_ERROR, at[0], 4)]);
    assert_eq!(host.guest.read(host.portsc()), DISCONNECTED);
    assert_eq!(host.guest.command(kind::DISABLE_SLOT, 0, 1 << 24), (SUCCESS, 1));
    host.guest.configure_tablet();
    assert!(host.guest.point(1, 2, 0), "the tablet works on a version 3 controller");
}

#[test]
fn events_wait_for_a_full_ring_also_across_a_migration() {
    let (mut host, mut expected) = (enumerated(), Vec::new());
    let mut trbs = [normal(BUFFER, 1, IOC | CHAIN); 12];
    trbs[11].control &= !CHAIN;
    for pipe in [IN, OUT] {
        expected.extend(host.queue(pipe, &trbs).into_iter().map(|at| (SUCCESS, at, 0)));
        host.respond(pipe, Completed, &[0; 12]);
    }
    host.detach_and_migrate();
    expected.push((SUCCESS, 2 << 24, 0));
    assert_eq!([host.events(), host.events()].concat(), expected);
}

#[test]
fn only_version_3_states_have_host_ports() {
    let (host, mut old) = (enumerated(), Guest::new());
    old.start();
    old.configure_tablet();
    let (mut new_state, old_state) = (host.guest.xhci.save().unwrap(), old.xhci.save().unwrap());
    assert!(!["host", "deferred"].iter().any(|key| old_state.to_string().contains(key)), "{old_state}");
    for result in [old.xhci.restore(new_state.clone()), host.guest.xhci.restore(old_state)] {
        assert!(result.unwrap_err().to_string().contains("another machine type"));
    }
    let pipes = &mut new_state["controller"]["slots"]["1"]["host"]["pipes"];
    pipes["32"] = pipes["1"].clone();
    assert!(host.guest.xhci.restore(new_state).unwrap_err().to_string().contains("invalid slots"));
}
