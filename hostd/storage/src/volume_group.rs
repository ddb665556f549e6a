//! Creates and extends the LVM volume group of a block domain. LVM only marks the LUNs as in use for other tools. Two
//! logical volumes cover them, and neither is ever active. The group's system ID matches no host, so LVM commands
//! ignore it.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::fs::OFlags;
use statemachine::storage::extents::EXTENT_BYTES;
use statemachine::storage::{BlockLayout, DomainId, GIB, format_size};

use crate::direct::DirectFile;
use crate::error::reject;
use crate::program::Program;
use crate::system::{System, read_attribute};
use crate::{PathContext, Result, lun, lvm};

const MACHINE_HASH_CHARS: usize = 9;
const HOST_PREFIX_CHARS: usize = PV_ID_PREFIX.len() + MACHINE_HASH_CHARS;

const LVM: Program = Program { name: "lvm", package: distro::Package::Lvm };
/// Killing LVM leaves its changes incomplete, so the timeout allows for a slow array.
const LVM_TIMEOUT: Duration = Duration::from_secs(600);
/// Without `multipath_wwids_file=""`, LVM ignores a path of a registered WWID even if that has no map. Without
/// `types`, it ignores RBD devices.
const LVM_CONFIG: &str = r#"devices{hints="none" scan_lvs=0 multipath_wwids_file="" types=["rbd",16]}
backup{backup=0 archive=0} local{system_id="quorate"}
global{system_id_source="lvmlocal" use_lvmlockd=0 activation=0}"#;
/// The logical volumes for the domain metadata and for all data.
pub const METADATA_VOLUME: &str = "qmeta";
pub const DATA_VOLUME: &str = "qdata";
/// The start of the id of each physical volume that Quorate creates.
pub(crate) const PV_ID_PREFIX: &str = "Quorate";
/// Any disk format has a signature within this many bytes of the start.
const EMPTY_CHECK_BYTES: usize = 4 << 20;

/// LVM knows only names below /dev, and the symlink of an RBD image is elsewhere.
fn device_names(devices: &[PathBuf]) -> Vec<String> {
    let node = |device: &PathBuf| match device.starts_with("/dev") {
        true => device.clone(),
        false => std::fs::read_link(device).unwrap_or_else(|_| device.clone()),
    };
    devices.iter().map(|device| node(device).display().to_string()).collect()
}

/// Runs an LVM command that sees only `devices`.
pub(crate) fn run(devices: &[PathBuf], arguments: &[&str], operands: &[String]) -> Result {
    let device_options = ["--devices", &device_names(devices).join(","), "--config", LVM_CONFIG];
    let mut command = LVM.command();
    LVM.execute_with_timeout(
        command.env("LVM_SUPPRESS_FD_WARNINGS", "1").args(arguments).args(operands).args(device_options),
        LVM_TIMEOUT,
    )
    .map(drop)
}

static CLAIMED_DEVICES: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Locks devices against other requests on this host, so that none mistakes a running change for an interrupted one.
struct DeviceLock(BTreeSet<PathBuf>);

impl DeviceLock {
    fn acquire(devices: &[PathBuf]) -> Result<DeviceLock> {
        let nodes =
            devices.iter().map(|device| device.canonicalize().io_context("find", device)).collect::<Result<_>>()?;
        let mut changing = CLAIMED_DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(busy) = changing.intersection(&nodes).next() {
            return reject(format!("an earlier request is still changing {}; try again later", busy.display()));
        }
        changing.extend(nodes.iter().cloned());
        Ok(DeviceLock(nodes))
    }
}

impl Drop for DeviceLock {
    fn drop(&mut self) {
        CLAIMED_DEVICES.lock().unwrap_or_else(PoisonError::into_inner).retain(|node| !self.0.contains(node));
    }
}

/// The start of the id of each physical volume that this host creates. A label without metadata may also belong to
/// oVirt's domains or to another host's running request, so a host reuses only its own.
fn host_pv_id_prefix() -> String {
    let machine_id = read_attribute(Path::new("/etc/machine-id"));
    format!(
        "{PV_ID_PREFIX}{}",
        &blake3::hash(format!("quorate pv {machine_id}").as_bytes()).to_hex()[..MACHINE_HASH_CHARS]
    )
}

/// Makes physical volumes of empty devices, and of those that an interrupted request of this host left unused.
fn initialize(devices: &[PathBuf]) -> Result {
    let has_labels: Vec<bool> = devices.iter().map(|device| check_empty(device)).collect::<Result<_>>()?;
    for (device, has_label) in devices.iter().zip(has_labels) {
        if has_label {
            DirectFile::open(device, true)?.write(0, &vec![0; EMPTY_CHECK_BYTES])?;
        }
        let (id, device) = (
            host_pv_id_prefix() + &uuid::Uuid::new_v4().simple().to_string()[HOST_PREFIX_CHARS..],
            std::slice::from_ref(device),
        );
        run(device, &["pvcreate", "--norestorefile", "--uuid", &id], &device_names(device))?;
    }
    Ok(())
}

/// Returns whether the device has an unused label of this host, which counts as empty.
fn check_empty(path: &Path) -> Result<bool> {
    let (device, name) = (DirectFile::open(path, false)?, path.display());
    if device.size_bytes()? < GIB {
        return reject(format!("{name} has {}, but a LUN needs at least 1 GiB", format_size(device.size_bytes()?)));
    }
    let advice =
        format!("if the data is not needed, destroy it with `dd if=/dev/zero of={name} bs=1M count=4 conv=fsync`");
    let label = lvm::read_label(path)?;
    match &label {
        Some(label) if !lvm::is_unused(path, label)? => {
            return reject(format!(
                "{name} belongs to a volume group; to import a storage domain, use `quorate storage import`; {advice}"
            ));
        }
        Some(label) if !label.id.starts_with(&host_pv_id_prefix()) => {
            return reject(format!(
                "{name} is an LVM physical volume; if an interrupted `quorate storage create` or `extend` left it, \
                 repeat that command on the same host; {advice}"
            ));
        }
        _ => {}
    }
    if File::options().read(true).custom_flags(OFlags::EXCL.bits() as i32).open(path).is_err() {
        return reject(format!("{name} is in use on this host; see `lsblk {name}`"));
    }
    match label.is_some() || device.read(0, EMPTY_CHECK_BYTES)?.iter().all(|byte| *byte == 0) {
        true => Ok(label.is_some()),
        false => reject(format!("{name} is not empty (`wipefs {name}` may identify the data); {advice}")),
    }
}

pub fn create(id: DomainId, devices: &[PathBuf]) -> Result<BlockLayout> {
    let _claim = DeviceLock::acquire(devices)?;
    initialize(devices)?;
    let name = format!("quorate-{id}");
    run(
        devices,
        &["vgcreate", "--physicalextentsize", "128m", "--setautoactivation", "n", &name],
        &device_names(devices),
    )?;
    allocate_free_extents(devices)
}

/// Allocates the group's free extents to the two logical volumes.
pub(crate) fn allocate_free_extents(devices: &[PathBuf]) -> Result<BlockLayout> {
    let create = |group: &str, name: &str, size: &[&str]| {
        run(
            devices,
            &[&["lvcreate", "--activate", "n", "--zero", "n", "--wipesignatures", "n", "--name", name, group], size]
                .concat(),
            &[],
        )
    };
    let initial_group = lvm::read(devices)?;
    if !initial_group.volumes.contains_key(METADATA_VOLUME) {
        create(&initial_group.name, METADATA_VOLUME, &["--extents", "2", "--contiguous", "y"])?;
    }
    let group = lvm::read(devices)?;
    let allocated_extents: u64 =
        group.volumes.values().flat_map(|volume| &volume.extents).map(|run| u64::from(run.count)).sum();
    match (
        allocated_extents < group.luns.iter().map(|lun| u64::from(lun.extents)).sum(),
        group.volumes.contains_key(DATA_VOLUME),
    ) {
        (true, false) => create(&group.name, DATA_VOLUME, &["--extents", "100%FREE"])?,
        (true, true) => {
            run(devices, &["lvextend", "--extents", "+100%FREE", &format!("{}/{DATA_VOLUME}", group.name)], &[])?
        }
        (false, _) => {}
    }
    Ok(layout(&group))
}

pub(crate) fn layout(group: &lvm::VolumeGroup) -> BlockLayout {
    let reserved = group.volumes.get(METADATA_VOLUME).map(|volume| volume.extents.clone()).unwrap_or_default();
    BlockLayout { luns: group.luns.clone(), reserved }
}

/// Adds LUNs to the group. `devices` are those of `before`, followed by the new ones.
pub fn extend(old_layout: &BlockLayout, devices: &[PathBuf]) -> Result<BlockLayout> {
    let (old_devices, new_devices) = devices.split_at(old_layout.luns.len().min(devices.len()));
    let _claim = DeviceLock::acquire(devices)?;
    let (name, devices_to_add) = non_members(old_devices, new_devices)?;
    if !devices_to_add.is_empty() {
        initialize(&devices_to_add)?;
        run(devices, &["vgextend", &name], &device_names(&devices_to_add))?;
    }
    // An interrupted `grow` may have left the old LUNs larger than the log has them.
    let added_luns = allocate_free_extents(devices)?.luns.into_iter().skip(old_devices.len());
    Ok(BlockLayout {
        luns: old_layout.luns.iter().cloned().chain(added_luns).collect(),
        reserved: old_layout.reserved.clone(),
    })
}

/// The name of the group of `old`, and those of `new` that are not in it. An interrupted `extend` may have added LUNs
/// that the log lacks; LVM changes nothing without them, so they must be among `new`.
fn non_members(old_devices: &[PathBuf], new_devices: &[PathBuf]) -> Result<(String, Vec<PathBuf>)> {
    let ((name, mut unmatched_ids), mut non_member_devices) = (lvm::read_members(old_devices)?, Vec::new());
    for device in old_devices.iter().chain(new_devices) {
        let id = lvm::read_label(device)?.map(|label| label.id);
        match unmatched_ids.iter().position(|member| Some(member) == id.as_ref()) {
            Some(index) => drop(unmatched_ids.remove(index)),
            None => non_member_devices.push(device.clone()),
        }
    }
    match unmatched_ids.first() {
        Some(id) => reject(format!(
            "an interrupted `quorate storage extend` has added a LUN to the domain's volume group (physical volume \
             {id}); repeat that command with the same LUNs"
        )),
        None => Ok((name, non_member_devices)),
    }
}

/// Adds the space that LUNs have gained on the array, and returns the extent count of each. Idempotent.
pub fn grow(devices: &[PathBuf]) -> Result<Vec<u32>> {
    let _claim = DeviceLock::acquire(devices)?;
    non_members(devices, &[])?;
    devices.iter().try_for_each(|device| lun::refresh_size(&System::host(), device))?;
    for (device, lun) in devices.iter().zip(lvm::read(devices)?.luns) {
        // pvresize would also shrink.
        if DirectFile::open(device, false)?.size_bytes()?.saturating_sub(lun.start) / EXTENT_BYTES
            > u64::from(lun.extents)
        {
            run(devices, &["pvresize"], &device_names(std::slice::from_ref(device)))?;
        }
    }
    Ok(allocate_free_extents(devices)?.luns.iter().map(|lun| lun.extents).collect())
}
