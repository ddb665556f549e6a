//! openraft's own storage suite, over the real disk and over the one of the simulation.

use consensus::platform::Platform;
use consensus::store::Store;
use consensus::store::log_store::LogStore;
use consensus::store::state_machine::StateMachine;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tokio::runtime::Builder;

use crate::store::world::{C, World};

struct RealStores;

impl StoreBuilder<C, LogStore, StateMachine, tempfile::TempDir> for RealStores {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<C>> {
        let dir = tempfile::tempdir().expect("a test directory");
        let store = Store::open(Platform::real(), dir.path()).await.expect("an empty directory opens");
        Ok((dir, store.log, store.state_machine))
    }
}

struct SimulatedStores;

impl StoreBuilder<C, LogStore, StateMachine, World> for SimulatedStores {
    async fn build(&self) -> Result<(World, LogStore, StateMachine), StorageError<C>> {
        let world = World::new();
        let store = world.open().await.expect("an empty disk opens");
        Ok((world, store.log, store.state_machine))
    }
}

/// In unoptimized builds, the suite's futures overflow the 2 MiB stack of a test thread.
fn run_on_a_large_stack(
    mut runtime: Builder,
    suite: impl AsyncFnOnce() -> Result<(), StorageError<C>> + Send + 'static,
) {
    let run = move || runtime.enable_all().build().expect("a runtime").block_on(suite());
    let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(run).expect("a thread");
    thread.join().expect("no case of the suite panics").expect("every case of the suite passes");
}

#[test]
fn openraft_accepts_the_stores_on_a_real_disk() {
    run_on_a_large_stack(Builder::new_multi_thread(), async || Suite::test_all(RealStores).await);
}

#[test]
fn openraft_accepts_the_stores_of_the_simulation() {
    run_on_a_large_stack(Builder::new_current_thread(), async || Suite::test_all(SimulatedStores).await);
}
