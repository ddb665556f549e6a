//! Progress reports, by which hostd distinguishes a slow worker from a stalled one.

use std::fs;
use std::sync::Arc;

use backup_protocol::*;
use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{FileType, ReadBackend};

use super::fixture::*;
use crate::execute;

fn reports(access: &Access, operation: Operation, host: Host) -> Vec<(u64, u64)> {
    let progress = host.progress.clone();
    execute(&Request { access: access.clone(), operation }, Arc::new(host)).unwrap();
    progress.lock().unwrap().clone()
}

#[test]
fn store_calls_and_cache_reads_report_progress_with_the_last_figures() {
    let fixture = Fixture::new();
    for seed in 0..5 {
        fixture.backup(&mut Disk::random(4096, seed), None);
    }
    // List reads the config, the key and five ledger files, and lists two directories. The second run hits the cache.
    for _ in 0..2 {
        assert_eq!(reports(&fixture.access, Operation::List, Host::default()), [(0, 0); 9]);
    }
    for operation in [Operation::Probe, Operation::Prune] {
        assert!(!reports(&fixture.access, operation, Host::default()).is_empty());
    }
    let host = Host::with(&[&Disk::random(MIB, 9)]);
    let progress = host.progress.clone();
    let host = host.on_commit(move || {
        progress.lock().unwrap().clear();
        true
    });
    let during_commit = reports(&fixture.access, Operation::Backup(Box::new(host.order(None))), host);
    assert!(during_commit.len() > 5 && during_commit.iter().all(|report| *report == (MIB, MIB)), "{during_commit:?}");
}

#[test]
fn a_recent_tree_pack_is_not_loaded_again() {
    let fixture = Fixture::new();
    fixture.backup(&mut Disk::random(4096, 1), None);
    let pack = fixture.live_packs().into_iter().find(|pack| pack.blob_type() == BlobType::Tree).unwrap();
    let backend = fixture.repository.backend();
    let read = || backend.read_partial(FileType::Pack, &pack.id, true, 0, 32).unwrap();
    let first = read();
    fs::remove_dir_all(fixture.access.cache.as_ref().unwrap()).unwrap();
    fs::remove_dir_all(fixture.root().join("data")).unwrap();
    assert_eq!(read(), first);
}

#[test]
fn a_tree_pack_in_the_cache_is_verified_once() {
    let fixture = Fixture::new();
    for seed in 0..10 {
        fixture.backup(&mut Disk::random(4096, seed), None);
    }
    let packs: Vec<_> = fixture.live_packs().into_iter().filter(|pack| pack.blob_type() == BlobType::Tree).collect();
    assert_eq!(packs.len(), 10, "more than stay in memory");
    let backend = fixture.repository.backend();
    let read = |pack: &IndexPack| backend.read_partial(FileType::Pack, &pack.id, true, 32, 32).unwrap();
    let first: Vec<_> = packs.iter().map(read).collect();
    // A second verification would find this damage outside the range, and then need the repository.
    let cached = walk(fixture.access.cache.as_ref().unwrap());
    cached.iter().filter(|path| path.is_file()).for_each(|path| flip_bit(path, 0));
    fs::remove_dir_all(fixture.root().join("data")).unwrap();
    assert_eq!(packs.iter().map(read).collect::<Vec<_>>(), first);
}
