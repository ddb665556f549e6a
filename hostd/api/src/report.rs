//! `GET /v1/reports/{report}`, and the requests with which hostd gets a report from `dwhd` (ADR 66).

use std::collections::BTreeMap;
use std::time::Duration;

use csv::{Terminator, WriterBuilder};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statemachine::{ProjectId, Seq, SiteId};
use utoipa::{IntoParams, ToSchema};

use crate::time;

/// Header of a CSV report: the message of its [`ReportLag`].
pub const LAG_HEADER: &str = "quorate-report-lag";
/// A minute is normally stored within two more minutes.
const STATISTICS_DELAY_MAX_MS: u64 = 5 * 60_000;
/// A report has at most one of these.
const SPARKLINE_COLUMNS: [&str; 2] = ["timeline", "bars"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportKind {
    Uptime,
    Hosts,
    Capacity,
    Storage,
    Usage,
    Top,
    Changes,
    Backups,
    Projects,
}

impl ReportKind {
    /// Each with its name and its description.
    pub const ALL: &[(ReportKind, &str, &str)] = &[
        (Self::Uptime, "uptime", "Uptime and outages of each VM"),
        (Self::Hosts, "hosts", "Uptime and outages of each host"),
        (Self::Capacity, "capacity", "Capacity and usage of hosts and storage, and when storage will be full"),
        (Self::Storage, "storage", "Space and growth of each storage domain"),
        (Self::Usage, "usage", "CPU, memory, disk and network usage of each VM"),
        (Self::Top, "top", "VMs with the highest usage"),
        (Self::Changes, "changes", "Changes made by users"),
        (Self::Backups, "backups", "Completed and failed backups, and repository maintenance"),
        (Self::Projects, "projects", "vCPUs, memory and disk space of each project over time, including stopped VMs"),
    ];

    pub fn from_name(name: &str) -> Option<ReportKind> {
        Self::ALL.iter().find(|(_, kind_name, _)| *kind_name == name).map(|(kind, ..)| *kind)
    }

    /// Whether the report can be limited to projects, and so be shown to their members.
    pub fn supports_projects(self) -> bool {
        matches!(self, Self::Uptime | Self::Usage | Self::Top | Self::Changes | Self::Backups | Self::Projects)
    }
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ReportQuery {
    /// The start of the period, such as `2026-12-01T00:00:00Z`. Default: 7 days before its end.
    #[param(value_type = Option<String>, format = DateTime)]
    pub from: Option<Timestamp>,
    /// The end of the period. Default and maximum: now.
    #[param(value_type = Option<String>, format = DateTime)]
    pub to: Option<Timestamp>,
    /// The number of VMs in `top`. Default: 10.
    pub count: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReportView {
    #[schema(value_type = String, format = DateTime)]
    pub from: Timestamp,
    #[schema(value_type = String, format = DateTime)]
    pub to: Timestamp,
    /// The keys of each row, in the order for display.
    pub columns: Vec<String>,
    /// Each value is a text, a number or null.
    pub rows: Vec<BTreeMap<String, Value>>,
    pub series: Vec<ReportSeries>,
    /// Null if the data warehouse is up to date.
    #[schema(required = true)]
    pub lag: Option<ReportLag>,
    /// An extra column for a table in a terminal. Absent if the report has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sparklines: Option<ReportSparklines>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReportSparklines {
    /// `timeline` or `bars`.
    pub column: String,
    /// The number of columns before it.
    pub position: u32,
    /// Unicode block characters, one text for each row.
    pub cells: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReportSeries {
    /// `up_percent`, `cpu_percent`, `memory_percent`, `used_bytes`, `used_percent` or `changes`.
    pub metric: String,
    /// The name of a storage domain. Null for a series of all VMs, hosts or changes together.
    #[schema(required = true)]
    pub object: Option<String>,
    pub step_ms: u64,
    /// Oldest first. Steps without data have no point.
    pub points: Vec<ReportPoint>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReportPoint {
    /// The end of the step, Unix time in ms.
    pub at: u64,
    pub value: f64,
}

/// What the data warehouse has not recorded yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReportLag {
    pub missing_commits: u64,
    /// Null if the usage statistics cover the period.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub statistics_until: Option<Timestamp>,
    pub message: String,
}

/// A request to `dwhd`, on the socket of [`crate::chart::HistoryQuery`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WarehouseRequest {
    /// Returns the [`WarehouseStatus`] for a period, after waiting briefly for this seq.
    Status { min_seq: Seq, from_ms: i64, to_ms: i64 },
    /// Returns a `Result<ReportView, Problem>` that has its sparklines as a column, which every hostd passes on.
    Report(ReportRequest),
}

/// Unknown fields are rejected, so that an older `dwhd` never ignores a restriction.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportRequest {
    pub kind: ReportKind,
    pub from_ms: i64,
    pub to_ms: i64,
    /// The number of VMs in `top`.
    pub count: u32,
    /// `None` for the whole site.
    pub projects: Option<Vec<ProjectId>>,
}

impl ReportRequest {
    pub const DEFAULT_COUNT: u32 = 10;
    /// Less than the request timeout of the clients.
    pub const TIMEOUT: Duration = Duration::from_secs(25);
    /// Less than a frame of the transport between hosts.
    pub const RESPONSE_MAX_BYTES: usize = 15 << 20;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WarehouseStatus {
    pub site: Option<SiteId>,
    /// The last stored batch.
    pub seq: Seq,
    /// The end of the last measured minute, or else the time of the first event.
    pub statistics_until_ms: u64,
    /// The parts of the period for which the events or all samples expired before `dwhd` read them.
    pub missing_ms: u64,
    /// The end of the last such part.
    pub missing_until_ms: u64,
    /// `dwhd` has read the stored samples of only some hosts since it started.
    pub is_catching_up: bool,
}

impl WarehouseStatus {
    /// For a report that ends at `to_ms`, on a site whose log ends at `head`.
    pub fn lag(&self, head: Seq, to_ms: u64) -> Option<ReportLag> {
        let missing_commits = head.0.saturating_sub(self.seq.0);
        let statistics_until = (self.stale_ms(to_ms) > 0).then(|| time::of_ms(self.statistics_until_ms));
        let recent_gap = match statistics_until {
            _ if missing_commits > 0 => Some("the latest events".to_owned()),
            Some(until) => Some(format!("usage statistics since {until:.0}")),
            None => self.is_catching_up.then(|| "the samples of every host yet".to_owned()),
        };
        let recent_gap = recent_gap
            .map(|what| format!("has not recorded {what}; if this persists, see `journalctl -u dwhd` on the hosts"));
        let history_gap = (self.missing_ms > 0).then(|| {
            format!(
                "lacks a part of the history before {:.0}; choose a later period, or copy the database of a host that \
                 has it",
                time::of_ms(self.missing_until_ms)
            )
        });
        let causes: Vec<String> = recent_gap.into_iter().chain(history_gap).collect();
        let message = format!("the report may be incomplete, because the data warehouse {}", causes.join("; it also "));
        (!causes.is_empty()).then_some(ReportLag { missing_commits, statistics_until, message })
    }

    /// Orders warehouses for a report: the one with the lowest value has the most of its period.
    pub fn missing_data_rank(&self, head: Seq, to_ms: u64) -> impl Ord + use<> {
        let missing_commits = head.0.saturating_sub(self.seq.0);
        (self.missing_ms.saturating_add(self.stale_ms(to_ms)), self.is_catching_up, missing_commits)
    }

    fn stale_ms(&self, to_ms: u64) -> u64 {
        to_ms.saturating_sub(self.statistics_until_ms).saturating_sub(STATISTICS_DELAY_MAX_MS)
    }
}

impl ReportView {
    /// For CSV and JSON. Moves the column to [`ReportView::sparklines`].
    pub fn without_sparkline_column(mut self) -> ReportView {
        if let Some(position) = self.columns.iter().position(|column| SPARKLINE_COLUMNS.contains(&column.as_str())) {
            let column = self.columns.remove(position);
            let cells = self.rows.iter_mut().map(|row| format_cell(&row.remove(&column).unwrap_or_default())).collect();
            self.sparklines = Some(ReportSparklines { column, position: position as u32, cells });
        }
        self
    }

    /// For a table in a terminal. The report of a host of release 0.4 already has the column.
    pub fn with_sparkline_column(mut self) -> ReportView {
        if let Some(ReportSparklines { column, position, cells }) = self.sparklines.take() {
            for (row, cell) in self.rows.iter_mut().zip(cells) {
                row.insert(column.clone(), Value::String(cell));
            }
            self.columns.insert((position as usize).min(self.columns.len()), column);
        }
        self
    }

    /// The rows for display, in the order of the columns.
    pub fn formatted_rows(&self) -> impl Iterator<Item = Vec<String>> {
        self.rows
            .iter()
            .map(|row| self.columns.iter().map(|it| row.get(it).map(format_cell).unwrap_or_default()).collect())
    }

    pub fn csv(&self) -> String {
        csv(std::iter::once(self.columns.clone()).chain(self.formatted_rows()))
    }
}

pub fn csv(lines: impl Iterator<Item = Vec<String>>) -> String {
    let mut writer = WriterBuilder::new().terminator(Terminator::CRLF).flexible(true).from_writer(Vec::new());
    for cells in lines {
        writer.write_record(cells.iter().map(|cell| escape_formulas(cell))).expect("writing to a vector cannot fail");
    }
    let bytes = writer.into_inner().expect("writing to a vector cannot fail");
    String::from_utf8(bytes).expect("the cells are UTF-8")
}

/// Formats a cell for display.
pub fn format_cell(cell: &Value) -> String {
    match cell {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            // Rounding up would hide a short outage in an uptime of 100.00 percent.
            Some(number) if (99.99..100.0).contains(&number) => "99.99".to_owned(),
            Some(number) => format!("{number:.2}"),
            None => number.to_string(),
        },
        other => other.to_string(),
    }
}

/// Some East Asian locales also evaluate the full-width forms (OWASP, "CSV Injection").
const FORMULA_PREFIXES: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Prefixes an apostrophe to text that a spreadsheet would evaluate as a formula.
fn escape_formulas(cell: &str) -> String {
    let is_number = cell.starts_with('-') && cell.parse::<f64>().is_ok_and(f64::is_finite);
    let escape = |part: &str| {
        let content = part.trim_start_matches(|it: char| it.is_whitespace() || it == '"');
        let is_formula = part.starts_with(['\t', '\r', '\n']) || content.starts_with(FORMULA_PREFIXES) && !is_number;
        if is_formula { format!("'{part}") } else { part.to_owned() }
    };
    // Where the list separator is a semicolon, a spreadsheet starts a new cell after each.
    cell.split_inclusive(';').map(escape).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_whole_hundred_is_shown_as_100() {
        assert_eq!([99.984_f64, 99.999, 100.0].map(|it| format_cell(&Value::from(it))), ["99.98", "99.99", "100.00"]);
    }

    #[test]
    fn only_a_table_has_the_sparkline_column() {
        for column in SPARKLINE_COLUMNS {
            let (at, columns) = ("2026-12-01T00:00:00Z", ["name", column, "up_s"]);
            let rows = json!([{"name": "web", column: " ▄█", "up_s": 7}]);
            let json = json!({"from": at, "to": at, "columns": columns, "rows": rows, "series": []});
            let table: ReportView = serde_json::from_value(json).unwrap();
            let data = table.clone().without_sparkline_column();
            assert_eq!(data.csv(), "name,up_s\r\nweb,7\r\n");
            assert_eq!(json!(data.rows), json!([{"name": "web", "up_s": 7}]));
            assert_eq!(data.clone().without_sparkline_column(), data);
            assert_eq!(data.with_sparkline_column(), table);
            assert_eq!(table.clone().with_sparkline_column(), table);
        }
    }

    #[test]
    fn no_csv_cell_is_a_formula() {
        let cells = ["=A1", " =A1", "+1", "@a", "-A1", "-inf", "\ra", "-1.50", "a-b"].map(str::to_owned);
        assert_eq!(csv([cells.to_vec()].into_iter()), "'=A1,' =A1,'+1,'@a,'-A1,'-inf,\"'\ra\",-1.50,a-b\r\n");
    }

    #[test]
    fn no_csv_cell_is_a_formula_in_another_locale() {
        let cells = ["a;=A1", "a;\"=A1", "＝A1", "a; b"].map(str::to_owned);
        assert_eq!(csv([cells.to_vec()].into_iter()), "a;'=A1,\"a;'\"\"=A1\",'＝A1,a; b\r\n");
    }

    #[test]
    fn a_warehouse_lags_without_the_last_commit_or_recent_statistics() {
        let status = WarehouseStatus { seq: Seq(7), statistics_until_ms: 60_000, ..WarehouseStatus::default() };
        assert_eq!(status.lag(Seq(7), 180_000), None);
        assert_eq!(status.lag(Seq(9), 180_000).unwrap().missing_commits, 2);
        assert!(status.lag(Seq(7), 3_600_000).unwrap().message.contains("statistics since 1970-01-01T00:01:00Z"));
    }

    #[test]
    fn a_partial_warehouse_is_reported_and_ranks_by_the_time_that_it_lacks() {
        let (head, now_ms) = (Seq(7), 100 * 3_600_000);
        let complete = WarehouseStatus { seq: head, statistics_until_ms: now_ms, ..WarehouseStatus::default() };
        let starting = WarehouseStatus { is_catching_up: true, ..complete };
        let stale = WarehouseStatus { statistics_until_ms: now_ms - 3_600_000, ..complete };
        let new = WarehouseStatus { missing_ms: 72 * 3_600_000, missing_until_ms: 72 * 3_600_000, ..complete };
        assert!(new.lag(head, now_ms).unwrap().message.contains("history before 1970-01-04T00:00:00Z"));
        assert!(starting.lag(head, now_ms).unwrap().message.contains("the samples of every host"));
        let behind = WarehouseStatus { seq: Seq(6), ..complete };
        let ranks = [complete, behind, starting, stale, new].map(|it| it.missing_data_rank(head, now_ms));
        assert!(ranks.is_sorted_by(|better, worse| better < worse));
    }
}
