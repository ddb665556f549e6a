//! Logs once when a host stops responding, and once when it is back. openraft would log every failed heartbeat.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use statemachine::HostId;
use tokio::time::Instant;

/// Shorter delays, such as one late heartbeat, are not logged.
const SILENCE_THRESHOLD: Duration = Duration::from_secs(1);

/// Tracks whether one host responds to heartbeats.
#[derive(Debug, Clone, Default)]
pub(super) struct Reachability(Arc<Mutex<MissedHeartbeats>>);

#[derive(Debug, Default)]
struct MissedHeartbeats {
    /// The send time of the first heartbeat since the last response.
    since: Option<Instant>,
    is_logged: bool,
}

impl Reachability {
    fn missed_heartbeats(&self) -> MutexGuard<'_, MissedHeartbeats> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call before a heartbeat is sent.
    pub(super) fn on_send(&self, host: HostId, now: Instant) {
        if let Some(silent_for) = self.missed_heartbeats().on_send(now) {
            tracing::warn!(%host, silent_s = silent_for.as_secs_f32(), "a host does not respond to this leader's heartbeats");
        }
    }

    /// Call when a response arrives.
    pub(super) fn on_response(&self, host: HostId, now: Instant) {
        if let Some(silent_for) = self.missed_heartbeats().on_response(now) {
            tracing::info!(%host, after_s = silent_for.as_secs_f32(), "a host responds to this leader's heartbeats again");
        }
    }
}

impl MissedHeartbeats {
    /// The duration of the silence, if it should be logged now.
    fn on_send(&mut self, now: Instant) -> Option<Duration> {
        let silent_for = now - *self.since.get_or_insert(now);
        let should_log = !self.is_logged && silent_for >= SILENCE_THRESHOLD;
        self.is_logged |= should_log;
        should_log.then_some(silent_for)
    }

    /// The duration of the silence, if it was logged.
    fn on_response(&mut self, now: Instant) -> Option<Duration> {
        let since = self.since.take();
        std::mem::take(&mut self.is_logged).then_some(now - since?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_and_recovery_are_logged_once_and_a_late_heartbeat_is_not() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut silence = MissedHeartbeats::default();
        assert_eq!(silence.on_send(at(0)), None);
        assert_eq!(silence.on_send(at(100)), None, "the first is late");
        assert_eq!(silence.on_response(at(150)), None);
        for ms in [200, 300, 1_100] {
            assert_eq!(silence.on_send(at(ms)), None);
        }
        assert_eq!(silence.on_send(at(1_200)), Some(Duration::from_secs(1)));
        assert_eq!(silence.on_send(at(9_000)), None);
        assert_eq!(silence.on_response(at(10_200)), Some(Duration::from_secs(10)));
        assert_eq!(silence.on_response(at(10_300)), None);
    }
}
