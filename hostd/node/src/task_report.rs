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
use crate::broadcast::{REPORT_INTERVAL, broadcast, report_recipients};
use crate::member::Member;
use crate::peer::kind;

/// Bounds the size of a report. The metrics have all tasks.
const REPORTED_TASKS_MAX: usize = 10;

pub fn task(member: Arc<Member>) -> Task {
    Task::new("task-report", REPORT_INTERVAL, (member, AlarmedHosts::default()), |(member, alarmed)| {
        report(member, alarmed).boxed()
    })
    .without_time_scale()
}

/// The recipients of the last report, if it had errors.
#[derive(Debug, Default)]
struct AlarmedHosts(Vec<HostId>);

impl AlarmedHosts {
    /// `to_alarm` is `None` without errors. One empty report then clears the alarms before they expire. It goes to no
    /// further host, because after a fault of all hosts each would otherwise connect to every other.
    fn next_recipients(&mut self, to_alarm: Option<Vec<HostId>>) -> Vec<HostId> {
        let previous = std::mem::replace(&mut self.0, to_alarm.clone().unwrap_or_default());
        to_alarm.unwrap_or(previous)
    }
}

async fn report(member: &Member, alarmed: &mut AlarmedHosts) -> PassResult {
    let errors = local_task_errors(member);
    let is_reporting = |host| member.reported_task_errors.get(host, Instant::now()).is_some_and(|it| !it.is_empty());
    let recipients = alarmed.next_recipients((!errors.is_empty()).then(|| report_recipients(member, is_reporting)));
    let broadcast_result =
        broadcast(member, &recipients, kind::FAILING_TASKS, Bytes::from(codec::encode(&errors))).await;
    // As a failure, an undelivered report would itself be reported, and so outlast its cause.
    Ok(broadcast_result.unwrap_or(Pass::Skipped))
}

/// By task name.
fn local_task_errors(member: &Member) -> BTreeMap<String, String> {
    let statuses = member.tasks().statuses().into_iter();
    statuses.filter_map(|status| Some((status.name, status.persistent_error?))).take(REPORTED_TASKS_MAX).collect()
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
        let errors = match *id == member.local_host_id() {
            true => local_task_errors(member),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_empty_report_goes_once_to_the_recipients_of_the_last_errors() {
        let (all, members) = ((1..100).map(HostId).collect::<Vec<_>>(), vec![HostId(1), HostId(2)]);
        let mut alarmed = AlarmedHosts::default();
        assert_eq!(alarmed.next_recipients(None), []);
        assert_eq!(alarmed.next_recipients(Some(all.clone())), all);
        assert_eq!(alarmed.next_recipients(Some(members.clone())), members);
        assert_eq!(alarmed.next_recipients(None), members);
        assert_eq!(alarmed.next_recipients(None), []);
    }
}
