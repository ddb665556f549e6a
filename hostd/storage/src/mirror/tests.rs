use std::cell::Cell;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use proptest::prelude::*;
use rustix::fs::{FallocateFlags, fallocate};
use statemachine::storage::{MIB, Progress, VolumeCopy, VolumeId};
use uuid::Uuid;

use super::*;
use crate::error::reject;
use crate::{Error, Result};

const CHUNK: u64 = 64 << 10;
const LIMITS: Limits = Limits { downtime: Duration::ZERO, bytes_per_second: None };

/// Offset, length and fill byte. Fill 0 writes zeros, and fill 1 punches a hole.
type Change = (u64, u64, u8);

/// Applies the next batch of changes each time the source checks whether it has stopped, and stops after the last.
struct Guest {
    files: Vec<PathBuf>,
    batches: Vec<Vec<Change>>,
    dirty: Vec<Range<u64>>,
    /// Reported as dirty in every round.
    always_dirty: Option<Range<u64>>,
}

impl RunningGuest for Guest {
    fn start_dirty_log(&mut self, _: &str) -> Result {
        Ok(())
    }

    fn take_dirty_ranges(&mut self, _: &str) -> Result<Vec<Range<u64>>> {
        Ok(self.dirty.drain(..).chain(self.always_dirty.clone()).collect())
    }

    fn has_stopped(&mut self) -> Result<bool> {
        for (offset, len, fill) in self.batches.pop().unwrap_or_default() {
            for file in self.files.iter().map(|path| File::options().write(true).open(path).unwrap()) {
                match fill {
                    1 => fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len).unwrap(),
                    _ => file.write_all_at(&vec![fill; len as usize], offset).unwrap(),
                }
            }
            self.dirty.push(offset / CHUNK * CHUNK..(offset + len).next_multiple_of(CHUNK));
        }
        Ok(self.batches.is_empty())
    }
}

fn idle() -> Guest {
    Guest { files: Vec::new(), batches: Vec::new(), dirty: Vec::new(), always_dirty: None }
}

struct Domain {
    free_bytes: u64,
    synchronized: Cell<u32>,
}

impl Observer for Domain {
    fn check_space(&self, bytes: u64) -> Result {
        if bytes > self.free_bytes { reject("no space") } else { Ok(()) }
    }

    fn on_progress(&self, _: Progress) -> Result {
        Ok(())
    }

    fn on_converged(&self) -> Result {
        self.synchronized.set(self.synchronized.get() + 1);
        Ok(())
    }
}

fn mirror(sources: Vec<SourceFile>, mut guest: Guest, targets: &[TargetFile], free_bytes: u64) -> Result {
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let source = std::thread::spawn(move || send(&mut near, Ok(sources), &mut guest, LIMITS));
    let domain = Domain { free_bytes, synchronized: Cell::new(0) };
    let received = receive(&mut far, targets, &domain);
    drop(far);
    assert_eq!(source.join().unwrap().is_ok(), received.is_ok());
    assert_eq!(domain.synchronized.get(), u32::from(received.is_ok()));
    received
}

fn source(path: PathBuf, changes: ChangeTracking) -> SourceFile {
    SourceFile { path, changes }
}

fn target(path: PathBuf) -> TargetFile {
    TargetFile { path, preallocated: false, parent: None }
}

fn sh(dir: &Path, lines: &str) -> String {
    let output = Command::new("sh").args(["-ec", lines]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{lines}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn config() -> ProptestConfig {
    ProptestConfig { cases: 12, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_copies_equal_files_that_changed_and_grew_until_the_guest_stopped(
        batches in prop::collection::vec(prop::collection::vec((0..5 * MIB, 1..1500u64 << 10, 0..5u8), 1..5), 1..5),
        preallocated: bool,
    ) {
        let dir = tempfile::tempdir().unwrap();
        sh(dir.path(), "head -c 2000001 /dev/urandom >top; truncate -s 4000003 top; cp top vars");
        let path = |name| dir.path().join(name);
        let sources = vec![source(path("top"), ChangeTracking::DirtyLog("root".to_owned())), source(path("vars"), ChangeTracking::Untracked)];
        let guest = Guest { files: vec![path("top"), path("vars")], batches, ..idle() };
        let targets = [TargetFile { preallocated, ..target(path("top2")) }, target(path("vars2"))];
        mirror(sources, guest, &targets, u64::MAX).unwrap();
        sh(dir.path(), "cmp top top2; cmp vars vars2");
        let copy = path("top2").metadata().unwrap();
        prop_assert!(!preallocated || copy.blocks() * 512 >= copy.len());
    }
}

#[test]
fn a_copied_chain_reads_the_same_without_its_originals_and_keeps_its_holes() {
    let dir = tempfile::tempdir().unwrap();
    let [base, top, base2, top2] = [1, 2, 3, 4].map(|id| VolumeId(Uuid::from_u128(id)));
    sh(
        dir.path(),
        &format!(
            "head -c 1M /dev/urandom >{base}; truncate -s 1T {base}; qemu-img create -qf qcow2 -b {base} -F raw {top} 64M
             qemu-io -c 'write -P 7 500k 3M' {top}; qemu-img convert {top} expected"
        ),
    );
    let path = |id: VolumeId| dir.path().join(id.to_string());
    let sources = vec![source(path(base), ChangeTracking::Immutable), source(path(top), ChangeTracking::Immutable)];
    let parent = Some(VolumeCopy { from: base, to: base2 });
    mirror(sources, idle(), &[target(path(base2)), TargetFile { parent, ..target(path(top2)) }], 8 * MIB).unwrap();
    sh(dir.path(), &format!("rm {base} {top}; qemu-img check {top2}; qemu-img compare {top2} expected"));
    assert!(path(base2).metadata().unwrap().blocks() * 512 < 2 * MIB);
}

#[test]
fn the_copy_fails_with_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    sh(dir.path(), "head -c 17M /dev/urandom >top");
    let path = |name| dir.path().join(name);
    let sources = |name| vec![source(path(name), ChangeTracking::DirtyLog("root".to_owned()))];
    let fails = |result: Result, cause: &str| {
        assert!(matches!(&result, Err(Error::Rejected(why)) if why.contains(cause)), "{result:?}")
    };

    fails(mirror(sources("top"), idle(), &[target(path("a"))], 16 * MIB), "no space");
    assert!(fs::read(path("a")).unwrap().is_empty(), "nothing is written to a domain that is too small");
    fails(mirror(sources("gone"), idle(), &[target(path("b"))], u64::MAX), "cannot find");
    let busy = Guest { always_dirty: Some(0..17 * MIB), ..idle() };
    fails(mirror(sources("top"), busy, &[target(path("c"))], u64::MAX), "faster than they can be copied");
    let parent = Some(VolumeCopy { from: VolumeId(Uuid::from_u128(1)), to: VolumeId(Uuid::from_u128(2)) });
    fails(
        mirror(sources("top"), idle(), &[TargetFile { parent, ..target(path("d")) }], u64::MAX),
        "does not name its parent",
    );
}
