//! `/v1/reports` and `/v1/warehouses`.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use hostd_api::report::{LAG_HEADER, ReportView};

use super::route::routes;
use crate::operations::reports;

const REPORT_NAMES: &str =
    "`uptime`, `hosts`, `capacity`, `storage`, `usage`, `top`, `changes`, `backups` or `projects`";

routes! {
    tag: "reports";

    /// A report from the data warehouse, as a table and as time series.
    ///
    /// A member of projects gets their objects, for the time in which the projects owned them. `hosts`, `capacity` and \
    /// `storage` need a role on the site, and always cover all of it.
    [ProjectRead]
    reports_show(reader, report: Path(REPORT_NAMES), query: Query)
        => reports::show(&reader, &report, query).await?;

    /// The table of a report as CSV. A text that a spreadsheet would evaluate starts with an apostrophe.
    [ProjectRead] {
        response_note: "The header `quorate-report-lag` has a warning if the data warehouse is not up to date.",
    }
    reports_csv(reader, report: Path(REPORT_NAMES), query: Query) -> Content("text/csv")
        => csv_response(&report, reports::show(&reader, &report, query).await?);

    /// The hosts that keep the history, with the state of each data warehouse. Queries every host.
    [Read]
    warehouses(reader)
        => reports::warehouses(&reader).await?;

    /// Whether this host is elected to keep the history. Its `dwhd` polls this.
    [Read]
    warehouses_local_warehouse_election(reader)
        => reports::election(&reader);
}

fn csv_response(name: &str, report: ReportView) -> Response {
    let file = format!("{name}-{}-{}.csv", report.from.strftime("%Y%m%d"), report.to.strftime("%Y%m%d"));
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{file}\"")),
    ];
    let csv = report.csv();
    (headers, report.lag.map(|lag| [(LAG_HEADER, lag.message)]), csv).into_response()
}
