//! VM pools.

use std::time::Duration;

use hostd_api::storage::{PoolView, TemplateView};
use hostd_api::vm::VmView;
use serde_json::{Value, json};

use super::ZERO_ID;
use super::catalogs::reference_by_name;
use crate::call::{Call, JOB_START_TIMEOUT};
use crate::collection::Collection;
use crate::search::Field::{Choice, Number, Text};
use crate::site::{if_visible, percent_encoded};
use crate::stored::site_object_key;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const TYPE: &str = "vm_pool";
/// Marks a manual pool that oVirt calls stateless, although its VMs keep their data until an admin returns them.
const IS_MANUAL_STATELESS_KEY: &str = "is_manual_stateless";
/// How long a VM of a removed pool gets to stop, or to end its job.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn collections() -> Vec<Collection> {
    let pools = Collection::new("vmpools", "vm_pool", list)
        .with_search_fields(&[
            ("cluster", Text("_cluster")),
            ("datacenter", Text("_data_center")),
            ("type", Choice("type", "automatic manual")),
            ("assigned_vm_count", Number("size")),
        ])
        .on_add(add)
        .on_update(update)
        .on_remove(remove)
        .action_with_result("allocatevm", |call: Call| async move {
            let taken = call.write("POST", &format!("{}/take", path(call.item.key())), json!({})).await?;
            Ok(json!({"vm": taken.id.map(|id| reference("vms", id))}))
        });
    vec![pools]
}

fn path(name: &str) -> String {
    format!("pools/{}", percent_encoded(name))
}

async fn template_of(call: &Call, pool: &PoolView) -> Result<Option<Value>> {
    let templates = call.read_list::<TemplateView>("templates").await?;
    let template = templates.iter().find(|it| format!("{}@{}", it.name, it.version) == pool.template);
    Ok(template.map(|it| reference("templates", it.id)))
}

/// The reference to the pool of a VM. `_template` is the id of the pool's template.
pub(super) async fn pool_of_vm(call: &Call, name: &str) -> Result<Option<Value>> {
    let pools = call.read_list::<PoolView>("pools").await?;
    let Some(pool) = pools.iter().find(|it| it.vms.contains_key(name)) else { return Ok(None) };
    let template = template_of(call, pool).await?.map(|it| it["id"].clone());
    Ok(Some(reference_by_name("vmpools", &pool.name).merged(json!({"_template": template}))))
}

/// A pool belongs to a project, and each cluster is also one.
async fn cluster_of(call: &Call, pool: &PoolView) -> Result<Value> {
    let clusters = call.items_by_id("clusters").await?;
    if let Some(name) = pool.vms.keys().next()
        && let Some(vm) = if_visible(call.read_item::<VmView>(&format!("vms/{}", percent_encoded(name))).await)?
    {
        return Ok(clusters.get(call.cluster_reference(vm.cluster).id()).cloned().unwrap_or_default());
    }
    for cluster in clusters.values() {
        let pools =
            if_visible(call.read_list::<PoolView>(&format!("pools?project={}", percent_encoded(cluster.key()))).await)?;
        if pools.is_some_and(|pools| pools.iter().any(|it| it.name == pool.name)) {
            return Ok(cluster.clone());
        }
    }
    Ok(Value::Null)
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (annotations, mut pools) = (call.site_annotations().await?, Vec::new());
    for it in call.read_list::<PoolView>("pools").await?.iter() {
        let (pool_reference, cluster) = (reference_by_name("vmpools", &it.name), cluster_of(&call, it).await?);
        let is_stateful = !it.stateless
            && !annotations.contains_key(&site_object_key(TYPE, pool_reference.id(), IS_MANUAL_STATELESS_KEY));
        pools.push(pool_reference.merged(json!({
            "name": it.name, "_key": it.name, "size": it.size, "prestarted_vms": it.prestarted, "max_user_vms": 1,
            "stateful": is_stateful, "template": template_of(&call, it).await?,
            "cluster": cluster["id"].as_str().map(|id| reference("clusters", id)),
            "_cluster": cluster["name"], "_data_center": cluster["_data_center"],
        })));
    }
    Ok(pools)
}

async fn member_vm_names(call: &Call, name: &str) -> Result<Vec<String>> {
    let pools = call.read_list::<PoolView>("pools").await?;
    Ok(pools.iter().filter(|it| it.name == name).flat_map(|it| it.vms.keys().cloned()).collect())
}

/// `parameter` selects the cluster of a new pool.
async fn write_pool(call: &Call, name: &str, query_string: &str, size: Option<u32>) -> Result<String> {
    let (input, id) = (&call.input, reference_by_name("vmpools", name).id().to_owned());
    if input.number::<u32>("max_user_vms")?.is_some_and(|it| it != 1) {
        return Err(input.invalid("max_user_vms", "must be 1, because a pool gives each user one VM"));
    }
    let template = call.optional_reference("template", "templates").await?;
    if template.as_ref().map_or(call.item.is_null(), |it| it.id() == ZERO_ID) {
        return Err(input.invalid("template", "must name a template other than Blank"));
    }
    let is_manual =
        input.choice("type", &[("automatic", false), ("manual", true)])?.unwrap_or(call.item["type"] == "manual");
    let is_stateful = input.flag("stateful")?.unwrap_or(call.item["stateful"] == true);
    let body = json!({
        "template": template.as_ref().map(Tree::id), "size": size, "prestarted": input.number::<u32>("prestarted_vms")?,
        "stateless": !is_stateful && !is_manual,
    });
    call.write("PUT", &format!("{}{query_string}", path(name)), body).await?;
    let flag_value = if is_manual && !is_stateful { "true" } else { "" };
    // The admin of a project may change its pools, but not annotate the site.
    if_visible(call.annotate_site(json!({site_object_key(TYPE, &id, IS_MANUAL_STATELESS_KEY): flag_value})).await)?;
    // Clients expect the VMs when the request returns, but the leader creates one after the other.
    let mut remaining_wait = JOB_START_TIMEOUT;
    while member_vm_names(call, name).await?.len() < size.unwrap_or(0) as usize
        && call.sleep_if_time_remains(&mut remaining_wait).await
    {}
    Ok(id)
}

async fn add(call: Call) -> Result<String> {
    let name = statemachine::names::normalize_vm(&call.input.required("name")?)
        .map_err(|reason| call.input.invalid("name", &reason))?;
    if call.read_list::<PoolView>("pools").await?.iter().any(|it| it.name.to_lowercase() == name.to_lowercase()) {
        return Err(Fault::conflict(format!("pool {name} exists; choose another name")));
    }
    let (cluster, clusters) =
        (call.required_reference("cluster", "clusters").await?, call.items_by_id("clusters").await?);
    // The oldest cluster is the default.
    let is_default = clusters.values().all(|it| it["_number"].as_u64() >= cluster["_number"].as_u64());
    let query_string = if is_default { String::new() } else { format!("?project={}", percent_encoded(cluster.key())) };
    write_pool(&call, &name, &query_string, Some(call.input.number("size")?.unwrap_or(1))).await
}

async fn update(call: Call) -> Result {
    call.require_unchanged("cluster", "clusters").await?;
    write_pool(&call, call.item.key(), "", call.input.number("size")?).await.map(drop)
}

/// As in oVirt, the pool's VMs are stopped and deleted. The pool goes last, so that a failed request can be repeated.
async fn remove(call: Call) -> Result {
    let name = call.item.key();
    for vm in member_vm_names(&call, name).await? {
        if call.read_item::<VmView>(&format!("vms/{}", percent_encoded(&vm))).await?.metadata.delete_protected {
            return Err(Fault::conflict(format!("VM {vm} of the pool is delete-protected; turn that off first")));
        }
    }
    call.write("PUT", &path(name), json!({"size": 0, "prestarted": 0})).await?;
    for vm in member_vm_names(&call, name).await? {
        let (vm, mut remaining_wait) =
            (call.read_item::<VmView>(&format!("vms/{}", percent_encoded(&vm))).await?, STOP_TIMEOUT);
        let path = format!("vms/{}", vm.id);
        call.post(&format!("{path}/stop"), json!({"mode": "power_off"})).await?;
        // A stateless VM is reset after it has stopped, and cannot be deleted meanwhile.
        while let Err(fault) = if_visible(call.delete(&path).await) {
            if fault.status != 409 || !call.sleep_if_time_remains(&mut remaining_wait).await {
                return Err(fault);
            }
        }
    }
    call.delete(&path(name)).await
}
