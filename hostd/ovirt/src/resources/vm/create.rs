//! Creates, clones and removes VMs.

use hostd_api::Problem;
use serde_json::{Value, json};
use statemachine::storage::{DISK_PREFIX, StoredDisk};

use super::settings::{self, OS_TYPE, Settings, TEMPLATE, TYPE};
use super::{DEFAULT_MEMORY_MIB, Vm};
use crate::call::Call;
use crate::resources::{ZERO_ID, disks, quotas, snapshots};
use crate::site::{encoded, if_visible};
use crate::wire::Tree;
use crate::{Fault, Result};

/// Consumes the `disk_attachments` that specify where the copies of a template's or VM's disks go.
pub(in crate::resources) async fn read_target_domain(call: &Call) -> Result<Option<String>> {
    let mut domains = Vec::new();
    for path in call.input.each("disk_attachments/disk_attachment") {
        call.input.part(&path).accept_hints(&["id", "disk/id", "disk/image_id", "disk/format", "disk/sparse"]);
        domains.extend(disks::read_domain(call, &format!("{path}/disk/")).await?);
    }
    domains.dedup();
    match domains.len() {
        0 | 1 => Ok(domains.pop()),
        _ => Err(call.input.invalid("disk_attachments", "must name one storage domain; move single disks afterwards")),
    }
}

/// The request names only the snapshot, so all VMs are searched.
async fn vm_of_snapshot(call: &Call, snapshot: &str) -> Result<Value> {
    for vm in super::ids(call, "").await? {
        if if_visible(snapshots::views(call, &vm).await)?.iter().flatten().any(|it| it.id.to_string() == snapshot) {
            return call.lookup("vms", &vm).await;
        }
    }
    Err(call.input.invalid("snapshots/snapshot", "is not a snapshot of any VM"))
}

pub(super) async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    let body = json!({"name": input.required("name")?, "id": input.uuid("id")?});
    super::require_distinct_name(&call, body.text("name"), "").await?;
    let (mut settings, full) = (Settings::read(&call).await?, input.is_set("?clone")?);
    let cluster = call.required_reference("cluster", "clusters").await?;
    input.drop_unchanged(&json!({"quota": {"id": quotas::id_of_cluster(cluster.id())}}));
    let template = call.referenced("template", "templates").await?.filter(|it| it.id() != ZERO_ID);
    let source = match input.each("snapshots/snapshot").first().map(|path| input.take(path)) {
        Some(snapshot) => {
            let vm = vm_of_snapshot(&call, snapshot.id()).await?;
            Some((json!({"snapshot": {"vm": vm.id(), "snapshot": snapshot.id()}}), vm))
        }
        None => template.map(|template| (json!({"template": template.id()}), template)),
    };
    let (id, job) = match source {
        Some((from, source)) => {
            inherit(&mut settings, &source);
            settings.annotations[TEMPLATE] = from["template"].clone();
            let (storage, spec) = (read_target_domain(&call).await?, json!({"memory_mib": settings.memory_mib()}));
            let body = body.merged(json!({"from": from, "full": full, "storage": storage, "spec": spec}));
            let written = call.write("POST", &format!("clusters/{}/clones", encoded(cluster.key())), body).await?;
            (written.id.unwrap_or_default(), Some(written.seq))
        }
        None => (define(&call, body, &cluster, &settings).await?, None),
    };
    configure(&call, &id, settings, job).await.map(|()| id)
}

fn inherit(settings: &mut Settings, source: &Value) {
    for (key, path) in [(OS_TYPE, "os/type"), (TYPE, "type")] {
        if settings.annotations[key].is_null() {
            settings.annotations[key] = source.at(path).clone();
        }
    }
}

/// Applies the settings to the new VM, whose disks `job` copies. A VM whose settings are rejected is deleted again.
async fn configure(call: &Call, id: &str, settings: Settings, job: Option<statemachine::Seq>) -> Result {
    let mut running = None;
    if let Some(job) = job {
        running = (!call.wait_for_job(job, crate::call::SHORT_WAIT).await?).then_some(job);
    }
    let Err(fault) = settings.apply(call, &Vm::load(call, id).await?, None).await else { return Ok(()) };
    if let Some(job) = running {
        // Only a site admin may cancel it. A job that is canceled or fails takes its VM along.
        if_visible(call.post(&format!("jobs/{job}/cancel"), json!({})).await)?;
        let _ = call.finish_job(job).await;
    }
    Err(call.undo_creation(&format!("vms/{id}"), fault).await)
}

/// Like oVirt's, the VM starts without disks and with an empty CD-ROM drive.
async fn define(call: &Call, body: Value, cluster: &Value, settings: &Settings) -> Result<String> {
    let is_uefi = settings.is_uefi.unwrap_or(false);
    let machine = settings::machine(is_uefi, site_has_version_3(call, body.text("name"), cluster).await?);
    let variables = if is_uefi { Some(create_variables(call, body.text("name"), cluster).await?) } else { None };
    let spec = json!({
        "machine": machine, "cdroms": [""],
        "memory_mib": settings.memory_mib().unwrap_or(DEFAULT_MEMORY_MIB),
        "uefi_variables": variables.as_ref().map(|id| format!("{DISK_PREFIX}{id}")),
    });
    match (
        call.write("POST", "vms", body.merged(json!({"cluster": cluster["_number"], "spec": spec}))).await,
        variables,
    ) {
        (Err(fault), Some(id)) => Err(call.undo_creation(&format!("disks/{id}"), fault).await),
        (written, _) => Ok(written?.id.unwrap_or_default()),
    }
}

/// A dry run shows it, because not every user may read the feature level. The real request reports any other error.
async fn site_has_version_3(call: &Call, name: &str, cluster: &Value) -> Result<bool> {
    let spec = json!({"machine": settings::machine(false, true), "cdroms": [""]});
    let body = json!({"name": name, "cluster": cluster["_number"], "spec": spec, "dry_run": true});
    let (_, response) = call.backend.send("POST", "vms", Some(body)).await?;
    Ok(!serde_json::from_slice::<Problem>(&response).is_ok_and(|problem| problem.code() == "feature-level"))
}

/// Quorate would put the UEFI variables beside the first disk, which does not exist yet.
async fn create_variables(call: &Call, vm: &str, cluster: &Value) -> Result<String> {
    let is_usable = |it: &Value| it["_data_center"] == cluster["_data_center"] && it["status"] == "active";
    let domains = call.all_where("storagedomains", |it| is_usable(it) && it.text("storage/type") != "localfs").await?;
    let body = json!({
        "name": format!("{vm:.40}-efivars-{:.8}", call.backend.new_id().to_string()), "with_vm": true,
        "storage": domains.iter().max_by_key(|it| it["available"].as_u64()).map(Tree::id),
        "bytes": StoredDisk::VARIABLES_BYTES, "allocation": "preallocated",
    });
    Ok(call.run_job("POST", "disks", body).await?.id.unwrap_or_default())
}

pub(super) async fn clone(mut call: Call) -> Result {
    call.expected = json!({"discard_snapshots": true}).into();
    let storage = call.referenced("storage_domain", "storagedomains").await?;
    let (name, mut settings) = (call.input.required("vm/name")?, Settings::read(&call.part("vm", json!({}))).await?);
    super::require_distinct_name(&call, &name, "").await?;
    inherit(&mut settings, &call.item);
    let body = json!({"name": name, "from": {"vm": call.item.id()}, "storage": storage.as_ref().map(Tree::id)});
    let written = call.write("POST", "clones", body).await?;
    configure(&call, &written.id.unwrap_or_default(), settings, Some(written.seq)).await
}

/// As in oVirt, the VM's disks are deleted with it, unless `detach_only` is set.
pub(super) async fn remove(call: Call) -> Result {
    let (vm, keeps_disks) = (Vm::load(&call, call.item.id()).await?, call.input.is_set("?detach_only")?);
    call.input.accept_hints(&["?force"]);
    if keeps_disks {
        call.write("DELETE", &vm.path(), json!({"dry_run": true})).await?;
        call.patch(&vm.path(), json!({"spec": {"disks": []}})).await?;
        return call.delete(&vm.path()).await;
    }
    call.delete(&vm.path()).await?;
    for disk in vm.own_disks().collect::<Vec<_>>() {
        // Quorate has deleted those that were created with the VM.
        if if_visible(call.lookup("disks", disk).await)?.is_some() {
            let kept =
                |it: Fault| Fault { detail: format!("the VM is deleted, but not disk {disk}: {}", it.detail), ..it };
            call.delete(&format!("disks/{disk}")).await.map_err(kept)?;
        }
    }
    Ok(())
}
