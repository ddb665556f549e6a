//! The pre-copy phase of a live save: send all memory once, then the dirty pages in rounds until few enough remain. Any
//! failure in this phase leaves the guest running unaffected.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use vmm_control::{LiveMigrationLimits, RateLimit};

use super::dirty::DirtyLog;
use super::frame::PAGE_BYTES;
use super::output::Output;
use super::parts::MachineComponents;
use super::precopy::{self, Limits, Precopy, RoundDecision, SAMPLE_INTERVAL};
use super::round::CopyRound;
use super::session::{SaveError, SaveManager};
use super::throttle::Throttle;
use crate::devices::block::limit::Limiter;

/// How often a rate-limited copy checks for cancellation and timeouts.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Copies memory until the guest can be paused. The remaining pages are in `log`, which must already be started. The
/// returned throttle stays in effect until it is dropped; drop it after pausing the guest.
pub(super) fn run_precopy<W: Write>(
    saves: &SaveManager,
    parts: &MachineComponents,
    socket: &UnixStream,
    limits: LiveMigrationLimits,
    (log, output): (&mut DirtyLog<'_>, &mut Output<W>),
) -> Result<Throttle, SaveError> {
    let memory_bytes = parts.pages() * PAGE_BYTES;
    let timeout = limits.timeout_ms.map(Duration::from_millis);
    let mut precopy =
        Precopy::new(Limits::new(Duration::from_millis(limits.downtime_ms), timeout, memory_bytes), memory_bytes);
    let rate = RateLimit { bytes_per_second: limits.bytes_per_second, ..RateLimit::default() };
    // The threads of direct channels apply the limit themselves.
    let (started, limiter) = (Instant::now(), Limiter::new(&rate).filter(|_| output.senders.is_none()));
    let mut pacer = Pacer { saves, socket, started, limiter, charged_bytes: output.sent().bytes };
    let mut throttle = Throttle::new(Arc::clone(&parts.shared.gate));
    let progress = saves.progress();
    let mut set_throttle = |percent| {
        progress.throttle_percent.store(percent, Ordering::Relaxed);
        throttle.set(percent).map_err(SaveError::Throttle)
    };
    loop {
        let round_number = progress.round.fetch_add(1, Ordering::Relaxed) + 1;
        let started = Instant::now();
        let round = if round_number == 1 { CopyRound::all_ram(&parts.vm, &parts.memory) } else { log.take_round() };
        let round = Arc::new(round.with_dirty_log_clearing(&parts.vm));
        let pages = round.pages();
        let mut sampled_at = started;
        output.send(&round, |pages_done, sent| {
            if round_number == 1 {
                progress.pages_done.store(pages_done, Ordering::Relaxed);
            }
            progress.remaining_bytes.store((pages - pages_done) * PAGE_BYTES, Ordering::Relaxed);
            progress.record_totals(sent);
            pacer.wait_for_budget(&precopy, started, sent.bytes)?;
            if sampled_at.elapsed() >= SAMPLE_INTERVAL {
                let unsent_pages = round.uncleared_pages();
                log.collect()?;
                let next_round_pages = log.pages().saturating_sub(unsent_pages);
                set_throttle(precopy.record_sample(pages_done * PAGE_BYTES, next_round_pages * PAGE_BYTES))?;
                sampled_at = Instant::now();
            }
            Ok(())
        })?;
        let took = started.elapsed();
        log.collect()?;
        // In the first round, untouched memory is not sent and must not count towards the bandwidth. Later, a zeroed
        // page counts like any other, because it may be non-zero in the final pass.
        let sent_bytes = PAGE_BYTES * if round_number == 1 { output.sent().pages } else { pages };
        let dirty_bytes = log.pages() * PAGE_BYTES;
        progress.remaining_bytes.store(dirty_bytes, Ordering::Relaxed);
        progress.dirty_bytes_per_second.store(per_second(dirty_bytes, took), Ordering::Relaxed);
        let next = precopy.finish_round(precopy::RoundStats { sent_bytes, duration: took, dirty_bytes });
        tracing::debug!(round = round_number, sent_bytes, ?took, dirty_bytes, ?next, "pre-copy round finished");
        match next {
            RoundDecision::Continue { throttle_percent } => set_throttle(throttle_percent)?,
            RoundDecision::Final => return Ok(throttle),
            RoundDecision::Abort(reason) => return Err(reason.into()),
        }
    }
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    let per_second = u128::from(bytes) * 1_000_000_000 / time.as_nanos().max(1);
    u64::try_from(per_second).unwrap_or(u64::MAX)
}

/// Rate limiting and cancellation for a copy.
struct Pacer<'a> {
    saves: &'a SaveManager,
    socket: &'a UnixStream,
    started: Instant,
    limiter: Option<Limiter>,
    charged_bytes: u64,
}

impl Pacer<'_> {
    /// Waits until the rate limit covers the bytes written since the last call.
    fn wait_for_budget(
        &mut self,
        precopy: &Precopy,
        round_started: Instant,
        written_bytes: u64,
    ) -> Result<(), SaveError> {
        let new_bytes = written_bytes - self.charged_bytes;
        self.charged_bytes = written_bytes;
        loop {
            if self.saves.is_aborted() {
                return Err(SaveError::Aborted);
            }
            if let Some(reason) = precopy.check_timeout(round_started.elapsed()) {
                return Err(reason.into());
            }
            let limit_result = match &mut self.limiter {
                Some(limiter) => limiter.try_consume(self.started.elapsed(), new_bytes),
                None => Ok(()),
            };
            let wait = limit_result.err().map_or(Duration::ZERO, |wait| wait.min(CANCEL_POLL_INTERVAL));
            check_cancellation(self.saves, self.socket, wait)?;
            if limit_result.is_ok() {
                return Ok(());
            }
        }
    }
}

/// Fails if the save is aborted, or if its client disconnects within `wait`.
pub(super) fn check_cancellation(saves: &SaveManager, socket: &UnixStream, wait: Duration) -> Result<(), SaveError> {
    let hung_up = hangs_up_within(socket, wait).map_err(SaveError::Connection)?;
    // Aborting a save also shuts its connection down.
    if saves.is_aborted() {
        return Err(SaveError::Aborted);
    }
    if hung_up { Err(SaveError::ClientGone) } else { Ok(()) }
}

/// Waits up to `wait` and returns whether the connection was closed, by the peer or locally by an abort.
pub(super) fn hangs_up_within(socket: &UnixStream, wait: Duration) -> io::Result<bool> {
    let millis = if wait.is_zero() { 0 } else { u16::try_from(wait.as_millis() + 1).unwrap_or(u16::MAX) };
    let mut fds = [PollFd::new(socket.as_fd(), PollFlags::empty())];
    match poll(&mut fds, PollTimeout::from(millis)) {
        Ok(_) => Ok(fds[0].revents().is_none_or(|events| !events.is_empty())),
        Err(Errno::EINTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;

    use super::*;

    #[test]
    fn a_client_that_is_gone_is_noticed_though_nothing_is_sent_to_it() {
        let timeout = Duration::from_secs(60);
        let (near, far) = UnixStream::pair().unwrap();
        assert!(!hangs_up_within(&near, Duration::ZERO).unwrap());
        // A peer that has shut down only its write side is still connected.
        far.shutdown(Shutdown::Write).unwrap();
        assert!(!hangs_up_within(&near, Duration::from_micros(1)).unwrap());
        let client = std::thread::spawn(move || drop(far));
        assert!(hangs_up_within(&near, timeout).unwrap());
        client.join().unwrap();

        let (near, _far) = UnixStream::pair().unwrap();
        near.shutdown(Shutdown::Both).unwrap();
        assert!(hangs_up_within(&near, timeout).unwrap());
    }
}
