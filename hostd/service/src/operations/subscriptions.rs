//! Live streams of events and of rows, and the limits on their number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use hostd_api::Problem;
use hostd_api::event::{EventFilter, EventsQuery};
use hostd_api::problem::Code;
use hostd_api::read::At;
use hostd_api::rows::{LocalRowInputs, RowInputs, notice};
use hostd_node::admission::Revocation;
use prometheus::IntGauge;
use statemachine::state::Roles;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{FilteredReader, Reader};
use crate::auth::{Caller, Right};
use crate::member::Member;
use crate::metrics::Metrics;
use crate::past;
use crate::rows::SharedRowFeed;
use crate::rows::stream::{self, RowStream};
use crate::stream::outlet::{self, StreamTimeouts};
use crate::stream::project_filter::ProjectFilter;
use crate::stream::pump::EventPump;
use crate::stream::{reader, start};

/// Frames queued for one subscriber. The first ones are large; a slow subscriber later gets one combined difference.
const MAX_QUEUED_FRAMES: usize = 4;

/// The event log as frames. The stream ends when `cancel` is canceled or the caller loses read access.
/// With `describe`, each event has its sentence.
pub async fn events(
    Reader { host, caller, project: selected }: Reader,
    with_descriptions: bool,
    query: &EventsQuery,
    filter: EventFilter,
    last_event_id: Option<&str>,
    cancel: CancellationToken,
) -> Result<mpsc::Receiver<Bytes>, Problem> {
    let (member, source) = (host.member.clone(), host.events.clone());
    let follow = query.follow.unwrap_or(true);
    let start_position = start::resolve(query, last_event_id, member.site(), &source).await?;

    let slot = SubscriberSlot::acquire(&member.metrics, &member.metrics.events_subscribers)?;
    let roles = caller.scoped_roles(&member.current_fold().state);
    let user_slot = roles.is_some().then(|| acquire_user_slot(member.caller_name(caller))).transpose()?;
    let projects = match &roles {
        Some(roles) => {
            Some(roles.memberships().map(|(id, _)| id).filter(|id| selected.is_none_or(|it| it == *id)).collect())
        }
        None => selected.map(|project| vec![project]),
    };
    let projects = projects.map(|projects| ProjectFilter { projects, fold: member.node().watch_fold() });
    let check_access = {
        let (member, has_scoped_roles) = (member.clone(), roles.is_some());
        let has_same_roles = roles_unchanged_check(member.clone(), caller, roles);
        move || if has_scoped_roles { has_same_roles() } else { member.recheck_access(caller, Right::Read) }
    };
    let (sender, receiver) = outlet::channel();
    let snapshot = start_position.with_state.then(|| member.current_fold());
    let after = match &snapshot {
        Some(fold) => source.cursor_after(fold.head.seq),
        None => start_position.after,
    };
    let names = if with_descriptions { Some(source.names.read(&member).await) } else { None };
    let pump = EventPump {
        reader: reader::Reader::new(after, filter).with_project_filter(projects).with_names(names),
        source,
        snapshot,
        follow,
        timeouts: StreamTimeouts::default(),
        cancel,
        metrics: member.metrics.clone(),
        check_access: Box::new(check_access),
    };
    tokio::spawn(async move {
        pump.run(sender).await;
        drop((slot, user_slot));
    });
    Ok(receiver)
}

/// The rows that the caller may see, followed by their changes; with `at`, only the rows of that moment.
/// The last frame is sent as soon as the request is revoked.
pub async fn rows(
    FilteredReader { host, caller, .. }: FilteredReader,
    point_in_time: Option<At>,
    revocation: Revocation,
) -> Result<BoxStream<'static, Bytes>, Problem> {
    let member = host.member.clone();
    let roles = caller.scoped_roles(&member.current_fold().state);
    if let Some(point_in_time) = point_in_time {
        let fold = past::fold_at(member.node(), point_in_time).await?;
        let local_inputs =
            LocalRowInputs { host_notices: notice::host_notices(&fold.state), ..LocalRowInputs::default() };
        let row_inputs = RowInputs { fold, local: Arc::new(local_inputs) };
        let frames = stream::snapshot_frames(&row_inputs, &member.configured_name_and_address().0, roles);
        return Ok(futures::stream::iter(frames).boxed());
    }
    let user_slot = roles.is_some().then(|| acquire_user_slot(member.caller_name(caller))).transpose()?;
    let slot = SubscriberSlot::acquire(&member.metrics, &member.metrics.rows_subscribers)?;
    let (sender, receiver) = outlet::channel_with_capacity(MAX_QUEUED_FRAMES);
    let clock = member.clone();
    let stream = RowStream {
        latest: SharedRowFeed::subscribe(&host).await,
        host_name: member.configured_name_and_address().0.clone(),
        timeouts: StreamTimeouts::default(),
        cancel: revocation.or_shutdown(member.cancel_token()),
        metrics: member.metrics.clone(),
        now_ms: Box::new(move || clock.now_ms()),
        check_access: Box::new(roles_unchanged_check(member, caller, roles.clone())),
        roles,
    };
    tokio::spawn(async move {
        stream.run(sender).await;
        drop((slot, user_slot));
    });
    Ok(ReceiverStream::new(receiver).boxed())
}

/// Ends the stream when the roles of a user change, because other rows are then visible. The client reconnects.
fn roles_unchanged_check(
    member: Arc<Member>,
    caller: Caller,
    roles: Option<Roles>,
) -> impl Fn() -> Result<(), Problem> {
    move || {
        let state = &member.current_fold().state;
        match caller.revalidate(state, member.now_ms())? == caller && caller.scoped_roles(state) == roles {
            true => Ok(()),
            false => Err(Problem::new(Code::RolesChanged, "your roles have changed").action("connect again")),
        }
    }
}

/// Streams that one host serves at a time.
const SUBSCRIBERS_MAX: i64 = 1500;

/// One of the [`SUBSCRIBERS_MAX`] streams, released on drop.
struct SubscriberSlot(IntGauge);

impl SubscriberSlot {
    /// `kind`: the gauge that counts it.
    fn acquire(metrics: &Metrics, subscriber_gauge: &IntGauge) -> Result<SubscriberSlot, Problem> {
        if metrics.events_subscribers.get() + metrics.rows_subscribers.get() >= SUBSCRIBERS_MAX {
            let problem = Problem::new(Code::Busy, format!("{SUBSCRIBERS_MAX} streams are open on this host"));
            return Err(problem.action("read from another host"));
        }
        subscriber_gauge.inc();
        Ok(SubscriberSlot(subscriber_gauge.clone()))
    }
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Streams of one user without a role on the site: enough for many tabs, while leaving slots for administrators.
const MAX_STREAMS_PER_USER: usize = 32;

/// One of a user's streams, released on drop.
fn acquire_user_slot(user: String) -> Result<Arc<()>, Problem> {
    static SHARES: Mutex<BTreeMap<String, Arc<()>>> = Mutex::new(BTreeMap::new());
    let mut slots = SHARES.lock().unwrap_or_else(PoisonError::into_inner);
    slots.retain(|_, slot| Arc::strong_count(slot) > 1);
    let slot = slots.entry(user).or_default();
    match Arc::strong_count(slot) <= MAX_STREAMS_PER_USER {
        true => Ok(slot.clone()),
        false => Err(Problem::new(Code::Busy, format!("you have {MAX_STREAMS_PER_USER} pages open on this host"))
            .action("close some")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_takes_no_more_than_a_share_of_the_streams() {
        let take = |user: &str| acquire_user_slot(user.to_owned());
        let mut open: Vec<_> = (0..100).filter_map(|_| take("ann").ok()).collect();
        assert_eq!((open.len(), take("bob").is_ok()), (MAX_STREAMS_PER_USER, true));
        open.pop();
        assert!(take("ann").is_ok());
    }
}
