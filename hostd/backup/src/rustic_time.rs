//! Converts between our version of jiff and that of rustic_core. Both have the same range of timestamps.

use jiff::Timestamp;
use rustic_core::jiff as rustic_jiff;

pub(crate) fn to_rustic(time: Timestamp) -> rustic_jiff::Timestamp {
    rustic_jiff::Timestamp::from_nanosecond(time.as_nanosecond()).expect("the ranges are equal")
}

pub(crate) fn from_rustic(time: rustic_jiff::Timestamp) -> Timestamp {
    Timestamp::from_nanosecond(time.as_nanosecond()).expect("the ranges are equal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_are_equal() {
        assert_eq!(to_rustic(Timestamp::MIN), rustic_jiff::Timestamp::MIN);
        assert_eq!(to_rustic(Timestamp::MAX), rustic_jiff::Timestamp::MAX);
        assert_eq!(from_rustic(rustic_jiff::Timestamp::MIN), Timestamp::MIN);
        assert_eq!(from_rustic(rustic_jiff::Timestamp::MAX), Timestamp::MAX);
    }
}
