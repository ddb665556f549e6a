//! Formatting helpers shared by several tables.

use jiff::{SignedDuration, Timestamp};

pub(crate) use hostd_api::display::format_local_time;

const MINUTES_PER_DAY: u32 = 24 * 60;

/// Formats a relative time with at most two units: `in 2h 59m`, `5m ago`.
pub(crate) fn relative_time(at: Timestamp, now: Timestamp) -> String {
    let seconds = at.as_second().saturating_sub(now.as_second());
    let text = format_two_units(seconds.unsigned_abs());
    match seconds {
        0 => "now".to_owned(),
        1.. => format!("in {text}"),
        _ => format!("{text} ago"),
    }
}

/// Formats a UTC offset: `+09:00`, `-03:30`.
pub(crate) fn clock_offset(minutes: i32) -> String {
    let (sign, minutes) = (if minutes < 0 { '-' } else { '+' }, minutes.unsigned_abs());
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

fn format_two_units(seconds: u64) -> String {
    let days = seconds / 86_400;
    let rounded_seconds = match seconds {
        0..3600 => seconds,
        3600..86_400 => seconds / 60 * 60,
        _ => seconds / 3600 * 3600,
    };
    let day_seconds = i64::try_from(rounded_seconds % 86_400).unwrap_or_default();
    let time_part = format!("{:#}", SignedDuration::from_secs(day_seconds));
    match (days, day_seconds) {
        (0, _) => time_part,
        (days, 0) => format!("{days}d"),
        (days, _) => format!("{days}d {time_part}"),
    }
}

/// Formats an interval without rounding: `365d`, `1d 6h 30m`.
pub(crate) fn format_interval(minutes: u32) -> String {
    let parts = [(minutes / MINUTES_PER_DAY, 'd'), (minutes / 60 % 24, 'h'), (minutes % 60, 'm')];
    let parts: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect();
    if parts.is_empty() { "0m".to_owned() } else { parts.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_use_the_largest_units_and_are_exact() {
        assert_eq!(
            [525_600, 1830, 360, 1441, 5, 0].map(format_interval),
            ["365d", "1d 6h 30m", "6h", "1d 1m", "5m", "0m"]
        );
    }

    #[test]
    fn distances_have_at_most_two_units() {
        let now = Timestamp::from_second(1_000_000_000).unwrap();
        let away = |seconds: i64| relative_time(Timestamp::from_second(1_000_000_000 + seconds).unwrap(), now);
        assert_eq!(away(0), "now");
        assert_eq!(away(10_799), "in 2h 59m");
        assert_eq!(away(-65), "1m 5s ago");
        assert_eq!(away(-30), "30s ago");
        assert_eq!(away(2_592_000 + 4000), "in 30d 1h");
        assert_eq!(away(86_400), "in 1d");
    }
}
