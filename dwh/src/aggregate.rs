//! Hours and days from finer statistics: as SQL, once for all kinds. What is made is made whole, and may be made again.

use sqlx::{Any, AssertSqlSafe, Transaction};

use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};

/// What there are statistics of.
struct Kind {
    /// Of its tables, and of the column that says what a row is about.
    name: &'static str,
    /// A row for each status: the log says how long, samples say what was done.
    by_status: bool,
    /// Means over what was measured.
    means: &'static [&'static str],
    /// The greatest value: also of what only grows, where that is the last.
    greatest: &'static [&'static str],
}

const KINDS: [Kind; 5] = [
    Kind {
        name: "host",
        by_status: true,
        means: &["cpu", "cpu_user", "cpu_system", "load_1min", "memory", "swap_mib"],
        greatest: &["cpu_max", "load_1min_max", "memory_max", "swap_mib_max"],
    },
    Kind {
        name: "vm",
        by_status: true,
        means: &["cpu", "cpu_devices", "memory"],
        greatest: &["cpu_max", "memory_max"],
    },
    Kind {
        name: "disk",
        by_status: false,
        means: &["read_bytes", "written_bytes", "read_seconds", "write_seconds", "flush_seconds"],
        greatest: &[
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
    Kind {
        name: "nic",
        by_status: false,
        means: &["received_bytes", "sent_bytes"],
        greatest: &[
            "received_bytes_max",
            "sent_bytes_max",
            "received_total",
            "sent_total",
            "received_dropped_total",
            "sent_dropped_total",
            "speed_mbps",
        ],
    },
    Kind { name: "storage", by_status: false, means: &[], greatest: &["used_mib", "available_mib"] },
];

/// How long statistics are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keep {
    pub minutes_ms: i64,
    pub hours_ms: i64,
    pub days_ms: i64,
}

impl Kind {
    fn values(&self) -> Vec<&'static str> {
        ["ms"].into_iter().chain(self.means.iter().copied()).chain(self.greatest.iter().copied()).collect()
    }

    /// What is selected for each of [`Kind::values`].
    fn sums(&self) -> String {
        let mean = |value: &&str| {
            format!("SUM({value} * ms) / SUM(CASE WHEN {value} IS NULL THEN NULL ELSE ms END) AS {value}")
        };
        let greatest = |value: &&str| format!("MAX({value}) AS {value}");
        let sums = ["SUM(ms) AS ms".to_owned()].into_iter();
        sums.chain(self.means.iter().map(mean)).chain(self.greatest.iter().map(greatest)).collect::<Vec<_>>().join(", ")
    }

    fn taken(&self, from: &str) -> String {
        self.values().iter().map(|value| format!("{value} = {from}.{value}")).collect::<Vec<_>>().join(", ")
    }

    /// The hour that begins at `$1`, from the minutes that end up to `$2`.
    fn hour(&self) -> String {
        let Kind { name, by_status, .. } = self;
        let (sums, values) = (self.sums(), self.values().join(", "));
        let minutes = format!("FROM {name}_minute WHERE at_ms > $1 AND at_ms <= $2 AND ms > 0 GROUP BY {name}");
        if *by_status {
            let taken = self.taken("of_minutes");
            // While it is down nothing runs that could be measured.
            return format!(
                "UPDATE {name}_hour SET {taken} FROM (SELECT {name} AS entity, {sums} {minutes}) AS of_minutes \
                 WHERE {name}_hour.at_ms = $1 AND {name}_hour.{name} = of_minutes.entity AND {name}_hour.status <> 0"
            );
        }
        let taken = self.taken("excluded");
        format!(
            "INSERT INTO {name}_hour (at_ms, {name}, {values}) SELECT $1, {name}, {sums} {minutes} \
             ON CONFLICT (at_ms, {name}) DO UPDATE SET {taken}"
        )
    }

    /// The day that begins at `$1`, from the hours that begin before `$2`.
    fn day(&self) -> String {
        let Kind { name, by_status, .. } = self;
        let (sums, values, taken) = (self.sums(), self.values().join(", "), self.taken("excluded"));
        let hours = format!("FROM {name}_hour WHERE at_ms >= $1 AND at_ms < $2 GROUP BY {name}");
        if *by_status {
            // The condition keeps a day's usage when a rebuild has recreated its expired hours, which have none.
            return format!(
                "INSERT INTO {name}_day (at_ms, {name}, status, status_ms, version, {values}) \
                 SELECT $1, {name}, status, SUM(status_ms), MAX(version), {sums} {hours}, status \
                 ON CONFLICT (at_ms, {name}, status) DO UPDATE SET status_ms = excluded.status_ms, version = excluded.version, {taken} \
                 WHERE COALESCE({name}_day.ms, 0) <= COALESCE(excluded.ms, 0)"
            );
        }
        format!(
            "INSERT INTO {name}_day (at_ms, {name}, {values}) SELECT $1, {name}, {sums} {hours} \
             ON CONFLICT (at_ms, {name}) DO UPDATE SET {taken}"
        )
    }
}

/// How many guests a host had: counted each minute, whether or not it was measured. Unknown minutes are left out of the
/// means, because the log's count is stale then.
const GUESTS_OF_HOURS: &str = "UPDATE host_hour SET vms = counted.vms, vms_max = counted.vms_max, vcpus = counted.vcpus, vcpus_max = counted.vcpus_max \
    FROM (SELECT host AS entity, AVG(CASE WHEN status <> -1 THEN vms END) AS vms, MAX(vms) AS vms_max, \
                 AVG(CASE WHEN status <> -1 THEN vcpus END) AS vcpus, MAX(vcpus) AS vcpus_max \
          FROM checked_host_minute WHERE at_ms > $1 AND at_ms <= $2 GROUP BY host) AS counted \
    WHERE host_hour.at_ms = $1 AND host_hour.host = counted.entity";
const GUESTS_OF_DAYS: &str = "UPDATE host_day SET vms = counted.vms, vms_max = counted.vms_max, vcpus = counted.vcpus, vcpus_max = counted.vcpus_max \
    FROM (SELECT host AS entity, AVG(vms) AS vms, MAX(vms_max) AS vms_max, AVG(vcpus) AS vcpus, MAX(vcpus_max) AS vcpus_max \
          FROM host_hour WHERE at_ms >= $1 AND at_ms < $2 GROUP BY host) AS counted \
    WHERE host_day.at_ms = $1 AND host_day.host = counted.entity AND counted.vms IS NOT NULL";

/// Makes an hour from its minutes.
pub async fn hour(change: &mut Transaction<'_, Any>, at_ms: i64) -> sqlx::Result<()> {
    let hours = KINDS.iter().map(Kind::hour).chain([GUESTS_OF_HOURS.to_owned()]);
    make(change, hours, at_ms, at_ms + HOUR_MS).await
}

/// Makes a day from its hours.
pub async fn day(change: &mut Transaction<'_, Any>, at_ms: i64) -> sqlx::Result<()> {
    let days = KINDS.iter().map(Kind::day).chain([GUESTS_OF_DAYS.to_owned()]);
    make(change, days, at_ms, at_ms + DAY_MS).await
}

async fn make(
    change: &mut Transaction<'_, Any>,
    statements: impl Iterator<Item = String>,
    from_ms: i64,
    to_ms: i64,
) -> sqlx::Result<()> {
    for statement in statements {
        sqlx::query(AssertSqlSafe(statement)).bind(from_ms).bind(to_ms).execute(&mut **change).await?;
    }
    Ok(())
}

/// Lets go what is older than it is kept.
pub async fn trim(change: &mut Transaction<'_, Any>, now_ms: i64, keep: Keep) -> sqlx::Result<()> {
    // Whole days of hours, or a day would be told by both.
    let hours_before = (now_ms - keep.hours_ms) / DAY_MS * DAY_MS;
    // Whole hours of minutes, or an hour that is aggregated again would lose usage. A minute is stored under its end.
    let minutes_before = (now_ms - keep.minutes_ms) / HOUR_MS * HOUR_MS + MINUTE_MS;
    for kind in &KINDS {
        let grains = [("minute", minutes_before), ("hour", hours_before), ("day", now_ms - keep.days_ms)];
        for (grain, before_ms) in grains {
            let statement = format!("DELETE FROM {}_{grain} WHERE at_ms < $1", kind.name);
            sqlx::query(AssertSqlSafe(statement)).bind(before_ms).execute(&mut **change).await?;
        }
    }
    Ok(())
}
