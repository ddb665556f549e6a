//! The retention function.

use backup_protocol::Retention;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;

use crate::retention::expired_positions;

fn policy([last, daily, weekly, monthly, yearly]: [u32; 5]) -> Retention {
    Retention { last, daily, weekly, monthly, yearly, zone: String::new() }
}

/// Central European time, which needs no tzdata in this form.
fn berlin() -> TimeZone {
    TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
}

fn kept(times: &[Timestamp], counts: [u32; 5], now: Timestamp) -> Vec<Timestamp> {
    let expired = expired_positions(times, &policy(counts), &berlin(), now);
    (0..times.len()).filter(|position| !expired.contains(position)).map(|position| times[position]).collect()
}

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

#[test]
fn a_year_of_nightly_backups_leaves_days_weeks_months_and_years() {
    let mut times = Vec::new();
    for day in 0..380 {
        let now = at("2025-12-25T01:00Z") + SignedDuration::from_hours(24 * day);
        times.push(now);
        times = kept(&times, [0, 3, 3, 4, 3], now);
    }
    let dates: Vec<String> = times.iter().map(|time| time.strftime("%F").to_string()).collect();
    // 2027-01-03 is the Sunday that ends ISO week 53 of 2026.
    let months = ["2025-12-31", "2026-10-31", "2026-11-30"];
    let recent = ["2026-12-27", "2026-12-31", "2027-01-03", "2027-01-06", "2027-01-07", "2027-01-08"];
    assert_eq!(dates, [&months[..], &recent].concat());
}

#[test]
fn days_follow_daylight_saving_time() {
    for (start, last_of_each_day) in [
        ("2026-03-28T00:30Z", ["2026-03-28T22:30Z", "2026-03-29T21:30Z", "2026-03-30T11:30Z"]),
        ("2026-10-24T00:30Z", ["2026-10-24T21:30Z", "2026-10-25T22:30Z", "2026-10-26T11:30Z"]),
    ] {
        let hourly: Vec<_> = (0..60).map(|hour| at(start) + SignedDuration::from_hours(hour)).collect();
        assert_eq!(kept(&hourly, [0, 7, 0, 0, 0], Timestamp::MAX), last_of_each_day.map(at));
    }
}

#[test]
fn a_clock_jump_removes_nothing_more() {
    let times = ["2026-05-01T01:00Z", "2026-05-02T01:00Z", "2026-05-03T01:00Z"].map(at);
    assert_eq!(kept(&times, [0, 2, 0, 0, 0], at("2099-01-01T00:00Z")), times[1..]);
    assert_eq!(kept(&times, [0, 2, 0, 0, 0], Timestamp::UNIX_EPOCH), times);
    assert_eq!(kept(&times, [0; 5], Timestamp::MAX), times[2..]);
}

proptest! {
    #[test]
    fn future_backups_displace_nothing_and_expiry_is_idempotent(
        hours in prop::collection::vec(0..20_000i64, 1..40),
        future_hours in prop::collection::vec(20_001..40_000i64, 0..10),
        counts in prop::array::uniform5(0..4u32),
    ) {
        let time = |hours: &i64| at("2024-01-01T00:00Z") + SignedDuration::from_hours(*hours);
        let mut real: Vec<_> = hours.iter().map(time).collect();
        real.sort_unstable();
        let future: Vec<_> = future_hours.iter().map(time).collect();
        let now = time(&20_000);
        let remaining = kept(&real, counts, now);
        prop_assert_eq!(remaining.iter().max(), real.iter().max());
        prop_assert!(remaining.len() as u32 <= counts.iter().sum::<u32>() + 1);
        prop_assert_eq!(&kept(&remaining, counts, now), &remaining);
        prop_assert_eq!(kept(&[real, future.clone()].concat(), counts, now), [remaining, future].concat());
    }
}
