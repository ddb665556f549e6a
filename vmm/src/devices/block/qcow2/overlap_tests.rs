//! Tests the overlap checks: no request may overwrite metadata, but guest data may reuse a cluster that held some.

use vmm_control::DiskFormat;

use super::Image;
use super::exercise::open_bytes;
use super::hostile_tests::image;
use super::interop_tests::{Images, noise};
use super::tables::ReadAt;

const CLUSTER: usize = 512;
const COPIED: u64 = 1 << 63;
const COMPRESSED: u64 = 1 << 62;
/// The guest bytes that one L2 table covers.
const TABLE_SPAN: u64 = 32 << 10;

/// A disk of two L2 tables, of which the second is not allocated yet. `entry` maps the second guest cluster.
fn image_with(entry: u64) -> Vec<u8> {
    let mut bytes = image();
    bytes[24..32].copy_from_slice(&(2 * TABLE_SPAN).to_be_bytes());
    bytes[36..40].copy_from_slice(&2u32.to_be_bytes());
    bytes[4 * CLUSTER + 8..][..8].copy_from_slice(&entry.to_be_bytes());
    bytes
}

fn content(image: &Image) -> Vec<u8> {
    image.file().read_at(0, image.file().bytes().unwrap() as usize).unwrap()
}

/// The entry claims compressed data in the header and the refcount table. Discarding it freed both, and the next write
/// replaced the header. The VMM then tried to read a refcount table of up to 2 TiB, as the guest's data specified.
/// `qemu-img check` reports both clusters, and QEMU fails the write.
#[test]
fn discarding_a_compressed_entry_does_not_free_the_header() {
    let bytes = image_with(COMPRESSED | 1 << 61);
    for fill in [0x00, 0xff] {
        let image = open_bytes(&bytes).unwrap();
        let discarded = image.discard(512, 512);
        let written = image.write(4096, &[fill; 512]);
        image.settle().unwrap();
        assert!(content(&image) == bytes, "the image was modified");
        assert!(written.is_err() && discarded.unwrap_err().to_string().contains("qemu-img check"));
    }
}

#[test]
fn an_entry_that_points_to_metadata_fails_only_the_requests_to_its_table() {
    // `imago` ignores the bits above 56 in the offset of compressed data.
    for flags in [0, 1, COPIED, COPIED | 1, COMPRESSED, COMPRESSED | 1 << 58] {
        // Offset 0 means "unallocated", except for compressed data.
        for cluster in u64::from(flags & COMPRESSED == 0)..5 {
            let entry = flags | (cluster * CLUSTER as u64);
            let bytes = image_with(entry);
            let image = open_bytes(&bytes).unwrap();
            let results = [image.write(512, &[0; 512]), image.discard(512, 512), image.read(512, &mut [0; 512])];
            image.settle().unwrap();
            assert!(content(&image) == bytes && results.iter().all(Result::is_err), "{entry:#x}: {results:?}");

            let mut sector = [0; 512];
            image.write(TABLE_SPAN, &[7; 512]).unwrap();
            image.read(TABLE_SPAN, &mut sector).unwrap();
            assert_eq!(sector, [7; 512]);
        }
    }
}

/// The entry points to a free cluster, in which a new L2 table is then allocated.
#[test]
fn a_table_allocated_under_an_entry_is_not_overwritten() {
    let requests: [fn(&Image) -> std::io::Result<()>; 2] =
        [|image| image.write(512, &[0xee; 512]), |image| image.discard(512, 512)];
    for request in requests {
        let image = open_bytes(&image_with(COPIED | (6 * CLUSTER as u64))).unwrap();
        image.read(0, &mut [0; 512]).unwrap();
        image.write(TABLE_SPAN, &[7; 512]).unwrap();
        image.flush().unwrap();
        let before = content(&image);
        let result = request(&image);
        image.settle().unwrap();
        assert!(content(&image) == before, "the image was modified");
        assert!(result.is_err() && image.is_broken());
    }
}

/// Without the COPIED flag in its L1 entry, the first write replaces the L2 table and frees it.
#[test]
fn the_cluster_of_a_replaced_table_can_hold_data() {
    let mut bytes = image_with(0);
    bytes[3 * CLUSTER] = 0;
    let image = open_bytes(&bytes).unwrap();
    image.write(512, &[7; 512]).unwrap();
    image.flush().unwrap();
    assert_eq!(content(&image)[4 * CLUSTER..][..CLUSTER], [7; CLUSTER]);
}

/// With these options the first refcount table, in cluster 1, covers 2 MiB of the file.
#[test]
fn the_cluster_of_a_moved_refcount_table_can_hold_data() {
    const FILLED: usize = 1792 << 10;
    let images = Images::new();
    let mut model = noise(FILLED as u64, 1);
    model.resize(FILLED + (320 << 10), 0);
    images.raw("base.raw", &model);
    let options = "cluster_size=512,refcount_bits=64";
    images.qemu_img(&["convert", "-f", "raw", "-O", "qcow2", "-o", options, "base.raw", "disk.qcow2"]);
    let image = images.open(&[("disk.qcow2", DiskFormat::Qcow2)]).unwrap();
    assert_eq!(content(&image)[48..56], (CLUSTER as u64).to_be_bytes(), "the offset of the refcount table");

    for offset in (FILLED..model.len()).step_by(4096) {
        image.write(offset as u64, &[7; 4096]).unwrap();
    }
    model[FILLED..].fill(7);
    image.flush().unwrap();
    assert_eq!(content(&image)[CLUSTER..][..CLUSTER], [7; CLUSTER]);
    drop(image);
    images.assert_consistent("disk.qcow2", &model);
}
