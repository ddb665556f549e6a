//! Derives a disk and a sequence of operations from a seed. The seed does not determine the timing of threads.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use vmm_control::{Discard, DiskBus};

use super::content::{Content, pattern};
use super::driver::{Kind, MAX_BYTES_IN_FLIGHT, MAX_REQUESTS_IN_FLIGHT};
use super::images::Chain;
use super::vm::{Hardware, HostIo, Log, Vm};
use crate::devices::block::profile::DiskProfile;

const REFTABLE_CLUSTERS_LOW_BYTE: usize = 59;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const CLUSTER_SIZES: [usize; 5] = [64 * KIB, 512, 2 * MIB, 4 * KIB, 256 * KIB];
const MAX_LAYERS: usize = 4;
/// Batches of requests between two steps.
const BATCHES_PER_STEP: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Base {
    Raw,
    Plain,
    Compressed,
    Preallocated,
    InternalSnapshot,
    Version2,
}

/// The bus, the host, the cluster size and the base image cycle with coprime periods, so that a few consecutive seeds
/// cover every value.
const BASES: [Base; 7] =
    [Base::Compressed, Base::Raw, Base::Plain, Base::Raw, Base::Preallocated, Base::InternalSnapshot, Base::Version2];

#[derive(Debug, Clone, Copy)]
enum ScenarioStep {
    Snapshot,
    Merge,
    SaveAndRestore,
    Reopen,
    Verify,
}

pub(super) struct Scenario {
    rng: StdRng,
    vm: Vm,
    /// The cluster sizes that the disk has had. Requests start and end near their multiples.
    clusters: Vec<usize>,
    /// The end of the previous request.
    cursor: usize,
}

impl Scenario {
    pub(super) fn new(seed: u64) -> Self {
        let (mut rng, mut log) = (StdRng::seed_from_u64(seed), Log::default());
        let hardware = random_hardware(&mut rng, seed);
        let (base, cluster_bytes) =
            (BASES[seed as usize % BASES.len()], CLUSTER_SIZES[seed as usize % CLUSTER_SIZES.len()]);
        let min_bytes = (3 * cluster_bytes).max(MIB);
        let mut bytes = rng.random_range(min_bytes..min_bytes + 4 * MIB).next_multiple_of(hardware.block_bytes);
        let mut initial_content = pattern(0, 0..bytes);
        for _ in 0..rng.random_range(0..6) {
            let start = rng.random_range(0..bytes / 512) * 512;
            let len = (rng.random_range(1..bytes / 1024) * 512).min(bytes - start);
            initial_content[start..start + len].copy_from_slice(&vec![0; len]);
        }
        let options = qcow2_options(&mut rng, cluster_bytes);
        let arguments = match base {
            Base::Raw => None,
            Base::Plain | Base::InternalSnapshot => Some(format!("-o {options}")),
            Base::Compressed => Some(format!("-c -o {options}")),
            Base::Preallocated => Some(format!("-o {options},preallocation=metadata")),
            Base::Version2 => Some(format!("-o compat=0.10,cluster_size={cluster_bytes}")),
        };
        log.add(format!("seed {seed}: {hardware:?}\nbase: {base:?} {arguments:?}, {bytes:#x} bytes"));
        let (mut chain, mut content) =
            (Chain::new(&initial_content, arguments.as_deref()), Content::new(initial_content));
        // One bit cannot count the second reference of a snapshot.
        if base == Base::InternalSnapshot && !options.contains("refcount_bits=1,") {
            chain.qemu_img("snapshot -c internal base");
        }
        let mut clusters = vec![cluster_bytes];
        // Only a raw top uses io_uring and bounce buffers, and the first snapshot ends that.
        let overlay_counts: &[u8] = if base == Base::Raw { &[0, 0, 0, 0, 1, 2] } else { &[0, 1, 2] };
        for _ in 0..*overlay_counts.choose(&mut rng).unwrap() {
            let cluster_bytes = random_overlay_cluster_size(&mut rng);
            let options = qcow2_options(&mut rng, cluster_bytes);
            bytes = random_overlay_size(&mut rng, bytes, hardware.block_bytes);
            chain.push(&options, bytes);
            content.grow(bytes);
            let commands = random_qemu_io(&mut rng, &mut content, cluster_bytes);
            log.add(format!("overlay: {options}, {bytes:#x} bytes, qemu-io {commands:?}"));
            chain.qemu_io(&commands);
            clusters.push(cluster_bytes);
        }
        let mut vm = Vm::start(hardware, chain, content, log, seed);
        vm.has_qcow2_v2_base = base == Base::Version2;
        Self { rng, vm, clusters, cursor: 0 }
    }

    /// A disk of 512-byte blocks and clusters on 4 KiB sectors, after random requests have filled its refcount table.
    pub(super) fn with_grown_refcount_table(io_uring: bool) -> Self {
        let seed = u64::from(io_uring);
        let (mut rng, host) = (StdRng::seed_from_u64(seed), HostIo::Simulated { direct: Some(4096), io_uring });
        let hardware = Hardware { host, block_bytes: 512, ..random_hardware(&mut rng, seed) };
        // The first table counts 2 MiB, and the snapshot makes every write allocate.
        let initial = pattern(0, 0..1950 * KIB + 512);
        let chain = Chain::new(&initial, Some("-o cluster_size=512,refcount_bits=64"));
        chain.qemu_img("snapshot -c internal base");
        let table_clusters = |chain: &Chain| std::fs::read(chain.path(0)).unwrap()[REFTABLE_CLUSTERS_LOW_BYTE];
        assert_eq!(table_clusters(&chain), 1);
        let vm = Vm::start(hardware, chain, Content::new(initial), Log::default(), seed);
        let mut scenario = Self { rng, vm, clusters: vec![512, 4 * KIB], cursor: 0 };
        let has_grown = (0..100).any(|_| {
            scenario.run_batches();
            table_clusters(&scenario.vm.chain) > 1
        });
        assert!(has_grown);
        scenario
    }

    pub(super) fn run(mut self) {
        use ScenarioStep::{Merge, Reopen, SaveAndRestore, Snapshot, Verify};
        let mut steps = [Snapshot, Snapshot, Merge, Merge, Merge, SaveAndRestore, Reopen, Verify];
        steps.shuffle(&mut self.rng);
        self.run_batches();
        for step in steps {
            self.run_batches();
            // Most steps meet requests in flight.
            self.submit_batch();
            match step {
                Snapshot if self.vm.chain.len() < MAX_LAYERS => self.snapshot(),
                Snapshot | Merge if self.vm.chain.len() > 1 => self.merge(),
                Snapshot | Merge | SaveAndRestore => self.vm.save_and_restore(),
                Reopen => self.reopen_after_single_requests(),
                Verify => {
                    self.vm.complete_all();
                    self.vm.verify();
                }
            }
            self.vm.complete_all();
            self.vm.read_all();
        }
        self.run_batches();
        self.vm.read_all();
        // Without a flush by the driver: closing the disk must write everything.
        let expected = self.vm.content.bytes().to_vec();
        self.vm.log.add("close, qemu-img compare and check");
        self.vm.switch_chain(|chain| chain.assert_content(&expected));
    }

    /// Each kind of request must survive a close by itself, without another that causes a flush.
    fn reopen_after_single_requests(&mut self) {
        self.vm.complete_all();
        for kind in [Kind::Flush, Kind::Zero { unmap: false }, Kind::Zero { unmap: true }, Kind::Write { fua: false }] {
            let range = self.random_range();
            self.vm.submit(kind, range.start..range.end.min(range.start + MAX_BYTES_IN_FLIGHT));
            self.vm.complete_all();
            self.vm.log.add("close and reopen");
            self.vm.switch_chain(|_| {});
        }
    }

    fn snapshot(&mut self) {
        let cluster_bytes = random_overlay_cluster_size(&mut self.rng);
        let bytes = random_overlay_size(&mut self.rng, self.vm.content.len(), self.vm.hardware.block_bytes);
        self.clusters.push(cluster_bytes);
        self.vm.snapshot(&qcow2_options(&mut self.rng, cluster_bytes), bytes);
    }

    fn merge(&mut self) {
        let child = self.rng.random_range(0..self.vm.chain.len() - 1);
        let stop_at = *[1.0, 1.0, 1.0, 1.0, 0.0, 0.5].choose(&mut self.rng).unwrap();
        if child == 0 {
            return self.vm.merge_top(stop_at);
        }
        // Fills the caches with the parent's old tables.
        self.vm.complete_all();
        self.vm.read_all();
        self.vm.log.add(format!("merge layer {child} in the background, up to the progress {stop_at}"));
        let merge = self.vm.chain.begin_merge(child);
        let is_done = std::thread::scope(|scope| {
            let merging = scope.spawn(|| merge.try_complete(stop_at));
            self.run_batches();
            merging.join().unwrap()
        });
        self.vm.log.add("the merge has ended");
        self.vm.read_all();
        self.submit_batch();
        match is_done && stop_at >= 1.0 {
            true => {
                self.vm.log.add("switch to the merged chain");
                self.vm.switch_chain(|chain| chain.finish_merge(child));
            }
            false => self.vm.chain.abandon_merge(child),
        }
    }

    fn run_batches(&mut self) {
        for _ in 0..BATCHES_PER_STEP {
            self.submit_batch();
            self.vm.complete_all();
        }
    }

    /// Submits requests that may share clusters but no written sector: the order of those would be undefined.
    fn submit_batch(&mut self) {
        let (mut batch, mut transferred) = (Vec::<(Kind, Range<usize>)>::new(), 0);
        for _ in 0..self.rng.random_range(1..=MAX_REQUESTS_IN_FLIGHT) {
            let kind = match self.rng.random_range(0..20) {
                0..5 => Kind::Read,
                5..12 => Kind::Write { fua: self.rng.random_bool(0.1) },
                12..17 => Kind::Zero { unmap: self.rng.random() },
                17..19 if self.vm.offers_discard() => Kind::Discard,
                17..19 => Kind::Read,
                _ => Kind::Flush,
            };
            let range = if kind == Kind::Flush { 0..0 } else { self.random_range() };
            let bytes = if matches!(kind, Kind::Read | Kind::Write { .. }) { range.len() } else { 0 };
            let conflicts = |(other_kind, other): &(Kind, Range<usize>)| {
                other.start < range.end && range.start < other.end && (kind, *other_kind) != (Kind::Read, Kind::Read)
            };
            if transferred + bytes <= MAX_BYTES_IN_FLIGHT && !batch.iter().any(conflicts) {
                transferred += bytes;
                batch.push((kind, range));
            }
        }
        batch.into_iter().for_each(|(kind, range)| self.vm.submit(kind, range));
    }

    fn random_range(&mut self) -> Range<usize> {
        let (rng, block, bytes) = (&mut self.rng, self.vm.hardware.block_bytes, self.vm.content.len());
        let cluster_bytes = (*self.clusters.choose(rng).unwrap()).max(block);
        let jitter = |rng: &mut StdRng| block * *[0, 0, 1, 2, 8].choose(rng).unwrap();
        let len = match rng.random_range(0..20) {
            0..10 => rng.random_range(1..=16) * block,
            10..13 => rng.random_range(1..=128 * KIB),
            13..19 if cluster_bytes <= 64 * KIB || rng.random_bool(0.2) => {
                cluster_bytes * rng.random_range(1..=3) + jitter(rng)
            }
            13..19 => rng.random_range(1..=64 * KIB),
            _ => rng.random_range(1..=bytes / 2),
        };
        let boundary = rng.random_range(0..=bytes / cluster_bytes) * cluster_bytes;
        let start = match rng.random_range(0..10) {
            0..3 => self.cursor % bytes,
            3..5 => boundary + jitter(rng),
            5..7 => boundary.saturating_sub(jitter(rng)),
            7 => bytes.saturating_sub(len + jitter(rng)),
            _ => rng.random_range(0..bytes),
        };
        let start = (start / block * block).min(bytes - block);
        self.cursor = (start + len.next_multiple_of(block)).min(bytes);
        start..self.cursor
    }
}

fn random_hardware(rng: &mut StdRng, seed: u64) -> Hardware {
    let bus = if seed.is_multiple_of(2) { DiskBus::Virtio } else { DiskBus::Scsi };
    let host = match seed % 3 {
        0 => HostIo::Probed,
        1 => HostIo::Simulated { direct: None, io_uring: rng.random() },
        _ => HostIo::Simulated { direct: Some(*[512, 4096, 4096].choose(rng).unwrap()), io_uring: rng.random() },
    };
    // Each bus has one queue in a quarter of the seeds. The fake driver has memory for 16 virtqueues.
    let profile = match seed / 2 % 4 {
        0 => DiskProfile::version_2(4),
        1 => DiskProfile::VERSION_1,
        2 => DiskProfile::version_2(14),
        _ => DiskProfile::version_2(2),
    };
    Hardware {
        profile,
        bus,
        block_bytes: if rng.random_bool(0.3) { 4096 } else { 512 },
        discard: if rng.random_bool(0.15) { Discard::Ignore } else { Discard::Unmap },
        write_through: bus == DiskBus::Virtio && rng.random_bool(0.15),
        host,
    }
}

fn qcow2_options(rng: &mut StdRng, cluster_bytes: usize) -> String {
    let (refcount_bits, lazy) = ([1, 4, 16, 16, 16, 16, 64].choose(rng).unwrap(), rng.random_bool(0.2));
    format!(
        "cluster_size={cluster_bytes},refcount_bits={refcount_bits},lazy_refcounts={}",
        if lazy { "on" } else { "off" }
    )
}

/// Often 64 KiB, as in the overlays that hostd creates.
fn random_overlay_cluster_size(rng: &mut StdRng) -> usize {
    if rng.random_bool(0.4) { 64 * KIB } else { *CLUSTER_SIZES.choose(rng).unwrap() }
}

/// Sometimes more than the parent has.
fn random_overlay_size(rng: &mut StdRng, parent_bytes: usize, block_bytes: usize) -> usize {
    parent_bytes + if rng.random_bool(0.3) { rng.random_range(1..MIB).next_multiple_of(block_bytes) } else { 0 }
}

/// Commands of qemu-io that fill an empty overlay, applied to `content`.
fn random_qemu_io(rng: &mut StdRng, content: &mut Content, cluster_bytes: usize) -> Vec<String> {
    let (bytes, mut commands) = (content.len(), Vec::new());
    for index in 0..rng.random_range(1..12) {
        let start = rng.random_range(0..bytes / 512) * 512;
        let (len, byte) = ((rng.random_range(1..400) * 512).min(bytes - start), rng.random_range(1..=0xc0u8));
        let (flags, start, len, byte) = match rng.random_range(0..3) {
            // Only an unallocated cluster can be written compressed.
            _ if index == 0 && cluster_bytes <= bytes => (
                format!("-c -P {byte}"),
                rng.random_range(0..bytes / cluster_bytes) * cluster_bytes,
                cluster_bytes,
                byte,
            ),
            0 => ("-z".to_owned(), start, len, 0),
            _ => (format!("-P {byte}"), start, len, byte),
        };
        commands.push(format!("write -q {flags} {start} {len}"));
        content.write(start, &vec![byte; len]);
    }
    commands
}
