//! Converts log stamps (milliseconds since the Unix epoch) to timestamps.

use jiff::Timestamp;

/// Saturates at the latest representable timestamp.
pub fn of_ms(ms: u64) -> Timestamp {
    i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}
