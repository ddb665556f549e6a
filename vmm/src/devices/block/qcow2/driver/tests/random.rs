//! Random concurrent requests with storage errors, cancellations and power losses, on every kind of image.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::{LIMITS, Limits};
use super::guest::{Guest, Request, TOP, qemu_img, read_with_qemu};
use super::history::content;
use super::simulated_disk::{Kind, SECTOR};
use crate::devices::block::backend::Backend;
use crate::devices::block::qcow2::interop_tests::{Images, noise, refcount_table_clusters};

const STEPS: usize = 900;
const POWER_LOSSES: usize = 5;
const MAX_PENDING: usize = 12;
/// With 64 KiB clusters, the last one is short.
const DISK_BYTES: usize = (640 + 12) << 10;
const SMALL_LIMITS: Limits = Limits {
    disk_cache_bytes: 1024,
    total_cache_bytes: 0,
    max_changed_slices: 3,
    max_changed_runs: 12,
    buffer_bytes: 4096,
    clusters_per_scan: 7,
    refcount_table_growth: 70,
};

/// Creates the top from `source.raw` with these options, and returns its backing images.
type Create = fn(&Images, &str) -> Vec<&'static str>;

fn empty(images: &Images, options: &str) -> Vec<&'static str> {
    qemu_img(images, &format!("create -f qcow2 -o {options} {TOP} {DISK_BYTES}"));
    Vec::new()
}

fn compressed(images: &Images, options: &str) -> Vec<&'static str> {
    qemu_img(images, &format!("convert -c -f raw -O qcow2 -o {options} source.raw {TOP}"));
    Vec::new()
}

fn with_snapshot(images: &Images, options: &str) -> Vec<&'static str> {
    qemu_img(images, &format!("convert -f raw -O qcow2 -o {options} source.raw {TOP}"));
    qemu_img(images, &format!("snapshot -c before {TOP}"));
    Vec::new()
}

/// Each layer is shorter than the one above. The base ends within a page, and the middle is partly compressed.
fn chain(images: &Images, options: &str) -> Vec<&'static str> {
    let source = std::fs::read(images.path("source.raw")).unwrap();
    images.raw("base.raw", &source[..400 * 1024 + SECTOR]);
    qemu_img(images, "create -f qcow2 -o cluster_size=16k -b base.raw -F raw middle.qcow2 520k");
    let commands = ["write -P 1 20k 50k", "write -c -P 2 128k 16k", "write -z 256k 32k", "write -P 3 500k 20k"];
    let mut qemu_io = std::process::Command::new("qemu-io");
    qemu_io.args(commands.iter().flat_map(|command| ["-c", command])).arg(images.path("middle.qcow2"));
    assert!(qemu_io.output().unwrap().status.success());
    qemu_img(images, &format!("create -f qcow2 -o {options} -b middle.qcow2 -F qcow2 {TOP} {DISK_BYTES}"));
    vec!["middle.qcow2", "base.raw"]
}

struct Scenario {
    guest: Guest,
    rng: StdRng,
    block_bytes: usize,
    cluster_bytes: usize,
    has_faults: bool,
    last_offset: usize,
}

impl Scenario {
    fn start_request(&mut self) {
        let Self { rng, block_bytes, .. } = self;
        let span = (self.cluster_bytes * 3).clamp(8 << 10, DISK_BYTES / 3);
        // Most requests are near the previous one, so that they share clusters and sectors.
        let near = self.last_offset.saturating_sub(span)..(self.last_offset + span).min(DISK_BYTES);
        let area = if rng.random_ratio(1, 4) { 0..DISK_BYTES } else { near };
        let start = rng.random_range(area) / *block_bytes * *block_bytes;
        let request = match rng.random_range(0..20) {
            0..5 => Request::Read,
            5..12 => Request::Write,
            12 => Request::DurableWrite,
            13..15 => Request::Discard,
            15..18 => Request::Zero { unmap: rng.random() },
            _ => Request::Flush,
        };
        let limit = if rng.random() { span } else { span / 8 };
        let len = rng.random_range(1..=limit).next_multiple_of(*block_bytes);
        self.last_offset = start;
        self.guest.start(request, start..(start + len).min(DISK_BYTES));
    }

    fn complete_operation(&mut self) {
        let (rng, mut storage) = (&mut self.rng, self.guest.disk.storage());
        if storage.in_flight.is_empty() {
            return assert!(self.guest.pending().is_empty(), "requests wait although no operation is in flight");
        }
        // The oldest operation is often slow, so that others overtake it by several steps.
        let spared = usize::from(storage.in_flight.len() > 1 && rng.random_ratio(9, 10));
        let position = rng.random_range(spared..storage.in_flight.len());
        let operation = &storage.in_flight[position];
        let sector_bytes = storage.alignment.max(SECTOR);
        let part = rng.random_range(0..=operation.len / sector_bytes) * sector_bytes;
        let (limit, errno) = match rng.random_range(0..60) {
            0..30 if operation.is_canceled => (0, Some(libc::ECANCELED)),
            0 if self.has_faults => (part, Some(libc::EIO)),
            1 if self.has_faults && operation.kind != Kind::Read => (0, Some(libc::ENOSPC)),
            2..6 if part > 0 => (part, None),
            _ => (usize::MAX, None),
        };
        storage.complete(position, limit, errno);
        drop(storage);
        self.guest.reap();
    }

    fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0 if self.has_faults => {
                let pending = self.guest.pending();
                self.guest.backend.cancel(&pending[self.rng.random_range(0..=pending.len())..]).unwrap();
                self.guest.reap();
            }
            1..35 if self.guest.pending().len() < MAX_PENDING => self.start_request(),
            _ => self.complete_operation(),
        }
    }
}

fn run(create: Create, cluster_bytes: usize, options: &str, seed: u64) -> Guest {
    println!("seed {seed}: cluster_size={cluster_bytes},{options}");
    let (images, mut rng) = (Images::new(), StdRng::seed_from_u64(seed));
    let sectors =
        (0..DISK_BYTES / SECTOR).map(|sector| content(if sector / 40 % 5 == 4 { 0 } else { u32::MAX }, sector));
    let source = sectors.collect::<Vec<_>>().concat();
    images.raw("source.raw", &source);
    let backing = create(&images, &format!("cluster_size={cluster_bytes},{options}"));
    // Two of every four seeds need read-modify-write.
    let aligned = [(None, SECTOR), (Some(SECTOR), SECTOR), (Some(4096), 4096)][rng.random_range(0..3)];
    let (alignment, block_bytes) = if seed % 4 < 2 { aligned } else { (Some(4096), SECTOR) };
    let guest = Guest::open(images, &backing, alignment, if rng.random() { LIMITS } else { SMALL_LIMITS });
    guest.disk.storage().fallocate_errno = rng.random_ratio(1, 3).then_some(libc::EOPNOTSUPP);
    let has_faults = seed % 2 == 1;
    let mut scenario = Scenario { guest, rng, block_bytes, cluster_bytes, has_faults, last_offset: 0 };
    for step in 1..=STEPS {
        scenario.step();
        if step % (STEPS / POWER_LOSSES) == 0 {
            let top = scenario.guest.disk.storage().after_power_loss(&mut scenario.rng);
            scenario.guest.assert_recoverable(&top, true);
        }
    }
    let mut guest = scenario.guest;
    guest.close();
    let is_expected =
        |result: &i64| *result >= 0 || options.contains("0.10") && *result == -i64::from(libc::EOPNOTSUPP);
    assert!(has_faults || guest.results.values().all(is_expected), "{:?}", guest.results);
    if qemu_img(&guest.images, "snapshot -l copy.qcow2").contains("before") {
        assert!(read_with_qemu(&guest.images, "-l before", "copy.qcow2") == source, "the snapshot has changed");
    }
    guest
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("QCOW2_SEEDS").map_or(4, |seeds| seeds.parse().unwrap())
}

fn run_all(create: Create, variants: &[(usize, &str)]) {
    for (number, (cluster_bytes, options)) in (0..).zip(variants) {
        for seed in seeds() {
            run(create, *cluster_bytes, options, number << 32 | seed);
        }
    }
}

const USUAL: [(usize, &str); 3] = [(512, "compat=1.1"), (4096, "compat=1.1"), (64 << 10, "compat=1.1")];

#[test]
fn an_empty_image_matches_the_model() {
    run_all(empty, &USUAL);
}

#[test]
fn every_refcount_width_and_version_matches_the_model() {
    run_all(
        empty,
        &[(512, "refcount_bits=1"), (512, "refcount_bits=64"), (1024, "refcount_bits=4"), (4096, "compat=0.10")],
    );
}

#[test]
fn a_preallocated_image_matches_the_model() {
    run_all(empty, &[(4096, "preallocation=metadata"), (2 << 20, "preallocation=off")]);
}

#[test]
fn a_compressed_image_matches_the_model() {
    run_all(compressed, &USUAL);
}

#[test]
fn data_that_compresses_poorly_is_inflated_in_several_steps() {
    let images = Images::new();
    let source: Vec<u8> = noise(DISK_BYTES as u64, 1).iter().map(|byte| byte % 64).collect();
    images.raw("source.raw", &source);
    compressed(&images, "cluster_size=64k");
    assert!(qemu_img(&images, &format!("check {TOP}")).contains("100.00% compressed"));
    Guest::open(images, &[], None, LIMITS).close();
}

#[test]
fn an_image_with_an_internal_snapshot_matches_the_model() {
    run_all(with_snapshot, &USUAL);
}

#[test]
fn an_image_that_outgrows_its_refcount_table_matches_the_model() {
    let create: Create = |images, _| {
        images.create_with_nearly_full_refcount_table(TOP, DISK_BYTES);
        Vec::new()
    };
    let has_grown = |seed: &u64| refcount_table_clusters(&run(create, 512, "", *seed).disk.storage().files[0]) > 1;
    assert_ne!(seeds().filter(has_grown).count(), 0);
}

#[test]
fn a_chain_matches_the_model() {
    run_all(chain, &USUAL);
}

/// The random sequences rarely lose power at this moment.
#[test]
fn a_power_loss_never_leaves_a_table_entry_without_its_refcount_block() {
    const TABLE_OFFSET: usize = 512;
    let mut guest = Guest::on_new_image("cluster_size=512,refcount_bits=64", 256 << 10);
    guest.start(Request::Write, 0..64 << 10);
    guest.run_except(|operation| (operation.kind, operation.offset) == (Kind::Write, TABLE_OFFSET));
    guest.disk.storage().complete(0, usize::MAX, None);
    for seed in 0..12 {
        let top = guest.disk.storage().after_power_loss(&mut StdRng::seed_from_u64(seed));
        guest.assert_recoverable(&top, true);
    }
    guest.reap();
    guest.close();
}
