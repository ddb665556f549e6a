//! The command-line options that `quorate report` and `dwhd report` share.

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueEnum};
use hostd_api::report::{ReportKind, ReportRequest};
use jiff::Timestamp;

use crate::duration::moment;

#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ReportArgs {
    #[arg(value_parser = report_names())]
    pub about: String,
    /// Start of the period: a time such as 2026-12-01 or "2026-12-01 08:30", or an age such as 90m or 30d
    #[arg(long, value_name = "WHEN", default_value = "7d", value_parser = moment)]
    pub from: Timestamp,
    /// End of the period (default: now)
    #[arg(long, value_name = "WHEN", value_parser = moment)]
    pub to: Option<Timestamp>,
    /// Number of VMs in `top`
    #[arg(long, default_value_t = ReportRequest::DEFAULT_COUNT)]
    pub count: u32,
    /// Output format [default: table]
    #[arg(long, short, value_enum)]
    pub output: Option<ReportFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    Table,
    Csv,
    Json,
}

fn report_names() -> PossibleValuesParser {
    PossibleValuesParser::new(ReportKind::ALL.iter().map(|&(_, name, help)| PossibleValue::new(name).help(help)))
}
