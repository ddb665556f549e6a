//! The VNC console of a VM, and its tickets.

use std::time::Duration;

use serde_json::{Value, json};

use crate::call::Call;
use crate::collection::Collection;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// `vnc` in hexadecimal, as in oVirt.
const VNC_ID: &str = "766e63";
const DEFAULT_EXPIRY_S: u64 = 120;
const EXPIRY_MAX_S: u64 = 7200;

pub(super) fn collections() -> Vec<Collection> {
    let file = |call: Call| async move { Ok(json!({"remote_viewer_connection_file": viewer_file(&call)?})) };
    let consoles = Collection::new("vms/*/graphicsconsoles", "graphics_console", list)
        .action_with_result("remoteviewerconnectionfile", file)
        .action_with_result("ticket", |call: Call| async move { ticket(&call, &call.parent) });
    vec![consoles]
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let display = &call.parent["display"];
    let console = json!({
        "id": VNC_ID, "protocol": "vnc", "address": display["address"], "port": display["port"],
        "vm": reference("vms", call.parent.id()),
    });
    Ok((call.parent["_has_screen"] == true).then_some(console).into_iter().collect())
}

pub(super) fn ticket(call: &Call, vm: &Value) -> Result<Value> {
    let expiry = call.input.number("ticket/expiry")?.unwrap_or(DEFAULT_EXPIRY_S);
    if !(1..=EXPIRY_MAX_S).contains(&expiry) {
        return Err(call.input.invalid("ticket/expiry", &format!("must be 1 to {EXPIRY_MAX_S} seconds")));
    }
    call.finish_input()?;
    if call.environment.vnc.is_none() {
        return Err(Fault::conflict(
            "console tickets are off on this host; set `vnc_port` under `[ovirt]` in hostd.toml",
        ));
    }
    if vm["display"]["port"].is_null() {
        return Err(Fault::conflict("the VM is not running, or has no graphical console"));
    }
    let value = call.backend.console_ticket(vm.id(), Duration::from_secs(expiry))?;
    Ok(json!({"ticket": {"value": value, "expiry": expiry}}))
}

/// A `.vv` file for remote-viewer.
pub(crate) fn viewer_file(call: &Call) -> Result<String> {
    let (vm, ticket) = (&call.parent, ticket(call, &call.parent)?);
    let (host, port, password) = (vm.text("display/address"), vm.at("display/port"), ticket.text("ticket/value"));
    let title = vm.text("name");
    Ok(format!(
        "[virt-viewer]\ntype=vnc\nhost={host}\nport={port}\npassword={password}\ntitle={title}\ndelete-this-file=1\n"
    ))
}
