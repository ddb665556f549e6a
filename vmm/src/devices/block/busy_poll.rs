//! Adaptive busy polling for the disk thread (ADR 89).
//!
//! Waking a sleeping thread takes about as long as a request to fast storage. The thread therefore checks its
//! descriptors for a moment before it sleeps, as long as that usually finds an event. It submits nothing meanwhile, so
//! it does not hold the disk gate.

use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollTimeout, poll};

/// Covers a fast read, or a guest's response to an interrupt. 100 µs is no faster in `make bench`.
const POLL_WINDOW: Duration = Duration::from_micros(50);
/// A thread whose events are always late polls before one in 64 waits, which costs under 1 µs for each.
const MAX_BACKOFF: u16 = 63;
/// If polling takes this long, another thread has had the CPU for a time slice.
const PREEMPTION_THRESHOLD: Duration = Duration::from_millis(1);
/// On a contended CPU, polling delays the thread that would cause the event, and uses up this thread's share.
const SKIPS_AFTER_PREEMPTION: u16 = 4096;

/// The history of busy polling for one kind of wait.
#[derive(Debug, Default)]
pub(super) struct BusyPoll {
    /// The number of waits that sleep at once after a miss.
    backoff: u16,
    /// How many of these are left.
    polls_to_skip: u16,
}

impl BusyPoll {
    /// Waits like `poll(2)`. The timeout starts when the thread sleeps.
    pub(crate) fn wait(&mut self, fds: &mut [PollFd<'_>], timeout: PollTimeout) -> nix::Result<()> {
        self.wait_with(timeout, Instant::now, |timeout| poll(fds, timeout).map(|ready| ready > 0))
    }

    fn wait_with(
        &mut self,
        timeout: PollTimeout,
        mut now: impl FnMut() -> Instant,
        mut is_ready: impl FnMut(PollTimeout) -> nix::Result<bool>,
    ) -> nix::Result<()> {
        if self.polls_to_skip > 0 || timeout == PollTimeout::ZERO {
            self.polls_to_skip = self.polls_to_skip.saturating_sub(1);
            return is_ready(timeout).map(drop);
        }
        // An event that is already pending does not show whether polling pays.
        if is_ready(PollTimeout::ZERO)? {
            return Ok(());
        }
        let started = now();
        loop {
            let (has_event, elapsed) = (is_ready(PollTimeout::ZERO)?, now() - started);
            if elapsed < POLL_WINDOW {
                if has_event {
                    self.backoff -= self.backoff.div_ceil(4);
                    return Ok(());
                }
                continue;
            }
            self.backoff = (2 * self.backoff + 1).min(MAX_BACKOFF);
            self.polls_to_skip = if elapsed < PREEMPTION_THRESHOLD { self.backoff } else { SKIPS_AFTER_PREEMPTION };
            return is_ready(timeout).map(drop);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const CHECK: Duration = Duration::from_micros(1);
    const SOON: Duration = Duration::from_micros(20);
    const LATE: Duration = Duration::from_secs(1);

    /// Waits on a simulated clock for an event that takes `delay`. Returns the time spent polling, and whether the
    /// thread slept.
    fn wait_for(busy_poll: &mut BusyPoll, delay: Duration, timeout: PollTimeout) -> (Duration, bool) {
        let (start, polled, mut slept) = (Instant::now(), Cell::new(Duration::ZERO), false);
        let is_ready = |given| {
            if given == PollTimeout::ZERO {
                return Ok(polled.replace(polled.get() + CHECK) >= delay);
            }
            assert_eq!(given, timeout);
            slept = true;
            Ok(true)
        };
        busy_poll.wait_with(timeout, || start + polled.get(), is_ready).unwrap();
        (polled.get(), slept)
    }

    /// Repeats a pattern of delays 1000 times. Returns the mean time spent polling per wait, and the number of sleeps.
    fn repeat(busy_poll: &mut BusyPoll, delays: &[Duration]) -> (Duration, usize) {
        let waits = delays.iter().cycle().take(1000 * delays.len());
        let results: Vec<_> = waits.map(|delay| wait_for(busy_poll, *delay, PollTimeout::NONE)).collect();
        let polled: Duration = results.iter().map(|(polled, _)| *polled).sum();
        (polled / results.len() as u32, results.iter().filter(|(_, slept)| *slept).count())
    }

    #[test]
    fn a_thread_polls_only_while_its_events_arrive_within_the_window() {
        let mut busy_poll = BusyPoll::default();
        assert_eq!(repeat(&mut busy_poll, &[SOON]).1, 0);
        assert!(repeat(&mut busy_poll, &[LATE]).0 < 2 * CHECK);
        assert!(repeat(&mut busy_poll, &[SOON]).1 <= usize::from(MAX_BACKOFF));
        assert_eq!(repeat(&mut busy_poll, &[LATE]).1, 1000);
    }

    #[test]
    fn occasional_requests_to_fast_storage_stop_the_polling() {
        for delays in [[SOON, LATE], [Duration::ZERO, LATE]] {
            assert!(repeat(&mut BusyPoll::default(), &delays).0 < 2 * CHECK);
        }
    }

    #[test]
    fn a_rare_late_event_costs_one_more_sleep() {
        let mut delays = [SOON; 10];
        delays[0] = LATE;
        assert_eq!(repeat(&mut BusyPoll::default(), &delays).1, 2000);
    }

    #[test]
    fn a_preempted_thread_stops_polling_for_a_while() {
        let (mut busy_poll, start) = (BusyPoll::default(), Instant::now());
        let (mut times, mut events) =
            ([start, start + PREEMPTION_THRESHOLD].into_iter(), [false, true, true].into_iter());
        busy_poll.wait_with(PollTimeout::NONE, || times.next().unwrap(), |_| Ok(events.next().unwrap())).unwrap();
        assert_eq!(repeat(&mut busy_poll, &[SOON; 5]).1, usize::from(SKIPS_AFTER_PREEMPTION));
    }

    #[test]
    fn polling_ends_after_the_window_and_does_not_delay_a_zero_timeout() {
        assert_eq!(wait_for(&mut BusyPoll::default(), LATE, PollTimeout::from(7u8)), (POLL_WINDOW + CHECK, true));
        assert_eq!(wait_for(&mut BusyPoll::default(), LATE, PollTimeout::ZERO), (CHECK, false));
    }
}
