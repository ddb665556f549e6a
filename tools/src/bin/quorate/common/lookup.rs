//! Looks up what only tables show, such as host names and times in place of IDs and seqs.
//!
//! A lookup never fails its command: the user may lack the permission, or the log may be trimmed.

use std::collections::BTreeMap;
use std::time::Duration;

use hostd_api::event::EventsQuery;
use hostd_api::host_device::BookedDeviceView;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use hostd_api::vm::VmView;
use hostd_api::vm_details::HotplugLimit;
use hostd_client::client::events::StreamItem;
use jiff::Timestamp;
use statemachine::{HostId, Seq};

use crate::args::Format;
use crate::commands::Context;

/// The client retries transient errors for much longer, which would delay `quorate status` during an outage.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `lookup` for table output only.
pub(crate) async fn for_table<T>(context: &Context, lookup: impl Future<Output = Option<T>>) -> Option<T> {
    if context.format != Format::Table {
        return None;
    }
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok().flatten()
}

pub(crate) async fn host_names(context: &Context) -> BTreeMap<HostId, String> {
    hosts(context).await.into_iter().map(|host| (host.id, host.name)).collect()
}

pub(crate) async fn hosts(context: &Context) -> Vec<hostd_api::host::HostView> {
    let hosts = for_table(context, async { context.client.call(routes::hosts_list()).await.ok() }).await;
    hosts.map(|hosts| hosts.items).unwrap_or_default()
}

/// What only a running or suspended guest has.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct GuestResources {
    /// By device ID.
    #[serde(rename = "booked_devices")]
    pub assigned_devices: BTreeMap<String, BookedDeviceView>,
    pub hotplug_limit: Option<HotplugLimit>,
}

pub(crate) async fn guest_resources(context: &Context, vm: &Item<VmView>) -> GuestResources {
    if vm.item.host_name.is_none() && vm.item.suspension.is_none() {
        return GuestResources::default();
    }
    let (id, query) = (vm.item.id.to_string(), ReadQuery { min_seq: Some(vm.applied_seq), ..ReadQuery::default() });
    let read = async {
        context.client.call(routes::vms_show(&id).query(&query).decode_as::<Item<GuestResources>>()).await.ok()
    };
    for_table(context, read).await.map(|response| response.item).unwrap_or_default()
}

/// The device mapping of each profile of the network whose NICs are VFs.
pub(crate) async fn vf_mappings(context: &Context, network: &str) -> BTreeMap<String, String> {
    let read = async { context.client.call(routes::device_mappings_list()).await.ok() };
    let mappings = for_table(context, read).await.map(|list| list.items).unwrap_or_default();
    let mut by_profile = BTreeMap::new();
    for mapping in mappings {
        let profiles = mapping.profiles.iter().filter_map(|it| it.strip_prefix(network)?.strip_prefix('/'));
        by_profile.extend(profiles.map(|profile| (profile.to_owned(), mapping.name.clone())));
    }
    by_profile
}

/// The time of the batch `seq`.
pub(crate) async fn time_of(context: &Context, seq: Seq) -> Option<Timestamp> {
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
