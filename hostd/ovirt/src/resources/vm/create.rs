//! Creates, clones and removes VMs.

use serde_json::{Value, json};
use statemachine::state::{Annotations, Disk, Nic};
use statemachine::storage::{DISK_PREFIX, StoredDisk};

use super::settings::{self, Settings, TEMPLATE_KEY};
use super::{DEFAULT_MEMORY_MIB, Vm, boot, copies, placement};
use crate::call::Call;
use crate::resources::{ZERO_ID, disks, quotas, snapshots, templates};
use crate::site::{if_visible, percent_encoded};
use crate::stored::RequestedElements;
use crate::wire::Tree;
use crate::{Fault, Result};

/// What a new VM takes from its template or original, besides the definition that Quorate copies.
#[derive(Default)]
struct CloneSource {
    annotations: Annotations,
    disks: Vec<Disk>,
    /// The NICs that replace those of the definition.
    nics: Option<Vec<Nic>>,
}

impl CloneSource {
    async fn from_vm(call: &Call, id: &str) -> Result<CloneSource> {
        let vm = Vm::load(call, id).await?;
        let mut annotations = copies::inheritable_annotations(&vm);
        annotations.extend(vm.annotation(TEMPLATE_KEY).map(|id| (TEMPLATE_KEY.to_owned(), id.to_owned())));
        Ok(CloneSource { annotations, disks: vm.spec.disks.clone(), nics: None })
    }

    async fn from_template(call: &Call, id: &str) -> Result<CloneSource> {
        let (annotations, disks) =
            (templates::inherited_annotations(call, id).await?, templates::devices(call, id).await?.disks);
        Ok(CloneSource { annotations, disks, nics: templates::nic_overrides(call, id).await? })
    }

    async fn apply(self, call: &Call, id: &str) -> Result {
        super::annotate(call, id, json!(self.annotations)).await?;
        if self.nics.is_none() && self.disks.is_empty() {
            return Ok(());
        }
        let vm = Vm::load(call, id).await?;
        if let Some(nics) = self.nics.filter(|nics| *nics != vm.spec.nics) {
            let is_removed_nic =
                |id: &String| vm.spec.nics.iter().any(|it| it.id == *id) && nics.iter().all(|it| it.id != *id);
            let boot_order: Vec<_> = vm.spec.boot_order.iter().filter(|id| !is_removed_nic(id)).collect();
            call.patch(&vm.path(), json!({"spec": {"nics": nics, "boot_order": boot_order}})).await?;
            boot::sync_boot_order(call, &vm).await?;
        }
        copies::copy_disk_metadata(call, &self.disks, &vm.spec.disks).await
    }
}

/// Consumes the `disk_attachments` that specify where the copies of a template's or VM's disks go.
pub(in crate::resources) async fn read_target_domain(call: &Call) -> Result<Option<String>> {
    let mut domains = Vec::new();
    for path in call.input.element_paths("disk_attachments/disk_attachment") {
        call.input.part(&path).ignore_elements(&["id", "disk/id", "disk/image_id", "disk/format", "disk/sparse"]);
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
    for vm in super::search_ids(call, "").await? {
        if if_visible(snapshots::views(call, &vm).await)?.iter().flatten().any(|it| it.id.to_string() == snapshot) {
            return call.lookup("vms", &vm).await;
        }
    }
    Err(call.input.invalid("snapshots/snapshot", "is not a snapshot of any VM"))
}

pub(super) async fn add(call: Call) -> Result<String> {
    if super::ovf::is_requested(&call) {
        return super::ovf::add(call).await;
    }
    let input = &call.input;
    let body = json!({"name": input.required("name")?, "id": input.uuid("id")?});
    super::require_distinct_name(&call, body.text("name"), "").await?;
    let is_full_clone = input.is_set("?clone")?;
    let cluster = call.required_reference("cluster", "clusters").await?;
    let quota = quotas::read(&call, "quota").await?;
    let template = call.optional_reference("template", "templates").await?;
    let template = template.as_ref().map_or(ZERO_ID, Tree::id);
    let (from, source, mut defaults) =
        match input.element_paths("snapshots/snapshot").first().map(|path| input.take(path)) {
            Some(snapshot) => {
                let vm = vm_of_snapshot(&call, snapshot.id()).await?;
                let from = json!({"snapshot": {"vm": vm.id(), "snapshot": snapshot.id()}});
                (Some(from), CloneSource::from_vm(&call, vm.id()).await?, json!({}))
            }
            None => {
                let from = (template != ZERO_ID).then(|| json!({"template": template}));
                (
                    from,
                    CloneSource::from_template(&call, template).await?,
                    templates::settings(&call, "template", template).await?,
                )
            }
        };
    if from.is_none() && defaults.at("bios/type").is_null() {
        defaults.set("bios/type", cluster["bios_type"].clone());
    }
    if input.peek("bios/type") == "cluster_default" {
        input.take("bios/type");
    }
    let settings = Settings::read_with_defaults(&call, defaults).await?;
    let (id, job) = match from {
        Some(from) => {
            let (storage, spec) = (read_target_domain(&call).await?, settings.clone_memory_spec(&source.annotations));
            let body = body.merged(json!({"from": from, "full": is_full_clone, "storage": storage, "spec": spec}));
            let project = quotas::prepare_project_query(&call, quota.as_ref()).await?;
            let path = format!("clusters/{}/clones{project}", percent_encoded(cluster.key()));
            let written = call.write("POST", &path, body).await?;
            (written.id.unwrap_or_default(), Some(written.seq))
        }
        None => (
            define(&call, body, &cluster, &settings, &quotas::prepare_project_query(&call, quota.as_ref()).await?)
                .await?,
            None,
        ),
    };
    configure(&call, &id, source, settings, job).await.map(|()| id)
}

/// Applies the settings to the new VM, whose disks `job` copies. A VM whose settings are rejected is deleted again.
async fn configure(
    call: &Call,
    id: &str,
    source: CloneSource,
    settings: Settings,
    job: Option<statemachine::Seq>,
) -> Result {
    let mut running_job = None;
    if let Some(job) = job {
        running_job = (!call.wait_for_job(job, crate::call::JOB_START_TIMEOUT).await?).then_some(job);
    }
    let configured = async {
        source.apply(call, id).await?;
        settings.apply(call, &Vm::load(call, id).await?, None).await
    };
    let Err(fault) = configured.await else { return Ok(()) };
    if let Some(job) = running_job {
        // Only a site admin may cancel it. A job that is canceled or fails takes its VM along.
        if_visible(call.post(&format!("jobs/{job}/cancel"), json!({})).await)?;
        let _ = call.await_job_completion(job).await;
    }
    if let Ok(vm) = Vm::load(call, id).await {
        // The first fault is the one to report.
        let _ = placement::delete_host_group(call, &vm).await;
    }
    Err(call.undo_creation(&format!("vms/{id}"), fault).await)
}

/// Like oVirt's, the VM starts without disks and with an empty CD-ROM drive.
async fn define(call: &Call, body: Value, cluster: &Value, settings: &Settings, project_query: &str) -> Result<String> {
    let is_uefi = settings.is_uefi.unwrap_or(false);
    let machine = settings::machine_type(is_uefi, true);
    let variables =
        if is_uefi { Some(create_uefi_variables_disk(call, body.text("name"), cluster).await?) } else { None };
    let spec = json!({
        "machine": machine, "cdroms": [""],
        "memory_mib": settings.memory_mib().unwrap_or(DEFAULT_MEMORY_MIB),
        "uefi_variables": variables.as_ref().map(|id| format!("{DISK_PREFIX}{id}")),
    });
    match (
        call.write(
            "POST",
            &format!("vms{project_query}"),
            body.merged(json!({"cluster": cluster["_number"], "spec": spec})),
        )
        .await,
        variables,
    ) {
        (Err(fault), Some(id)) => Err(call.undo_creation(&format!("disks/{id}"), fault).await),
        (written, _) => Ok(written?.id.unwrap_or_default()),
    }
}

/// Quorate would put the UEFI variables beside the first disk, which does not exist yet.
async fn create_uefi_variables_disk(call: &Call, vm: &str, cluster: &Value) -> Result<String> {
    let is_usable = |it: &Value| it["_data_center"] == cluster["_data_center"] && it["status"] == "active";
    let domains =
        call.items_where("storagedomains", |it| is_usable(it) && it.text("storage/type") != "localfs").await?;
    let body = json!({
        "name": format!("{vm:.40}-efivars-{:.8}", call.backend.new_id().to_string()), "with_vm": true,
        "storage": domains.iter().max_by_key(|it| it["available"].as_u64()).map(Tree::id),
        "bytes": StoredDisk::VARIABLES_BYTES, "allocation": "preallocated",
    });
    Ok(call.run_job("POST", "disks", body).await?.id.unwrap_or_default())
}

pub(super) async fn clone(mut call: Call) -> Result {
    call.expected = json!({"discard_snapshots": true}).into();
    let storage = call.optional_reference("storage_domain", "storagedomains").await?;
    let requested = RequestedElements::read(&call.input.part("vm"), "vm")?;
    let (name, settings) = (call.input.required("vm/name")?, Settings::read(&call.for_element("vm", json!({}))).await?);
    super::require_distinct_name(&call, &name, "").await?;
    let source = CloneSource::from_vm(&call, call.item.id()).await?;
    let body = json!({"name": name, "from": {"vm": call.item.id()}, "storage": storage.as_ref().map(Tree::id)});
    let written = call.write("POST", "clones", body).await?;
    let id = written.id.unwrap_or_default();
    configure(&call, &id, source, settings, Some(written.seq)).await?;
    requested.write_if_changed(&call.with_item(call.find_item(&id).await?), false).await.map(drop)
}

/// As in oVirt, the VM's disks are deleted with it, unless `detach_only` is set.
pub(super) async fn remove(call: Call) -> Result {
    let (vm, keeps_disks) = (Vm::load(&call, call.item.id()).await?, call.input.is_set("?detach_only")?);
    call.input.ignore_elements(&["?force"]);
    if keeps_disks {
        call.write("DELETE", &vm.path(), json!({"dry_run": true})).await?;
        call.patch(&vm.path(), json!({"spec": {"disks": []}})).await?;
    }
    call.delete(&vm.path()).await?;
    placement::delete_host_group(&call, &vm).await?;
    super::snapshot_disks::delete_after_vm(&call, &vm).await?;
    if keeps_disks {
        return Ok(());
    }
    for disk in vm.exclusive_disk_ids().collect::<Vec<_>>() {
        // Quorate has deleted those that were created with the VM.
        if if_visible(call.lookup("disks", disk).await)?.is_some() {
            let with_context =
                |it: Fault| Fault { detail: format!("the VM is deleted, but not disk {disk}: {}", it.detail), ..it };
            call.delete(&format!("disks/{disk}")).await.map_err(with_context)?;
        }
    }
    Ok(())
}
