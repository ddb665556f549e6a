//! The pre-copy phase of a live save: send all memory once, then the dirty pages in rounds until few enough remain. Any
//! failure in this phase leaves the guest running unaffected.

use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use vmm_control::{LiveLimits, RateLimit};

use super::dirty::DirtyLog;
use super::frame::{MAX_RUN_PAGES, PAGE_BYTES};
use super::memory;
use super::parts::Parts;
use super::precopy::{Limits, Next, Precopy, Round, SAMPLE_INTERVAL};
use super::session::{SaveError, Saves};
use super::stream::GuestWriter;
use super::throttle::Throttle;
use crate::devices::block::limit::Limiter;

/// How often a rate-limited copy checks for cancellation and timeouts.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Copies memory until the guest can be paused. The remaining pages are in `log`, which must already be started. The
/// returned throttle stays in effect until it is dropped; drop it after pausing the guest.
pub(super) fn copy<W: Write>(
    saves: &Saves,
    parts: &Parts,
    socket: &UnixStream,
    limits: LiveLimits,
    (log, writer): (&mut DirtyLog<'_>, &mut GuestWriter<W>),
) -> Result<Throttle, SaveError> {
    let memory_bytes = parts.pages() * PAGE_BYTES;
    let total = limits.timeout_ms.map(Duration::from_millis);
    let mut precopy =
        Precopy::new(Limits::new(Duration::from_millis(limits.downtime_ms), total, memory_bytes), memory_bytes);
    let rate = RateLimit { bytes_per_second: limits.bytes_per_second, ..RateLimit::default() };
    let (started, limiter) = (Instant::now(), Limiter::new(&rate));
    let mut pace = Pace { saves, socket, started, limiter, paid_bytes: writer.bytes() };
    let mut throttle = Throttle::new(Arc::clone(&parts.shared.gate));
    let progress = saves.progress();
    let mut set_throttle = |percent| {
        progress.throttle_percent.store(percent, Ordering::Relaxed);
        throttle.set(percent).map_err(SaveError::Throttle)
    };
    loop {
        let nth = progress.round.fetch_add(1, Ordering::Relaxed) + 1;
        let (started, before) = (Instant::now(), writer.bytes());
        let pages = if nth == 1 { parts.pages() } else { log.pages() };
        let resend = (nth > 1).then(|| log.take_round(MAX_RUN_PAGES));
        let mut sampled_at = started;
        let mut step = |done: u64, writer: &GuestWriter<W>| -> Result<(), SaveError> {
            if nth == 1 {
                progress.pages_done.store(done, Ordering::Relaxed);
            }
            progress.remaining_bytes.store((pages - done) * PAGE_BYTES, Ordering::Relaxed);
            progress.has_sent(writer);
            pace.wait_for_budget(&precopy, started, writer.bytes())?;
            if sampled_at.elapsed() >= SAMPLE_INTERVAL {
                log.collect()?;
                set_throttle(precopy.during(done * PAGE_BYTES, log.pages() * PAGE_BYTES))?;
                sampled_at = Instant::now();
            }
            Ok(())
        };
        let mut ended = Ok(());
        let should_continue = |done: u64, writer: &GuestWriter<W>| {
            ended = step(done, writer);
            ended.is_ok()
        };
        let copied = match resend {
            None => memory::send_all(&parts.memory, writer, should_continue),
            Some(runs) => memory::send_again(&parts.memory, writer, runs, should_continue),
        };
        // Report the cause of an abort before the generic abort error.
        ended?;
        copied?;
        writer.flush()?;
        let took = started.elapsed();
        log.collect()?;
        // In the first round, untouched memory is not sent and must not count towards the bandwidth. Later, a zeroed
        // page counts like any other, because it may be non-zero in the final pass.
        let sent_bytes = if nth == 1 { writer.bytes() - before } else { pages * PAGE_BYTES };
        let dirty_bytes = log.pages() * PAGE_BYTES;
        progress.remaining_bytes.store(dirty_bytes, Ordering::Relaxed);
        progress.dirty_bytes_per_second.store(per_second(dirty_bytes, took), Ordering::Relaxed);
        let next = precopy.after(Round { sent_bytes, took, dirty_bytes });
        tracing::debug!(round = nth, sent_bytes, ?took, dirty_bytes, ?next, "pre-copy round finished");
        match next {
            Next::Round { throttle_percent } => set_throttle(throttle_percent)?,
            Next::Final => return Ok(throttle),
            Next::GiveUp(reason) => return Err(reason.into()),
        }
    }
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    let per_second = u128::from(bytes) * 1_000_000_000 / time.as_nanos().max(1);
    u64::try_from(per_second).unwrap_or(u64::MAX)
}

/// Rate limiting and cancellation for a copy.
struct Pace<'a> {
    saves: &'a Saves,
    socket: &'a UnixStream,
    started: Instant,
    limiter: Option<Limiter>,
    paid_bytes: u64,
}

impl Pace<'_> {
    /// Waits until the rate limit covers the bytes written since the last call.
    fn wait_for_budget(&mut self, precopy: &Precopy, round: Instant, written_bytes: u64) -> Result<(), SaveError> {
        let new_bytes = written_bytes - self.paid_bytes;
        self.paid_bytes = written_bytes;
        loop {
            if self.saves.is_aborted() {
                return Err(SaveError::GivenUp);
            }
            if let Some(reason) = precopy.overtime(round.elapsed()) {
                return Err(reason.into());
            }
            let paid = match &mut self.limiter {
                Some(limiter) => limiter.pay(self.started.elapsed(), new_bytes),
                None => Ok(()),
            };
            let wait = paid.err().map_or(Duration::ZERO, |wait| wait.min(CANCEL_POLL_INTERVAL));
            if hangs_up_within(self.socket, wait)? {
                // Aborting a save also shuts its connection down.
                return Err(if self.saves.is_aborted() { SaveError::GivenUp } else { SaveError::ClientGone });
            }
            if paid.is_ok() {
                return Ok(());
            }
        }
    }
}

/// Waits up to `wait` and returns whether the connection was closed, by the peer or locally by an abort.
fn hangs_up_within(socket: &UnixStream, wait: Duration) -> Result<bool, SaveError> {
    let millis = if wait.is_zero() { 0 } else { u16::try_from(wait.as_millis() + 1).unwrap_or(u16::MAX) };
    let mut fds = [PollFd::new(socket.as_fd(), PollFlags::empty())];
    match poll(&mut fds, PollTimeout::from(millis)) {
        Ok(_) => Ok(fds[0].revents().is_none_or(|found| !found.is_empty())),
        Err(Errno::EINTR) => Ok(false),
        Err(error) => Err(SaveError::Connection(error.into())),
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
