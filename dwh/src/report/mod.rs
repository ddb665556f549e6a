//! Reports on uptime, capacity, top consumers and user changes. Each is a [`Report`], independent of the output format.

mod backups;
mod capacity;
mod changes;
mod failures;
pub(crate) mod queue;
mod request;
mod sentences;
mod storage;
mod uptime;
mod usage;
pub mod worker;

use hostd_api::report::csv;
pub use hostd_api::report::format_cell;
use serde_json::{Map, Value};

pub(crate) use self::uptime::{Availability, StatusPeriod, needs_confirmation};
pub(crate) use self::usage::usage_subquery;

const SPARKLINE_CHARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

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
            let fields = self.titles.iter().map(|title| (*title).to_owned()).zip(row.iter().cloned());
            Value::Object(fields.collect::<Map<_, _>>())
        };
        self.rows.iter().map(row).collect()
    }

    pub fn csv(&self) -> String {
        let titles: Vec<String> = self.titles.iter().map(|title| (*title).to_owned()).collect();
        csv(std::iter::once(titles).chain(self.rows.iter().map(|row| row.iter().map(format_cell).collect())))
    }
}

/// Renders fractions from 0 to 1 as a sparkline.
fn sparkline(fractions: &[Option<f64>]) -> String {
    let bar = |fraction: &Option<f64>| {
        fraction.map_or('·', |fraction| SPARKLINE_CHARS[(fraction.clamp(0.0, 1.0) * 8.0).round() as usize])
    };
    fractions.iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn csv_is_quoted_and_escapes_formulas() {
        let report = Report {
            titles: vec!["a", "b"],
            rows: vec![vec![json!("x,\"y\""), json!("=SUM(A1)")], vec![json!(-1.5), Value::Null]],
        };
        assert_eq!(report.csv(), "a,b\r\n\"x,\"\"y\"\"\",'=SUM(A1)\r\n-1.50,\r\n");
    }
}
