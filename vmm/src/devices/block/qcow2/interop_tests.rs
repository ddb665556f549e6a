//! Tests with images that `qemu-img` creates and, after our writes, verifies.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use vmm_control::DiskFormat;

use super::chain::{self, CheckedChain, Layer};
use super::driver::IoEngine;
use super::{Image, ImageError};

const MIB: u64 = 1 << 20;
/// The file size that one cluster of a refcount table counts, with 512-byte clusters and 64-bit refcounts.
pub(super) const FIRST_TABLE_SPAN: usize = 2 << 20;

pub(super) fn refcount_table_clusters(image: &[u8]) -> u32 {
    u32::from_be_bytes(image[56..60].try_into().unwrap())
}

/// A directory for images.
pub(super) struct Images {
    dir: TempDir,
}

impl Images {
    pub(super) fn new() -> Self {
        Command::new("qemu-img").arg("--version").output().expect("qemu-img, of Debian's qemu-utils: `make setup`");
        // Not on tmpfs, because the tests depend on O_DIRECT and holes.
        Self { dir: tempfile::tempdir_in("/var/tmp").unwrap() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn qemu_img(&self, args: &[&str]) -> String {
        let output = Command::new("qemu-img").args(args).current_dir(self.dir.path()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "qemu-img {args:?}: {text}");
        text
    }

    pub(super) fn raw(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Asserts that the image has no errors or leaks and contains `expected`.
    pub(super) fn assert_consistent(&self, name: &str, expected: &[u8]) {
        let report = self.qemu_img(&["check", "-f", "qcow2", name]);
        assert!(report.contains("No errors were found"), "{report}");
        self.raw("expected.raw", expected);
        self.qemu_img(&["compare", "-f", "raw", "-F", "qcow2", "expected.raw", name]);
    }

    pub(super) fn open(&self, chain: &[(&str, DiskFormat)]) -> Result<Image, ImageError> {
        self.open_with(chain, None, IoEngine::Inline)
    }

    /// `align` enables O_DIRECT with this alignment.
    pub(super) fn open_with(
        &self,
        chain: &[(&str, DiskFormat)],
        align: Option<usize>,
        engine: IoEngine,
    ) -> Result<Image, ImageError> {
        let flags = if align.is_some() { libc::O_DIRECT } else { 0 };
        let layers = chain.iter().enumerate().map(|(at, (name, format))| {
            let path = self.path(name);
            let file = File::options().read(true).write(at == 0).custom_flags(flags).open(&path).unwrap();
            Layer::new(path, *format, file, align)
        });
        Image::new(CheckedChain::new(layers.collect(), false)?, engine)
    }

    /// Internal snapshots fill the file almost to [`FIRST_TABLE_SPAN`], and make every write allocate.
    pub(super) fn create_with_nearly_full_refcount_table(&self, name: &str, bytes: usize) {
        self.qemu_img(&["create", "-f", "qcow2", "-o", "cluster_size=512,refcount_bits=64", name, &bytes.to_string()]);
        for snapshot in ["1", "2", "3"] {
            let write = format!("write -P {snapshot} 0 640k");
            let output = Command::new("qemu-io").args(["-t", "unsafe", "-c", &write]).arg(self.path(name)).output();
            assert!(output.unwrap().status.success());
            self.qemu_img(&["snapshot", "-c", snapshot, name]);
        }
        assert_eq!(refcount_table_clusters(&fs::read(self.path(name)).unwrap()), 1);
    }
}

/// Pseudo-random bytes.
pub(super) fn noise(len: u64, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    (0..len / 8).flat_map(|_| next().to_le_bytes()).collect()
}

/// Applies writes of various sizes and offsets to the image and to the model.
fn write_mixed(image: &Image, model: &mut [u8], seed: u64) {
    for (i, (offset, len)) in [
        (0, 512),
        (512, 4096),
        (65536 - 512, 1024),
        (200_000 / 512 * 512, 131_072),
        (3 << 20, 512),
        (5 * MIB, MIB + 512),
    ]
    .into_iter()
    .enumerate()
    {
        let bytes = noise(len, seed + i as u64);
        image.write(offset, &bytes).unwrap();
        model[offset as usize..][..len as usize].copy_from_slice(&bytes);
    }
    let last = model.len() - 512;
    image.write(last as u64, &[0x77; 512]).unwrap();
    model[last..].fill(0x77);
    for (offset, len, unmap) in [(131_072u64, 65_536u64, false), (5 * MIB + 512, 262_144, true), (7 * MIB, 4096, false)]
    {
        if unmap {
            image.unmap_to_zeros(offset, len).unwrap();
        } else {
            image.write_zeros(offset, len).unwrap();
        }
        model[offset as usize..][..len as usize].fill(0);
    }
    image.flush().unwrap();
}

fn assert_content(image: &Image, expected: &[u8]) {
    let mut bytes = vec![0; expected.len()];
    image.read(0, &mut bytes).unwrap();
    assert!(bytes == expected, "the image differs from the expected content");
}

#[test]
fn images_of_every_geometry_stay_sound() {
    let images = Images::new();
    for options in [
        "cluster_size=512",
        "cluster_size=4k,refcount_bits=1",
        "cluster_size=64k",
        "cluster_size=64k,refcount_bits=64",
        "cluster_size=2M",
        "cluster_size=64k,preallocation=metadata",
        "cluster_size=64k,preallocation=full",
    ] {
        images.qemu_img(&["create", "-f", "qcow2", "-o", options, "disk.qcow2", "8M"]);
        let mut model = vec![0; 8 << 20];
        // Also on storage with large blocks, where small data clusters share a block with tables.
        let hosts = [(Some(4096), IoEngine::Threads), (Some(4096), IoEngine::Uring), (None, IoEngine::Inline)];
        for (round, (align, engine)) in (0..).zip(hosts) {
            let image = images.open_with(&[("disk.qcow2", DiskFormat::Qcow2)], align, engine).unwrap();
            assert_eq!(image.bytes(), 8 * MIB);
            assert_content(&image, &model);
            write_mixed(&image, &mut model, round * 100);
            assert_content(&image, &model);
            drop(image);
            images.assert_consistent("disk.qcow2", &model);
        }
        fs::remove_file(images.path("disk.qcow2")).unwrap();
    }
}

#[test]
fn a_version_2_image_supports_writes_but_not_discard() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "-o", "compat=0.10", "disk.qcow2", "8M"]);
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    let bytes = noise(65_536, 1);
    image.write(MIB, &bytes).unwrap();
    let error = image.discard(MIB, 65_536).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported);
    image.flush().unwrap();
    drop(image);
    let mut model = vec![0; 8 << 20];
    model[1 << 20..][..65_536].copy_from_slice(&bytes);
    images.assert_consistent("disk.qcow2", &model);
}

#[test]
fn a_chain_is_read_through_and_only_its_top_is_written() {
    let images = Images::new();
    let mut model = noise(6 * MIB, 7);
    images.raw("base.raw", &model);
    images.qemu_img(&["create", "-f", "qcow2", "-b", "base.raw", "-F", "raw", "middle.qcow2", "8M"]);
    model.resize(8 << 20, 0);
    let middle_chain = [("middle.qcow2", DiskFormat::Qcow2), ("base.raw", DiskFormat::Raw)];
    let middle = images.open(&middle_chain).unwrap();
    assert_content(&middle, &model);
    write_mixed(&middle, &mut model, 1);
    drop(middle);
    images.assert_consistent("middle.qcow2", &model);

    images.qemu_img(&["create", "-f", "qcow2", "-b", "middle.qcow2", "-F", "qcow2", "top.qcow2"]);
    let below = [fs::read(images.path("base.raw")).unwrap(), fs::read(images.path("middle.qcow2")).unwrap()];
    let chain = [("top.qcow2", DiskFormat::Qcow2), middle_chain[0], middle_chain[1]];
    let top = images.open(&chain).unwrap();
    assert_content(&top, &model);
    write_mixed(&top, &mut model, 500);
    assert_content(&top, &model);
    drop(top);
    images.assert_consistent("top.qcow2", &model);
    assert!(fs::read(images.path("base.raw")).unwrap() == below[0], "the base was written");
    assert!(fs::read(images.path("middle.qcow2")).unwrap() == below[1], "the middle was written");
}

#[test]
fn the_configured_chain_must_match_the_headers() {
    let images = Images::new();
    images.raw("base.raw", &noise(MIB, 7));
    images.raw("other.raw", &noise(MIB, 8));
    images.qemu_img(&["create", "-f", "qcow2", "-b", "base.raw", "-F", "raw", "top.qcow2", "1M"]);
    images.qemu_img(&["create", "-f", "qcow2", "alone.qcow2", "1M"]);
    let open_error = |chain: &[(&str, DiskFormat)]| images.open(chain).err();
    let top = ("top.qcow2", DiskFormat::Qcow2);
    assert!(matches!(open_error(&[top]), Some(ImageError::BackingName { .. })));
    assert!(matches!(open_error(&[top, ("other.raw", DiskFormat::Raw)]), Some(ImageError::BackingName { .. })));
    assert!(matches!(
        open_error(&[("alone.qcow2", DiskFormat::Qcow2), ("base.raw", DiskFormat::Raw)]),
        Some(ImageError::NoBacking { .. })
    ));
    // A guest wrote a qcow2 header into its raw base. The header must be treated as data.
    fs::copy(images.path("alone.qcow2"), images.path("base.raw")).unwrap();
    assert!(matches!(open_error(&[top, ("base.raw", DiskFormat::Qcow2)]), Some(ImageError::BackingFormat { .. })));
    let image = images.open(&[top, ("base.raw", DiskFormat::Raw)]).unwrap();
    let mut start = [0; 512];
    image.read(0, &mut start).unwrap();
    assert_eq!(&start[..4], b"QFI\xfb");
}

#[test]
fn one_file_by_two_names_is_found() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "top.qcow2", "1M"]);
    fs::hard_link(images.path("top.qcow2"), images.path("again.qcow2")).unwrap();
    images.qemu_img(&["rebase", "-u", "-f", "qcow2", "-b", "again.qcow2", "-F", "qcow2", "top.qcow2"]);
    let chain = [("top.qcow2", DiskFormat::Qcow2), ("again.qcow2", DiskFormat::Qcow2)];
    assert!(matches!(images.open(&chain).err(), Some(ImageError::DuplicateImage { .. })));
}

#[test]
fn compressed_clusters_are_read_and_overwritten() {
    let images = Images::new();
    let mut model: Vec<u8> = (0..8 * MIB).map(|i| (i / 3000) as u8).collect();
    images.raw("source.raw", &model);
    images.qemu_img(&["convert", "-c", "-f", "raw", "-O", "qcow2", "source.raw", "disk.qcow2"]);
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    assert_content(&image, &model);
    write_mixed(&image, &mut model, 9);
    assert_content(&image, &model);
    drop(image);
    images.assert_consistent("disk.qcow2", &model);
}

#[test]
fn a_snapshot_inside_of_the_image_keeps_its_data() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "disk.qcow2", "8M"]);
    let mut model = vec![0; 8 << 20];
    let open = || images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    write_mixed(&open(), &mut model, 1);
    images.qemu_img(&["snapshot", "-c", "before", "disk.qcow2"]);
    let before = model.clone();
    write_mixed(&open(), &mut model, 1000);
    images.assert_consistent("disk.qcow2", &model);
    images.qemu_img(&["convert", "-f", "qcow2", "-l", "before", "-O", "raw", "disk.qcow2", "before.raw"]);
    assert!(fs::read(images.path("before.raw")).unwrap() == before, "the snapshot has changed");
}

#[test]
fn a_process_that_is_killed_leaves_an_image_without_errors() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "disk.qcow2", "8M"]);
    let mut model = vec![0; 8 << 20];
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    write_mixed(&image, &mut model, 1);
    // Not flushed: the fence discards cached metadata, as killing the process would.
    for at in 0..8 {
        image.write(at * MIB, &noise(100 << 10, at)).unwrap();
    }
    image.file().fence();
    drop(image);
    // Leaks are allowed, errors are not: exit code 3 is leaks alone.
    let check =
        Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(images.path("disk.qcow2")).output().unwrap();
    let report = String::from_utf8_lossy(&check.stdout);
    assert!(matches!(check.status.code(), Some(0 | 3)), "{report}");
    images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
}

/// The number of blocks allocated to a file.
fn blocks(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    fs::metadata(path).unwrap().blocks()
}

#[test]
fn discarded_clusters_go_back_to_the_file_system() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "disk.qcow2", "8M"]);
    let path = images.path("disk.qcow2");
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    image.write(0, &noise(4 * MIB, 1)).unwrap();
    image.flush().unwrap();
    let full = blocks(&path);
    image.discard(512, 3 * MIB).unwrap();
    image.flush().unwrap();
    assert!(blocks(&path) + 2 * MIB / 512 < full, "{full} blocks before, {} after", blocks(&path));
    let mut kept = vec![0; MIB as usize];
    image.read(3 * MIB + 65_536, &mut kept[..65_536]).unwrap();
    assert!(kept[..65_536] == noise(4 * MIB, 1)[(3 * MIB + 65_536) as usize..][..65_536], "too much was discarded");
    drop(image);
    let report = images.qemu_img(&["check", "-f", "qcow2", "disk.qcow2"]);
    assert!(report.contains("No errors were found"), "{report}");
}

#[test]
fn a_refcount_table_grows_repeatedly() {
    let (images, model) = (Images::new(), noise(8 * MIB, 1));
    images.qemu_img(&["create", "-f", "qcow2", "-o", "cluster_size=512,refcount_bits=64", "disk.qcow2", "8M"]);
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    image.write(0, &model).unwrap();
    image.flush().unwrap();
    images.assert_consistent("disk.qcow2", &model);
    assert_eq!(refcount_table_clusters(&fs::read(images.path("disk.qcow2")).unwrap()), 8);
}

#[test]
fn zeros_hide_a_backing_image_that_is_not_open() {
    let (images, mut model) = (Images::new(), noise(4 * MIB + 512, 1));
    images.raw("base.raw", &model);
    images.qemu_img(&["create", "-f", "qcow2", "-b", "base.raw", "-F", "raw", "top.qcow2"]);
    let path = images.path("top.qcow2");
    let file = File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(&path).unwrap();
    let image = chain::open_without_backing(Layer::new(path, DiskFormat::Qcow2, file, Some(4096))).unwrap();
    image.write_zeros(3 * MIB, MIB + 512).unwrap();
    model[3 << 20..].fill(0);
    let data = noise(MIB + 1000, 2);
    image.write(MIB, &data).unwrap();
    model[2 << 20..][..64 << 10].fill(0);
    model[1 << 20..][..data.len()].copy_from_slice(&data);
    image.drain().unwrap();
    images.assert_consistent("top.qcow2", &model);
    assert_eq!(image.file().bytes().unwrap(), (5 + 17) << 16, "clusters of metadata and of data");
}

#[test]
fn zeros_hide_a_backing_image_that_is_attached_later() {
    let (images, mut model) = (Images::new(), noise(2 * MIB, 1));
    images.raw("base.raw", &model);
    images.qemu_img(&["create", "-f", "qcow2", "top.qcow2", "2M"]);
    let path = images.path("top.qcow2");
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let image = chain::open_without_backing(Layer::new(path, DiskFormat::Qcow2, file, None)).unwrap();
    image.write_zeros(MIB, MIB).unwrap();
    image.drain().unwrap();
    images.qemu_img(&["rebase", "-u", "-f", "qcow2", "-b", "base.raw", "-F", "raw", "top.qcow2"]);
    model[1 << 20..].fill(0);
    images.assert_consistent("top.qcow2", &model);
}
