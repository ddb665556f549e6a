//! Damaged and unusual images, on real files and a real ring.

use vmm_control::{BlockSize, DiskConfig, DiskFormat};

use super::super::IoEngine;
use super::guest::{TOP, qemu_img};
use crate::devices::block::backend::Backend;
use crate::devices::block::disk::OpenDisk;
use crate::devices::block::qcow2::Image;
use crate::devices::block::qcow2::exercise::check_bytes;
use crate::devices::block::qcow2::hostile_tests::image;
use crate::devices::block::qcow2::interop_tests::Images;
use crate::devices::block::qcow2::storage::ImageFile;
use crate::devices::block::qcow2::tables::ReadAt;
use crate::devices::block::worker::{BlockingIo, Buffers, Work};
use crate::devices::block::{BlockConfig, DiskFiles};

const CLUSTER: usize = 512;
const OWNED: u64 = 1 << 63;
const COMPRESSED: u64 = 1 << 62;
const TABLE_SPAN: u64 = 32 << 10;
const EIO: i64 = -(libc::EIO as i64);

struct Opened {
    image: Image,
}

impl Opened {
    /// A disk of two L2 tables, of which the second is not allocated yet. `entry` maps the second guest cluster.
    fn with_entry(entry: u64) -> Self {
        let mut bytes = image();
        bytes[24..32].copy_from_slice(&(2 * TABLE_SPAN).to_be_bytes());
        bytes[36..40].copy_from_slice(&2u32.to_be_bytes());
        bytes[4 * CLUSTER + 8..][..8].copy_from_slice(&entry.to_be_bytes());
        Self { image: Image::new(check_bytes(&bytes, None).unwrap(), IoEngine::Uring).unwrap() }
    }

    fn run(&self, work: Work) -> i64 {
        self.image.perform(&work)
    }

    /// Reads a sector into `bytes`, or writes it.
    fn transfer(&self, offset: u64, bytes: &mut [u8; 512], is_write: bool) -> i64 {
        let buffers = Buffers(vec![libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: 512 }]);
        self.run(if is_write {
            Work::Write { offset, buffers, durable: false }
        } else {
            Work::Read { offset, buffers }
        })
    }

    /// Every request to the second cluster must fail and change nothing.
    fn assert_entry_is_rejected(&self) {
        assert_eq!(self.run(Work::Drain), 0);
        let content = |file: &ImageFile| file.read_at(0, file.bytes().unwrap() as usize).unwrap();
        let before = content(self.image.file());
        let results = [
            self.transfer(512, &mut [0xee; 512], true),
            self.transfer(512, &mut [0; 512], false),
            self.run(Work::Discard { offset: 512, len: 512 }),
            self.run(Work::Zero { offset: 512, len: 512, unmap: false }),
            self.run(Work::Drain),
        ];
        assert_eq!(results, [EIO, EIO, EIO, EIO, 0]);
        assert!(content(self.image.file()) == before, "the image was modified");
        let mut first = [0; 512];
        assert_eq!((self.transfer(0, &mut first, false), first), (512, [0xda; 512]));
    }
}

#[test]
fn an_entry_that_points_to_metadata_fails_only_its_own_requests_with_io_uring() {
    for flags in [0, 1, OWNED, OWNED | 1, COMPRESSED, COMPRESSED | 1 << 58, COMPRESSED | 1 << 61] {
        // Offset 0 means "unallocated", except for compressed data.
        for cluster in u64::from(flags & COMPRESSED == 0)..5 {
            println!("flags {flags:#x}, cluster {cluster}");
            Opened::with_entry(flags | (cluster * CLUSTER as u64)).assert_entry_is_rejected();
        }
    }
}

/// The entry points to a free cluster, in which a new L2 table is then allocated.
#[test]
fn a_table_allocated_under_an_entry_is_not_overwritten_with_io_uring() {
    let opened = Opened::with_entry(OWNED | (6 * CLUSTER as u64));
    assert_eq!(opened.transfer(512, &mut [0; 512], false), 512);
    assert_eq!(opened.transfer(TABLE_SPAN, &mut [7; 512], true), 512);
    opened.assert_entry_is_rejected();
}

#[test]
fn invalid_compressed_data_is_an_error_and_not_zeros_with_io_uring() {
    for cluster in [5, 100] {
        assert_eq!(
            Opened::with_entry(COMPRESSED | (cluster * CLUSTER as u64)).transfer(512, &mut [0; 512], false),
            EIO
        );
    }
}

fn backend_of(images: &Images, read_only: bool) -> Box<dyn Backend> {
    let (path, format, block_size) = (images.path(TOP), DiskFormat::Qcow2, BlockSize::B4096);
    let config = BlockConfig::from(&DiskConfig { path, format, block_size, read_only, ..DiskConfig::default() });
    OpenDisk::open(&config, &DiskFiles::by_path()).unwrap().into_backend("data").unwrap()
}

/// Writes do not update a persistent bitmap, so a backup tool must not trust it afterwards.
#[test]
fn opening_for_writes_invalidates_the_bitmaps_of_an_image_with_io_uring() {
    let images = Images::new();
    qemu_img(&images, &format!("create -f qcow2 {TOP} 1M"));
    qemu_img(&images, &format!("bitmap --add {TOP} since-backup"));
    for read_only in [true, false] {
        assert_eq!(backend_of(&images, read_only).name(), "qcow2 on io_uring");
        assert_eq!(qemu_img(&images, &format!("info {TOP}")).contains("since-backup"), read_only);
    }
}
