//! Past states at any seq, while the log is trimmed and hosts restart and join.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use consensus::platform::BlockingMode;
use consensus::store::Store;
use consensus::store::history::{HistoryError, StateHistory};
use futures::FutureExt;
use openraft::storage::RaftStateMachine;
use statemachine::{Fold, Seq};

use crate::store::world::*;

fn history(world: &World, store: &Store) -> StateHistory {
    StateHistory::new(world.platform.clone(), store.snapshots.clone(), store.events.clone())
}

/// Checks that every available past state is exact, and that earlier seqs fail with the first available seq.
/// Boxed, because an unoptimized caller would have several copies of each call's future on its stack.
fn check_all_states<'a>(
    world: &'a World,
    store: &'a Store,
    states: &'a BTreeMap<Seq, Arc<Fold>>,
) -> Pin<Box<impl Future<Output = Seq> + 'a>> {
    Box::pin(async move {
        let history = history(world, store);
        let first = store.snapshots.oldest_state_seq();
        for (seq, state) in states {
            match history.fold_at(*seq).await {
                Ok(found) => assert!(found == *state && *seq >= first, "the state of seq {seq}"),
                Err(HistoryError::TooOld { first: named }) => {
                    assert!(named == first && *seq < first, "{seq} of {first}")
                }
                Err(other) => panic!("the state of seq {seq}: {other}"),
            }
        }
        first
    })
}

#[tokio::test]
async fn any_state_since_the_oldest_event_is_available() {
    let world = World::new();
    let mut store = world.open().await.expect("opens");
    let mut chain = Chain::default();
    let (mut states, mut index) = (BTreeMap::new(), 0);
    for round in 0..40_u64 {
        // A site that keeps about the last 200 batches.
        let head = store.fold.borrow().head.seq;
        let mut entries = match round {
            0 => vec![entry(1, 1, vec![chain.site_init()])],
            _ => {
                let upto = Seq(head.0.saturating_sub(200));
                vec![entry(1, index + 1, vec![chain.seal(vec![statemachine::event::EventsTrimmed { upto }.into()])])]
            }
        };
        entries.extend(chain.entries(1, index + 2..index + 12));
        index += 11;
        append(&mut store, entries.clone()).await.expect("durable");
        for entry in entries {
            apply(&mut store, vec![entry]).await.expect("applied");
            let fold: Arc<Fold> = store.fold.borrow().clone();
            states.insert(fold.head.seq, fold);
        }
        build_snapshot(&mut store).await.expect("built");
    }
    let head = *states.keys().next_back().expect("a state");
    let first = check_all_states(&world, &store, &states).await;
    let unwanted = states[&head].state.site.as_ref().expect("a site").trimmed_upto;
    assert!(first > Seq(1) && first <= unwanted, "all wanted states are available: since {first}, not {unwanted}");
    assert!(first.0 > head.0 - 300, "and no more than a snapshot before it is kept: {first} of {head}");
    let kept = world.platform.disk.list(&world.dir.join("snapshots")).expect("a directory");
    assert!((4..=30).contains(&kept.len()), "{kept:?}");

    // Two states can be read together, and a future seq is rejected.
    let history = history(&world, &store);
    let (before, after) = history.folds_at(first, head).await.expect("available");
    assert!(before == states[&first] && after == states[&head]);
    assert!(matches!(history.fold_at(head.next()).await, Err(HistoryError::Ahead { .. })));
    drop((before, after));

    // A new host has the events, but states only since its own snapshot.
    let offered = store.snapshots.current().expect("a snapshot").into_snapshot();
    let newcomer = World::new();
    let mut other = newcomer.open().await.expect("opens");
    RaftStateMachine::<C>::install_snapshot(&mut other.state_machine, &offered.meta, offered.snapshot)
        .await
        .expect("installed");
    assert_eq!(check_all_states(&newcomer, &other, &states).await, head);

    close(store).await;
    let store = world.open().await.expect("opens");
    assert_eq!(check_all_states(&world, &store, &states).await, first, "a restart forgets nothing");
}

#[tokio::test]
async fn four_former_states_are_open_at_a_time() {
    let world = World::new();
    let mut store = world.open().await.expect("opens");
    let entries = Chain::default().entries(1, 1..10);
    append(&mut store, entries.clone()).await.expect("durable");
    apply(&mut store, entries).await.expect("applied");
    let history = history(&world, &store);
    let mut open = Vec::new();
    for seq in 1..=4 {
        open.push(history.fold_at(Seq(seq)).await.expect("available"));
    }
    assert!(matches!(history.fold_at(Seq(5)).await, Err(HistoryError::Busy)));
    open.pop();
    history.fold_at(Seq(5)).await.expect("one state was released");
}

async fn store_with_three_batches(world: &World) -> Store {
    let (mut store, mut chain) = (world.open().await.expect("opens"), Chain::default());
    let mut entries = vec![entry(1, 1, vec![chain.site_init()])];
    for index in 2..4 {
        let event = statemachine::event::EventsTrimmed { upto: Seq::ZERO };
        entries.push(entry(1, index, vec![chain.seal(vec![event.into()])]));
    }
    append(&mut store, entries.clone()).await.expect("durable");
    apply(&mut store, entries).await.expect("applied");
    store
}

#[tokio::test]
async fn abandoned_reads_queue_only_one_job_on_the_blocking_pool() {
    let world = World::new();
    let store = store_with_three_batches(&world).await;
    let mut platform = world.platform.clone();
    platform.blocking = BlockingMode::Threads;
    let history = StateHistory::new(platform, store.snapshots.clone(), store.events.clone());
    // The only thread is occupied, so each job stays queued with its reference to the snapshots.
    let pool = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
    let (release, released) = std::sync::mpsc::channel::<()>();
    drop(pool.spawn_blocking(move || released.recv()));
    let references = Arc::strong_count(&store.snapshots);
    for _ in 0..20 {
        let _context = pool.enter();
        assert!(tokio::task::coop::unconstrained(history.fold_at(Seq(3))).now_or_never().is_none());
    }
    let queued = Arc::strong_count(&store.snapshots) - references;
    drop(release);
    let next = history.fold_at(Seq(3)).await;
    pool.shutdown_background();
    assert_eq!((queued, next.expect("the lock is free again").head.seq), (1, Seq(3)));
}
