//! End-to-end hot plug tests on any KVM. Failures of guests, storage and hostd are tested in `machine::plug_tests` and
//! `pci::plug_tests`.

use std::os::fd::AsFd;
use std::path::Path;

use serde_json::json;
use vmm_control::{Call, DeviceState, DeviceStatus, DiskConfig, ErrorCode, Notice};

use crate::support::tap::tap;
use crate::support::{TestVm, plug_guest, wait_for};

fn plug_disk(path: &Path) -> Call {
    let config = DiskConfig { id: "data".into(), path: path.to_owned(), read_only: true, ..DiskConfig::default() };
    Call::PlugDisk { config: Box::new(config) }
}

fn unplug(id: &str, force: bool) -> Call {
    Call::Unplug { id: id.into(), force }
}

fn plug_nic(id: &str) -> Call {
    let config = serde_json::from_value(json!({"id": id, "mac": "52:54:00:00:00:01"})).unwrap();
    Call::PlugNic { config: Box::new(config) }
}

/// Whether the VMM has the file open.
fn is_open(vm: &TestVm, path: &Path) -> bool {
    let open = std::fs::read_dir(format!("/proc/{}/fd", vm.pid())).unwrap();
    open.flatten().any(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to == path))
}

#[test]
fn guest_reads_and_releases_a_hotplugged_disk() {
    let mut vm = TestVm::new("plug");
    std::fs::write(vm.path("kernel"), plug_guest::elf()).unwrap();
    let disk = vm.path("data");
    vm.start();
    vm.wait_console("up\n");
    let mut client = vm.client();
    for content in ["sector-1", "sector-2"] {
        std::fs::write(&disk, format!("{content:<4096}")).unwrap();
        let reply = client.request(plug_disk(&disk));
        let device: DeviceStatus = serde_json::from_value(reply.result.unwrap()).unwrap();
        assert_eq!((device.slot, device.address.as_str()), (1, "02:00.0"));
        client.wait_notice(|n| matches!(n, Notice::Plugged { id, slot: 1, .. } if id == "data"));
        assert_eq!(client.status().devices[0].state, DeviceState::Present);
        vm.wait_console(content);
        let read = client.request(Call::Metrics).result.unwrap()["disks"]["data"]["reads"].as_u64();
        assert_eq!(read, Some(1));

        client.request(unplug("data", false));
        client.wait_notice(|n| *n == Notice::Unplugged { id: "data".into() });
        assert!(client.status().devices.is_empty() && !is_open(&vm, &disk));
        wait_for("the guest to see the removal", || {
            let console = vm.console();
            console.rsplit_once(content).is_some_and(|(_, after)| after.contains("gone")).then_some(())
        });
    }
    assert_eq!(client.request(unplug("data", false)).error.unwrap().code, ErrorCode::NotFound);
}

#[test]
fn a_guest_without_a_driver_loses_its_disk_by_force_or_by_a_reset() {
    let mut vm = TestVm::new("counter");
    let disk = vm.path("data");
    std::fs::write(&disk, [0; 4096]).unwrap();
    vm.set("disks", json!([{"id": "boot", "path": disk, "read_only": true}]));
    vm.start();
    vm.wait_console("up\n.");
    let mut client = vm.client();
    client.request(plug_disk(&disk));
    client.wait_notice(|n| matches!(n, Notice::Plugged { slot: 2, .. }));
    // The guest never powered the slot on, so the unplug completes without it.
    client.request(unplug("data", false));
    client.wait_notice(|n| *n == Notice::Unplugged { id: "data".into() });
    // This slot was powered from boot.
    client.request(unplug("boot", false));
    assert_eq!(client.status().devices[0].state, DeviceState::Unplugging, "the guest ignores the request");
    client.request(unplug("boot", true));
    client.wait_notice(|n| *n == Notice::Unplugged { id: "boot".into() });

    let slot_2 = DiskConfig { id: "data".into(), path: disk.clone(), slot: Some(2), ..DiskConfig::default() };
    client.request(Call::PlugDisk { config: Box::new(slot_2) });
    client.wait_notice(|n| matches!(n, Notice::Plugged { slot: 2, .. }));
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|n| *n == Notice::Reset);
    let devices = client.status().devices;
    assert_eq!((devices.len(), devices[0].id.as_str(), devices[0].slot), (1, "data", 2));
    wait_for("the guest to start again", || (vm.console().matches("up").count() == 2).then_some(()));
    client.request(unplug("data", false));
    assert_eq!(client.status().devices[0].state, DeviceState::Unplugging);
    client.request(Call::Reset { id: 2 });
    client.wait_notice(|n| *n == Notice::Unplugged { id: "data".into() });
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
}

#[test]
fn nic_is_hotplugged_with_its_tap_with_tun() {
    let (tap, second) = (tap(), std::fs::File::open("/dev/null").unwrap());
    let mut vm = TestVm::new("counter");
    vm.start();
    vm.wait_console("up\n.");
    let mut client = vm.client();
    let without = client.request(plug_nic("lan")).error.unwrap();
    assert_eq!(without.code, ErrorCode::BadRequest, "{without}");
    client.request_with_fd(plug_nic("lan"), second.as_fd());
    client
        .wait_notice(|n| matches!(n, Notice::PlugFailed { message, .. } if message.contains("not attached to a tap")));

    let taps = || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", vm.pid())).unwrap();
        open.flatten().filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to.ends_with("net/tun"))).count()
    };
    // The VMM has also inherited the test's tap descriptor.
    let before = taps();
    let reply = client.request_with_fd(plug_nic("lan"), tap.as_fd());
    let device: DeviceStatus = serde_json::from_value(reply.result.unwrap()).unwrap();
    assert_eq!(device.slot, vmm_control::slots::LAST_SLOT);
    client.wait_notice(|n| matches!(n, Notice::Plugged { id, .. } if id == "lan"));
    let held = taps();
    let again = client.request_with_fd(plug_nic("lan"), tap.as_fd());
    assert_eq!(again.result.unwrap()["state"], json!("present"));
    // An unexpected descriptor is closed.
    client.request_with_fd(Call::Hello, tap.as_fd());
    assert_eq!(taps(), held, "closed");

    let link = |client: &mut crate::support::TestClient| client.status().devices[0].link_up;
    assert_eq!(link(&mut client), Some(true));
    client.request(Call::SetLink { nic: "lan".into(), up: false });
    assert_eq!(link(&mut client), Some(false));
    // After a reset the NIC has the same tap, and its link is still down.
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|n| *n == Notice::Reset);
    wait_for("the next machine", || {
        let metrics = client.request(Call::Metrics).result.unwrap();
        metrics["nics"]["lan"].is_object().then_some(())
    });
    assert_eq!(link(&mut client), Some(false));
    client.request(unplug("lan", true));
    client.wait_notice(|n| *n == Notice::Unplugged { id: "lan".into() });
    assert_eq!(taps(), before, "the tap is closed");
    let unknown = client.request(Call::SetLink { nic: "lan".into(), up: true }).error.unwrap();
    assert_eq!(unknown.code, ErrorCode::NotFound);
}
