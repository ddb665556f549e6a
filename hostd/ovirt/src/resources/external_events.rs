//! The events that clients write to the log.

use hostd_api::event::EventView;
use serde_json::{Value, json};
use statemachine::{ClusterId, DataCenterId};

use super::{ZERO_ID, events};
use crate::Result;
use crate::call::{Call, annotation_key};
use crate::wire::{Tree, reference};

pub(super) const KIND: &str = "ExternalEventRecorded";
/// Of the events that this API writes itself.
const INTERNAL_ORIGIN: &str = "oVirt API";
const UPGRADE_CHECKED: (&str, u16) = ("Check for available updates on host", 885);
const VM_IMPORTED: (&str, u16) = ("An OVA was imported as VM", 1152);
/// With oVirt's code.
const SEVERITY_CODES: [(&str, u16); 4] = [("normal", 9801), ("warning", 9802), ("error", 9803), ("alert", 9804)];
const EXTERNAL_STATUSES: [&str; 5] = ["ok", "info", "warning", "error", "failure"];
/// The element, its collection, and the field of `/v1`.
const SUBJECT_TYPES: [(&str, &str, &str); 6] = [
    ("vm", "vms", "vm"),
    ("host", "hosts", "host"),
    ("cluster", "clusters", "cluster"),
    ("data_center", "datacenters", "data_center"),
    ("storage_domain", "storagedomains", "domain"),
    ("template", "templates", "template"),
];

/// What an external event has besides its VM, its host and its time.
pub(super) fn render(call: &Call, EventView { data, .. }: &EventView) -> Value {
    let is_internal_event = |(message_prefix, _): &(&str, u16)| {
        data["origin"] == INTERNAL_ORIGIN && data.text("message").starts_with(message_prefix)
    };
    let code = match [UPGRADE_CHECKED, VM_IMPORTED].into_iter().find(is_internal_event) {
        Some((_, code)) => Some(code),
        None => SEVERITY_CODES.iter().find(|(name, _)| data["severity"] == *name).map(|(_, code)| *code),
    };
    json!({
        "code": code,
        "severity": data["severity"], "origin": data["origin"], "custom_id": data["custom_id"],
        "description": data["message"],
        "cluster": data["cluster"].as_u64().map(|id| call.cluster_reference(ClusterId(id))),
        "data_center": data["data_center"].as_u64().map(|id| call.data_center_reference(DataCenterId(id))),
        "storage_domain": data["domain"].as_str().map(|id| reference("storagedomains", id)),
        "template": data["template"].as_str().map(|id| reference("templates", id)),
    })
}

pub(super) async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    let origin = input.required("origin")?;
    if ["oVirt", INTERNAL_ORIGIN].iter().any(|it| origin.eq_ignore_ascii_case(it)) {
        return Err(input.invalid("origin", "cannot be oVirt, which marks the site's own events; name your program"));
    }
    let severity = input.choice("severity", &SEVERITY_CODES.map(|(name, _)| (name, name)))?;
    let mut body = json!({
        "origin": origin, "severity": severity.ok_or_else(|| input.missing("severity"))?,
        "custom_id": input.number::<i32>("custom_id")?.ok_or_else(|| input.missing("custom_id"))?,
        // An event is one line in a terminal, a mail subject and syslog.
        "message": input.required("description")?.replace(['\r', '\n', '\t'], " "),
    });
    let mut statuses = json!({});
    for (element, collection, field) in SUBJECT_TYPES {
        let status = match element {
            "host" | "storage_domain" => {
                input.choice(&format!("{element}/external_status"), &EXTERNAL_STATUSES.map(|it| (it, it)))?
            }
            _ => None,
        };
        match call.optional_reference(element, collection).await? {
            // Blank is no template in Quorate.
            Some(object) if object.id() == ZERO_ID => {}
            Some(object) => {
                body[field] = if element == "template" { object.id() } else { object.key() }.into();
                statuses[annotation_key(object.id(), "external_status")] = json!(status);
            }
            None if status.is_some() => return Err(input.invalid(element, "needs an id or a name")),
            None => {}
        }
    }
    let written = call.write("POST", "external-events", body).await?;
    call.annotate_site(statuses).await.map(|()| events::first_index(written.seq).to_string())
}

/// Logs that a request has less effect than in oVirt.
pub(super) async fn record_warning(call: &Call, message: String) -> Result {
    call.post("external-events", json!({"origin": INTERNAL_ORIGIN, "severity": "warning", "message": message})).await
}

/// Ansible waits for this event after an import.
pub(super) async fn record_vm_import(call: &Call, vm: &str, name: &str) -> Result {
    let message = format!("{} {name}.", VM_IMPORTED.0);
    call.post("external-events", json!({"origin": INTERNAL_ORIGIN, "message": message, "vm": vm})).await
}

/// Clients wait for this event after the action `upgradecheck`.
pub(super) async fn record_upgrade_check(call: &Call, host: &Value) -> Result {
    let message = format!("{} {} was completed.", UPGRADE_CHECKED.0, host.text("name"));
    call.post("external-events", json!({"origin": INTERNAL_ORIGIN, "message": message, "host": host.key()})).await
}
