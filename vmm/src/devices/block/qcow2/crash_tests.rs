//! Tests that a power loss at any moment leaves an image that opens and contains all flushed data.
//!
//! [`Journal`] records the writes to the file during a guest workload, from which the test derives the files that a
//! power loss could leave: at each step, all synced data plus any subset of the unsynced sectors. `qemu-img check`
//! verifies some of them before they are opened here. `CRASH_ROUNDS=20 cargo nextest run -p vmm crash --no-capture`
//! checks more cases and prints their number.

use std::fs;
use std::process::Command;
use std::sync::Mutex;

use vmm_control::DiskFormat;

use super::Image;
use super::driver::IoEngine;
use super::interop_tests::{Images, refcount_table_clusters};

const SECTOR: usize = 512;
const DISK_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone)]
enum Step {
    Write { offset: u64, bytes: Vec<u8> },
    Zero { offset: u64, len: u64 },
    Extend { end: u64 },
    Sync,
}

/// The operations on the file, in order. Nothing is recorded before [`start`](Self::start).
#[derive(Debug, Default)]
pub(crate) struct Journal(Mutex<Option<Vec<Step>>>);

impl Journal {
    fn start(&self) {
        *self.0.lock().unwrap() = Some(Vec::new());
    }

    fn len(&self) -> usize {
        self.0.lock().unwrap().as_ref().map_or(0, Vec::len)
    }

    fn take(&self) -> Vec<Step> {
        self.0.lock().unwrap().take().unwrap_or_default()
    }

    fn push(&self, step: impl FnOnce() -> Step) {
        if let Some(steps) = self.0.lock().unwrap().as_mut() {
            steps.push(step());
        }
    }

    pub(crate) fn wrote(&self, list: &[libc::iovec], offset: u64) {
        // SAFETY: the caller's buffers, whose request has not completed yet.
        let parts = list.iter().map(|p| unsafe { std::slice::from_raw_parts(p.iov_base.cast::<u8>(), p.iov_len) });
        self.push(|| Step::Write { offset, bytes: parts.flatten().copied().collect() });
    }

    pub(crate) fn zeroed(&self, offset: u64, len: u64) {
        self.push(|| Step::Zero { offset, len });
    }

    pub(crate) fn extended(&self, end: u64) {
        self.push(|| Step::Extend { end });
    }

    pub(crate) fn synced(&self) {
        self.push(|| Step::Sync);
    }
}

/// Xorshift.
pub(super) struct Xorshift(pub(super) u64);

impl Xorshift {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

/// A guest operation, and the journal step at which it started.
struct GuestOp {
    start_step: usize,
    kind: OpKind,
    first: u64,
    sectors: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum OpKind {
    /// Each sector holds this number and its sector number.
    Write(u32),
    Zero,
    Discard,
    /// A completed flush: all earlier operations must be durable.
    Flushed,
}

fn content(number: u32, sector: u64) -> Vec<u8> {
    let word = u64::from(number) << 32 | sector;
    if number == 0 { vec![0; SECTOR] } else { word.to_le_bytes().repeat(SECTOR / 8) }
}

/// Runs a guest workload of writes, discards and flushes.
fn work(image: &Image, rng: &mut Xorshift, first_number: u32) -> Vec<GuestOp> {
    let journal = &image.file().journal;
    let mut ops = Vec::new();
    let all = DISK_BYTES / SECTOR as u64;
    for number in first_number..first_number + 40 {
        let sectors = 1 + rng.below(24);
        let first = rng.below(all - sectors);
        let (offset, len) = (first * SECTOR as u64, sectors * SECTOR as u64);
        let start_step = journal.len();
        let kind = match rng.below(10) {
            0 => OpKind::Discard,
            1 => OpKind::Zero,
            2 | 3 => OpKind::Flushed,
            _ => OpKind::Write(number),
        };
        let done = match kind {
            OpKind::Write(_) => {
                let bytes: Vec<u8> = (first..first + sectors).flat_map(|sector| content(number, sector)).collect();
                image.write(offset, &bytes)
            }
            OpKind::Zero => image.unmap_to_zeros(offset, len),
            OpKind::Discard => image.discard(offset, len),
            OpKind::Flushed => image.flush(),
        };
        match done {
            // Version 2 has no zero clusters.
            Err(error) if error.kind() == std::io::ErrorKind::Unsupported => continue,
            done => done.unwrap(),
        }
        let start_step = if kind == OpKind::Flushed { journal.len() } else { start_step };
        ops.push(GuestOp { start_step, kind, first, sectors });
    }
    ops
}

/// Returns a possible file content after a power loss during step `cut`.
fn after_crash(before: &[u8], steps: &[Step], cut: usize, persist_percent: u64, rng: &mut Xorshift) -> Vec<u8> {
    let mut file = before.to_vec();
    let synced = steps[..cut].iter().rposition(|step| matches!(step, Step::Sync)).unwrap_or(0);
    for (at, step) in steps.iter().enumerate().take(cut + 1) {
        let (offset, bytes) = match step {
            Step::Write { offset, bytes } => (*offset as usize, bytes.clone()),
            Step::Zero { offset, len } => (*offset as usize, vec![0; *len as usize]),
            Step::Extend { end } if at < synced || rng.below(100) < persist_percent => {
                file.resize(file.len().max(*end as usize), 0);
                continue;
            }
            Step::Extend { .. } | Step::Sync => continue,
        };
        let is_persisted = at < synced;
        let mut from = 0;
        while from < bytes.len() {
            let end = ((offset + from) / SECTOR + 1) * SECTOR - offset;
            let end = end.min(bytes.len());
            if is_persisted || rng.below(100) < persist_percent {
                if file.len() < offset + end {
                    file.resize(offset + end, 0);
                }
                file[offset + from..offset + end].copy_from_slice(&bytes[from..end]);
            }
            from = end;
        }
    }
    file
}

/// Returns the allowed contents of a sector. Each write since the last flush may or may not have persisted.
fn allowed(ops: &[GuestOp], start: &[u8], cut: usize, sector: u64) -> Vec<Vec<u8>> {
    let at = sector as usize * SECTOR;
    let mut values = vec![start[at..at + SECTOR].to_vec()];
    let flushed = ops.iter().rposition(|op| op.kind == OpKind::Flushed && op.start_step <= cut).unwrap_or(0);
    for (index, op) in ops.iter().enumerate().filter(|(_, op)| op.start_step <= cut) {
        if !(op.first..op.first + op.sectors).contains(&sector) {
            continue;
        }
        let value = match op.kind {
            OpKind::Write(number) => content(number, sector),
            OpKind::Zero | OpKind::Discard => content(0, sector),
            OpKind::Flushed => continue,
        };
        // A discarded sector may keep its old data until it is written.
        if index < flushed && op.kind != OpKind::Discard {
            values.clear();
        }
        values.push(value);
    }
    values
}

#[derive(Debug, Default)]
struct Score {
    cases: usize,
    opened: usize,
    rejected: usize,
    wrong: usize,
}

impl Score {
    fn check(&mut self, images: &Images, chain: &[(&str, DiskFormat)], ops: &[GuestOp], start: &[u8], cut: usize) {
        self.cases += 1;
        let image = match images.open(chain) {
            Ok(image) => image,
            Err(error) => {
                eprintln!("rejected at step {cut}: {error}");
                self.rejected += 1;
                return;
            }
        };
        self.opened += 1;
        let mut found = vec![0; DISK_BYTES as usize];
        let read = image.read(0, &mut found);
        let is_right = |sector: u64| {
            let at = sector as usize * SECTOR;
            allowed(ops, start, cut, sector).iter().any(|value| *value == found[at..at + SECTOR])
        };
        let wrong = (0..DISK_BYTES / SECTOR as u64).find(|sector| !is_right(*sector));
        if read.is_err() || wrong.is_some() {
            eprintln!("wrong at step {cut}: {read:?}, sector {wrong:?}");
            self.wrong += 1;
        }
    }
}

/// Leaks are allowed, errors are not: exit code 3 is leaks alone.
fn has_no_errors(images: &Images, name: &str) -> bool {
    let check = Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(images.path(name)).output().unwrap();
    let is_sound = matches!(check.status.code(), Some(0 | 3));
    if !is_sound {
        eprintln!("{}{}", String::from_utf8_lossy(&check.stdout), String::from_utf8_lossy(&check.stderr));
    }
    is_sound
}

/// Creates the image `disk.qcow2` and returns its backing chain.
type Make = fn(&Images) -> Vec<(&'static str, DiskFormat)>;

fn fresh(options: &'static str) -> impl Fn(&Images) -> Vec<(&'static str, DiskFormat)> {
    move |images| {
        images.qemu_img(&["create", "-f", "qcow2", "-o", options, "disk.qcow2", "1M"]);
        Vec::new()
    }
}

fn source(images: &Images) {
    let bytes: Vec<u8> = (0..DISK_BYTES / SECTOR as u64).flat_map(|sector| content(7, sector)).collect();
    images.raw("source.raw", &bytes);
}

fn compressed(images: &Images) -> Vec<(&'static str, DiskFormat)> {
    source(images);
    let options = "cluster_size=4k";
    images.qemu_img(&["convert", "-c", "-f", "raw", "-O", "qcow2", "-o", options, "source.raw", "disk.qcow2"]);
    Vec::new()
}

fn over_a_base(images: &Images) -> Vec<(&'static str, DiskFormat)> {
    source(images);
    let options = "cluster_size=4k";
    images.qemu_img(&["create", "-f", "qcow2", "-o", options, "-b", "source.raw", "-F", "raw", "disk.qcow2"]);
    vec![("source.raw", DiskFormat::Raw)]
}

fn with_a_snapshot(images: &Images) -> Vec<(&'static str, DiskFormat)> {
    source(images);
    let options = "cluster_size=512";
    images.qemu_img(&["convert", "-f", "raw", "-O", "qcow2", "-o", options, "source.raw", "disk.qcow2"]);
    images.qemu_img(&["snapshot", "-c", "before", "disk.qcow2"]);
    Vec::new()
}

/// Returns the smallest size, in clusters, that the refcount table had after a workload.
fn crashes(name: &str, make: impl Fn(&Images) -> Vec<(&'static str, DiskFormat)>) -> u32 {
    let rounds: u64 = std::env::var("CRASH_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(1);
    let (mut score, mut errors) = (Score::default(), 0);
    let images = Images::new();
    let mut table_clusters = u32::MAX;
    let hosts = [IoEngine::Uring, IoEngine::Threads].map(|engine| [(engine, None), (engine, Some(4096))]).concat();
    for (round, (engine, alignment)) in (0..rounds * 4).zip(hosts.into_iter().cycle()) {
        let mut rng = Xorshift(0x9e37_79b9_7f4a_7c15 ^ (round + 1));
        let mut chain = vec![("disk.qcow2", DiskFormat::Qcow2)];
        chain.extend(make(&images));
        let before = fs::read(images.path("disk.qcow2")).unwrap();
        let image = images.open_with(&chain, alignment, engine).unwrap();
        let mut start = vec![0; DISK_BYTES as usize];
        image.read(0, &mut start).unwrap();
        image.file().journal.start();
        let ops = work(&image, &mut rng, 100);
        let steps = image.file().journal.take();
        drop(image);
        table_clusters = table_clusters.min(refcount_table_clusters(&fs::read(images.path("disk.qcow2")).unwrap()));
        // An odd stride, to avoid aliasing with the workload's write pattern.
        let stride = if rounds > 1 { 1 } else { (steps.len() / 15) | 1 };
        for (at, cut) in (0..steps.len()).step_by(stride).enumerate() {
            let persist_percent = [0, 50, 100][at % 3];
            fs::write(images.path("disk.qcow2"), after_crash(&before, &steps, cut, persist_percent, &mut rng)).unwrap();
            if rounds > 1 || at % 4 == 0 {
                errors += usize::from(!has_no_errors(&images, "disk.qcow2"));
            }
            score.check(&images, &chain, &ops, &start, cut);
        }
        fs::remove_file(images.path("disk.qcow2")).unwrap();
    }
    println!("{name}: {score:?}, errors for qemu-img: {errors}");
    assert_eq!((score.rejected, score.wrong, errors), (0, 0, 0), "{name}: {score:?}");
    table_clusters
}

#[test]
fn an_image_that_outgrows_its_refcount_table_survives_a_crash_at_every_step() {
    let make = |images: &Images| {
        images.create_with_nearly_full_refcount_table("disk.qcow2", DISK_BYTES as usize);
        Vec::new()
    };
    assert_eq!(crashes("a full refcount table", make), 2);
}

#[test]
fn an_image_with_many_small_tables_survives_a_crash_at_every_step() {
    crashes("clusters of 512 bytes", fresh("cluster_size=512"));
}

#[test]
fn an_image_of_usual_clusters_survives_a_crash_at_every_step() {
    crashes("clusters of 64 KiB", fresh("cluster_size=64k"));
    crashes("version 2", fresh("compat=0.10,cluster_size=4k"));
    crashes("counts of one bit", fresh("cluster_size=512,refcount_bits=1"));
}

#[test]
fn prefilled_images_survive_a_crash_at_every_step() {
    for (name, make) in
        [("compressed", compressed as Make), ("over a base", over_a_base), ("with a snapshot", with_a_snapshot)]
    {
        crashes(name, make);
    }
}
