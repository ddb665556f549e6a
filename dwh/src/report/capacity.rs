//! The capacity of hosts and storage.

use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, query_as};

use super::storage::{DOMAINS_SQL, Domain};
use super::usage::usage_subquery_with;
use super::{Period, Report, sparkline};
use crate::database::Database;
use crate::scope::ReportScope;
use crate::table::from_columns;
use crate::tally::DAY_MS;

const MAX_FORECAST_DAYS: f64 = 99_999.0;

impl Database {
    /// Reports the capacity and usage of hosts, and when disk directories will be full at the current growth rate.
    pub async fn report_capacity(&self, period: Period) -> anyhow::Result<Report> {
        from_columns! {
            struct Host {
                name: String,
                cpu_threads: i64,
                memory_mib: i64,
                vms: Option<f64>,
                vcpus: Option<f64>,
                cpu: Option<f64>,
                cpu_max: Option<f64>,
                memory: Option<f64>,
                memory_max: Option<f64>,
            }
        }
        let usage = usage_subquery_with(
            "host",
            "vms, vcpus_max, cpu, cpu_max, memory, memory_max",
            "CAST(vms AS DOUBLE PRECISION), CAST(vcpus AS DOUBLE PRECISION), cpu, cpu_max, memory, memory_max",
            &ReportScope::default(),
        );
        let hosts: Vec<Host> = query_as(AssertSqlSafe(format!(
            "SELECT now.name, now.cpu_threads, now.memory_mib, SUM(vms * ms) / SUM(CASE WHEN vms IS NOT NULL THEN ms END) AS vms, \
                    MAX(vcpus_max) AS vcpus, SUM(cpu * ms) / SUM(ms) AS cpu, \
                    MAX(cpu_max) AS cpu_max, SUM(memory * ms) / SUM(ms) AS memory, MAX(memory_max) AS memory_max \
             FROM {usage} JOIN entity ON entity.entity = measured.host \
             JOIN (SELECT * FROM v1_hosts WHERE to_ms IS NULL AND removed = 0) AS now ON entity.name = 'host/' || now.host_id \
             GROUP BY now.name, now.cpu_threads, now.memory_mib ORDER BY now.name"
        )))
        .bind(period.from_ms)
        .bind(period.to_ms)
        .fetch_all(self.pool())
        .await?;
        from_columns! {
            struct Storage {
                name: String,
                at_ms: i64,
                used_mib: i64,
                available_mib: i64,
            }
        }
        let storage: Vec<Storage> = query_as(
            "SELECT COALESCE(hosts.name, '') || ':' || entity.name AS name, at_ms, used_mib, available_mib \
             FROM storage_hour JOIN entity ON entity.entity = storage JOIN entity AS owner ON owner.entity = entity.owner \
             LEFT JOIN v1_host_names AS hosts ON owner.name = 'host/' || hosts.host_id \
             WHERE at_ms >= $1 AND at_ms < $2 ORDER BY entity.name, at_ms",
        )
        .bind(period.from_ms)
        .bind(period.to_ms)
        .fetch_all(self.pool())
        .await?;
        let mut rows: Vec<Vec<Value>> = hosts
            .into_iter()
            .map(|host| {
                let capacity = format!("{} threads, {} MiB", host.cpu_threads, host.memory_mib);
                let guests = format!("{:.1} VMs, at most {} vCPUs", host.vms.unwrap_or(0.0), host.vcpus.unwrap_or(0.0));
                let bar = sparkline(
                    &[host.cpu, host.cpu_max, host.memory, host.memory_max].map(|it| it.map(|it| it / 100.0)),
                );
                vec![
                    json!(host.name),
                    json!(capacity),
                    json!(guests),
                    json!(host.cpu),
                    json!(host.cpu_max),
                    json!(host.memory),
                    json!(host.memory_max),
                    json!(bar),
                    Value::Null,
                ]
            })
            .collect();
        let domains: Vec<Domain> =
            query_as(DOMAINS_SQL).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        rows.extend(domains.iter().map(|domain| domain.capacity_row(period)));
        for directory_samples in storage.chunk_by(|one, other| one.name == other.name) {
            let (Some(first), Some(last)) = (directory_samples.first(), directory_samples.last()) else { continue };
            // `h1:host/1/storage//srv` is `h1:/srv`.
            let (host, name) = last.name.split_once(':').unwrap_or(("", &last.name));
            let directory = name.split_once("/storage/").map_or(name, |(_, directory)| directory);
            if domains.iter().any(|domain| domain.overlaps_directory(directory)) {
                continue;
            }
            let total_mib = (last.used_mib + last.available_mib).max(1) as f64;
            let days = (last.at_ms - first.at_ms) as f64 / DAY_MS as f64;
            let growth_mib_per_day = (last.used_mib - first.used_mib) as f64 / days;
            let full_in_days =
                (days > 0.0 && growth_mib_per_day > 0.0).then(|| last.available_mib as f64 / growth_mib_per_day);
            let used_fraction = last.used_mib as f64 / total_mib;
            rows.push(vec![
                json!(format!("{host}:{directory}")),
                json!(format!("{} MiB", last.used_mib + last.available_mib)),
                json!(format!("{:.1} % used", used_fraction * 100.0)),
                Value::Null,
                Value::Null,
                Value::Null,
                Value::Null,
                json!(sparkline(&[Some(used_fraction)])),
                json!(full_in_days.map(|days| days.min(MAX_FORECAST_DAYS))),
            ]);
        }
        let titles = vec![
            "name",
            "capacity",
            "taken",
            "cpu_percent",
            "cpu_percent_max",
            "memory_percent",
            "memory_percent_max",
            "bars",
            "full_in_days",
            "storage_type",
            "disks",
            "disks_mib",
        ];
        // Only domains have the last columns.
        for row in &mut rows {
            row.resize(titles.len(), Value::Null);
        }
        Ok(Report { titles, rows })
    }
}
