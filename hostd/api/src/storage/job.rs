//! `/v1/jobs`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::reasons;
use statemachine::storage::{Job, JobId, JobKind, Progress};
use statemachine::{State, VmId, view};
use utoipa::ToSchema;

use super::host_name;
use crate::time;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobStatus {
    Waiting,
    Running,
    Done,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    pub id: JobId,
    pub kind: JobKind,
    pub subject: String,
    #[schema(required = true)]
    pub vm: Option<VmId>,
    #[schema(value_type = String, format = DateTime)]
    pub ordered: Timestamp,
    pub status: JobStatus,
    #[schema(required = true)]
    pub host: Option<String>,
    /// Progress of the current step.
    pub progress: Progress,
    /// What the job is waiting for, or why it failed.
    #[schema(required = true)]
    pub detail: Option<String>,
}

impl JobView {
    /// The `detail` of an overwrite between its first copy and its commit.
    pub const ACCEPTS_WRITES: &str = "accepting writes; canceling the job leaves the disk unchanged";
    /// The `detail` of an overwrite in place.
    pub const WRITES_IN_PLACE: &str = "accepting writes in place; canceling the job keeps them";

    pub fn of(state: &State, id: JobId) -> Option<JobView> {
        if let Some(job) = state.jobs.get(&id) {
            return Some(JobView::in_progress(state, id, job));
        }
        let job = state.ended_jobs.get(&id)?.clone();
        let status = if job.failure.is_some() { JobStatus::Failed } else { JobStatus::Done };
        let (ordered, progress) = (time::of_ms(job.created_ms), Progress::default());
        Some(JobView {
            id,
            kind: job.kind,
            subject: job.subject,
            vm: job.vm,
            ordered,
            status,
            host: None,
            progress,
            detail: job.failure,
        })
    }

    fn in_progress(state: &State, id: JobId, job: &Job) -> JobView {
        let running_on = job.attempt.and_then(|token| state.attempts.get(&token)).map(|attempt| attempt.host);
        let detail = match running_on.or_else(|| state.worker_host(job)) {
            _ if job.is_draining() => state.attempts.values().find(|it| it.job == id).map(|it| {
                let host = host_name(state, it.host);
                format!("canceled, but host {host} may still write to the disk; if it has failed, restart or remove it")
            }),
            _ if state.disk_written_in_place(job).is_some() => Some(JobView::WRITES_IN_PLACE.to_owned()),
            _ if job.waits_for_client() && job.kind == JobKind::Overwrite => Some(JobView::ACCEPTS_WRITES.to_owned()),
            _ if job.waits_for_client() && running_on.is_none() => Some(reasons::upload_incomplete(&job.subject)),
            None => Some("no host is the SPM; see `quorate host list`".to_owned()),
            Some(host) if !view::is_up(state, host) => Some(format!(
                "host {0} is unreachable and may still be running the job; see `quorate host show {0}`",
                host_name(state, host)
            )),
            Some(_) => job.last_error.clone(),
        };
        JobView {
            id,
            kind: job.kind,
            subject: job.subject.clone(),
            vm: job.vm,
            ordered: time::of_ms(job.created_ms),
            status: if running_on.is_some() { JobStatus::Running } else { JobStatus::Waiting },
            host: running_on.map(|host| host_name(state, host)),
            progress: job.progress,
            detail,
        }
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.status, JobStatus::Done | JobStatus::Failed)
    }

    /// All jobs, finished ones first.
    pub fn all(state: &State) -> impl Iterator<Item = JobView> {
        let ids = state.ended_jobs.iter().map(|(id, _)| *id).chain(state.jobs.iter().map(|(id, _)| *id));
        ids.filter_map(|id| JobView::of(state, id))
    }
}
