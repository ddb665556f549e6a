//! Tests media changes, storage failures, resets and migration of a drive in a running guest.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use vm_memory::GuestAddress;

use super::drive::{DriveOccupied, MediumInfo};
use super::driver_profiles::{AhciProfile, PortDriver};
use super::port::{Port, register};
use super::testing::*;
use super::*;
use crate::pci::PciFunction;
use crate::virtio::testing::{MEMORY_BYTES, guest_memory};

const PREVENT: [u8; 6] = [0x1e, 0, 0, 0, 1, 0];
const ALLOW: [u8; 6] = [0x1e, 0, 0, 0, 0, 0];
const EJECT: [u8; 6] = [0x1b, 0, 0, 0, 2, 0];
const EVENTS: [u8; 10] = [0x4a, 1, 0, 0, 0x10, 0, 0, 0, 8, 0];

const NO_MEDIUM: Result<(), [u8; 2]> = Err([2, 0x3a]);
const MAY_HAVE_CHANGED: Result<(), [u8; 2]> = Err([6, 0x28]);

#[test]
fn a_locked_medium_is_ejected_only_by_the_guest() {
    let guest = Guest::new();
    guest.start_port();
    guest.packet(&PREVENT, 0).unwrap();
    assert_eq!(guest.drive.eject(), Ejection::Requested);
    assert_eq!(guest.packet(&EVENTS, 8).unwrap()[4..6], [1, 2], "eject requested, medium present");
    assert_eq!(guest.packet(&read_10(0, 1), 2048).unwrap(), sector(0), "the medium is still readable");
    guest.packet(&ALLOW, 0).unwrap();
    guest.packet(&EJECT, 0).unwrap();
    assert_eq!((guest.drive.medium_info(), guest.test_unit_ready()), (None, NO_MEDIUM));
    assert_eq!(guest.drive.eject(), Ejection::Done);
}

#[test]
fn an_unlocked_medium_is_ejected_immediately() {
    let guest = Guest::new();
    guest.start_port();
    assert_eq!(guest.drive.eject(), Ejection::Done);
    assert_eq!(guest.test_unit_ready(), NO_MEDIUM);
    guest.drive.insert(medium(3)).unwrap();
    assert_eq!([guest.test_unit_ready(), guest.test_unit_ready()], [MAY_HAVE_CHANGED, Ok(())]);
    assert_eq!(guest.packet(&[0x25], 8).unwrap()[..4], [0, 0, 0, 2]);
}

#[test]
fn a_drive_holds_one_medium_and_reports_it() {
    let guest = Guest::new();
    let content = MediumInfo { name: "install.iso".to_owned(), bytes: u64::from(SECTORS) * 2048 };
    assert_eq!(guest.drive.medium_info(), Some(content));
    let error = guest.drive.insert(medium(1)).unwrap_err();
    assert_eq!(error, DriveOccupied { drive: "cd0".to_owned(), medium: "install.iso".to_owned() });
}

#[test]
fn invalid_images_are_rejected() {
    let error_for = |file: File| Medium::new("notes.txt", file).unwrap_err().to_string();
    assert_eq!(error_for(image(0)), "notes.txt is empty; it is not a CD or DVD image");
    let mut file = image(3);
    file.write_all(b"x").unwrap();
    assert!(error_for(file).starts_with("notes.txt has 6145 bytes, which is not a multiple of the sector size 2048"));
    let file = image(0);
    file.set_len(2048 << 32).unwrap();
    assert!(error_for(file).ends_with("more than a drive can address"));
}

#[test]
fn a_failed_read_is_a_medium_error() {
    let file = image(SECTORS);
    let same = file.try_clone().unwrap();
    let drive = Drive::new("cd0");
    drive.insert(Medium::new("install.iso", file).unwrap()).unwrap();
    let guest = Guest::with(drive, guest_memory());
    guest.start_port();
    same.set_len(100 * 2048).unwrap();
    assert_eq!(guest.packet(&read_10(99, 2), 4096), Err(3));
    assert_eq!(guest.packet(&[3, 0, 0, 0, 18, 0], 18).unwrap()[12], 0x11);
    assert_eq!(guest.drive.metrics().errors.get(), 1);
    assert_eq!(guest.packet(&read_10(99, 1), 2048).unwrap(), sector(99));
}

/// Returns a guest that has received the first of a read's three chunks.
fn reading() -> Guest {
    let guest = Guest::new();
    guest.start_port();
    guest.prepare(2, &PACKET, &read_10(7, 192), &[(BUFFER, 192 * 2048)]);
    guest.write(PX_CI, 1 << 2);
    assert!(guest.ahci.step_inline());
    assert_eq!(guest.bytes(BUFFER + 63 * 2048, 2 * SECTOR), [sector(70), vec![0; SECTOR]].concat());
    guest
}

#[test]
fn a_driver_that_stops_the_port_finds_its_memory_untouched_from_then_on() {
    for stop in [
        |guest: &Guest| guest.clear(PX_CMD, ST),
        |guest: &Guest| guest.set(GHC, 1),
        |guest: &Guest| {
            guest.write(PX_SCTL, 1);
            guest.write(PX_SCTL, 0);
        },
        |guest: &Guest| guest.ahci.reset(),
        |guest: &Guest| guest.ahci.handle().stop(),
    ] {
        let guest = reading();
        stop(&guest);
        guest.ahci.step_inline();
        assert_eq!(guest.bytes(BUFFER + 64 * 2048, SECTOR), [0; SECTOR]);
    }
}

/// A read can hang on failed storage while the guest is reset many times.
#[test]
fn a_read_that_hangs_keeps_no_memory_of_a_guest_that_has_ended() {
    let Guest { ahci, memory, .. } = reading();
    let (_, region) = memory.remove_region(GuestAddress(0), MEMORY_BYTES as u64).unwrap();
    let ram = Arc::downgrade(&region);
    let _thread_that_reads = ahci.controller();
    drop((ahci, memory, region));
    assert!(ram.upgrade().is_none());
}

/// A driver removes a drive that does not identify itself after a reset.
#[test]
fn a_driver_keeps_its_drive_while_a_read_hangs() {
    for profile in AhciProfile::ALL {
        let guest = reading();
        let port = PortDriver { profile, function: &*guest.ahci, delay: &|| () };
        guest.ahci.controller().step_inline_with(|medium, offset, bytes| {
            port.recover_from_timeout(|| ()).unwrap();
            for fis in [IDENTIFY_PACKET, SET_FEATURES] {
                guest.prepare(0, &fis, &[], &[(BUFFER, 512)]);
                guest.write(PX_CI, 1);
                port.wait_until_clear(PX_CI, 1, 5000).unwrap();
            }
            guest.prepare(0, &PACKET, &read_10(20, 1), &[(BUFFER, 2048)]);
            guest.write(PX_CI, 1);
            medium.read(offset, bytes)
        });
        guest.run();
        assert_eq!((guest.read(PX_CI), guest.bytes(BUFFER, SECTOR)), (0, sector(20)));
    }
}

#[test]
fn a_canceled_read_is_not_delivered() {
    let (guest, mut port) = (Guest::new(), Port::default());
    let (memory, drive) = (&guest.memory, &*guest.drive);
    port.write(register::COMMAND_LIST, COMMAND_LIST as u32, memory);
    let begin = |port: &mut Port, first| {
        port.write(register::COMMAND, 0, memory);
        port.write(register::COMMAND, ST, memory);
        guest.prepare(0, &PACKET, &read_10(first, 1), &[(BUFFER, 2048)]);
        port.write(register::COMMAND_ISSUE, 1, memory);
        port.advance(memory, drive).unwrap()
    };
    let canceled = begin(&mut port, 7);
    let wanted = begin(&mut port, 20);
    assert_eq!((canceled.offset, wanted.offset), (7 * 2048, 20 * 2048));
    port.complete_chunk(memory, drive, &canceled, Ok(&sector(7)));
    assert_eq!((port.read(register::COMMAND_ISSUE), guest.bytes(BUFFER, SECTOR)), (1, vec![0; SECTOR]));
    port.complete_chunk(memory, drive, &wanted, Ok(&sector(20)));
    assert_eq!((port.read(register::COMMAND_ISSUE), guest.bytes(BUFFER, SECTOR)), (0, sector(20)));
}

#[test]
fn a_read_interrupted_by_a_save_completes_after_restore() {
    let source = reading();
    assert_eq!((source.read(PX_CI), source.read(PX_TFD) & 0x80), (1 << 2, 0x80), "the command is still in progress");
    source.gate.hold_for_save();
    assert!(!source.ahci.step_inline(), "nothing is read while the guest is saved");
    let saved = source.ahci.save().unwrap();

    let memory = guest_memory();
    let drive = Drive::new("cd0");
    drive.insert(medium(SECTORS)).unwrap();
    let target = Guest::with(drive, memory);
    target.put(0, &source.bytes(0, 0x10_0000));
    target.ahci.restore(saved.clone()).unwrap();
    assert_eq!(target.ahci.save().unwrap(), saved);
    target.run();
    assert_eq!((target.read(PX_CI), target.transferred(2)), (0, 192 * 2048));
    assert!(target.bytes(BUFFER, 192 * SECTOR) == sectors(7, 192));

    source.gate.release_save_hold();
    source.run();
    assert!(source.bytes(BUFFER, 192 * SECTOR) == sectors(7, 192), "the read also completes on the source");
}

#[test]
fn a_saved_guest_keeps_its_lock_its_interrupt_and_its_event() {
    let source = Guest::new();
    source.enable_msi();
    source.start_port();
    source.set(GHC, 2);
    source.write(PX_IE, DHRS);
    source.packet(&PREVENT, 0).unwrap();
    source.drive.eject();
    let drive = Drive::new("cd0");
    drive.insert(medium(SECTORS)).unwrap();
    let target = Guest::with(drive, source.memory.clone());
    target.ahci.restore(source.ahci.save().unwrap()).unwrap();
    assert_eq!(target.interrupts(), 1, "the unacknowledged interrupt");
    assert_eq!(target.packet(&EVENTS, 8).unwrap()[4..6], [1, 2]);
    assert_eq!(target.interrupts(), 2);
    assert_eq!(target.packet(&EJECT, 0), Err(5), "the tray is locked");
}

/// Sends `packets` to a guest with `install.iso`, then migrates it to a drive that contains `here`.
fn migrate_after(packets: &[&[u8]], here: Option<Medium>) -> Result<Guest, String> {
    let source = Guest::new();
    source.start_port();
    for packet in packets {
        source.packet(packet, 0).unwrap();
    }
    migrate(&source, here)
}

fn migrate(source: &Guest, here: Option<Medium>) -> Result<Guest, String> {
    let drive = Drive::new("cd0");
    here.map_or(Ok(()), |medium| drive.insert(medium)).unwrap();
    let target = Guest::with(drive, source.memory.clone());
    target.ahci.restore(source.ahci.save().unwrap()).map_err(|error| error.to_string())?;
    Ok(target)
}

/// A medium of the same size as the guest's.
fn other_medium() -> Medium {
    Medium::new("other.iso", image(SECTORS)).unwrap()
}

#[test]
fn restore_rejects_a_different_medium_in_a_locked_drive() {
    assert_eq!(migrate_after(&[&PREVENT], Some(medium(SECTORS))).unwrap().test_unit_ready(), Ok(()));
    let replaced = migrate_after(&[&PREVENT], Some(other_medium())).err().unwrap();
    assert!(replaced.contains("locked install.iso in its CD-ROM drive cd0"), "{replaced}");
    assert!(replaced.contains("other.iso") && replaced.contains("--cdrom install.iso"), "{replaced}");
    let missing = migrate_after(&[&PREVENT], None).err().unwrap();
    assert!(missing.contains("is empty on this host"), "{missing}");
}

#[test]
fn restore_reports_a_media_change_in_an_unlocked_drive() {
    let with_other = migrate_after(&[], Some(other_medium())).unwrap();
    assert_eq!(with_other.packet(&EVENTS, 8).unwrap()[4..6], [2, 2], "a new medium, and it is present");
    let results = [(); 3].map(|()| with_other.test_unit_ready());
    assert_eq!(results, [NO_MEDIUM, MAY_HAVE_CHANGED, Ok(())]);
    assert_eq!(migrate_after(&[], None).unwrap().test_unit_ready(), NO_MEDIUM);
}

#[test]
fn restore_keeps_an_ejected_medium_out_and_inserts_a_new_one() {
    for here in [Some(medium(SECTORS)), None] {
        let ejected = migrate_after(&[&EJECT], here).unwrap();
        assert_eq!(
            (ejected.test_unit_ready(), ejected.drive.last_medium()),
            (NO_MEDIUM, Some("install.iso".to_owned()))
        );
    }
    let (emptied_by_guest, emptied_by_host) = (Guest::new(), Guest::new());
    emptied_by_guest.start_port();
    emptied_by_guest.packet(&EJECT, 0).unwrap();
    emptied_by_host.start_port();
    emptied_by_host.drive.eject();
    for source in [emptied_by_guest, emptied_by_host] {
        let target = migrate(&source, Some(other_medium())).unwrap();
        assert_eq!([(); 3].map(|()| target.test_unit_ready())[2], Ok(()));
        assert_eq!(target.packet(&read_10(0, 1), 2048).unwrap(), sector(0));
    }
}

#[test]
fn a_saved_controller_with_other_drives_is_rejected() {
    let guest = Guest::new();
    let mut saved = guest.ahci.save().unwrap();
    let port = saved["ports"]["0"].take();
    saved["ports"] = serde_json::json!({ "1": port });
    let error = guest.ahci.restore(saved).unwrap_err().to_string();
    assert!(error.contains("on different ports"), "{error}");
}

#[test]
fn the_next_machine_finds_the_medium_unlocked() {
    let guest = Guest::new();
    guest.start_port();
    guest.packet(&PREVENT, 0).unwrap();
    guest.ahci.handle().stop();
    let next = Guest::with(guest.drive.clone(), guest_memory());
    next.start_port();
    assert_eq!(next.packet(&read_10(16, 1), 2048).unwrap(), sector(16));
    assert_eq!(next.drive.eject(), Ejection::Done);
}
