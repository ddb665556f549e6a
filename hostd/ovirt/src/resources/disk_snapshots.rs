//! The disks of snapshots. As in oVirt, a disk snapshot has the id of the layer that was on top at its time.

use std::sync::Arc;

use hostd_api::storage::{SnapshotDetails, SnapshotDisk};
use serde_json::{Value, json};

use super::{backups, disks, snapshots};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{encoded, if_visible};
use crate::wire::{Tree, reference};
use crate::{Fault, Result, Site};

pub(super) fn collections() -> Vec<Collection> {
    let of_parent = |call: Call| async move { selected(&call, std::slice::from_ref(&*call.parent)).await };
    let of_domain = |call: Call| async move {
        let disks = call.all_where("disks", |it| it["_storage"] == call.parent["name"]).await?;
        selected(&call, &disks).await
    };
    let get = |call: Call| async move {
        let found = find(&call, call.item.id()).await?;
        match [&found["disk"], &found["storage_domain"]].iter().any(|it| it.id() == call.parent.id()) {
            true => Ok(found),
            false => Err(Fault::not_found("disk snapshot", call.item.id())),
        }
    };
    vec![
        Collection::new("vms/*/snapshots/*/disks", "disk", of_snapshot).on_remove(|call: Call| async move {
            remove(&call, call.parent["vm"].id(), snapshots::require_regular(&call.parent)?, call.item.id()).await
        }),
        Collection::new("disks/*/disksnapshots", "disk_snapshot", of_parent).on_get(get),
        Collection::new("storagedomains/*/disksnapshots", "disk_snapshot", of_domain).on_get(get).on_remove(
            |call: Call| async move {
                let Some(vm) = call.item["_vm"].as_str() else {
                    return Err(Fault::conflict("the disk snapshot is the active layer; delete the disk instead"));
                };
                remove(&call, &encoded(vm), call.item["snapshot"].id(), call.item["disk"].id()).await
            },
        ),
    ]
}

pub(super) async fn details(site: &Site, vm: &str) -> Result<Arc<Vec<SnapshotDetails>>> {
    site.read_list(&format!("vms/{}/snapshot-details", encoded(vm))).await
}

/// The elements of a disk that a snapshot has recorded.
fn recorded(disk: &Value, snapshot: &SnapshotDetails, saved: &SnapshotDisk) -> Value {
    let is_same_size = disk["_bytes"] == saved.bytes;
    disks::format_elements(saved.allocation).merged(json!({
        "provisioned_size": if is_same_size { disk["provisioned_size"].clone() } else { saved.bytes.into() },
        "image_id": saved.layers.first(), "snapshot": {"id": snapshot.id}, "status": "ok", "_layers": saved.layers,
    }))
}

/// The disks of a snapshot as they were. Those that the caller cannot see are left out.
pub(super) async fn disks_of(call: &Call, snapshot: &SnapshotDetails) -> Result<Vec<Value>> {
    let all = call.all("disks").await?;
    let render = |saved: &SnapshotDisk| {
        let disk = all.get(&saved.disk.to_string())?;
        Some(disk.clone().merged(recorded(disk, snapshot, saved)))
    };
    Ok(snapshot.disks.iter().filter_map(render).collect())
}

async fn of_snapshot(call: Call) -> Result<Vec<Value>> {
    let all = details(&call, call.parent.text("_vm")).await?;
    match all.iter().find(|it| it.id.to_string() == call.parent.id()) {
        Some(snapshot) => disks_of(&call, snapshot).await,
        // The active snapshot is the VM itself.
        None => {
            let is_of_vm = |it: &Value| it["_vms"].elements().contains(&call.parent["_vm_name"]);
            call.all_where("disks", |it| is_of_vm(it) && !super::luns::is_lun(it)).await
        }
    }
}

/// The states of a disk, oldest first. The last one is the active layer.
pub(super) async fn of_disk(call: &Call, disk: &Value) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    // Only a disk of one VM can be in snapshots.
    if let [Value::String(vm)] = disk["_all_vms"].elements() {
        let views = if_visible(snapshots::views(call, &encoded(vm)).await)?.unwrap_or_default();
        for snapshot in if_visible(details(call, vm).await)?.unwrap_or_default().iter() {
            let is_shown = views.iter().any(|it| it.id == snapshot.id && !backups::is_checkpoint(it));
            let saved = snapshot.disks.iter().find(|it| is_shown && it.disk.to_string() == disk.id());
            all.extend(saved.map(|saved| recorded(disk, snapshot, saved).merged(json!({"_vm": vm}))));
        }
    }
    let copied = |names: &[&'static str]| names.iter().map(|name| (*name, disk[name].clone())).collect::<Value>();
    all.push(copied(&["format", "sparse", "provisioned_size", "image_id", "status", "_layers"]));
    let common =
        copied(&["name", "alias", "description", "actual_size", "shareable", "wipe_after_delete"]).merged(json!({
            "disk": reference("disks", disk.id()), "storage_domain": disk["storage_domains"]["storage_domain"][0],
            "storage_domains": disk["storage_domains"], "storage_type": "image", "content_type": disk["content_type"],
        }));
    let render = |state: &Value| {
        let mut below = state["_layers"].elements().iter().skip(1);
        let parent = below.find_map(|layer| all.iter().find(|it| it["image_id"] == *layer));
        common.clone().merged(state.clone()).merged(json!({
            "id": state["image_id"], "parent": parent.map(|it| json!({"id": it["image_id"]})),
            "_parent_snapshot": parent.map(|it| it["snapshot"].id()),
        }))
    };
    // A disk that is being created has no layer yet.
    Ok(all.iter().filter(|it| !it["image_id"].is_null()).map(render).collect())
}

async fn selected(call: &Call, disks: &[Value]) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for disk in disks {
        let extra = if disk["_template"].is_null() { "include_active" } else { "include_template" };
        let has_active = call.query.flags.contains(&extra);
        all.extend(of_disk(call, disk).await?.into_iter().filter(|it| has_active || !it["snapshot"].is_null()));
    }
    Ok(all)
}

pub(super) async fn find(call: &Call, id: &str) -> Result<Value> {
    let mut disks = call.all_where("disks", |it| !super::luns::is_lun(it)).await?;
    // The layer of a snapshot on another branch is in no disk's chain, so the other disks are searched too.
    disks.sort_by_key(|disk| disk["_layers"].elements().iter().all(|layer| layer != id));
    for disk in &disks {
        if let Some(found) = of_disk(call, disk).await?.into_iter().find(|it| it.id() == id) {
            return Ok(found);
        }
    }
    Err(Fault::not_found("disk snapshot", id))
}

async fn remove(call: &Call, vm: &str, snapshot: &str, disk: &str) -> Result {
    call.run_job("DELETE", &format!("vms/{vm}/snapshots/{snapshot}/disks/{disk}"), json!({})).await.map(drop)
}
