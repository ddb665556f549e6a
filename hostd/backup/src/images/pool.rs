//! Threads for reads that have a deadline. A read from a hard NFS mount cannot be interrupted, so a separate thread
//! reports the timeout, and the late result is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Error, Result, catch_panic};
use crate::parallel::lock;

const READ_THREADS: usize = 16;
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

type Read = Box<dyn FnOnce() -> Result<Vec<u8>> + Send>;
type Completion = Box<dyn FnOnce(Result<Vec<u8>>) + Send>;

pub(super) struct ReadPool {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<ReadPoolState>,
    has_work: Condvar,
}

/// The maps are keyed by the sequence number of a read.
#[derive(Default)]
struct ReadPoolState {
    next_read_id: u64,
    queued: BTreeMap<u64, Read>,
    /// The queued and the running reads, with the time of their submission.
    incomplete: BTreeMap<u64, (Instant, Completion)>,
    is_closed: bool,
}

impl ReadPool {
    pub(crate) fn start(timeout: Duration) -> Self {
        let shared = Arc::new(Shared::default());
        for shared in std::iter::repeat_n(shared.clone(), READ_THREADS) {
            thread::spawn(move || shared.run_reads());
        }
        let pool = Self { shared: shared.clone() };
        thread::spawn(move || shared.expire_reads(timeout));
        pool
    }

    pub(crate) fn submit(&self, read: Read, on_complete: Completion) {
        let mut state = lock(&self.shared.state);
        let read_id = state.next_read_id;
        state.next_read_id += 1;
        state.queued.insert(read_id, read);
        state.incomplete.insert(read_id, (Instant::now(), on_complete));
        self.shared.has_work.notify_one();
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        lock(&self.shared.state).is_closed = true;
        self.shared.has_work.notify_all();
    }
}

impl Shared {
    fn run_reads(&self) {
        while let Some((read_id, read)) = self.next_read() {
            self.complete(read_id, catch_panic(read));
        }
    }

    fn next_read(&self) -> Option<(u64, Read)> {
        let state = self.has_work.wait_while(lock(&self.state), |state| state.queued.is_empty() && !state.is_closed);
        state.unwrap_or_else(PoisonError::into_inner).queued.pop_first()
    }

    fn expire_reads(&self, timeout: Duration) {
        while !lock(&self.state).is_closed {
            let oldest = lock(&self.state).incomplete.first_key_value().map(|(read_id, (at, _))| (*read_id, *at));
            match oldest.filter(|(_, submitted_at)| submitted_at.elapsed() >= timeout) {
                Some((read_id, _)) => {
                    self.complete(read_id, Err(Error::unreachable(format!("a read timed out after {timeout:?}"))));
                }
                None => thread::sleep(EXPIRY_INTERVAL),
            }
        }
    }

    fn complete(&self, read_id: u64, result: Result<Vec<u8>>) {
        let mut state = lock(&self.state);
        state.queued.remove(&read_id);
        if let Some((_, on_complete)) = state.incomplete.remove(&read_id) {
            drop(state);
            on_complete(result);
        }
    }
}
