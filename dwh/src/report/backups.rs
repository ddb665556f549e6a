//! The report on backups. The site keeps only its latest tasks, so this is the record that an audit needs.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, future};
use jiff::Timestamp;
use serde_json::{Value, json};
use sqlx::query_as;

use super::{Period, Report};
use crate::database::Database;
use crate::scope::ReportScope;

impl Database {
    /// Reports each backup, restore drill, failover and maintenance of a repository that ended in the period, oldest first.
    pub(crate) async fn backups_report(&self, scope: &ReportScope, period: Period) -> anyhow::Result<Report> {
        let sql = "SELECT at_ms, kind, data, entities, seq FROM event WHERE at_ms >= $1 AND at_ms < $2 \
                     AND kind IN ('BackupCompleted', 'BackupFailed', 'RepositoryMaintained', 'DrillPassed', \
                     'DrillFailed', 'VmFailedOver', 'SiteRestored', 'ObjectBackupCompleted', 'ObjectBackupFailed') \
                     ORDER BY seq, position";
        let events: Vec<_> = query_as::<_, (i64, String, String, String, i64)>(sql)
            .bind(period.from_ms)
            .bind(period.to_ms)
            .fetch(self.pool())
            .try_filter(|(.., entities, seq)| future::ready(scope.has_event(entities, *seq)))
            .take(scope.row_limit())
            .try_collect()
            .await?;
        let names = scope.vm_names(self).await?;
        let rows =
            events.iter().map(|(at_ms, kind, data, ..)| Ok(row(*at_ms, kind, &serde_json::from_str(data)?, &names)));
        let titles = vec!["at", "repository", "vm", "result", "backup", "read_bytes", "added_bytes", "detail"];
        Ok(Report { titles, rows: rows.collect::<anyhow::Result<_>>()? })
    }
}

fn row(at_ms: i64, kind: &str, data: &Value, names: &BTreeMap<String, String>) -> Vec<Value> {
    let (backup, maintenance) = (&data["backup"], &data["result"]);
    let drill = kind.starts_with("Drill").then_some(&data["result"]);
    let duration = json!(drill.and_then(|it| it["duration_ms"].as_f64()).map(|ms| format!("in {:.1} s", ms / 1000.0)));
    let is_damaged = ["damaged_backups", "problems"].iter().any(|list| !maintenance[list][0].is_null());
    let (result, read_bytes, detail) = match kind {
        "BackupCompleted" | "ObjectBackupCompleted" => {
            ("completed", &backup["read_bytes"], &backup["full_read_reason"])
        }
        "BackupFailed" | "ObjectBackupFailed" => ("failed", &Value::Null, &data["why"]),
        "DrillPassed" => ("drill_passed", &Value::Null, &duration),
        "DrillFailed" => ("drill_failed", &Value::Null, &data["result"]["failure"]),
        "VmFailedOver" => ("failover", &Value::Null, &data["kind"]),
        "SiteRestored" => ("site_restored", &Value::Null, &json!(format!("as of seq {}", data["seq"]))),
        _ if is_damaged => ("damaged", &maintenance["verified_bytes"], &maintenance["problems"][0]),
        _ if !maintenance["error"].is_null() => ("failed", &maintenance["verified_bytes"], &maintenance["error"]),
        _ => ("maintained", &maintenance["verified_bytes"], &Value::Null),
    };
    vec![
        json!(Timestamp::from_millisecond(at_ms).ok().map(|at| at.to_string())),
        drill.unwrap_or(data)["repository"].clone(),
        json!(data["vm"].as_str().map(|id| names.get(id).map_or(id, String::as_str)).or(data["name"].as_str())),
        json!(result),
        drill.or(data.get("point")).map_or(&backup["id"], |it| &it["backup"]).clone(),
        read_bytes.clone(),
        backup["added_bytes"].clone(),
        detail.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use statemachine::backup::DrillResult;
    use statemachine::event::DrillPassed;
    use statemachine::{Seq, VmId};

    use super::*;

    #[test]
    fn a_drill_is_reported_with_its_duration_or_its_failure() {
        let vm = VmId::default();
        for (kind, failure, outcome, detail) in [
            ("DrillPassed", None, "drill_passed", "in 12.3 s"),
            ("DrillFailed", Some("timeout"), "drill_failed", "timeout"),
        ] {
            let (repository, backup, failure) = ("vault".to_owned(), "3f9c".to_owned(), failure.map(str::to_owned));
            let result = DrillResult {
                id: Seq(7),
                repository,
                backup,
                ordered_ms: 0,
                duration_ms: 12_340,
                failure,
                screenshot_host: None,
            };
            let row = row(0, kind, &json!(DrillPassed { vm, result }), &[(vm.to_string(), "web".to_owned())].into());
            assert_eq!(json!(row[1..]), json!(["vault", "web", outcome, "3f9c", null, null, detail]));
        }
    }
}
