//! Snapshots and their previews.

use hostd_api::storage::{SnapshotView, VmSnapshots};
use serde_json::{Value, json};
use statemachine::storage::{Snapshot, SnapshotKind};

use super::backups;
use super::vm::{self, Vm};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference, time};
use crate::{Fault, Result, Site};

/// The id of the previewed snapshot. It applies while the snapshot `before-preview` exists.
const PREVIEWED_SNAPSHOT_KEY: &str = "ovirt/previewed";

pub(super) fn collections() -> Vec<Collection> {
    vec![Collection::new("vms/*/snapshots", "snapshot", list).on_add(add).on_remove(remove).action("restore", restore)]
}

/// Oldest first.
pub(super) async fn views(site: &Site, vm: &str) -> Result<Vec<SnapshotView>> {
    Ok(site.read_item::<VmSnapshots>(&format!("vms/{vm}/snapshots")).await?.snapshots)
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = call.parent.id();
    let (views, annotations) = (views(&call, vm).await?, call.annotations(&format!("vm/{vm}")).await?);
    let previewed = annotations
        .get(PREVIEWED_SNAPSHOT_KEY)
        .filter(|_| views.iter().any(|it| it.kind == SnapshotKind::BeforePreview));
    // Ansible's `keep_days_old` deletes every snapshot that has the element `vm`.
    let active = json!({
        "id": uuid_from_name(format!("vm/{vm}/snapshot/active")), "description": "Active VM", "snapshot_type": "active",
        "snapshot_status": "ok", "date": call.parent["creation_time"], "persist_memorystate": false,
        "_vm": vm, "_vm_name": call.parent["name"],
    });
    let snapshots = views.iter().filter(|it| !backups::is_checkpoint(it));
    let snapshots = snapshots.map(|it| {
        json!({
            "id": it.id, "description": if it.note.is_empty() { &it.name } else { &it.note }, "date": time(it.at),
            "snapshot_type": if it.kind == SnapshotKind::BeforePreview { "preview" } else { "regular" },
            "snapshot_status": if previewed == Some(&it.id.to_string()) { "in_preview" } else { "ok" },
            "persist_memorystate": it.memory, "_vm": vm,
            "vm": reference("vms", vm).merged(json!({"name": call.parent["name"]})),
        })
    });
    Ok(std::iter::once(active).chain(snapshots).collect())
}

/// A snapshot gets its id only when its job ends.
pub(super) async fn create_snapshot(call: &Call, vm: &str, mut body: Value) -> Result<SnapshotView> {
    let name = body["name"].clone();
    // oVirt leaves direct LUNs out, whereas Quorate needs the other disks named.
    if body["disks"].is_null() && body["memory"] != true {
        let loaded_vm = super::vm::Vm::load(call, vm).await?;
        let is_lun = |path: &str| statemachine::storage::direct_lun_wwid(path).is_some();
        if loaded_vm.spec.disks.iter().any(|disk| is_lun(&disk.path) && !disk.read_only && !disk.shareable) {
            body["disks"] = loaded_vm.exclusive_disk_ids().collect();
        }
    }
    call.run_job("POST", &format!("vms/{vm}/snapshots"), body).await?;
    let snapshot = views(call, vm).await?.into_iter().find(|it| name == it.name);
    snapshot.ok_or_else(|| Fault::conflict("the snapshot was deleted right after it was taken"))
}

/// Consumes `disk_attachments`. Returns `None` for all disks.
fn read_disks(call: &Call, vm: &Vm) -> Result<Option<Vec<String>>> {
    let attachments = call.input.take("disk_attachments");
    let disk_id =
        |it: &Value| if it["disk"].id().is_empty() { it.id().to_lowercase() } else { it["disk"].id().to_lowercase() };
    let requested_ids: Vec<_> = attachments["disk_attachment"].elements().iter().map(disk_id).collect();
    let is_list = attachments.as_object().is_some_and(|it| it.keys().all(|name| name == "disk_attachment"));
    let is_empty = attachments.as_str().is_some_and(|text| text.trim().is_empty());
    if !(attachments.is_null() || is_list || is_empty)
        || requested_ids.iter().any(|disk_id| vm.find_disk_device(disk_id).is_none())
    {
        return Err(call.input.invalid("disk_attachments", "must have the ids of active disks of the VM"));
    }
    // Read-only and shareable disks are in no snapshot.
    let selected_disks: Vec<_> = vm
        .exclusive_disk_ids()
        .filter(|disk_id| requested_ids.iter().any(|it| it == disk_id))
        .map(str::to_owned)
        .collect();
    Ok((!attachments.is_null() && selected_disks.len() < vm.exclusive_disk_ids().count()).then_some(selected_disks))
}

async fn add(call: Call) -> Result<String> {
    let (input, vm) = (&call.input, Vm::load(&call, call.parent.id()).await?);
    let disks = read_disks(&call, &vm)?;
    // As in oVirt, the memory of a running guest is saved by default. That of a run once cannot be saved.
    let memory = input.flag("persist_memorystate")?.unwrap_or(vm.run_once.is_none() && disks.is_none());
    let memory = memory && vm.host.is_some();
    let name = format!("snapshot-{:.8}", call.backend.new_id().to_string());
    let body = json!({"name": name, "note": input.required("description")?, "memory": memory, "disks": disks});
    Ok(create_snapshot(&call, call.parent.id(), body).await?.id.to_string())
}

/// Deleting `before-preview` would commit the preview.
pub(super) fn require_regular(snapshot: &Value) -> Result<&str> {
    match snapshot.text("snapshot_type") {
        "regular" => Ok(snapshot.id()),
        kind => Err(Fault::conflict(format!("the snapshot has the type {kind}; choose a regular one"))),
    }
}

/// Returns after the merge: the snapshot is gone at once, so a client could not poll for the end.
pub(super) async fn delete(call: &Call, vm: &str, snapshot: &str) -> Result {
    call.run_job("DELETE", &format!("vms/{vm}/snapshots/{snapshot}"), json!({})).await.map(drop)
}

async fn remove(call: Call) -> Result {
    delete(&call, call.parent.id(), require_regular(&call.item)?).await
}

async fn revert(call: &Call, vm: &str, snapshot: &str, preview: bool) -> Result {
    let body = json!({"preview": preview, "without_memory": call.input.flag("restore_memory")? == Some(false)});
    call.run_job("POST", &format!("vms/{vm}/snapshots/{snapshot}/restore"), body).await.map(drop)
}

async fn restore(call: Call) -> Result {
    revert(&call, call.parent.id(), require_regular(&call.item)?, false).await
}

pub(super) async fn preview(call: Call) -> Result {
    let snapshot_reference = call.input.take("snapshot");
    let snapshot = call.child(call.item.clone(), "snapshots")?.find_item(snapshot_reference.id()).await?;
    revert(&call, call.item.id(), require_regular(&snapshot)?, true).await?;
    vm::annotate(&call, call.item.id(), json!({PREVIEWED_SNAPSHOT_KEY: snapshot.id()})).await
}

pub(super) async fn end_preview(call: Call, is_committed: bool) -> Result {
    let vm = call.item.id();
    if views(&call, vm).await?.iter().all(|it| it.kind != SnapshotKind::BeforePreview) {
        return Err(Fault::conflict("no snapshot of the VM is in preview"));
    }
    match is_committed {
        true => delete(&call, vm, Snapshot::BEFORE_PREVIEW).await?,
        false => revert(&call, vm, Snapshot::BEFORE_PREVIEW, false).await?,
    }
    vm::annotate(&call, vm, json!({PREVIEWED_SNAPSHOT_KEY: ""})).await
}
