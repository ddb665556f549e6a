//! Hosts, with their upgrades.

use std::net::SocketAddr;

use hostd_api::host::HostView;
use hostd_api::uuids::{self, SeqEntityKind};
use hostd_api::vm::VmView;
use serde_json::{Value, json};
use statemachine::state::{PowerAction, PowerOutcome, UpgradeStep};
use statemachine::view::HostStatus;

use super::{MIB, data_centers, fence_agents, host_hardware, host_network_setup, statistics, vm};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::search::Field::{Choice, Number, Text};
use crate::site::{if_visible, percent_encoded};
use crate::wire::Tree;
use crate::{Fault, Result};

const STATUSES: &str = "up down initializing preparing_for_maintenance maintenance connecting non_responsive \
                        non_operational error installing install_failed reboot unassigned";
/// The annotation with the version that the host had at its last `upgradecheck`.
const CHECKED_VERSION_KEY: &str = "upgrade_check";
/// The annotation of a host that this API has upgraded, and not activated since.
const UPGRADE_REQUESTED_KEY: &str = "upgrade_ordered";
/// The annotation of a host that a client has added.
const ADOPTED_KEY: &str = "adopted";
/// Clients repeat these parameters of an installation, which a host that has joined does not need.
const INSTALLATION_ELEMENTS: [&str; 3] = ["root_password", "ssh", "override_iptables"];

pub(super) fn collections() -> Vec<Collection> {
    let hosts = Collection::new("hosts", "host", list)
        .on_get(get)
        .with_search_fields(&[
            ("status", Choice("status", STATUSES)),
            ("cluster", Text("_cluster")),
            ("datacenter", Text("_data_center")),
            ("address", Text("address")),
            ("active_vms", Number("summary/active")),
            ("update_available", Choice("update_available", "true false")),
            ("external_status", Choice("external_status", "ok info warning error failure")),
            // No host has one.
            ("hw_id", Text("hardware_information/uuid")),
        ])
        // oVirt's type for a general-purpose operating system.
        .constants(json!({"type": "rhel", "hosted_engine": {"configured": false, "active": false}}))
        .on_add(adopt)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(&call.item)).await })
        .action("activate", activate)
        .action("deactivate", deactivate)
        .action_with_result("fence", fence_agents::fence)
        .action_with_result("iscsidiscover", host_hardware::discover_targets)
        .action_with_result("discoveriscsi", host_hardware::discover_targets)
        // Every host logs in when the domain is added, whose request repeats the target.
        .action("iscsilogin", |call: Call| async move {
            call.input.ignore_elements(&["iscsi"]);
            Ok(())
        })
        // Hosts report each change by themselves.
        .action("refresh", |_| async { Ok(()) })
        .action("setupnetworks", host_network_setup::setup_networks)
        .action("commitnetconfig", host_network_setup::commit_net_config)
        .action("upgradecheck", check_upgrade)
        .action("upgrade", upgrade);
    vec![hosts]
}

pub(super) fn path(host: &Value) -> String {
    format!("hosts/{}", percent_encoded(host.key()))
}

/// Consumes a reference to a host. The operator of a VM may choose a host, but not list the hosts.
pub(super) async fn read_host_key(call: &Call, path: &str) -> Result<Option<String>> {
    let host_reference = call.input.peek(path);
    match call.optional_reference(path, "hosts").await {
        Err(fault) if fault.status == 403 => {
            let number = host_reference
                .id()
                .parse()
                .ok()
                .and_then(|id| uuids::to_seq(call.environment.site, SeqEntityKind::Host, id));
            number.map(|number| number.to_string()).or(host_reference["name"].scalar()).map(Some).ok_or(fault)
        }
        result => Ok(result?.map(|host| host.key().to_owned())),
    }
}

/// Clients wait for an upgrade by the status, so `is_ordered` also shows its failure there.
fn status(host: &HostView, is_upgrade_requested: bool) -> &'static str {
    let power_request = host.power_order.as_ref();
    let is_off =
        power_request.is_some_and(|it| it.action == PowerAction::Off && it.outcome == Some(PowerOutcome::Done));
    let is_unresponsive = matches!(host.status, HostStatus::Connecting | HostStatus::NonResponsive);
    match (host.status, &host.upgrade) {
        (HostStatus::Maintenance | HostStatus::Connecting | HostStatus::NonResponsive, _) if is_off => "down",
        (_, Some(UpgradeStep::InProgress { .. })) if is_unresponsive => "reboot",
        (_, Some(UpgradeStep::InProgress { .. })) => "installing",
        (_, Some(UpgradeStep::Queued)) if is_upgrade_requested && !is_unresponsive => "installing",
        (_, Some(UpgradeStep::Failed(_))) if is_upgrade_requested && !is_unresponsive => "install_failed",
        (HostStatus::Initializing, _) => "initializing",
        (HostStatus::Up, _) => "up",
        (HostStatus::PreparingForMaintenance, _) => "preparing_for_maintenance",
        (HostStatus::Maintenance, _) => "maintenance",
        (HostStatus::Connecting, _) => "connecting",
        (HostStatus::NonResponsive, _) => "non_responsive",
        (HostStatus::NonOperational, _) => "non_operational",
    }
}

/// The numbers of a version such as `0.4.1-dev`.
fn version_numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-']).map_while(|number| number.parse().ok()).collect()
}

/// The source and the target of each migration. There are at most a few in each cluster.
async fn migrating_hosts(call: &Call) -> Result<Vec<String>> {
    let mut hosts = Vec::new();
    for id in vm::search_ids(call, "status=MigratingFrom or status=MigratingTo").await? {
        let vm = if_visible(call.read_item::<VmView>(&format!("vms/{id}")).await)?;
        hosts.extend(vm.and_then(|it| it.migration).into_iter().flat_map(|it| [it.from, it.to]));
    }
    Ok(hosts)
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (hosts, annotations) = (call.read_list::<HostView>("hosts").await?, call.site_annotations().await?);
    let (mut items, migrating) = (Vec::new(), migrating_hosts(&call).await?);
    let newest_version = hosts.iter().map(|it| version_numbers(&it.version)).max().unwrap_or_default();
    for host in hosts.iter() {
        let (address, machine) = (host.address.parse::<SocketAddr>().ok(), host.machine.clone().unwrap_or_default());
        let (sockets, cores) = (machine.sockets.max(1), machine.cores.max(1));
        let threads = (host.capacity.cpu_threads / u32::from(cores)).max(1);
        let data_center = data_centers::find_by_cluster(&call, &host.cluster_name).await?.map(|it| it.name);
        let has_kdump = host.fence_devices.iter().any(|device| device.agent == "fence_kdump");
        let (host_reference, version) = (call.host_reference(host.id), version_numbers(&host.version));
        let stored_annotation = |name| annotations.get(&annotation_key(host_reference.id(), name));
        let upgrade_failure = if let Some(UpgradeStep::Failed(reason)) = &host.upgrade { Some(reason) } else { None };
        let status_detail = host.power_saving.as_ref().map(|it| &it.message).or(upgrade_failure);
        let is_saving_power = host.power_saving.as_ref().is_some_and(|it| !it.phase.is_failure());
        let elements = json!({
            "name": host.name, "_key": host.name, "_number": host.id, "_labels": host.labels,
            "status": status(host, stored_annotation(UPGRADE_REQUESTED_KEY).is_some()), "status_detail": status_detail,
            "_responds": !matches!(host.status, HostStatus::Connecting | HostStatus::NonResponsive) && !is_saving_power,
            "address": address.map(|it| it.ip()), "port": address.map(|it| it.port()),
            "cluster": call.cluster_reference(host.cluster), "_cluster": host.cluster_name, "_data_center": data_center,
            "memory": machine.memory_mib.max(host.capacity.memory_mib) * MIB,
            "max_scheduling_memory": host.capacity.memory_mib.saturating_sub(host.usage.memory_mib) * MIB,
            "cpu": {"topology": {"sockets": sockets, "cores": (cores / sockets).max(1), "threads": threads}},
            "numa_supported": host.numa_nodes.len() > 1,
            "os": {"type": machine.os, "version": {"full_version": machine.kernel}},
            "version": {
                "full_version": host.version, "major": version.first(), "minor": version.get(1),
                "build": version.get(2),
            },
            "update_available": version < newest_version || upgrade_failure.is_some() || stored_annotation(CHECKED_VERSION_KEY) == Some(&host.version),
            "hardware_information": {
                "manufacturer": machine.manufacturer, "product_name": machine.product, "serial_number": machine.serial,
                "version": machine.product_version,
            },
            "power_management": {
                "enabled": host.fence_devices.len() > usize::from(has_kdump), "kdump_detection": has_kdump,
            },
            "spm": {"priority": host.spm_priority, "status": if host.spm { "spm" } else { "none" }},
            "summary": {
                "active": host.usage.vms, "total": host.usage.vms,
                "migrating": migrating.iter().filter(|it| **it == host.name).count(),
            },
        });
        items.push(host_reference.merged(elements));
    }
    Ok(items)
}

/// Adds the CPU's name, which takes a request to the host.
async fn get(call: Call) -> Result<Value> {
    let host = list(call.clone()).await?.into_iter().find(|it| it.id() == call.item.id());
    let host = host.ok_or_else(|| Fault::not_found("host", call.item.id()))?;
    let name = statistics::kernel_status(&call, &host).await?.cpu_name.clone();
    Ok(host.merged(json!({"cpu": {"name": name}})))
}

/// Applies the name, the cluster and the SPM priority.
async fn apply_changes(call: &Call, name: Option<String>) -> Result {
    call.input.ignore_elements(&INSTALLATION_ELEMENTS);
    let change = json!({"name": name, "spm_priority": call.input.number::<i8>("spm/priority")?});
    let cluster = call.optional_reference("cluster", "clusters").await?;
    if let Some(cluster) = cluster.filter(|it| it.id() != call.item["cluster"].id()) {
        call.write("PUT", &(path(&call.item) + "/cluster"), json!({"cluster": cluster.key()})).await?;
    }
    call.patch(&path(&call.item), change).await
}

async fn update(call: Call) -> Result {
    // Clients repeat the DNS name with which they have added the host.
    if call.input.peek("address").as_str().is_some_and(|it| it.parse::<std::net::IpAddr>().is_err()) {
        call.input.ignore_elements(&["address"]);
    }
    let (path, is_enabled) = ("power_management/enabled", call.item.at("power_management/enabled") == true);
    if call.input.flag(path)?.is_some_and(|it| it != is_enabled) {
        return Err(call.input.invalid(path, "is true while the host has a fence agent; add or remove the agents"));
    }
    apply_changes(&call, call.input.trimmed_text("name")?).await
}

/// Quorate installs no hosts, so this takes the host that has joined with this name or address.
async fn adopt(call: Call) -> Result<String> {
    let (name, address) = (call.input.required("name")?, call.input.trimmed_text("address")?.unwrap_or_default());
    let (hosts, short_address) = (call.items().await?, address.split('.').next().unwrap_or_default());
    let is_at_address = |it: &&Value| it["address"] == address || it["name"] == address || it["name"] == short_address;
    let Some(host) = hosts.iter().find(|it| it["name"] == name).or_else(|| hosts.iter().find(is_at_address)) else {
        let reason = "is of no host of this site, and neither is the address; run `quorate join` on the host first";
        return Err(call.input.invalid("name", reason));
    };
    let (key, is_renamed) = (annotation_key(host.id(), ADOPTED_KEY), host["name"] != name);
    if is_renamed && call.site_annotations().await?.contains_key(&key) {
        return Err(Fault::conflict(format!("host {} has this address; use another address", host.text("name"))));
    }
    // Power management follows from the fence agents, which are added later.
    call.input.ignore_elements(&["?reboot", "?activate", "power_management/enabled"]);
    let call = call.with_item(host.clone());
    apply_changes(&call, is_renamed.then_some(name)).await?;
    call.annotate_site(json!({key: "true"})).await.map(|()| host.id().to_owned())
}

async fn activate(call: Call) -> Result {
    call.post(&(path(&call.item) + "/activate"), json!({})).await?;
    let is_failed = call.item["status"] == "install_failed";
    call.annotate_site(json!({annotation_key(call.item.id(), UPGRADE_REQUESTED_KEY): is_failed.then_some("")})).await
}

async fn deactivate(call: Call) -> Result {
    call.input.ignore_elements(&["reason"]);
    call.post(&(path(&call.item) + "/maintenance"), json!({})).await
}

/// Only running a host's upgrade command shows whether it finds packages, so a check marks the host as due for one.
async fn check_upgrade(call: Call) -> Result {
    call.annotate_site(
        json!({annotation_key(call.item.id(), CHECKED_VERSION_KEY): call.item.at("version/full_version")}),
    )
    .await?;
    super::external_events::record_upgrade_check(&call, &call.item).await
}

async fn upgrade(call: Call) -> Result {
    call.input.ignore_elements(&["timeout"]);
    let (reboot, key) = (call.input.flag("reboot")?.unwrap_or(true), |name| annotation_key(call.item.id(), name));
    call.post("site/upgrade", json!({"hosts": [call.item.key()], "reboot": reboot})).await?;
    call.annotate_site(json!({key(CHECKED_VERSION_KEY): "", key(UPGRADE_REQUESTED_KEY): "true"})).await
}
