//! Reports from the data warehouse.

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::report::{ReportKind, ReportQuery, ReportRequest, ReportView};
use statemachine::ProjectId;
use statemachine::state::UserRole;

use super::Reader;
use super::access::deny_on_witness;
use super::project_access::{memberships, require, selected};
use crate::auth::Right;
use crate::work_limit::WorkLimit;

const DEFAULT_PERIOD_MS: i64 = 7 * 24 * 3_600_000;
static SITE_REPORTS: WorkLimit = WorkLimit::new("reports", 3, Duration::from_secs(20));
/// Separate, so that tenants cannot take the slots of the site's administrators.
static PROJECT_REPORTS: WorkLimit = WorkLimit::new("reports of projects", 1, Duration::from_secs(20));

pub async fn show(reader: &Reader, name: &str, query: ReportQuery) -> Result<ReportView, Problem> {
    deny_on_witness(&reader.host)?;
    let kind = ReportKind::named(name).ok_or_else(|| {
        let names: Vec<_> = ReportKind::ALL.iter().map(|(_, name, _)| *name).collect();
        Problem::new(Code::NotFound, format!("report {name:?} does not exist"))
            .action(format!("use one of {}", names.join(", ")))
    })?;
    let (member, projects) = (&reader.host.member, covered_projects(reader, kind)?);
    let to_ms = query.to.map_or(i64::MAX, |to| to.as_millisecond()).min(member.now_ms() as i64);
    let from_ms = query.from.map_or(to_ms - DEFAULT_PERIOD_MS, |from| from.as_millisecond()).max(0);
    if from_ms >= to_ms {
        return Err(Problem::new(
            Code::BadRequest,
            "the period of a report must start before its end, and in the past",
        ));
    }
    let slots = if projects.is_some() { &PROJECT_REPORTS } else { &SITE_REPORTS };
    let _slot = slots.acquire().await?;
    let count = query.count.unwrap_or(ReportRequest::DEFAULT_COUNT);
    reader.host.warehouse.report(member, ReportRequest { kind, from_ms, to_ms, count, projects }).await
}

/// `None` for the whole site.
fn covered_projects(reader: &Reader, kind: ReportKind) -> Result<Option<Vec<ProjectId>>, Problem> {
    let fold = reader.host.member.fold();
    let site_access = require(reader.caller, &fold.state, Right::Look);
    if !kind.supports_projects() {
        return site_access.map(|()| None);
    }
    if selected().is_some_and(|project| !fold.state.projects.contains(&project)) {
        let problem = Problem::new(Code::BadRequest, "a report cannot be limited to the built-in project of a cluster");
        return Err(problem.action("select a created project, or none"));
    }
    if site_access.is_ok() {
        return Ok(selected().map(|project| vec![project]));
    }
    let mut projects = memberships(reader.caller, &fold.state, UserRole::Viewer);
    projects.retain(|project| selected().is_none_or(|it| it == *project));
    Ok(Some(projects))
}
