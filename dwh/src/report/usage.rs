//! The CPU, memory, disk and network usage of VMs.

use serde_json::json;
use sqlx::{AssertSqlSafe, query_as};

use super::{Period, Report, sparkline};
use crate::database::Database;
use crate::scope::ReportScope;
use crate::table::from_columns;
use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// The end of the last aggregated hour. Usage after it comes from the minutes.
const AGGREGATED_UNTIL_SQL: &str = "(SELECT COALESCE(MAX(at_ms) + 3600000, 0) FROM host_hour WHERE ms > 0)";
/// The start of the first hour that has not expired. Usage before it comes from the days.
const FIRST_HOUR_SQL: &str = "(SELECT COALESCE(MIN(at_ms), 9223372036854775807) FROM host_hour WHERE ms > 0)";

/// The SQL table `measured`: the usage of one kind of entity from `$1` to `$2`, in days, hours and minutes that do not
/// overlap. A row in which a VM changed its project counts for both projects.
pub(crate) fn usage_subquery(kind: &str, columns: &str, scope: &ReportScope) -> String {
    usage_subquery_with(kind, columns, columns, scope)
}

pub(super) fn usage_subquery_with(kind: &str, columns: &str, minute_columns: &str, scope: &ReportScope) -> String {
    // DISTINCT, because an hour has a row for each status, and each has the usage of the whole hour.
    let rows = format!(
        "(SELECT DISTINCT at_ms AS start_ms, at_ms + {HOUR_MS} AS end_ms, {kind}, ms, {columns} FROM {kind}_hour \
          WHERE at_ms >= $1 AND at_ms < $2 AND ms > 0 \
          UNION ALL SELECT DISTINCT at_ms, at_ms + {DAY_MS}, {kind}, ms, {columns} FROM {kind}_day \
          WHERE at_ms >= $1 AND at_ms < $2 AND at_ms <= {FIRST_HOUR_SQL} - {DAY_MS} AND ms > 0 \
          UNION ALL SELECT at_ms - {MINUTE_MS}, at_ms, {kind}, ms, {minute_columns} FROM {kind}_minute \
          WHERE at_ms > $1 AND at_ms <= $2 AND at_ms > {AGGREGATED_UNTIL_SQL} AND ms > 0) AS measured"
    );
    let Some(ownerships) = scope.ownerships_sql() else { return rows };
    format!(
        "(SELECT DISTINCT measured.* FROM {rows} JOIN entity AS part ON part.entity = measured.{kind} \
          JOIN entity AS guest ON guest.entity = COALESCE(part.owner, part.entity) \
          JOIN ({ownerships}) AS owned ON owned.kind = 'vm' AND owned.object_id = guest.uuid \
          WHERE measured.end_ms > owned.from_ms AND measured.start_ms < owned.to_ms) AS measured"
    )
}

impl Database {
    /// Reports the VMs with the highest usage.
    pub async fn report_top(&self, period: Period, count: u32) -> anyhow::Result<Report> {
        self.usage_report(&ReportScope::default(), period, count).await
    }

    pub(crate) async fn usage_report(&self, scope: &ReportScope, period: Period, count: u32) -> anyhow::Result<Report> {
        from_columns! {
            struct Row {
                name: String,
                cpu: Option<f64>,
                cpu_max: Option<f64>,
                memory: Option<f64>,
                disks: Option<f64>,
                nics: Option<f64>,
            }
        }
        // The rates of all devices are over the time in which their VM was measured.
        let usage_sql = |kind: &str, columns: &str| usage_subquery(kind, columns, scope);
        let names_sql = scope.vm_names_sql();
        let vms = usage_sql("vm", "cpu, cpu_max, memory");
        let (disks, nics) =
            (usage_sql("disk", "read_bytes, written_bytes"), usage_sql("nic", "received_bytes, sent_bytes"));
        let rows: Vec<Row> = query_as(AssertSqlSafe(format!(
            "SELECT names.name, used.cpu, used.cpu_max, used.memory, disks.bytes / used.ms AS disks, nics.bytes / used.ms AS nics \
             FROM (SELECT vm, SUM(ms) AS ms, SUM(cpu * ms) / SUM(ms) AS cpu, MAX(cpu_max) AS cpu_max, \
                          SUM(memory * ms) / SUM(CASE WHEN memory IS NOT NULL THEN ms END) AS memory \
                   FROM {vms} GROUP BY vm) AS used \
             JOIN entity ON entity.entity = used.vm JOIN {names_sql} AS names ON entity.name = 'vm/' || names.vm_id \
             LEFT JOIN (SELECT owner, SUM((read_bytes + written_bytes) * ms) AS bytes FROM {disks} JOIN entity ON entity.entity = disk \
                        GROUP BY owner) AS disks ON disks.owner = used.vm \
             LEFT JOIN (SELECT owner, SUM((received_bytes + sent_bytes) * ms) AS bytes FROM {nics} JOIN entity ON entity.entity = nic \
                        GROUP BY owner) AS nics ON nics.owner = used.vm \
             ORDER BY used.cpu DESC, names.name LIMIT $3"
        )))
        .bind(period.from_ms)
        .bind(period.to_ms)
        .bind(i64::from(count))
        .fetch_all(self.pool())
        .await?;
        let rows = rows.into_iter().map(|row| {
            let bar = sparkline(&[row.cpu.map(|cpu| cpu / 100.0)]);
            let cells = [row.cpu, row.cpu_max, row.memory, row.disks, row.nics].map(|value| json!(value));
            [vec![json!(row.name)], cells.to_vec(), vec![json!(bar)]].concat()
        });
        let titles = vec![
            "name",
            "cpu_percent",
            "cpu_percent_max",
            "memory_percent",
            "disk_bytes_per_s",
            "network_bytes_per_s",
            "bars",
        ];
        Ok(Report { titles, rows: rows.collect() })
    }
}
