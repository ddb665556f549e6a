//! The root ports of version 2 machines, as firmware enumerates them.

use std::sync::Arc;

use super::config_space::{command, register};
use super::intx::IntxLines;
use super::profile::PciProfile;
use super::root_port::bridge_register::PRIMARY_BUS;
use super::slot::bits::{ENABLE_HOT_PLUG, PRESENCE_CHANGED};
use super::tests::{FakeDevice, map};
use super::*;
use crate::interrupt::fake::{FakeLine, FakeMsi};

const PROFILE: PciProfile = PciProfile { is_version_2: true, is_transitional: false };

fn machine(ports: u8, slots: &[u8], line: &Arc<FakeLine>) -> Arc<PciBus> {
    let lines = IntxLines::new(|gsi| if gsi == 20 { line.clone() } else { Arc::<FakeLine>::default() });
    let mut topology = Topology::new(map(), FakeMsi::new()).unwrap();
    topology.use_version_2(ports, Arc::new(lines));
    for slot in slots {
        topology.add_root_port_device(*slot, FakeDevice::new()).unwrap();
    }
    topology.add_empty_root_ports().unwrap();
    topology.build()
}

fn read(bus: &PciBus, address: PciAddress, register: u16) -> u16 {
    let mut data = [0; 2];
    bus.config_read(address, register, &mut data);
    u16::from_le_bytes(data)
}

/// Numbers the bridges in address order. Returns the last bus, and the buses that have a device.
fn enumerate(bus: &PciBus) -> (u8, Vec<u8>) {
    let (mut last, mut occupied) = (0, Vec::new());
    for device in 0..32 {
        let is_multi_function = read(bus, PciAddress::on_root_bus(device), register::HEADER_TYPE) & 0x80 != 0;
        for function in 0..if is_multi_function { 8 } else { 1 } {
            let address = PciAddress::new(0, device, function).unwrap();
            if read(bus, address, register::HEADER_TYPE) & 0x7f == 1 {
                last += 1;
                bus.config_write(address, PRIMARY_BUS, &[0, last, last]);
                if read(bus, PciAddress::new(last, 0, 0).unwrap(), register::VENDOR_ID) == 0x1af4 {
                    occupied.push(last);
                }
            }
        }
    }
    (last, occupied)
}

#[test]
fn a_slot_has_the_same_bus_number_with_any_number_of_ports() {
    let line = Arc::default();
    assert_eq!(enumerate(&machine(24, &[1, 8, 23], &line)), (24, vec![2, 9, 24]));
    assert_eq!(enumerate(&machine(72, &[1, 8, 23, 24, 71], &line)), (72, vec![2, 9, 24, 25, 72]));
}

#[test]
fn only_guests_with_many_devices_or_high_slots_get_all_ports() {
    let first = |count: u8| (1..=count).collect::<Vec<_>>();
    let ports = [first(15), vec![23], first(16), vec![24]].map(|slots| PROFILE.ports_for(&slots));
    assert_eq!(ports, [24, 24, 72, 72]);
    assert_eq!(PciProfile::default().ports_for(&first(23)), 24);
}

#[test]
fn a_migrated_guest_keeps_its_number_of_ports() {
    let line = Arc::default();
    for ports in [24, 72] {
        let saved = machine(ports, &[1], &line).save().unwrap();
        let target = machine(72, &[1], &line);
        target.restore(saved.clone()).unwrap();
        assert_eq!((target.save().unwrap(), target.last_bus()), (saved, ports));
        assert_eq!(enumerate(&target), (ports, vec![2]));
        match target.insert(24, FakeDevice::new()) {
            Ok(()) => assert!(ports == 72 && target.is_occupied(24)),
            Err(error) => assert!(ports == 24 && error.to_string().contains("restart the VM"), "{error}"),
        }
    }
    let without_port = machine(24, &[], &line).save().unwrap();
    assert!(matches!(machine(72, &[30], &line).restore(without_port), Err(PciError::TopologyMismatch)));
}

#[test]
fn hot_plug_asserts_intx_until_the_driver_clears_the_event() {
    const SLOT_CONTROL: u16 = 0x58;
    const SLOT_STATUS: u16 = 0x5a;
    let line = Arc::<FakeLine>::default();
    let bus = machine(24, &[], &line);
    let port = PciAddress::new(0, 4, 1).unwrap();
    let write = |register: u16, value: u16| bus.config_write(port, register, &value.to_le_bytes());
    assert_eq!(read(&bus, port, register::INTERRUPT_LINE) >> 8, 1, "pin A");
    write(SLOT_CONTROL, read(&bus, port, SLOT_CONTROL) | ENABLE_HOT_PLUG | PRESENCE_CHANGED);
    assert!(!line.asserted());
    bus.insert(9, FakeDevice::new()).unwrap();
    assert!(line.asserted());

    let target_line = Arc::<FakeLine>::default();
    let target = machine(72, &[9], &target_line);
    target.restore(bus.save().unwrap()).unwrap();
    assert!(target_line.asserted());

    write(register::COMMAND, command::INTX_DISABLE);
    assert!(!line.asserted());
    write(register::COMMAND, 0);
    assert!(line.asserted());
    write(SLOT_STATUS, PRESENCE_CHANGED);
    assert!(!line.asserted());
}
