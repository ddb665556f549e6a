//! Tests the controller with the command sequences of SeaBIOS, edk2 and Linux.

use std::time::{Duration, Instant};

use super::testing::*;
use super::*;
use crate::interrupt::fake::FakeMsi;
use crate::lease::quiesce::DiskGate;
use crate::pci::topology::LAST_FIXED_DEVICE;
use crate::pci::{PciAddress, PciFunction, PciMap, Topology};
use crate::virtio::testing::{TEST_TIMEOUT, guest_memory};

/// Polls for completion as SeaBIOS does (src/hw/ahci.c), and checks the received FIS.
fn seabios_command(guest: &Guest, fis: &[u8], packet: &[u8], len: u32) -> Result<(), u8> {
    guest.prepare(0, fis, packet, &[(BUFFER, len)]);
    guest.acknowledge(PX_IS);
    // SeaBIOS also marks the command as queued, which has no effect here.
    guest.write(0x134, 1);
    guest.write(PX_CI, 1);
    assert_eq!(guest.read(PX_TFD) & 0x80, 0x80, "busy from the first moment");
    guest.run();
    let events = guest.read(PX_IS);
    guest.write(PX_IS, events);
    assert_ne!(events & (PSS | DHRS), 0, "SeaBIOS waits only for these interrupts");
    let frame = guest.bytes(RECEIVED_FIS + if events & PSS != 0 { 0x20 } else { 0x40 }, 4);
    let is_good = frame[2] & 0xa1 == 0 && frame[2] & 0x40 != 0;
    if !is_good {
        guest.clear(PX_CMD, ST);
        assert_eq!(guest.read(PX_CMD) & CR, 0);
        guest.set(PX_CMD, ST);
        return Err(frame[3]);
    }
    Ok(())
}

#[test]
fn seabios_finds_a_cd_and_reads_its_boot_sector() {
    let guest = Guest::new();
    guest.set(GHC, 1 << 31);
    assert_eq!((guest.read(0) & 0x1f, guest.read(0x0c)), (0, 1), "one port");
    assert_eq!(guest.read(PX_CMD) & (ST | FRE | FR | CR), 0);
    guest.write(0x100, COMMAND_LIST as u32);
    guest.write(0x108, RECEIVED_FIS as u32);
    guest.set(PX_CMD, FRE);
    assert_eq!(guest.read(PX_SSTS) & 7, 3, "the link is up");
    assert_eq!(guest.read(PX_TFD) & 0x88, 0);
    guest.set(PX_CMD, ST);

    seabios_command(&guest, &IDENTIFY_PACKET, &[], 512).unwrap();
    let identity = guest.bytes(BUFFER, 512);
    assert_eq!((identity[0], identity[1] & 0x1f), (0xc0, 5), "a CD-ROM drive whose medium can be removed");
    assert_eq!(&identity[54..68], b"uQrota eDCR-MO");
    assert_eq!(&identity[20..24], b"dc 0");

    seabios_command(&guest, &PACKET, &[0; 12], 0).unwrap();
    seabios_command(&guest, &PACKET, &[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0], 8).unwrap();
    assert_eq!(guest.bytes(BUFFER, 8), [0, 0, 1, 0xff, 0, 0, 8, 0]);
    seabios_command(&guest, &PACKET, &read_10(17, 1), 2048).unwrap();
    assert_eq!(guest.bytes(BUFFER, SECTOR), sector(17));
}

#[test]
fn seabios_learns_at_once_that_a_drive_is_empty() {
    let guest = Guest::with(Drive::new("cd0"), guest_memory());
    guest.start_port();
    assert_eq!(seabios_command(&guest, &PACKET, &[0; 12], 0), Err(0x20));
    seabios_command(&guest, &PACKET, &[3, 0, 0, 0, 18, 0], 18).unwrap();
    assert_eq!(guest.bytes(BUFFER, 18)[12], 0x3a);
}

/// Starts the port for one command and stops it afterwards, as edk2 does (AtaAtapiPassThru/AhciMode.c).
fn edk2_command(guest: &Guest, fis: &[u8], packet: &[u8], len: u32, waits_for: u32) -> Result<u32, u32> {
    for register in [PX_SERR, PX_IS, IS] {
        guest.acknowledge(register);
    }
    guest.put(RECEIVED_FIS, &[0; 256]);
    guest.set(PX_CMD, FRE);
    assert_eq!((guest.read(PX_CMD) & FR, guest.read(PX_TFD) & 0x88), (FR, 0));
    let buffers = [(BUFFER, len)];
    guest.prepare(0, fis, packet, if len == 0 { &[] } else { &buffers });
    guest.set(PX_CMD, ST);
    guest.write(PX_CI, 0);
    guest.write(PX_CI, 1);
    guest.run();
    let events = guest.read(PX_IS);
    let result = match events & (TFES | HBFS) {
        0 => Ok(guest.transferred(0)),
        errors => Err(errors),
    };
    assert!(result.is_err() || events & waits_for != 0, "{events:#x}");
    guest.clear(PX_CMD, ST);
    assert_eq!(guest.read(PX_CMD) & CR, 0);
    guest.clear(PX_CMD, FRE);
    assert_eq!(guest.read(PX_CMD) & FR, 0);
    result
}

#[test]
fn edk2_resets_the_controller_and_checks_readiness_before_each_read() {
    let guest = Guest::new();
    guest.set(GHC, 1);
    assert_eq!(guest.read(GHC), 1 << 31, "the reset has ended");
    guest.write(0x100, COMMAND_LIST as u32);
    guest.write(0x108, RECEIVED_FIS as u32);
    guest.set(PX_SCTL, 0x300);
    guest.set(PX_CMD, FRE);
    assert_eq!(guest.read(PX_SSTS) & 0xf, 3);
    assert_eq!(guest.read(PX_TFD) & 0x89, 0, "neither busy nor failed");
    assert_eq!(guest.read(PX_SIG), 0xeb14_0101);
    assert_eq!(guest.bytes(RECEIVED_FIS + 0x40, 1), [0x34], "the first frame of the drive");

    assert_eq!(edk2_command(&guest, &IDENTIFY_PACKET, &[], 512, PSS), Ok(512), "edk2 checks the byte count");
    assert_eq!(edk2_command(&guest, &SET_FEATURES, &[], 0, DHRS), Ok(0));
    for first in [16, 17, 100] {
        assert_eq!(edk2_command(&guest, &PACKET, &[0; 12], 0, DHRS), Ok(0));
        assert_eq!(edk2_command(&guest, &PACKET, &[3, 0, 0, 0, 18, 0], 18, DHRS), Ok(18));
        assert_eq!(edk2_command(&guest, &PACKET, &read_10(first, 2), 4096, DHRS), Ok(4096));
        assert_eq!(guest.bytes(BUFFER, 4096), sectors(first, 2));
    }
    assert_eq!(edk2_command(&guest, &PACKET, &read_10(SECTORS, 1), 2048, DHRS), Err(TFES));
    assert_eq!(edk2_command(&guest, &PACKET, &read_10(0, 1), 2048, DHRS), Ok(2048), "the port works after an error");
}

/// Resets the controller and the link and enables interrupts, as libahci does.
fn linux(guest: &Guest) {
    guest.enable_msi();
    guest.set(GHC, 1);
    guest.start_port();
    guest.set(GHC, 2);
    guest.clear(PX_CMD, ST);
    guest.write(PX_SCTL, 0x301);
    guest.write(PX_SCTL, 0x300);
    assert_eq!((guest.read(PX_SSTS), guest.read(PX_SIG)), (0x113, 0xeb14_0101));
    guest.set(PX_CMD, ST);
    // A software reset, as two control FISes.
    for control in [4, 0] {
        let mut fis = [0; 20];
        (fis[0], fis[15]) = (0x27, control);
        guest.prepare(0, &fis, &[], &[]);
        guest.write(PX_CI, 1);
        guest.run();
        assert_eq!((guest.read(PX_CI), guest.read(PX_TFD) & 0x80), (0, u32::from(control == 4) * 0x80));
    }
    guest.acknowledge(PX_IS);
    guest.write(PX_IE, 0x7dc0_007f);
}

/// The interrupt handler. Returns the incomplete command slots.
fn linux_interrupt(guest: &Guest) -> u32 {
    let ports = guest.read(IS);
    assert_eq!(ports, 1);
    let events = guest.read(PX_IS);
    guest.write(PX_IS, events);
    assert_eq!(events & TFES, 0);
    let active = guest.read(PX_CI);
    guest.write(IS, ports);
    active
}

#[test]
fn linux_is_interrupted_once_for_each_command_and_reads_into_scattered_buffers() {
    let guest = Guest::new();
    linux(&guest);
    assert_eq!(guest.interrupts(), 0);
    guest.prepare(3, &IDENTIFY_PACKET, &[], &[(BUFFER, 512)]);
    guest.write(PX_CI, 1 << 3);
    guest.run();
    assert_eq!((guest.interrupts(), linux_interrupt(&guest)), (1, 0));

    // 150 sectors take three chunks, and the buffers end at arbitrary offsets.
    let buffers = [
        (BUFFER + 0x8_0000, 6),
        (BUFFER, 4096),
        (BUFFER + 0x1000, 150 * 2048 - 4096 - 6 - 10),
        (BUFFER + 0x9_0000, 10),
    ];
    guest.prepare(5, &PACKET, &read_10(30, 150), &buffers);
    guest.write(PX_CI, 1 << 5);
    guest.run();
    assert_eq!((guest.interrupts(), linux_interrupt(&guest)), (2, 0));
    let read: Vec<u8> = buffers.iter().flat_map(|(at, len)| guest.bytes(*at, *len as usize)).collect();
    assert!(read == sectors(30, 150));
    assert_eq!(guest.transferred(5), 150 * 2048);
    assert_eq!((guest.drive.metrics().reads.get(), guest.drive.metrics().bytes.get()), (1, 150 * 2048));
}

#[test]
fn an_event_that_comes_while_the_driver_handles_another_interrupts_again() {
    let guest = Guest::new();
    linux(&guest);
    for slot in [0, 1] {
        guest.prepare(slot, &PACKET, &[0; 12], &[]);
    }
    guest.write(PX_CI, 1);
    guest.run();
    assert_eq!(guest.interrupts(), 1);
    let events = guest.read(PX_IS);
    guest.write(PX_IS, events);
    guest.write(PX_CI, 2);
    guest.run();
    assert_eq!(guest.interrupts(), 2);
    guest.write(IS, 1);
    assert_eq!((guest.interrupts(), guest.read(IS)), (3, 1), "the interrupt is not acknowledged yet");
    guest.acknowledge(PX_IS);
    guest.write(IS, 1);
    assert_eq!((guest.interrupts(), guest.read(IS)), (3, 0));
}

#[test]
fn a_command_that_fails_stops_the_port_until_the_driver_starts_it_again() {
    let guest = Guest::new();
    guest.start_port();
    guest.prepare(0, &command(0xec), &[], &[(BUFFER, 512)]);
    guest.prepare(1, &PACKET, &[0; 12], &[]);
    guest.write(PX_CI, 3);
    guest.run();
    assert_eq!((guest.read(PX_CI), guest.read(PX_CMD) >> 8 & 0x1f), (3, 0), "the failed slot is reported");
    assert_eq!(guest.read(PX_TFD), 0x441, "IDENTIFY DEVICE is for disks");
    assert_eq!(guest.bytes(RECEIVED_FIS + 0x44, 3), [1, 0x14, 0xeb], "the abort response has the ATAPI signature");
    guest.clear(PX_CMD, ST);
    guest.set(PX_CMD, ST);
    assert_eq!((guest.read(PX_CI), guest.test_unit_ready()), (0, Ok(())));
}

#[test]
fn a_read_is_truncated_to_the_buffers() {
    let guest = Guest::new();
    guest.start_port();
    guest.put(BUFFER, &[0xee; 4096]);
    guest.send(&PACKET, &read_10(5, 200), &[(BUFFER, 3000)]).unwrap();
    assert_eq!(guest.transferred(0), 3000);
    assert_eq!(guest.bytes(BUFFER, 3000), sectors(5, 2)[..3000]);
    assert_eq!(guest.bytes(BUFFER + 3000, 1096), [0xee; 1096]);
}

#[test]
fn firmware_places_the_controller_like_any_function() {
    let (drive, msi) = (Drive::new("cd0"), FakeMsi::new());
    let ahci = Ahci::without_thread(single_drive(&drive), guest_memory(), &*msi, DiskGate::new(), None).unwrap();
    let map = PciMap {
        ecam_base: 0xb000_0000,
        ecam_buses: 64,
        mmio32: 0xc000_0000..0xfc00_0000,
        mmio64: 0x40_0000_0000..0x50_0000_0000,
    };
    let mut topology = Topology::new(map, msi).unwrap();
    topology.add_fixed(LAST_FIXED_DEVICE, ahci).unwrap();
    let bus = topology.build();
    bus.program().unwrap();
    let config_u32 = |register| {
        let mut data = [0; 4];
        bus.config_read(PciAddress::on_root_bus(LAST_FIXED_DEVICE), register, &mut data);
        u32::from_le_bytes(data)
    };
    assert_eq!(
        (config_u32(0), config_u32(8), config_u32(0x2c), config_u32(0x3c)),
        (0x2922_8086, 0x0106_0102, 0x1100_1af4, 0)
    );
    assert_eq!([0x10, 0x14, 0x18, 0x1c, 0x20].map(config_u32), [0; 5], "BAR 5 alone");
    let mut version = [0; 4];
    bus.mmio_read(u64::from(config_u32(0x24)) + 0x10, &mut version);
    assert_eq!(version, [0, 3, 1, 0]);
}

#[test]
fn a_port_without_a_drive_does_not_exist() {
    let (first, second) = (Drive::new("cd0"), Drive::new("cd3"));
    let drives = [Some(first), None, None, Some(second), None, None];
    let ahci = Ahci::without_thread(drives, guest_memory(), &*FakeMsi::new(), DiskGate::new(), None).unwrap();
    let read = |register| {
        let mut data = [0; 4];
        ahci.bar_read(5, register, &mut data);
        u32::from_le_bytes(data)
    };
    assert_eq!((read(0) & 0x1f, read(0x0c)), (3, 0b1001));
    assert_eq!((read(PX_SSTS), read(PX_SSTS + 0x80), read(PX_SSTS + 3 * 0x80)), (0x113, 0, 0x113));
}

#[test]
fn the_thread_executes_commands_while_the_gate_is_open() {
    let memory = guest_memory();
    let mut guest = Guest::with(Drive::new("cd0"), memory.clone());
    guest.drive.insert(medium(SECTORS)).unwrap();
    let msi = FakeMsi::new();
    guest.ahci = Ahci::open(single_drive(&guest.drive), memory, &*msi, guest.gate.clone(), None).unwrap();
    guest.start_port();
    let wait_for_end = || {
        let until = Instant::now() + TEST_TIMEOUT;
        while guest.read(PX_CI) != 0 {
            assert!(Instant::now() < until, "the command did not complete");
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    guest.prepare(0, &PACKET, &read_10(9, 100), &[(BUFFER, 100 * 2048)]);
    guest.write(PX_CI, 1);
    wait_for_end();
    assert!(guest.bytes(BUFFER, 100 * SECTOR) == sectors(9, 100));

    guest.gate.close();
    guest.put(BUFFER, &[0xee; SECTOR]);
    guest.write(PX_CI, 1);
    // Longer than the command and the gate poll interval.
    std::thread::sleep(Duration::from_millis(30));
    assert_eq!((guest.read(PX_CI), guest.bytes(BUFFER, SECTOR)), (1, vec![0xee; SECTOR]));
    guest.gate.open();
    wait_for_end();
    assert_eq!(guest.bytes(BUFFER, SECTOR), sector(9));
}

/// This behavior differs from a disk's, and is part of the machine type. Bus mastering is off throughout.
#[test]
fn a_cdrom_port_keeps_its_released_register_behavior() {
    let guest = Guest::new();
    let current_slot = || guest.read(PX_CMD) >> 8 & 0x1f;
    guest.start_port();
    guest.write(0x134, 1);
    assert_eq!((guest.read(0), guest.read(0x134)), (0x8114_1f00, 0), "no NCQ");

    (1..4).for_each(|slot| guest.prepare(slot, &SET_FEATURES, &[], &[]));
    guest.write(PX_CI, 1 << 2);
    guest.run();
    guest.clear(PX_CMD, ST);
    assert_eq!(current_slot(), 0);
    guest.set(PX_CMD, ST);
    assert_eq!(current_slot(), 2);
    guest.write(PX_CI, 0b1010);
    guest.set(PX_CMD, 1 << 3);
    assert_eq!(guest.read(PX_TFD), 0x50, "command list override clears BSY");
    guest.ahci.step_inline();
    assert_eq!(guest.read(PX_CI), 0b1000, "the lowest slot runs first");

    guest.write(PX_SCTL, 1);
    guest.write(PX_SCTL, 4);
    assert_eq!(guest.read(PX_CI), 0b1000, "going offline does not complete a COMRESET");

    for (register, value) in [(PX_CMD, ST), (PX_SCTL, 1), (PX_SCTL, 0)] {
        guest.write(register, value);
    }
    assert_eq!(guest.send(&command(0xec), &[], &[]), Err(4));
    guest.set(PX_CMD, FRE);
    assert_eq!(guest.bytes(RECEIVED_FIS + 0x42, 2), [0x41, 4], "a late signature FIS has the current status");
}

#[test]
fn the_released_saved_format_is_read_and_written() {
    let guest = Guest::new();
    let initial = guest.ahci.save().unwrap();
    let registers = serde_json::json!({
        "command_list": 0x1000, "received_fis": 0x2000, "interrupts": 2, "interrupts_enabled": 3, "command": 1,
        "sata_control": 0x300, "issued": 0x20, "slot": 5, "status": 0x41, "error": 4, "is_halted": true,
        "owes_signature": false,
    });
    let saved = serde_json::json!({
        "version": 1, "config": initial["config"], "interrupts_enabled": true,
        "ports": {"0": {"registers": registers, "drive": initial["ports"]["0"]["drive"]}},
    });
    guest.ahci.restore(saved.clone()).unwrap();
    assert_eq!(
        [GHC, 0x100, 0x108, PX_IS, PX_IE, PX_CMD, PX_TFD, PX_SCTL, PX_CI].map(|at| guest.read(at)),
        [0x8000_0002, 0x1000, 0x2000, 2, 3, 0x8507, 0x441, 0x300, 0x20]
    );
    assert_eq!(guest.ahci.save().unwrap(), saved);
}
