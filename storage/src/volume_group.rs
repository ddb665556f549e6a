//! The few things that LVM does for a block domain: it tells everybody else that the LUNs are taken. Two logical volumes cover them, and neither is
//! ever active; the group has a system id that no host has, so LVM's own commands leave it alone.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use statemachine::storage::extents::EXTENT_BYTES;
use statemachine::storage::{BlockLayout, DomainId, GIB, size_in_words};

use crate::direct::Direct;
use crate::error::refused;
use crate::program::Program;
use crate::system::System;
use crate::{Result, lun, lvm};

const LVM: Program = Program { name: "lvm", package: "lvm2" };
const CONFIG: &str = r#"devices{hints="none" scan_lvs=0} backup{backup=0 archive=0} local{system_id="quorate"}
global{system_id_source="lvmlocal" use_lvmlockd=0 activation=0}"#;
/// The logical volume of the records, and that of everything else.
pub const RECORDS: &str = "qmeta";
pub const DATA: &str = "qdata";
/// Whatever lies on a disk has something this near to its start.
const EMPTY_BYTES: usize = 4 << 20;

fn names(devices: &[PathBuf]) -> Vec<String> {
    devices.iter().map(|device| device.display().to_string()).collect()
}

/// It sees these devices and no others.
pub(crate) fn run(devices: &[PathBuf], words: &[&str], more: &[String]) -> Result {
    let seen = ["--devices", &names(devices).join(","), "--config", CONFIG];
    LVM.finish(LVM.command().env("LVM_SUPPRESS_FD_WARNINGS", "1").args(words).args(more).args(seen)).map(drop)
}

fn check_empty(path: &Path) -> Result {
    let (device, name) = (Direct::open(path, false)?, path.display());
    if device.bytes()? < GIB {
        return refused(format!("{name} has {}, and a LUN needs 1 GiB at least", size_in_words(device.bytes()?)));
    }
    let advice = format!("if nobody needs that, `dd if=/dev/zero of={name} bs=1M count=4 conv=fsync` destroys it");
    if lvm::label(path)?.is_some() {
        return refused(format!(
            "{name} belongs to a volume group; a storage domain is taken over by `quorate storage import`; {advice}"
        ));
    }
    if File::options().read(true).custom_flags(OFlags::EXCL.bits() as i32).open(path).is_err() {
        return refused(format!("{name} is in use on this host; `lsblk {name}` says by what"));
    }
    match device.read(0, EMPTY_BYTES)?.iter().all(|byte| *byte == 0) {
        true => Ok(()),
        false => refused(format!("{name} holds something (`wipefs {name}` may say what); {advice}")),
    }
}

pub fn create(id: DomainId, devices: &[PathBuf]) -> Result<BlockLayout> {
    devices.iter().try_for_each(|device| check_empty(device))?;
    let name = format!("quorate-{id}");
    run(devices, &["vgcreate", "--physicalextentsize", "128m", "--setautoactivation", "n", &name], &names(devices))?;
    cover(devices)
}

/// Makes our two logical volumes of what is free in the group.
pub(crate) fn cover(devices: &[PathBuf]) -> Result<BlockLayout> {
    let create = |group: &str, name: &str, size: &[&str]| {
        run(
            devices,
            &[&["lvcreate", "--activate", "n", "--zero", "n", "--wipesignatures", "n", "--name", name, group], size]
                .concat(),
            &[],
        )
    };
    let before = lvm::read(devices)?;
    if !before.volumes.contains_key(RECORDS) {
        create(&before.name, RECORDS, &["--extents", "2", "--contiguous", "y"])?;
    }
    let group = lvm::read(devices)?;
    let taken: u64 = group.volumes.values().flat_map(|volume| &volume.extents).map(|run| u64::from(run.count)).sum();
    match (taken < group.luns.iter().map(|lun| u64::from(lun.extents)).sum(), group.volumes.contains_key(DATA)) {
        (true, false) => create(&group.name, DATA, &["--extents", "100%FREE"])?,
        (true, true) => run(devices, &["lvextend", "--extents", "+100%FREE", &format!("{}/{DATA}", group.name)], &[])?,
        (false, _) => {}
    }
    Ok(layout(&group))
}

pub(crate) fn layout(group: &lvm::Group) -> BlockLayout {
    let reserved = group.volumes.get(RECORDS).map(|volume| volume.extents.clone()).unwrap_or_default();
    BlockLayout { luns: group.luns.clone(), reserved }
}

/// `devices` are those of `before`, and new ones behind them.
pub fn extend(before: &BlockLayout, devices: &[PathBuf]) -> Result<BlockLayout> {
    let (old, new) = devices.split_at(before.luns.len().min(devices.len()));
    // Unless a try before this one came that far.
    if lvm::read(devices).is_err() {
        new.iter().try_for_each(|device| check_empty(device))?;
        run(devices, &["vgextend", &lvm::read(old)?.name], &names(new))?;
    }
    // An interrupted `grow` may have left the old LUNs larger than the log has them.
    let added = cover(devices)?.luns.into_iter().skip(old.len());
    Ok(BlockLayout { luns: before.luns.iter().cloned().chain(added).collect(), reserved: before.reserved.clone() })
}

/// Takes the space that LUNs have gained on the array, and returns the extents of each. Can be repeated.
pub fn grow(devices: &[PathBuf]) -> Result<Vec<u32>> {
    devices.iter().try_for_each(|device| lun::refresh_size(&System::host(), device))?;
    for (device, lun) in devices.iter().zip(lvm::read(devices)?.luns) {
        // pvresize would also shrink.
        if Direct::open(device, false)?.bytes()?.saturating_sub(lun.start) / EXTENT_BYTES > u64::from(lun.extents) {
            run(devices, &["pvresize"], &names(std::slice::from_ref(device)))?;
        }
    }
    Ok(cover(devices)?.luns.iter().map(|lun| lun.extents).collect())
}
