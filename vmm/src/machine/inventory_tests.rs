//! Tests of the hot plug state machine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;
use proptest::prelude::*;
use serde_json::json;
use vmm_control::config::{MAX_DISKS, MAX_DISKS_AND_NICS, MAX_NICS};
use vmm_control::slots::{FIRST_SLOT, LAST_SLOT};
use vmm_control::{
    DeviceConfig, DeviceKind, DeviceState, DiskConfig, ErrorCode, MachineType, NicConfig, PciDeviceConfig, VmmConfig,
};

use super::inventory::*;

pub(super) fn config(disks: &[DiskConfig], nics: &[NicConfig]) -> VmmConfig {
    let config = json!({
        "vm": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d",
        "name": "web1",
        "epoch": 41,
        "machine": "q-direct-1",
        "vcpus": 1,
        "memory_bytes": 32u64 << 20,
        "kernel": "/vmlinuz",
        "identity": {"uuid": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d"},
        "release": "operator",
        "started_marker": "/started",
        "run_dir": "/run",
        "disks": disks,
        "nics": nics,
    });
    VmmConfig::parse(config.to_string().as_bytes()).unwrap()
}

pub(super) fn disk(id: &str, slot: Option<u8>) -> DiskConfig {
    DiskConfig { id: id.into(), path: format!("/{id}").into(), slot, ..DiskConfig::default() }
}

fn nic(id: &str, last: u8, slot: Option<u8>) -> NicConfig {
    NicConfig {
        id: id.into(),
        mac: MacAddr::new(2, 0, 0, 0, 0, last),
        mtu: 1500,
        slot,
        model: Default::default(),
        link_down: false,
    }
}

fn a_disk(id: &str) -> DeviceConfig {
    DeviceConfig::Disk(disk(id, None))
}

fn slots(inventory: &Inventory) -> Vec<(String, u8)> {
    inventory.status().into_iter().map(|device| (device.id, device.slot)).collect()
}

fn place(plug: Result<PlugAction, DeviceRejection>) -> SlotAssignment {
    match plug.unwrap() {
        PlugAction::Open(place) => place,
        PlugAction::AlreadyPlugged => panic!("expected a new device"),
    }
}

fn state(inventory: &Inventory, id: &str) -> Option<DeviceState> {
    inventory.status().into_iter().find(|device| device.id == id).map(|device| device.state)
}

#[test]
fn default_slots_are_stable() {
    let nics = [nic("lan", 1, None), nic("dmz", 2, None)];
    let inventory = Inventory::new(&config(&[disk("root", None), disk("data", None)], &nics)).unwrap();
    let (root, data, dmz, lan) = (1, 2, LAST_SLOT - 1, LAST_SLOT);
    let expected = [("root", root), ("data", data), ("dmz", dmz), ("lan", lan)];
    assert_eq!(slots(&inventory), expected.map(|(id, slot)| (id.to_owned(), slot)));
    let status = inventory.status();
    assert_eq!((status[0].address.as_str(), status[0].kind, status[0].link_up), ("02:00.0", DeviceKind::Disk, None));
    assert_eq!((status[3].kind, status[3].link_up), (DeviceKind::Nic, Some(true)));
}

fn with_host_devices(devices: &[(&str, u8, &str)]) -> VmmConfig {
    let device =
        |&(id, slot, path): &(&str, u8, &str)| PciDeviceConfig { id: id.into(), slot, sysfs_path: path.into() };
    VmmConfig {
        machine: MachineType::QBios3,
        kernel: Default::default(),
        firmware: serde_json::from_value(json!({"code": "/bios"})).unwrap(),
        pci_devices: devices.iter().map(device).collect(),
        ..config(&[disk("root", None), disk("data", Some(5))], &[])
    }
}

#[test]
fn the_slot_of_a_host_device_is_never_assigned() {
    let mut inventory = Inventory::new(&with_host_devices(&[("gpu", 1, "/a"), ("vf", 3, "/b")])).unwrap();
    assert_eq!(slots(&inventory), [("root".into(), 2), ("data".into(), 5)]);
    assert_eq!(place(inventory.plug(a_disk("new"))).slot, 4);
    let rejection = inventory.plug(DeviceConfig::Disk(disk("late", Some(3)))).unwrap_err();
    assert_eq!(rejection.to_string(), "slot 3 is used by vf");
}

#[test]
fn invalid_host_devices_are_rejected() {
    let gpu = ("gpu", 1, "/a");
    for (second, field) in [
        (("gpu", 2, "/b"), "id"),
        (("root", 2, "/b"), "id"),
        (("vf", 0, "/b"), "slot"),
        (("vf", 1, "/b"), "slot"),
        (("vf", 5, "/b"), "slot"),
        (("vf", 72, "/b"), "slot"),
        (("vf", 2, "b"), "sysfs_path"),
        (("vf", 2, "/link/a"), "sysfs_path"),
    ] {
        let error = with_host_devices(&[gpu, second]).check().unwrap_err().to_string();
        assert!(error.contains(&format!("pci_devices[1].{field}")), "{second:?}: {error}");
    }
    let valid = with_host_devices(&[gpu]);
    assert!(valid.check_incoming().unwrap_err().to_string().contains("pci_devices: not allowed"));
    let older = VmmConfig { machine: MachineType::QBios2, ..valid };
    assert!(older.check().unwrap_err().to_string().contains("requires machine type"));
}

#[test]
fn explicit_slots_take_precedence() {
    let disks = [disk("a", None), disk("b", Some(1)), disk("c", None), disk("d", Some(LAST_SLOT))];
    let inventory = Inventory::new(&config(&disks, &[nic("lan", 1, None)])).unwrap();
    let expected = [("b", 1), ("a", 2), ("c", 3), ("lan", LAST_SLOT - 1), ("d", LAST_SLOT)];
    assert_eq!(slots(&inventory), expected.map(|(id, slot)| (id.to_owned(), slot)));
}

#[test]
fn a_plug_takes_the_first_free_slot_and_is_known_when_repeated() {
    let mut inventory = Inventory::new(&config(&[disk("a", None), disk("b", Some(3))], &[])).unwrap();
    let new = place(inventory.plug(a_disk("c")));
    assert_eq!((new.slot, state(&inventory, "c")), (2, Some(DeviceState::Plugging)));
    assert_eq!(inventory.plug(a_disk("c")).unwrap(), PlugAction::AlreadyPlugged);
    assert!(inventory.mark_opened(new));
    assert_eq!(inventory.plug(a_disk("c")).unwrap(), PlugAction::AlreadyPlugged);
    assert_eq!(
        inventory.plug(DeviceConfig::Disk(disk("c", Some(2)))).unwrap(),
        PlugAction::AlreadyPlugged,
        "with the assigned slot"
    );
    assert_eq!(place(inventory.plug(a_disk("d"))).slot, 4);
    assert_eq!(place(inventory.plug(DeviceConfig::Nic(nic("lan", 1, None)))).slot, LAST_SLOT);
}

#[test]
fn invalid_plug_is_rejected_with_a_message() {
    let nics = [nic("lan", 1, None)];
    let mut inventory = Inventory::new(&config(&[disk("a", None)], &nics)).unwrap();
    let other_path = DiskConfig { path: "/other".into(), ..disk("a", None) };
    for (device, code, expected_text) in [
        (DeviceConfig::Disk(other_path), ErrorCode::InUse, "another device has the id a"),
        (DeviceConfig::Disk(disk("a", Some(9))), ErrorCode::InUse, "another device has the id a"),
        (a_disk("lan"), ErrorCode::InUse, "another device has the id lan"),
        (DeviceConfig::Disk(disk("b", Some(1))), ErrorCode::InUse, "slot 1 is used by a"),
        (DeviceConfig::Disk(disk("b", Some(0))), ErrorCode::BadRequest, "must be 1 to"),
        (DeviceConfig::Disk(disk("b", Some(LAST_SLOT + 1))), ErrorCode::BadRequest, "must be 1 to"),
        (a_disk(""), ErrorCode::BadRequest, "empty"),
        (DeviceConfig::Disk(DiskConfig { path: "x".into(), ..disk("b", None) }), ErrorCode::BadRequest, "absolute"),
        (DeviceConfig::Nic(nic("dmz", 1, None)), ErrorCode::BadRequest, "duplicate"),
    ] {
        let fault = inventory.plug(device.clone()).unwrap_err().fault();
        assert_eq!(fault.code, code, "{device:?}");
        assert!(fault.message.contains(expected_text), "{}", fault.message);
    }
    assert_eq!(inventory.status().len(), 2);
}

#[test]
fn concurrent_opens_are_limited() {
    let mut inventory = Inventory::new(&config(&[], &[])).unwrap();
    let first = place(inventory.plug(a_disk("d0")));
    for i in 1..MAX_CONCURRENT_PLUGS {
        place(inventory.plug(a_disk(&format!("d{i}"))));
    }
    assert!(matches!(inventory.plug(a_disk("more")), Err(DeviceRejection::Busy)));
    assert_eq!(inventory.plug(a_disk("d0")).unwrap(), PlugAction::AlreadyPlugged);
    assert!(inventory.mark_opened(first));
    place(inventory.plug(a_disk("more")));
}

#[test]
fn an_unplug_presses_the_button_once_in_six_seconds() {
    let mut inventory = Inventory::new(&config(&[disk("a", None)], &[])).unwrap();
    let start = Instant::now();
    let later = |seconds| start + Duration::from_secs(seconds);
    assert_eq!(inventory.unplug("a", false, start).unwrap(), UnplugAction::RequestRemoval(1));
    assert_eq!(state(&inventory, "a"), Some(DeviceState::Unplugging));
    assert_eq!(
        inventory.unplug("a", false, later(5)).unwrap(),
        UnplugAction::Wait,
        "a second press would cancel the first"
    );
    assert_eq!(inventory.unplug("a", false, later(6)).unwrap(), UnplugAction::RequestRemoval(1));
    assert_eq!(inventory.unplug("a", true, later(6)).unwrap(), UnplugAction::ForceRemoval(1));
    assert!(matches!(inventory.plug(a_disk("a")), Err(DeviceRejection::Unplugging { .. })));
    assert_eq!(inventory.cancel_unplug(1), Some("a".to_owned()));
    assert_eq!((inventory.cancel_unplug(1), state(&inventory, "a")), (None, Some(DeviceState::Present)));
    assert_eq!(
        inventory.unplug("a", false, later(7)).unwrap(),
        UnplugAction::RequestRemoval(1),
        "a new request presses again"
    );
}

#[test]
fn unplug_during_open_cancels_the_plug() {
    let mut inventory = Inventory::new(&config(&[], &[])).unwrap();
    let place = place(inventory.plug(a_disk("a")));
    for force in [false, true] {
        assert_eq!(inventory.unplug("a", force, Instant::now()).unwrap(), UnplugAction::Wait);
    }
    assert_eq!(state(&inventory, "a"), Some(DeviceState::Unplugging));
    assert!(matches!(inventory.plug(a_disk("a")), Err(DeviceRejection::Unplugging { .. })));
    assert!(!inventory.mark_opened(place) && inventory.present().is_empty());
    assert_eq!(inventory.remove(place), Some("a".to_owned()));
    assert!(matches!(inventory.unplug("a", false, Instant::now()), Err(DeviceRejection::NotFound { .. })));
}

#[test]
fn stale_ticket_does_not_affect_a_reused_slot() {
    let mut inventory = Inventory::new(&config(&[], &[])).unwrap();
    let first = place(inventory.plug(a_disk("a")));
    inventory.remove(first);
    let second = place(inventory.plug(a_disk("b")));
    assert_eq!(first.slot, second.slot);
    assert_eq!(inventory.remove(first), None);
    assert!(!inventory.mark_opened(first) && inventory.mark_opened(second));
}

#[test]
fn reset_completes_pending_unplugs() {
    let mut inventory = Inventory::new(&config(&[disk("a", None), disk("b", None)], &[])).unwrap();
    inventory.unplug("a", false, Instant::now()).unwrap();
    let opening = place(inventory.plug(a_disk("c")));
    let gone: Vec<_> = inventory.remove_unplugging().into_iter().map(|(_, id)| id).collect();
    assert_eq!(gone, ["a"]);
    let built: Vec<_> = inventory.present().into_iter().map(|(place, device)| (place.slot, device)).collect();
    assert_eq!(built, [(2, a_disk("b"))], "keeps its slot, and excludes the device being opened");
    assert!(inventory.mark_opened(opening));
}

#[test]
fn disk_and_nic_with_same_id_are_distinguished_where_possible() {
    let mut inventory = Inventory::new(&config(&[disk("x", None)], &[nic("x", 1, None)])).unwrap();
    assert!(matches!(inventory.unplug("x", false, Instant::now()), Err(DeviceRejection::Ambiguous { .. })));
    assert_eq!(inventory.set_link("x", false).unwrap(), LAST_SLOT);
    assert!(!inventory.link_is_up(LAST_SLOT) && inventory.link_is_up(1));
    let mut inventory = Inventory::new(&config(&[disk("x", None)], &[])).unwrap();
    assert!(matches!(inventory.set_link("x", false), Err(DeviceRejection::NotANic { .. })));
    assert!(matches!(inventory.set_link("y", false), Err(DeviceRejection::NotFound { .. })));
}

#[derive(Debug, Clone)]
enum InventoryAction {
    PlugDisk(u8, Option<u8>),
    PlugNic(u8, Option<u8>),
    Unplug(u8, bool),
    Opened(usize),
    Gone(usize),
    Kept(u8),
    Reset,
}

fn steps() -> impl Strategy<Value = Vec<InventoryAction>> {
    let slot = prop::option::weighted(0.3, any::<u8>().prop_map(|slot| slot % (LAST_SLOT + 3)));
    let id = 0u8..40;
    let step = prop_oneof![
        4 => (id.clone(), slot.clone()).prop_map(|(id, slot)| InventoryAction::PlugDisk(id, slot)),
        2 => (id.clone(), slot).prop_map(|(id, slot)| InventoryAction::PlugNic(id, slot)),
        2 => (id, any::<bool>()).prop_map(|(id, force)| InventoryAction::Unplug(id, force)),
        4 => (0usize..64).prop_map(InventoryAction::Opened),
        2 => (0usize..64).prop_map(InventoryAction::Gone),
        1 => any::<u8>().prop_map(InventoryAction::Kept),
        1 => Just(InventoryAction::Reset),
    ];
    prop::collection::vec(step, 0..120)
}

proptest! {
    /// After any sequence of operations, slots and ids are unique, slots are in range, the device limits hold, and no
    /// device changes its slot.
    #[test]
    fn inventory_invariants_always_hold(steps in steps()) {
        let mut inventory = Inventory::new(&config(&[disk("boot", None)], &[])).unwrap();
        let mut places: Vec<SlotAssignment> = Vec::new();
        for step in steps {
            let before = inventory.status();
            match step {
                InventoryAction::PlugDisk(id, slot) => {
                    if let Ok(PlugAction::Open(place)) = inventory.plug(DeviceConfig::Disk(disk(&format!("d{id}"), slot))) {
                        prop_assert!(slot.is_none_or(|slot| slot == place.slot));
                        places.push(place);
                    }
                }
                InventoryAction::PlugNic(id, slot) => {
                    if let Ok(PlugAction::Open(place)) = inventory.plug(DeviceConfig::Nic(nic(&format!("n{id}"), id, slot))) {
                        places.push(place);
                    }
                }
                InventoryAction::Unplug(id, force) => drop(inventory.unplug(&format!("d{id}"), force, Instant::now())),
                InventoryAction::Opened(at) => if let Some(place) = places.get(at) {
                    inventory.mark_opened(*place);
                },
                InventoryAction::Gone(at) => if let Some(place) = places.get(at) {
                    inventory.remove(*place);
                },
                InventoryAction::Kept(slot) => drop(inventory.cancel_unplug(slot)),
                InventoryAction::Reset => drop(inventory.remove_unplugging()),
            }
            let after = inventory.status();
            let slots: BTreeSet<u8> = after.iter().map(|device| device.slot).collect();
            let ids: BTreeSet<&str> = after.iter().map(|device| device.id.as_str()).collect();
            prop_assert_eq!((slots.len(), ids.len()), (after.len(), after.len()));
            prop_assert!(slots.iter().all(|slot| (FIRST_SLOT..=LAST_SLOT).contains(slot)));
            let disks = after.iter().filter(|device| device.kind == DeviceKind::Disk).count();
            prop_assert!(disks <= MAX_DISKS && after.len() - disks <= MAX_NICS && after.len() <= MAX_DISKS_AND_NICS);
            for device in &after {
                let moved = before.iter().any(|old| old.id == device.id && old.slot != device.slot);
                prop_assert!(!moved);
            }
        }
    }
}

#[test]
fn plug_and_forced_unplug_block_a_save() {
    let mut inventory = Inventory::new(&config(&[disk("root", None), disk("old", None)], &[])).unwrap();
    let now = Instant::now();
    inventory.check_no_plug_in_progress().unwrap();
    inventory.unplug("old", false, now).unwrap();
    inventory.check_no_plug_in_progress().unwrap();
    let opening = place(inventory.plug(a_disk("data")));
    let fault = inventory.check_no_plug_in_progress().unwrap_err().fault();
    assert_eq!((fault.code, fault.message.contains("data is being plugged")), (ErrorCode::InvalidState, true));
    // A canceled hot plug does not block a save; the opening thread learns of the cancellation.
    inventory.unplug("data", false, now).unwrap();
    inventory.check_no_plug_in_progress().unwrap();
    assert!(!inventory.mark_opened(opening));
    inventory.remove(opening);
    let opening = place(inventory.plug(a_disk("data")));
    assert!(inventory.mark_opened(opening));
    inventory.check_no_plug_in_progress().unwrap();
    inventory.unplug("old", true, now).unwrap();
    let fault = inventory.check_no_plug_in_progress().unwrap_err().fault();
    assert_eq!(
        (fault.code, fault.message.contains("old is being forcibly unplugged")),
        (ErrorCode::InvalidState, true)
    );
    inventory.remove_unplugging();
    inventory.check_no_plug_in_progress().unwrap();
}

#[test]
fn lease_class_config_without_deadline_is_accepted() {
    let mut leased = config(&[disk("root", None)], &[]);
    leased.release = vmm_control::ReleaseClass::Lease;
    let mut inventory = Inventory::new(&leased).unwrap();
    place(inventory.plug(a_disk("data")));
}
