//! The time series of reports.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hostd_api::chart::Chart;
use hostd_api::report::{ReportPoint, ReportSeries};
use sqlx::{AssertSqlSafe, query_as};

use crate::database::Database;
use crate::report::{Availability, Period, StatusPeriod, usage_subquery};
use crate::scope::ReportScope;
use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// Fewer than in other charts, because a site may have a domain for each host.
const STORAGE_POINTS: i64 = 60;

/// Divides a period into steps, which are numbered from the Unix epoch so that they align with hours and days.
struct TimeSteps {
    period: Period,
    step_ms: i64,
}

impl TimeSteps {
    fn new(period: Period, min_step_ms: i64) -> TimeSteps {
        let min_ms = min_step_ms.max((period.to_ms - period.from_ms) / Chart::POINTS as i64);
        let round_step_ms =
            [MINUTE_MS, 15 * MINUTE_MS, HOUR_MS, 6 * HOUR_MS, DAY_MS].into_iter().find(|ms| *ms >= min_ms);
        TimeSteps { period, step_ms: round_step_ms.unwrap_or((min_ms / DAY_MS + 1) * DAY_MS) }
    }

    fn overlapping(&self, from_ms: i64, to_ms: i64) -> RangeInclusive<i64> {
        from_ms.max(self.period.from_ms) / self.step_ms..=(to_ms.min(self.period.to_ms) - 1) / self.step_ms
    }

    fn start_ms(&self, step: i64) -> i64 {
        (step * self.step_ms).max(self.period.from_ms)
    }

    fn end_ms(&self, step: i64) -> i64 {
        ((step + 1) * self.step_ms).min(self.period.to_ms)
    }

    fn series(&self, metric: &str, object: Option<&str>, values: impl Iterator<Item = (i64, f64)>) -> ReportSeries {
        ReportSeries {
            metric: metric.to_owned(),
            object: object.map(str::to_owned),
            step_ms: self.step_ms.unsigned_abs(),
            points: values.map(|(step, value)| ReportPoint { at: self.end_ms(step).unsigned_abs(), value }).collect(),
        }
    }
}

pub(crate) fn uptime_series(statuses: &[StatusPeriod], period: Period) -> ReportSeries {
    let steps = TimeSteps::new(period, MINUTE_MS);
    let mut totals: BTreeMap<i64, (i64, i64)> = BTreeMap::new();
    for status in statuses {
        let Some(availability) =
            Availability::from_status(&status.status).filter(|it| *it != Availability::PlannedDown)
        else {
            continue;
        };
        let to_ms = status.to_ms.unwrap_or(i64::MAX);
        for step in steps.overlapping(status.from_ms, to_ms) {
            let overlap_ms = to_ms.min(steps.end_ms(step)) - status.from_ms.max(steps.start_ms(step));
            if overlap_ms > 0 {
                let (up_ms, expected_ms) = totals.entry(step).or_default();
                *up_ms += if availability == Availability::Up { overlap_ms } else { 0 };
                *expected_ms += overlap_ms;
            }
        }
    }
    steps.series(
        "up_percent",
        None,
        totals.into_iter().map(|(step, (up, total_ms))| (step, 100.0 * up as f64 / total_ms as f64)),
    )
}

pub(crate) fn change_count_series(times_ms: impl Iterator<Item = i64>, period: Period) -> ReportSeries {
    let steps = TimeSteps::new(period, MINUTE_MS);
    let mut counts: BTreeMap<i64, f64> = steps.overlapping(period.from_ms, period.to_ms).map(|it| (it, 0.0)).collect();
    for at_ms in times_ms {
        *counts.entry(at_ms / steps.step_ms).or_default() += 1.0;
    }
    steps.series("changes", None, counts.into_iter())
}

impl Database {
    /// The mean CPU and memory usage of all entities of a kind, `vm` or `host`.
    pub(crate) async fn load_series(
        &self,
        kind: &str,
        period: Period,
        scope: &ReportScope,
    ) -> anyhow::Result<Vec<ReportSeries>> {
        let usage_sql = usage_subquery(kind, "cpu, memory", scope);
        // A step must not be shorter than the rows in it, which are days once the hours have expired.
        let longest_sql = format!(
            "SELECT COALESCE(MAX(end_ms - start_ms), 0) FROM {}",
            usage_subquery("host", "cpu", &ReportScope::default())
        );
        let (longest_ms,): (i64,) =
            query_as(AssertSqlSafe(longest_sql)).bind(period.from_ms).bind(period.to_ms).fetch_one(self.pool()).await?;
        let steps = TimeSteps::new(period, longest_ms);
        let means = format!(
            "SELECT start_ms / {} AS step, SUM(cpu * ms) / SUM(ms), \
                    SUM(memory * ms) / SUM(CASE WHEN memory IS NOT NULL THEN ms END) \
             FROM {usage_sql} GROUP BY step ORDER BY step",
            steps.step_ms
        );
        let means: Vec<(i64, Option<f64>, Option<f64>)> =
            query_as(AssertSqlSafe(means)).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        Ok(vec![
            steps.series("cpu_percent", None, means.iter().filter_map(|&(step, cpu, _)| Some((step, cpu?)))),
            steps.series("memory_percent", None, means.iter().filter_map(|&(step, _, memory)| Some((step, memory?)))),
        ])
    }

    /// The used space of each domain at the end of each step.
    pub(crate) async fn storage_series(&self, period: Period) -> anyhow::Result<Vec<ReportSeries>> {
        let spaces = "SELECT d.name, s.from_ms, COALESCE(s.to_ms, $2), s.total_mib, s.available_mib \
             FROM v1_storage_domains AS d JOIN v1_storage_domain_space AS s ON s.domain_id = d.domain_id \
             WHERE COALESCE(s.to_ms, $2) > $1 AND s.from_ms < COALESCE(s.to_ms, $2) AND s.from_ms < $2 \
               AND d.removed = 0 AND d.from_ms < $2 AND COALESCE(d.to_ms, $2) >= $2 ORDER BY s.from_ms";
        let spaces: Vec<(String, i64, i64, i64, i64)> =
            query_as(spaces).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        let steps = TimeSteps::new(period, (period.to_ms - period.from_ms) / STORAGE_POINTS);
        let mut domains: BTreeMap<String, BTreeMap<i64, [f64; 2]>> = BTreeMap::new();
        for (name, from_ms, to_ms, total_mib, available_mib) in spaces {
            let used_mib = total_mib - available_mib;
            let values = [(used_mib << 20) as f64, 100.0 * used_mib as f64 / total_mib as f64];
            domains.entry(name).or_default().extend(steps.overlapping(from_ms, to_ms).map(|step| (step, values)));
        }
        let mut series = Vec::new();
        for (name, points) in &domains {
            for (index, metric) in ["used_bytes", "used_percent"].into_iter().enumerate() {
                series.push(steps.series(metric, Some(name), points.iter().map(|(step, it)| (*step, it[index]))));
            }
        }
        Ok(series)
    }
}
