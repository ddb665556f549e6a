//! The boot order. oVirt orders kinds of devices and marks one disk as bootable, whereas Quorate orders devices.

use serde_json::json;
use statemachine::state::{Annotations, Disk};

use super::Vm;
use crate::Result;
use crate::call::Call;
use crate::input::Input;

/// The requested kinds, separated by commas. It applies while it yields the VM's boot order.
pub(super) const BOOT_KINDS_KEY: &str = "ovirt/boot";
const DEVICE_KINDS: [&str; 3] = ["hd", "cdrom", "network"];

/// Followed by a disk's id in the VM. The value is `true` or `false`.
pub(super) const BOOTABLE_PREFIX: &str = "ovirt/bootable/";

pub(in crate::resources) fn bootable_key(device: &str) -> String {
    format!("{BOOTABLE_PREFIX}{device}")
}

pub(in crate::resources) fn bootable_disk(vm: &Vm) -> Option<&Disk> {
    find_bootable_disk(&vm.spec.disks, &vm.spec.boot_order, &vm.annotations)
}

pub(in crate::resources) fn find_bootable_disk<'a>(
    disks: &'a [Disk],
    order: &[String],
    annotations: &Annotations,
) -> Option<&'a Disk> {
    let flag = |disk: &Disk| annotations.get(&bootable_key(&disk.id)).map(String::as_str);
    let first_in_order = order.iter().find_map(|id| disks.iter().find(|disk| disk.id == *id)).or(disks.first());
    disks.iter().find(|disk| flag(disk) == Some("true")).or(first_in_order.filter(|disk| flag(disk).is_none()))
}

pub(super) fn read_kinds(input: &Input, path: &str) -> Result<Option<Vec<&'static str>>> {
    let mut kinds = Vec::new();
    for path in input.element_paths(&format!("{path}/devices/device")) {
        kinds.extend(input.choice(&path, &DEVICE_KINDS.map(|kind| (kind, kind)))?.filter(|kind| !kinds.contains(kind)));
    }
    Ok((!kinds.is_empty()).then_some(kinds))
}

fn device_ids_of_kind(vm: &Vm, kind: &str) -> Vec<String> {
    match kind {
        "cdrom" => vm.spec.cdrom_drives().map(|(id, _)| id).collect(),
        "network" => vm.spec.nics.iter().map(|nic| nic.id.clone()).collect(),
        // All disks, because the boot loader may not see one that is not listed.
        _ => {
            let mut ids: Vec<_> = vm.spec.disks.iter().map(|disk| disk.id.clone()).collect();
            ids.sort_by_key(|id| bootable_disk(vm).is_none_or(|disk| disk.id != *id));
            ids
        }
    }
}

pub(super) fn boot_order_for(vm: &Vm, kinds: &[&str]) -> Vec<String> {
    kinds.iter().flat_map(|kind| device_ids_of_kind(vm, kind)).collect()
}

fn requested_kinds(vm: &Vm) -> Option<Vec<&str>> {
    let kinds: Vec<_> = vm.annotation(BOOT_KINDS_KEY)?.split(',').filter(|kind| DEVICE_KINDS.contains(kind)).collect();
    (boot_order_for(vm, &kinds) == vm.spec.boot_order).then_some(kinds)
}

pub(super) fn effective_kinds(vm: &Vm) -> Vec<&str> {
    requested_kinds(vm).unwrap_or_else(|| {
        let position = |kind: &&str| vm.spec.boot_order.iter().position(|id| device_ids_of_kind(vm, kind).contains(id));
        let mut kinds: Vec<_> = DEVICE_KINDS.into_iter().filter(|kind| position(kind).is_some()).collect();
        kinds.sort_by_key(position);
        if kinds.is_empty() { vec!["hd", "cdrom"] } else { kinds }
    })
}

/// Updates the boot order after the devices of `before` have changed. An order that was set in Quorate stays, unless
/// another disk has become bootable.
pub(super) async fn sync_boot_order(call: &Call, previous_vm: &Vm) -> Result {
    let vm = Vm::load(call, &previous_vm.id.to_string()).await?;
    let (bootable, former_bootable) =
        (bootable_disk(&vm).map(|it| &it.id), bootable_disk(previous_vm).map(|it| &it.id));
    let is_default_boot_disk = vm.spec.boot_order.is_empty() && bootable == vm.spec.disks.first().map(|it| &it.id);
    let needs_update = requested_kinds(previous_vm).is_some()
        || bootable.is_some() && bootable != former_bootable && !is_default_boot_disk;
    let new_order =
        Some(boot_order_for(&vm, &effective_kinds(previous_vm))).filter(|it| needs_update && *it != vm.spec.boot_order);
    call.patch(&vm.path(), json!({"spec": {"boot_order": new_order.filter(|_| vm.spec.machine.has_firmware())}})).await
}
