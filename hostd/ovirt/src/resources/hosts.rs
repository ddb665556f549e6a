//! Hosts, their NICs and their fence agents.

use std::net::SocketAddr;

use hostd_api::host::{FenceDeviceTestResult, HostView};
use hostd_api::uuids::{self, SeqEntityKind};
use serde_json::{Value, json};
use statemachine::state::{PowerAction, PowerOutcome};
use statemachine::view::HostStatus;

use super::{MIB, data_centers};
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::{Choice, Number, Text};
use crate::site::{decode, encoded, id_of};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const STATUSES: &str = "up down initializing preparing_for_maintenance maintenance connecting non_responsive \
                        non_operational error installing install_failed reboot unassigned";

pub(super) fn collections() -> Vec<Collection> {
    let hosts = Collection::new("hosts", "host", list)
        .searched_by(&[
            ("status", Choice("status", STATUSES)),
            ("cluster", Text("_cluster")),
            ("datacenter", Text("_data_center")),
            ("address", Text("address")),
            ("active_vms", Number("summary/active")),
            // No host has these.
            ("tag", Text("_tags")),
            ("hw_id", Text("hardware_information/uuid")),
        ])
        .constants(json!({
            "external_status": "ok", "os": {"custom_kernel_cmdline": ""}, "update_available": false,
            "hosted_engine": {"configured": false, "active": false},
        }))
        .annotated(&["comment"])
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(&call.item)).await })
        .action("activate", |call: Call| async move { call.post(&(path(&call.item) + "/activate"), json!({})).await })
        .action("deactivate", deactivate)
        .action_with_result("fence", fence)
        // Every host logs in when the domain is added, whose request repeats the target.
        .action("iscsilogin", |call: Call| async move {
            call.input.accept_hints(&["iscsi"]);
            Ok(())
        })
        // Hosts report each change by themselves.
        .action("refresh", |_| async { Ok(()) })
        .action("upgrade", upgrade);
    let agents = Collection::new("hosts/*/fenceagents", "agent", agents).on_add(add_agent).on_remove(remove_agent);
    vec![hosts, agents, Collection::new("hosts/*/nics", "host_nic", nics)]
}

pub(super) fn path(host: &Value) -> String {
    format!("hosts/{}", encoded(host.key()))
}

/// Consumes a reference to a host. The operator of a VM may choose a host, but not list the hosts.
pub(super) async fn chosen(call: &Call, path: &str) -> Result<Option<String>> {
    let given = call.input.peek(path);
    match call.referenced(path, "hosts").await {
        Err(fault) if fault.status == 403 => {
            let number =
                given.id().parse().ok().and_then(|id| uuids::seq(call.environment.site, SeqEntityKind::Host, id));
            number.map(|number| number.to_string()).or(given["name"].scalar()).map(Some).ok_or(fault)
        }
        found => Ok(found?.map(|host| host.key().to_owned())),
    }
}

fn status(host: &HostView) -> &'static str {
    let order = host.power_order.as_ref();
    let is_off = order.is_some_and(|it| it.action == PowerAction::Off && it.outcome == Some(PowerOutcome::Done));
    match host.status {
        HostStatus::Maintenance | HostStatus::Connecting | HostStatus::NonResponsive if is_off => "down",
        HostStatus::Initializing => "initializing",
        HostStatus::Up => "up",
        HostStatus::PreparingForMaintenance => "preparing_for_maintenance",
        HostStatus::Maintenance => "maintenance",
        HostStatus::Connecting => "connecting",
        HostStatus::NonResponsive => "non_responsive",
        HostStatus::NonOperational => "non_operational",
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for host in call.read_list::<HostView>("hosts").await?.iter() {
        let (address, machine) = (host.address.parse::<SocketAddr>().ok(), host.machine.clone().unwrap_or_default());
        let (sockets, cores) = (machine.sockets.max(1), machine.cores.max(1));
        let threads = (host.capacity.cpu_threads / u32::from(cores)).max(1);
        let data_center = data_centers::of_cluster(&call, &host.cluster_name).await?.map(|it| it.name);
        let has_kdump = host.fence_devices.iter().any(|device| device.agent == "fence_kdump");
        all.push(call.host_reference(host.id).merged(json!({
            "name": host.name, "_key": host.name, "status": status(host), "_labels": host.labels,
            "address": address.map(|it| it.ip()), "port": address.map(|it| it.port()),
            "cluster": call.cluster_reference(host.cluster), "_cluster": host.cluster_name, "_data_center": data_center,
            "memory": machine.memory_mib.max(host.capacity.memory_mib) * MIB,
            "max_scheduling_memory": host.capacity.memory_mib.saturating_sub(host.usage.memory_mib) * MIB,
            "cpu": {"topology": {"sockets": sockets, "cores": (cores / sockets).max(1), "threads": threads}},
            "os": {"type": machine.os, "version": {"full_version": machine.kernel}},
            "version": {"full_version": host.version},
            "hardware_information": {
                "manufacturer": machine.manufacturer, "product_name": machine.product, "serial_number": machine.serial,
            },
            "power_management": {"enabled": !host.fence_devices.is_empty(), "kdump_detection": has_kdump},
            "spm": {"priority": host.spm_priority, "status": if host.spm { "spm" } else { "none" }},
            "summary": {"active": host.usage.vms, "total": host.usage.vms},
        })));
    }
    Ok(all)
}

async fn update(call: Call) -> Result {
    // Ansible repeats the parameters of the installation.
    call.input.accept_hints(&["root_password", "ssh", "override_iptables"]);
    call.input.drop_unchanged(&json!({"address": call.item["name"]}));
    let change = json!({"name": call.input.word("name")?, "spm_priority": call.input.number::<i8>("spm/priority")?});
    let cluster = call.referenced("cluster", "clusters").await?;
    if let Some(cluster) = cluster.filter(|it| it.id() != call.item["cluster"].id()) {
        call.write("PUT", &(path(&call.item) + "/cluster"), json!({"cluster": cluster.key()})).await?;
    }
    call.patch(&path(&call.item), change).await
}

async fn deactivate(call: Call) -> Result {
    call.input.accept_hints(&["reason"]);
    call.post(&(path(&call.item) + "/maintenance"), json!({})).await
}

async fn upgrade(call: Call) -> Result {
    let reboot = call.input.flag("reboot")?.unwrap_or(true);
    call.post("site/upgrade", json!({"hosts": [call.item.key()], "reboot": reboot})).await
}

async fn fence(call: Call) -> Result<Value> {
    let (types, host) =
        ([("start", "on"), ("stop", "off"), ("manual", "manual"), ("status", "status")], path(&call.item));
    match call.input.choice("fence_type", &types)?.ok_or_else(|| call.input.missing("fence_type"))? {
        "status" => {
            let tested = call.write_raw("POST", &format!("{host}/fence-devices/test"), json!({})).await?;
            let mut states: Vec<_> =
                decode::<Vec<FenceDeviceTestResult>>(&tested)?.into_iter().map(|it| it.power).collect();
            states.dedup();
            let status = if let [Some(agreed)] = states[..] { json!(agreed) } else { json!("unknown") };
            return Ok(json!({"power_management": {"status": status}}));
        }
        "manual" => call.post(&format!("{host}/fence"), json!({"is_off": true})).await?,
        action => call.post(&format!("{host}/power"), json!({"action": action})).await?,
    }
    Ok(json!({}))
}

async fn nics(call: Call) -> Result<Vec<Value>> {
    let host: HostView = call.read_item(&path(&call.parent)).await?;
    let nics = host.machine.iter().flat_map(|machine| &machine.nics).map(|nic| {
        let ip = nic.addresses.iter().find(|it| it.addr().is_ipv4());
        json!({
            "id": id_of(format!("host/{}/nic/{}", host.id, nic.name)), "name": nic.name, "mac": {"address": nic.mac},
            "speed": nic.speed_mbps.map(|mbps| u64::from(mbps) * 1_000_000), "_host": host.name,
            "ip": ip.map(|ip| json!({"address": ip.addr(), "netmask": ip.netmask(), "version": "v4"})),
            "host": reference("hosts", call.parent.id()),
        })
    });
    Ok(nics.collect())
}

fn agent_id(call: &Call, name: &str) -> String {
    id_of(format!("{}/fence/{name}", call.parent.id()))
}

async fn agents(call: Call) -> Result<Vec<Value>> {
    let host: HostView = call.read_item(&path(&call.parent)).await?;
    let agents = host.fence_devices.into_iter().map(|mut it| {
        let [address, user, port] = ["ip", "username", "ipport"].map(|name| it.options.remove(name));
        let options: Vec<_> = it.options.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        json!({
            "id": agent_id(&call, &it.name), "_key": it.name, "type": it.agent.trim_start_matches("fence_"),
            "address": address, "username": user, "port": port.and_then(|port| port.parse::<u16>().ok()),
            "order": it.order, "options": {"option": options},
        })
    });
    Ok(agents.collect())
}

async fn add_agent(call: Call) -> Result<String> {
    let input = &call.input;
    let (kind, address) = (input.required("type")?, input.required("address")?);
    let mut options = json!({"ip": address, "username": input.word("username")?, "ipport": input.word("port")?});
    for option in input.each("options/option").iter().map(|path| input.part(path)) {
        options[option.required("name")?] = option.text("value")?.unwrap_or_default().into();
    }
    let name = super::dns_label(&format!("{kind}-{address}"));
    if call.items().await?.iter().any(|agent| agent.key() == name) {
        return Err(Fault::conflict("the host has a fence agent with this type and address; remove it first"));
    }
    let body = json!({
        "name": name, "agent": format!("fence_{kind}"), "options": options,
        "secrets": {"password": input.text("password")?}, "order": input.number::<u8>("order")?,
    });
    call.post(&(path(&call.parent) + "/fence-devices"), body).await?;
    Ok(agent_id(&call, &name))
}

async fn remove_agent(call: Call) -> Result {
    call.delete(&format!("{}/fence-devices/{}", path(&call.parent), encoded(call.item.key()))).await
}
