//! Attaches and detaches the queues of a multiqueue tap. The kernel steers frames only to attached queues.
//!
//! `TUNSETQUEUE` takes the host's RTNL lock, and a detach holds that lock for an RCU grace period. The guest decides
//! when the queues change, so only real changes reach the kernel, at a limited rate.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::sync::locked;
use crate::token_bucket::TokenBucket;

const CHANGES_PER_SECOND: u64 = 4;
/// With eight pairs, a boot takes 14 changes, and so does each reboot or driver reload.
const BURST_CHANGES: u64 = 32;

/// A set of queues, with one bit per queue index.
pub(super) type QueueSet = u32;

/// The queues of one tap. They outlive a machine, so that a reboot does not refill the rate limit.
#[derive(Debug)]
pub(super) struct TapQueues {
    pub descriptors: Vec<OwnedFd>,
    created: Instant,
    limiter: Mutex<ChangeLimiter>,
}

impl TapQueues {
    pub(crate) fn new(descriptors: Vec<OwnedFd>, attached: QueueSet) -> Self {
        Self { descriptors, created: Instant::now(), limiter: Mutex::new(ChangeLimiter::new(attached)) }
    }

    pub(crate) fn attached(&self) -> QueueSet {
        locked(&self.limiter).attached
    }

    /// Delays all further changes by days.
    #[cfg(test)]
    pub(crate) fn exhaust_rate_limit(&self) {
        locked(&self.limiter).bucket.take(1 << 20);
    }

    /// Attaches or detaches at most one queue, which may block. Returns when to call again, or `None` if exactly the
    /// `wanted` queues are attached.
    pub(crate) fn update(&self, requested_queues: QueueSet) -> Option<Instant> {
        let mut limiter = locked(&self.limiter);
        match limiter.next_step(requested_queues, self.created.elapsed()) {
            QueueChangeStep::Done => None,
            QueueChangeStep::Wait(delay) => Some(Instant::now() + delay),
            QueueChangeStep::Change { queue, attach } => {
                // A failed change is not retried, because the usual cause is that the interface was deleted.
                if let Err(error) = set_queue(&self.descriptors[queue], attach) {
                    tracing::warn!(%error, queue, attach, "cannot attach or detach a queue of the tap");
                }
                Some(Instant::now())
            }
        }
    }
}

fn set_queue(descriptor: &OwnedFd, attach: bool) -> io::Result<()> {
    // SAFETY: all zeros are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    let flag = if attach { libc::IFF_ATTACH_QUEUE } else { libc::IFF_DETACH_QUEUE };
    request.ifr_ifru.ifru_flags = flag as libc::c_short;
    // SAFETY: the kernel reads one ifreq.
    super::tap::check_errno(unsafe { libc::ioctl(descriptor.as_raw_fd(), libc::TUNSETQUEUE, &request) })
}

#[derive(Debug, PartialEq, Eq)]
enum QueueChangeStep {
    Done,
    Wait(Duration),
    Change { queue: usize, attach: bool },
}

/// Decides which queue changes next, and when. Pure.
#[derive(Debug)]
struct ChangeLimiter {
    attached: QueueSet,
    bucket: TokenBucket,
}

impl ChangeLimiter {
    fn new(attached: QueueSet) -> Self {
        Self { attached, bucket: TokenBucket::new(CHANGES_PER_SECOND, Some(BURST_CHANGES)) }
    }

    /// The caller must execute a returned change.
    fn next_step(&mut self, requested_queues: QueueSet, now: Duration) -> QueueChangeStep {
        // Detach first, because frames on an unused queue are lost. Start with the last queue, because the kernel moves
        // the last queue into a gap, which would redirect its flows.
        let (queue, attach) = match (self.attached & !requested_queues, requested_queues & !self.attached) {
            (0, 0) => return QueueChangeStep::Done,
            (0, missing) => (missing.trailing_zeros(), true),
            (unused, _) => (unused.ilog2(), false),
        };
        self.bucket.refill(now);
        let delay = self.bucket.delay_for(1);
        if !delay.is_zero() {
            return QueueChangeStep::Wait(delay);
        }
        self.bucket.take(1);
        self.attached ^= 1 << queue;
        QueueChangeStep::Change { queue: queue as usize, attach }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(limiter: &mut ChangeLimiter, requested_queues: QueueSet, now: Duration) -> Vec<(usize, bool)> {
        let next = || match limiter.next_step(requested_queues, now) {
            QueueChangeStep::Change { queue, attach } => Some((queue, attach)),
            QueueChangeStep::Done | QueueChangeStep::Wait(_) => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn only_the_queues_that_differ_are_changed() {
        let mut limiter = ChangeLimiter::new(0b1111);
        assert_eq!(changes(&mut limiter, 0b0001, Duration::ZERO), [(3, false), (2, false), (1, false)]);
        assert_eq!(changes(&mut limiter, 0b0111, Duration::ZERO), [(1, true), (2, true)]);
        assert_eq!(changes(&mut limiter, 0b1011, Duration::ZERO), [(2, false), (3, true)]);
        assert_eq!(limiter.next_step(0b1011, Duration::ZERO), QueueChangeStep::Done);
    }

    #[test]
    fn toggling_is_rate_limited_and_the_last_request_is_applied() {
        let mut limiter = ChangeLimiter::new(0b1);
        let toggle = |ms: u64| changes(&mut limiter, [0xff, 0b1][ms as usize % 2], Duration::from_millis(ms)).len();
        let total: usize = (0..=10_000).map(toggle).sum();
        // The last token is left if the last request changes nothing.
        let limit = BURST_CHANGES + 10 * CHANGES_PER_SECOND;
        assert!((limit - 1..=limit).contains(&(total as u64)), "{total} changes");
        let mut now = Duration::from_secs(10);
        loop {
            match limiter.next_step(0b1111, now) {
                QueueChangeStep::Done => break,
                QueueChangeStep::Wait(delay) => now += delay,
                QueueChangeStep::Change { .. } => {}
            }
        }
        assert_eq!(limiter.attached, 0b1111);
    }
}
