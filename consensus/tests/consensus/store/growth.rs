//! States of any size are written, read and sent. The format of the first release is still read.

use std::path::Path;
use std::sync::Arc;

use consensus::store::snapshot::{MANIFEST_FORMAT, MANIFEST_FORMAT_ENTRIES, Manifest, Snapshots, StateId};
use consensus::store::{Store, StoreConfig};
use consensus::types::Entry;
use openraft::storage::RaftStateMachine;
use statemachine::batch::Head;
use statemachine::codec::{self, MAX_PAYLOAD, RecordKind};
use statemachine::event::VmDefined;
use statemachine::state::{FirstBoot, LegacyStateSnapshot, RunStrategy, VmSpec};
use statemachine::{Fold, Stamp, VmId};
use uuid::Uuid;

use crate::store::world::*;

/// The feature level of release 0.1, which wrote the state as one value.
const LEVEL_OF_ONE_VALUE: u32 = 3;
/// With 16 KiB of user data each, this many VMs exceed one record.
const TOO_MANY: u64 = 1100;

/// Production sizes, because these tests write many megabytes.
fn world() -> World {
    World { config: StoreConfig::default(), ..World::new() }
}

/// The entries of a site with this many VMs, one VM per entry.
fn site(level: u32, vms: u64) -> Vec<Entry> {
    let mut chain = Chain::default();
    let born = chain.site_init_at(level);
    let defined = (1..=vms).map(|number| chain.seal(vec![defined(number).into()]));
    [born].into_iter().chain(defined).zip(1..).map(|(sealed, index)| entry(1, index, vec![sealed])).collect()
}

fn defined(number: u64) -> VmDefined {
    let name = format!("vm{number}");
    let first_boot = FirstBoot {
        host_name: name.clone(),
        user: None,
        interfaces: Vec::new(),
        dns: Vec::new(),
        user_data: Some("#".repeat(FirstBoot::MAX_USER_DATA_BYTES)),
    };
    let spec = Arc::new(VmSpec { first_boot: Some(first_boot), ..VmSpec::default() });
    let vm = VmId(Uuid::from_u128(u128::from(number)));
    VmDefined { vm, name, cluster: statemachine::ClusterId(1), spec, run_strategy: RunStrategy::Manual }
}

async fn host_with(world: &World, entries: Vec<Entry>) -> Store {
    let mut store = world.open().await.expect("opens");
    append(&mut store, entries.clone()).await.expect("durable");
    apply(&mut store, entries).await.expect("applied");
    store
}

fn current(store: &Store) -> Arc<Manifest> {
    store.snapshots.current().expect("a snapshot").manifest
}

/// The state encoding of the first releases.
fn as_one_value(fold: &Fold) -> Vec<u8> {
    let file: (Head, Stamp, LegacyStateSnapshot) = (fold.head, fold.stamp, LegacyStateSnapshot::from(&fold.state));
    codec::encode(&file)
}

#[tokio::test]
async fn a_state_file_of_the_first_release_is_repaired_in_its_format() {
    let world = world();
    let mut store = host_with(&world, site(LEVEL_OF_ONE_VALUE, 20)).await;
    build_snapshot(&mut store).await.expect("built");
    assert_eq!(current(&store).format, MANIFEST_FORMAT_ENTRIES);
    let fold = store.fold.borrow().clone();
    let file = codec::frame_record(RecordKind::SnapshotState, &as_one_value(&fold));
    let state = StateId { bytes: file.len() as u64, hash: *blake3::hash(&file).as_bytes() };
    let manifest = Manifest { format: MANIFEST_FORMAT, state, ..Manifest::clone(&current(&store)) };
    Snapshots::rewrite_state(&world.disk, &world.dir.join("snapshots"), &manifest, &fold).expect("the same hash");
}

#[tokio::test]
async fn a_state_beyond_one_record_is_written_read_again_and_sent() {
    let (world, newcomer) = (world(), self::world());
    let mut store = host_with(&world, site(LEVEL_OF_ONE_VALUE, TOO_MANY)).await;
    assert!(as_one_value(&store.fold.borrow()).len() > MAX_PAYLOAD, "the state must exceed one record");
    build_snapshot(&mut store).await.expect("built");
    assert_eq!(current(&store).format, MANIFEST_FORMAT_ENTRIES);
    let fold = store.fold.borrow().clone();

    let mut other = newcomer.open().await.expect("opens");
    let snapshot = store.snapshots.current().expect("a snapshot").into_snapshot();
    RaftStateMachine::<C>::install_snapshot(&mut other.state_machine, &snapshot.meta, snapshot.snapshot)
        .await
        .expect("installed");
    assert_eq!(*other.fold.borrow(), fold);

    close(store).await;
    close(other).await;
    for world in [world, newcomer] {
        let store = world.open().await.expect("opens");
        assert_eq!(*store.fold.borrow(), fold);
        assert_eq!(world.fatal.reasons(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn a_large_state_with_one_changed_byte_is_not_read() {
    let world = world();
    let mut store = host_with(&world, site(LEVEL_OF_ONE_VALUE, TOO_MANY)).await;
    build_snapshot(&mut store).await.expect("built");
    close(store).await;
    let snapshots = world.dir.join("snapshots");
    let names = world.platform.disk.list(&snapshots).expect("listed");
    let state = names.iter().find(|name| name.ends_with(".state")).expect("a state file");
    let file = world.platform.disk.open(&snapshots.join(Path::new(state))).expect("opens");
    let len = file.len().expect("has a length");
    for at in [0, 13, len / 2, len - 1] {
        let mut byte = [0];
        file.read_at(at, &mut byte).expect("readable");
        file.write_at(at, &[byte[0] ^ 1]).expect("written");
        let error = world.open().await.err().expect("rejected").to_string();
        assert!(error.contains("unreadable"), "byte {at}: {error}");
        file.write_at(at, &byte).expect("written");
    }
    world.open().await.expect("as it was");
}
