//! The backup commands that are due. The state machine lists them, but has no time zone database.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use statemachine::State;
use statemachine::backup::{self, BackupSchedule, BackupTiming};
use statemachine::command::Command;

pub(in crate::storage) fn due(state: &State, now_ms: u64) -> Vec<Command> {
    backup::due_commands(state, now_ms, &|schedule| last_daily_ms(schedule, now_ms))
}

/// A leader that lacks the schedule's time zone uses UTC, because a backup at another hour is better than none.
fn last_daily_ms(schedule: &BackupSchedule, now_ms: u64) -> Option<u64> {
    let BackupTiming::Daily { hour, minute } = schedule.timing else { return None };
    last_occurrence_ms(hour, minute, &TimeZone::get(&schedule.zone).unwrap_or(TimeZone::UTC), now_ms)
}

/// A time that daylight saving skips occurs an hour later, and one that it repeats occurs only the first time.
fn last_occurrence_ms(hour: u8, minute: u8, zone: &TimeZone, now_ms: u64) -> Option<u64> {
    let now = Timestamp::from_millisecond(now_ms.try_into().ok()?).ok()?;
    let today = zone.to_datetime(now).date();
    let time = jiff::civil::Time::new(hour.try_into().ok()?, minute.try_into().ok()?, 0, 0).ok()?;
    let mut occurrences =
        [today, today.yesterday().ok()?].into_iter().filter_map(|day| zone.to_timestamp(day.to_datetime(time)).ok());
    occurrences.find(|at| *at <= now)?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daily_time_occurs_once_a_day_across_daylight_saving() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        for (now, expected) in [
            ("2027-01-10T01:29:59Z", "2027-01-09T01:30:00Z"),
            ("2027-01-10T01:30:00Z", "2027-01-10T01:30:00Z"),
            // 02:30 does not exist on this day.
            ("2027-03-28T12:00:00Z", "2027-03-28T01:30:00Z"),
            ("2027-03-29T12:00:00Z", "2027-03-29T00:30:00Z"),
            // 02:30 occurs twice on this day.
            ("2027-10-31T12:00:00Z", "2027-10-31T00:30:00Z"),
        ] {
            assert_eq!(last_occurrence_ms(2, 30, &berlin, ms(now)), Some(ms(expected)), "{now}");
        }
    }
}
