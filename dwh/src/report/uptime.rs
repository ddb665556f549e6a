//! The uptime and the outages of VMs and hosts.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sqlx::query_as;

use super::failures::FailureEnds;
use super::{Period, Report, sparkline};
use crate::database::Database;
use crate::follow::now_ms;
use crate::scope::ReportScope;
use crate::table::from_columns;
use crate::unobserved::UnobservedPeriods;

const TIMELINE_BUCKETS: usize = 24;
/// Replaces a status where the samples do not confirm it.
const UNOBSERVED: &str = "Unobserved";
/// Replaces `Down` or `Suspended` after a failure.
const FAILED: &str = "Failed";
/// Replaces the statuses of a requested start, for at most [`START_GRACE_MS`].
const STARTING: &str = "Starting";
const MIGRATING_TO: &str = "MigratingTo";
/// A start or a switchover that takes longer, for example because no host has capacity, is an outage from then on.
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
    /// Never yields an empty `Down` after a failure, which would make the next start look like that of a stopped VM.
    fn split_at_failure_end(self, failure_ends: &FailureEnds) -> Vec<LoggedStatus> {
        let failure_end = failure_ends.get(&(self.vm_id.clone(), self.from_ms)).filter(|_| is_stopped(&self.status));
        let Some(&end_ms) = failure_end else { return vec![self] };
        let failed = LoggedStatus { status: FAILED.to_owned(), ..self.clone() };
        match end_ms.filter(|end_ms| *end_ms < self.to_ms.unwrap_or(i64::MAX)) {
            Some(end_ms) => {
                vec![LoggedStatus { to_ms: Some(end_ms), ..failed }, LoggedStatus { from_ms: end_ms, ..self }]
            }
            None => vec![failed],
        }
    }

    /// The parts of a VM's status in which the projects owned it.
    fn owned_parts(&self, scope: &ReportScope, names: &BTreeMap<String, String>) -> Vec<LoggedStatus> {
        let parts = scope.ownerships_of(&format!("vm/{}", self.vm_id)).iter().filter_map(|ownership| {
            let (from_ms, to_ms) =
                (self.from_ms.max(ownership.from_ms), self.to_ms.unwrap_or(i64::MAX).min(ownership.to_ms));
            let name = names.get(&self.vm_id)?.clone();
            (from_ms <= to_ms).then(|| LoggedStatus { name, from_ms, to_ms: Some(to_ms), ..self.clone() })
        });
        parts.collect()
    }

    /// Splits a status that counts as uptime into its confirmed and unconfirmed parts, some of which may be empty.
    fn split_at_unobserved(&self, unobserved: &UnobservedPeriods) -> Vec<StatusPeriod> {
        let make_period = |status: &str, from_ms, to_ms| StatusPeriod {
            name: self.name.clone(),
            status: status.to_owned(),
            from_ms,
            to_ms,
        };
        let (mut parts, mut from_ms) = (Vec::new(), self.from_ms);
        if needs_confirmation(&self.status) {
            let status_period = Period { from_ms, to_ms: self.to_ms.unwrap_or(i64::MAX) };
            for part in unobserved.within(self.host_id, &self.vm_id, status_period) {
                parts.push(make_period(&self.status, from_ms, Some(part.from_ms)));
                parts.push(make_period(UNOBSERVED, part.from_ms, Some(part.to_ms)));
                from_ms = part.to_ms;
            }
        }
        parts.push(make_period(&self.status, from_ms, self.to_ms));
        parts
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Up,
    PlannedDown,
    Outage,
    Unknown,
}

impl Availability {
    /// `None` once the VM or host has been removed.
    pub(crate) fn from_status(status: &str) -> Option<Availability> {
        match status {
            "Up" | "PoweringDown" | "MigratingFrom" | MIGRATING_TO | "SavingState" | "PreparingForMaintenance" => {
                Some(Availability::Up)
            }
            "Down" | "Suspended" | "Maintenance" | STARTING => Some(Availability::PlannedDown),
            "Removed" => None,
            UNOBSERVED => Some(Availability::Unknown),
            _ => Some(Availability::Outage),
        }
    }
}

/// Whether a report or one of the views counts this status of the log as uptime.
pub(crate) fn needs_confirmation(status: &str) -> bool {
    Availability::from_status(status) == Some(Availability::Up)
        || matches!(status, "PoweringUp" | "RestoringState" | "Initializing")
}

fn is_stopped(status: &str) -> bool {
    matches!(status, "Down" | "Suspended")
}

fn is_starting(status: &str) -> bool {
    matches!(status, "WaitForLaunch" | "PoweringUp" | "RestoringState" | "Initializing")
}

#[derive(Clone, Copy)]
struct GracePeriod {
    reported_status: &'static str,
    until_ms: i64,
}

impl GracePeriod {
    /// `None` for a restart after a failure, which is part of the outage.
    fn for_start(previous_status: Option<&str>, start_ms: i64) -> Option<GracePeriod> {
        let reported_status = match previous_status {
            None | Some("Removed") => STARTING,
            Some(status) if is_stopped(status) => STARTING,
            // The target of a migration reports `PoweringUp` until it has resumed the guest.
            Some(MIGRATING_TO) => MIGRATING_TO,
            Some(_) => return None,
        };
        Some(GracePeriod { reported_status, until_ms: start_ms + START_GRACE_MS })
    }
}

/// A requested start and the switchover of a migration are no outages. `statuses` is sorted by name and time.
fn apply_grace_periods(statuses: Vec<StatusPeriod>) -> Vec<StatusPeriod> {
    let mut adjusted: Vec<StatusPeriod> = Vec::new();
    let mut grace: Option<GracePeriod> = None;
    for mut current in statuses {
        let previous_status = adjusted.last().filter(|last| last.name == current.name).map(|last| last.status.as_str());
        if !is_starting(&current.status) {
            grace = None;
        } else if !previous_status.is_some_and(is_starting) {
            grace = GracePeriod::for_start(previous_status, current.from_ms);
        }
        if let Some(grace) = grace.filter(|grace| current.from_ms < grace.until_ms) {
            let to_ms = current.to_ms.unwrap_or(i64::MAX).min(grace.until_ms);
            let status = grace.reported_status.to_owned();
            adjusted.push(StatusPeriod { status, to_ms: Some(to_ms), ..current.clone() });
            current.from_ms = to_ms;
        }
        adjusted.push(current);
    }
    adjusted
}

#[derive(Default)]
struct TimelineBucket {
    up_ms: i64,
    expected_up_ms: i64,
}

#[derive(Default)]
struct UptimeTotals {
    up_ms: i64,
    planned_down_ms: i64,
    outage_ms: i64,
    unknown_ms: i64,
    outages: i64,
    current_outage_ms: i64,
    longest_outage_ms: i64,
    timeline: [TimelineBucket; TIMELINE_BUCKETS],
}

impl UptimeTotals {
    fn add_duration(&mut self, availability: Availability, duration_ms: i64) {
        match availability {
            Availability::Up => self.up_ms += duration_ms,
            Availability::PlannedDown => self.planned_down_ms += duration_ms,
            Availability::Outage => self.outage_ms += duration_ms,
            Availability::Unknown => self.unknown_ms += duration_ms,
        }
        if availability != Availability::Outage {
            self.current_outage_ms = 0;
            return;
        }
        if self.current_outage_ms == 0 {
            self.outages += 1;
        }
        self.current_outage_ms += duration_ms;
        self.longest_outage_ms = self.longest_outage_ms.max(self.current_outage_ms);
    }

    fn add_to_timeline(&mut self, availability: Availability, span: Period, report_period: Period) {
        if availability == Availability::PlannedDown {
            return;
        }
        let bucket_ms = ((report_period.to_ms - report_period.from_ms) / TIMELINE_BUCKETS as i64).max(1);
        for (index, bucket) in self.timeline.iter_mut().enumerate() {
            let start_ms = report_period.from_ms + index as i64 * bucket_ms;
            let overlap_ms = (span.to_ms.min(start_ms + bucket_ms) - span.from_ms.max(start_ms)).max(0);
            bucket.expected_up_ms += overlap_ms;
            if availability == Availability::Up {
                bucket.up_ms += overlap_ms;
            }
        }
    }

    fn row(&self, name: &str) -> Vec<Value> {
        let fraction = |part: i64, whole: i64| (whole > 0).then(|| part as f64 / whole as f64);
        let expected_up_ms = self.up_ms + self.outage_ms + self.unknown_ms;
        let timeline = self.timeline.each_ref().map(|bucket| fraction(bucket.up_ms, bucket.expected_up_ms));
        vec![
            json!(name),
            json!(fraction(self.up_ms, expected_up_ms).map(|fraction| fraction * 100.0)),
            json!(self.up_ms / 1000),
            json!(self.outage_ms as f64 / 1000.0),
            json!(self.outages),
            json!(self.longest_outage_ms as f64 / 1000.0),
            json!(self.planned_down_ms / 1000),
            json!(sparkline(&timeline)),
            json!(self.unknown_ms as f64 / 1000.0),
        ]
    }
}

pub(crate) fn uptime_report(statuses: &[StatusPeriod], period: Period) -> Report {
    let mut totals_by_name: BTreeMap<&str, UptimeTotals> = BTreeMap::new();
    for status in statuses {
        let Some(availability) = Availability::from_status(&status.status) else { continue };
        let from_ms = status.from_ms.max(period.from_ms);
        let to_ms = status.to_ms.unwrap_or(i64::MAX).min(period.to_ms);
        if from_ms < to_ms {
            let totals = totals_by_name.entry(&status.name).or_default();
            totals.add_duration(availability, to_ms - from_ms);
            totals.add_to_timeline(availability, Period { from_ms, to_ms }, period);
        }
    }
    let titles =
        vec!["name", "up_percent", "up_s", "missing_s", "outages", "longest_s", "resting_s", "timeline", "unknown_s"];
    Report { titles, rows: totals_by_name.iter().map(|(name, totals)| totals.row(name)).collect() }
}

impl Database {
    pub async fn report_uptime(&self, is_for_hosts: bool, period: Period) -> anyhow::Result<Report> {
        Ok(uptime_report(&self.status_periods(is_for_hosts, period, &ReportScope::default()).await?, period))
    }

    pub(crate) async fn status_periods(
        &self,
        is_for_hosts: bool,
        period: Period,
        scope: &ReportScope,
    ) -> anyhow::Result<Vec<StatusPeriod>> {
        let sql = match is_for_hosts {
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
            query_as(sql).bind(period.from_ms - START_GRACE_MS).bind(period.to_ms).fetch_all(self.pool()).await?;
        if !is_for_hosts {
            let failure_ends = self.failure_ends(period.to_ms).await?;
            logged = logged.into_iter().flat_map(|status| status.split_at_failure_end(&failure_ends)).collect();
        }
        if !scope.is_site() {
            let names = scope.vm_names(self).await?;
            logged = logged.iter().flat_map(|status| status.owned_parts(scope, &names)).collect();
            logged.sort_by(|a, b| (&a.name, a.from_ms, a.to_ms).cmp(&(&b.name, b.from_ms, b.to_ms)));
        }
        let unobserved = self.unobserved_periods(period, now_ms()).await?;
        Ok(apply_grace_periods(logged.iter().flat_map(|status| status.split_at_unobserved(&unobserved)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(status: &str, from_ms: i64, to_ms: Option<i64>) -> StatusPeriod {
        StatusPeriod { name: "web".into(), status: status.into(), from_ms, to_ms }
    }

    #[test]
    fn only_unplanned_downtime_is_an_outage() {
        let statuses = [
            status("Up", 0, Some(60_000)),
            status("Unknown", 60_000, Some(70_000)),
            status("WaitForLaunch", 70_000, Some(75_000)),
            status("PoweringUp", 75_000, Some(80_000)),
            status("Up", 80_000, Some(200_000)),
            status("Down", 200_000, Some(280_000)),
            status("Up", 280_000, None),
        ];
        let report = uptime_report(&statuses, Period { from_ms: 20_000, to_ms: 300_000 });
        assert_eq!(report.rows.len(), 1);
        let row = report.json()[0].clone();
        assert_eq!((&row["up_s"], &row["missing_s"], &row["resting_s"]), (&json!(180), &json!(20.0), &json!(80)));
        assert_eq!((&row["outages"], &row["longest_s"]), (&json!(1), &json!(20.0)));
        assert_eq!(row["up_percent"], json!(90.0));
        let timeline = row["timeline"].as_str().unwrap();
        assert_eq!(timeline.chars().count(), TIMELINE_BUCKETS);
        assert!(timeline.contains('·') && timeline.starts_with('█'), "{timeline}");
    }

    #[test]
    fn a_requested_start_or_a_switchover_is_an_outage_only_after_a_minute() {
        let outages = |before: &str, up_ms: i64| {
            let statuses = vec![
                status(before, 0, Some(10_000)),
                status("WaitForLaunch", 10_000, Some(12_000)),
                status("PoweringUp", 12_000, Some(up_ms)),
                status("Up", up_ms, None),
            ];
            let report = uptime_report(&apply_grace_periods(statuses), Period { from_ms: 0, to_ms: 100_000 }).json();
            json!([report[0]["outages"], report[0]["missing_s"], report[0]["resting_s"]])
        };
        assert_eq!(outages("Down", 15_000), json!([0, 0.0, 15]));
        assert_eq!(outages("Down", 90_000), json!([1, 20.0, 70]));
        assert_eq!(outages("Up", 15_000), json!([1, 5.0, 0]), "a restart after a crash");
        assert_eq!(outages(FAILED, 15_000), json!([1, 15.0, 0]), "a user's start after a crash");
        assert_eq!(outages(MIGRATING_TO, 15_000), json!([0, 0.0, 0]));
        assert_eq!(outages(MIGRATING_TO, 90_000), json!([1, 20.0, 0]));
    }
}
