//! Aggregates minutes into hours and hours into days, with the same SQL for all entity kinds. Each aggregation
//! recomputes its whole period, so it is idempotent.

use sqlx::{Any, AssertSqlSafe, Transaction};

use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// A kind of entity that has statistics.
struct EntityKind {
    /// The prefix of its tables, and the name of their entity column.
    name: &'static str,
    /// Whether there is a row per status, with the duration from the log and the usage from the samples.
    has_status: bool,
    /// Columns that are averaged over the measured time.
    mean_columns: &'static [&'static str],
    /// Columns that take the maximum. For a counter, that is its last value.
    max_columns: &'static [&'static str],
}

const ENTITY_KINDS: [EntityKind; 5] = [
    EntityKind {
        name: "host",
        has_status: true,
        mean_columns: &["cpu", "cpu_user", "cpu_system", "load_1min", "memory", "swap_mib"],
        max_columns: &["cpu_max", "load_1min_max", "memory_max", "swap_mib_max"],
    },
    EntityKind {
        name: "vm",
        has_status: true,
        mean_columns: &["cpu", "cpu_devices", "memory"],
        max_columns: &["cpu_max", "memory_max"],
    },
    EntityKind {
        name: "disk",
        has_status: false,
        mean_columns: &["read_bytes", "written_bytes", "read_seconds", "write_seconds", "flush_seconds"],
        max_columns: &[
            "read_bytes_max",
            "written_bytes_max",
            "read_seconds_max",
            "write_seconds_max",
            "flush_seconds_max",
            "reads_total",
            "writes_total",
            "allocated_mib",
            "size_mib",
        ],
    },
    EntityKind {
        name: "nic",
        has_status: false,
        mean_columns: &["received_bytes", "sent_bytes"],
        max_columns: &[
            "received_bytes_max",
            "sent_bytes_max",
            "received_total",
            "sent_total",
            "received_dropped_total",
            "sent_dropped_total",
            "speed_mbps",
        ],
    },
    EntityKind { name: "storage", has_status: false, mean_columns: &[], max_columns: &["used_mib", "available_mib"] },
];

/// The retention of statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub minutes_ms: i64,
    pub hours_ms: i64,
    pub days_ms: i64,
}

impl EntityKind {
    fn value_columns(&self) -> Vec<&'static str> {
        ["ms"].into_iter().chain(self.mean_columns.iter().copied()).chain(self.max_columns.iter().copied()).collect()
    }

    /// The aggregate expression for each of [`Kind::values`].
    fn aggregates_sql(&self) -> String {
        let mean = |value: &&str| {
            format!("SUM({value} * ms) / SUM(CASE WHEN {value} IS NULL THEN NULL ELSE ms END) AS {value}")
        };
        let maxima = |value: &&str| format!("MAX({value}) AS {value}");
        let aggregates = ["SUM(ms) AS ms".to_owned()].into_iter();
        aggregates
            .chain(self.mean_columns.iter().map(mean))
            .chain(self.max_columns.iter().map(maxima))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn assignments_sql(&self, source_table: &str) -> String {
        self.value_columns()
            .iter()
            .map(|value| format!("{value} = {source_table}.{value}"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// SQL for the hour that starts at `$1`, from the minutes that end by `$2`.
    fn hourly_sql(&self) -> String {
        let EntityKind { name, has_status, .. } = self;
        let (aggregates, values) = (self.aggregates_sql(), self.value_columns().join(", "));
        let from_minutes = format!("FROM {name}_minute WHERE at_ms > $1 AND at_ms <= $2 AND ms > 0 GROUP BY {name}");
        if *has_status {
            let assignments = self.assignments_sql("of_minutes");
            // Status 0 is down, which has no usage.
            return format!(
                "UPDATE {name}_hour SET {assignments} FROM (SELECT {name} AS entity, {aggregates} {from_minutes}) AS of_minutes \
                 WHERE {name}_hour.at_ms = $1 AND {name}_hour.{name} = of_minutes.entity AND {name}_hour.status <> 0"
            );
        }
        let assignments = self.assignments_sql("excluded");
        format!(
            "INSERT INTO {name}_hour (at_ms, {name}, {values}) SELECT $1, {name}, {aggregates} {from_minutes} \
             ON CONFLICT (at_ms, {name}) DO UPDATE SET {assignments}"
        )
    }

    /// SQL for the day that starts at `$1`, from the hours that start before `$2`.
    fn daily_sql(&self) -> String {
        let EntityKind { name, has_status, .. } = self;
        let (aggregates, values, assignments) =
            (self.aggregates_sql(), self.value_columns().join(", "), self.assignments_sql("excluded"));
        let from_hours = format!("FROM {name}_hour WHERE at_ms >= $1 AND at_ms < $2 GROUP BY {name}");
        if *has_status {
            // The condition keeps a day's usage when a rebuild has recreated its expired hours, which have none.
            return format!(
                "INSERT INTO {name}_day (at_ms, {name}, status, status_ms, version, {values}) \
                 SELECT $1, {name}, status, SUM(status_ms), MAX(version), {aggregates} {from_hours}, status \
                 ON CONFLICT (at_ms, {name}, status) DO UPDATE SET status_ms = excluded.status_ms, version = excluded.version, {assignments} \
                 WHERE COALESCE({name}_day.ms, 0) <= COALESCE(excluded.ms, 0)"
            );
        }
        format!(
            "INSERT INTO {name}_day (at_ms, {name}, {values}) SELECT $1, {name}, {aggregates} {from_hours} \
             ON CONFLICT (at_ms, {name}) DO UPDATE SET {assignments}"
        )
    }
}

/// The guest counts of a host, taken each minute whether or not it was sampled. Unknown minutes are left out of the
/// means, because the log's count is stale then.
const UPDATE_HOURLY_GUEST_COUNTS: &str = "UPDATE host_hour SET vms = counted.vms, vms_max = counted.vms_max, vcpus = counted.vcpus, vcpus_max = counted.vcpus_max \
    FROM (SELECT host AS entity, AVG(CASE WHEN status <> -1 THEN vms END) AS vms, MAX(vms) AS vms_max, \
                 AVG(CASE WHEN status <> -1 THEN vcpus END) AS vcpus, MAX(vcpus) AS vcpus_max \
          FROM checked_host_minute WHERE at_ms > $1 AND at_ms <= $2 GROUP BY host) AS counted \
    WHERE host_hour.at_ms = $1 AND host_hour.host = counted.entity";
const UPDATE_DAILY_GUEST_COUNTS: &str = "UPDATE host_day SET vms = counted.vms, vms_max = counted.vms_max, vcpus = counted.vcpus, vcpus_max = counted.vcpus_max \
    FROM (SELECT host AS entity, AVG(vms) AS vms, MAX(vms_max) AS vms_max, AVG(vcpus) AS vcpus, MAX(vcpus_max) AS vcpus_max \
          FROM host_hour WHERE at_ms >= $1 AND at_ms < $2 GROUP BY host) AS counted \
    WHERE host_day.at_ms = $1 AND host_day.host = counted.entity AND counted.vms IS NOT NULL";

/// Aggregates an hour from its minutes.
pub async fn aggregate_hour(transaction: &mut Transaction<'_, Any>, at_ms: i64) -> sqlx::Result<()> {
    let hours = ENTITY_KINDS.iter().map(EntityKind::hourly_sql).chain([UPDATE_HOURLY_GUEST_COUNTS.to_owned()]);
    execute_all(transaction, hours, at_ms, at_ms + HOUR_MS).await
}

/// Aggregates a day from its hours.
pub async fn aggregate_day(transaction: &mut Transaction<'_, Any>, at_ms: i64) -> sqlx::Result<()> {
    let days = ENTITY_KINDS.iter().map(EntityKind::daily_sql).chain([UPDATE_DAILY_GUEST_COUNTS.to_owned()]);
    execute_all(transaction, days, at_ms, at_ms + DAY_MS).await
}

async fn execute_all(
    transaction: &mut Transaction<'_, Any>,
    statements: impl Iterator<Item = String>,
    from_ms: i64,
    to_ms: i64,
) -> sqlx::Result<()> {
    for statement in statements {
        sqlx::query(AssertSqlSafe(statement)).bind(from_ms).bind(to_ms).execute(&mut **transaction).await?;
    }
    Ok(())
}

/// Deletes the statistics that are older than their retention.
pub async fn trim(transaction: &mut Transaction<'_, Any>, now_ms: i64, retention: Retention) -> sqlx::Result<()> {
    // Delete hours in whole days, or a day would be covered by both tables.
    let hour_cutoff_ms = (now_ms - retention.hours_ms) / DAY_MS * DAY_MS;
    // Whole hours of minutes, or an hour that is aggregated again would lose usage. A minute is stored under its end.
    let minute_cutoff_ms = (now_ms - retention.minutes_ms) / HOUR_MS * HOUR_MS + MINUTE_MS;
    for kind in &ENTITY_KINDS {
        let grains = [("minute", minute_cutoff_ms), ("hour", hour_cutoff_ms), ("day", now_ms - retention.days_ms)];
        for (grain, before_ms) in grains {
            let statement = format!("DELETE FROM {}_{grain} WHERE at_ms < $1", kind.name);
            sqlx::query(AssertSqlSafe(statement)).bind(before_ms).execute(&mut **transaction).await?;
        }
    }
    Ok(())
}
