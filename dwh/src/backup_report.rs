//! The report on backups. The site keeps only its latest tasks, so this is the record that an audit needs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use sqlx::query_as;

use crate::database::Database;
use crate::report::{Period, Report};

impl Database {
    /// Reports each backup and each maintenance of a repository that ended in the period, oldest first.
    pub async fn report_backups(&self, period: Period) -> anyhow::Result<Report> {
        let ended = "SELECT at_ms, kind, data FROM event WHERE at_ms >= $1 AND at_ms < $2 \
                     AND kind IN ('BackupCompleted', 'BackupFailed', 'RepositoryMaintained') ORDER BY seq, position";
        let events: Vec<(i64, String, String)> =
            query_as(ended).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        let names: Vec<(String, String)> =
            query_as("SELECT vm_id, name FROM v1_vm_names").fetch_all(self.pool()).await?;
        let names = names.into_iter().collect();
        let rows = events.iter().map(|(at_ms, kind, data)| Ok(row(*at_ms, kind, &serde_json::from_str(data)?, &names)));
        let titles = vec!["at", "repository", "vm", "result", "backup", "read_bytes", "added_bytes", "detail"];
        Ok(Report { titles, rows: rows.collect::<anyhow::Result<_>>()? })
    }
}

fn row(at_ms: i64, kind: &str, data: &Value, names: &BTreeMap<String, String>) -> Vec<Value> {
    let (backup, maintenance) = (&data["backup"], &data["result"]);
    let is_damaged = ["damaged_backups", "problems"].iter().any(|list| !maintenance[list][0].is_null());
    let (result, read_bytes, detail) = match kind {
        "BackupCompleted" => ("completed", &backup["read_bytes"], &backup["full_read_reason"]),
        "BackupFailed" => ("failed", &Value::Null, &data["why"]),
        _ if is_damaged => ("damaged", &maintenance["verified_bytes"], &maintenance["problems"][0]),
        _ if !maintenance["error"].is_null() => ("failed", &maintenance["verified_bytes"], &maintenance["error"]),
        _ => ("maintained", &maintenance["verified_bytes"], &Value::Null),
    };
    vec![
        json!(Timestamp::from_millisecond(at_ms).ok().map(|at| at.to_string())),
        data["repository"].clone(),
        json!(data["vm"].as_str().map(|id| names.get(id).map_or(id, String::as_str))),
        json!(result),
        backup["id"].clone(),
        read_bytes.clone(),
        backup["added_bytes"].clone(),
        detail.clone(),
    ]
}
