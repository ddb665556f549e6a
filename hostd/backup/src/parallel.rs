//! Work on several threads that stops at the first error.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;

use crate::error::{Result, catch_panic};

/// For small requests to the repository, which are limited by latency.
pub(crate) const REQUEST_THREADS: usize = 32;

/// Locks a mutex whose data stays valid if a holder panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `work` for each item, in no particular order. Items are produced on demand, so memory stays bounded.
pub(crate) fn for_each<T>(
    threads: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let threads = threads.min(items.size_hint().1.unwrap_or(usize::MAX));
    let items = Mutex::new(items.fuse());
    let first_error = OnceLock::new();
    let worker = || {
        while first_error.get().is_none() {
            let Some(item) = lock(&items).next() else { break };
            work(item)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                if let Err(error) = catch_panic(worker) {
                    first_error.get_or_init(|| error);
                }
            });
        }
    });
    first_error.into_inner().map_or(Ok(()), Err)
}

/// Like [`for_each`], and returns the results in the order of the items.
pub(crate) fn map<T: Sync, R: Send>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let results = Mutex::new(Vec::with_capacity(items.len()));
    for_each(threads, items.iter().enumerate(), |(position, item)| {
        let result = work(item)?;
        lock(&results).push((position, result));
        Ok(())
    })?;
    let mut results = std::mem::take(&mut *lock(&results));
    results.sort_unstable_by_key(|(position, _)| *position);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
