//! A disk model, an environment and a repository for tests.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use backup_protocol::*;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{FileType, Id};
use tempfile::TempDir;

use crate::error::{Result, catch_panic};
use crate::prune::GracePeriods;
use crate::repository::Repository;
use crate::store::{self, NamedStore, Store, checksum, file_name};
use crate::{DiskSource, DiskTarget, Environment, OverlayTarget, execute, index};

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const KEY: &str = "correct-recovery-key-4711";
pub(crate) const VM_NAME: &str = "payroll-database";
const BLOCK: u64 = 4096;

/// A disk as a byte array, which tracks allocated and changed blocks as a qcow2 layer does.
#[derive(Clone)]
pub(crate) struct Disk {
    pub id: &'static str,
    pub bytes: Arc<Vec<u8>>,
    allocated: Vec<bool>,
    changed: Vec<bool>,
    pub knows_changes: bool,
    pub unreadable_offset: Option<u64>,
}

impl Disk {
    pub(crate) fn new(id: &'static str, size: u64) -> Self {
        let (bytes, allocated, changed) = Default::default();
        let mut disk = Self { id, bytes, allocated, changed, knows_changes: true, unreadable_offset: None };
        disk.resize(size);
        disk
    }

    /// A disk that is full of random data.
    pub(crate) fn random(size: u64, seed: u64) -> Self {
        let mut disk = Self::new("root", size);
        disk.write_random(0..size, seed);
        disk
    }

    pub(crate) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub(crate) fn resize(&mut self, size: u64) {
        let mut bytes = vec![0; size as usize];
        let common = bytes.len().min(self.bytes.len());
        bytes[..common].copy_from_slice(&self.bytes[..common]);
        self.bytes = Arc::new(bytes);
        self.allocated.resize(size.div_ceil(BLOCK) as usize, false);
        self.changed.resize(size.div_ceil(BLOCK) as usize, false);
    }

    pub(crate) fn write(&mut self, offset: u64, data: &[u8]) {
        Arc::make_mut(&mut self.bytes)[offset as usize..][..data.len()].copy_from_slice(data);
        let blocks = (offset / BLOCK) as usize..(offset + data.len() as u64).div_ceil(BLOCK) as usize;
        self.allocated[blocks.clone()].fill(true);
        self.changed[blocks].fill(true);
    }

    pub(crate) fn write_random(&mut self, range: Range<u64>, seed: u64) {
        let mut data = vec![0; (range.end - range.start) as usize];
        StdRng::seed_from_u64(seed).fill_bytes(&mut data);
        self.write(range.start, &data);
    }

    /// The range must be aligned to 4096 bytes.
    pub(crate) fn discard(&mut self, range: Range<u64>) {
        self.write(range.start, &vec![0; (range.end - range.start) as usize]);
        self.allocated[(range.start / BLOCK) as usize..(range.end / BLOCK) as usize].fill(false);
    }

    pub(crate) fn checkpoint(&mut self) {
        self.changed.fill(false);
    }

    /// The size of the 4 MiB parts that have both data and a change.
    pub(crate) fn changed_part_bytes(&self) -> u64 {
        let parts = self.allocated.chunks(1024).zip(self.changed.chunks(1024)).zip(self.bytes.chunks(4 << 20));
        parts.filter(|((a, c), _)| a.contains(&true) && c.contains(&true)).map(|(_, part)| part.len() as u64).sum()
    }

    fn ranges(&self, blocks: &[bool]) -> Vec<Range<u64>> {
        let blocks = (0..).zip(blocks).filter(|(_, is_set)| **is_set);
        blocks.map(|(block, _)| block * BLOCK..self.size().min((block + 1) * BLOCK)).collect()
    }
}

struct ModelSource {
    disk: Disk,
    data: Vec<Range<u64>>,
    changed: Vec<Range<u64>>,
    reads: Arc<Mutex<Vec<Range<u64>>>>,
}

impl DiskSource for ModelSource {
    fn data_ranges(&self) -> &[Range<u64>] {
        &self.data
    }

    fn changed(&self) -> Option<&[Range<u64>]> {
        self.disk.knows_changes.then_some(&self.changed)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let range = offset..offset + buffer.len() as u64;
        if self.disk.unreadable_offset.is_some_and(|bad| range.contains(&bad)) {
            return Err(io::Error::other("bad sector"));
        }
        buffer.copy_from_slice(&self.disk.bytes[range.start as usize..range.end as usize]);
        self.reads.lock().unwrap().push(range);
        Ok(())
    }
}

#[derive(Default)]
pub struct Target {
    pub bytes: Mutex<Vec<u8>>,
    pub writes: Mutex<Vec<Range<u64>>>,
    pub is_synced: AtomicBool,
    pub is_broken: AtomicBool,
}

impl DiskTarget for Arc<Target> {
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if self.is_broken.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        assert_eq!(offset % BLOCK, 0);
        self.bytes.lock().unwrap()[offset as usize..][..data.len()].copy_from_slice(data);
        self.writes.lock().unwrap().push(offset..offset + data.len() as u64);
        self.is_synced.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.is_synced.store(true, Ordering::SeqCst);
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct Host {
    pub disks: Vec<Disk>,
    pub reads: Arc<Mutex<Vec<Range<u64>>>>,
    pub target: Arc<Target>,
    pub progress: Arc<Mutex<Vec<(u64, u64)>>>,
    pub on_commit: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl Host {
    pub(crate) fn with(disks: &[&Disk]) -> Self {
        Self { disks: disks.iter().map(|disk| (*disk).clone()).collect(), ..Self::default() }
    }

    pub(crate) fn on_commit(self, hook: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { on_commit: Some(Box::new(hook)), ..self }
    }

    /// All backups have the same time, so only the backup's own logic can keep mtimes apart.
    pub(crate) fn order(&self, parent: Option<&Stored>) -> BackupOrder {
        let label = Label {
            site: "site-1".into(),
            vm_id: "vm-1".into(),
            vm_name: VM_NAME.into(),
            at_ms: 1_700_000_000_123,
            consistency: "frozen".into(),
            schedule: Some("nightly".into()),
        };
        let disk = |disk: &Disk| ManifestDisk { id: disk.id.into(), name: disk.id.into(), size_bytes: disk.size() };
        let input = |disk: &Disk| DiskInput {
            chain: vec![InputLayer { path: disk.id.into(), qcow2: false }],
            changed_layers: None,
        };
        let definition = serde_json::json!({ "name": VM_NAME, "memory_mib": 2048 });
        BackupOrder {
            manifest: Manifest { label, disks: self.disks.iter().map(disk).collect(), definition },
            sources: self.disks.iter().map(input).collect(),
            parent: parent.map(|parent| parent.info.id.clone()),
            recheck: None,
        }
    }
}

impl Environment for Host {
    fn open_source(&self, input: &DiskInput, _size_bytes: u64) -> io::Result<Box<dyn DiskSource>> {
        let disk = self.disks.iter().find(|disk| input.chain[0].path == Path::new(disk.id)).unwrap().clone();
        let (data, changed) = (disk.ranges(&disk.allocated), disk.ranges(&disk.changed));
        Ok(Box::new(ModelSource { disk, data, changed, reads: self.reads.clone() }))
    }

    fn open_target(&self, _path: &Path, size_bytes: u64) -> io::Result<Box<dyn DiskTarget>> {
        *self.target.bytes.lock().unwrap() = vec![0; size_bytes as usize];
        Ok(Box::new(self.target.clone()))
    }

    fn open_overlay(&self, _path: &Path, _size_bytes: u64) -> io::Result<Box<dyn OverlayTarget>> {
        unreachable!("the worker's tests cover updates, with real images")
    }

    /// The path of the export stands for its mount.
    fn mount_nfs(&self, export: &str, _version: Option<&str>) -> io::Result<PathBuf> {
        Path::new(export.split_once(':').unwrap().1).canonicalize()
    }

    fn progress(&self, done_bytes: u64, total_bytes: u64) {
        assert!(done_bytes <= total_bytes);
        self.progress.lock().unwrap().push((done_bytes, total_bytes));
    }

    fn may_commit(&self) -> bool {
        self.on_commit.as_ref().is_none_or(|hook| hook())
    }
}

/// A repository that stays open, so that tests can intercept its store.
#[derive(Clone)]
pub(crate) struct Fixture {
    pub directory: Arc<TempDir>,
    pub access: Access,
    pub repository: Repository,
}

pub(crate) fn access(location: Location) -> Access {
    Access { location, key: Secret(KEY.into()), cache: None }
}

pub(crate) fn request(access: &Access, operation: Operation) -> Result<Response, Failure> {
    execute(&Request { access: access.clone(), operation }, Arc::new(Host::default()))
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let directory = TempDir::new().unwrap();
        Self::create(Location::Directory(directory.path().join("repository")), directory)
    }

    pub(crate) fn create(location: Location, directory: TempDir) -> Self {
        let access = Access { cache: Some(directory.path().join("cache")), ..access(location) };
        assert_eq!(request(&access, Operation::Create), Ok(Response::Empty));
        let store = store::connect(&access.location, store::s3::RequestLimits::DEFAULT, &Host::default()).unwrap();
        let repository = Repository::open(store, &access.key, access.cache.as_deref()).unwrap();
        Self { directory: Arc::new(directory), access, repository }
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.directory.path().join("repository")
    }

    pub(crate) fn without_cache(&self) -> Self {
        Self { repository: self.repository.without_cache(), ..self.clone() }
    }

    /// The same repository, with a hook that runs before each access to the store and can fail it.
    pub(crate) fn with_hook(&self, hook: impl Fn(Call, FileType) -> Result<()> + Send + Sync + 'static) -> Self {
        self.with_hooks(Box::new(hook), Box::new(|_, _| Ok(())))
    }

    /// The same repository, in which a read fails with EIO if `fails` returns true for the file's name and the range.
    pub(crate) fn with_eio(&self, fails: impl Fn(&str, Range<u64>) -> bool + Send + Sync + 'static) -> Self {
        let read_hook = move |name: &str, range| match fails(name, range) {
            true => Err(store::directory::io_error("read", name, &io::Error::from_raw_os_error(5))),
            false => Ok(()),
        };
        self.with_hooks(Box::new(|_, _| Ok(())), Box::new(read_hook))
    }

    fn with_hooks(&self, hook: Hook, read_hook: ReadHook) -> Self {
        let mut fixture = self.clone();
        fixture.repository.store = Arc::new(HookedStore { store: self.repository.store.clone(), hook, read_hook });
        fixture
    }

    pub(crate) fn run(&self, operation: Operation, host: Host) -> Result<Response, Failure> {
        catch_panic(|| crate::run(&self.repository, &operation, Arc::new(host)))
            .map_err(|error| error.into_failure("test"))
    }

    pub(crate) fn submit(&self, order: BackupOrder, host: Host) -> Result<Stored, Failure> {
        match self.run(Operation::Backup(Box::new(order)), host)? {
            Response::Stored(stored) => Ok(stored),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn try_backup(&self, host: Host, parent: Option<&Stored>) -> Result<Stored, Failure> {
        self.submit(host.order(parent), host)
    }

    pub(crate) fn backup(&self, disk: &mut Disk, parent: Option<&Stored>) -> Stored {
        let stored = self.try_backup(Host::with(&[disk]), parent).unwrap();
        disk.checkpoint();
        stored
    }

    pub(crate) fn restore(&self, backup: &str, disk: &str) -> Result<Vec<u8>, Failure> {
        let host = Host::default();
        let target = host.target.clone();
        self.run(Operation::Restore { backup: backup.into(), disk: disk.into(), target: "target".into() }, host)?;
        assert!(target.is_synced.load(Ordering::SeqCst));
        Ok(std::mem::take(&mut target.bytes.lock().unwrap()))
    }

    #[track_caller]
    pub(crate) fn assert_restores(&self, backup: &Stored, disk: &Disk) {
        assert!(self.restore(&backup.info.id, disk.id).unwrap() == *disk.bytes, "disk {} differs", disk.id);
    }

    pub(crate) fn list(&self) -> Vec<String> {
        match self.run(Operation::List, Host::default()).unwrap() {
            Response::Backups(backups) => backups.into_iter().map(|backup| backup.id).collect(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn ledger(&self) -> Vec<LedgerEntry> {
        match self.run(Operation::Ledger, Host::default()).unwrap() {
            Response::Ledger(entries) => entries,
            other => panic!("{other:?}"),
        }
    }

    /// A backup of the schedule `nightly` that is dated `day`.
    pub(crate) fn backup_with(&self, disks: &[&Disk], day: u64, provenance: Provenance) -> String {
        let host = Host::with(disks);
        let mut order = host.order(None);
        order.manifest.label.at_ms = day * 86_400_000;
        order.manifest.definition[PROVENANCE_KEY] = serde_json::json!(provenance);
        self.submit(order, host).unwrap().info.id
    }

    pub(crate) fn delete(&self, id: &str) -> Result<Response, Failure> {
        self.run(Operation::Delete { backups: vec![id.into()] }, Host::default())
    }

    pub(crate) fn try_verify(&self, index: u32, count: u32) -> Result<Verification, Failure> {
        match self.run(Operation::Verify { slice: Slice { index, count } }, Host::default())? {
            Response::Verified(verification) => Ok(verification),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn verify(&self) -> Verification {
        self.try_verify(0, 1).unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_healthy(&self) {
        let Verification { problems, damaged_backups, .. } = self.verify();
        assert_eq!((problems, damaged_backups), (vec![], vec![]));
    }

    /// Prunes as if all packs and the marks of earlier prunes were a day old. Returns the freed bytes.
    pub(crate) fn prune_a_day_later(&self) -> Result<u64, Failure> {
        let zero = jiff::SignedDuration::ZERO;
        match crate::prune::run(
            &self.repository,
            GracePeriods { before_deletion: zero, min_pack_age: zero, ..GracePeriods::DEFAULT },
        ) {
            Ok(Response::Pruned { freed_bytes, .. }) => Ok(freed_bytes),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.into_failure("test")),
        }
    }

    pub(crate) fn files(&self, kind: FileType) -> Vec<PathBuf> {
        self.repository.list(kind).unwrap().iter().map(|id| self.root().join(file_name(kind, id))).collect()
    }

    pub(crate) fn live_packs(&self) -> Vec<IndexPack> {
        let mut packs = Vec::new();
        let collect = |_, file: rustic_core::repofile::IndexFile| {
            packs.extend(file.packs);
            Ok(())
        };
        index::scan(&self.repository.without_cache(), collect).unwrap();
        packs
    }

    /// The pack file that holds a blob, and the blob's offset in it.
    pub(crate) fn locate(&self, kind: BlobType, id: Id) -> (PathBuf, u64) {
        let locate = |pack: IndexPack| {
            let blob = pack.blobs.iter().find(|blob| (blob.tpe, *blob.id) == (kind, id))?;
            Some((self.root().join(file_name(FileType::Pack, &pack.id)), blob.location.offset.into()))
        };
        self.live_packs().into_iter().find_map(locate).unwrap()
    }

    /// Locates the given MiB of a disk.
    pub(crate) fn locate_chunk(&self, disk: &Disk, chunk: usize) -> (PathBuf, u64) {
        self.locate(BlobType::Data, checksum(disk.bytes.chunks(MIB as usize).nth(chunk).unwrap()))
    }
}

pub(crate) fn keep_last(last: u32) -> Retention {
    Retention { last, daily: 0, weekly: 0, monthly: 0, yearly: 0, zone: "UTC".into() }
}

/// In the first history of `site-1`, under a retention that keeps the last backups.
pub(crate) fn made_at(seq: u64, last: u32) -> Provenance {
    let retention = Some(keep_last(last));
    Provenance {
        timeline_id: "first".into(),
        generation: 0,
        seq,
        failover_claim: 0,
        is_standby: false,
        retention,
        group: None,
        min_sort_time_ms: None,
    }
}

/// The retention of the schedule `nightly`, on a site that was never restored.
pub(crate) fn retention_order(last: u32) -> RetentionOrder {
    RetentionOrder {
        site: "site-1".into(),
        schedule: Some("nightly".into()),
        project: None,
        retention: keep_last(last),
        timelines: vec![(0, "first".into())],
        is_preview: false,
    }
}

pub(crate) fn flip_bit(path: &Path, offset: u64) {
    let mut data = fs::read(path).unwrap();
    data[offset as usize] ^= 1;
    fs::write(path, data).unwrap();
}

/// All files and directories below a directory.
pub(crate) fn walk(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { [walk(&path), vec![path]].concat() } else { vec![path] }).collect()
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, Failure>, kind: FailureKind, text: &str) {
    let Err(failure) = result else { panic!("succeeded, but should fail with {text:?}") };
    assert!(failure.kind == kind && failure.message.contains(text), "{failure:?}");
    assert!(!failure.message.contains('\n') && !failure.message.contains(KEY), "{failure:?}");
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Call {
    List,
    Read,
    Write,
    Remove,
}

type Hook = Box<dyn Fn(Call, FileType) -> Result<()> + Send + Sync>;
type ReadHook = Box<dyn Fn(&str, Range<u64>) -> Result<()> + Send + Sync>;

struct HookedStore {
    store: Arc<dyn Store>,
    hook: Hook,
    read_hook: ReadHook,
}

impl Store for HookedStore {
    fn location(&self) -> String {
        self.store.location()
    }

    fn named_files(&self) -> &dyn NamedStore {
        self.store.named_files()
    }

    fn probe_repository_exists(&self) -> Result<bool> {
        self.store.probe_repository_exists()
    }

    fn create(&self) -> Result<()> {
        self.store.create()
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        (self.hook)(Call::List, kind).and_then(|()| self.store.list(kind))
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        (self.read_hook)(&file_name(kind, id), 0..u64::MAX)?;
        (self.hook)(Call::Read, kind).and_then(|()| self.store.read(kind, id))
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
        (self.read_hook)(&file_name(kind, id), offset.into()..u64::from(offset) + u64::from(length))?;
        (self.hook)(Call::Read, kind).and_then(|()| self.store.read_range(kind, id, offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()> {
        (self.hook)(Call::Write, kind).and_then(|()| self.store.write(kind, id, content))
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        (self.hook)(Call::Remove, kind).and_then(|()| self.store.remove(kind, id))
    }
}
