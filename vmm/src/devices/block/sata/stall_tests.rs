//! Other systems' drivers on storage that stalls for longer than any of their timeouts, with the real disk thread and
//! run gate.

use std::sync::{Arc, Mutex};

use super::Sata;
use super::fixture::*;
use crate::cpu::gate::RunGate;
use crate::devices::ahci::driver_profiles::{AhciProfile, PortDriver};
use crate::devices::block::disk::FileInfo;
use crate::devices::block::tests::pattern;
use crate::devices::block::{Block, BlockHandle};
use crate::interrupt::fake::FakeMsi;
use crate::io_stop::IoErrorPause;
use crate::lease::quiesce::DiskGate;
use crate::sync::locked;

const PAGE: &[(u64, u32)] = &[(BUFFER, 512)];

struct StalledDisk {
    handle: Arc<BlockHandle>,
    storage: Arc<Mutex<Storage>>,
    run_gate: Arc<RunGate>,
}

impl StalledDisk {
    /// A disk on which a queued write to sector 7 hangs.
    fn new() -> (Self, Driver) {
        let Guest { storage, config, .. } = Guest::new(serde_json::json!({}));
        let (run_gate, facts, memory) = (RunGate::new(), FileInfo::plain(DISK_BYTES), memory());
        let faults = IoErrorPause::new(Arc::clone(&run_gate), Box::new(|| ()));
        let (_, handle) = Block::with_backend(config, facts, DiskGate::new(), backend(&storage), faults);
        let sata = Sata::attach(&handle, false, memory.clone(), &*FakeMsi::new(), None).unwrap();
        let (disk, driver) = (Self { handle, storage, run_gate }, Driver { sata, memory });
        locked(&disk.storage).is_hung = true;
        driver.start();
        driver.put(BUFFER, &pattern(512, 1));
        driver.issue(0, command(0x61, 1, 7, 0), PAGE);
        disk.handle.wait_for_pass();
        assert_eq!(disk.handle.metrics().in_flight.get(), 1);
        assert!(disk.run_gate.is_open(), "a slow request alone does not pause the guest");
        (disk, driver)
    }

    /// The storage returns only while the guest is paused, so no timeout of a running guest is long enough.
    fn delay(&self) {
        self.handle.wait_for_pass();
        if !self.run_gate.is_open() {
            self.recover();
        }
    }

    fn recover(&self) {
        locked(&self.storage).is_hung = false;
        self.handle.wait_for_pass();
        assert!(self.run_gate.is_open(), "the guest resumes by itself");
    }
}

fn read_sector_7(port: &PortDriver<'_>, driver: &Driver) -> Vec<u8> {
    driver.issue(0, command(0x60, 1, 7, 0), &[(BUFFER + 512, 512)]);
    port.wait_until_clear(PX_SACT, 1, 1000).unwrap();
    driver.get(BUFFER + 512, 512)
}

#[test]
fn a_driver_keeps_its_disk_after_a_command_timeout() {
    let results = AhciProfile::ALL.map(|profile| {
        let (disk, driver) = StalledDisk::new();
        let port = PortDriver { profile, function: &driver.sata, delay: &|| disk.delay() };
        port.recover_from_timeout(|| ()).map(|()| read_sector_7(&port, &driver) == pattern(512, 1))
    });
    assert_eq!(results, [Ok(true), Ok(true)]);
}

#[test]
fn a_driver_keeps_its_disk_after_a_controller_reset() {
    for profile in AhciProfile::ALL {
        let (disk, driver) = StalledDisk::new();
        let port = PortDriver { profile, function: &driver.sata, delay: &|| disk.delay() };
        port.reset_controller().unwrap();
        assert_eq!(read_sector_7(&port, &driver), pattern(512, 1));
    }
}

#[test]
fn a_late_write_does_not_store_a_reused_buffer() {
    for profile in AhciProfile::ALL {
        let (disk, driver) = StalledDisk::new();
        let port = PortDriver { profile, function: &driver.sata, delay: &|| disk.handle.wait_for_pass() };
        // This driver ignores the pause, so the bounce buffer alone must protect the data.
        port.recover_from_timeout(|| driver.put(BUFFER, &[0xee; 512])).unwrap_err();
        disk.recover();
        driver.start();
        assert_eq!(read_sector_7(&port, &driver), pattern(512, 1));
    }
}

#[test]
fn an_unplugged_disk_does_not_keep_the_guest_paused() {
    let (disk, driver) = StalledDisk::new();
    driver.write(PX_CMD, 0);
    disk.handle.wait_for_pass();
    assert!(!disk.run_gate.is_open());
    drop(driver);
    disk.handle.wait_for_pass();
    assert_eq!((disk.run_gate.is_open(), disk.handle.metrics().in_flight.get()), (true, 1));
}
