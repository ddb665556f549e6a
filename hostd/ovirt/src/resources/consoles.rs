//! The console of a VM, and its tickets. It is always VNC, which remote-viewer opens for a SPICE console too.

use std::time::Duration;

use serde_json::{Value, json};

use crate::call::Call;
use crate::collection::Collection;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// The protocols with their ids, which are their names in hexadecimal, as in oVirt.
const PROTOCOL_IDS: [(&str, &str); 2] = [("vnc", "766e63"), ("spice", "7370696365")];
/// The annotation of a VM whose consoles a client has changed: the protocols, separated by commas, or `none`.
pub(super) const PROTOCOLS_KEY: &str = "ovirt/consoles";
const DEFAULT_EXPIRY_S: u64 = 120;
const EXPIRY_MAX_S: u64 = 7200;

pub(super) fn collections() -> Vec<Collection> {
    let file = |call: Call| async move { Ok(json!({"remote_viewer_connection_file": viewer_file(&call)?})) };
    let consoles = Collection::new("vms/*/graphicsconsoles", "graphics_console", list)
        .on_add(add)
        .on_remove(|call: Call| async move { set_protocol_enabled(&call, call.item.text("protocol"), false).await })
        .action_with_result("remoteviewerconnectionfile", file)
        .action_with_result("ticket", |call: Call| async move { issue_ticket(&call, &call.parent) });
    vec![consoles]
}

fn enabled_protocols_of(vm: &Value) -> Vec<&'static str> {
    let stored_protocols = vm["_annotations"][PROTOCOLS_KEY].as_str();
    let is_enabled = |name: &&str| {
        stored_protocols
            .map_or(*name == "vnc" || vm.text("display/type") == *name, |it| it.split(',').any(|it| it == *name))
    };
    PROTOCOL_IDS.into_iter().map(|(name, _)| name).filter(|_| vm["_has_screen"] == true).filter(is_enabled).collect()
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let enabled_protocols = enabled_protocols_of(&call.parent);
    let consoles = PROTOCOL_IDS.into_iter().filter(|(name, _)| enabled_protocols.contains(name)).map(|(name, id)| {
        // A SPICE client could not use the port.
        let display = if name == "vnc" { &call.parent["display"] } else { &Value::Null };
        json!({
            "id": id, "protocol": name, "address": display["address"], "port": display["port"],
            "vm": reference("vms", call.parent.id()),
        })
    });
    Ok(consoles.collect())
}

async fn set_protocol_enabled(call: &Call, protocol: &str, is_present: bool) -> Result {
    let other_protocols = enabled_protocols_of(&call.parent).into_iter().filter(|name| *name != protocol);
    let enabled_protocols: Vec<_> = other_protocols.chain(is_present.then_some(protocol)).collect();
    let text = if enabled_protocols.is_empty() { "none".to_owned() } else { enabled_protocols.join(",") };
    super::vm::annotate(call, call.parent.id(), json!({PROTOCOLS_KEY: text})).await
}

async fn add(call: Call) -> Result<String> {
    let protocol_and_id = call.input.choice("protocol", &PROTOCOL_IDS.map(|it| (it.0, it)))?;
    let (protocol, id) = protocol_and_id.ok_or_else(|| call.input.missing("protocol"))?;
    call.input.drop_unchanged(&json!({"id": id}));
    if call.parent["_has_screen"] != true {
        return Err(Fault::conflict("the VM boots a kernel directly, so it has no display; use its serial console"));
    }
    set_protocol_enabled(&call, protocol, true).await.map(|()| id.to_owned())
}

pub(super) fn issue_ticket(call: &Call, vm: &Value) -> Result<Value> {
    let expiry = call.input.number("ticket/expiry")?.unwrap_or(DEFAULT_EXPIRY_S);
    if !(1..=EXPIRY_MAX_S).contains(&expiry) {
        return Err(call.input.invalid("ticket/expiry", &format!("must be 1 to {EXPIRY_MAX_S} seconds")));
    }
    call.reject_unread_input()?;
    if call.environment.vnc_endpoint.is_none() {
        return Err(Fault::conflict(
            "console tickets are off on this host; set `vnc_port` under `[ovirt]` in hostd.toml",
        ));
    }
    if vm["display"]["port"].is_null() || enabled_protocols_of(vm).is_empty() {
        return Err(Fault::conflict("the VM is not running, or has no graphical console"));
    }
    let value = call.backend.console_ticket(vm.id(), Duration::from_secs(expiry))?;
    Ok(json!({"ticket": {"value": value, "expiry": expiry}}))
}

/// A `.vv` file for remote-viewer.
pub(crate) fn viewer_file(call: &Call) -> Result<String> {
    let (vm, ticket) = (&call.parent, issue_ticket(call, &call.parent)?);
    let (host, port, password) = (vm.text("display/address"), vm.at("display/port"), ticket.text("ticket/value"));
    let title = vm.text("name");
    Ok(format!(
        "[virt-viewer]\ntype=vnc\nhost={host}\nport={port}\npassword={password}\ntitle={title}\ndelete-this-file=1\n"
    ))
}
