//! Decides when to write a snapshot and how far to purge the log.

const PURGES_PER_SNAPSHOT_INTERVAL: u64 = 10;

/// A state up to this size is written whenever there are enough entries.
const SMALL_STATE_BYTES: u64 = 8 << 20;
/// The most log that a start can replay within a few seconds, however few entries it has.
const LONG_LOG_BYTES: u64 = 128 << 20;
/// A snapshot is always due after this multiple of the entry interval, because replaying small entries takes time too.
const MAX_ENTRIES_FACTOR: u64 = 10;

/// What was applied since the last snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppliedSinceSnapshot {
    pub entries: u64,
    pub bytes: u64,
}

impl AppliedSinceSnapshot {
    /// A large state is rewritten once the log since the last snapshot is as large. So each logged byte costs at most
    /// one more in snapshots, and a start reads at most twice the state.
    pub fn is_due(self, interval_entries: u64, state_bytes: u64) -> bool {
        let is_cheap_enough = state_bytes <= SMALL_STATE_BYTES || self.bytes >= state_bytes;
        let reached_interval = self.entries >= interval_entries;
        let reached_max_entries = self.entries >= interval_entries.saturating_mul(MAX_ENTRIES_FACTOR);
        reached_interval && is_cheap_enough || reached_max_entries || self.bytes >= state_bytes.max(LONG_LOG_BYTES)
    }
}

/// The positions and sizes that determine a purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// The last entry in the newest snapshot, and the last purged entry.
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub disk_bytes: u64,
    pub state_bytes: u64,
}

impl LogRetention {
    /// The entry up to which the log may be purged. Keeps some entries before the snapshot, so that a briefly
    /// unreachable host needs no snapshot, unless they are larger than the snapshot. Advances in steps of a tenth of
    /// `every_entries`, because each purge is a write.
    pub fn purge_upto(self, interval_entries: u64, entries_to_retain: u64) -> Option<u64> {
        let is_long = self.disk_bytes > 2 * self.state_bytes.max(LONG_LOG_BYTES);
        let (retained_entries, min_purge_entries) = if is_long {
            (0, 1)
        } else {
            (entries_to_retain, interval_entries.div_ceil(PURGES_PER_SNAPSHOT_INTERVAL).max(1))
        };
        let upto = self.snapshot_index.saturating_sub(retained_entries);
        (upto >= self.purged_index + min_purge_entries).then_some(upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_written_when_the_log_behind_it_is_as_long_as_the_state() {
        const INTERVAL: u64 = 20_000;
        let (small, large) = (1 << 20, 330 << 20);
        let cases = [
            (INTERVAL - 1, 4 << 20, small, false),
            (INTERVAL, 4 << 20, small, true),
            (INTERVAL, 4 << 20, large, false),
            (INTERVAL, large, large, true),
            (10 * INTERVAL, 40 << 20, large, true),
            // A few entries of many VMs each.
            (600, 100 << 20, small, false),
            (600, 128 << 20, small, true),
            (600, 128 << 20, large, false),
            (600, large, large, true),
        ];
        for (entries, bytes, state_bytes, due) in cases {
            let since = AppliedSinceSnapshot { entries, bytes };
            assert_eq!(since.is_due(INTERVAL, state_bytes), due, "{since:?} after a state of {state_bytes} bytes");
        }
    }

    #[test]
    fn a_log_of_long_entries_is_cut_right_behind_the_snapshot() {
        let log = LogRetention { snapshot_index: 30_000, purged_index: 0, disk_bytes: 40 << 20, state_bytes: 1 << 20 };
        assert_eq!(log.purge_upto(20_000, 5_000), Some(25_000));
        assert_eq!(
            LogRetention { purged_index: 24_000, ..log }.purge_upto(20_000, 5_000),
            None,
            "too little to be worth a purge"
        );
        let few = LogRetention { snapshot_index: 900, disk_bytes: 300 << 20, ..log };
        assert_eq!(few.purge_upto(20_000, 5_000), Some(900));
        assert_eq!(LogRetention { purged_index: 900, ..few }.purge_upto(20_000, 5_000), None);
        assert_eq!(
            LogRetention { state_bytes: 200 << 20, ..few }.purge_upto(20_000, 5_000),
            None,
            "no longer than the state"
        );
    }
}
