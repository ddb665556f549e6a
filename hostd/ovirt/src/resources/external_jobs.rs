//! The jobs and steps that clients create to show their own progress. Each is an annotation of the site.

use serde_json::{Value, json};

use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::wire::{Tree, reference, time};
use crate::{Fault, Result};

/// Followed by `JOB` or `JOB/STEP`.
const KEY_PREFIX: &str = "ovirt/job/";
/// Of all keys and values. They share the site's annotations with every stored element.
const STORED_BYTES_MAX: usize = 64 << 10;
const DESCRIPTION_BYTES_MAX: usize = 1024;
const STEP_TYPES: [(&str, &str); 6] = [
    ("unknown", "unknown"),
    ("validating", "validating"),
    ("executing", "executing"),
    ("finalizing", "finalizing"),
    ("rebalancing_volume", "rebalancing_volume"),
    ("removing_bricks", "removing_bricks"),
];

pub(super) fn with_external_job_handlers(jobs: Collection) -> Vec<Collection> {
    let jobs = jobs.on_add(add_job).action("end", end).action("clear", clear);
    let steps = |call: Call| async move { list_items(&call, &format!("{}/", call.parent.id())).await };
    vec![jobs, Collection::new("jobs/*/steps", "step", steps).on_add(add_step).action("end", end)]
}

/// The records below a prefix, oldest first, with the rest of their keys.
async fn load_records(call: &Call, prefix: &str) -> Result<Vec<(String, Value)>> {
    let (annotations, prefix) = (call.site_annotations().await?, format!("{KEY_PREFIX}{prefix}"));
    let parsed = with_prefix(&annotations, &prefix)
        .filter_map(|(key, it)| Some((key.to_owned(), serde_json::from_str(it).ok()?)));
    let mut records: Vec<(String, Value)> = parsed.filter(|(_, it): &(_, Value)| it.is_object()).collect();
    records.sort_by_key(|(_, it)| (it["number"].as_u64(), it["start"].as_i64()));
    Ok(records)
}

/// The jobs, or with the prefix `JOB/` its steps.
pub(super) async fn list_items(call: &Call, prefix: &str) -> Result<Vec<Value>> {
    let format_time = |ms: &Value| jiff::Timestamp::from_millisecond(ms.as_i64()?).ok().map(time);
    let records = load_records(call, prefix).await?;
    let items = records.iter().filter(|(id, _)| !id.contains('/')).map(|(id, it)| {
        let specific_elements = match prefix.strip_suffix('/') {
            None => json!({
                "auto_cleared": it["auto_cleared"], "last_updated": format_time(&it["end"]).or(format_time(&it["start"])),
            }),
            Some(job) => json!({
                "job": reference("jobs", job), "type": it["type"], "number": it["number"],
                "parent_step": it["parent"].as_str().map(|id| reference(&format!("jobs/{job}/steps"), id)),
            }),
        };
        specific_elements.merged(json!({
            "id": id, "description": it["description"], "status": it["status"], "external": true,
            "start_time": format_time(&it["start"]), "end_time": format_time(&it["end"]), "_key": format!("{prefix}{id}"), "_record": it,
        }))
    });
    Ok(items.collect())
}

fn new_record(call: &Call) -> Result<Value> {
    let description = call.input.required("description")?;
    if description.len() > DESCRIPTION_BYTES_MAX || description.chars().any(char::is_control) {
        return Err(call
            .input
            .invalid("description", &format!("must be one line of at most {DESCRIPTION_BYTES_MAX} bytes")));
    }
    // A new job or step is always started and external.
    call.input.ignore_elements(&["status", "external"]);
    Ok(json!({"description": description, "status": "started", "start": call.environment.now.as_millisecond()}))
}

/// The records of a job and its steps.
fn records_of_job<'a>(records: &'a [(String, Value)], job: &'a str) -> impl Iterator<Item = &'a (String, Value)> {
    records.iter().filter(move |(key, _)| key.split('/').next() == Some(job))
}

/// Makes room by dropping the oldest ended jobs.
async fn insert_record(call: &Call, key: &str, record: Value) -> Result {
    let size = |key: &str, record: &Value| KEY_PREFIX.len() + key.len() + record.to_string().len();
    let stored_records = load_records(call, "").await?;
    let mut bytes = size(key, &record) + stored_records.iter().map(|(key, it)| size(key, it)).sum::<usize>();
    let mut changes = json!({format!("{KEY_PREFIX}{key}"): record.to_string()});
    let mut ended_jobs = stored_records.iter().filter(|(key, it)| !key.contains('/') && it["status"] != "started");
    while bytes > STORED_BYTES_MAX {
        let limit_error =
            || Fault::conflict(format!("the running external jobs exceed {STORED_BYTES_MAX} bytes; end some of them"));
        for (key, record) in records_of_job(&stored_records, &ended_jobs.next().ok_or_else(limit_error)?.0) {
            bytes -= size(key, record);
            changes[format!("{KEY_PREFIX}{key}")] = "".into();
        }
    }
    call.annotate_site(changes).await
}

async fn add_job(call: Call) -> Result<String> {
    let record = new_record(&call)?.merged(json!({"auto_cleared": call.input.flag("auto_cleared")?.unwrap_or(true)}));
    let id = call.input.uuid("id")?.unwrap_or_else(|| call.backend.new_id()).to_string();
    if call.items().await?.iter().any(|it| it.id() == id) {
        return Err(Fault::conflict(format!("job {id} exists; omit the id")));
    }
    insert_record(&call, &id, record).await.map(|()| id)
}

fn require_running(item: &Value) -> Result {
    match (item["external"] == true, item["status"] == "started") {
        (false, _) => Err(Fault::conflict("the job is not external; use `quorate job` for storage jobs")),
        (_, false) => Err(Fault::conflict("the job or step has ended; create a new one")),
        _ => Ok(()),
    }
}

async fn add_step(call: Call) -> Result<String> {
    require_running(&call.parent)?;
    let (steps, parent) = (call.items().await?, call.input.take("parent_step")["id"].scalar());
    if parent.as_ref().is_some_and(|id| steps.iter().all(|it| it.id() != id)) {
        return Err(call.input.invalid("parent_step", "is not a step of this job"));
    }
    let kind = call.input.choice("type", &STEP_TYPES)?.unwrap_or("unknown");
    let record = new_record(&call)?.merged(json!({"type": kind, "number": steps.len(), "parent": parent}));
    let id = call.backend.new_id().to_string();
    insert_record(&call, &format!("{}/{id}", call.parent.id()), record).await.map(|()| id)
}

/// A job ends its running steps too.
async fn end(call: Call) -> Result {
    require_running(&call.item)?;
    let status = match (call.input.is_set("force")?, call.input.flag("succeeded")?) {
        (true, _) => "aborted",
        (_, Some(false)) => "failed",
        _ => "finished",
    };
    let change = json!({"status": status, "end": call.environment.now.as_millisecond()});
    let mut running = list_items(&call, &format!("{}/", call.item.key())).await?;
    running.retain(|it| it["status"] == "started");
    running.push(Value::clone(&call.item));
    let to_ended_annotation =
        |it: &Value| (format!("{KEY_PREFIX}{}", it.key()), it["_record"].clone().merged(change.clone()).to_string());
    call.annotate_site(running.iter().map(to_ended_annotation).collect()).await
}

async fn clear(call: Call) -> Result {
    if call.item["external"] != true || call.item["status"] == "started" {
        return Err(Fault::conflict("only an external job that has ended can be cleared; end it first"));
    }
    let stored_records = load_records(&call, "").await?;
    call.annotate_site(
        records_of_job(&stored_records, call.item.id()).map(|(key, _)| (format!("{KEY_PREFIX}{key}"), "")).collect(),
    )
    .await
}
