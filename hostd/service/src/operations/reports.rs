//! Reports from the data warehouse.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::report::{ReportKind, ReportQuery, ReportRequest, ReportView};
use hostd_api::warehouse::{WarehouseElection, WarehouseView};
use statemachine::ProjectId;
use statemachine::state::UserRole;

use super::Reader;
use super::access::deny_on_witness;
use super::project_access::{memberships, require};
use crate::auth::Right;
use crate::work_limit::WorkLimit;

const DEFAULT_PERIOD_MS: i64 = 7 * 24 * 3_600_000;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
static SITE_REPORTS: WorkLimit = WorkLimit::new("reports", 3, QUEUE_TIMEOUT);
/// Separate, so that tenants cannot take the slots of the site's administrators.
static PROJECT_REPORTS: WorkLimit = WorkLimit::new("reports of projects", 3, QUEUE_TIMEOUT);

pub async fn show(reader: &Reader, name: &str, query: ReportQuery) -> Result<ReportView, Problem> {
    deny_on_witness(&reader.host)?;
    let kind = ReportKind::from_name(name).ok_or_else(|| {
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
    let tenant = projects.as_deref().map(tenant_limit);
    let _tenant_slot = match &tenant {
        Some(limit) => Some(limit.acquire().await?),
        None => None,
    };
    let slots = if projects.is_some() { &PROJECT_REPORTS } else { &SITE_REPORTS };
    let _slot = slots.acquire().await?;
    let count = query.count.unwrap_or(ReportRequest::DEFAULT_COUNT);
    let report = reader.host.warehouse.report(member, ReportRequest { kind, from_ms, to_ms, count, projects }).await?;
    Ok(report.without_sparkline_column())
}

pub async fn warehouses(reader: &Reader) -> Result<List<WarehouseView>, Problem> {
    deny_on_witness(&reader.host)?;
    let member = &reader.host.member;
    let applied_seq = member.current_fold().head.seq;
    Ok(List { applied_seq, items: reader.host.warehouse.list(member).await? })
}

pub fn election(reader: &Reader) -> WarehouseElection {
    let member = &reader.host.member;
    WarehouseElection::of(&member.current_fold().state, member.local_host_id())
}

/// One slot for the reports of the same projects, so that one tenant cannot take all of [`PROJECT_REPORTS`].
fn tenant_limit(projects: &[ProjectId]) -> Arc<WorkLimit> {
    static LIMITS: Mutex<BTreeMap<Vec<ProjectId>, Arc<WorkLimit>>> = Mutex::new(BTreeMap::new());
    let mut limits = LIMITS.lock().unwrap_or_else(PoisonError::into_inner);
    limits.retain(|_, limit| Arc::strong_count(limit) > 1);
    let new_limit = || Arc::new(WorkLimit::new("reports of this project", 1, QUEUE_TIMEOUT));
    limits.entry(projects.to_vec()).or_insert_with(new_limit).clone()
}

/// `None` for the whole site.
fn covered_projects(reader: &Reader, kind: ReportKind) -> Result<Option<Vec<ProjectId>>, Problem> {
    let fold = reader.host.member.current_fold();
    let site_access = require(reader.caller, &fold.state, Right::Read);
    if !kind.supports_projects() {
        return site_access.map(|()| None);
    }
    if reader.project.is_some_and(|project| !fold.state.projects.contains(&project)) {
        let problem = Problem::new(Code::BadRequest, "a report cannot be limited to the built-in project of a cluster");
        return Err(problem.action("select a created project, or none"));
    }
    if site_access.is_ok() {
        return Ok(reader.project.map(|project| vec![project]));
    }
    let mut projects = memberships(reader.caller, &fold.state, UserRole::Viewer);
    projects.retain(|project| reader.project.is_none_or(|it| it == *project));
    Ok(Some(projects))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_tenant_waits_only_for_its_own_reports() {
        let [first, second, other] = [1, 1, 2].map(|id| tenant_limit(&[ProjectId(id)]));
        let _slot = first.acquire().await.unwrap();
        assert!(second.acquire().now_or_never().is_none());
        assert!(other.acquire().await.is_ok());
    }
}
