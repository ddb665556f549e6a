//! Tests the O_DIRECT alignment probe on a real XFS, which accepts any alignment for a read from a hole.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use vmm_control::{BackingImage, DiskFormat};

use super::disk::{self, OpenDisk};
use super::tests::{DISK_BYTES, OK, config, guest_in, pattern};
use super::{BlockConfig, BlockSize, DiskFiles};

/// XFS on a loop device, mounted in the namespace of a child process. The kernel removes the mount and the loop device
/// when that process exits, which it also does if the test is killed.
struct Xfs {
    holder: Child,
    _dir: tempfile::TempDir,
}

impl Xfs {
    fn new(sector_bytes: u32) -> Self {
        // 300 MiB is the least that mkfs.xfs accepts. Detaching a mounted loop device takes effect at the unmount.
        const SCRIPT: &str = r#"
            truncate -s 300M image
            device=$(losetup --find --show --sector-size "$0" image)
            mkdir mount
            mkfs.xfs -q -K "$device" && mount "$device" mount && mounted=yes
            losetup --detach "$device"
            cd mount
            echo "$mounted"
            read -r end"#;
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", SCRIPT, &sector_bytes.to_string()]).current_dir(dir.path());
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut mounted = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut mounted).unwrap();
        let xfs = Self { holder, _dir: dir };
        assert_eq!(mounted, "yes\n", "cannot mount XFS on a loop device");
        xfs
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/cwd/{name}", self.holder.id()).into()
    }

    /// Creates a raw disk that is a hole, except for a block at `data_at`.
    fn sparse_file(&self, name: &str, data_offset: Option<u64>) -> PathBuf {
        let file = File::create(self.path(name)).unwrap();
        file.set_len(DISK_BYTES).unwrap();
        data_offset.into_iter().for_each(|offset| file.write_all_at(&pattern(4096, 7), offset).unwrap());
        file.sync_all().unwrap();
        self.path(name)
    }
}

impl Drop for Xfs {
    fn drop(&mut self) {
        // Closes the child's stdin first, which ends it.
        let _ = self.holder.wait();
    }
}

#[test]
fn sparse_raw_disks_work_on_4_kib_sectors() {
    let xfs = Xfs::new(4096);
    for (name, data_offset) in [("blank", None), ("hole-first", Some(1 << 16)), ("data-first", Some(0))] {
        let path = xfs.sparse_file(name, data_offset);
        let native_config = BlockConfig { block_size: BlockSize::Device, ..config(&path) };
        let probed = disk::inspect(&native_config, &DiskFiles::by_path()).unwrap();
        let opened = OpenDisk::open(&native_config, &DiskFiles::by_path()).unwrap();

        let mut guest = guest_in(tempfile::tempdir().unwrap(), config(&path));
        guest.driver.start();
        assert_eq!(guest.write_disk(9, &pattern(512, 1)), OK, "{name}: the status of a 512-byte write");
        assert_eq!(guest.read_disk(9, 512), (OK, pattern(512, 1)), "{name}");
        assert_eq!(std::fs::read(&path).unwrap()[9 * 512..10 * 512], pattern(512, 1), "{name}");
        assert_eq!(
            (probed.block_bytes, opened.info.block_bytes, opened.direct_alignment),
            (4096, 4096, Some(4096)),
            "{name}"
        );
    }
}

#[test]
fn a_sparse_raw_backing_file_is_readable_on_4_kib_sectors() {
    let xfs = Xfs::new(4096);
    let (base, overlay) = (xfs.sparse_file("base", Some(1 << 16)), xfs.path("overlay"));
    let mut create = Command::new("qemu-img");
    create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).args([&base, &overlay]);
    assert!(create.status().unwrap().success());
    let backing = vec![BackingImage { path: base, format: DiskFormat::Raw }];
    let config = BlockConfig { format: DiskFormat::Qcow2, backing, ..config(&overlay) };
    let mut guest = guest_in(tempfile::tempdir().unwrap(), config);
    guest.driver.start();
    let (status, data) = guest.read_disk(129, 512);
    assert_eq!(status, OK, "the status of a 512-byte read");
    assert_eq!(data, pattern(4096, 7)[512..1024]);
}

/// Since Linux 6.14, XFS reports its block size as the write alignment of a reflinked file.
#[test]
fn sparse_and_reflinked_disks_keep_o_direct_on_512_byte_sectors() {
    let xfs = Xfs::new(512);
    let (original, clone) = (xfs.sparse_file("original", Some(1 << 16)), xfs.path("clone"));
    assert!(Command::new("cp").arg("--reflink=always").args([&original, &clone]).status().unwrap().success());
    for path in [xfs.sparse_file("blank", None), clone] {
        let opened = OpenDisk::open(&config(&path), &DiskFiles::by_path()).unwrap();
        assert_eq!((opened.info.block_bytes, opened.direct_alignment), (512, Some(512)), "{}", path.display());
    }
}
