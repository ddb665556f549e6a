//! Finds what stores a file or device. A block-level clone has the inodes, the marker and the UUIDs of its original, and
//! differs only in this (ADR 96). Blocks on storage.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use common::program::{self, SYSTEM_PATH};
use consensus::machine::Hardware;
use rustix::fs::fstatfs;
use vmm_control::lock::is_on_shared_file_system;

use super::identity::{DRBD_MAJOR, device_id, has_network_transport, sysfs_of};
use super::peer::is_on_network_storage;

const BTRFS_SUPER_MAGIC: u32 = 0x9123_683e;
const ZFS_SUPER_MAGIC: u32 = 0x2fc1_2fc1;
const OVERLAYFS_SUPER_MAGIC: u32 = 0x794c_7630;

/// Btrfs, ZFS and overlayfs, whose files have a device number that names no disk.
const POOLED_FILE_SYSTEMS: [u32; 3] = [BTRFS_SUPER_MAGIC, ZFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC];
/// QEMU numbers the ATA disks of every VM from this serial number.
const QEMU_DEFAULT_SERIAL: &str = "QM0000";
const DRBDSETUP_TIMEOUT: Duration = Duration::from_secs(5);

type Ids = BTreeSet<String>;

/// Empty for storage that hosts reach over a network, whose server presents a clone only by configuration.
pub(super) fn backing_disk_ids(path: &Path) -> io::Result<Ids> {
    let metadata = path.metadata()?;
    // A secondary DRBD device cannot be opened.
    if metadata.file_type().is_block_device() {
        return Ok(local_disks(&sysfs_of(metadata.rdev()), machine_ids));
    }
    let file = File::open(path)?;
    Ok(if is_on_shared_file_system(&file) {
        Ids::new()
    } else if POOLED_FILE_SYSTEMS.contains(&(fstatfs(&file)?.f_type as u32)) {
        machine_ids()
    } else {
        local_disks(&sysfs_of(metadata.dev()), machine_ids)
    })
}

/// Unlike `/etc/machine-id`, these are not copied with a disk.
fn machine_ids() -> Ids {
    let Hardware { board_uuid, mac_addresses } = Hardware::detect(Path::new("/sys"));
    board_uuid.map_or(mac_addresses, |board_uuid| [board_uuid].into())
}

/// The disks below the device in the directory `sysfs`. The machine stands in for a disk without an ID.
fn local_disks(sysfs: &Path, fallback_ids: fn() -> Ids) -> Ids {
    let read = |name: &str| fs::read_to_string(sysfs.join(name)).ok();
    if sysfs.join("partition").exists() {
        return local_disks(&sysfs.join(".."), fallback_ids);
    }
    if let Some(minor) = read("dev").as_deref().and_then(|number| number.strip_prefix(&format!("{DRBD_MAJOR}:"))) {
        let endpoints = drbd_endpoints(&drbd_configuration().unwrap_or_default(), minor.trim());
        // An empty list would match every host, so a resource whose peers are unknown counts as local.
        return if endpoints.is_empty() { fallback_ids() } else { endpoints };
    }
    if let Some(file) = read("loop/backing_file") {
        return loop_disks(Path::new(file.trim_end()), &device_id(sysfs).unwrap_or_default());
    }
    let lower_devices: Vec<_> = fs::read_dir(sysfs.join("slaves")).into_iter().flatten().flatten().collect();
    if !lower_devices.is_empty() {
        return lower_devices.iter().flat_map(|device| local_disks(&device.path(), fallback_ids)).collect();
    }
    if !sysfs.exists() || has_network_transport(sysfs) {
        return Ids::new();
    }
    device_id(sysfs).filter(|id| !id.contains(QEMU_DEFAULT_SERIAL)).map_or_else(fallback_ids, |id| [id].into())
}

/// The ID of a loop device distinguishes a copy of its file, and the disks below that file a clone of them.
fn loop_disks(file: &Path, id: &str) -> Ids {
    if is_on_network_storage(file) {
        return Ids::new();
    }
    let backing_ids = backing_disk_ids(file).unwrap_or_default();
    if backing_ids.is_empty() {
        [id.to_owned()].into()
    } else {
        backing_ids.iter().map(|disk| format!("{id} on {disk}")).collect()
    }
}

/// The output has the shared secrets of the resources, so it must not be logged.
fn drbd_configuration() -> Option<String> {
    let started = Instant::now();
    let check_time = |_: &[u8]| if started.elapsed() < DRBDSETUP_TIMEOUT { Ok(()) } else { Err(()) };
    let output = program::run(Command::new("drbdsetup").arg("show").env("PATH", SYSTEM_PATH), check_time).ok()?;
    String::from_utf8(output.stdout).ok()
}

/// The addresses and ports of the resource that has the device `minor`, from the output of `drbdsetup show`.
fn drbd_endpoints(configuration: &str, minor: &str) -> Ids {
    let (words, minor) = (configuration.split_whitespace().collect::<Vec<_>>(), format!("{minor};"));
    let mut resources = words.split(|word| *word == "resource");
    let resource = resources.find(|words| words.array_windows().any(|pair| *pair == ["minor", &minor]));
    let pairs = resource.into_iter().flat_map(|words| words.array_windows());
    pairs.filter(|[family, _]| ["ipv4", "ipv6"].contains(family)).map(|[_, address]| (*address).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_backed_by_its_local_disks() {
        let dir = tempfile::tempdir().unwrap();
        let script = "mkdir -p sda/sda2 vdb host3/session1/sdc volume/slaves volume/dm san/slaves
            echo naa.5001 >sda/wwid; echo 2 >sda/sda2/partition; echo LVM-cloned >volume/dm/uuid
            echo naa.6001 >host3/session1/sdc/wwid; ln -s ../../host3/session1/sdc san/slaves
            ln -s ../../sda/sda2 ../../vdb volume/slaves
            mkdir -p map/dm map/slaves; echo mpath-35001 >map/dm/uuid; ln -s ../../sda map/slaves
            mkdir unknown-drbd; echo 147:1048575 >unknown-drbd/dev
            mkdir -p fabric/device/nvme0; echo tcp >fabric/device/nvme0/transport; echo eui.7 >fabric/wwid";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&dir).status().unwrap().success());
        let disks = |name| Vec::from_iter(local_disks(&dir.path().join(name), || ["machine".to_owned()].into()));
        assert_eq!(disks("volume"), ["machine", "naa.5001"]);
        assert_eq!(disks("sda/sda2"), ["naa.5001"]);
        assert!(disks("san").is_empty() && disks("fabric").is_empty() && disks("tmpfs").is_empty());
        assert_eq!(disks("unknown-drbd"), ["machine"]);
        assert_eq!(disks("map"), ["naa.5001"], "multipathd has claimed a local disk");
    }

    #[test]
    fn a_drbd_device_has_the_endpoints_of_its_resource_in_versions_8_and_9() {
        let configuration = r#"
            resource r0 {
                _remote_host { address ipv4 192.0.2.2:7789; }
                _this_host { address ipv4 192.0.2.1:7789; volume 0 { device minor 10; } }
            }
            resource "r1" {
                _this_host { node-id 0; volume 0 { device minor 1; } }
                connection { path { _this_host ipv6 [2001:db8::1]:7790; _remote_host ipv6 [2001:db8::3]:7790; } }
            }"#;
        let endpoints = |minor| Vec::from_iter(drbd_endpoints(configuration, minor));
        assert_eq!(endpoints("10"), ["192.0.2.1:7789;", "192.0.2.2:7789;"]);
        assert_eq!(endpoints("1"), ["[2001:db8::1]:7790;", "[2001:db8::3]:7790;"]);
        assert!(endpoints("0").is_empty());
    }
}
