//! Tests a SATA disk through its registers, and compares the data with the image.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::Sata;
use super::exercise::exercise_sata;
use super::fixture::*;
use crate::devices::block::tests::{Faults, pattern};
use crate::devices::block::{BlockHandle, DiskFiles};
use crate::interrupt::fake::{FakeLine, FakeMsi};
use crate::lease::quiesce::{DiskGate, Quiesce};
use crate::machine::build::StartMode;
use crate::machine::open_device::DeviceOpener;
use crate::pci::PciFunction;
use crate::pci::intx::IntxLines;
use crate::sync::locked;
use crate::virtio::testing::TEST_TIMEOUT;

/// Values of `PxTFD`.
const OK: u32 = 0x50;
const ABORTED: u32 = 0x0441;
const NOT_FOUND: u32 = 0x1041;
const UNCORRECTABLE: u32 = 0x4041;
const CR: u32 = 1 << 15;
const TFES: u32 = 1 << 30;
const PAGE: &[(u64, u32)] = &[(BUFFER, 512)];

fn guest() -> Guest {
    Guest::new(json!({"on_error": "report", "discard": "unmap"}))
}

fn queued(opcode: u8, tag: u8, lba: u64, sectors: u16) -> [u8; 16] {
    command(opcode, sectors, lba, u16::from(tag) << 3)
}

fn words(page: &[u8]) -> Vec<u16> {
    assert_eq!(page.iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte)), 0, "checksum");
    page.as_chunks::<2>().0.iter().map(|pair| u16::from_le_bytes(*pair)).collect()
}

fn identify(guest: &mut Guest) -> Vec<u16> {
    assert_eq!(guest.run(command(0xec, 0, 0, 0), PAGE), OK);
    words(&guest.driver.get(BUFFER, 512))
}

fn string(words: &[u16]) -> String {
    String::from_utf8(words.iter().flat_map(|word| word.to_be_bytes()).collect()).unwrap().trim_end().to_owned()
}

#[test]
fn firmware_probes_for_atapi_and_then_identifies_the_disk() {
    let mut guest = guest();
    assert_eq!(guest.driver.read(0x124), 0x101);
    assert_eq!(guest.run(command(0xa1, 0, 0, 0), PAGE), ABORTED);
    assert_eq!((guest.driver.read(PX_IS), guest.driver.read(PX_CI)), (TFES | 1, 1));
    guest.driver.start();
    let id = identify(&mut guest);
    assert_eq!((guest.driver.read(PX_IS), guest.driver.get(RECEIVED + 0x20, 1)[0]), (2, 0x5f));
    assert_eq!(guest.driver.get(LIST + 4, 4), 512u32.to_le_bytes());
    assert_eq!([string(&id[10..20]), string(&id[27..47])], ["QM00001", "Quorate Disk"]);
    assert_eq!([id[60], id[100], id[75], id[76] & 0x100, id[106], id[169]], [512, 512, 31, 0x100, 0x4000, 1]);
}

#[test]
fn the_initialization_commands_of_windows_succeed() {
    let mut guest = guest();
    // SET FEATURES to keep the settings across a reset, SECURITY FREEZE LOCK, and SET FEATURES for the write cache.
    for fis in [command(0xef, 0x66, 0, 0), command(0xf5, 0, 0, 0), command(0xef, 0x02, 0, 0)] {
        assert_eq!((guest.run(fis, &[]), guest.driver.read(PX_IS)), (OK, 1), "{fis:x?}");
    }
}

#[test]
fn a_transfer_can_have_more_buffers_than_one_system_call_accepts() {
    let mut guest = guest();
    // 2048 buffers in descending order, so that none can be merged.
    let buffers =
        |start: u64| -> Vec<(u64, u32)> { (0..DISK_BYTES / 128).rev().map(|n| (start + n * 128, 128)).collect() };
    let data = guest.image(0, DISK_BYTES as usize);
    let reversed = data.rchunks(128).collect::<Vec<_>>().concat();
    assert_eq!(guest.run(queued(0x60, 0, 0, 512), &buffers(BUFFER)), OK);
    assert!(guest.driver.get(BUFFER, data.len()) == reversed);
    guest.driver.put(BUFFER + DISK_BYTES, &data);
    assert_eq!(guest.run(queued(0x61, 0, 0, 512), &buffers(BUFFER + DISK_BYTES)), OK);
    assert!(guest.image(0, data.len()) == reversed);
}

#[test]
fn every_transfer_command_matches_the_image_with_word_aligned_buffers() {
    let mut guest = guest();
    let pairs = [(0x30, 0x20), (0x34, 0x24), (0xc5, 0xc4), (0x39, 0x29), (0xca, 0xc8), (0x35, 0x25), (0x61, 0x60)];
    for (lba, (write, read)) in (3u64..).step_by(5).zip(pairs) {
        let fis = |opcode| if write == 0x61 { queued(opcode, 0, lba, 2) } else { command(opcode, 0, lba, 2) };
        let data = pattern(1024, write);
        guest.driver.put(BUFFER + 2, &data[..6]);
        guest.driver.put(BUFFER + 0x1002, &data[6..]);
        assert_eq!(guest.run(fis(write), &[(BUFFER + 2, 6), (BUFFER + 0x1002, 2000)]), OK);
        assert_eq!(guest.image(lba * 512, 1024), data);
        assert_eq!(guest.run(fis(read), &[(BUFFER + 0x2002, 1024)]), OK);
        assert_eq!(guest.driver.get(BUFFER + 0x2002, 1024), data);
    }
    // A count of zero means 256 sectors.
    assert_eq!(guest.run(command(0xc8, 0, 256, 0), &[(BUFFER, 128 << 10)]), OK);
    assert!(guest.driver.get(BUFFER, 128 << 10) == guest.image(128 << 10, 128 << 10));
}

#[test]
fn invalid_commands_fail_without_reaching_the_storage() {
    let mut guest = Guest::new(json!({"read_only": true}));
    for (fis, expected) in [
        (command(0x25, 0, 512, 1), NOT_FOUND),
        (command(0x25, 0, 1 << 40, 1), NOT_FOUND),
        (command(0x42, 0, 511, 2), NOT_FOUND),
        (command(0x42, 0, 511, 1), OK),
        (command(0x25, 0, 0, 2), ABORTED),
        (command(0x35, 0, 0, 1), ABORTED),
        (command(0x06, 1, 0, 1), ABORTED),
        (queued(0x60, 1, 0, 1), ABORTED),
    ] {
        assert_eq!(guest.run(fis, PAGE), expected, "{fis:x?}");
        guest.driver.start();
    }
    guest.run(command(0x25, 0, 0, 1), &[(MEMORY_BYTES as u64 - 2, 512)]);
    assert_eq!(guest.driver.read(PX_IS), 1 << 29);
    assert!(locked(&guest.storage).log.is_empty());
}

#[test]
fn a_disk_with_4096_byte_sectors_reports_and_uses_them() {
    let mut guest = Guest::new(json!({"block_size": "4096"}));
    let id = identify(&mut guest);
    assert_eq!([id[100], id[106], id[117]], [64, 0x5000, 2048]);
    assert_eq!(guest.run(command(0x25, 0, 63, 1), &[(BUFFER, 4096)]), OK);
    assert_eq!(guest.driver.get(BUFFER, 4096), guest.image(63 * 4096, 4096));
}

#[test]
fn fua_and_a_disabled_write_cache_make_writes_durable() {
    let mut guest = guest();
    let (write, mut queued_fua) = (command(0x35, 0, 0, 1), queued(0x61, 0, 0, 1));
    queued_fua[7] |= 0x80;
    for fis in [write, command(0x3d, 0, 0, 1), queued_fua, command(0xea, 0, 0, 0), command(0xef, 0x82, 0, 0)] {
        assert_eq!(guest.run(fis, PAGE), OK);
    }
    guest.migrate();
    assert_eq!(identify(&mut guest)[85] & 0x20, 0);
    assert_eq!(guest.run(write, PAGE), OK);
    let expected = ["write", "durable write", "durable write", "flush", "flush", "durable write"];
    assert_eq!(locked(&guest.storage).log, expected);
}

#[test]
fn trim_discards_exactly_the_listed_ranges() {
    let mut guest = guest();
    let mut expected = guest.image(0, DISK_BYTES as usize);
    expected[8 * 512..24 * 512].fill(0);
    expected[504 * 512..].fill(0);
    guest.driver.put(BUFFER, [16 << 48 | 8, 0, 8 << 48 | 504].map(u64::to_le_bytes).as_flattened());
    assert_eq!(guest.run(command(0x06, 1, 0, 1), PAGE), OK);
    assert!(guest.image(0, DISK_BYTES as usize) == expected);
}

#[test]
fn all_32_tags_run_concurrently_and_a_failure_is_logged() {
    let mut guest = guest();
    let buffer = |tag: u8| BUFFER + u64::from(tag) * 512;
    (0..32).for_each(|tag| guest.driver.issue(tag, queued(0x60, tag, 100 + u64::from(tag), 1), &[(buffer(tag), 512)]));
    guest.step();
    assert_eq!((guest.engine.in_flight(), guest.driver.read(PX_CI), guest.driver.read(PX_IS)), (32, 0, 0));
    guest.run_until_idle();
    assert_eq!((guest.driver.read(PX_SACT), guest.driver.read(PX_IS)), (0, 8));
    assert_eq!(guest.driver.get(BUFFER, 32 * 512), guest.image(100 * 512, 32 * 512));

    locked(&guest.storage).failures = 1;
    [5, 6].into_iter().for_each(|tag| guest.driver.issue(tag, queued(0x60, tag, 0x123, 1), PAGE));
    guest.run_until_idle();
    assert_eq!([PX_SACT, PX_IS, PX_TFD].map(|at| guest.driver.read(at)), [1 << 5, TFES | 8, UNCORRECTABLE]);
    guest.driver.start();
    assert_eq!(guest.run(command(0x2f, 0, 0, 1), PAGE), OK);
    assert_eq!(guest.driver.get(BUFFER + 0x20, 2), [1, 0]);
    assert_eq!(guest.run(command(0x2f, 0, 0x10, 1), PAGE), OK);
    assert_eq!(words(&guest.driver.get(BUFFER, 512))[..3], [5, 0x4041, 0x123]);
}

#[test]
fn a_stop_or_reset_ends_only_after_the_requests_in_flight() {
    // The register writes, and the register and bit that show the wait.
    let cases =
        [(&[(PX_CMD, 0x10)][..], PX_CMD, CR), (&[(GHC, 1)][..], GHC, 1), (&[(0x12c, 1), (0x12c, 0)][..], PX_TFD, 0x80)];
    for (writes, register, bit) in cases {
        let mut guest = guest();
        locked(&guest.storage).is_hung = true;
        guest.driver.issue(3, queued(0x60, 3, 1, 1), PAGE);
        guest.step();
        writes.iter().for_each(|(register, value)| guest.driver.write(*register, *value));
        guest.step();
        assert_eq!(guest.driver.read(register) & bit, bit);
        guest.run_until_idle();
        assert_eq!([guest.driver.read(register) & bit, guest.driver.read(PX_SACT), guest.driver.read(PX_IS)], [0; 3]);
    }
}

/// The sequence of PCI Express Base 6.6.2, which Linux follows: clear the command register, poll Transactions Pending,
/// and initiate the reset.
#[test]
fn transactions_are_pending_until_a_read_ends_even_across_a_function_level_reset() {
    let config = |guest: &Guest, register: u16| {
        let mut bytes = [0; 4];
        guest.driver.sata.config_read(register, &mut bytes);
        u32::from_le_bytes(bytes)
    };
    let mut guest = guest();
    let mut express = config(&guest, 0x34) as u16 & 0xff;
    while config(&guest, express) & 0xff != 0x10 {
        express = config(&guest, express) as u16 >> 8;
        assert_ne!(express, 0, "the function has no PCI Express capability");
    }
    // Device Status is the upper half of this word.
    let device_status = |guest: &Guest| config(guest, express + 8) >> 16;
    assert_eq!(device_status(&guest), 0);

    locked(&guest.storage).is_hung = true;
    guest.driver.issue(3, queued(0x60, 3, 1, 1), PAGE);
    guest.step();
    assert_eq!(device_status(&guest), 0x20);
    for (register, value) in [(4, 0u16), (express + 8, 0x8000)] {
        guest.driver.sata.config_write(register, &value.to_le_bytes());
        guest.step();
        assert_eq!((guest.engine.in_flight(), device_status(&guest)), (1, 0x20));
    }
    guest.run_until_idle();
    assert_eq!((guest.engine.in_flight(), device_status(&guest)), (0, 0));
}

#[test]
fn a_read_that_ends_after_a_reset_does_not_write_guest_memory() {
    let mut guest = guest();
    guest.driver.put(BUFFER, &[0xee; 512]);
    assert_ne!(guest.image(512, 512), [0xee; 512]);
    locked(&guest.storage).is_hung = true;
    guest.driver.issue(3, queued(0x60, 3, 1, 1), PAGE);
    guest.step();
    assert_eq!(guest.engine.in_flight(), 1);
    guest.driver.sata.reset();
    guest.run_until_idle();
    assert_eq!((guest.engine.in_flight(), guest.driver.get(BUFFER, 512)), (0, vec![0xee; 512]));
}

#[test]
fn a_soft_reset_delivers_the_signature() {
    let mut guest = guest();
    guest.driver.put(RECEIVED + 0x40, &[0xff; 20]);
    for control in [4, 0] {
        let mut fis = [0; 16];
        (fis[0], fis[15]) = (0x27, control);
        guest.run(fis, &[]);
        assert_eq!(guest.driver.read(PX_CI), 0);
    }
    assert_eq!(guest.driver.get(RECEIVED + 0x42, 5), [0x50, 1, 1, 0, 0]);
}

#[test]
fn nothing_runs_while_the_gate_is_closed_or_bus_mastering_is_off() {
    let mut guest = guest();
    guest.gate.close();
    guest.run(command(0x25, 0, 1, 1), PAGE);
    assert_eq!((guest.driver.read(PX_CI), locked(&guest.storage).log.len()), (1, 0));
    guest.driver.sata.config_write(4, &[2, 0]);
    guest.gate.open();
    guest.run_until_idle();
    assert_eq!((guest.driver.read(PX_CI), locked(&guest.storage).log.len()), (1, 0));
    guest.driver.sata.config_write(4, &[6, 0]);
    guest.run_until_idle();
    assert_eq!((guest.driver.read(PX_CI), guest.driver.get(BUFFER, 512)), (0, guest.image(512, 512)));
}

#[test]
fn a_failed_write_pauses_the_guest_and_completes_after_a_retry_or_a_migration() {
    for (fis, migrates) in
        [queued(0x61, 0, 7, 1), command(0x35, 0, 7, 1)].into_iter().flat_map(|f| [(f, false), (f, true)])
    {
        let mut guest = Guest::new(json!({"on_error": "stop"}));
        let pending = |guest: &Guest| guest.driver.read(PX_SACT) | guest.driver.read(PX_CI);
        guest.driver.put(BUFFER, &pattern(512, 9));
        locked(&guest.storage).failures = 1;
        guest.run(fis, PAGE);
        assert!(guest.engine.take_fault().unwrap().message.starts_with("write of 512 bytes at 3584"));
        // This one has not been fetched when the guest is saved.
        guest.driver.issue(9, queued(0x61, 9, 8, 1), PAGE);
        assert_eq!((pending(&guest), guest.driver.read(PX_IS)), (1 << 9 | 1, 0));
        if migrates {
            guest.migrate()
        } else {
            guest.engine.retry_failed()
        }
        guest.run_until_idle();
        assert_eq!((pending(&guest), guest.driver.read(PX_TFD)), (0, OK));
        assert_eq!(guest.image(7 * 512, 1024), pattern(512, 9).repeat(2));
    }
}

#[test]
fn a_state_is_rejected_on_a_different_disk() {
    let saved = guest().driver.sata.save().unwrap();
    for settings in [json!({"read_only": true}), json!({"block_size": "4096"})] {
        let error = Guest::new(settings).driver.sata.restore(saved.clone()).unwrap_err();
        assert!(error.to_string().contains("the SATA disk differs"), "{error}");
    }
}

/// Executes a command on a disk that has its own thread.
fn run_threaded(driver: &Driver, fis: [u8; 16], buffers: &[(u64, u32)]) {
    driver.write(PX_IS, u32::MAX);
    driver.issue(0, fis, buffers);
    wait_for_interrupt(driver);
}

fn wait_for_interrupt(driver: &Driver) {
    let until = Instant::now() + TEST_TIMEOUT;
    while driver.read(PX_IS) == 0 {
        assert!(Instant::now() < until, "the command does not complete");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(driver.read(PX_TFD), OK);
}

fn drain_and_close(disk: &BlockHandle, gate: &DiskGate) {
    gate.close();
    disk.drain_at_expiry(Instant::now() + TEST_TIMEOUT).unwrap();
    disk.close();
}

#[test]
fn the_disk_thread_serves_a_file_across_a_lease_expiry_and_a_resize() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk.raw");
    std::fs::write(&path, [0; 8192]).unwrap();
    let config = serde_json::from_value(json!({"id": "sda", "path": path, "bus": "sata"})).unwrap();
    let (gate, msi, line) = (DiskGate::new(), FakeMsi::new(), Arc::new(FakeLine::default()));
    let open = DeviceOpener::disk_opener(gate.clone(), Arc::new(Faults::default()));
    let (_, disk) = open(&config, DiskFiles::by_path(), StartMode::Boot).unwrap();
    let (memory, pin) = (memory(), IntxLines::new(|_| line.clone()).pin(3));
    let driver = Driver { sata: Sata::attach(&disk, true, memory.clone(), &*msi, Some(pin)).unwrap(), memory };
    let identify = || {
        run_threaded(&driver, command(0xec, 0, 0, 0), PAGE);
        words(&driver.get(BUFFER, 512))
    };
    driver.start();
    assert_eq!(string(&identify()[27..47]), "QEMU HARDDISK");
    assert!(line.asserted());
    driver.write(PX_IS, u32::MAX);
    assert!(!line.asserted());

    // Enable MSI, which is the first capability.
    driver.sata.config_write(0x42, &[1, 0]);
    drain_and_close(&disk, &gate);
    driver.put(BUFFER + 2, &pattern(512, 4));
    driver.issue(0, queued(0x61, 0, 2, 1), &[(BUFFER + 2, 512)]);
    disk.reopen().unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), [0; 8192]);
    gate.open();
    wait_for_interrupt(&driver);
    assert_eq!(std::fs::read(&path).unwrap()[1024..1536], pattern(512, 4));
    assert_eq!((msi.function(0).unwrap().vector(0).unwrap().delivered, line.asserted()), (1, false));

    drain_and_close(&disk, &gate);
    std::fs::write(&path, [0; 16384]).unwrap();
    disk.open_as(&config).unwrap();
    gate.open();
    driver.write(GHC, 1);
    driver.start();
    assert_eq!(identify()[100], 16, "an HBA reset keeps the capacity");
    driver.sata.reset();
    driver.start();
    assert_eq!(identify()[100], 32);
}

#[test]
fn a_hostile_driver_cannot_break_the_disk() {
    for seed in 0..100 {
        let mut input = [0; 4096];
        StdRng::seed_from_u64(seed).fill_bytes(&mut input);
        println!("seed {seed}");
        exercise_sata(&input);
    }
}

/// This behavior differs from a CD-ROM drive's, and is part of the machine type.
#[test]
fn a_disk_port_keeps_its_released_register_behavior() {
    let mut guest = guest();
    let current_slot = |guest: &Guest| guest.driver.read(PX_CMD) >> 8 & 0x1f;
    let (idle, unsupported) = (command(0xe1, 0, 0, 0), command(0xa1, 0, 0, 0));
    assert_eq!(guest.driver.read(0), 0xc114_9f00);

    guest.driver.issue(2, idle, &[]);
    guest.driver.write(PX_CMD, 0x19);
    assert_eq!(guest.driver.read(PX_TFD) & 0x80, 0x80, "command list override does not clear BSY");
    guest.run_until_idle();
    assert_eq!(current_slot(&guest), 3);
    guest.driver.issue(1, unsupported, &[]);
    guest.driver.issue(4, unsupported, &[]);
    guest.run_until_idle();
    assert_eq!(current_slot(&guest), 4, "slots run in round-robin order");

    for (register, value) in [(PX_CMD, 1), (0x12c, 1), (0x12c, 4)] {
        guest.driver.write(register, value);
    }
    assert_eq!((guest.driver.read(PX_CI), current_slot(&guest)), (0, 0), "going offline completes a COMRESET");

    assert_eq!(guest.run(unsupported, &[]), ABORTED);
    guest.driver.write(PX_CMD, 0x11);
    assert_eq!(guest.driver.get(RECEIVED + 0x42, 2), [0x50, 1], "a late signature FIS has the status of the reset");
}

#[test]
fn the_released_saved_format_is_read_and_written() {
    let guest = guest();
    let initial = guest.driver.sata.save().unwrap();
    let registers = json!({
        "is_interrupt_enabled": false, "command_list": 0x3000, "received_fis": 0x5000, "interrupts": 2,
        "interrupt_mask": 3, "command": 1, "sata_control": 0x300, "issued": 0x20, "active": 0x60, "queued": 0x40,
        "slot": 5, "status": 0x41, "error": 4, "is_halted": true, "is_signature_pending": false,
    });
    let drive = json!({
        "identity": {"serial": "QM00001", "is_qemu": false, "sector_bytes": 512, "read_only": false},
        "sectors": 512, "has_write_cache": false, "multiple": 8, "ncq_error": vec![7u8; 20],
    });
    let saved = json!({"version": 1, "config": initial["config"], "registers": registers, "drive": drive});
    guest.driver.sata.restore(saved.clone()).unwrap();
    assert_eq!(
        [GHC, 0x100, 0x108, PX_IS, 0x114, PX_CMD, PX_TFD, 0x12c, PX_SACT, PX_CI].map(|at| guest.driver.read(at)),
        [0x8000_0000, 0x3000, 0x5000, 2, 3, 0x8507, ABORTED, 0x300, 0x60, 0x20]
    );
    assert_eq!(guest.driver.sata.save().unwrap(), saved);
}
