//! Clock skew between this host and the leader.

use hostd_api::rows::Message;
use hostd_api::time;
use jiff::SignedDuration;

/// A smaller skew is harmless and may just be the round-trip time.
const SKEW_ALARM_MS: u64 = 60_000;

/// The clock comparison from the leader's last response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockSkew {
    /// Name of the leader.
    leader_name: String,
    /// How far the leader's clock is ahead of this host's.
    leader_ahead_ms: i64,
}

impl ClockSkew {
    pub fn new(leader_name: String, local_ms: u64, leader_ms: u64) -> ClockSkew {
        let offset_ms = i128::from(leader_ms) - i128::from(local_ms);
        ClockSkew {
            leader_name,
            leader_ahead_ms: i64::try_from(offset_ms).unwrap_or(if offset_ms > 0 { i64::MAX } else { i64::MIN }),
        }
    }

    pub fn skew_ms(&self) -> u64 {
        self.leader_ahead_ms.unsigned_abs()
    }

    /// The alarm for excessive skew, with both times and the fix. `now_ms` is this host's wall clock.
    pub fn alarm(&self, now_ms: u64) -> Option<Message> {
        if self.skew_ms() < SKEW_ALARM_MS {
            return None;
        }
        let direction = if self.leader_ahead_ms > 0 { "behind" } else { "ahead of" };
        let skew = SignedDuration::from_secs((self.skew_ms() / 1000).cast_signed());
        let to_whole_second = |ms: u64| time::of_ms(ms / 1000 * 1000);
        let (local_time, leader_time) =
            (to_whole_second(now_ms), to_whole_second(now_ms.saturating_add_signed(self.leader_ahead_ms)));
        let text = format!(
            "the clock of this host is {skew:#} {direction} the leader {}: it is {local_time} here and {leader_time} there; correct \
             the wrong clock (`timedatectl set-ntp true`)",
            self.leader_name,
        );
        let params = [
            ("leader", self.leader_name.clone()),
            ("here", local_time.to_string()),
            ("there", leader_time.to_string()),
        ];
        Some(Message::new("clocks-apart", params, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_763_000_000_000;

    #[test]
    fn the_skew_alarm_shows_both_times() {
        let alarm = |there_ms| ClockSkew::new("h1".to_owned(), NOW_MS, there_ms).alarm(NOW_MS).map(|alarm| alarm.text);
        assert_eq!((alarm(NOW_MS + 3_000), alarm(NOW_MS - 59_000)), (None, None));
        let behind = alarm(NOW_MS + 3 * 3_600_000 + 5_000).unwrap();
        assert!(behind.contains("is 3h 5s behind the leader h1"), "{behind}");
        assert!(behind.contains("it is 2025-11-13T02:13:20Z here and 2025-11-13T05:13:25Z there"), "{behind}");
        assert!(alarm(0).unwrap().contains("ahead of the leader"));
        assert!(alarm(u64::MAX).is_some());
    }
}
