//! The disks of snapshots. As in oVirt, a disk snapshot has the id of the layer that was on top at its time.

use std::sync::Arc;

use hostd_api::storage::{SnapshotDetails, SnapshotDisk};
use serde_json::{Value, json};

use super::{backups, disks, snapshots};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{if_visible, percent_encoded};
use crate::wire::{Tree, reference};
use crate::{Fault, Result, Site};

pub(super) fn collections() -> Vec<Collection> {
    let list_for_disk = |call: Call| async move { list_for_disks(&call, std::slice::from_ref(&*call.parent)).await };
    let list_in_domain = |call: Call| async move {
        let disks = call.items_where("disks", |it| it["_storage"] == call.parent["name"]).await?;
        list_for_disks(&call, &disks).await
    };
    let get = |call: Call| async move {
        let disk_snapshot = find(&call, call.item.id()).await?;
        match [&disk_snapshot["disk"], &disk_snapshot["storage_domain"]].iter().any(|it| it.id() == call.parent.id()) {
            true => Ok(disk_snapshot),
            false => Err(Fault::not_found("disk snapshot", call.item.id())),
        }
    };
    vec![
        Collection::new("vms/*/snapshots/*/disks", "disk", list_snapshot_disks).on_remove(|call: Call| async move {
            remove(&call, call.parent["vm"].id(), snapshots::require_regular(&call.parent)?, call.item.id()).await
        }),
        Collection::new("disks/*/disksnapshots", "disk_snapshot", list_for_disk).on_get(get),
        Collection::new("storagedomains/*/disksnapshots", "disk_snapshot", list_in_domain).on_get(get).on_remove(
            |call: Call| async move {
                let Some(vm) = call.item["_vm"].as_str() else {
                    return Err(Fault::conflict("the disk snapshot is the active layer; delete the disk instead"));
                };
                remove(&call, &percent_encoded(vm), call.item["snapshot"].id(), call.item["disk"].id()).await
            },
        ),
    ]
}

pub(super) async fn load_snapshot_details(site: &Site, vm: &str) -> Result<Arc<Vec<SnapshotDetails>>> {
    site.read_list(&format!("vms/{}/snapshot-details", percent_encoded(vm))).await
}

/// The elements of a disk that a snapshot has recorded.
fn snapshot_elements(disk: &Value, snapshot: &SnapshotDetails, snapshot_disk: &SnapshotDisk) -> Value {
    let is_same_size = disk["_bytes"] == snapshot_disk.bytes;
    disks::format_elements(snapshot_disk.allocation).merged(json!({
        "provisioned_size": if is_same_size { disk["provisioned_size"].clone() } else { snapshot_disk.bytes.into() },
        "image_id": snapshot_disk.layers.first(), "snapshot": {"id": snapshot.id}, "status": "ok", "_layers": snapshot_disk.layers,
    }))
}

/// The disks of a snapshot as they were. Those that the caller cannot see are left out.
pub(super) async fn disks_in_snapshot(call: &Call, snapshot: &SnapshotDetails) -> Result<Vec<Value>> {
    let disks_by_id = call.items_by_id("disks").await?;
    let render = |snapshot_disk: &SnapshotDisk| {
        let disk = disks_by_id.get(&snapshot_disk.disk.to_string())?;
        Some(disk.clone().merged(snapshot_elements(disk, snapshot, snapshot_disk)))
    };
    Ok(snapshot.disks.iter().filter_map(render).collect())
}

async fn list_snapshot_disks(call: Call) -> Result<Vec<Value>> {
    let snapshot_details = load_snapshot_details(&call, call.parent.text("_vm")).await?;
    match snapshot_details.iter().find(|it| it.id.to_string() == call.parent.id()) {
        Some(snapshot) => disks_in_snapshot(&call, snapshot).await,
        // The active snapshot is the VM itself.
        None => {
            let is_of_vm = |it: &Value| it["_vms"].elements().contains(&call.parent["_vm_name"]);
            call.items_where("disks", |it| is_of_vm(it) && !super::luns::is_lun(it)).await
        }
    }
}

/// The states of a disk, oldest first. The last one is the active layer.
pub(super) async fn snapshots_of_disk(call: &Call, disk: &Value) -> Result<Vec<Value>> {
    let mut disk_states = Vec::new();
    // Only a disk of one VM can be in snapshots.
    if let [Value::String(vm)] = disk["_all_vms"].elements() {
        let views = if_visible(snapshots::views(call, &percent_encoded(vm)).await)?.unwrap_or_default();
        for snapshot in if_visible(load_snapshot_details(call, vm).await)?.unwrap_or_default().iter() {
            let is_shown = views.iter().any(|it| it.id == snapshot.id && !backups::is_checkpoint(it));
            let snapshot_disk = snapshot.disks.iter().find(|it| is_shown && it.disk.to_string() == disk.id());
            disk_states.extend(
                snapshot_disk
                    .map(|snapshot_disk| snapshot_elements(disk, snapshot, snapshot_disk).merged(json!({"_vm": vm}))),
            );
        }
    }
    let copy_elements =
        |names: &[&'static str]| names.iter().map(|name| (*name, disk[name].clone())).collect::<Value>();
    disk_states.push(copy_elements(&["format", "sparse", "provisioned_size", "image_id", "status", "_layers"]));
    let common = copy_elements(&["name", "alias", "description", "actual_size", "shareable", "wipe_after_delete"])
        .merged(json!({
            "disk": reference("disks", disk.id()), "storage_domain": disk["storage_domains"]["storage_domain"][0],
            "storage_domains": disk["storage_domains"], "storage_type": "image", "content_type": disk["content_type"],
        }));
    let render = |state: &Value| {
        let mut backing_layers = state["_layers"].elements().iter().skip(1);
        let parent = backing_layers.find_map(|layer| disk_states.iter().find(|it| it["image_id"] == *layer));
        common.clone().merged(state.clone()).merged(json!({
            "id": state["image_id"], "parent": parent.map(|it| json!({"id": it["image_id"]})),
            "_parent_snapshot": parent.map(|it| it["snapshot"].id()),
        }))
    };
    // A disk that is being created has no layer yet.
    Ok(disk_states.iter().filter(|it| !it["image_id"].is_null()).map(render).collect())
}

async fn list_for_disks(call: &Call, disks: &[Value]) -> Result<Vec<Value>> {
    let mut disk_snapshots = Vec::new();
    for disk in disks {
        let active_layer_flag = if disk["_template"].is_null() { "include_active" } else { "include_template" };
        let includes_active = call.query.flags.contains(&active_layer_flag);
        disk_snapshots.extend(
            snapshots_of_disk(call, disk).await?.into_iter().filter(|it| includes_active || !it["snapshot"].is_null()),
        );
    }
    Ok(disk_snapshots)
}

pub(super) async fn find(call: &Call, id: &str) -> Result<Value> {
    let mut disks = call.items_where("disks", |it| !super::luns::is_lun(it)).await?;
    // The layer of a snapshot on another branch is in no disk's chain, so the other disks are searched too.
    disks.sort_by_key(|disk| disk["_layers"].elements().iter().all(|layer| layer != id));
    for disk in &disks {
        if let Some(disk_snapshot) = snapshots_of_disk(call, disk).await?.into_iter().find(|it| it.id() == id) {
            return Ok(disk_snapshot);
        }
    }
    Err(Fault::not_found("disk snapshot", id))
}

async fn remove(call: &Call, vm: &str, snapshot: &str, disk: &str) -> Result {
    call.run_job("DELETE", &format!("vms/{vm}/snapshots/{snapshot}/disks/{disk}"), json!({})).await.map(drop)
}
