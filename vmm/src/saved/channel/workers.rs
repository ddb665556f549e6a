//! The threads of a migration's channels, as seen by the thread that supervises them.

use std::net::{Shutdown, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::{Channel, ChannelError, ChannelFailure};
use crate::sandbox::ThreadRole;

/// How often the supervisor reports progress and checks for cancellation.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Applies to all channels together, because a single one is idle while a round has no pages for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(150);

type JobResult = Result<(), ChannelError>;

/// Dropping the workers shuts their sockets down, which ends any blocked read or write, and joins them.
pub(super) struct Workers {
    threads: Vec<(TcpStream, JoinHandle<()>)>,
    results: (Sender<JobResult>, Receiver<JobResult>),
}

impl Workers {
    pub(crate) fn new() -> Self {
        Self { threads: Vec::new(), results: mpsc::channel() }
    }

    /// Starts the thread of the next channel. `work` calls its second argument after each job except the last.
    pub(crate) fn spawn(
        &mut self,
        role: ThreadRole,
        channel: Channel,
        work: impl FnOnce(Channel, &dyn Fn()) -> Result<(), ChannelFailure> + Send + 'static,
    ) -> Result<(), ChannelError> {
        let (number, results) = (self.threads.len(), self.results.0.clone());
        let start_error = |error| ChannelError::Failed { number, source: ChannelFailure::Start(error) };
        channel.socket.set_nonblocking(false).map_err(start_error)?;
        let socket = channel.socket.try_clone().map_err(start_error)?;
        let thread = role.spawn(&number.to_string(), move || {
            // The receiving end outlives this thread.
            let report = |result| drop(results.send(result));
            let result = catch_unwind(AssertUnwindSafe(|| work(channel, &|| report(Ok(())))));
            report(
                result
                    .unwrap_or(Err(ChannelFailure::Panicked))
                    .map_err(|source| ChannelError::Failed { number, source }),
            );
        });
        self.threads.push((socket, thread.map_err(start_error)?));
        Ok(())
    }

    /// Waits until every thread has finished its job, or one has failed. `poll` returns a number that changes with any
    /// progress, or an error to stop waiting. Its last call follows the last job.
    pub(crate) fn wait<E: From<ChannelError>>(&self, mut poll: impl FnMut() -> Result<u64, E>) -> Result<(), E> {
        let (mut last_progress, mut progress_at) = (None, Instant::now());
        let mut busy_workers = self.threads.len();
        while busy_workers > 0 {
            let result = self.results.1.recv_timeout(POLL_INTERVAL);
            // A cancellation also breaks the channels, and is the better explanation.
            let current_progress = Some(poll()?);
            if let Ok(result) = result {
                result?;
                busy_workers -= 1;
            }
            if current_progress != last_progress {
                (last_progress, progress_at) = (current_progress, Instant::now());
            } else if progress_at.elapsed() > STALL_TIMEOUT {
                return Err(ChannelError::Stalled { seconds: STALL_TIMEOUT.as_secs() }.into());
            }
        }
        Ok(())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for (socket, _) in &self.threads {
            // The kernel still delivers what was written. This fails only if the connection is already broken.
            let _ = socket.shutdown(Shutdown::Both);
        }
        for (_, thread) in self.threads.drain(..) {
            // The thread catches its panics.
            let _ = thread.join();
        }
        #[cfg(target_env = "gnu")]
        // SAFETY: no pointer. It returns the freed buffers to the kernel, so that the VMM is as small as before.
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
