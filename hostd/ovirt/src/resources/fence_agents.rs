//! The fence agents of a host, and its power actions.

use hostd_api::host::{FenceDeviceTestResult, HostView};
use serde_json::{Value, json};

use super::{dns_label, hosts};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{decode, percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

pub(super) fn collections() -> Vec<Collection> {
    let agents = Collection::new("hosts/*/fenceagents", "agent", list)
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(&call)).await });
    vec![agents]
}

fn devices_path(call: &Call) -> String {
    hosts::path(&call.parent) + "/fence-devices"
}

fn path(call: &Call) -> String {
    format!("{}/{}", devices_path(call), percent_encoded(call.item.key()))
}

fn agent_id(call: &Call, name: &str) -> String {
    uuid_from_name(format!("{}/fence/{name}", call.parent.id()))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let host: HostView = call.read_item(&hosts::path(&call.parent)).await?;
    let agents = host.fence_devices.into_iter().map(|mut it| {
        let [address, user, port] = ["ip", "username", "ipport"].map(|name| it.options.remove(name));
        let options: Vec<_> = it.options.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        json!({
            "id": agent_id(&call, &it.name), "_key": it.name, "type": it.agent.trim_start_matches("fence_"),
            "address": address, "username": user, "port": port.and_then(|port| port.parse::<u16>().ok()),
            "order": it.order, "options": {"option": options}, "_secrets": it.secrets,
            "host": reference("hosts", call.parent.id()),
        })
    });
    Ok(agents.collect())
}

/// The definition for `/v1`, without its name. What an update omits is as in `call.item`.
fn read_definition(call: &Call) -> Result<Value> {
    let (input, current) = (&call.input, &call.item);
    let input_or_current = |name| Ok::<_, Fault>(input.trimmed_text(name)?.or(current[name].scalar()));
    let kind = input_or_current("type")?.ok_or_else(|| input.missing("type"))?;
    let mut options = json!({"ip": input_or_current("address")?, "username": input_or_current("username")?, "ipport": input_or_current("port")?});
    if options["ip"].is_null() && current.is_null() {
        return Err(input.missing("address"));
    }
    for option in current.at("options/option").elements().iter().filter(|_| !input.has("options")) {
        options[option.text("name")] = option["value"].clone();
    }
    for option in input.element_paths("options/option").iter().map(|path| input.part(path)) {
        options[option.required("name")?] = option.text("value")?.unwrap_or_default().into();
    }
    input.part("options").reject_unread(&Value::Null)?;
    input.take("options");
    Ok(json!({
        "agent": format!("fence_{kind}"), "options": options, "secrets": {"password": input.text("password")?},
        "order": input.number::<u8>("order")?.map_or(current["order"].clone(), Value::from),
    }))
}

async fn add(call: Call) -> Result<String> {
    let body = read_definition(&call)?;
    let name = dns_label(&format!("{}-{}", body.text("agent").trim_start_matches("fence_"), body.text("options/ip")));
    if call.items().await?.iter().any(|agent| agent.key() == name) {
        return Err(Fault::conflict("the host has a fence agent with this type and address; remove it first"));
    }
    call.post(&devices_path(&call), body.merged(json!({"name": name}))).await?;
    Ok(agent_id(&call, &name))
}

async fn update(call: Call) -> Result {
    let (body, secrets) = (read_definition(&call)?, call.item["_secrets"].elements());
    let is_given =
        |name: &Value| ["secrets", "options"].iter().any(|it| body[it][name.as_str().unwrap_or("")].is_string());
    let Some(omitted_secret) = secrets.iter().find(|name| !is_given(name)) else {
        return call.post(&devices_path(&call), body.merged(json!({"name": call.item.key()}))).await;
    };
    let has_new_endpoint = body.text("agent").trim_start_matches("fence_") != call.item.text("type")
        || body.at("options/ip").scalar() != call.item["address"].scalar()
        || body.at("options/ipport").scalar() != call.item["port"].scalar();
    if has_new_endpoint || body.at("secrets/password").is_string() {
        let message = format!(
            "the agent's secret {omitted_secret} cannot be kept with a new type, address, port or password; send it too"
        );
        return Err(Fault::bad_request(message));
    }
    call.write("PATCH", &path(&call), json!({"options": body["options"], "order": body["order"]})).await.map(drop)
}

pub(super) async fn fence(call: Call) -> Result<Value> {
    let (types, host) =
        ([("start", "on"), ("stop", "off"), ("manual", "manual"), ("status", "status")], hosts::path(&call.item));
    match call.input.choice("fence_type", &types)?.ok_or_else(|| call.input.missing("fence_type"))? {
        "status" => {
            let response = call.write_raw("POST", &format!("{host}/fence-devices/test"), json!({})).await?;
            let mut states: Vec<_> =
                decode::<Vec<FenceDeviceTestResult>>(&response)?.into_iter().map(|it| it.power).collect();
            states.dedup();
            let status = if let [Some(power_state)] = states[..] { json!(power_state) } else { json!("unknown") };
            return Ok(json!({"power_management": {"status": status}}));
        }
        "manual" => call.post(&format!("{host}/fence"), json!({"is_off": true})).await?,
        action => call.post(&format!("{host}/power"), json!({"action": action})).await?,
    }
    Ok(json!({}))
}
