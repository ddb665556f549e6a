//! Backups and checkpoints. A backup is a snapshot, which then stays as the checkpoint for the next one.

use hostd_api::storage::SnapshotView;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statemachine::storage::{Consistency, SnapshotKind};
use statemachine::view::VmStatus;

use super::snapshots;
use super::transfers::Source;
use super::vm::{self, Vm};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::{if_visible, percent_encoded};
use crate::wire::{Tree, reference, time};
use crate::{Fault, Result, Site};

const SNAPSHOT_PREFIX: &str = "ovirt-backup-";
const KEY_PREFIX: &str = "ovirt/backup/";
/// Each checkpoint is a layer of every disk, and many clients never delete one.
const CHECKPOINTS_MAX: usize = 8;

/// An annotation of the VM.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    #[serde(rename = "from")]
    from_checkpoint: Option<uuid::Uuid>,
    disks: Vec<String>,
    is_open: bool,
}

struct Backup {
    id: String,
    snapshot: SnapshotView,
    record: Record,
}

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("vms/*/backups", "backup", list).on_add(add).action("finalize", finalize),
        Collection::new("vms/*/backups/*/disks", "disk", disks),
        Collection::new("vms/*/checkpoints", "checkpoint", checkpoints).on_remove(remove_checkpoint),
        Collection::new("vms/*/checkpoints/*/disks", "disk", disks),
    ]
}

/// Whether the snapshot belongs to a backup of this API or of Quorate. Clients do not see those as snapshots.
pub(super) fn is_checkpoint(snapshot: &SnapshotView) -> bool {
    snapshot.kind == SnapshotKind::Checkpoint || backup_id(snapshot).is_some()
}

pub(super) async fn require_finalized(site: &Site, vm: &str) -> Result {
    match load(site, vm).await?.iter().find(|it| it.record.is_open) {
        Some(open) => Err(Fault::conflict(format!("backup {} of the VM is in progress; finalize it first", open.id))),
        None => Ok(()),
    }
}

fn backup_id(snapshot: &SnapshotView) -> Option<&str> {
    snapshot.name.strip_prefix(SNAPSHOT_PREFIX)
}

/// Oldest first.
async fn load(site: &Site, vm: &str) -> Result<Vec<Backup>> {
    let annotations = site.annotations(&format!("vm/{vm}")).await?;
    let backups = snapshots::views(site, vm).await?.into_iter().filter_map(|snapshot| {
        let id = backup_id(&snapshot)?.to_owned();
        let record = annotations.get(&format!("{KEY_PREFIX}{id}")).and_then(|text| serde_json::from_str(text).ok());
        Some(Backup { id, snapshot, record: record.unwrap_or_default() })
    });
    Ok(backups.collect())
}

async fn find(site: &Site, vm: &str, id: &str) -> Result<Backup> {
    load(site, vm).await?.into_iter().find(|it| it.id == id).ok_or_else(|| Fault::not_found("backup", id))
}

impl Backup {
    fn phase(&self) -> &'static str {
        match &self.record {
            // Its request ended between the snapshot and the record.
            Record { disks, .. } if disks.is_empty() => "failed",
            Record { is_open: true, .. } => "ready",
            Record { .. } => "succeeded",
        }
    }

    fn render(&self, vm: &str) -> Value {
        let SnapshotView { at, note, .. } = &self.snapshot;
        json!({"_backup": self.id, "creation_date": time(*at), "description": note, "vm": reference("vms", vm)})
    }

    /// A disk needs a full backup if the earlier one lacks it, or if it was restored or overwritten since.
    async fn source(&self, site: &Site, vm: &str, disk: &str) -> Result<Source> {
        let backups = load(site, vm).await?;
        let base_backup = backups.iter().find(|it| Some(it.snapshot.id.0) == self.record.from_checkpoint);
        let since = base_backup.filter(|it| it.record.disks.iter().any(|id| id == disk)).map(|it| it.snapshot.id.0);
        let source = Source { snapshot: Some(self.snapshot.id.0), since };
        if since.is_none() {
            return Ok(source);
        }
        match site
            .send("GET", &format!("disks/{}/extents?{}", percent_encoded(disk), source.query_string(true)), None)
            .await
        {
            Err(fault) if fault.status == 409 => Ok(Source { since: None, ..source }),
            result => result.map(|_| source),
        }
    }
}

/// What a transfer of `disk` in the backup `id` reads.
pub(super) async fn transfer_source(call: &Call, id: &str, disk: &Value) -> Result<Source> {
    let not_included = || Fault::conflict("the backup is finalized, or does not include the disk");
    let [Value::String(name)] = disk["_vms"].elements() else { return Err(not_included()) };
    let vm = Vm::load(call, name).await?.id.to_string();
    let backup = find(call, &vm, id).await?;
    match backup.record.is_open && backup.record.disks.iter().any(|id| id == disk.id()) {
        true => backup.source(call, &vm, disk.id()).await,
        false => Err(not_included()),
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let render = |it: &Backup| {
        it.render(call.parent.id()).merged(json!({
            "id": it.id, "phase": it.phase(),
            "from_checkpoint_id": it.record.from_checkpoint, "to_checkpoint_id": it.snapshot.id,
            "host": call.host_reference(call.environment.host),
        }))
    };
    Ok(load(&call, call.parent.id()).await?.iter().map(render).collect())
}

async fn checkpoints(call: Call) -> Result<Vec<Value>> {
    let mut parent = None;
    let render = |it: &Backup| {
        let state = if it.phase() == "failed" { "invalid" } else { "created" };
        let checkpoint = json!({"id": it.snapshot.id, "state": state, "parent_id": parent.replace(it.snapshot.id)});
        it.render(call.parent.id()).merged(checkpoint)
    };
    Ok(load(&call, call.parent.id()).await?.iter().map(render).collect())
}

async fn disks(call: Call) -> Result<Vec<Value>> {
    let vm = call.parent["vm"].id();
    let (backup, mut disks) = (find(&call, vm, call.parent.text("_backup")).await?, Vec::new());
    for id in &backup.record.disks {
        let Some(disk) = if_visible(call.lookup("disks", id).await)? else { continue };
        let mode = if backup.source(&call, vm, id).await?.since.is_some() { "incremental" } else { "full" };
        disks.push(disk.merged(json!({"backup_mode": mode})));
    }
    Ok(disks)
}

async fn add(call: Call) -> Result<String> {
    let (input, vm_id) = (&call.input, call.parent.id());
    let (vm, mut existing_backups) = (Vm::load(&call, vm_id).await?, load(&call, vm_id).await?);
    let (id, from_checkpoint) =
        (input.uuid("id")?.unwrap_or_else(|| call.backend.new_id()), input.uuid("from_checkpoint_id")?);
    let disks: Vec<_> =
        input.element_paths("disks/disk").iter().map(|path| input.take(path).id().to_lowercase()).collect();
    if disks.is_empty() || !disks.iter().all(|id| vm.exclusive_disk_ids().any(|vm_disk| vm_disk == id)) {
        return Err(input.invalid("disks", "must have the ids of active, writable and unshared disks of the VM"));
    }
    if from_checkpoint.is_some_and(|from_checkpoint| {
        existing_backups.iter().all(|it| it.snapshot.id.0 != from_checkpoint || it.phase() == "failed")
    }) {
        return Err(input.invalid("from_checkpoint_id", "is not a checkpoint of the VM; make a full backup"));
    }
    // As in oVirt, the option concerns only the freeze of a running guest, not how a stopped one has ended.
    let requires_consistency = input.is_set("?require_consistency")? && vm.status != VmStatus::Down;
    input.ignore_elements(&["?use_active"]);
    let body = json!({"name": format!("{SNAPSHOT_PREFIX}{id}"), "note": input.text("description")?});
    // A client that has lost the response repeats the request with its id.
    if let Some(duplicate) = existing_backups.iter().find(|it| it.id == id.to_string()) {
        match duplicate.phase() {
            "ready" if (duplicate.record.from_checkpoint, &duplicate.record.disks) == (from_checkpoint, &disks) => {
                return Ok(id.to_string());
            }
            "failed" => {}
            _ => return Err(Fault::conflict(format!("the VM has another backup with the id {id}; choose a new id"))),
        }
    }
    require_finalized(&call, vm_id).await?;
    // A backup whose request ended early cannot be used, and must not displace a checkpoint that can.
    for failed in existing_backups.extract_if(.., |it| it.phase() == "failed").collect::<Vec<_>>() {
        snapshots::delete(&call, vm_id, &failed.snapshot.id.to_string()).await?;
    }
    let surplus = (existing_backups.len() + 1).saturating_sub(CHECKPOINTS_MAX);
    let expired: Vec<_> = existing_backups
        .iter()
        .map(|it| it.snapshot.id.0)
        .filter(|id| Some(*id) != from_checkpoint)
        .take(surplus)
        .collect();
    for checkpoint in expired {
        snapshots::delete(&call, vm_id, &checkpoint.to_string()).await?;
    }
    let snapshot = snapshots::create_snapshot(&call, vm_id, body).await?;
    if requires_consistency && snapshot.consistency == Consistency::Crash {
        snapshots::delete(&call, vm_id, &snapshot.id.to_string()).await?;
        return Err(Fault::conflict("the guest agent did not freeze the file systems; omit `require_consistency`"));
    }
    let remaining_backups = load(&call, vm_id).await?;
    let stale_records =
        with_prefix(&vm.annotations, KEY_PREFIX).filter(|(id, _)| remaining_backups.iter().all(|it| it.id != *id));
    let mut values: Value = stale_records.map(|(id, _)| (format!("{KEY_PREFIX}{id}"), "")).collect();
    values[format!("{KEY_PREFIX}{id}")] = json!(Record { from_checkpoint, disks, is_open: true }).to_string().into();
    vm::annotate(&call, vm_id, values).await.map(|()| id.to_string())
}

async fn finalize(call: Call) -> Result {
    let Backup { id, record, .. } = find(&call, call.parent.id(), call.item.id()).await?;
    let record = json!(Record { is_open: false, ..record }).to_string();
    vm::annotate(&call, call.parent.id(), json!({format!("{KEY_PREFIX}{id}"): record})).await
}

async fn remove_checkpoint(call: Call) -> Result {
    require_finalized(&call, call.parent.id()).await?;
    snapshots::delete(&call, call.parent.id(), call.item.id()).await
}
