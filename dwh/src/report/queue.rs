//! Limits the number and the duration of [workers](super::worker), so that no tenant delays the reports of others.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use common::program;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::report::ReportRequest;
use statemachine::ProjectId;
use tokio::process::Command;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use super::worker::limit_exceeded_problem;

const SITE_WORKERS_MAX: usize = 2;
const PROJECT_WORKERS_MAX: usize = 3;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ReportQueue {
    site_slots: Semaphore,
    project_slots: Semaphore,
    /// The reports of the same projects run one at a time.
    tenants: Mutex<BTreeMap<Vec<ProjectId>, Arc<Mutex<()>>>>,
}

impl ReportQueue {
    pub(crate) fn new() -> ReportQueue {
        let [site_slots, project_slots] = [SITE_WORKERS_MAX, PROJECT_WORKERS_MAX].map(Semaphore::new);
        ReportQueue { site_slots, project_slots, tenants: Mutex::default() }
    }

    /// Returns the output of the worker, or kills it at the `time_limit`, which includes the time in the queue.
    pub(crate) async fn run(
        &self,
        mut worker: Command,
        request: &ReportRequest,
        time_limit: Duration,
    ) -> Result<Vec<u8>, Problem> {
        let started = Instant::now();
        let slots = async {
            let Some(projects) = &request.projects else { return (None, self.site_slots.acquire().await) };
            let tenant = self.tenant_lock(projects).await;
            (Some(tenant.lock_owned().await), self.project_slots.acquire().await)
        };
        let _slots = timeout(QUEUE_TIMEOUT, slots).await.map_err(|_| {
            Problem::new(Code::Busy, "the data warehouse is running other reports").action("try again in a moment")
        })?;
        let output = async {
            let stdin = program::stdin_from_bytes(&serde_json::to_vec(request)?)?;
            program::run_async(&mut worker, stdin, time_limit.saturating_sub(started.elapsed())).await
        };
        let output: io::Result<std::process::Output> = output.await;
        let cause = match output {
            Ok(output) if output.status.success() => return Ok(output.stdout),
            Ok(output) => format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                return Err(limit_exceeded_problem("takes too long"));
            }
            Err(error) => error.to_string(),
        };
        tracing::warn!("cannot create a report: {cause}");
        let problem = Problem::new(Code::Internal, "the data warehouse cannot read its database");
        Err(problem.action("see `journalctl -u dwhd` on the hosts"))
    }

    async fn tenant_lock(&self, projects: &[ProjectId]) -> Arc<Mutex<()>> {
        let mut tenants = self.tenants.lock().await;
        tenants.retain(|_, lock| Arc::strong_count(lock) > 1);
        tenants.entry(projects.to_vec()).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use hostd_api::report::ReportKind;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The worker runs for `seconds`.
    async fn run(
        queue: &ReportQueue,
        project: Option<u64>,
        seconds: &str,
        limit: Duration,
    ) -> Result<Vec<u8>, Problem> {
        let (mut worker, projects) = (Command::new("sleep"), project.map(|id| vec![ProjectId(id)]));
        worker.arg(seconds);
        let request = ReportRequest { kind: ReportKind::Uptime, from_ms: 0, to_ms: 1, count: 1, projects };
        queue.run(worker, &request, limit).await
    }

    #[tokio::test]
    async fn the_slow_reports_of_one_tenant_block_neither_another_tenant_nor_the_site() {
        let queue = ReportQueue::new();
        let slow = join_all((0..=PROJECT_WORKERS_MAX).map(|_| run(&queue, Some(1), "600", HOUR)));
        let others = join_all([Some(2), None].map(|project| run(&queue, project, "0", HOUR)));
        tokio::select! {
            biased;
            results = slow => panic!("{results:?}"),
            results = others => assert!(results.iter().all(Result::is_ok), "{results:?}"),
        }
    }

    #[tokio::test]
    async fn a_report_that_times_out_releases_its_slot() {
        let queue = ReportQueue::new();
        let problem = run(&queue, Some(1), "600", Duration::ZERO).await.unwrap_err();
        assert_eq!(problem.detail, "the report takes too long");
        run(&queue, Some(1), "0", HOUR).await.unwrap();
    }
}
