//! Threads that make a disk's blocking system calls on a host without io_uring.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{Completion, Token};
use crate::sandbox::Role;
use crate::sync::locked;

/// Returns the bytes transferred or a negative errno.
pub(super) type Job = Box<dyn FnOnce() -> i64 + Send>;

pub(super) struct ThreadPool {
    shared: Arc<Shared>,
}

struct Shared {
    threads: usize,
    state: Mutex<JobQueue>,
    wake: Condvar,
    completions: EventFd,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<(Token, Job)>,
    ended: Vec<Completion>,
    closing: bool,
}

impl ThreadPool {
    /// Starts all threads now, because the disk thread's seccomp filter does not let it start any. A pool without
    /// threads runs each job in [`start`](Self::start).
    pub fn new(threads: usize) -> io::Result<Self> {
        let completions = EventFd::new(EFD_NONBLOCK)?;
        let pool =
            Self { shared: Arc::new(Shared { threads, state: Mutex::default(), wake: Condvar::new(), completions }) };
        for _ in 0..threads {
            let shared = Arc::clone(&pool.shared);
            // Never joined, because a thread that hangs in I/O must not block others.
            Role::DiskWorker.spawn("", move || {
                while let Some((token, job)) = shared.next() {
                    shared.end(token, job());
                }
            })?;
        }
        Ok(pool)
    }

    pub fn completions(&self) -> &EventFd {
        &self.shared.completions
    }

    pub fn start(&self, token: Token, job: Job) {
        if self.shared.threads == 0 {
            return self.shared.end(token, job());
        }
        locked(&self.shared.state).jobs.push_back((token, job));
    }

    pub fn submit(&self) {
        let queued = locked(&self.shared.state).jobs.len();
        (0..queued.min(self.shared.threads)).for_each(|_| self.shared.wake.notify_one());
    }

    /// Affects only jobs that no thread has started.
    pub fn cancel(&self, tokens: &[Token]) {
        let mut state = locked(&self.shared.state);
        let (canceled, remaining) = state.jobs.drain(..).partition(|(token, _)| tokens.contains(token));
        state.jobs = remaining;
        drop(state);
        for (token, _) in canceled {
            self.shared.end(token, -i64::from(libc::ECANCELED));
        }
    }

    pub fn reap(&self, ended: &mut Vec<Completion>) {
        let _ = self.shared.completions.read();
        ended.append(&mut locked(&self.shared.state).ended);
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        locked(&self.shared.state).closing = true;
        self.shared.wake.notify_all();
    }
}

impl Shared {
    fn next(&self) -> Option<(Token, Job)> {
        let is_idle = |state: &mut JobQueue| !state.closing && state.jobs.is_empty();
        let mut state = self.wake.wait_while(locked(&self.state), is_idle).unwrap_or_else(PoisonError::into_inner);
        if state.closing { None } else { state.jobs.pop_front() }
    }

    fn end(&self, token: Token, result: i64) {
        locked(&self.state).ended.push(Completion { token, result });
        let _ = self.completions.write(1);
    }
}
