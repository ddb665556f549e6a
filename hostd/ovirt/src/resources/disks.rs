//! Disks on storage domains. The collection also has the direct LUNs of [`luns`].

use std::collections::BTreeMap;

use hostd_api::annotations::AnnotationsView;
use hostd_api::project::ProjectObjectKind;
use hostd_api::storage::{DiskStatus, DiskView, DomainView};
use serde_json::{Value, json};
use statemachine::state::Annotations;
use statemachine::storage::{Allocation, DiskContent};
use statemachine::view::VmStatus;

use super::disk_profiles::PROFILE_KEY;
use super::vm::Vm;
use super::{MIB, ZERO_ID, data_centers, disk_profiles, luns, read_annotation_value, storage_domains};
use crate::call::{Call, is_blank, with_prefix};
use crate::collection::Collection;
use crate::search::Field::{Choice, Number, Text};
use crate::site::{if_visible, percent_encoded};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// oVirt's alias, which need not be unique. It applies while the disk has the name in [`ALIASED_NAME_KEY`].
pub(super) const ALIAS_KEY: &str = "ovirt/alias";
pub(super) const ALIASED_NAME_KEY: &str = "ovirt/alias_of";
pub(super) const DESCRIPTION_KEY: &str = "ovirt/description";
/// The requested size. It applies while it rounds up to the disk's, or Terraform would replace the disk.
const REQUESTED_SIZE_KEY: &str = "ovirt/size";
/// Set for a preallocated disk that was requested as `cow`. Quorate preallocates only raw files.
const PREALLOCATED_COW_KEY: &str = "ovirt/preallocated_cow";
/// Followed by the id of a VM to which the disk has an inactive attachment.
pub(super) const INACTIVE_IN_VM_PREFIX: &str = "ovirt/inactive_in/";
pub(super) const IS_COW_BY_FORMAT: &[(&str, bool)] = &[("cow", true), ("raw", false)];

pub(super) fn collections() -> Vec<Collection> {
    let disks = Collection::new("disks", "disk", list)
        .on_get(get)
        .with_search_fields(&[
            ("alias", Text("alias")),
            ("storage", Text("_storage")),
            ("datacenter", Text("_data_center")),
            ("vm_names", Text("_all_vms")),
            ("number_of_vms", Number("_vm_count")),
            ("provisioned_size", Number("provisioned_size")),
            ("disk_type", Choice("storage_type", "image lun cinder managed_block_storage")),
            ("disk_content_type", Choice("content_type", "data iso ovf_store")),
            ("status", Choice("status", "ok locked illegal")),
            ("format", Choice("format", "cow raw")),
            ("shareable", Choice("shareable", "true false")),
        ])
        .constants(constant_elements())
        .on_add(add)
        .on_update(update)
        .on_remove(remove)
        .action("copy", copy)
        .action("move", move_disk)
        .action("sparsify", sparsify);
    let files = |call: Call| async move {
        let file = |it: &Value| json!({"id": it.id(), "name": it["name"], "type": "iso"});
        Ok(list_in_domain(call).await?.iter().filter(|it| it["content_type"] == "iso").map(file).collect())
    };
    vec![
        disks,
        Collection::new("storagedomains/*/disks", "disk", list_in_domain).on_remove(remove),
        Collection::new("storagedomains/*/files", "file", files),
    ]
}

/// `quorate storage import` registers all disks that it finds.
async fn list_in_domain(call: Call) -> Result<Vec<Value>> {
    let is_listed = !call.query.flags.contains(&"unregistered");
    call.items_where("disks", |it| is_listed && it["_storage"] == call.parent["name"]).await
}

pub(super) fn format_elements(allocation: Allocation) -> Value {
    let format = super::option_name(IS_COW_BY_FORMAT, allocation == Allocation::Thin);
    json!({"format": format, "sparse": allocation != Allocation::Preallocated})
}

pub(super) fn constant_elements() -> Value {
    json!({"storage_type": "image", "propagate_errors": false})
}

async fn render(call: &Call, disk: &DiskView, annotations: &Annotations) -> Result<Value> {
    let name = annotations
        .get(ALIAS_KEY)
        .filter(|_| annotations.get(ALIASED_NAME_KEY) == Some(&disk.name))
        .unwrap_or(&disk.name);
    // The items of `storagedomains` would cost a list of all disks.
    let (domains, owners) = (call.read_list::<DomainView>("storage").await?, data_centers::views(call).await?);
    let domain = domains.iter().find(|it| it.name == disk.storage);
    let mut format = format_elements(disk.layers.first().map_or(Allocation::Thin, |top| top.allocation));
    if format["sparse"] == false && annotations.contains_key(PREALLOCATED_COW_KEY) {
        format["format"] = "cow".into();
    }
    let status = match disk.status {
        DiskStatus::Ok => "ok",
        DiskStatus::Locked => "locked",
        DiskStatus::Illegal => "illegal",
    };
    // The log has the allocation only on LUNs. Clients require the element, and size their targets by it.
    let allocated = disk.layers.iter().map(|it| it.allocated_bytes).sum::<Option<u64>>().unwrap_or(disk.bytes);
    let requested = annotations.get(REQUESTED_SIZE_KEY).and_then(|text| text.parse::<u64>().ok());
    let size = requested.filter(|bytes| disk.bytes.checked_sub(*bytes).is_some_and(|padding| padding < MIB));
    let profile = disk_profiles::reference_for_disk(call, annotations, domain.map(|it| it.id.to_string())).await?;
    let mut all_vms = disk.vms.clone();
    for (vm, _) in with_prefix(annotations, INACTIVE_IN_VM_PREFIX).collect::<Vec<_>>() {
        all_vms.extend(if_visible(Vm::load(call, vm).await)?.map(|vm| vm.name.clone()));
    }
    Ok(format.merged(json!({
        "id": disk.id, "name": name, "alias": name, "_name": disk.name, "status": status, "content_type": disk.content,
        "description": annotations.get(DESCRIPTION_KEY).map_or("", String::as_str),
        "comment": Some(&disk.settings.comment).filter(|comment| !comment.is_empty()),
        "_delete_protected": disk.settings.delete_protected,
        "provisioned_size": size.unwrap_or(disk.bytes), "actual_size": allocated, "total_size": allocated,
        "backup": if disk.shareable || disk.content != DiskContent::Data { "none" } else { "incremental" },
        "shareable": disk.shareable, "wipe_after_delete": disk.wipe, "image_id": disk.layers.first().map(|top| top.id),
        "storage_domains": {"storage_domain": domain.map(|it| [reference("storagedomains", it.id)])},
        "disk_profile": profile, "_storage": disk.storage,
        "quota": super::quotas::reference_for_object(call, ProjectObjectKind::Disk, &disk.id.to_string()).await?,
        "_data_center": owners.iter().find(|it| it.storage.contains(&disk.storage)).map(|it| &it.name),
        "_layers": disk.layers.iter().map(|it| it.id).collect::<Vec<_>>(),
        "_vms": disk.vms, "_all_vms": all_vms, "_vm_count": all_vms.len(),
        "_bytes": disk.bytes, "_template": disk.template,
    })))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let annotations = call.read_list::<AnnotationsView>("annotations?object=disk").await?;
    let annotations: BTreeMap<_, _> = annotations.iter().map(|it| (&it.object, &it.values)).collect();
    let (mut disks, no_annotations) = (Vec::new(), Annotations::new());
    for disk in call.read_list::<DiskView>("disks").await?.iter() {
        if disk.content != DiskContent::Variables {
            disks.push(
                render(&call, disk, annotations.get(&format!("disk/{}", disk.id)).unwrap_or(&&no_annotations)).await?,
            );
        }
    }
    disks.extend(luns::list(&call).await?);
    Ok(disks)
}

async fn get(call: Call) -> Result<Value> {
    let disk: DiskView = match call.read_item(&format!("disks/{}", percent_encoded(call.item.id()))).await {
        Err(fault @ Fault { status: 403 | 404, .. }) => return luns::find(&call, call.item.id()).await?.ok_or(fault),
        result => result?,
    };
    if disk.content == DiskContent::Variables {
        return Err(Fault::not_found("disk", call.item.id()));
    }
    render(&call, &disk, &call.annotations(&format!("disk/{}", disk.id)).await?).await
}

/// Consumes the alias. Returns a free name for the disk, and the annotations that keep the alias if it differs.
async fn read_name(call: &Call, default: Option<&str>) -> Result<(Option<String>, Value)> {
    let candidates = [
        read_annotation_value(&call.input, "alias")?,
        read_annotation_value(&call.input, "name")?,
        default.map(str::to_owned),
    ];
    let Some(alias) = candidates.into_iter().flatten().find(|it| !it.is_empty()) else { return Ok((None, json!({}))) };
    let find_existing_disk =
        || async { if_visible(call.read::<Value>(&format!("disks/{}", percent_encoded(&alias))).await) };
    if statemachine::names::normalize_vm(&alias).is_ok()
        && alias.parse::<uuid::Uuid>().is_err()
        && find_existing_disk().await?.is_none()
    {
        return Ok((Some(alias), json!({})));
    }
    let name = format!("{:.50}_{:.8}", super::dns_label(&alias), call.backend.new_id().to_string());
    Ok((Some(name.clone()), json!({ALIAS_KEY: alias, ALIASED_NAME_KEY: name})))
}

async fn annotate(call: &Call, id: &str, values: Value) -> Result {
    call.patch(&format!("disks/{id}/annotations"), json!({"values": values})).await
}

/// Consumes `storage_domains`, of which a disk has one.
pub(super) async fn read_domain(call: &Call, path_prefix: &str) -> Result<Option<String>> {
    let path = match &call.input.element_paths(&format!("{path_prefix}storage_domains/storage_domain"))[..] {
        [first, ..] => first.clone(),
        [] => format!("{path_prefix}storage_domain"),
    };
    let domain = call.optional_reference(&path, "storagedomains").await?;
    domain.map(|domain| storage_domains::require_data_domain(&call.input, &path, &domain)).transpose()
}

async fn read_target_domain(call: &Call) -> Result<String> {
    if luns::is_lun(&call.item) {
        return Err(Fault::bad_request("a direct LUN cannot be copied or moved; copy its data in a guest"));
    }
    read_domain(call, "").await?.ok_or_else(|| call.input.missing("storage_domain"))
}

pub(super) async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    if input.has("lun_storage/logical_units/logical_unit") {
        return luns::add(call).await;
    }
    let is_iso = input.choice("content_type", &[("data", false), ("iso", true)])?.unwrap_or(false);
    let is_cow = input.choice("format", IS_COW_BY_FORMAT)?;
    let allocation = match (is_cow, input.flag("sparse")?) {
        (_, Some(false)) => Some(Allocation::Preallocated),
        (Some(true), _) => Some(Allocation::Thin),
        (Some(false), _) => Some(Allocation::Sparse),
        (None, _) => None,
    };
    let default_name = call.parent["name"].as_str().map_or("disk".to_owned(), |vm| format!("{vm}_Disk"));
    let ((name, annotations), domain) = (read_name(&call, Some(&default_name)).await?, read_domain(&call, "").await?);
    let description = read_annotation_value(input, "description")?.filter(|text| !text.is_empty());
    let bytes = input.number::<u64>("provisioned_size")?.ok_or_else(|| input.missing("provisioned_size"))?;
    let quota = super::quotas::read(&call, "quota").await?;
    let profile = disk_profiles::read_profile_change(&call, domain.as_deref()).await?;
    let size = (!bytes.is_multiple_of(MIB)).then(|| bytes.to_string());
    let body = json!({
        "id": input.uuid("id")?, "name": name, "storage": domain, "allocation": allocation,
        "bytes": bytes, "shareable": input.flag("shareable")?, "wipe": input.flag("wipe_after_delete")?,
    });
    let annotations =
        annotations.merged(json!({DESCRIPTION_KEY: description, REQUESTED_SIZE_KEY: size, PROFILE_KEY: profile}));
    // The operator of a domain may create a disk, but neither annotate nor delete it.
    if !is_blank(&annotations)
        && let Err(Fault { status: 403, detail }) =
            call.patch(&format!("disks/{ZERO_ID}/annotations"), json!({"dry_run": true})).await
    {
        let unstorable_values =
            "a description, a disk profile, an alias that is not a free name, or a size that is not whole MiB";
        return Err(Fault::new(403, format!("cannot store {unstorable_values}: {detail}")));
    }
    let project = super::quotas::prepare_project_query(&call, quota.as_ref()).await?;
    let id = call.start_job(&format!("{}{project}", if is_iso { "iso-images" } else { "disks" }), body).await?;
    if let Err(fault) = annotate(&call, &id, annotations).await {
        return Err(call.undo_creation(&format!("disks/{id}"), fault).await);
    }
    if is_cow == Some(true) && allocation == Some(Allocation::Preallocated) {
        // Without the right to annotate, the disk shows its real format.
        if_visible(annotate(&call, &id, json!({PREALLOCATED_COW_KEY: "true"})).await)?;
    }
    Ok(id)
}

pub(super) async fn update(call: Call) -> Result {
    if luns::is_lun(&call.item) {
        return luns::update(call).await;
    }
    let (input, path) = (&call.input, format!("disks/{}", call.item.id()));
    // Ansible sends its defaults for these with every change, and then moves the disk with a separate request.
    input.ignore_elements(&["format", "sparse", "storage_domains"]);
    let (name, annotations) = read_name(&call, None).await?;
    let mut annotations = annotations.merged(json!({DESCRIPTION_KEY: read_annotation_value(input, "description")?}));
    // Ansible names the profile of the target domain before it moves the disk.
    annotations[PROFILE_KEY] = disk_profiles::read_profile_change(&call, None).await?.into();
    let change = json!({"name": name, "wipe": input.flag("wipe_after_delete")?});
    let (quota, bytes) = (super::quotas::read(&call, "quota").await?, input.number::<u64>("provisioned_size")?);
    if let Some(quota) = quota {
        super::quotas::assign(&call, ProjectObjectKind::Disk, call.item.id(), &quota).await?;
    }
    if let Some(bytes) = bytes {
        call.run_job("POST", &format!("{path}/resize"), json!({"bytes": bytes})).await?;
        annotations[REQUESTED_SIZE_KEY] = bytes.to_string().into();
    }
    call.patch(&path, change).await?;
    annotate(&call, call.item.id(), annotations).await
}

/// A removal takes several requests, of which only the last would be rejected. oVirt's disks have no such element.
pub(super) fn require_unprotected(disk: &Value) -> Result {
    match disk["_delete_protected"] == true {
        true => Err(Fault::conflict(statemachine::reasons::disk_delete_protected(&disk.text("_name")))),
        false => Ok(()),
    }
}

/// As in oVirt, a disk can be removed while it is attached to a stopped VM.
async fn remove(call: Call) -> Result {
    require_unprotected(&call.item)?;
    let id = call.item.id();
    if let [Value::String(name)] = call.item["_vms"].elements() {
        let vm = Vm::load(&call, name).await?;
        if vm.status == VmStatus::Down && (vm.find_disk_device(id).is_some() || luns::is_lun(&call.item)) {
            return super::vm::attachments::delete_disk(&call, &vm, id).await;
        }
    }
    if luns::is_lun(&call.item) {
        return match call.item["_vms"].elements().first().and_then(Value::as_str) {
            Some(vm) => Err(Fault::conflict(format!("the LUN is attached to VM {vm}; detach it first"))),
            None => luns::delete(&call, &call.item).await,
        };
    }
    if call.item["_vms"].elements().is_empty() {
        return delete_detached(&call, id).await;
    }
    call.delete(&format!("disks/{id}")).await
}

/// As in oVirt, the disk also leaves the snapshots and checkpoints that have it.
pub(super) async fn delete_detached(call: &Call, id: &str) -> Result {
    match call.delete(&format!("disks/{id}")).await {
        // This needs more rights, so it is the second choice.
        Err(Fault { status: 409, .. }) => call.delete(&format!("disks/{id}/with-snapshots")).await,
        deleted => deleted,
    }
}

async fn copy(call: Call) -> Result {
    if !call.item["_template"].is_null() {
        return Err(Fault::bad_request(
            "a template's disk is on one domain; name the other domain when you create a VM",
        ));
    }
    let domain = read_target_domain(&call).await?;
    call.input.ignore_elements(&["disk_profile", "quota"]);
    let (name, annotations) = read_name(&call.for_element("disk", json!({})), Some(call.item.text("name"))).await?;
    let id = call.start_job("disks", json!({"name": name, "copy_of": call.item.id(), "storage": domain})).await?;
    crate::stored::copy(&call, "disk", call.item.id(), &id).await?;
    annotate(&call, &id, annotations).await
}

async fn move_disk(call: Call) -> Result {
    let domain = read_target_domain(&call).await?;
    call.input.ignore_elements(&["disk_profile", "quota"]);
    call.start_job(&format!("disks/{}/move", call.item.id()), json!({"storage": domain})).await.map(drop)
}

async fn sparsify(call: Call) -> Result {
    call.start_job(&format!("disks/{}/sparsify", call.item.id()), json!({})).await.map(drop)
}
