//! Tests attaching, detaching and quiescing, with device threads.

use std::fs::File;
use std::time::{Duration, Instant};

use vmm_control::{ErrorCode, Fault};

use super::fake::DeviceCall::{Claim, Discard, Release, Reset};
use super::fake::FakeDevice;
use super::ports::UsbPorts;
use super::usbfs::*;
use super::{Speed, Transfer};
use crate::lease::quiesce::{Quiesce, QuiesceError};
use crate::virtio::testing::TEST_TIMEOUT;

fn wait_until(condition: impl Fn() -> bool) {
    let until = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < until, "timed out");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn attach(ports: &UsbPorts, port: u8, name: &str, device: &FakeDevice) -> Result<(), Fault> {
    ports.attach(port, name, &mut Some(device.clone()), || true)
}

fn write(pipe: u8) -> Transfer {
    Transfer { pipe, endpoint_address: pipe / 2, setup: None, buffer: vec![0; 512] }
}

/// A device on port 1 with a pending transfer.
fn busy_device() -> (UsbPorts, FakeDevice) {
    let (ports, device) = (UsbPorts::default(), FakeDevice::new(Speed::High));
    attach(&ports, 1, "stick", &device).unwrap();
    ports.link(1).unwrap().submit(write(2));
    wait_until(|| !device.state().pending.is_empty());
    (ports, device)
}

#[test]
fn a_device_is_released_before_it_is_claimed_again() {
    let (ports, device) = busy_device();
    let link = ports.link(1);
    attach(&ports, 1, "stick", &device).unwrap();
    assert_eq!(ports.link(1), link, "the same name changes nothing");
    attach(&ports, 1, "renamed", &device).unwrap();
    wait_until(|| ports.link(1).unwrap().speed().is_some());
    assert!(ports.check_savable().unwrap_err().contains("USB device renamed"));
    ports.detach(1).unwrap();
    assert_eq!((ports.status(), ports.check_savable()), (vec![], Ok(())));
    wait_until(|| device.state().calls.len() == 6);
    assert_eq!(device.state().calls, [Claim, Discard(2), Reset, Release, Claim, Release]);
}

#[test]
fn a_drain_succeeds_only_when_no_write_is_pending() {
    let (ports, device) = busy_device();
    let (link, hung) = (ports.link(1).unwrap(), device.state());
    assert!(matches!(ports.drain_at_expiry(Instant::now()), Err(QuiesceError::StillInFlight { in_flight: 1, .. })));
    link.submit(write(4));
    drop(hung);
    ports.drain_at_expiry(Instant::now() + TEST_TIMEOUT).unwrap();
    assert_eq!((device.state().pending.len(), ports.status()), (0, vec![]));
}

#[test]
fn a_hung_device_delays_a_drain_only_with_data_of_the_guest() {
    let control =
        |request_type: u8, request: u8| Transfer { setup: Some([request_type, request, 0, 0, 1, 0, 0, 0]), ..write(1) };
    let (set_interface, clear_halt, vendor_request) = (control(1, 11), control(2, 1), control(0x40, 11));
    let read = Transfer { endpoint_address: 0x81, ..write(3) };
    for (transfer, left) in [(set_interface, 0), (clear_halt, 0), (read, 0), (vendor_request, 1), (write(2), 1)] {
        let ports = UsbPorts::default();
        let _hung_session = ports.attach_without_thread(1, FakeDevice::new(Speed::High)).unwrap();
        let link = ports.link(1).unwrap();
        link.submit(transfer.clone());
        assert!(link.next_action().is_some());
        link.close();
        assert_eq!(link.wait_drained(Instant::now()), left, "{transfer:?}");
    }
}

#[test]
fn an_unplugged_device_leaves_and_a_failed_claim_is_reported() {
    let (ports, device) = busy_device();
    device.state().is_unplugged = true;
    wait_until(|| ports.status().is_empty());
    attach(&ports, 1, "stick", &device).unwrap();
    wait_until(|| ports.status().is_empty());
    let fault = attach(&ports, 1, "stick", &device).unwrap_err();
    assert_eq!(fault.message, "cannot attach USB device stick: No such device (os error 19)");
    attach(&ports, 1, "stick", &FakeDevice::new(Speed::High)).unwrap();
    assert_eq!(ports.status().len(), 1);
}

#[test]
fn a_rejected_attach_keeps_the_current_device() {
    let (ports, device) = busy_device();
    let mut null = UsbfsDevice::new(File::open("/dev/null").unwrap().into());
    for (result, code) in [
        (attach(&ports, 0, "other", &device), ErrorCode::BadRequest),
        (attach(&ports, 5, "other", &device), ErrorCode::BadRequest),
        (ports.attach(1, "other", &mut null, || true), ErrorCode::BadRequest),
        (ports.attach(1, "other", &mut Some(device), || false), ErrorCode::InvalidState),
    ] {
        assert_eq!(result.unwrap_err().code, code);
    }
    assert_eq!(ports.status()[0].name, "stick");
}

/// The numbers contain the sizes of the structs.
#[test]
fn the_requests_match_the_kernel_header() {
    let requests = [USBDEVFS_CONTROL, USBDEVFS_SUBMITURB, USBDEVFS_IOCTL, USBDEVFS_DISCONNECT_CLAIM];
    assert_eq!(requests, [0xc018_5500, 0x8038_550a, 0xc010_5512, 0x8108_551b]);
}
