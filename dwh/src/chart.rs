//! Weeks and months of a VM or a host as a line to draw, for the portal. hostd asks on a Unix socket: a [`HistoryQuestion`] in JSON, up to the end of
//! what it sends, and gets a [`Chart`].

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use hostd_api::chart::{Chart, ChartOf, ChartPoint, HistoryQuestion};
use sqlx::{AssertSqlSafe, query_as};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::database::Database;
use crate::entity;
use crate::follow::now_ms;
use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// Up to here hours are kept, unless somebody said otherwise.
const BY_HOURS_MS: i64 = 60 * DAY_MS;
const QUESTION_MAX_BYTES: u64 = 1024;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Two figures, each where it was measured.
type Pair = [Option<f64>; 2];

/// Which rows make which points.
struct Steps {
    /// The end of the tables' names.
    grain: &'static str,
    step_ms: i64,
    from_ms: i64,
}

impl Database {
    /// Of a host, processor and memory alone: what its guests' devices did is kept by guest.
    pub async fn chart(&self, question: HistoryQuestion, now_ms: i64) -> anyhow::Result<Chart> {
        let span_ms = i64::from(question.minutes) * MINUTE_MS;
        let (grain, grain_ms) = if span_ms <= BY_HOURS_MS { ("hour", HOUR_MS) } else { ("day", DAY_MS) };
        let step_ms = (span_ms / Chart::POINTS as i64 / grain_ms).max(1) * grain_ms;
        let steps = Steps { grain, step_ms, from_ms: now_ms - span_ms };
        let (own, disks, nics) = match question.of {
            ChartOf::Host(host) => {
                let own = self.means(&steps, "host", ["cpu", "memory"], entity::host(host.0)).await?;
                (own, BTreeMap::new(), BTreeMap::new())
            }
            ChartOf::Vm(vm) => (
                self.means(&steps, "vm", ["cpu", "memory"], entity::vm(vm.0)).await?,
                self.means(&steps, "disk", ["read_bytes", "written_bytes"], entity::vm(vm.0)).await?,
                self.means(&steps, "nic", ["received_bytes", "sent_bytes"], entity::vm(vm.0)).await?,
            ),
        };
        let points = own.into_iter().filter_map(|(step, [cpu_percent, memory_percent])| {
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

    /// By the number of the step: the means of two columns, of a thing itself or added up over its parts of this kind.
    async fn means(
        &self,
        steps: &Steps,
        kind: &str,
        columns: [&str; 2],
        of: i64,
    ) -> anyhow::Result<BTreeMap<i64, Pair>> {
        let Steps { grain, step_ms, from_ms } = steps;
        let [one, other] = columns.map(|it| format!("SUM({it} * ms) / SUM(CASE WHEN {it} IS NOT NULL THEN ms END)"));
        let sql = format!(
            "SELECT step, SUM(one), SUM(other) FROM (SELECT at_ms / {step_ms} AS step, {one} AS one, {other} AS other FROM {kind}_{grain} \
             WHERE {kind} IN (SELECT entity FROM entity WHERE entity = $1 OR owner = $1) AND at_ms >= $2 AND ms > 0 \
             GROUP BY step, {kind}) AS parts GROUP BY step"
        );
        let rows: Vec<(i64, Option<f64>, Option<f64>)> =
            query_as(AssertSqlSafe(sql)).bind(of).bind(from_ms).fetch_all(self.pool()).await?;
        Ok(rows.into_iter().map(|(step, one, other)| (step, [one, other])).collect())
    }
}

/// Answers one question after the other. It returns at once where another `dwhd` does that already.
pub async fn serve(database: &Database, socket: &Path) -> std::io::Result<()> {
    if UnixStream::connect(socket).await.is_ok() {
        return Ok(());
    }
    // Of a `dwhd` that has ended, if there is one.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    loop {
        let (hostd, _) = listener.accept().await?;
        let answered = tokio::time::timeout(ANSWER_WITHIN, answer(database, hostd)).await;
        if let Err(error) = answered.unwrap_or_else(|late| Err(late.into())) {
            tracing::warn!("a chart was not told: {error:#}");
        }
    }
}

async fn answer(database: &Database, mut hostd: UnixStream) -> anyhow::Result<()> {
    let mut question = Vec::new();
    // Without one, another `dwhd` has looked whether this one is there.
    if (&mut hostd).take(QUESTION_MAX_BYTES).read_to_end(&mut question).await? > 0 {
        let chart = database.chart(serde_json::from_slice(&question)?, now_ms()).await?;
        hostd.write_all(&serde_json::to_vec(&chart)?).await?;
    }
    Ok(())
}
