//! The space and the growth of storage domains.

use std::path::Path;

use serde_json::{Value, json};
use sqlx::query_as;

use super::{Period, Report, sparkline};
use crate::database::Database;
use crate::table::from_columns;
use crate::tally::DAY_MS;

const MAX_FORECAST_DAYS: f64 = 99_999.0;

from_columns! {
    /// A storage domain at the end of a period. The space is `None` until a host has reported it.
    pub(super) struct Domain {
        name: String,
        storage_type: String,
        location: String,
        disks: i64,
        disks_mib: i64,
        total_mib: Option<i64>,
        available_mib: Option<i64>,
        /// The first report of its space that is valid in the period.
        first_ms: Option<i64>,
        first_available_mib: Option<i64>,
    }
}

pub(super) const DOMAINS_SQL: &str = "SELECT d.name, d.storage_type, d.location, COALESCE(k.disks, 0) AS disks, COALESCE(k.mib, 0) AS disks_mib, \
            s.total_mib, s.available_mib, f.at_ms AS first_ms, f.available_mib AS first_available_mib \
     FROM v1_storage_domains AS d \
     LEFT JOIN (SELECT domain_id, COUNT(*) AS disks, CAST(SUM(size_mib) AS BIGINT) AS mib FROM v1_disks \
                WHERE removed = 0 AND from_ms < $2 AND COALESCE(to_ms, $2) >= $2 GROUP BY domain_id) AS k ON k.domain_id = d.domain_id \
     LEFT JOIN v1_storage_domain_space AS s ON s.domain_id = d.domain_id AND s.from_ms < $2 AND COALESCE(s.to_ms, $2) >= $2 \
     LEFT JOIN storage_domain_space AS f ON f.domain = d.domain_id AND f.seq = COALESCE( \
         (SELECT MAX(seq) FROM storage_domain_space WHERE domain = d.domain_id AND total_mib > 0 AND at_ms <= $1), \
         (SELECT MIN(seq) FROM storage_domain_space WHERE domain = d.domain_id AND total_mib > 0 AND at_ms > $1)) \
     WHERE d.removed = 0 AND d.from_ms < $2 AND COALESCE(d.to_ms, $2) >= $2 ORDER BY d.name";

impl Domain {
    /// Whether this directory, which hosts sample, is on the domain's file system.
    pub(super) fn overlaps_directory(&self, directory: &str) -> bool {
        self.storage_type == "shared"
            && (Path::new(directory).starts_with(&self.location) || Path::new(&self.location).starts_with(directory))
    }

    /// The growth of the used space in MiB, and the days over which it was observed.
    fn growth_mib_and_days(&self, period: Period) -> Option<(f64, f64)> {
        let days = (period.to_ms - self.first_ms?.max(period.from_ms)) as f64 / DAY_MS as f64;
        let growth_mib = (self.first_available_mib? - self.available_mib?) as f64;
        (days > 0.0).then_some((growth_mib, days))
    }

    fn full_in_days(&self, period: Period) -> Option<f64> {
        let ((growth_mib, days), available_mib) = (self.growth_mib_and_days(period)?, self.available_mib? as f64);
        (growth_mib > 0.0).then(|| (available_mib * days / growth_mib).min(MAX_FORECAST_DAYS))
    }

    /// Its row in `report storage`.
    fn storage_row(&self, period: Period) -> Vec<Value> {
        let total_and_available = self.total_mib.zip(self.available_mib);
        vec![
            json!(self.name),
            json!(self.storage_type),
            json!(self.total_mib.map(|mib| mib << 20)),
            json!(total_and_available.map(|(total, available)| (total - available) << 20)),
            json!(total_and_available.map(|(total, available)| 100.0 * (total - available) as f64 / total as f64)),
            json!(self.growth_mib_and_days(period).map(|(mib, days)| (mib * 1_048_576.0 / days) as i64)),
            json!(self.full_in_days(period)),
            json!(self.disks),
        ]
    }

    /// Its row in `report capacity`.
    pub(super) fn capacity_row(&self, period: Period) -> Vec<Value> {
        let total_and_available = self.total_mib.zip(self.available_mib);
        let used_fraction = total_and_available.map(|(total, available)| (total - available) as f64 / total as f64);
        vec![
            json!(self.name),
            json!(self.total_mib.map(|mib| format!("{mib} MiB"))),
            json!(used_fraction.map(|used_fraction| format!("{:.1} % used", used_fraction * 100.0))),
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Null,
            json!(sparkline(&[used_fraction])),
            json!(self.full_in_days(period)),
            json!(self.storage_type),
            json!(self.disks),
            json!(self.disks_mib),
        ]
    }
}

impl Database {
    pub(crate) async fn report_storage(&self, period: Period) -> anyhow::Result<Report> {
        let domains: Vec<Domain> =
            query_as(DOMAINS_SQL).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        let titles = vec![
            "name",
            "storage_type",
            "total_bytes",
            "used_bytes",
            "used_percent",
            "growth_bytes_per_day",
            "full_in_days",
            "disks",
        ];
        Ok(Report { titles, rows: domains.iter().map(|domain| domain.storage_row(period)).collect() })
    }
}
