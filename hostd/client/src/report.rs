//! The command-line options and the table format that `quorate report` and `dwhd report` share.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use hostd_api::report::{ReportKind, ReportRequest, ReportView};
use jiff::Timestamp;

use crate::duration::parse_timestamp;

#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ReportArgs {
    /// The report to print
    #[arg(value_name = "REPORT", value_parser = report_names())]
    pub about: String,
    /// Start of the period: a time such as 2026-12-01 or "2026-12-01 08:30", or an age such as 90m or 30d
    #[arg(long, alias = "since", value_name = "WHEN", default_value = "7d", value_parser = parse_timestamp)]
    pub from: Timestamp,
    /// End of the period (default: now)
    #[arg(long, alias = "until", value_name = "WHEN", value_parser = parse_timestamp)]
    pub to: Option<Timestamp>,
    /// Number of VMs in `top`
    #[arg(long, default_value_t = ReportRequest::DEFAULT_COUNT)]
    pub count: u32,
}

/// The cells of a table. Whole seconds have no decimals, whether their column has integers or fractions.
pub fn table_rows(report: &ReportView) -> impl Iterator<Item = Vec<String>> {
    report.formatted_rows().map(move |mut cells| {
        for (cell, column) in cells.iter_mut().zip(&report.columns) {
            if column.ends_with("_s") && !column.ends_with("_per_s") && cell.ends_with(".00") {
                cell.truncate(cell.len() - ".00".len());
            }
        }
        cells
    })
}

/// Explains why a table has no rows, or none with usage.
pub fn missing_rows_note(report: &ReportView) -> Option<&'static str> {
    let has_usage = report.rows.iter().any(|row| row.get("cpu_percent").is_some_and(|it| !it.is_null()));
    if !has_usage && report.columns.iter().any(|it| it == "cpu_percent") {
        return Some(
            "no CPU or memory usage was recorded in this period; a host or VM appears about 3 minutes after it starts",
        );
    }
    report.rows.is_empty().then_some("nothing was recorded for this report in this period; --from sets its start")
}

fn report_names() -> PossibleValuesParser {
    PossibleValuesParser::new(ReportKind::ALL.iter().map(|&(_, name, help)| PossibleValue::new(name).help(help)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn report(columns: &[&str], rows: Value) -> ReportView {
        let at = "2026-12-01T00:00:00Z";
        serde_json::from_value(json!({"from": at, "to": at, "columns": columns, "rows": rows, "series": []})).unwrap()
    }

    #[test]
    fn whole_seconds_have_one_format() {
        let rows = json!([{"name": "v1.00", "up_s": 0, "missing_s": 0.0, "unknown_s": 0.25}]);
        let uptime = report(&["name", "up_s", "missing_s", "unknown_s"], rows);
        assert_eq!(table_rows(&uptime).next().unwrap(), ["v1.00", "0", "0", "0.25"]);
    }

    #[test]
    fn a_report_without_rows_or_without_hosts_has_a_note() {
        let capacity = |cpu: Value| missing_rows_note(&report(&["cpu_percent"], json!([{"cpu_percent": cpu}])));
        assert!(capacity(Value::Null).unwrap().starts_with("no CPU"));
        assert_eq!(capacity(json!(0.0)), None);
        assert!(missing_rows_note(&report(&["at"], json!([]))).unwrap().starts_with("nothing"));
    }
}
