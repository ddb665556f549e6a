//! Templates. They belong to the site, so a search finds them in every cluster and data center.
//!
//! A template of Quorate cannot change. What a client sets is stored, and applied to each VM that this API creates from
//! it. The template's annotations have the keys of a VM's, below its id in the site.

use hostd_api::storage::{TemplateDevices, TemplateView};
use serde_json::{Value, json};
use statemachine::state::{Annotations, Nic};

use super::vm::{self, Vm, attachments, boot, copies, nics};
use super::{MIB, ZERO_ID, check_annotation, data_centers};
use crate::call::{Call, annotation_key, with_prefix};
use crate::collection::Collection;
use crate::model::{ElementHandling, ObjectType};
use crate::search::Field::{Choice, Text};
use crate::site::if_visible;
use crate::stored::{self, ANNOTATION_PREFIX};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const NOTE_BYTES_MAX: usize = 256;

/// The settings of the source VM, because `/v1` does not show those of a template.
const SOURCE_SETTINGS_KEY: &str = "ovirt/source";
/// The NICs that replace those of the source VM.
const NICS_KEY: &str = "ovirt/nics";
const CLUSTER_KEY: &str = "ovirt/cluster/id";
/// Each VM has its own.
const NOT_INHERITED: [&str; 5] = ["name", "description", "comment", "delete_protected", "quota"];

pub(super) fn collections() -> Vec<Collection> {
    let templates = Collection::new("templates", "template", list)
        .with_search_fields(&[
            ("datacenter", Text("_data_centers")),
            ("cluster", Text("_clusters")),
            ("vm", Text("_vms")),
            ("status", Choice("status", "ok locked illegal")),
        ])
        .on_add(add)
        .on_update(update)
        .action("export", super::exports::export_template)
        .action("exporttopathonhost", super::ova::export_template)
        .on_remove(remove);
    let nics = Collection::new("templates/*/nics", "nic", list_nics)
        .on_add(add_nic)
        .on_update(update_nic)
        .on_remove(remove_nic);
    vec![templates, Collection::new("templates/*/diskattachments", "disk_attachment", list_disks), nics]
}

/// The template's annotations, with the keys that a VM would have.
async fn annotations(call: &Call, template: &str) -> Result<Annotations> {
    let (object_annotations, prefix) = (call.unfiltered_site_annotations().await?, annotation_key(template, ""));
    Ok(with_prefix(&object_annotations, &prefix)
        .map(|(path, value)| (format!("{ANNOTATION_PREFIX}{path}"), value.to_owned()))
        .collect())
}

async fn annotate(call: &Call, template: &str, values: Value) -> Result {
    let values = values.as_object().into_iter().flatten();
    let site_values = values
        .filter_map(|(key, it)| Some((annotation_key(template, key.strip_prefix(ANNOTATION_PREFIX)?), it.clone())));
    call.annotate_site(site_values.collect()).await
}

/// The annotations for a VM that is made from the template.
pub(super) async fn inherited_annotations(call: &Call, template: &str) -> Result<Annotations> {
    let mut inherited = copies::filter_inheritable(&annotations(call, template).await?);
    inherited.extend((template != ZERO_ID).then(|| (vm::TEMPLATE_KEY.to_owned(), template.to_owned())));
    Ok(inherited)
}

/// The elements of `tree` that a VM applies and inherits.
fn filter_inheritable_settings(tree: &Value) -> Value {
    let Some(vm_type) = ObjectType::find("vm") else { return Value::Null };
    vm_type.filter(tree, &mut |element| {
        element.row.is_some_and(|row| matches!(row.handling, ElementHandling::Applied(_)))
            && !NOT_INHERITED.contains(&element.path)
    })
}

/// What clients have set on a template or an instance type, as elements of a new VM.
pub(super) async fn settings(call: &Call, type_name: &str, id: &str) -> Result<Value> {
    Ok(filter_inheritable_settings(&stored::explicit_elements(call, type_name, id).await?))
}

/// `None` unless a client has changed them.
pub(super) async fn nic_overrides(call: &Call, template: &str) -> Result<Option<Vec<Nic>>> {
    Ok(annotations(call, template).await?.get(NICS_KEY).and_then(|text| serde_json::from_str(text).ok()))
}

pub(super) async fn devices(call: &Call, template: &str) -> Result<TemplateDevices> {
    match template {
        ZERO_ID => Ok(TemplateDevices { disks: Vec::new(), nics: Vec::new() }),
        id => call.read_item(&format!("templates/{id}/devices")).await,
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (views, data_centers) = (call.read_list::<TemplateView>("templates").await?, data_centers::views(&call).await?);
    let blank = json!({
        "id": ZERO_ID, "name": "Blank", "status": "ok", "memory": vm::DEFAULT_MEMORY_MIB * MIB,
        "os": {"type": "other"}, "bios": {"type": "cluster_default"}, "sso": {"methods": {}},
        "cpu": {"topology": {"sockets": 1, "cores": 1, "threads": 1}},
        "version": {"version_number": 1, "base_template": reference("templates", ZERO_ID)},
        "_data_centers": data_centers.iter().map(|it| &it.name).collect::<Vec<_>>(),
        "_clusters": data_centers.iter().flat_map(|it| &it.clusters).collect::<Vec<_>>(),
    });
    let mut templates = vec![blank.clone()];
    for versions in views.chunk_by(|a, b| a.name == b.name) {
        for it in versions {
            let template_annotations = annotations(&call, &it.id.to_string()).await?;
            let mut template = blank.clone().merged(json!({
                "id": it.id, "name": it.name, "_key": it.name, "description": it.note,
                "status": if it.ready { "ok" } else { "locked" },
                "memory": it.memory_mib * MIB, "cpu": {"topology": {"cores": it.vcpus}},
                "version": {"version_number": it.version, "base_template": reference("templates", versions[0].id)},
                "_is_later_version": it.id != versions[0].id,
                "cluster": template_annotations.get(CLUSTER_KEY).map(|id| reference("clusters", id)),
            }));
            let source: Value = template_annotations
                .get(SOURCE_SETTINGS_KEY)
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default();
            for (path, value_type) in ObjectType::find("template").into_iter().flat_map(ObjectType::stored_elements) {
                if let Some(value) = value_type.normalize(source.at(path)).ok().filter(|it| !it.is_null()) {
                    template.set(path, value);
                }
            }
            templates.push(template);
        }
    }
    let mut vms = Vec::new();
    for pattern in call.query.search.values_of("vm") {
        for id in vm::search_ids(&call, &format!("name=\"{pattern}\"")).await? {
            vms.extend(
                if_visible(call.lookup("vms", &id).await)?.map(|vm| [vm.at("template/id").clone(), vm["name"].clone()]),
            );
        }
    }
    for template in &mut templates {
        template["_vms"] = vms.iter().filter(|[id, _]| *id == template["id"]).map(|[_, name]| name.clone()).collect();
    }
    Ok(templates)
}

/// Quorate would make a template with a known name the next version of that one.
async fn require_free_name(call: &Call, name: &str) -> Result {
    let base = call.item.at("version/base_template").id();
    let has_name = |it: &Value| (it["name"] == name || it.key() == name) && it.at("version/base_template").id() != base;
    match call.items_where("templates", has_name).await?.is_empty() {
        true => Ok(()),
        false => Err(Fault::conflict(format!("template {name} exists; set `version/base_template` to add a version"))),
    }
}

async fn add(call: Call) -> Result<String> {
    if vm::ovf::is_requested(&call) {
        return vm::ovf::add_template(call).await;
    }
    let mut vm_call = call.for_element("vm", json!({}));
    let invalid = |it: Fault| call.input.invalid("vm", &format!("is invalid: {}", it.detail));
    let source_item = vm_call.body_as_reference("vms").await.map_err(invalid)?;
    vm_call.expected = source_item.clone().into();
    let storage = vm::create::read_target_domain(&vm_call).await?;
    let base = call.optional_reference("version/base_template", "templates").await?;
    let name = match (base, call.input.trimmed_text("name")?) {
        (Some(base), _) if base.id() == ZERO_ID => {
            return Err(Fault::conflict("template Blank cannot have versions; omit `version/base_template`"));
        }
        (Some(base), _) => base.key().to_owned(),
        (None, Some(name)) => require_free_name(&call, &name).await.map(|()| name)?,
        (None, None) => return Err(call.input.missing("name")),
    };
    let cluster =
        call.optional_reference("cluster", "clusters").await?.unwrap_or_else(|| source_item["cluster"].clone());
    let note =
        call.input.text("description")?.filter(|text| text.len() <= NOTE_BYTES_MAX && !text.contains(char::is_control));
    let (seal, source) = (call.input.is_set("?seal")?, Vm::load(&call, source_item.id()).await?);
    let body = json!({"name": name, "from": {"vm": source_item.id()}, "note": note, "storage": storage, "seal": seal});
    let written = call.write("POST", "templates", body).await?;
    let id = written.id.unwrap_or_default();
    let mut settings = json!({});
    for (path, _) in ObjectType::find("template").into_iter().flat_map(ObjectType::stored_elements) {
        settings.set(path, source_item.at(path).clone());
    }
    // A copy does not keep the serial number.
    settings["serial_number"].take();
    let mut values = json!(copies::inheritable_annotations(&source));
    values = values.merged(
        json!({SOURCE_SETTINGS_KEY: filter_inheritable_settings(&settings).to_string(), CLUSTER_KEY: cluster.id()}),
    );
    if let Some(disk) = boot::bootable_disk(&source) {
        values[boot::bootable_key(&disk.id)] = "true".into();
    }
    // A failed job takes its template along, which must leave no annotations.
    call.wait_for_job(written.seq, crate::call::JOB_START_TIMEOUT).await?;
    if_visible(annotate(&call, &id, values).await)?;
    copies::copy_disk_metadata(&call, &source.spec.disks, &devices(&call, &id).await?.disks).await.map(|()| id)
}

async fn update(call: Call) -> Result {
    // Ansible repeats the source, which may be gone.
    call.input.ignore_elements(&["vm"]);
    if let Some(name) = call.input.trimmed_text("name")? {
        require_free_name(&call, &name).await?;
    }
    let cluster = call.optional_reference("cluster", "clusters").await?.unwrap_or_default();
    annotate(&call, call.item.id(), json!({CLUSTER_KEY: cluster["id"]})).await
}

async fn remove(call: Call) -> Result {
    match call.item["delete_protected"] == true {
        true => Err(Fault::conflict("the template is protected from deletion; set `delete_protected` to false first")),
        false => call.delete(&format!("templates/{}", call.item.id())).await,
    }
}

/// `/v1` shows it only in the dry run of a clone. It is empty if the caller could not create one now.
async fn boot_order(call: &Call, template: &str) -> Vec<String> {
    // A denied write would be audited, and without a leader it would delay the read until its timeout.
    let session = call.read::<Value>("session").await.unwrap_or_default();
    if !call.environment.is_state_current || session["can_create_vms"] != true {
        return Vec::new();
    }
    let body =
        json!({"name": format!("vm-{}", call.backend.new_id()), "from": {"template": template}, "dry_run": true});
    let response = call.backend.send("POST", "clones", Some(body)).await;
    let response: Value = response.ok().and_then(|(_, body)| serde_json::from_slice(&body).ok()).unwrap_or_default();
    let defined_event = response["events"].elements().iter().find(|it| it["kind"] == "VmDefined");
    defined_event.into_iter().flat_map(|it| it.at("data/spec/boot_order").elements()).filter_map(Tree::scalar).collect()
}

async fn list_disks(call: Call) -> Result<Vec<Value>> {
    let (disks, template_annotations) =
        (devices(&call, call.parent.id()).await?.disks, annotations(&call, call.parent.id()).await?);
    // This API marks the bootable disk of the templates that it makes.
    let needs_boot_order = disks.len() > 1 && !template_annotations.contains_key(SOURCE_SETTINGS_KEY);
    let order = if needs_boot_order { boot_order(&call, call.parent.id()).await } else { Vec::new() };
    let bootable = boot::find_bootable_disk(&disks, &order, &template_annotations);
    let render = |disk| {
        let interface = json!({"interface": attachments::interface_name_from_annotations(&template_annotations, disk)});
        attachments::render(&call.parent, "template", disk, Some(disk) == bootable).merged(interface)
    };
    Ok(disks.iter().map(render).collect())
}

async fn all_nics(call: &Call) -> Result<(Vec<Nic>, Annotations)> {
    let (id, template_annotations) = (call.parent.id(), annotations(call, call.parent.id()).await?);
    let connected = match nic_overrides(call, id).await? {
        Some(changed) => changed,
        None => devices(call, id).await?.nics,
    };
    Ok((nics::with_disconnected(&connected, &template_annotations), template_annotations))
}

async fn list_nics(call: Call) -> Result<Vec<Value>> {
    let (template_nics, template_annotations) = all_nics(&call).await?;
    Ok(template_nics.iter().map(|nic| nics::render(&call.parent, "template", nic, &template_annotations)).collect())
}

async fn write_nics(call: &Call, mut template_nics: Vec<Nic>, values: Value) -> Result {
    if template_nics.iter().any(|nic| nic.mac.is_some()) {
        return Err(call.input.invalid("mac", "must be omitted, because each VM gets its own address"));
    }
    template_nics.retain(nics::is_connected);
    let text = json!(template_nics).to_string();
    check_annotation(&call.input, "nic", &text)?;
    annotate(call, call.parent.id(), values.merged(json!({NICS_KEY: text}))).await
}

async fn add_nic(call: Call) -> Result<String> {
    let (mut template_nics, disks) = (all_nics(&call).await?.0, devices(&call, call.parent.id()).await?.disks);
    let is_free = |id: &str| template_nics.iter().all(|it| it.id != id) && disks.iter().all(|it| it.id != id);
    let (nic, values) = nics::read_new(&call, |preferred_id| vm::first_free_id(preferred_id, is_free)).await?;
    let id = nics::render(&call.parent, "template", &nic, &Annotations::new()).id().to_owned();
    template_nics.push(nic);
    write_nics(&call, template_nics, values).await.map(|()| id)
}

async fn update_nic(call: Call) -> Result {
    let (mut template_nics, _) = all_nics(&call).await?;
    let (_, nic, values) = nics::read_change(&call, &template_nics, None).await?;
    template_nics.iter_mut().filter(|it| it.id == nic.id).for_each(|it| it.clone_from(&nic));
    write_nics(&call, template_nics, values).await
}

async fn remove_nic(call: Call) -> Result {
    let (mut template_nics, _) = all_nics(&call).await?;
    template_nics.retain(|nic| nic.id != call.item.key());
    write_nics(&call, template_nics, nics::annotation_removals(call.item.key())).await
}
