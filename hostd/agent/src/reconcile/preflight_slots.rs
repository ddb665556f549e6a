//! Limits the threads that preflight checks can block. VMs on the same storage share a part of the slots, so that one
//! hung domain does not keep the VMs of other domains off this host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_node::work_limit::WorkLimit;
use tokio::sync::Semaphore;

const MAX_CONCURRENT_CHECKS: usize = 128;

/// The domains and the allowed paths that hold a VM's files.
pub(super) type StorageSet = BTreeSet<String>;

const MAX_CHECKS_PER_STORAGE_SET: usize = 8;
/// Ends before the caller's timeout, after which the caller would skip this host for other VMs too.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(1500);

static CHECK_LIMIT: WorkLimit = WorkLimit::new("preflight checks", MAX_CONCURRENT_CHECKS, Duration::ZERO);
static STORAGE_SEMAPHORES: Mutex<BTreeMap<StorageSet, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

fn semaphore_for(storage: StorageSet) -> Arc<Semaphore> {
    let mut semaphores = STORAGE_SEMAPHORES.lock().unwrap_or_else(PoisonError::into_inner);
    semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
    let semaphore = semaphores.get(&storage).and_then(Weak::upgrade);
    let semaphore = semaphore.unwrap_or_else(|| Arc::new(Semaphore::new(MAX_CHECKS_PER_STORAGE_SET)));
    semaphores.insert(storage, Arc::downgrade(&semaphore));
    semaphore
}

/// Runs `check` on the blocking pool. The error is transient if there was no slot.
pub(super) async fn run<T: Send + 'static>(
    storage: StorageSet,
    check: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let Ok(Ok(slot)) = tokio::time::timeout(QUEUE_TIMEOUT, semaphore_for(storage).acquire_owned()).await else {
        let problem = Problem::new(Code::Busy, "earlier preflight checks are still waiting for the VM's storage");
        return Err(problem.action("check that storage and try again"));
    };
    CHECK_LIMIT.run_blocking(move || (check(), slot).0).await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn hung_storage_fails_only_its_own_checks() {
        let storage = |name: &str| StorageSet::from([name.to_owned()]);
        let mut blocked = Vec::new();
        for _ in 0..MAX_CHECKS_PER_STORAGE_SET {
            let (finish, finished) = std::sync::mpsc::channel::<()>();
            assert!(run(storage("hung"), move || finished.recv()).now_or_never().is_none());
            blocked.push(finish);
        }
        assert!(run(storage("hung"), || 1).await.unwrap_err().is_transient());
        assert_eq!(run(storage("healthy"), || 1).await, Ok(1));
        drop(blocked);
    }
}
