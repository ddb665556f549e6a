//! File system freeze: a pure state machine, and the guard that a snapshot holds. A frozen guest is unusable, so every
//! path ends in a thaw: the guard is released, dropped or times out, the connection closes, or a restarted hostd finds
//! the guest frozen. A failed thaw is retried until the agent reports that nothing is frozen.

use std::time::Duration;

use tokio::sync::oneshot;

use super::AgentError;

const MAX_BACKOFF_EXPONENT: u32 = 16;

/// Maximum duration of a freeze. A disk snapshot takes less than a second, and Windows thaws by itself after ten.
pub const MAX_FROZEN_DURATION: Duration = Duration::from_secs(60);
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A time on the caller's monotonic clock.
pub type Elapsed = Duration;

/// The freeze state of a guest's file systems.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FreezeState {
    #[default]
    Thawed,
    /// A freeze was requested or is active, and must be thawed by `until`.
    Frozen { until: Elapsed },
    /// A thaw is due at `from`, and is retried until it succeeds.
    Thawing { retry_at: Elapsed, failures: u32 },
}

impl FreezeState {
    /// Call this before sending the freeze request, because the guest may freeze even if the response is lost. `within`
    /// is the request's timeout.
    pub fn on_freeze_requested(&mut self, now: Elapsed, freeze_timeout: Duration, max_frozen: Duration) {
        *self = FreezeState::Frozen { until: now + freeze_timeout + max_frozen.min(MAX_FROZEN_DURATION) };
    }

    pub fn on_frozen(&mut self, now: Elapsed, max_frozen: Duration) {
        *self = FreezeState::Frozen { until: now + max_frozen.min(MAX_FROZEN_DURATION) };
    }

    /// Schedules a thaw, because the freeze is no longer needed or its state is unknown.
    pub fn schedule_thaw(&mut self, now: Elapsed) {
        *self = FreezeState::Thawing { retry_at: now, failures: self.failures() };
    }

    /// The agent reported that nothing is frozen.
    pub fn on_thawed(&mut self) {
        *self = FreezeState::Thawed;
    }

    pub fn on_thaw_failed(&mut self, now: Elapsed) {
        let failures = self.failures();
        let retry_delay = MIN_RETRY_DELAY * 2u32.saturating_pow(failures.min(MAX_BACKOFF_EXPONENT));
        *self = FreezeState::Thawing {
            retry_at: now + retry_delay.min(MAX_RETRY_DELAY),
            failures: failures.saturating_add(1),
        };
    }

    fn failures(&self) -> u32 {
        match *self {
            FreezeState::Thawing { failures, .. } => failures,
            FreezeState::Thawed | FreezeState::Frozen { .. } => 0,
        }
    }

    /// Records the state that a new connection found. No caller waits for a freeze from an earlier connection, so it is
    /// thawed.
    pub fn on_status(&mut self, frozen: bool, now: Elapsed) {
        match frozen {
            true => self.schedule_thaw(now),
            false => self.on_thawed(),
        }
    }

    /// The connection closed, so the guard's holder can no longer rely on the freeze.
    pub fn on_disconnected(&mut self, now: Elapsed) {
        if *self != FreezeState::Thawed {
            self.schedule_thaw(now);
        }
    }

    pub fn is_thaw_due(&self, now: Elapsed) -> bool {
        self.next_thaw_at().is_some_and(|next| next <= now)
    }

    /// When a thaw is due.
    pub fn next_thaw_at(&self) -> Option<Elapsed> {
        match *self {
            FreezeState::Thawed => None,
            FreezeState::Frozen { until } => Some(until),
            FreezeState::Thawing { retry_at, .. } => Some(retry_at),
        }
    }

    /// While this is true, the agent accepts only a few commands.
    pub fn is_frozen(&self) -> bool {
        *self != FreezeState::Thawed
    }
}

/// The channel for the result of a thaw.
pub type ThawReply = oneshot::Sender<Result<u64, AgentError>>;

/// Keeps a guest's file systems frozen, at most until the freeze's time limit. Dropping it thaws them.
#[derive(Debug)]
pub struct FrozenGuard {
    filesystems: u64,
    release: oneshot::Sender<ThawReply>,
}

impl FrozenGuard {
    /// Returns a guard and the receiver of its release. An error on the receiver means that the guard was dropped.
    pub(super) fn new(filesystems: u64) -> (FrozenGuard, oneshot::Receiver<ThawReply>) {
        let (release, released) = oneshot::channel();
        (FrozenGuard { filesystems, release }, released)
    }

    /// The number of frozen file systems. If it is zero, the freeze adds no consistency to a snapshot.
    pub fn filesystems(&self) -> u64 {
        self.filesystems
    }

    /// Thaws the file systems. An error means that the work done under the guard may be inconsistent, or that the thaw
    /// failed and is being retried in the background.
    pub async fn thaw(self) -> Result<(), AgentError> {
        let (reply, result) = oneshot::channel();
        self.release.send(reply).map_err(|_| AgentError::ThawedEarly)?;
        let thawed_count = result.await.map_err(|_| AgentError::ThawedEarly)??;
        // If fewer were thawed than frozen, something in the guest thawed them early.
        if thawed_count < self.filesystems { Err(AgentError::ThawedEarly) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_freeze_is_held_and_ends() {
        let mut freeze = FreezeState::default();
        freeze.on_freeze_requested(s(100), s(60), s(5));
        assert!(freeze.is_frozen() && !freeze.is_thaw_due(s(164)) && freeze.is_thaw_due(s(165)));
        freeze.on_frozen(s(101), s(5));
        assert!(!freeze.is_thaw_due(s(105)) && freeze.is_thaw_due(s(106)));
        freeze.on_thaw_failed(s(106));
        assert!(!freeze.is_thaw_due(s(106)) && freeze.is_thaw_due(s(107)));
        freeze.schedule_thaw(s(107));
        freeze.on_thaw_failed(s(107));
        assert!(!freeze.is_thaw_due(s(108)) && freeze.is_thaw_due(s(109)), "the retry delay grows");
        freeze.on_thawed();
        assert_eq!((freeze.is_frozen(), freeze.next_thaw_at()), (false, None));
    }

    #[test]
    fn what_a_new_connection_finds_frozen_is_thawed() {
        let mut freeze = FreezeState::default();
        freeze.on_status(true, s(1));
        assert!(freeze.is_thaw_due(s(1)));
        freeze.on_status(false, s(2));
        assert!(!freeze.is_frozen());
        freeze.on_frozen(s(3), s(60));
        freeze.on_disconnected(s(4));
        assert!(freeze.is_thaw_due(s(4)));
    }

    proptest! {
        /// For any requested limit, a thaw is due within the maximum durations.
        #[test]
        fn a_thaw_is_always_near(now in 0u64..1000, limit in 0u64..1_000_000, steps in prop::collection::vec(0u8..5, 0..20)) {
            let within = s(60);
            let mut freeze = FreezeState::default();
            for step in steps {
                match step {
                    0 => freeze.on_freeze_requested(s(now), within, s(limit)),
                    1 => freeze.on_frozen(s(now), s(limit)),
                    2 => freeze.schedule_thaw(s(now)),
                    3 => freeze.on_thaw_failed(s(now)),
                    _ => freeze.on_disconnected(s(now)),
                }
                prop_assert!(!freeze.is_frozen() || freeze.is_thaw_due(s(now) + within + MAX_FROZEN_DURATION));
            }
        }
    }
}
