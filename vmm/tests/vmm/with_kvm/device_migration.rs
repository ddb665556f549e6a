//! End-to-end tests that device state survives migration: hot plug, pending unplugs, link state, the watchdog, panics,
//! the generation ID and the balloon. They run on any KVM.

use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;
use vmm_control::balloon::BalloonCounters;
use vmm_control::slots::LAST_SLOT;
use vmm_control::{Call, DeviceState, DiskConfig, ErrorCode, Notice, PanicKind};

use crate::support::migration::{assert_rejected, load, run, save, source, target};
use crate::support::tap::tap;
use crate::support::{TestClient, TestVm, plug_guest, wait_for};

const MIB: u64 = 1 << 20;

/// A disk image that source and destination share.
fn image(vm: &TestVm, content: &str) -> PathBuf {
    let path = vm.path("data");
    std::fs::write(&path, format!("{content:<4096}")).unwrap();
    path
}

fn plug(client: &mut TestClient, path: &Path) {
    let config = DiskConfig { id: "data".into(), path: path.to_owned(), read_only: true, ..DiskConfig::default() };
    let reply = client.request(Call::PlugDisk { config: Box::new(config) });
    assert!(reply.error.is_none(), "{reply:?}");
    client.wait_notice(|notice| matches!(notice, Notice::Plugged { id, slot: 1, .. } if id == "data"));
}

fn unplug(force: bool) -> Call {
    Call::Unplug { id: "data".into(), force }
}

fn with_disk(vm: &mut TestVm, path: &Path, slot: u8) {
    vm.set("disks", json!([{"id": "data", "path": path, "read_only": true, "slot": slot}]));
}

#[test]
fn hotplugged_disk_migrates_and_needs_the_same_slot() {
    let mut first = source("m");
    let disk = image(&first, "");
    first.start();
    first.wait_console("xyz");
    plug(&mut first.client(), &disk);
    let saved = save(&first);
    let expected = "device in slot 1 is a read-only disk of 4096 bytes with the serial \"\", here it is none";
    assert_rejected(&mut target("m"), &saved, expected);
    let mut wrong_slot = target("m");
    with_disk(&mut wrong_slot, &disk, 2);
    assert_rejected(&mut wrong_slot, &saved, expected);
    let mut watched = target("m");
    with_disk(&mut watched, &disk, 1);
    assert_rejected(watched.set("watchdog", json!({})), &saved, "watchdog is false, here it is true");

    let mut second = target("m");
    with_disk(&mut second, &disk, 1);
    second.start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    let devices = client.status().devices;
    assert_eq!((devices.len(), devices[0].slot, devices[0].state), (1, 1, DeviceState::Present));
    // The disk can be unplugged like one that was present at boot.
    client.request(unplug(true));
    client.wait_notice(|notice| *notice == Notice::Unplugged { id: "data".into() });
    let saved = save(&second);
    let mut with_stale_disk = target("m");
    with_disk(&mut with_stale_disk, &disk, 1);
    assert_rejected(&mut with_stale_disk, &saved, "device in slot 1 is none, here it is a read-only disk");
    let mut third = target("m");
    third.start();
    load(&third, &saved);
    run(&third, 43);
    wait_for("the guest to resume", || (third.console().len() > 30).then_some(()));
    assert!(!third.console().contains('!'));
}

#[test]
fn pending_unplug_completes_on_the_destination() {
    let mut first = source("plug");
    std::fs::write(first.path("kernel"), plug_guest::elf()).unwrap();
    let disk = image(&first, "sector-1");
    first.start();
    first.wait_console("up\n");
    let mut client = first.client();
    plug(&mut client, &disk);
    first.wait_console("sector-1\n");
    // Pause, so that the guest cannot respond on the source.
    client.request(Call::Pause);
    client.request(unplug(false));
    let saved = save(&first);
    assert_eq!(client.status().devices[0].state, DeviceState::Unplugging);
    assert!(!first.console().contains("gone"));

    let mut second = target("plug");
    std::fs::write(second.path("kernel"), plug_guest::elf()).unwrap();
    with_disk(&mut second, &disk, 1);
    second.start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    client.wait_notice(|notice| *notice == Notice::Unplugged { id: "data".into() });
    second.wait_console("gone");
    assert!(client.status().devices.is_empty());
    // The released disk is not part of the next saved state.
    let saved = save(&second);
    let mut third = target("plug");
    std::fs::write(third.path("kernel"), plug_guest::elf()).unwrap();
    third.start();
    load(&third, &saved);
    let mut client = run(&third, 43);
    std::fs::write(&disk, format!("{:<4096}", "sector-3")).unwrap();
    plug(&mut client, &disk);
    third.wait_console("sector-3");
}

#[test]
fn active_disk_works_after_migration() {
    let mut first = source("plug");
    std::fs::write(first.path("kernel"), plug_guest::elf()).unwrap();
    let disk = image(&first, "sector-1");
    first.start();
    first.wait_console("up\n");
    plug(&mut first.client(), &disk);
    first.wait_console("sector-1\n");
    let saved = save(&first);
    let mut second = target("plug");
    std::fs::write(second.path("kernel"), plug_guest::elf()).unwrap();
    with_disk(&mut second, &disk, 1);
    second.start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    client.request(unplug(false));
    client.wait_notice(|notice| *notice == Notice::Unplugged { id: "data".into() });
    second.wait_console("gone");
}

#[test]
fn nic_link_state_survives_migration_with_tun() {
    let mut first = source("m");
    first.start();
    first.wait_console("xyz");
    let mut client = first.client();
    let nic = json!({"id": "lan", "mac": "52:54:00:00:00:01"});
    let config = serde_json::from_value(nic.clone()).unwrap();
    client.request_with_fd(Call::PlugNic { config: Box::new(config) }, tap().as_fd());
    client.wait_notice(|notice| matches!(notice, Notice::Plugged { id, .. } if id == "lan"));
    client.request(Call::SetLink { nic: "lan".into(), up: false });
    let saved = save(&first);
    assert_rejected(&mut target("m"), &saved, &format!("device in slot {LAST_SLOT} is a NIC 52:54:00:00:00:01"));

    let target_tap = tap();
    let mut second = target("m");
    second.set("nics", json!([nic])).add_args(&["--tap-fd", &format!("lan={}", target_tap.as_raw_fd())]).start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    assert_eq!(client.status().devices[0].link_up, Some(false));
    client.request(Call::SetLink { nic: "lan".into(), up: true });
    assert_eq!(client.status().devices[0].link_up, Some(true));
}

/// The status of the second VMM could be that of its configuration alone, so a third one shows the device's own state.
#[test]
fn a_link_that_is_configured_down_stays_down_after_a_restore_with_tun() {
    let with_nic = |mut vm: TestVm, link_down: bool| {
        let (tap, nic) = (tap(), json!({"id": "lan", "mac": "52:54:00:00:00:01", "link_down": link_down}));
        vm.set("nics", json!([nic])).add_args(&["--tap-fd", &format!("lan={}", tap.as_raw_fd())]).start();
        vm
    };
    let first = with_nic(source("m"), false);
    first.wait_console("xyz");
    let second = with_nic(target("m"), true);
    load(&second, &save(&first));
    run(&second, 42);
    let third = with_nic(target("m"), false);
    load(&third, &save(&second));
    assert_eq!(run(&third, 43).status().devices[0].link_up, Some(false));
}

#[test]
fn watchdog_pauses_and_resumes_with_a_saved_guest() {
    let watched = |vm: &mut TestVm| {
        vm.set("watchdog", json!({"action": "none"})).start();
    };
    let mut first = source("watchdog");
    watched(&mut first);
    first.wait_console("up\n.");
    let saved = save(&first);
    let mut client = first.client();
    assert_eq!(client.status().watchdog_expired, 0, "this machine is too slow for the test: two seconds have passed");
    let mut second = target("watchdog");
    watched(&mut second);
    load(&second, &saved);
    // Wait longer than the watchdog timeout; it is stopped on both sides.
    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        assert_eq!((client.status().watchdog_expired, second.client().status().watchdog_expired), (0, 0));
        std::thread::sleep(Duration::from_millis(50));
    }
    run(&second, 42).wait_notice(|notice| *notice == Notice::WatchdogExpired);
    assert_eq!(client.status().watchdog_expired, 0);
    client.request(Call::Resume);
    client.wait_notice(|notice| *notice == Notice::WatchdogExpired);
}

#[test]
fn panic_state_migrates_without_a_new_notice() {
    let mut first = source("panic");
    first.start();
    first.wait_console("up\n...");
    let saved = save(&first);
    let mut second = target("panic");
    // The panic action is not applied again.
    second.set("on_panic", json!("power_off")).start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    second.wait_console("...");
    let status = client.status();
    assert_eq!((status.panic, status.panics), (Some(PanicKind::Panicked), 0));
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|notice| *notice == Notice::GuestPanicked { kind: PanicKind::Panicked });
}

/// A generation ID whose first byte in memory is this letter; a GUID's first field is little-endian.
fn generation(letter: u8) -> serde_json::Value {
    json!(format!("000000{letter:02x}-0000-4000-8000-000000000001"))
}

#[test]
fn generation_change_is_signaled_on_revert_but_not_on_migration() {
    let mut first = source("generation");
    first.set("generation", generation(b'A')).start();
    first.wait_console("up\nA...");
    let saved = save(&first);
    let letters = |vm: &TestVm| vm.console().replace(['.', '\n', 'u', 'p'], "");

    let mut migrated = target("generation");
    migrated.set("generation", generation(b'A')).start();
    load(&migrated, &saved);
    run(&migrated, 42);
    let mut reverted = target("generation");
    reverted.set("generation", generation(b'B')).start();
    load(&reverted, &saved);
    let mut client = run(&reverted, 43);
    reverted.wait_console("B...");
    migrated.wait_console("...............");
    assert_eq!((letters(&migrated), letters(&reverted)), (String::new(), "B".to_owned()));

    // The guest keeps the new ID: the next migration sends no notification, and it boots with the ID after a reset.
    let saved = save(&reverted);
    let mut next = target("generation");
    next.set("generation", generation(b'B')).start();
    load(&next, &saved);
    run(&next, 44);
    next.wait_console("...............");
    assert_eq!(letters(&next), "");
    client.request(Call::Resume);
    client.request(Call::Reset { id: 1 });
    reverted.wait_console("up\nB");
}

#[test]
fn balloon_target_survives_migration() {
    let target_bytes = |client: &mut TestClient| {
        let metrics = client.request(Call::Metrics).result.unwrap();
        serde_json::from_value(metrics["balloon"].clone()).ok().map(|balloon: BalloonCounters| balloon.target_bytes)
    };
    let mut first = source("m");
    first.set("memory_bytes", json!(128 * MIB)).start();
    first.wait_console("xyz");
    let mut client = first.client();
    assert!(client.request(Call::BalloonSet { bytes: 80 * MIB }).error.is_none());
    let saved = save(&first);
    assert_eq!(client.request(Call::BalloonSet { bytes: 90 * MIB }).error.unwrap().code, ErrorCode::InvalidState);
    let mut second = target("m");
    second.set("memory_bytes", json!(128 * MIB)).start();
    assert_eq!(
        second.client().request(Call::BalloonSet { bytes: 90 * MIB }).error.unwrap().code,
        ErrorCode::InvalidState
    );
    load(&second, &saved);
    let mut client = run(&second, 42);
    assert_eq!(target_bytes(&mut client), Some(80 * MIB));
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|notice| *notice == Notice::Reset);
    let after = wait_for("the next machine", || target_bytes(&mut client));
    assert_eq!(after, 80 * MIB, "the target persists across a reset");
}

#[test]
fn hotplug_is_rejected_while_saved_or_incoming() {
    let mut first = source("m");
    let disk = image(&first, "");
    first.start();
    first.wait_console("xyz");
    let saved = save(&first);
    let mut second = target("m");
    second.start();
    for vm in [&first, &second] {
        let mut client = vm.client();
        let config = DiskConfig { id: "data".into(), path: disk.clone(), read_only: true, ..DiskConfig::default() };
        let error = client.request(Call::PlugDisk { config: Box::new(config) }).error.unwrap();
        assert_eq!(error.code, ErrorCode::InvalidState, "{error}");
        assert_eq!(client.request(unplug(false)).error.unwrap().code, ErrorCode::InvalidState);
    }
    load(&second, &saved);
    plug(&mut run(&second, 42), &disk);
    let mut client = first.client();
    client.request(Call::Resume);
    plug(&mut client, &disk);
}
