//! Which backups of one VM a retention policy removes. Pure: the caller passes the time.

use std::collections::HashSet;

use backup_protocol::Retention;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

/// Identifies the day, week, month or year of a date.
type Period = fn(Date) -> (i16, i16);

/// Returns the positions in `times` of the backups to remove, in ascending order. `times` has the order in which the
/// backups were made, which differs from that of their times if a clock was set back.
///
/// Only periods that have a backup count, so nothing expires merely because time passes or the clock jumps ahead. A
/// backup dated after `now` is kept and counts for no rule, so it cannot displace a real one. The newest other backup
/// is always kept.
pub(crate) fn expired_positions(
    times: &[Timestamp],
    policy: &Retention,
    zone: &TimeZone,
    now: Timestamp,
) -> Vec<usize> {
    let mut newest_first: Vec<usize> = (0..times.len()).rev().filter(|position| times[*position] <= now).collect();

    let mut retained_positions: HashSet<usize> =
        newest_first.iter().copied().take(policy.last.max(1) as usize).collect();
    let rules: [(u32, Period); 4] = [
        (policy.daily, |date| (date.year(), date.day_of_year())),
        (policy.weekly, |date| (date.iso_week_date().year(), date.iso_week_date().week().into())),
        (policy.monthly, |date| (date.year(), date.month().into())),
        (policy.yearly, |date| (date.year(), 0)),
    ];
    for (count, period_of) in rules {
        let mut seen_periods = HashSet::new();
        let is_newest_of_period =
            |position: &&usize| seen_periods.insert(period_of(zone.to_datetime(times[**position]).date()));
        retained_positions.extend(newest_first.iter().filter(is_newest_of_period).take(count as usize));
    }
    newest_first.retain(|position| !retained_positions.contains(position));
    newest_first.sort_unstable();
    newest_first
}
