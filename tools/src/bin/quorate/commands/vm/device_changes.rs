//! Keeps the identity of the disks and NICs that `vm set` redefines, and describes what a change of devices loses.

use std::collections::BTreeSet;

use hostd_api::spec::VmSpecBody;
use statemachine::command::VmSpecChange;
use statemachine::state::{BlockSize, Discard, Disk, DiskBus, DiskFormat, FirstBoot, Nic, NicModel, OnError, VmSpec};
use statemachine::storage::DISK_PREFIX;

use crate::output::serialized_name;

/// Adds the MAC addresses, serial numbers and slots that `change` omits for devices that keep their IDs, because guests
/// identify devices by them. `stored_paths` are the paths of the disks in `change`, in the form that `before` has.
/// Returns the definition after the change.
pub(crate) fn preserve_device_identity(
    old_spec: &VmSpec,
    change: &mut VmSpecBody,
    stored_paths: Vec<String>,
) -> VmSpec {
    let mut new_spec = VmSpecChange::from(change.clone()).applied_to(old_spec);
    let last_slot = new_spec.machine.slot_count();
    let cloud_init_slot = new_spec.first_boot.as_ref().map(|_| FirstBoot::SLOT);
    let used_slots: BTreeSet<u8> = new_spec.assigned_slots().chain(cloud_init_slot).collect();
    let if_free = |slot: Option<u8>| slot.filter(|slot| *slot <= last_slot && !used_slots.contains(slot));

    for ((body, disk), path) in change.disks.iter_mut().flatten().zip(&mut new_spec.disks).zip(stored_paths) {
        disk.path = path;
        let Some(old) = old_spec.disks.iter().find(|old| old.id == disk.id) else { continue };
        disk.slot = disk.slot.or(if_free(old.slot));
        // The serial number identifies the data, so another image does not inherit it.
        if disk.serial.is_none() && disk.path == old.path {
            disk.serial.clone_from(&old.serial);
        }
        (body.slot, body.serial) = (disk.slot, disk.serial.clone());
    }
    if let Some(nics) = &mut change.nics {
        let used_macs: Vec<_> = nics.iter().filter_map(|nic| nic.mac).collect();
        for nic in nics.iter_mut() {
            let Some(old) = old_spec.nics.iter().find(|old| old.id == nic.id) else { continue };
            nic.slot = nic.slot.or(if_free(old.slot));
            nic.mac = nic.mac.or(old.mac.filter(|mac| !used_macs.contains(mac)));
            // An omission must not remove the filter of a running guest.
            if nic.security_groups.is_empty() && nic.is_on_network() {
                nic.security_groups.clone_from(&old.security_groups);
            }
        }
        new_spec.nics.clone_from(nics);
    }
    new_spec
}

/// Describes the options that are reset or removed with their device, and a changed boot order.
pub(crate) fn dropped_option_notes(vm: &str, old_spec: &VmSpec, new_spec: &VmSpec, is_dry_run: bool) -> Vec<String> {
    let mut notes = Vec::new();
    let mut compare = |device: String, mut old: Vec<String>, new: Option<Vec<String>>| {
        old.retain(|option| new.iter().flatten().all(|other| option_name(other) != option_name(option)));
        // A hot plug assigns a slot to every device, so a slot alone is rarely the user's choice.
        if old.iter().all(|option| new.is_none() && option_name(option) == "slot") {
            return;
        }
        let options = old.join(",");
        notes.push(match (new, is_dry_run) {
            (Some(_), false) => format!("{device} of VM {vm} no longer has {options}"),
            (Some(_), true) => format!("{device} of VM {vm} would no longer have {options}"),
            (None, _) => {
                let verb = if is_dry_run { "has" } else { "had" };
                format!("{device} of VM {vm} {verb} {options}; specify these options if you add it again")
            }
        });
    };
    for old in &old_spec.disks {
        let same_id = new_spec.disks.iter().find(|new| new.id == old.id);
        let new = same_id.or_else(|| new_spec.disks.iter().find(|new| new.path == old.path));
        let mut options = disk_options(old);
        if new.is_some_and(|new| new.path != old.path) {
            // These options describe the previous image.
            options.retain(|option| !["format", "backing", "shareable"].contains(&option_name(option)));
        }
        compare(format!("disk {}", old.id), options, new.map(disk_options));
    }
    for old in &old_spec.nics {
        let new = new_spec.nics.iter().find(|new| new.id == old.id);
        compare(format!("NIC {}", old.id), nic_options(old), new.map(nic_options));
    }
    if new_spec.machine.has_firmware() && new_spec.boot_order != old_spec.boot_order {
        let boot_order = match new_spec.boot_order.is_empty() {
            true => "the default, in which every device can boot".to_owned(),
            false => new_spec.boot_order.join(", "),
        };
        let verb = if is_dry_run { "would be" } else { "is now" };
        notes.push(format!("the boot order of VM {vm} {verb} {boot_order}"));
    }
    notes
}

fn option_name(option: &str) -> &str {
    option.split_once('=').map_or(option, |(key, _)| key)
}

/// The options that differ from their defaults, in the syntax of `--disk`.
fn disk_options(disk: &Disk) -> Vec<String> {
    // A managed disk determines its own format and whether it is shareable.
    let is_file = !disk.path.starts_with(DISK_PREFIX);
    let limit = disk.rate_limit.unwrap_or_default();
    let options = [
        disk.read_only.then(|| "ro".to_owned()),
        (is_file && disk.shareable).then(|| "shareable".to_owned()),
        (is_file && disk.format != DiskFormat::default()).then(|| format!("format={}", serialized_name(&disk.format))),
        (disk.bus != DiskBus::default()).then(|| format!("bus={}", serialized_name(&disk.bus))),
        (disk.on_error != OnError::default()).then(|| format!("on-error={}", serialized_name(&disk.on_error))),
        (disk.discard != Discard::default()).then(|| format!("discard={}", serialized_name(&disk.discard))),
        (disk.block_size != BlockSize::default()).then(|| format!("block-size={}", serialized_name(&disk.block_size))),
        limit.iops.map(|iops| format!("iops={iops}")),
        limit.bytes_per_second.map(|bytes| format!("mib-per-second={}", bytes as f64 / f64::from(1_u32 << 20))),
        // Only the API can set the burst limits, so they have its field names.
        limit.burst_iops.map(|iops| format!("burst_iops={iops}")),
        limit.burst_bytes.map(|bytes| format!("burst_bytes={bytes}")),
        disk.serial.as_ref().map(|serial| format!("serial={serial}")),
        disk.slot.map(|slot| format!("slot={slot}")),
    ];
    let backing = disk.backing.iter().map(|image| format!("backing={}:{}", image.path, serialized_name(&image.format)));
    options.into_iter().flatten().chain(backing).collect()
}

/// The options that differ from their defaults, in the syntax of `--nic`.
fn nic_options(nic: &Nic) -> Vec<String> {
    let options = [
        nic.ip.map(|ip| format!("ip={ip}")),
        (!nic.profile.is_empty()).then(|| format!("profile={}", nic.profile)),
        nic.link_down.then(|| "link=down".to_owned()),
        nic.mac.map(|mac| format!("mac={mac}")),
        (nic.model != NicModel::default()).then(|| format!("model={}", nic.model.as_str())),
        nic.slot.map(|slot| format!("slot={slot}")),
    ];
    options.into_iter().flatten().chain(nic.policy().options()).collect()
}
