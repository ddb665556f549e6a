//! Tests saving and restoring guests, including one that had no USB controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::testing::*;
use super::*;
use crate::cpu::gate::{RunGate, StopReason};
use crate::interrupt::fake::FakeMsi;
use crate::pci::topology::USB_DEVICE;
use crate::pci::{PciAddress, PciBus, PciError, PciFunction, PciMap, Topology};
use crate::virtio::testing::guest_memory;

#[test]
fn a_queued_report_transfer_completes_after_migration() {
    let mut guest = Guest::new();
    guest.start();
    guest.configure_tablet();
    let mut guest = guest.migrated();
    assert_eq!(guest.interrupts(), 0, "no event was pending");
    assert!(guest.point(7, 8, 2));
    let events = guest.events();
    assert_eq!((guest.interrupts(), events.len(), guest.report(&events[0])), (1, 1, (4, 7, 8, 0)));
}

#[test]
fn input_during_a_save_is_delivered_after_restore() {
    let mut guest = Guest::new();
    guest.start();
    let slot = guest.configure_tablet();
    guest.gate.close(StopReason::Saved);
    for event in [pointer_event(1, 1, 0), pointer_event(50, 60, 1), pointer_event(70, 80, 0)] {
        assert!(guest.xhci.pointer(event));
        guest.xhci.run_pass_now();
    }
    assert_eq!(guest.peek(), []);
    let mut guest = guest.migrated();
    guest.xhci.run_pass_now();
    let mut reports = Vec::new();
    for _ in 0..3 {
        let events = guest.events();
        reports.push(guest.report(&events[0]));
        guest.queue_report(slot);
    }
    assert_eq!(reports, [(0, 1, 1, 0), (1, 50, 60, 0), (0, 70, 80, 0)]);
}

#[test]
fn a_pending_interrupt_is_raised_again() {
    let mut guest = Guest::new();
    guest.start();
    guest.configure_tablet();
    guest.point(1, 2, 0);
    // The interrupt handler has not run.
    let mut guest = guest.migrated();
    assert_eq!((guest.interrupts(), guest.read(USBSTS) & EINT), (1, EINT));
    let events = guest.events();
    assert_eq!(guest.report(&events[0]), (0, 1, 2, 0));
    assert_eq!(guest.migrated().interrupts(), 0, "no interrupt once all events are read");
}

#[test]
fn an_invalid_saved_state_is_rejected() {
    let mut guest = Guest::new();
    guest.start();
    guest.configure_tablet();
    let saved = guest.xhci.save().unwrap();
    let restore_error = |change: &dyn Fn(&mut Value)| {
        let mut saved = saved.clone();
        change(&mut saved);
        Guest::new().xhci.restore(saved).unwrap_err().to_string()
    };
    let report = json!({"x": 1, "y": 1, "buttons": 0, "wheel": 0});
    let message = restore_error(&|saved| saved["controller"]["tablet"]["waiting"] = vec![report.clone(); 65].into());
    assert!(message.contains("65 reports waiting"), "{message}");
    let message = restore_error(&|saved| saved["controller"]["interrupter"]["place"]["next"] = 16.into());
    assert!(message.contains("event ring"), "{message}");
    let message = restore_error(&|saved| saved["controller"]["slots"]["9"] = saved["controller"]["slots"]["1"].clone());
    assert!(message.contains("slots"), "{message}");
    let newer = restore_error(&|saved| saved["version"] = 2.into());
    let strange = restore_error(&|saved| saved["controller"]["hub"] = 1.into());
    assert_eq!((&newer, newer.contains("cannot read")), (&strange, true));
}

/// A machine, with the tablet or without.
fn bus(has_tablet: bool) -> Arc<PciBus> {
    let msi = FakeMsi::new();
    let map = PciMap {
        ecam_base: 0xb000_0000,
        ecam_buses: 64,
        mmio32: 0xc000_0000..0xfc00_0000,
        mmio64: 0x40_0000_0000..0x50_0000_0000,
    };
    let mut topology = Topology::new(map, msi.clone()).unwrap();
    if has_tablet {
        let xhci = Xhci::without_thread(guest_memory(), &*msi, RunGate::new()).unwrap();
        topology.add_fixed(USB_DEVICE, xhci).unwrap();
    }
    topology.build()
}

#[test]
fn the_tablet_is_hidden_from_a_guest_that_started_without_one() {
    let id = |bus: &PciBus| {
        let mut id = [0; 4];
        bus.config_write(PciAddress::on_root_bus(USB_DEVICE), 4, &[6, 0]);
        bus.config_read(PciAddress::on_root_bus(USB_DEVICE), 0, &mut id);
        u32::from_le_bytes(id)
    };
    let old = bus(false).save().unwrap();
    let new = bus(true);
    assert_eq!((new.has_device(USB_DEVICE), id(&new)), (true, 0x000d_1b36));
    new.restore(old.clone()).unwrap();
    assert_eq!((new.has_device(USB_DEVICE), id(&new)), (false, u32::MAX));
    let saved: BTreeMap<String, Value> = new.save().unwrap();
    assert_eq!(saved, old, "the next save also has no tablet");
    let with_tablet = bus(true).save().unwrap();
    assert!(matches!(bus(false).restore(with_tablet), Err(PciError::TopologyMismatch)));
}
