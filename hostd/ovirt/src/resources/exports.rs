//! The VMs and templates of a storage domain. Those of an export domain are the manual backups in its repository.

use hostd_api::backup::{BackupDetails, BackupKind, BackupTaskView, LedgerEntryView};
use hostd_api::storage::JobStatus;
use serde_json::{Value, json};

use super::export_domains::{is_export, path};
use super::vm::{self, Vm};
use super::{ZERO_ID, backups, snapshots};
use crate::call::{Call, JOB_FINISH_TIMEOUT, JOB_START_TIMEOUT};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::{Tree, time};
use crate::{Fault, Result};

pub(super) fn collections() -> Vec<Collection> {
    let collection = |path, singular, kind| {
        Collection::new(path, singular, move |call| list(call, kind))
            .on_remove(move |call| remove(call, kind))
            .action("import", move |call| import(call, kind))
            .action("register", move |call| import(call, kind))
    };
    vec![
        collection("storagedomains/*/vms", "vm", BackupKind::Vm),
        collection("storagedomains/*/templates", "template", BackupKind::Template),
    ]
}

fn object_id(entry: &LedgerEntryView) -> &str {
    entry.backup.vm_id.trim_start_matches("template:")
}

/// Oldest first. The backups of a schedule are not exports, so that no client deletes them.
async fn load_exports(call: &Call, domain: &Value, kind: BackupKind) -> Result<Vec<LedgerEntryView>> {
    let ledger = call.read_list::<LedgerEntryView>(&format!("{}/ledger", path(domain))).await?;
    let is_export =
        |it: &&LedgerEntryView| it.kind == kind && it.backup.schedule.is_none() && it.salvaged_from.is_none();
    Ok(ledger.iter().filter(is_export).filter(|it| !it.missing).cloned().collect())
}

async fn list(call: Call, kind: BackupKind) -> Result<Vec<Value>> {
    if !is_export(&call.parent) {
        // `quorate storage import` registers all that it finds.
        return if call.query.flags.contains(&"unregistered") {
            Ok(Vec::new())
        } else {
            list_registered(&call, kind).await
        };
    }
    let mut items: Vec<Value> = Vec::new();
    for entry in load_exports(&call, &call.parent, kind).await? {
        let backup = &entry.backup;
        let (name, version) =
            backup.vm.split_once('@').map_or((&*backup.vm, None), |(name, version)| (name, Some(version)));
        items.retain(|older| older.id() != object_id(&entry));
        items.push(json!({
            "id": object_id(&entry), "name": name, "creation_time": time(backup.at), "_backup": backup.id,
            "version": version.map(|number| json!({"version_number": number})),
            "status": match kind {
                BackupKind::Vm => "down",
                _ if backup.damaged => "illegal",
                _ => "ok",
            },
            "storage_domain": {"id": call.parent.id()},
        }));
    }
    Ok(items)
}

/// Those with a disk on the data domain.
async fn list_registered(call: &Call, kind: BackupKind) -> Result<Vec<Value>> {
    let disks = call.items_where("disks", |it| it["_storage"] == call.parent["name"]).await?;
    if kind == BackupKind::Template {
        let has_disk = |it: &Value| {
            let name = format!("{}@{}", it.text("name"), it.at("version/version_number"));
            disks.iter().any(|disk| disk["_template"] == name)
        };
        return call.items_where("templates", has_disk).await;
    }
    let data_disks = disks.iter().filter(|it| it["content_type"] == "data");
    let names: std::collections::BTreeSet<_> =
        data_disks.flat_map(|it| it["_all_vms"].elements()).filter_map(Value::as_str).collect();
    let mut vms = Vec::new();
    for name in names {
        if let Some(vm) = if_visible(Vm::load(call, name).await)? {
            vms.extend(if_visible(call.lookup("vms", &vm.id.to_string()).await)?);
        }
    }
    Ok(vms)
}

fn require_active_export(domain: &Value) -> Result {
    let name = domain.text("name");
    match domain.text("status") {
        _ if !is_export(domain) => Err(Fault::conflict(format!(
            "{name} is a data domain, whose VMs and templates are all registered; use an export domain"
        ))),
        "active" => Ok(()),
        status => Err(Fault::conflict(format!("the export domain {name} is {status}; attach and activate it first"))),
    }
}

async fn exports_of_item(call: &Call, domain: &Value, kind: BackupKind) -> Result<Vec<LedgerEntryView>> {
    Ok(load_exports(call, domain, kind).await?.into_iter().filter(|it| object_id(it) == call.item.id()).collect())
}

async fn delete_exports(call: &Call, domain: &Value, entries: Vec<LedgerEntryView>) -> Result {
    for entry in entries {
        call.delete(&format!("{}/backups/{}", path(domain), entry.backup.id)).await?;
    }
    Ok(())
}

async fn remove(call: Call, kind: BackupKind) -> Result {
    require_active_export(&call.parent)?;
    delete_exports(&call, &call.parent, exports_of_item(&call, &call.parent, kind).await?).await
}

pub(super) async fn export_vm(call: Call) -> Result {
    // The SDKs send `export_to_path_on_host` to this action.
    if call.input.has("directory") {
        return super::ova::export_vm(call).await;
    }
    let has_snapshots = snapshots::views(&call, call.item.id()).await?.iter().any(|it| !backups::is_checkpoint(it));
    if !call.input.is_set("discard_snapshots")? && has_snapshots {
        return Err(call.input.invalid("discard_snapshots", "must be true, because an export has no snapshots"));
    }
    export(&call, BackupKind::Vm, "vms").await
}

pub(super) async fn export_template(call: Call) -> Result {
    if call.input.has("directory") {
        return super::ova::export_template(call).await;
    }
    if call.item.id() == ZERO_ID {
        return Err(Fault::conflict("the template Blank cannot be exported; every site has it"));
    }
    export(&call, BackupKind::Template, "templates").await
}

/// Returns when the export is complete. An earlier one is deleted only then.
async fn export(call: &Call, kind: BackupKind, collection: &str) -> Result {
    let domain = call.required_reference("storage_domain", "storagedomains").await?;
    let replaces = call.input.is_set("exclusive")?;
    require_active_export(&domain)?;
    let mut previous_exports = exports_of_item(call, &domain, kind).await?;
    if !previous_exports.is_empty() && !replaces {
        let (noun, name) = (kind.noun(), domain.text("name"));
        return Err(Fault::conflict(format!("the {noun} is already in {name}; set `exclusive` to replace it")));
    }
    let body = json!({"repository": domain["name"]});
    let task = call.write("POST", &format!("{collection}/{}/backups", call.item.id()), body).await?.seq;
    let mut remaining_wait = JOB_FINISH_TIMEOUT;
    let new_backup = loop {
        let view: BackupTaskView = call.read_item(&format!("backup-tasks/{task}?min_seq={task}")).await?;
        match view.status {
            JobStatus::Done => break view.stored,
            JobStatus::Failed => {
                return Err(Fault::conflict(format!("the export failed: {}", view.detail.unwrap_or_default())));
            }
            _ if call.sleep_if_time_remains(&mut remaining_wait).await => {}
            _ => return Err(Fault::new(504, format!("backup task {task} is still running; see `quorate task list`"))),
        }
    };
    previous_exports.retain(|old| !old.protected && new_backup.as_ref().is_some_and(|new| new.id != old.backup.id));
    delete_exports(call, &domain, previous_exports).await
}

/// Consumes `vnic_profile_mappings`. Returns the replacements of the networks that the export uses.
async fn read_network_mappings(call: &Call, backup: &str) -> Result<Value> {
    let mut networks = json!({});
    for mapping in call.input.element_paths("vnic_profile_mappings/vnic_profile_mapping") {
        let element = |name| format!("{mapping}/{name}");
        let source = super::dns_label(&call.input.required(&element("source_network_name"))?);
        let target = call.required_reference(&element("target_vnic_profile"), "vnicprofiles").await?;
        call.input.take(&element("source_network_profile_name"));
        // A restore gives a NIC that changes its network the default profile.
        if target["_profile"] != statemachine::state::Nic::DEFAULT_PROFILE {
            let reason = "must be the default profile of its network; change the NIC after the import";
            return Err(call.input.invalid(&element("target_vnic_profile"), reason));
        }
        if call.read_item::<BackupDetails>(backup).await?.networks.contains(&source) {
            networks[source] = target["_network"].clone();
        }
    }
    Ok(networks)
}

async fn import(call: Call, kind: BackupKind) -> Result {
    require_active_export(&call.parent)?;
    let (input, element) = (&call.input, if kind == BackupKind::Vm { "vm" } else { "template" });
    let backup = format!("{}/backups/{}", path(&call.parent), call.item.text("_backup"));
    let storage = match call.optional_reference("storage_domain", "storagedomains").await? {
        Some(domain) => Some(super::storage_domains::require_data_domain(input, "storage_domain", &domain)?),
        None => None,
    };
    let (cluster, is_copy) = (call.optional_reference("cluster", "clusters").await?, input.is_set("clone")?);
    // An export has no snapshots, and its id is in the path.
    input.ignore_elements(&["collapse_snapshots", "allow_partial_import", &format!("{element}/id")]);
    let name = input.trimmed_text(&format!("{element}/name"))?;
    let restore = format!("{backup}/restore");
    if kind == BackupKind::Template {
        let name = name.filter(|name| is_copy || call.item["name"] != *name);
        if is_copy && name.is_none() {
            return Err(input.missing("template/name"));
        }
        return call.start_job(&restore, json!({"name": name, "storage": storage})).await.map(drop);
    }
    let name = name.unwrap_or_else(|| call.item.text("name").to_owned());
    vm::require_distinct_name(&call, &name, "").await?;
    let (networks, replaces_macs) = (read_network_mappings(&call, &backup).await?, input.is_set("reassign_bad_macs")?);
    let exists = if_visible(Vm::load(&call, call.item.id()).await)?.is_some();
    if exists && !is_copy && !replaces_macs {
        return Err(Fault::conflict("the exported VM still exists; set `clone` to import a copy"));
    }
    let body = json!({
        "mode": if is_copy || exists { "copy" } else { "recreate" }, "name": name, "storage": storage,
        "cluster": cluster.as_ref().map(Tree::key), "networks": networks,
    });
    let written = match call.write("POST", &restore, body.clone()).await {
        Err(fault) if replaces_macs && fault.detail.contains("MAC address") => {
            call.write("POST", &restore, body.merged(json!({"mode": "copy"}))).await?
        }
        written => written?,
    };
    call.wait_for_job(written.seq, JOB_START_TIMEOUT).await.map(drop)
}
