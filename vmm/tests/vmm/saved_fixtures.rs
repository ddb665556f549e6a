//! Compatibility tests of the saved state format: every state that was ever written must load or be rejected with a
//! message.
//!
//! `fixtures/saved` has one guest per version of the format or of a state. Each is guest `m` of
//! [`crate::support::guest`] with 16 MiB and every possible device, one of them hot-plugged. A change that makes a
//! fixture unreadable needs a higher version and a new fixture. Write one with `QUORATE_WRITE_FIXTURE=NAME cargo
//! nextest run -p vmm --run-ignored only write_a_fixture`.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use pnet_base::MacAddr;
use serde_json::{Value, json};
use vmm::devices::legacy::pm::SavedPowerManagement;
use vmm::devices::legacy::pvpanic::SavedPvPanic;
use vmm::devices::legacy::reset::SavedResetPort;
use vmm::devices::legacy::rtc::SavedRealTimeClock;
use vmm::devices::legacy::serial::SavedSerial;
use vmm::devices::legacy::vmgenid::SavedVmGeneration;
use vmm::machine::layout::Layout;
use vmm::pci::topology::{FIRST_SLOT_DEVICE, MAX_SLOTS};
use vmm::saved::frame::{FrameKind, FrameReader};
use vmm::saved::header::{DeviceHardware, DiskHardware, Header, SavedNicHardware};
use vmm::saved::payload::{PayloadKind, Payloads};
use vmm::saved::stream::{Item, SaveStreamReader};
use vmm::saved::vcpu::SavedVcpu;
use vmm::saved::vm::{SavedClock, SavedIrqchip, SavedPit};
use vmm_control::slots::LAST_SLOT;
use vmm_control::{Call, DiskBus, DiskConfig, ExitReason, Notice};

use crate::support::tap::tap;
use crate::support::{TestVm, wait_for};

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/saved")
}

/// Loads all fixtures. Fails if there are none, so that the tests cannot pass vacuously.
fn fixtures() -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<_> = std::fs::read_dir(directory()).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no fixture in {}", directory().display());
    paths.into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Returns the header, the number of non-zero pages, and the states.
fn read(saved: &[u8]) -> (Header, u64, Payloads) {
    let (header, mut reader) = SaveStreamReader::start(saved).unwrap();
    reader.accept(&Layout::new(header.shape.memory_bytes, header.shape.max_memory_bytes));
    let mut payloads = Payloads::default();
    loop {
        match reader.next_item().unwrap() {
            Item::Pages { .. } | Item::Zeros { .. } => {}
            Item::State(payload) => payloads.add(payload).unwrap(),
            Item::End => break,
        }
    }
    reader.check_no_trailing_data().unwrap();
    (header, reader.totals().pages, payloads)
}

#[test]
fn every_state_of_every_fixture_can_be_read() {
    for (path, saved) in fixtures() {
        let name = path.display();
        let (header, pages, mut payloads) = read(&saved);
        assert!(pages > 0, "{name}");
        for index in 0..u32::from(header.shape.vcpus) {
            let vcpu: SavedVcpu = payloads.take(PayloadKind::Vcpu, index).unwrap();
            assert_eq!(vcpu.tsc_khz(), header.tsc_khz, "{name}");
        }
        payloads.take::<SavedIrqchip>(PayloadKind::Irqchip, 0).unwrap();
        payloads.take::<SavedPit>(PayloadKind::Pit, 0).unwrap();
        payloads.take::<SavedClock>(PayloadKind::Clock, 0).unwrap();
        payloads.take::<SavedPowerManagement>(PayloadKind::PowerManagement, 0).unwrap();
        payloads.take::<SavedRealTimeClock>(PayloadKind::RealTimeClock, 0).unwrap();
        payloads.take::<SavedSerial>(PayloadKind::Serial, 0).unwrap();
        payloads.take::<SavedResetPort>(PayloadKind::ResetPort, 0).unwrap();
        payloads.take::<SavedPvPanic>(PayloadKind::PanicPort, 0).unwrap();
        payloads.take::<SavedVmGeneration>(PayloadKind::Generation, 0).unwrap();
        let pci: Value = payloads.take(PayloadKind::Pci, 0).unwrap();
        // The bridges, watchdog, RNG and balloon must exist. Exactly the console slot and the slots in the header have
        // a device.
        for address in ["00:00.0", "00:1b.0", "00:1c.0", "00:1d.0", "00:1f.0"] {
            assert!(!pci[address].is_null(), "{name}: {address}");
        }
        for slot in 0..MAX_SLOTS {
            let child = &pci[format!("00:{:02x}.0", slot + FIRST_SLOT_DEVICE)]["child"];
            let named = slot == 0 || header.shape.slots.contains_key(&slot);
            assert_eq!(!child.is_null(), named, "{name}: slot {slot}");
        }
        payloads.finish().unwrap();
    }
}

/// Configures the same devices as the saved guest has. Returns the taps, which must be kept open.
fn add_devices(vm: &mut TestVm, watchdog: bool, slots: &BTreeMap<u8, DeviceHardware>) -> Vec<OwnedFd> {
    let (mut disks, mut nics, mut taps) = (Vec::new(), Vec::new(), Vec::new());
    for (slot, device) in slots {
        let id = format!("slot-{slot}");
        match device {
            DeviceHardware::Disk(disk) => {
                let path = vm.path(&id);
                std::fs::File::create(&path).unwrap().set_len(disk.bytes).unwrap();
                let DiskHardware { serial, read_only, bus, .. } = disk;
                disks.push(json!({
                    "id": id, "path": path, "serial": serial, "read_only": read_only, "slot": slot, "bus": bus
                }));
            }
            DeviceHardware::Nic(nic) => {
                let tap = tap();
                vm.add_args(&["--tap-fd", &format!("{id}={}", tap.as_raw_fd())]);
                nics.push(json!({"id": id, "mac": nic.mac, "mtu": nic.mtu, "slot": slot}));
                taps.push(tap);
            }
        }
    }
    if watchdog {
        vm.set("watchdog", json!({"action": "none"}));
    }
    vm.set("disks", json!(disks)).set("nics", json!(nics));
    taps
}

#[test]
fn every_fixture_runs_or_is_rejected_with_tun_with_kvm() {
    for (path, saved) in fixtures() {
        let (header, ..) = read(&saved);
        let mut vm = TestVm::new("m");
        vm.set("vm", json!(header.shape.vm))
            .set("memory_bytes", json!(header.shape.memory_bytes))
            .set("vcpus", json!(header.shape.vcpus))
            .add_args(&["--incoming"]);
        let _taps = add_devices(&mut vm, header.shape.watchdog, &header.shape.slots);
        vm.start();
        let mut client = vm.client();
        assert!(client.request(Call::RestoreAttach).error.is_none());
        let _ = client.reader.get_mut().write_all(&saved);
        let mut responses = FrameReader::without_preamble(&mut client.reader);
        let (mut last, mut message) = (FrameKind::End, String::new());
        while let Ok((kind, body)) = responses.read() {
            (last, message) = (kind, String::from_utf8(body.to_vec()).unwrap());
        }
        if last == FrameKind::Loaded {
            let run = Call::Run { epoch: 42, deadline_ns: None, started_marker: vm.path("started-42") };
            assert!(vm.client().request(run).error.is_none());
            wait_for("the alphabet", || vm.console().contains("abcdefghijklmnopqrstuvwxyz").then_some(()));
            assert!(!vm.console().contains('!'), "{}: {}", path.display(), vm.console());
        } else {
            // An incompatible CPU or KVM: the guest never ran, and the reason is reported.
            eprintln!("{} was rejected: {message}", path.display());
            assert_eq!(last, FrameKind::Rejected);
            assert_eq!(vm.wait_exit().code(), Some(i32::from(ExitReason::RestoreFailed.exit_code())));
            assert_eq!((vm.report().unwrap().detail, vm.console()), (message, String::new()));
        }
    }
}

#[test]
#[ignore = "writes a fixture, which is done once for each version"]
fn write_a_fixture() {
    let name = std::env::var("QUORATE_WRITE_FIXTURE").expect("QUORATE_WRITE_FIXTURE must name the fixture");
    let mut vm = TestVm::new("m");
    let disk = |bytes, serial: &str| {
        DeviceHardware::Disk(DiskHardware { bytes, serial: serial.into(), read_only: false, bus: DiskBus::Virtio })
    };
    let nic = DeviceHardware::Nic(SavedNicHardware { mac: MacAddr::new(0x52, 0x54, 0, 0, 0, 1), mtu: 1500 });
    let slots = BTreeMap::from([(1, disk(1 << 20, "first")), (LAST_SLOT, nic)]);
    let _taps = add_devices(&mut vm, true, &slots);
    vm.set("memory_bytes", json!(16u64 << 20)).start();
    vm.wait_console("xyz");
    let mut client = vm.client();
    let path = vm.path("plugged");
    std::fs::File::create(&path).unwrap().set_len(1 << 16).unwrap();
    let plugged = DiskConfig { id: "plugged".into(), path, serial: "second".into(), ..DiskConfig::default() };
    assert!(client.request(Call::PlugDisk { config: Box::new(plugged) }).error.is_none());
    client.wait_notice(|notice| matches!(notice, Notice::Plugged { slot: 2, .. }));
    assert!(client.request(Call::SaveAttach { migration: None, live: None }).error.is_none());
    let mut saved = Vec::new();
    client.reader.read_to_end(&mut saved).unwrap();
    read(&saved);
    std::fs::write(directory().join(name), saved).unwrap();
}
