//! Identifies the file or device under a path, so that hosts can compare what they reach (ADR 96). Blocks on storage.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use common::atomic_file::directory_of;
use rustix::fs::{AtFlags, CWD, StatxFlags, major, minor, statx};
use serde::{Deserialize, Serialize};
use statemachine::state::{FileIdentity, FileInode, FileLocation, MarkedEntry};

const DIGEST_HEX_DIGITS: usize = 32;

/// Holds a random nonce that identifies its directory.
const MARKER: &str = ".quorate-directory-id";
const MARKER_BYTES_MAX: u64 = 64;
const SAMPLE_BYTES: u64 = 64 << 10;
pub(super) const DRBD_MAJOR: u32 = 147;
/// The directories in sysfs that are above a device of iSCSI, Fibre Channel, NVMe over Fabrics, Ceph, NBD or DRBD.
const NETWORK_TRANSPORTS: [&str; 6] = ["session", "rport-", "nvme-fabrics", "rbd", "nbd", "drbd"];

/// How the guest uses a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FileUse {
    Write,
    /// An equal copy will do, so the identity has a digest of at most `samples` blocks.
    Read {
        samples: u16,
    },
    /// Like `Write`, for a dry run: a directory without a marker gets none.
    WouldWrite,
}

/// `path` must be canonical.
pub(super) fn identify(path: &Path, file_use: FileUse) -> io::Result<FileIdentity> {
    let metadata = path.metadata()?;
    let location = match metadata.file_type().is_block_device() {
        true => locate_device(metadata.rdev())?,
        false => locate_file(path, file_use == FileUse::Write)?,
    };
    let content = match file_use {
        FileUse::Write | FileUse::WouldWrite => None,
        FileUse::Read { samples } => Some(content_digest(path, samples.into())?),
    };
    let backing = super::backing::backing_disk_ids(path)?.into_iter().take(FileIdentity::BACKING_MAX);
    Ok(FileIdentity { location, content, backing: backing.map(|id| digest(&[id.as_bytes()])).collect() })
}

fn digest(parts: &[&[u8]]) -> String {
    short_hex(blake3::hash(&parts.join(&0)))
}

fn short_hex(hash: blake3::Hash) -> String {
    hash.to_hex()[..DIGEST_HEX_DIGITS].to_owned()
}

fn inode_of(metadata: &Metadata) -> FileInode {
    let birth = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let birth_us = birth.and_then(|birth| u64::try_from(birth.as_micros()).ok()).filter(|birth| *birth > 0);
    FileInode { number: metadata.ino(), birth_us }
}

fn locate_file(path: &Path, creates_marker: bool) -> io::Result<FileLocation> {
    // Unlike `stat`, `open` revalidates what an NFS client has cached.
    let inode = inode_of(&File::open(path)?.metadata()?);
    // The directory proves nothing about a file that is mounted into it.
    let marker = if is_mount_point(path)? { None } else { read_marker(directory_of(path), creates_marker)? };
    let name = path.file_name().unwrap_or_default().as_bytes();
    let entry = marker.map(|(nonce, marker)| MarkedEntry { id: digest(&[&nonce, name]), marker });
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let export =
        export_of(&String::from_utf8_lossy(&mounts), mount_id_of(path)?).map(|source| digest(&[source.as_bytes()]));
    Ok(FileLocation::File { inode, entry, export })
}

fn mount_id_of(path: &Path) -> io::Result<u64> {
    Ok(statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?.stx_mnt_id)
}

pub(super) fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(mount_id_of(path)? != mount_id_of(directory_of(path))?)
}

/// `None` if there is no marker and this host cannot create one.
fn read_marker(directory: &Path, creates_marker: bool) -> io::Result<Option<(Vec<u8>, FileInode)>> {
    let path = directory.join(MARKER);
    let open = || File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&path);
    let mut file = open();
    if creates_marker && file.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        // A link publishes the complete nonce, and fails if another host was faster.
        if let Err(error) = ProbeFile::create(directory).and_then(|probe| fs::hard_link(&probe.path, &path)) {
            tracing::debug!("cannot create {}: {error}", path.display());
        }
        file = open();
    }
    let file = match file {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(None),
        file => file?,
    };
    let mut nonce = Vec::new();
    (&file).take(MARKER_BYTES_MAX).read_to_end(&mut nonce)?;
    Ok(Some((nonce, inode_of(&file.metadata()?))))
}

/// A new file with a random name and content. It is deleted when dropped.
pub(super) struct ProbeFile {
    pub path: PathBuf,
}

impl ProbeFile {
    pub(crate) fn create(directory: &Path) -> io::Result<ProbeFile> {
        let nonce = format!("{:032x}", rand::random::<u128>());
        let path = directory.join(format!(".quorate-probe-{nonce}"));
        let mut file = File::create_new(&path)?;
        let probe = ProbeFile { path };
        // Other hosts may read it as a squashed user. Not every file system has modes.
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        writeln!(file, "{nonce}").and_then(|()| file.sync_all()).map(|()| probe)
    }
}

impl Drop for ProbeFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The source of a mount, if that names a server which is the same for every host.
fn export_of(mountinfo: &str, mount_id: u64) -> Option<&str> {
    let line =
        mountinfo.lines().find(|line| line.split(' ').next().and_then(|id| id.parse().ok()) == Some(mount_id))?;
    let source = line.split_once(" - ")?.1.split(' ').nth(1)?;
    let is_remote = source.starts_with("//") || !source.starts_with('/') && source.contains([':', '@']);
    let is_loopback = ["localhost", "127.", "[::1]"].iter().any(|it| source.trim_start_matches('/').starts_with(it));
    (is_remote && !is_loopback).then_some(source)
}

fn locate_device(device: u64) -> io::Result<FileLocation> {
    let number = format!("{}:{}", major(device), minor(device));
    // DRBD has no ID in sysfs, and a resource has the same minor number on its nodes.
    let drbd = (major(device) == DRBD_MAJOR).then(|| format!("drbd {number}"));
    Ok(match drbd.or_else(|| device_id(&sysfs_of(device))) {
        Some(id) => FileLocation::Device { id: digest(&[id.as_bytes()]) },
        None => {
            let boot = fs::read("/proc/sys/kernel/random/boot_id")?;
            FileLocation::Device { id: digest(&[&boot, number.as_bytes()]) }
        }
    })
}

/// The ID that the storage gives a block device, from its directory in sysfs.
pub(super) fn device_id(sysfs: &Path) -> Option<String> {
    let read = |name: &str| {
        let bytes = fs::read(sysfs.join(name)).ok()?;
        Some(String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|text| !text.is_empty())
    };
    if let Some(partition) = read("partition") {
        return Some(format!("{} partition {partition}", device_id(&sysfs.join(".."))?));
    }
    if let Some(file) = read("loop/backing_file") {
        let FileLocation::File { inode, export, .. } = locate_file(Path::new(&file), false).ok()? else { return None };
        let file_system = export.or(inode.birth_us.map(|birth| birth.to_string()))?;
        return Some(format!("loop {file_system} {} {}", inode.number, read("loop/offset")?));
    }
    if let Some(cluster) = read("device/cluster_fsid") {
        return Some(format!("rbd {cluster} {} {}", read("device/pool_id")?, read("device/image_id")?));
    }
    let id = ["dm/uuid", "md/uuid", "wwid", "device/wwid", "serial"].into_iter().find_map(read)?;
    // One host may reach a LUN through a multipath map, and another through a single path.
    if let Some((partition, naa)) = id.strip_prefix("part").and_then(|kpartx| kpartx.split_once("-mpath-3")) {
        return Some(format!("naa.{naa} partition {partition}"));
    }
    Some(id.strip_prefix("mpath-3").map_or_else(|| id.clone(), |naa| format!("naa.{naa}")))
}

/// Whether other hosts can reach the block device under this path at all. A local disk or volume has an ID too.
pub(super) fn is_network_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| has_network_transport(&sysfs_of(it.rdev())))
}

pub(super) fn sysfs_of(device: u64) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)))
}

pub(super) fn has_network_transport(sysfs: &Path) -> bool {
    let Ok(sysfs) = sysfs.canonicalize() else { return false };
    let is_multipath = fs::read(sysfs.join("dm/uuid")).is_ok_and(|uuid| uuid.starts_with(b"mpath-"));
    let is_transport = |name: &OsStr| NETWORK_TRANSPORTS.iter().any(|it| name.as_bytes().starts_with(it.as_bytes()));
    let lower_devices: Vec<_> = fs::read_dir(sysfs.join("slaves")).into_iter().flatten().flatten().collect();
    // With NVMe's own multipathing, the disk is below its subsystem, which links to the controllers.
    let mut controllers = fs::read_dir(sysfs.join("device")).into_iter().flatten().flatten();
    is_multipath
        || controllers.any(|it| fs::read(it.path().join("transport")).is_ok_and(|kind| kind.trim_ascii() != b"pcie"))
        || sysfs.iter().any(is_transport)
        || !lower_devices.is_empty() && lower_devices.iter().all(|device| has_network_transport(&device.path()))
}

/// Covers the whole file if it has at most `samples` blocks, and else evenly spaced ones from the first to the last.
fn content_digest(path: &Path, samples: u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let bytes = file.seek(SeekFrom::End(0))?;
    let blocks = bytes.div_ceil(SAMPLE_BYTES);
    let (samples, mut hasher) = (samples.min(blocks), blake3::Hasher::new());
    hasher.update(&bytes.to_le_bytes());
    for sample in 0..samples {
        let offset = sample * (blocks - 1) / (samples - 1).max(1) * SAMPLE_BYTES;
        let mut block = vec![0; SAMPLE_BYTES.min(bytes - offset) as usize];
        file.read_exact_at(&mut block, offset)?;
        hasher.update(&block);
    }
    Ok(short_hex(hasher.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(dir: &Path, script: &str) {
        assert!(std::process::Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap().success());
    }

    #[test]
    fn a_copy_of_the_directory_with_its_marker_is_another_file() {
        let dir = tempfile::tempdir().unwrap();
        let locate = |path: &str| identify(&dir.path().join(path), FileUse::Write).unwrap();
        sh(dir.path(), "mkdir a; echo data >a/disk; echo data >a/other");
        let original = locate("a/disk");
        assert!(original.is_same_file(&locate("a/disk")) && !original.is_same_entry(&locate("a/other")));
        sh(dir.path(), &format!("cp -a a b; cmp a/{MARKER} b/{MARKER}; mv a/other a/disk"));
        assert!(!original.is_same_entry(&locate("b/disk")));
        assert!(original.is_same_entry(&locate("a/disk")) && !original.is_same_file(&locate("a/disk")));
        assert_eq!(fs::read_dir(dir.path().join("a")).unwrap().count(), 2, "only the marker is left behind");
    }

    #[test]
    fn a_digest_covers_a_small_file_and_both_ends_of_a_large_one() {
        let dir = tempfile::tempdir().unwrap();
        let (path, bytes) = (dir.path().join("iso"), 8 * SAMPLE_BYTES + 5);
        let digest_with_byte = |offset: Option<u64>, samples| {
            let file = File::create(&path).unwrap();
            file.set_len(bytes).unwrap();
            offset.inspect(|offset| file.write_all_at(b"x", *offset).unwrap());
            content_digest(&path, samples).unwrap()
        };
        for (offset, samples) in (0..9).map(|block| (block * SAMPLE_BYTES, 9)).chain([(0, 2), (bytes - 1, 2)]) {
            assert_ne!(digest_with_byte(Some(offset), samples), digest_with_byte(None, samples), "{offset}");
        }
    }

    #[test]
    fn a_device_is_identified_by_its_storage_and_not_by_its_name() {
        let dir = tempfile::tempdir().unwrap();
        sh(
            dir.path(),
            "mkdir -p sdb/device sdb/sdb1 dm-3/dm dm-4/dm vdb; echo naa.6001 >sdb/device/wwid; echo 1 >sdb/sdb1/partition
             echo mpath-36001 >dm-3/dm/uuid; echo part1-mpath-36001 >dm-4/dm/uuid; echo >vdb/serial",
        );
        let ids = ["sdb", "dm-3", "sdb/sdb1", "dm-4", "vdb"].map(|name| device_id(&dir.path().join(name)));
        let expected =
            [Some("naa.6001"), Some("naa.6001"), Some("naa.6001 partition 1"), Some("naa.6001 partition 1"), None];
        assert_eq!(ids.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn a_logical_volume_is_on_the_network_only_if_all_of_its_disks_are() {
        let dir = tempfile::tempdir().unwrap();
        sh(
            dir.path(),
            "mkdir -p ata1/sda host3/session1/sdb/sdb1 local/slaves san/slaves mixed/slaves map/dm
             ln -s ../../ata1/sda local/slaves; ln -s ../../host3/session1/sdb/sdb1 san/slaves
             ln -s ../../ata1/sda ../../map mixed/slaves; echo mpath-36001 >map/dm/uuid",
        );
        let devices = ["ata1/sda", "local", "mixed", "san", "map"];
        assert_eq!(devices.map(|it| has_network_transport(&dir.path().join(it))), [false, false, false, true, true]);
    }

    #[test]
    fn only_a_remote_server_is_an_export() {
        for (source, is_export) in [
            ("nas:/vms", true),
            ("//nas/vms", true),
            ("localhost:/vms", false),
            ("tmpfs", false),
            ("/dev/disk/by-path/pci-0000:00:1f.2", false),
        ] {
            let mountinfo = format!("4 1 0:9 / / rw - nfs other:/ rw\n41 4 0:7 / /srv rw shared:1 - nfs {source} rw");
            assert_eq!(export_of(&mountinfo, 41), is_export.then_some(source));
        }
    }
}
