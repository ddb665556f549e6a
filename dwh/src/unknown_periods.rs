//! Stores the result of [`crate::unobserved`] for each status of the log, so that the views show the same unknown time as
//! the reports.

use std::collections::BTreeSet;

use sqlx::{AssertSqlSafe, query, query_as};

use crate::database::Database;
use crate::report::{Period, needs_confirmation};
use crate::table::{ConflictAction, from_columns, rows, upsert};

/// The statuses that were current at `$1`, and all later ones.
const RECENT_STATUSES_SQL: &str = "entity AS e JOIN status AS s ON s.entity = e.name \
     AND s.seq >= COALESCE((SELECT MAX(seq) FROM status WHERE entity = e.name AND at_ms <= $1), 0)";

rows! {
    UnknownRow in "unknown_period" by { entity: i64, seq: i64, from_ms: i64, } with { to_ms: Option<i64>, }
}

from_columns! {
    struct Status {
        entity: i64,
        /// `host/<id>` or `vm/<id>`.
        name: String,
        seq: i64,
        status: String,
        host: Option<i64>,
        from_ms: i64,
        to_ms: Option<i64>,
    }
}

impl Database {
    /// Computes the unknown periods of the statuses since `since_ms` again, and writes the differences.
    pub(crate) async fn update_unknown_periods(&self, since_ms: i64, now_ms: i64) -> anyhow::Result<()> {
        // The end of an open period's status may arrive late, while dwhd catches up with the log.
        let oldest_open_sql =
            "SELECT COALESCE(MIN(from_ms), $1) FROM unknown_period WHERE to_ms IS NULL AND from_ms < $1";
        let (since_ms,): (i64,) = query_as(oldest_open_sql).bind(since_ms).fetch_one(self.pool()).await?;
        let stored = format!(
            "SELECT u.* FROM {RECENT_STATUSES_SQL} JOIN unknown_period AS u ON u.entity = e.entity AND u.seq = s.seq"
        );
        let stored: Vec<UnknownRow> = query_as(AssertSqlSafe(stored)).bind(since_ms).fetch_all(self.pool()).await?;
        let computed = self.compute_unknown_periods(since_ms, now_ms).await?;

        let as_tuple = |row: &UnknownRow| (row.entity, row.seq, row.from_ms, row.to_ms);
        let stored: BTreeSet<_> = stored.iter().map(as_tuple).collect();
        let current: BTreeSet<_> = computed.iter().map(as_tuple).collect();
        if stored == current {
            return Ok(());
        }
        let mut transaction = self.pool().begin().await?;
        for &(entity, seq, from_ms, _) in stored.difference(&current) {
            let delete = query("DELETE FROM unknown_period WHERE entity = $1 AND seq = $2 AND from_ms = $3");
            delete.bind(entity).bind(seq).bind(from_ms).execute(&mut *transaction).await?;
        }
        let new_rows: Vec<UnknownRow> = computed.into_iter().filter(|row| !stored.contains(&as_tuple(row))).collect();
        upsert(&mut transaction, &new_rows, ConflictAction::Update).await?;
        Ok(transaction.commit().await?)
    }

    async fn compute_unknown_periods(&self, since_ms: i64, now_ms: i64) -> anyhow::Result<Vec<UnknownRow>> {
        let statuses = format!(
            "SELECT e.entity, e.name, s.seq, s.status, s.host, s.at_ms AS from_ms, \
                    LEAD(s.at_ms) OVER (PARTITION BY e.entity ORDER BY s.seq) AS to_ms \
             FROM {RECENT_STATUSES_SQL} ORDER BY e.entity, s.seq"
        );
        let mut statuses: Vec<Status> = query_as(AssertSqlSafe(statuses)).bind(since_ms).fetch_all(self.pool()).await?;
        statuses.retain(|it| needs_confirmation(&it.status));
        let from_ms = statuses.iter().map(|it| it.from_ms).min().unwrap_or(now_ms);
        let unobserved = self.unobserved_periods(Period { from_ms, to_ms: i64::MAX }, now_ms).await?;
        let mut rows = Vec::new();
        for Status { entity, name, seq, host, from_ms, to_ms, .. } in statuses {
            let (host, vm) = match name.strip_prefix("vm/") {
                Some(vm) => (host, vm),
                None => (name.strip_prefix("host/").and_then(|id| id.parse().ok()), ""),
            };
            for part in unobserved.within(host, vm, Period { from_ms, to_ms: to_ms.unwrap_or(i64::MAX) }) {
                let to_ms = (part.to_ms < i64::MAX).then_some(part.to_ms);
                rows.push(UnknownRow { entity, seq, from_ms: part.from_ms, to_ms });
            }
        }
        Ok(rows)
    }
}
