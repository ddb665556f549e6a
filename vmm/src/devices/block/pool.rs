//! Threads that make a disk's blocking system calls on a host without io_uring. The pool grows with its queue, and
//! shrinks to one thread when idle.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{Completion, RequestId};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// The queue depth of a disk without io_uring.
pub(super) const MAX_THREADS: usize = 64;
/// A pool can always have this many threads, even if other disks hang.
const GUARANTEED_THREADS: usize = 16;
/// A pool exceeds its guarantee only while the process has fewer workers than this. 23 disks then have at most 752, of
/// the 1024 tasks that hostd allows a VMM.
const SHARED_THREADS: usize = 384;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

static PROCESS_THREADS: AtomicUsize = AtomicUsize::new(0);

/// Returns the bytes transferred or a negative errno.
pub(super) type Job = Box<dyn FnOnce() -> i64 + Send>;

pub(super) struct ThreadPool {
    shared: Arc<Shared>,
}

struct Shared {
    max_threads: usize,
    idle_timeout: Duration,
    state: Mutex<JobQueue>,
    completions: EventFd,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<(RequestId, Job)>,
    completed: Vec<Completion>,
    closing: bool,
    thread_count: usize,
    /// The number of threads that are in a job.
    busy_count: usize,
    /// The last one is woken first, so that a light load lets the others time out.
    parked: Vec<Thread>,
}

impl ThreadPool {
    /// Starts one thread now, so that jobs complete even if no other can be started. A pool without threads runs each
    /// job in [`start`](Self::start).
    pub(crate) fn new(max_threads: usize) -> io::Result<Self> {
        Self::with_idle_timeout(max_threads, IDLE_TIMEOUT)
    }

    fn with_idle_timeout(max_threads: usize, idle_timeout: Duration) -> io::Result<Self> {
        let completions = EventFd::new(EFD_NONBLOCK)?;
        let pool =
            Self { shared: Arc::new(Shared { max_threads, idle_timeout, state: Mutex::default(), completions }) };
        if max_threads > 0 {
            pool.add_thread(locked(&pool.shared.state))?;
        }
        Ok(pool)
    }

    /// Holds the lock, so that the last thread cannot exit in favor of one that then fails to start.
    fn add_thread(&self, mut state: MutexGuard<'_, JobQueue>) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        // Never joined, because a thread that hangs in I/O must not block others.
        ThreadRole::DiskWorker.spawn("", move || {
            while let Some((token, job)) = shared.next_job() {
                let result = job();
                let mut state = locked(&shared.state);
                state.busy_count -= 1;
                shared.complete(state, Completion { token, result });
            }
        })?;
        state.thread_count += 1;
        PROCESS_THREADS.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn completions(&self) -> &EventFd {
        &self.shared.completions
    }

    pub(crate) fn start(&self, token: RequestId, job: Job) {
        if self.shared.max_threads == 0 {
            return self.shared.complete_job(token, job());
        }
        locked(&self.shared.state).jobs.push_back((token, job));
    }

    /// Wakes or starts a thread for each queued job that no thread is about to take.
    pub(crate) fn submit(&self) {
        static WARNING: Once = Once::new();
        loop {
            let mut state = locked(&self.shared.state);
            if state.jobs.len() <= state.thread_count - state.busy_count - state.parked.len() {
                return;
            }
            if let Some(thread) = state.parked.pop() {
                drop(state);
                thread.unpark();
                continue;
            }
            let is_in_budget =
                state.thread_count < GUARANTEED_THREADS || PROCESS_THREADS.load(Ordering::Relaxed) < SHARED_THREADS;
            if state.thread_count == self.shared.max_threads || !is_in_budget {
                return;
            }
            if let Err(error) = self.add_thread(state) {
                WARNING.call_once(|| tracing::warn!(%error, "cannot start another disk worker; I/O may be slower"));
                return;
            }
        }
    }

    /// Affects only jobs that no thread has started.
    pub(crate) fn cancel(&self, tokens: &[RequestId]) {
        let mut state = locked(&self.shared.state);
        let (canceled, remaining) = state.jobs.drain(..).partition(|(token, _)| tokens.contains(token));
        state.jobs = remaining;
        drop(state);
        for (token, _) in canceled {
            self.shared.complete_job(token, -i64::from(libc::ECANCELED));
        }
    }

    pub(crate) fn reap(&self, completed: &mut Vec<Completion>) {
        let _ = self.shared.completions.read();
        completed.append(&mut locked(&self.shared.state).completed);
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        let mut state = locked(&self.shared.state);
        state.closing = true;
        state.parked.iter().for_each(Thread::unpark);
    }
}

impl Shared {
    /// Waits for a job. After `None`, the calling thread is no longer counted and must exit.
    fn next_job(&self) -> Option<(RequestId, Job)> {
        let mut state = locked(&self.state);
        let mut idle_since = None;
        while !state.closing {
            if let Some(job) = state.jobs.pop_front() {
                state.busy_count += 1;
                return Some(job);
            }
            let remaining = self.idle_timeout.saturating_sub(idle_since.get_or_insert_with(Instant::now).elapsed());
            if remaining.is_zero() && state.thread_count > 1 {
                break;
            }
            let current = thread::current();
            let id = current.id();
            state.parked.push(current);
            drop(state);
            if remaining.is_zero() {
                thread::park();
            } else {
                thread::park_timeout(remaining);
            }
            state = locked(&self.state);
            state.parked.retain(|parked| parked.id() != id);
        }
        state.thread_count -= 1;
        PROCESS_THREADS.fetch_sub(1, Ordering::Relaxed);
        None
    }

    fn complete_job(&self, token: RequestId, result: i64) {
        self.complete(locked(&self.state), Completion { token, result });
    }

    fn complete(&self, mut state: MutexGuard<'_, JobQueue>, completion: Completion) {
        // `reap` resets the eventfd before it takes the list, so one signal covers the whole list.
        let is_first = state.completed.is_empty();
        state.completed.push(completion);
        drop(state);
        if is_first {
            let _ = self.completions.write(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait_until(pool: &ThreadPool, condition: impl Fn(&JobQueue) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !condition(&locked(&pool.shared.state)) {
            assert!(Instant::now() < deadline, "the pool did not reach the expected state");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Submits jobs that block while `storage` is locked.
    fn submit(pool: &ThreadPool, tokens: std::ops::Range<RequestId>, storage: &Arc<Mutex<i64>>) {
        for token in tokens {
            let storage = Arc::clone(storage);
            pool.start(token, Box::new(move || *storage.lock().unwrap()));
        }
        pool.submit();
    }

    /// The results in the order of their tokens. Reaps only after a signal, like the disk thread.
    fn results(pool: &ThreadPool, count: usize) -> Vec<i64> {
        let mut completed = Vec::new();
        while completed.len() < count {
            assert_eq!(nix::poll::poll(&mut [crate::event_notifier::readable(pool.completions())], u16::MAX), Ok(1));
            pool.reap(&mut completed);
        }
        completed.sort_by_key(|completion| completion.token);
        completed.iter().map(|completion| completion.result).collect()
    }

    #[test]
    fn the_pool_grows_to_its_limit_and_shrinks_to_one_thread() {
        let (pool, storage) = (ThreadPool::with_idle_timeout(4, Duration::ZERO).unwrap(), Arc::new(Mutex::new(7)));
        for _ in 0..20 {
            let hung = storage.lock().unwrap();
            submit(&pool, 0..2, &storage);
            wait_until(&pool, |state| (state.busy_count, state.thread_count) == (2, 2));
            submit(&pool, 2..6, &storage);
            wait_until(&pool, |state| (state.busy_count, state.thread_count) == (4, 4));
            pool.cancel(&[0, 5]);
            assert_eq!(results(&pool, 1), [-i64::from(libc::ECANCELED)]);
            drop(hung);
            assert_eq!(results(&pool, 5), [7; 5]);
            // Each thread holds a reference until it exits.
            wait_until(&pool, |_| Arc::strong_count(&pool.shared) == 2);
        }
    }

    #[test]
    fn jobs_complete_if_no_thread_can_be_started() {
        let (pool, storage) = (ThreadPool::new(4).unwrap(), Arc::new(Mutex::new(7)));
        let hung = storage.lock().unwrap();
        // glibc starts the inner thread with `clone3`.
        let denied = || confinement::without_system_call(libc::SYS_clone3, || submit(&pool, 0..3, &storage));
        confinement::without_system_call(libc::SYS_clone, denied).unwrap().unwrap();
        assert_eq!(locked(&pool.shared.state).thread_count, 1);
        drop(hung);
        assert_eq!(results(&pool, 3), [7; 3]);
    }
}
