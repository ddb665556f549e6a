//! Looks up the host names and times that tables show in place of IDs and seqs.
//!
//! A lookup never fails its command: the user may lack the permission, or the log may be trimmed.

use std::collections::BTreeMap;
use std::time::Duration;

use hostd_api::event::EventsQuery;
use jiff::Timestamp;
use statemachine::{HostId, Seq};
use tools::client::events::StreamItem;

use super::Context;
use crate::args::Format;

/// The client retries transient errors for much longer, which would delay `quorate status` during an outage.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `lookup` for table output only.
pub(super) async fn for_table<T>(context: &Context, lookup: impl Future<Output = Option<T>>) -> Option<T> {
    if context.format != Format::Table {
        return None;
    }
    tokio::time::timeout(TIMEOUT, lookup).await.ok().flatten()
}

pub async fn host_names(context: &Context) -> BTreeMap<HostId, String> {
    let hosts = for_table(context, async { context.client.hosts().await.ok() }).await;
    hosts.into_iter().flat_map(|hosts| hosts.items).map(|host| (host.id, host.name)).collect()
}

/// The time of the batch `seq`.
pub async fn time_of(context: &Context, seq: Seq) -> Option<Timestamp> {
    let after_seq = Some(Seq(seq.0.saturating_sub(1)));
    let query = EventsQuery { after_seq, follow: Some(false), ..EventsQuery::default() };
    for_table(context, async {
        let mut stream = context.client.events(query).await.ok()?;
        loop {
            if let StreamItem::Event(event) = stream.next().await.ok()?? {
                // If the batch was trimmed, the stream starts at a later one.
                return (event.seq == seq).then_some(event.at);
            }
        }
    })
    .await
}
