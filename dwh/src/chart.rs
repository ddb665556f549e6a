//! Long-term charts of a VM or host for the portal.

use std::collections::BTreeMap;

use hostd_api::chart::{Chart, ChartPoint, ChartSubject, HistoryQuery};
use sqlx::{AssertSqlSafe, query_as};

use crate::database::Database;
use crate::entity;
use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// The longest span that is drawn from hourly data: the default retention of hours.
const HOURLY_SPAN_MAX_MS: i64 = 60 * DAY_MS;

/// Two values, each `None` if it was not measured.
type MeanPair = [Option<f64>; 2];

/// How rows are grouped into points.
struct Bucketing {
    /// The suffix of the table names.
    grain: &'static str,
    step_ms: i64,
    from_ms: i64,
}

impl Database {
    /// Builds a chart. A host has only CPU and memory, because device statistics are stored per guest.
    pub async fn chart(&self, request: HistoryQuery, now_ms: i64) -> anyhow::Result<Chart> {
        let span_ms = i64::from(request.minutes) * MINUTE_MS;
        let (grain, grain_ms) = if span_ms <= HOURLY_SPAN_MAX_MS { ("hour", HOUR_MS) } else { ("day", DAY_MS) };
        let step_ms = (span_ms / Chart::POINTS as i64 / grain_ms).max(1) * grain_ms;
        let bucketing = Bucketing { grain, step_ms, from_ms: now_ms - span_ms };
        let (cpu_and_memory, disks, nics) = match request.of {
            ChartSubject::Host(host) => {
                let cpu_and_memory =
                    self.query_means(&bucketing, "host", ["cpu", "memory"], entity::host_id(host.0)).await?;
                (cpu_and_memory, BTreeMap::new(), BTreeMap::new())
            }
            ChartSubject::Vm(vm) => (
                self.query_means(&bucketing, "vm", ["cpu", "memory"], entity::vm_id(vm.0)).await?,
                self.query_means(&bucketing, "disk", ["read_bytes", "written_bytes"], entity::vm_id(vm.0)).await?,
                self.query_means(&bucketing, "nic", ["received_bytes", "sent_bytes"], entity::vm_id(vm.0)).await?,
            ),
        };
        let points = cpu_and_memory.into_iter().filter_map(|(step, [cpu_percent, memory_percent])| {
            let [read_bytes_per_s, written_bytes_per_s] = disks.get(&step).copied().unwrap_or_default();
            let [received_bytes_per_s, sent_bytes_per_s] = nics.get(&step).copied().unwrap_or_default();
            Some(ChartPoint {
                at: u64::try_from(((step + 1) * step_ms).min(now_ms)).ok()?,
                cpu_percent: cpu_percent?,
                memory_percent,
                read_bytes_per_s,
                written_bytes_per_s,
                received_bytes_per_s,
                sent_bytes_per_s,
            })
        });
        Ok(Chart { step_ms: step_ms as u64, points: points.collect() })
    }

    /// The means of two columns by step number, for the entity itself or summed over its devices of this kind.
    async fn query_means(
        &self,
        bucketing: &Bucketing,
        kind: &str,
        columns: [&str; 2],
        entity_id: i64,
    ) -> anyhow::Result<BTreeMap<i64, MeanPair>> {
        let Bucketing { grain, step_ms, from_ms } = bucketing;
        let [first_mean, second_mean] =
            columns.map(|it| format!("SUM({it} * ms) / SUM(CASE WHEN {it} IS NOT NULL THEN ms END)"));
        let sql = format!(
            "SELECT step, SUM(one), SUM(other) FROM (SELECT at_ms / {step_ms} AS step, {first_mean} AS one, {second_mean} AS other FROM {kind}_{grain} \
             WHERE {kind} IN (SELECT entity FROM entity WHERE entity = $1 OR owner = $1) AND at_ms >= $2 AND ms > 0 \
             GROUP BY step, {kind}) AS parts GROUP BY step"
        );
        let rows: Vec<(i64, Option<f64>, Option<f64>)> =
            query_as(AssertSqlSafe(sql)).bind(entity_id).bind(from_ms).fetch_all(self.pool()).await?;
        Ok(rows.into_iter().map(|(step, first_mean, second_mean)| (step, [first_mean, second_mean])).collect())
    }
}
