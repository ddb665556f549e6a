//! Storage jobs, and those of clients. Every other operation has ended when its request returns, or shows in the
//! status of its object.

use std::collections::BTreeMap;

use hostd_api::storage::{JobStatus, JobView};
use serde_json::{Value, json};

use super::{events, external_jobs};
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::{Choice, Text};
use crate::site::uuid_from_name;
use crate::wire::time;

pub(super) fn collections() -> Vec<Collection> {
    external_jobs::with_external_job_handlers(Collection::new("jobs", "job", list).with_search_fields(&[
        ("correlation_id", Text("_correlation_id")),
        ("status", Choice("status", "started finished failed aborted unknown")),
    ]))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let jobs = call.read_list::<JobView>("jobs").await?;
    let oldest_seq = jobs.iter().map(|job| job.id.0).min();
    let job_creation_events = match oldest_seq.filter(|_| !call.query.search.values_of("correlation_id").is_empty()) {
        Some(seq) => events::read_events_after(&call, "JobOrdered", seq - 1).await?,
        None => Vec::new(),
    };
    let correlation_ids: BTreeMap<_, _> =
        job_creation_events.iter().map(|it| (it.seq.0, events::correlation_id(it))).collect();
    let render = |job: &JobView| {
        let status = match job.status {
            JobStatus::Waiting | JobStatus::Running => "started",
            JobStatus::Done => "finished",
            JobStatus::Failed => "failed",
        };
        json!({
            "id": uuid_from_name(format!("job/{}", job.id)), "status": status, "start_time": time(job.ordered),
            "description": format!("Job {}: {} {}", job.id, job.kind.name(), job.subject),
            "auto_cleared": true, "external": false, "_correlation_id": correlation_ids.get(&job.id.0),
        })
    };
    Ok(jobs.iter().map(render).chain(external_jobs::list_items(&call, "").await?).collect())
}
