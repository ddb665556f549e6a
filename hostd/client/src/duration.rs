//! Parses durations and times from the command line.

use std::time::Duration;

use jiff::civil::{DateTime, Time};
use jiff::{Span, SpanRelativeTo, Timestamp, ZonedDateTime};

/// `90s`, `3h`, `1d 12h`. A day has 24 hours here.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let parse_error = || format!("{text:?} is not a duration; write 30s, 90m, 3h or 30d");
    let span: Span = text.parse().map_err(|_| parse_error())?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| parse_error())?;
    match Duration::try_from(duration) {
        Ok(duration) if !duration.is_zero() => Ok(duration),
        _ => Err(format!("{text:?} is not a duration above zero")),
    }
}

/// Parses a time, or a duration that means that long ago. The zone defaults to the local one, and the date to today.
pub fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    let text = text.trim();
    let now = ZonedDateTime::now();
    let in_local_zone =
        |time: DateTime| time.to_zoned_datetime(now.time_zone().clone()).ok().map(|time| time.timestamp());
    let ago = || parse_duration(text).ok().and_then(|ago| now.timestamp().checked_sub(ago).ok());
    let parse_date_time = || text.parse::<DateTime>().ok().and_then(in_local_zone);
    let parse_time_today = || text.parse::<Time>().ok().and_then(|time| in_local_zone(now.date().to_datetime(time)));
    // The order matters: a date with a time also parses as a time, and a time also parses as a duration.
    let time = text.parse().ok().or_else(parse_date_time).or_else(parse_time_today).or_else(ago);
    time.ok_or_else(|| {
        format!("{text:?} is not a valid time; use a time like \"2026-12-01 08:30\" or 08:30, or an age like 90m")
    })
}
