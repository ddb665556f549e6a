//! A host reports its failing background tasks to all other hosts, so that each has the alarm.
//!
//! The report bypasses the log, because a task often fails for the very reason that it cannot write to the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::rows::Message;
use hostd_api::status::task_alarm_prefix;
use statemachine::{HostId, State, codec};
use tokio::time::Instant;

use crate::background::{Pass, PassResult, Task};
use crate::broadcast::{REPORT_INTERVAL, broadcast};
use crate::member::Member;
use crate::peer::kind;

/// Bounds the size of a report. The metrics have all tasks.
const TASKS_MAX: usize = 10;

pub fn task(member: Arc<Member>) -> Task {
    Task::new("task-report", REPORT_INTERVAL, (member, false), |(member, had_errors)| {
        report(member, had_errors).boxed()
    })
    .real_time()
}

async fn report(member: &Member, had_errors: &mut bool) -> PassResult {
    let errors = own_errors(member);
    // One empty report clears the alarms before they expire.
    if !std::mem::replace(had_errors, !errors.is_empty()) && errors.is_empty() {
        return Ok(Pass::Done);
    }
    let is_reporting = |host| member.reported_task_errors.get(host, Instant::now()).is_some_and(|it| !it.is_empty());
    let sent = broadcast(member, kind::FAILING_TASKS, Bytes::from(codec::encode(&errors)), is_reporting).await;
    // As a failure, an undelivered report would itself be reported, and so outlast its cause.
    Ok(sent.unwrap_or(Pass::Skipped))
}

/// By task name.
fn own_errors(member: &Member) -> BTreeMap<String, String> {
    let statuses = member.tasks().statuses().into_iter();
    statuses.filter_map(|status| Some((status.name, status.persistent_error?))).take(TASKS_MAX).collect()
}

pub struct TaskReportHandler(pub Weak<Member>);

impl PeerHandler for TaskReportHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let result = match (self.0.upgrade(), codec::decode::<BTreeMap<String, String>>(&body)) {
            (Some(member), Ok(errors)) => {
                member.reported_task_errors.record(from, errors, Instant::now());
                Ok(Bytes::new())
            }
            (None, _) => Err(RequestRejection::new("this host is stopping")),
            (_, Err(error)) => Err(RequestRejection::new(error.to_string())),
        };
        futures::future::ready(result).boxed()
    }
}

/// One alarm for each failing task of each host.
pub fn alarms(member: &Member, state: &State) -> Vec<Message> {
    let mut alarms = Vec::new();
    for (id, host) in state.hosts.iter() {
        let errors = match *id == member.own() {
            true => own_errors(member),
            false => member.reported_task_errors.get(*id, Instant::now()).unwrap_or_default(),
        };
        for (task, why) in errors {
            let (name, prefix) = (&host.name, task_alarm_prefix(&host.name));
            let text = format!("{prefix}{task} keeps failing: {why}; see `quorate host log {name}`");
            let params = [("host", name.clone()), ("task", task), ("why", why)];
            alarms.push(Message::new("background-task-fails", params, text));
        }
    }
    alarms
}
