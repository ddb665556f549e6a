//! Runs the report that a request names, for the API and for `dwhd report`.

use hostd_api::report::{ReportKind, ReportRequest, ReportView};
use jiff::Timestamp;

use super::uptime::uptime_report;
use super::{Period, Report};
use crate::database::Database;
use crate::scope::ReportScope;
use crate::series;

impl Database {
    /// A report that has `row_limit` rows may be incomplete.
    pub async fn report(&self, request: &ReportRequest, row_limit: Option<usize>) -> anyhow::Result<ReportView> {
        let (kind, period) = (request.kind, Period { from_ms: request.from_ms, to_ms: request.to_ms });
        let (from, to) = (Timestamp::from_millisecond(period.from_ms)?, Timestamp::from_millisecond(period.to_ms)?);
        let scope = &ReportScope::load(self, request.projects.as_deref(), row_limit).await?;
        anyhow::ensure!(scope.is_site() || kind.supports_projects(), "this report cannot be limited to projects");
        let (Report { titles, rows }, series) = match kind {
            ReportKind::Uptime | ReportKind::Hosts => {
                let statuses = self.status_periods(kind == ReportKind::Hosts, period, scope).await?;
                (uptime_report(&statuses, period), vec![series::uptime_series(&statuses, period)])
            }
            ReportKind::Capacity => {
                let series = [self.load_series("host", period, scope).await?, self.storage_series(period).await?];
                (self.report_capacity(period).await?, series.concat())
            }
            ReportKind::Storage => (self.report_storage(period).await?, self.storage_series(period).await?),
            ReportKind::Usage | ReportKind::Top => {
                let count = if kind == ReportKind::Top { request.count } else { u32::MAX };
                (self.usage_report(scope, period, count).await?, self.load_series("vm", period, scope).await?)
            }
            ReportKind::Changes => {
                self.changes_report(scope, period).await.map(|(table, counts)| (table, vec![counts]))?
            }
            ReportKind::Backups => (self.backups_report(scope, period).await?, Vec::new()),
            ReportKind::Projects => (self.projects_report(scope, period).await?, Vec::new()),
        };
        let columns: Vec<String> = titles.into_iter().map(str::to_owned).collect();
        let rows = rows.into_iter().map(|row| columns.iter().cloned().zip(row).collect()).collect();
        Ok(ReportView { from, to, columns, rows, series, lag: None, sparklines: None })
    }
}
