//! The uptime and the outages of VMs and hosts.

use std::collections::BTreeMap;

use serde_json::json;
use sqlx::query_as;

use super::{Period, Report, bars};
use crate::database::Database;
use crate::follow::now_ms;
use crate::scope::ReportScope;
use crate::table::from_columns;
use crate::unobserved::Unobserved;

/// Buckets of a timeline.
const BUCKETS: usize = 24;
/// Replaces a status where the samples do not confirm it.
const UNOBSERVED: &str = "Unobserved";
/// Replaces the statuses of a requested start, for at most [`START_GRACE_MS`].
const STARTING: &str = "Starting";
/// A start that takes longer, for example because no host has capacity, is an outage from then on.
const START_GRACE_MS: i64 = 60_000;

/// A period in which an entity had one status.
#[derive(Debug, Clone)]
pub(crate) struct StatusPeriod {
    name: String,
    pub(crate) status: String,
    pub(crate) from_ms: i64,
    pub(crate) to_ms: Option<i64>,
}

from_columns! {
    /// A status according to the log.
    #[derive(Clone)]
    struct LoggedStatus {
        name: String,
        status: String,
        host_id: Option<i64>,
        /// Empty for a host.
        vm_id: String,
        from_ms: i64,
        to_ms: Option<i64>,
    }
}

impl LoggedStatus {
    /// The parts of a VM's status in which the projects owned it.
    fn owned_parts(&self, scope: &ReportScope, names: &BTreeMap<String, String>) -> Vec<LoggedStatus> {
        let parts = scope.ownerships_of(&format!("vm/{}", self.vm_id)).iter().filter_map(|owned| {
            let (from_ms, to_ms) = (self.from_ms.max(owned.from_ms), self.to_ms.unwrap_or(i64::MAX).min(owned.to_ms));
            let name = names.get(&self.vm_id)?.clone();
            (from_ms <= to_ms).then(|| LoggedStatus { name, from_ms, to_ms: Some(to_ms), ..self.clone() })
        });
        parts.collect()
    }

    /// Splits a status that counts as uptime into its confirmed and unconfirmed parts, some of which may be empty.
    fn split(&self, unobserved: &Unobserved) -> Vec<StatusPeriod> {
        let held = |status: &str, from_ms, to_ms| StatusPeriod {
            name: self.name.clone(),
            status: status.to_owned(),
            from_ms,
            to_ms,
        };
        let (mut parts, mut from_ms) = (Vec::new(), self.from_ms);
        if needs_confirmation(&self.status) {
            let whole = Period { from_ms, to_ms: self.to_ms.unwrap_or(i64::MAX) };
            for part in unobserved.within(self.host_id, &self.vm_id, whole) {
                parts.push(held(&self.status, from_ms, Some(part.from_ms)));
                parts.push(held(UNOBSERVED, part.from_ms, Some(part.to_ms)));
                from_ms = part.to_ms;
            }
        }
        parts.push(held(&self.status, from_ms, self.to_ms));
        parts
    }
}

/// How a status counts towards availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Up,
    /// Intentionally not up.
    PlannedDown,
    Missing,
    Unknown,
}

pub(crate) fn presence(status: &str) -> Option<Availability> {
    match status {
        "Up" | "PoweringDown" | "MigratingFrom" | "MigratingTo" | "SavingState" | "PreparingForMaintenance" => {
            Some(Availability::Up)
        }
        "Down" | "Suspended" | "Maintenance" | STARTING => Some(Availability::PlannedDown),
        "Removed" => None,
        UNOBSERVED => Some(Availability::Unknown),
        _ => Some(Availability::Missing),
    }
}

/// Whether a report or one of the views counts this status of the log as uptime.
pub(crate) fn needs_confirmation(status: &str) -> bool {
    presence(status) == Some(Availability::Up) || matches!(status, "PoweringUp" | "RestoringState" | "Initializing")
}

/// Marks the start of a new host, or of a VM that was off, which is no outage. `held` is sorted by name and time.
fn mark_requested_starts(held: Vec<StatusPeriod>) -> Vec<StatusPeriod> {
    let mut marked: Vec<StatusPeriod> = Vec::new();
    let mut deadline_ms: Option<i64> = None;
    for mut row in held {
        let was_off = marked.last().is_none_or(|last| {
            last.name != row.name || matches!(last.status.as_str(), "Down" | "Suspended" | "Removed")
        });
        if !matches!(row.status.as_str(), "WaitForLaunch" | "PoweringUp" | "RestoringState" | "Initializing") {
            deadline_ms = None;
        } else if was_off {
            deadline_ms = Some(row.from_ms + START_GRACE_MS);
        }
        if let Some(deadline_ms) = deadline_ms.filter(|deadline_ms| row.from_ms < *deadline_ms) {
            let to_ms = row.to_ms.unwrap_or(i64::MAX).min(deadline_ms);
            marked.push(StatusPeriod { status: STARTING.to_owned(), to_ms: Some(to_ms), ..row.clone() });
            row.from_ms = to_ms;
        }
        marked.push(row);
    }
    marked
}

/// Computes the uptime and the outages of each entity.
pub(crate) fn uptime(held: &[StatusPeriod], period: Period) -> Report {
    #[derive(Default)]
    struct Totals {
        up_ms: i64,
        planned_down_ms: i64,
        missing_ms: i64,
        unknown_ms: i64,
        longest_ms: i64,
        outages: i64,
        /// The time up, and the time up, missing or unknown, in each bucket.
        buckets: [(i64, i64); BUCKETS],
        /// The length of the current outage.
        outage_ms: i64,
    }
    let mut lives: BTreeMap<&str, Totals> = BTreeMap::new();
    let width = ((period.to_ms - period.from_ms) / BUCKETS as i64).max(1);
    for row in held {
        let (from_ms, to_ms) = (row.from_ms.max(period.from_ms), row.to_ms.unwrap_or(i64::MAX).min(period.to_ms));
        let (Some(presence), true) = (presence(&row.status), from_ms < to_ms) else { continue };
        let life = lives.entry(&row.name).or_default();
        let ms = to_ms - from_ms;
        match presence {
            Availability::Up => life.up_ms += ms,
            Availability::PlannedDown => life.planned_down_ms += ms,
            Availability::Missing => life.missing_ms += ms,
            Availability::Unknown => life.unknown_ms += ms,
        }
        // Consecutive unavailable statuses are one outage.
        life.outage_ms = if presence == Availability::Missing { life.outage_ms + ms } else { 0 };
        life.outages += i64::from(presence == Availability::Missing && life.outage_ms == ms);
        life.longest_ms = life.longest_ms.max(life.outage_ms);
        if presence != Availability::PlannedDown {
            for (index, bucket) in life.buckets.iter_mut().enumerate() {
                let begin = period.from_ms + index as i64 * width;
                let part = (to_ms.min(begin + width) - from_ms.max(begin)).max(0);
                bucket.0 += if presence == Availability::Up { part } else { 0 };
                bucket.1 += part;
            }
        }
    }
    let rows = lives.into_iter().map(|(name, life)| {
        let wanted = life.up_ms + life.missing_ms + life.unknown_ms;
        let share = |part: i64, whole: i64| (whole > 0).then(|| part as f64 / whole as f64);
        let timeline: Vec<Option<f64>> = life.buckets.iter().map(|(up, all)| share(*up, *all)).collect();
        vec![
            json!(name),
            json!(share(life.up_ms, wanted).map(|share| share * 100.0)),
            json!(life.up_ms / 1000),
            json!(life.missing_ms as f64 / 1000.0),
            json!(life.outages),
            json!(life.longest_ms as f64 / 1000.0),
            json!(life.planned_down_ms / 1000),
            json!(bars(&timeline)),
            json!(life.unknown_ms as f64 / 1000.0),
        ]
    });
    let titles =
        vec!["name", "up_percent", "up_s", "missing_s", "outages", "longest_s", "resting_s", "timeline", "unknown_s"];
    Report { titles, rows: rows.collect() }
}

impl Database {
    pub async fn report_uptime(&self, of_hosts: bool, period: Period) -> anyhow::Result<Report> {
        Ok(uptime(&self.status_periods(of_hosts, period, &ReportScope::default()).await?, period))
    }

    pub(crate) async fn status_periods(
        &self,
        of_hosts: bool,
        period: Period,
        scope: &ReportScope,
    ) -> anyhow::Result<Vec<StatusPeriod>> {
        let statuses = match of_hosts {
            true => {
                "SELECT name, status, host_id, CAST('' AS TEXT) AS vm_id, from_ms, to_ms FROM v1_host_logged_statuses \
                 WHERE from_ms < $2 AND COALESCE(to_ms, $2) > $1 ORDER BY name, from_ms, COALESCE(to_ms, $2)"
            }
            false => {
                "SELECT name, status, host_id, vm_id, from_ms, to_ms FROM v1_vm_logged_statuses \
                 WHERE from_ms < $2 AND COALESCE(to_ms, $2) > $1 ORDER BY name, from_ms, COALESCE(to_ms, $2)"
            }
        };
        // The earlier statuses show whether a start at the beginning of the period was requested.
        let mut logged: Vec<LoggedStatus> =
            query_as(statuses).bind(period.from_ms - START_GRACE_MS).bind(period.to_ms).fetch_all(self.pool()).await?;
        if !scope.is_site() {
            let names = scope.vm_names(self).await?;
            logged = logged.iter().flat_map(|status| status.owned_parts(scope, &names)).collect();
            logged.sort_by(|a, b| (&a.name, a.from_ms, a.to_ms).cmp(&(&b.name, b.from_ms, b.to_ms)));
        }
        let unobserved = self.unobserved(period, now_ms()).await?;
        let held: Vec<StatusPeriod> = logged.iter().flat_map(|status| status.split(&unobserved)).collect();
        Ok(mark_requested_starts(held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unplanned_downtime_is_an_outage() {
        let held =
            |status: &str, from_ms, to_ms| StatusPeriod { name: "web".into(), status: status.into(), from_ms, to_ms };
        let life = [
            held("Up", 0, Some(60_000)),
            held("Unknown", 60_000, Some(70_000)),
            held("WaitForLaunch", 70_000, Some(75_000)),
            held("PoweringUp", 75_000, Some(80_000)),
            held("Up", 80_000, Some(200_000)),
            held("Down", 200_000, Some(280_000)),
            held("Up", 280_000, None),
        ];
        let report = uptime(&life, Period { from_ms: 20_000, to_ms: 300_000 });
        assert_eq!(report.rows.len(), 1);
        let row = report.json()[0].clone();
        assert_eq!((&row["up_s"], &row["missing_s"], &row["resting_s"]), (&json!(180), &json!(20.0), &json!(80)));
        assert_eq!((&row["outages"], &row["longest_s"]), (&json!(1), &json!(20.0)));
        assert_eq!(row["up_percent"], json!(90.0));
        let timeline = row["timeline"].as_str().unwrap();
        assert_eq!(timeline.chars().count(), BUCKETS);
        assert!(timeline.contains('·') && timeline.starts_with('█'), "{timeline}");
    }

    #[test]
    fn a_requested_start_is_an_outage_only_after_a_minute() {
        let outages = |before: &str, up_ms: i64| {
            let held = |status: &str, from_ms, to_ms| StatusPeriod {
                name: "web".into(),
                status: status.into(),
                from_ms,
                to_ms,
            };
            let life = vec![
                held(before, 0, Some(10_000)),
                held("WaitForLaunch", 10_000, Some(12_000)),
                held("PoweringUp", 12_000, Some(up_ms)),
                held("Up", up_ms, None),
            ];
            let report = uptime(&mark_requested_starts(life), Period { from_ms: 0, to_ms: 100_000 }).json();
            json!([report[0]["outages"], report[0]["missing_s"], report[0]["resting_s"]])
        };
        assert_eq!(outages("Down", 15_000), json!([0, 0.0, 15]));
        assert_eq!(outages("Down", 90_000), json!([1, 20.0, 70]));
        assert_eq!(outages("Up", 15_000), json!([1, 5.0, 0]), "a restart after a crash");
    }
}
