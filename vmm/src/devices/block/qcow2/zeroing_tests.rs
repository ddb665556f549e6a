//! WRITE_ZEROES and DISCARD change nothing outside their range. A byte array is the model, and `qemu-img` reads the
//! result independently.

use vmm_control::DiskFormat;

use super::Image;
use super::crash_tests::Xorshift;
use super::interop_tests::{Images, noise};

const KIB: u64 = 1024;
const SECTOR: u64 = 512;
const TOP: (&str, DiskFormat) = ("top.qcow2", DiskFormat::Qcow2);

type Chain = Vec<(&'static str, DiskFormat)>;
/// Creates `top.qcow2` with these `qemu-img` options and the content of `base.raw`.
type Create = fn(&Images, &str) -> Chain;

fn over_raw(images: &Images, options: &str) -> Chain {
    images.qemu_img(&["create", "-f", "qcow2", "-o", options, "-b", "base.raw", "-F", "raw", TOP.0]);
    vec![TOP, ("base.raw", DiskFormat::Raw)]
}

/// The backing image has smaller clusters, so that one cluster of the top can be partly unallocated below.
fn over_qcow2(images: &Images, options: &str) -> Chain {
    images.qemu_img(&["convert", "-f", "raw", "-O", "qcow2", "-o", "cluster_size=4k", "base.raw", "base.qcow2"]);
    images.qemu_img(&["create", "-f", "qcow2", "-o", options, "-b", "base.qcow2", "-F", "qcow2", TOP.0]);
    vec![TOP, ("base.qcow2", DiskFormat::Qcow2)]
}

fn compressed(images: &Images, options: &str) -> Chain {
    images.qemu_img(&["convert", "-c", "-f", "raw", "-O", "qcow2", "-o", options, "base.raw", TOP.0]);
    vec![TOP]
}

fn standalone(images: &Images, options: &str) -> Chain {
    images.qemu_img(&["convert", "-f", "raw", "-O", "qcow2", "-o", options, "base.raw", TOP.0]);
    vec![TOP]
}

fn internal_snapshot(images: &Images, options: &str) -> Chain {
    let chain = standalone(images, options);
    images.qemu_img(&["snapshot", "-c", "before", TOP.0]);
    chain
}

fn read(image: &Image, offset: u64, len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len as usize];
    image.read(offset, &mut bytes).unwrap();
    bytes
}

/// The first and last byte at which the image differs from the model.
fn difference(image: &Image, model: &[u8]) -> Option<(usize, usize)> {
    let found = read(image, 0, image.bytes());
    if found == model {
        return None;
    }
    let differs = |at: &usize| found[*at] != model[*at];
    (0..model.len()).find(differs).zip((0..model.len()).rfind(differs))
}

fn range(model: &mut [u8], offset: u64, len: u64) -> &mut [u8] {
    &mut model[offset as usize..][..len as usize]
}

fn close_and_verify(images: &Images, image: Image, model: &[u8]) {
    assert_eq!(difference(&image, model), None, "first and last wrong byte");
    image.flush().unwrap();
    drop(image);
    images.assert_consistent(TOP.0, model);
}

/// The partial cluster was copied into the cluster that the same request had freed, and that cluster was then punched.
#[test]
fn unmap_of_68_kib_after_a_snapshot_zeroes_only_68_kib() {
    // An unaligned tail, then an unaligned head.
    for offset in [64 * KIB, 60 * KIB] {
        let images = Images::new();
        let mut model = vec![0x77; 1 << 20];
        images.raw("base.raw", &model);
        let image = images.open(&over_raw(&images, "cluster_size=64k")).unwrap();
        image.write(64 * KIB, &vec![0x11; 64 << 10]).unwrap();
        image.unmap_to_zeros(offset, 68 * KIB).unwrap();
        range(&mut model, offset, 68 * KIB).fill(0);
        close_and_verify(&images, image, &model);
    }
}

#[test]
fn zeroing_an_empty_disk_allocates_nothing() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", TOP.0, "1M"]);
    let image = images.open(&[TOP]).unwrap();
    let before = std::fs::read(images.path(TOP.0)).unwrap();
    image.unmap_to_zeros(4 * KIB, 200 * KIB).unwrap();
    image.write_zeros(300 * KIB, 200 * KIB).unwrap();
    image.flush().unwrap();
    assert!(std::fs::read(images.path(TOP.0)).unwrap() == before, "the file has changed");
}

/// Runs unaligned requests and compares the whole disk with the model after each.
fn random_requests(create: Create, cluster: u64, seed: u64) {
    // The last cluster is short. With 1 KiB clusters the disk has two L2 tables.
    let bytes = (16 * cluster).max(160 * KIB) + SECTOR;
    // Compressible, different in each sector, and with holes.
    let byte = |at: u64| if at / (12 * KIB) % 5 == 4 { 0 } else { (at / SECTOR % 255) as u8 + 1 };
    let mut model: Vec<u8> = (0..bytes).map(byte).collect();
    let images = Images::new();
    images.raw("base.raw", &model);
    let image = images.open(&create(&images, &format!("cluster_size={cluster}"))).unwrap();
    let mut rng = Xorshift(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut offset = 0;
    for step in 0..60 {
        // Half of the requests start near the previous one, where allocated and unallocated clusters meet.
        let (from, span) = if rng.below(2) == 0 { (0, bytes) } else { (offset.max(cluster) - cluster, 2 * cluster) };
        offset = (from + rng.below(span / SECTOR) * SECTOR).min(bytes - SECTOR);
        let len = ((1 + rng.below(3 * cluster / SECTOR)) * SECTOR).min(bytes - offset);
        let expected = range(&mut model, offset, len);
        let request = match rng.below(8) {
            0..=2 => {
                expected.copy_from_slice(&noise(len, step));
                image.write(offset, expected).unwrap();
                "write"
            }
            3..=5 => {
                expected.fill(0);
                image.unmap_to_zeros(offset, len).unwrap();
                "write zeroes with unmap"
            }
            6 => {
                expected.fill(0);
                image.write_zeros(offset, len).unwrap();
                "write zeroes"
            }
            _ => {
                image.discard(offset, len).unwrap();
                // A discarded sector keeps its data or reads as zeros.
                for (old, new) in expected.chunks_mut(SECTOR as usize).zip(read(&image, offset, len).chunks(512)) {
                    if new == [0; 512] {
                        old.fill(0);
                    }
                }
                "discard"
            }
        };
        let context = format!("cluster {cluster}, seed {seed}, step {step}: {request} of {len} at {offset}");
        assert_eq!(difference(&image, &model), None, "first and last wrong byte; {context}");
    }
    close_and_verify(&images, image, &model);
}

/// `ZEROING_SEEDS=100` runs more sequences.
fn matches_the_model(create: Create) {
    let seeds = std::env::var("ZEROING_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds {
        for cluster in [KIB, 64 * KIB] {
            random_requests(create, cluster, seed);
        }
    }
}

#[test]
fn random_requests_match_the_model_over_a_raw_backing_image() {
    matches_the_model(over_raw);
}

#[test]
fn random_requests_match_the_model_over_a_qcow2_backing_image() {
    matches_the_model(over_qcow2);
}

#[test]
fn random_requests_match_the_model_on_a_compressed_image() {
    matches_the_model(compressed);
}

#[test]
fn random_requests_match_the_model_on_a_standalone_image() {
    matches_the_model(standalone);
}

#[test]
fn random_requests_match_the_model_after_an_internal_snapshot() {
    matches_the_model(internal_snapshot);
}

#[test]
fn a_version_2_image_gets_its_zeros_as_data() {
    for create in [over_raw as Create, over_qcow2, compressed, internal_snapshot] {
        let images = Images::new();
        let mut model = vec![0x77; 1 << 20];
        images.raw("base.raw", &model);
        let image = images.open(&create(&images, "compat=0.10")).unwrap();
        image.write_zeros(3 * KIB, 200 * KIB).unwrap();
        image.unmap_to_zeros(512 * KIB, 512 * KIB).unwrap();
        range(&mut model, 3 * KIB, 200 * KIB).fill(0);
        range(&mut model, 512 * KIB, 512 * KIB).fill(0);
        close_and_verify(&images, image, &model);
    }
}
