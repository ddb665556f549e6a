//! Reports on uptime, capacity, top consumers and user changes. Each is a [`Report`], independent of the output format.

use std::collections::BTreeMap;
use std::path::Path;

use futures::{StreamExt, TryStreamExt, future};
pub use hostd_api::report::text;
use hostd_api::report::{ReportSeries, csv};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use sqlx::{AssertSqlSafe, query_as};
use statemachine::state::{PoolKey, TemplateKey};

use crate::database::Database;
use crate::follow::now_ms;
use crate::scope::ReportScope;
use crate::series;
use crate::table::from_columns;
use crate::tally::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::unobserved::Unobserved;

/// Buckets of a timeline.
const BUCKETS: usize = 24;
/// Replaces a status where the samples do not confirm it.
const UNOBSERVED: &str = "Unobserved";
/// Replaces the statuses of a requested start, for at most [`START_GRACE_MS`].
const STARTING: &str = "Starting";
/// A start that takes longer, for example because no host has capacity, is an outage from then on.
const START_GRACE_MS: i64 = 60_000;
/// The end of the last aggregated hour. Usage after it comes from the minutes.
const AGGREGATED_UNTIL: &str = "(SELECT COALESCE(MAX(at_ms) + 3600000, 0) FROM host_hour WHERE ms > 0)";
/// The start of the first hour that has not expired. Usage before it comes from the days.
const HOURS_FROM: &str = "(SELECT COALESCE(MIN(at_ms), 9223372036854775807) FROM host_hour WHERE ms > 0)";
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// A time range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub from_ms: i64,
    pub to_ms: i64,
}

/// A table with column titles.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Report {
    pub titles: Vec<&'static str>,
    pub rows: Vec<Vec<Value>>,
}

impl Report {
    pub fn json(&self) -> Value {
        let row = |row: &Vec<Value>| {
            let named = self.titles.iter().map(|title| (*title).to_owned()).zip(row.iter().cloned());
            Value::Object(named.collect::<Map<_, _>>())
        };
        self.rows.iter().map(row).collect()
    }

    pub fn csv(&self) -> String {
        let titles: Vec<String> = self.titles.iter().map(|title| (*title).to_owned()).collect();
        csv(std::iter::once(titles).chain(self.rows.iter().map(|row| row.iter().map(text).collect())))
    }
}

/// Renders fractions from 0 to 1 as a sparkline.
fn bars(parts: &[Option<f64>]) -> String {
    let bar = |part: &Option<f64>| part.map_or('·', |part| BARS[(part.clamp(0.0, 1.0) * 8.0).round() as usize]);
    parts.iter().map(bar).collect()
}

/// A period in which an entity had one status.
#[derive(Debug, Clone)]
pub(crate) struct StatusPeriod {
    name: String,
    pub(crate) status: String,
    pub(crate) from_ms: i64,
    pub(crate) to_ms: Option<i64>,
}

from_columns! {
    /// A status according to the log.
    #[derive(Clone)]
    struct LoggedStatus {
        name: String,
        status: String,
        host_id: Option<i64>,
        /// Empty for a host.
        vm_id: String,
        from_ms: i64,
        to_ms: Option<i64>,
    }
}

impl LoggedStatus {
    /// The parts of a VM's status in which the projects owned it.
    fn owned_parts(&self, scope: &ReportScope, names: &BTreeMap<String, String>) -> Vec<LoggedStatus> {
        let parts = scope.ownerships_of(&format!("vm/{}", self.vm_id)).iter().filter_map(|owned| {
            let (from_ms, to_ms) = (self.from_ms.max(owned.from_ms), self.to_ms.unwrap_or(i64::MAX).min(owned.to_ms));
            let name = names.get(&self.vm_id)?.clone();
            (from_ms <= to_ms).then(|| LoggedStatus { name, from_ms, to_ms: Some(to_ms), ..self.clone() })
        });
        parts.collect()
    }

    /// Splits a status that counts as uptime into its confirmed and unconfirmed parts, some of which may be empty.
    fn split(&self, unobserved: &Unobserved) -> Vec<StatusPeriod> {
        let held = |status: &str, from_ms, to_ms| StatusPeriod {
            name: self.name.clone(),
            status: status.to_owned(),
            from_ms,
            to_ms,
        };
        let (mut parts, mut from_ms) = (Vec::new(), self.from_ms);
        if needs_confirmation(&self.status) {
            let whole = Period { from_ms, to_ms: self.to_ms.unwrap_or(i64::MAX) };
            for part in unobserved.within(self.host_id, &self.vm_id, whole) {
                parts.push(held(&self.status, from_ms, Some(part.from_ms)));
                parts.push(held(UNOBSERVED, part.from_ms, Some(part.to_ms)));
                from_ms = part.to_ms;
            }
        }
        parts.push(held(&self.status, from_ms, self.to_ms));
        parts
    }
}

from_columns! {
    /// A storage domain at the end of a period. The space is `None` until a host has reported it.
    struct Domain {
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

const DOMAINS: &str = "SELECT d.name, d.storage_type, d.location, COALESCE(k.disks, 0) AS disks, COALESCE(k.mib, 0) AS disks_mib, \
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
    fn covers(&self, directory: &str) -> bool {
        self.storage_type == "shared"
            && (Path::new(directory).starts_with(&self.location) || Path::new(&self.location).starts_with(directory))
    }

    /// The growth of the used space in MiB, and the days over which it was observed.
    fn growth(&self, period: Period) -> Option<(f64, f64)> {
        let days = (period.to_ms - self.first_ms?.max(period.from_ms)) as f64 / DAY_MS as f64;
        let growth_mib = (self.first_available_mib? - self.available_mib?) as f64;
        (days > 0.0).then_some((growth_mib, days))
    }

    fn full_in_days(&self, period: Period) -> Option<f64> {
        let ((growth_mib, days), available_mib) = (self.growth(period)?, self.available_mib? as f64);
        (growth_mib > 0.0).then(|| (available_mib * days / growth_mib).min(99_999.0))
    }

    /// Its row in `report storage`.
    fn storage_row(&self, period: Period) -> Vec<Value> {
        let space = self.total_mib.zip(self.available_mib);
        vec![
            json!(self.name),
            json!(self.storage_type),
            json!(self.total_mib.map(|mib| mib << 20)),
            json!(space.map(|(total, available)| (total - available) << 20)),
            json!(space.map(|(total, available)| 100.0 * (total - available) as f64 / total as f64)),
            json!(self.growth(period).map(|(mib, days)| (mib * 1_048_576.0 / days) as i64)),
            json!(self.full_in_days(period)),
            json!(self.disks),
        ]
    }

    /// Its row in `report capacity`.
    fn row(&self, period: Period) -> Vec<Value> {
        let space = self.total_mib.zip(self.available_mib);
        let used = space.map(|(total, available)| (total - available) as f64 / total as f64);
        vec![
            json!(self.name),
            json!(self.total_mib.map(|mib| format!("{mib} MiB"))),
            json!(used.map(|used| format!("{:.1} % used", used * 100.0))),
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Null,
            json!(bars(&[used])),
            json!(self.full_in_days(period)),
            json!(self.storage_type),
            json!(self.disks),
            json!(self.disks_mib),
        ]
    }
}

/// How a status counts towards availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Up,
    /// Intentionally not up.
    PlannedDown,
    Missing,
    Unknown,
}

pub(crate) fn presence(status: &str) -> Option<Availability> {
    match status {
        "Up" | "PoweringDown" | "MigratingFrom" | "MigratingTo" | "SavingState" | "PreparingForMaintenance" => {
            Some(Availability::Up)
        }
        "Down" | "Suspended" | "Maintenance" | STARTING => Some(Availability::PlannedDown),
        "Removed" => None,
        UNOBSERVED => Some(Availability::Unknown),
        _ => Some(Availability::Missing),
    }
}

/// Whether a report or one of the views counts this status of the log as uptime.
pub(crate) fn needs_confirmation(status: &str) -> bool {
    presence(status) == Some(Availability::Up) || matches!(status, "PoweringUp" | "RestoringState" | "Initializing")
}

/// Marks the start of a new host, or of a VM that was off, which is no outage. `held` is sorted by name and time.
fn mark_requested_starts(held: Vec<StatusPeriod>) -> Vec<StatusPeriod> {
    let mut marked: Vec<StatusPeriod> = Vec::new();
    let mut deadline_ms: Option<i64> = None;
    for mut row in held {
        let was_off = marked.last().is_none_or(|last| {
            last.name != row.name || matches!(last.status.as_str(), "Down" | "Suspended" | "Removed")
        });
        if !matches!(row.status.as_str(), "WaitForLaunch" | "PoweringUp" | "RestoringState" | "Initializing") {
            deadline_ms = None;
        } else if was_off {
            deadline_ms = Some(row.from_ms + START_GRACE_MS);
        }
        if let Some(deadline_ms) = deadline_ms.filter(|deadline_ms| row.from_ms < *deadline_ms) {
            let to_ms = row.to_ms.unwrap_or(i64::MAX).min(deadline_ms);
            marked.push(StatusPeriod { status: STARTING.to_owned(), to_ms: Some(to_ms), ..row.clone() });
            row.from_ms = to_ms;
        }
        marked.push(row);
    }
    marked
}

/// Details that the kind and the entities of an event do not show. `names` has the templates and pools by their keys.
fn change_detail(kind: &str, data: &str, names: &BTreeMap<String, String>) -> Option<String> {
    let data: Value = serde_json::from_str(data).ok()?;
    let definition = &data["definition"];
    match kind {
        "UserDefined" => definition["disabled"].as_bool()?.then(|| "disabled".to_owned()),
        "JobOrdered" => Some(format!("{} {}", definition["kind"].as_str()?, definition["subject"].as_str()?)),
        _ => {
            let (holder, account) = data["principal"].as_object()?.iter().next()?;
            // The other scopes are entities of the event.
            let scope = ["template", "pool"].into_iter().find_map(|noun| {
                let key = data["scope"][noun].as_str()?;
                Some(format!(" on {noun} {}", names.get(&format!("{noun}/{key}")).map_or(key, String::as_str)))
            });
            let scope = scope.unwrap_or_default();
            Some(format!("{holder} {}, role {}{scope}", account.as_str()?, data["role"].as_str()?))
        }
    }
}

/// The key by which a role refers to the template or pool of an event, and its name.
fn scope_name(kind: &str, data: &str) -> Option<(String, String)> {
    let data: Value = serde_json::from_str(data).ok()?;
    let name = data["name"].as_str().or_else(|| data["definition"]["name"].as_str())?;
    let key = match kind.starts_with("Pool") {
        true => format!("pool/{}", PoolKey::of(name).0),
        false => format!("template/{}", TemplateKey::of(name).0),
    };
    Some((key, name.to_owned()))
}

/// Computes the uptime and the outages of each entity.
pub(crate) fn uptime(held: &[StatusPeriod], period: Period) -> Report {
    #[derive(Default)]
    struct Totals {
        up_ms: i64,
        planned_down_ms: i64,
        missing_ms: i64,
        unknown_ms: i64,
        longest_ms: i64,
        outages: i64,
        /// The time up, and the time up, missing or unknown, in each bucket.
        buckets: [(i64, i64); BUCKETS],
        /// The length of the current outage.
        outage_ms: i64,
    }
    let mut lives: BTreeMap<&str, Totals> = BTreeMap::new();
    let width = ((period.to_ms - period.from_ms) / BUCKETS as i64).max(1);
    for row in held {
        let (from_ms, to_ms) = (row.from_ms.max(period.from_ms), row.to_ms.unwrap_or(i64::MAX).min(period.to_ms));
        let (Some(presence), true) = (presence(&row.status), from_ms < to_ms) else { continue };
        let life = lives.entry(&row.name).or_default();
        let ms = to_ms - from_ms;
        match presence {
            Availability::Up => life.up_ms += ms,
            Availability::PlannedDown => life.planned_down_ms += ms,
            Availability::Missing => life.missing_ms += ms,
            Availability::Unknown => life.unknown_ms += ms,
        }
        // Consecutive unavailable statuses are one outage.
        life.outage_ms = if presence == Availability::Missing { life.outage_ms + ms } else { 0 };
        life.outages += i64::from(presence == Availability::Missing && life.outage_ms == ms);
        life.longest_ms = life.longest_ms.max(life.outage_ms);
        if presence != Availability::PlannedDown {
            for (index, bucket) in life.buckets.iter_mut().enumerate() {
                let begin = period.from_ms + index as i64 * width;
                let part = (to_ms.min(begin + width) - from_ms.max(begin)).max(0);
                bucket.0 += if presence == Availability::Up { part } else { 0 };
                bucket.1 += part;
            }
        }
    }
    let rows = lives.into_iter().map(|(name, life)| {
        let wanted = life.up_ms + life.missing_ms + life.unknown_ms;
        let share = |part: i64, whole: i64| (whole > 0).then(|| part as f64 / whole as f64);
        let timeline: Vec<Option<f64>> = life.buckets.iter().map(|(up, all)| share(*up, *all)).collect();
        vec![
            json!(name),
            json!(share(life.up_ms, wanted).map(|share| share * 100.0)),
            json!(life.up_ms / 1000),
            json!(life.missing_ms as f64 / 1000.0),
            json!(life.outages),
            json!(life.longest_ms as f64 / 1000.0),
            json!(life.planned_down_ms / 1000),
            json!(bars(&timeline)),
            json!(life.unknown_ms as f64 / 1000.0),
        ]
    });
    let titles =
        vec!["name", "up_percent", "up_s", "missing_s", "outages", "longest_s", "resting_s", "timeline", "unknown_s"];
    Report { titles, rows: rows.collect() }
}

/// The SQL table `measured`: the usage of one kind of entity from `$1` to `$2`, in days, hours and minutes that do not
/// overlap. A row in which a VM changed its project counts for both projects.
pub(crate) fn measured(kind: &str, columns: &str, scope: &ReportScope) -> String {
    measured_with(kind, columns, columns, scope)
}

fn measured_with(kind: &str, columns: &str, minute_columns: &str, scope: &ReportScope) -> String {
    // DISTINCT, because an hour has a row for each status, and each has the usage of the whole hour.
    let rows = format!(
        "(SELECT DISTINCT at_ms AS start_ms, at_ms + {HOUR_MS} AS end_ms, {kind}, ms, {columns} FROM {kind}_hour \
          WHERE at_ms >= $1 AND at_ms < $2 AND ms > 0 \
          UNION ALL SELECT DISTINCT at_ms, at_ms + {DAY_MS}, {kind}, ms, {columns} FROM {kind}_day \
          WHERE at_ms >= $1 AND at_ms < $2 AND at_ms <= {HOURS_FROM} - {DAY_MS} AND ms > 0 \
          UNION ALL SELECT at_ms - {MINUTE_MS}, at_ms, {kind}, ms, {minute_columns} FROM {kind}_minute \
          WHERE at_ms > $1 AND at_ms <= $2 AND at_ms > {AGGREGATED_UNTIL} AND ms > 0) AS measured"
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
    pub async fn report_uptime(&self, of_hosts: bool, period: Period) -> anyhow::Result<Report> {
        Ok(uptime(&self.status_periods(of_hosts, period, &ReportScope::default()).await?, period))
    }

    pub(crate) async fn status_periods(
        &self,
        of_hosts: bool,
        period: Period,
        scope: &ReportScope,
    ) -> anyhow::Result<Vec<StatusPeriod>> {
        let statuses = match of_hosts {
            true => {
                "SELECT name, status, host_id, CAST('' AS TEXT) AS vm_id, from_ms, to_ms FROM v1_host_logged_statuses \
                 WHERE from_ms < $2 AND COALESCE(to_ms, $2) > $1 ORDER BY name, from_ms, COALESCE(to_ms, $2)"
            }
            false => {
                "SELECT name, status, host_id, vm_id, from_ms, to_ms FROM v1_vm_logged_statuses \
                 WHERE from_ms < $2 AND COALESCE(to_ms, $2) > $1 ORDER BY name, from_ms, COALESCE(to_ms, $2)"
            }
        };
        // The earlier statuses show whether a start at the beginning of the period was requested.
        let mut logged: Vec<LoggedStatus> =
            query_as(statuses).bind(period.from_ms - START_GRACE_MS).bind(period.to_ms).fetch_all(self.pool()).await?;
        if !scope.is_site() {
            let names = scope.vm_names(self).await?;
            logged = logged.iter().flat_map(|status| status.owned_parts(scope, &names)).collect();
            logged.sort_by(|a, b| (&a.name, a.from_ms, a.to_ms).cmp(&(&b.name, b.from_ms, b.to_ms)));
        }
        let unobserved = self.unobserved(period, now_ms()).await?;
        let held: Vec<StatusPeriod> = logged.iter().flat_map(|status| status.split(&unobserved)).collect();
        Ok(mark_requested_starts(held))
    }

    pub(crate) async fn report_storage(&self, period: Period) -> anyhow::Result<Report> {
        let domains: Vec<Domain> =
            query_as(DOMAINS).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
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
        let usage = measured_with(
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
                let bar =
                    bars(&[host.cpu, host.cpu_max, host.memory, host.memory_max].map(|it| it.map(|it| it / 100.0)));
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
            query_as(DOMAINS).bind(period.from_ms).bind(period.to_ms).fetch_all(self.pool()).await?;
        rows.extend(domains.iter().map(|domain| domain.row(period)));
        for of_one in storage.chunk_by(|one, other| one.name == other.name) {
            let (Some(first), Some(last)) = (of_one.first(), of_one.last()) else { continue };
            // `h1:host/1/storage//srv` is `h1:/srv`.
            let (host, name) = last.name.split_once(':').unwrap_or(("", &last.name));
            let directory = name.split_once("/storage/").map_or(name, |(_, directory)| directory);
            if domains.iter().any(|domain| domain.covers(directory)) {
                continue;
            }
            let all = (last.used_mib + last.available_mib).max(1) as f64;
            let days = (last.at_ms - first.at_ms) as f64 / DAY_MS as f64;
            let growth = (last.used_mib - first.used_mib) as f64 / days;
            let full_in = (days > 0.0 && growth > 0.0).then(|| last.available_mib as f64 / growth);
            let used = last.used_mib as f64 / all;
            rows.push(vec![
                json!(format!("{host}:{directory}")),
                json!(format!("{} MiB", last.used_mib + last.available_mib)),
                json!(format!("{:.1} % used", used * 100.0)),
                Value::Null,
                Value::Null,
                Value::Null,
                Value::Null,
                json!(bars(&[Some(used)])),
                json!(full_in.map(|days| days.min(99_999.0))),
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

    /// Reports the VMs with the highest usage.
    pub async fn report_top(&self, period: Period, count: u32) -> anyhow::Result<Report> {
        self.usage_in(&ReportScope::default(), period, count).await
    }

    pub(crate) async fn usage_in(&self, scope: &ReportScope, period: Period, count: u32) -> anyhow::Result<Report> {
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
        let usage = |kind: &str, columns: &str| measured(kind, columns, scope);
        let names = scope.vm_names_sql();
        let vms = usage("vm", "cpu, cpu_max, memory");
        let (disks, nics) = (usage("disk", "read_bytes, written_bytes"), usage("nic", "received_bytes, sent_bytes"));
        let rows: Vec<Row> = query_as(AssertSqlSafe(format!(
            "SELECT names.name, used.cpu, used.cpu_max, used.memory, disks.bytes / used.ms AS disks, nics.bytes / used.ms AS nics \
             FROM (SELECT vm, SUM(ms) AS ms, SUM(cpu * ms) / SUM(ms) AS cpu, MAX(cpu_max) AS cpu_max, \
                          SUM(memory * ms) / SUM(CASE WHEN memory IS NOT NULL THEN ms END) AS memory \
                   FROM {vms} GROUP BY vm) AS used \
             JOIN entity ON entity.entity = used.vm JOIN {names} AS names ON entity.name = 'vm/' || names.vm_id \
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
            let bar = bars(&[row.cpu.map(|cpu| cpu / 100.0)]);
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

    /// Reports the changes made by users, oldest first.
    pub async fn report_changes(&self, period: Period) -> anyhow::Result<Report> {
        Ok(self.changes_in(&ReportScope::default(), period).await?.0)
    }

    pub(crate) async fn changes_in(
        &self,
        scope: &ReportScope,
        period: Period,
    ) -> anyhow::Result<(Report, ReportSeries)> {
        from_columns! {
            struct Event {
                seq: i64,
                at_ms: i64,
                kind: String,
                actor: String,
                address: Option<String>,
                entities: String,
                /// Empty unless [`change_detail`] reads it.
                data: String,
            }
        }
        // These can name another tenant, as the caller or as the subject of a job.
        let is_for_site = |event: &Event| matches!(event.kind.as_str(), "RequestFailed" | "JobOrdered");
        let is_shown = |it: &Event| scope.is_site() || !is_for_site(it) && scope.has_event(&it.entities, it.seq);
        let events: Vec<Event> = query_as::<_, Event>(
            "SELECT seq, at_ms, kind, actor, address, entities, \
                    CASE WHEN kind IN ('RoleGranted', 'RoleRevoked', 'UserDefined', 'JobOrdered') THEN data ELSE '' END AS data \
             FROM event WHERE at_ms >= $1 AND at_ms < $2 AND (actor LIKE 'root@%' OR actor LIKE 'token/%' OR actor LIKE 'user/%') \
             ORDER BY seq, position",
        )
        .bind(period.from_ms)
        .bind(period.to_ms)
        .fetch(self.pool())
        .try_filter(|event| future::ready(is_shown(event)))
        .take(scope.row_limit())
        .try_collect()
        .await?;
        let counts = series::changes(events.iter().map(|event| event.at_ms), period);
        let named = "SELECT 'host/' || host_id AS id, name FROM v1_host_names \
                     UNION ALL SELECT 'project/' || project_id, name FROM v1_projects WHERE to_ms IS NULL";
        let names: Vec<(String, String)> = query_as(named).fetch_all(self.pool()).await?;
        let mut names: BTreeMap<String, String> = names.into_iter().collect();
        names.extend(scope.vm_names(self).await?.into_iter().map(|(id, name)| (format!("vm/{id}"), name)));
        let scopes = "SELECT kind, data FROM event WHERE kind IN ('TemplateDefined', 'TemplateRemoved', 'PoolDefined', 'PoolRemoved')";
        let scopes: Vec<(String, String)> = query_as(scopes).fetch_all(self.pool()).await?;
        let scopes: BTreeMap<String, String> =
            scopes.iter().filter_map(|(kind, data)| scope_name(kind, data)).collect();
        let name = |entity: &str| match (names.get(entity), entity.split_once('/')) {
            (Some(name), Some((kind, _))) => format!("{kind} {name}"),
            _ => entity.replace('/', " "),
        };
        let rows = events.into_iter().map(|event| {
            let at = Timestamp::from_millisecond(event.at_ms).map(|at| at.to_string()).unwrap_or_default();
            let mut entities = crate::entity_list::split(&event.entities);
            entities.retain(|entity| scope.has_entity(entity, event.seq));
            let about: Vec<String> = entities.iter().map(String::as_str).map(name).collect();
            let (about, detail) = (about.join(", "), change_detail(&event.kind, &event.data, &scopes));
            vec![json!(at), json!(event.actor), json!(event.kind), json!(about), json!(event.address), json!(detail)]
        });
        Ok((Report { titles: vec!["at", "who", "what", "about", "address", "detail"], rows: rows.collect() }, counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unplanned_downtime_is_an_outage() {
        let held =
            |status: &str, from_ms, to_ms| StatusPeriod { name: "web".into(), status: status.into(), from_ms, to_ms };
        let life = [
            held("Up", 0, Some(60_000)),
            held("Unknown", 60_000, Some(70_000)),
            held("WaitForLaunch", 70_000, Some(75_000)),
            held("PoweringUp", 75_000, Some(80_000)),
            held("Up", 80_000, Some(200_000)),
            held("Down", 200_000, Some(280_000)),
            held("Up", 280_000, None),
        ];
        let report = uptime(&life, Period { from_ms: 20_000, to_ms: 300_000 });
        assert_eq!(report.rows.len(), 1);
        let row = report.json()[0].clone();
        assert_eq!((&row["up_s"], &row["missing_s"], &row["resting_s"]), (&json!(180), &json!(20.0), &json!(80)));
        assert_eq!((&row["outages"], &row["longest_s"]), (&json!(1), &json!(20.0)));
        assert_eq!(row["up_percent"], json!(90.0));
        let timeline = row["timeline"].as_str().unwrap();
        assert_eq!(timeline.chars().count(), BUCKETS);
        assert!(timeline.contains('·') && timeline.starts_with('█'), "{timeline}");
    }

    #[test]
    fn a_requested_start_is_an_outage_only_after_a_minute() {
        let outages = |before: &str, up_ms: i64| {
            let held = |status: &str, from_ms, to_ms| StatusPeriod {
                name: "web".into(),
                status: status.into(),
                from_ms,
                to_ms,
            };
            let life = vec![
                held(before, 0, Some(10_000)),
                held("WaitForLaunch", 10_000, Some(12_000)),
                held("PoweringUp", 12_000, Some(up_ms)),
                held("Up", up_ms, None),
            ];
            let report = uptime(&mark_requested_starts(life), Period { from_ms: 0, to_ms: 100_000 }).json();
            json!([report[0]["outages"], report[0]["missing_s"], report[0]["resting_s"]])
        };
        assert_eq!(outages("Down", 15_000), json!([0, 0.0, 15]));
        assert_eq!(outages("Down", 90_000), json!([1, 20.0, 70]));
        assert_eq!(outages("Up", 15_000), json!([1, 5.0, 0]), "a restart after a crash");
    }

    #[test]
    fn a_role_on_a_template_or_pool_names_its_scope() {
        let names: BTreeMap<String, String> = [
            scope_name("TemplateDefined", r#"{"definition": {"name": "base"}}"#).unwrap(),
            scope_name("PoolDefined", r#"{"name": "lab"}"#).unwrap(),
        ]
        .into();
        let detail = |scope: statemachine::state::Scope| {
            let data = json!({"principal": {"user": "ann@local"}, "role": "admin", "scope": scope});
            change_detail("RoleRevoked", &data.to_string(), &names).unwrap()
        };
        use statemachine::state::Scope::{Pool, Site, Template};
        assert_eq!(detail(Template(TemplateKey::of("base"))), "user ann@local, role admin on template base");
        assert_eq!(detail(Pool(PoolKey::of("lab"))), "user ann@local, role admin on pool lab");
        assert_eq!(detail(Site), "user ann@local, role admin");
    }

    #[test]
    fn csv_is_quoted_and_escapes_formulas() {
        let report = Report {
            titles: vec!["a", "b"],
            rows: vec![vec![json!("x,\"y\""), json!("=SUM(A1)")], vec![json!(-1.5), Value::Null]],
        };
        assert_eq!(report.csv(), "a,b\r\n\"x,\"\"y\"\"\",'=SUM(A1)\r\n-1.50,\r\n");
    }
}
