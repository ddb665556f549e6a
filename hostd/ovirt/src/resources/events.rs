//! Events, with the codes of oVirt's audit log. Events without a counterpart are not shown.

use hostd_api::Problem;
use hostd_api::event::{EventView, SSE_CLOSED, SSE_EVENT};
use hostd_api::read::List;
use serde_json::{Value, json};
use statemachine::{HostId, Seq};

use super::{external_events, users};
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::{Number, OrderedChoice, Text, Time};
use crate::site::{decode, if_visible};
use crate::wire::{Tree, reference, time};
use crate::{Fault, Result, Site};

const FIRST_WINDOW_BATCHES: u64 = 256;
const WINDOW_GROWTH_FACTOR: u64 = 8;

/// An index is `seq * PER_BATCH + position`, so that it works as a cursor.
const INDEXES_PER_BATCH: u64 = 65_536;
const DEFAULT_PAGE_SIZE: usize = 1000;
/// How many batches before the newest one a request reads at most.
const HISTORY_BATCHES_MAX: u64 = 1 << 17;

/// Kind, a condition on the event's data as `member=value`, code, severity, text. The first match applies. An external
/// event has its own code, severity and text.
const EVENT_MAPPINGS: &[(&str, &str, u16, &str, &str)] = &[
    ("VmDefined", "", 34, "normal", "VM {vm} was created."),
    ("VmSpecChanged", "", 35, "normal", "The configuration of VM {vm} was updated."),
    ("VmMetadataChanged", "", 35, "normal", "The configuration of VM {vm} was updated."),
    ("VmDeleted", "", 113, "normal", "VM {vm} was removed."),
    ("VmPermitGranted", "", 153, "normal", "VM {vm} is starting on host {host}."),
    ("VmObservedStatus", "status=up", 32, "normal", "VM {vm} is up on host {host}."),
    ("VmDesiredChanged", "desired/Stopped=shutdown", 73, "normal", "A shutdown of VM {vm} was requested."),
    ("VmDesiredChanged", "desired/Stopped=power_off", 33, "normal", "A power-off of VM {vm} was requested."),
    ("VmShutdownTimedOut", "", 147, "warning", "The shutdown of VM {vm} has failed."),
    ("VmObservedExit", "reason=powered_off", 61, "normal", "VM {vm} is down."),
    ("VmObservedExit", "reason=guest_powered_off", 61, "normal", "VM {vm} is down."),
    ("VmObservedExit", "", 119, "error", "VM {vm} is down with an error."),
    ("MigrationStarted", "", 62, "normal", "The migration of VM {vm} to host {host} has started."),
    ("MigrationCommitted", "", 63, "normal", "VM {vm} has migrated to host {host}."),
    ("MigrationAborted", "reason=cancelled", 161, "normal", "The migration of VM {vm} was canceled."),
    ("MigrationAborted", "", 65, "error", "The migration of VM {vm} has failed."),
    ("SuspensionStarted", "", 501, "normal", "VM {vm} is being suspended."),
    ("SuspensionCompleted", "", 503, "normal", "VM {vm} is suspended."),
    ("VmObservedDiskFault", "fault/no_space=true", 138, "error", "VM {vm} is paused because its storage is full."),
    ("VmObservedDiskFault", "fault/no_space=false", 145, "error", "VM {vm} is paused because of an I/O error."),
    ("VmObservedDiskFault", "", 196, "normal", "The disk error of VM {vm} has cleared."),
    ("HostJoined", "", 42, "normal", "Host {host} was added."),
    ("HostRemoved", "", 44, "normal", "Host {host} was removed."),
    ("HostSuspected", "", 9008, "warning", "Host {host} is not responding."),
    ("HostUnreachable", "", 12, "error", "Host {host} is unreachable."),
    ("HostRecovered", "", 13, "normal", "Host {host} responds again."),
    ("HostMaintenanceRequested", "", 600, "normal", "Host {host} was switched to maintenance."),
    ("HostActivated", "", 16, "normal", "Host {host} was activated."),
    ("HostUpgradeBegan", "", 840, "normal", "The upgrade of host {host} has started."),
    ("HostUpgradeEnded", "failure=", 842, "normal", "The upgrade of host {host} has completed."),
    ("HostUpgradeEnded", "", 841, "error", "The upgrade of host {host} has failed."),
    ("SpmGranted", "", 204, "normal", "Host {host} is the SPM."),
    ("SignedIn", "", 30, "normal", "A user has signed in."),
    (external_events::KIND, "", 0, "", ""),
];

pub(super) fn collections() -> Vec<Collection> {
    let events =
        Collection::new("events", "event", list).on_get(get).on_add(external_events::add).with_search_fields(&[
            ("type", Number("code")),
            ("severity", OrderedChoice("severity", "normal warning error alert")),
            ("time", Time("time")),
            ("message", Text("description")),
            ("vm", Text("vm/name")),
            ("vm.id", Text("vm/id")),
            ("host", Text("host/name")),
            ("host.id", Text("host/id")),
            ("correlation_id", Text("correlation_id")),
            ("origin", Text("origin")),
            ("custom_event_id", Number("custom_id")),
            ("event_vm", Text("vm/name")),
            ("event_host", Text("host/name")),
            ("usrname", Text("_user_names")),
        ]);
    vec![events]
}

/// The events of these comma-separated kinds after the batch `after`, oldest first.
pub(super) async fn read_events_after(site: &Site, kinds: &str, after: u64) -> Result<Vec<EventView>> {
    let stream = site.send("GET", &format!("events?follow=false&after_seq={after}&kind={kinds}"), None).await?;
    let (mut events, mut frame) = (Vec::new(), "");
    let stream = String::from_utf8_lossy(&stream);
    for line in stream.lines() {
        match (line.split_once(": "), frame) {
            (Some(("event", name)), _) => frame = name,
            (Some(("data", data)), SSE_EVENT) => {
                let mut event: EventView = decode(data.as_bytes())?;
                // A definition is most of an event's size.
                event.data.as_object_mut().and_then(|data| data.remove("spec"));
                events.push(event);
            }
            (Some(("data", data)), SSE_CLOSED) => {
                return Err(Fault::new(503, decode::<Problem>(data.as_bytes())?.detail));
            }
            _ => {}
        }
    }
    Ok(events)
}

/// hostd makes the `Correlation-Id` of a request part of its idempotency keys.
pub(super) fn correlation_id(event: &EventView) -> Option<&str> {
    Some(event.request.as_ref()?.strip_prefix("ovirt:")?.split_once(':')?.1)
}

fn index(event: &EventView) -> u64 {
    first_index(event.seq) + u64::from(event.position)
}

pub(super) fn first_index(seq: Seq) -> u64 {
    seq.0 * INDEXES_PER_BATCH
}

async fn newest_seq(site: &Site) -> Result<u64> {
    Ok(site.read::<List<Value>>("spm").await?.applied_seq.0)
}

async fn mapped_events_after(site: &Site, seq: u64) -> Result<Vec<EventView>> {
    let mut kinds: Vec<_> = EVENT_MAPPINGS.iter().map(|(kind, ..)| *kind).collect();
    kinds.dedup();
    read_events_after(site, &kinds.join(","), seq).await
}

async fn render(call: &Call, event: &EventView) -> Result<Option<Value>> {
    let data = &event.data;
    let matches_condition =
        |it: &str| it.split_once('=').is_none_or(|(path, value)| data.at(path).scalar().unwrap_or_default() == value);
    let mapping =
        EVENT_MAPPINGS.iter().find(|(kind, condition, ..)| *kind == event.kind && matches_condition(condition));
    let Some((_, _, code, severity, text)) = mapping else { return Ok(None) };
    let (mut vm, mut host) = (Value::Null, Value::Null);
    if let Some(id) = data["vm"].as_str() {
        let path = format!("vms/{id}");
        let load = async { Ok(if_visible(call.read_item::<Value>(&path).await)?.and_then(|vm| vm["name"].scalar())) };
        let name = Option::clone(&*call.cached(&path, load).await?).or(data["name"].scalar());
        vm = reference("vms", id).merged(json!({"name": name.as_deref().unwrap_or(id)}));
    }
    if let Some(number) = data["host"].as_u64().or(data["to"].as_u64()) {
        host = call.host_reference(HostId(number));
        host["name"] = call.items_by_id("hosts").await?.get(host.id()).map_or(&host["id"], |it| &it["name"]).clone();
    }
    let text = text.replace("{vm}", vm.text("name")).replace("{host}", host.text("name"));
    let (user, detail) = (event.actor.strip_prefix("user/"), data["detail"].as_str().or(data["failure"].as_str()));
    let item = json!({
        "id": index(event).to_string(), "index": index(event), "code": code, "severity": severity, "origin": "oVirt",
        "description": format!("{text} {}", detail.unwrap_or_default()).trim(), "time": time(event.at),
        "vm": vm, "host": host, "correlation_id": correlation_id(event),
        "user": user.map(|name| reference("users", users::user_id(name))), "_user_names": user.map(users::user_name_variants),
    });
    Ok(Some(if event.kind == external_events::KIND { item.merged(external_events::render(call, event)) } else { item }))
}

/// Newest first. The log can only be read forward, so the window grows until it has enough events.
async fn list(call: Call) -> Result<Vec<Value>> {
    let (query, last_seq) = (&call.query, newest_seq(&call).await?);
    let from = query.from.unwrap_or(0);
    let oldest_seq = (from / INDEXES_PER_BATCH).saturating_sub(1).max(last_seq.saturating_sub(HISTORY_BATCHES_MAX));
    let is_newest_first = matches!(query.search.sort_by, None | Some((Time("time"), true)));
    let page_size = query.max.or(query.from.is_none().then_some(DEFAULT_PAGE_SIZE)).filter(|_| is_newest_first);
    let limit = page_size.unwrap_or(usize::MAX).saturating_mul(query.search.page.unwrap_or(1));
    let (mut items, mut window, mut before) = (Vec::new(), FIRST_WINDOW_BATCHES, u64::MAX);
    while items.len() < limit && before > oldest_seq {
        let after = last_seq.saturating_sub(window).max(oldest_seq);
        for event in mapped_events_after(&call, after).await?.into_iter().rev() {
            if event.seq.0 <= before && index(&event) > from && items.len() < limit {
                let item = render(&call, &event).await?;
                items.extend(item.filter(|item| query.search.matches(item, query.is_case_sensitive)));
            }
        }
        (window, before) = (window * WINDOW_GROWTH_FACTOR, after);
    }
    Ok(items)
}

async fn get(call: Call) -> Result<Value> {
    let (id, oldest_seq) = (call.item.id(), newest_seq(&call).await?.saturating_sub(HISTORY_BATCHES_MAX));
    let missing = || Fault::not_found("event", id);
    let event_index =
        id.parse::<u64>().ok().filter(|index| index / INDEXES_PER_BATCH > oldest_seq).ok_or_else(missing)?;
    let events = mapped_events_after(&call, event_index / INDEXES_PER_BATCH - 1).await?;
    render(&call, events.iter().find(|it| index(it) == event_index).ok_or_else(missing)?).await?.ok_or_else(missing)
}
