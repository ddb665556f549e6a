//! The disks of snapshots that are attached to a backup VM. Each is a temporary overlay of the snapshot, which the
//! attachment shows as the original disk.

use serde_json::{Value, json};
use statemachine::storage::DISK_PREFIX;

use super::{Vm, annotate};
use crate::call::{Call, with_prefix};
use crate::site::{if_visible, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Followed by the id of the overlay. The value is `DISK/SNAPSHOT`.
const KEY_PREFIX: &str = "ovirt/snapshot_disk/";

fn overlay_source<'a>(vm: &'a Vm, overlay: &str) -> Option<(&'a str, &'a str)> {
    vm.annotation(&format!("{KEY_PREFIX}{overlay}"))?.split_once('/')
}

/// The VM's admin can write any annotation, so only this name proves that a disk is temporary.
fn overlay_name(vm: &Vm, (disk, snapshot): (&str, &str)) -> String {
    format!("snapshot-disk-{}", uuid_from_name(format!("{}/{disk}/{snapshot}", vm.id)))
}

/// Shows the original disk in the attachment of an overlay.
pub(super) async fn replace_overlay_with_source(call: &Call, vm: &Vm, attachment: &mut Value) -> Result {
    let Some((disk, snapshot)) = overlay_source(vm, attachment.id()) else { return Ok(()) };
    // Clients download and delete the disks that attachments name, so a forged record must not name another VM's.
    let path = format!("disks/{}", attachment.id());
    let overlay = if_visible(call.read_item::<Value>(&path).await)?;
    if overlay.is_some_and(|it| it.text("name") == overlay_name(vm, (disk, snapshot))) {
        attachment["disk"] = reference("disks", disk).merged(json!({"snapshot": {"id": snapshot}}));
        attachment["id"] = disk.into();
    }
    Ok(())
}

/// Returns the id of the overlay.
pub(super) async fn create(call: &Call, vm: &Vm, disk: &str, snapshot: &str) -> Result<String> {
    let name = overlay_name(vm, (disk, snapshot));
    // An earlier request may have ended before it attached or deleted its overlay.
    if_visible(call.delete(&format!("disks/{name}")).await)?;
    let body = json!({"name": name, "copy_of": disk, "snapshot": snapshot, "overlay": true, "with_vm": true});
    let id = call.run_job("POST", "disks", body).await?.id.unwrap_or_default();
    let record = json!({format!("{KEY_PREFIX}{id}"): format!("{disk}/{snapshot}")});
    match annotate(call, &vm.id.to_string(), record).await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&format!("disks/{id}"), fault).await),
    }
}

/// Does nothing for an ordinary disk.
async fn delete_overlay(call: &Call, vm: &Vm, id: &str) -> Result {
    let Some(name) = overlay_source(vm, id).map(|source| overlay_name(vm, source)) else { return Ok(()) };
    match if_visible(call.lookup("disks", id).await)?.filter(|disk| disk["_name"] == name) {
        Some(_) => crate::resources::disks::delete_detached(call, id)
            .await
            .map_err(|it| Fault { detail: format!("cannot delete the temporary disk {name}: {}", it.detail), ..it }),
        None => Ok(()),
    }
}

pub(super) async fn delete_after_detach(call: &Call, vm: &Vm, id: &str) -> Result {
    if overlay_source(vm, id).is_none() {
        return Ok(());
    }
    delete_overlay(call, vm, id).await?;
    annotate(call, &vm.id.to_string(), json!({format!("{KEY_PREFIX}{id}"): ""})).await
}

/// Quorate deletes only the active and writable ones with their VM.
pub(super) async fn delete_after_vm(call: &Call, vm: &Vm) -> Result {
    for (id, _) in with_prefix(&vm.annotations, KEY_PREFIX).collect::<Vec<_>>() {
        delete_overlay(call, vm, id).await?;
    }
    Ok(())
}

/// The id of the disk or overlay that an attachment has in Quorate.
pub(super) fn stored_id(attachment: &Value) -> &str {
    attachment.text("_device/path").strip_prefix(DISK_PREFIX).unwrap_or(attachment.id())
}
