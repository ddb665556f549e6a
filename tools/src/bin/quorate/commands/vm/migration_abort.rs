//! Finds why a migration was aborted. Only the event has the reason.

use hostd_api::event::EventsQuery;
use hostd_api::routes;
use hostd_client::client::events::StreamItem;
use serde::Deserialize;
use statemachine::Seq;
use statemachine::state::AbortReason;

use crate::commands::Context;

#[derive(Deserialize)]
struct AbortEventData {
    reason: AbortReason,
    detail: String,
}

/// The reason of the VM's first abort after `since`. `None` if there is none, or if the events cannot be read.
pub(crate) async fn reason(context: &Context, vm: &str, since: Seq) -> Option<String> {
    let query = EventsQuery {
        after_seq: Some(since),
        kind: Some("MigrationAborted".to_owned()),
        entity: Some(format!("vm/{}", context.client.call(routes::vms_show(vm).min_seq(since)).await.ok()?.item.id)),
        follow: Some(false),
        ..EventsQuery::default()
    };
    let mut stream = context.client.events(query).await.ok()?;
    let AbortEventData { reason, detail } = loop {
        if let StreamItem::Event(event) = stream.next().await.ok()?? {
            break serde_json::from_value(event.data).ok()?;
        }
    };
    let reason = match reason {
        AbortReason::Cancelled => "the migration was canceled",
        AbortReason::Failed => "the migration failed",
        AbortReason::GuestEnded => "the guest exited",
        AbortReason::TargetLost => "the target host is unreachable or has rebooted",
        AbortReason::SourceLost => "the source host no longer runs the guest",
    };
    Some(if detail.is_empty() { reason.to_owned() } else { format!("{reason}: {detail}") })
}
