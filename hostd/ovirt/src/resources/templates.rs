//! Templates. They belong to the site, so a search finds them in every cluster and data center.

use hostd_api::storage::{TemplateDevices, TemplateView};
use serde_json::{Value, json};

use super::vm::{self, attachments, nics};
use super::{MIB, ZERO_ID, data_centers};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::search::Field::{Choice, Text};
use crate::site::if_visible;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// What a template records of its VM, because `/v1` does not show it.
const INHERITED: [&str; 5] = ["os/type", "type", "bios/type", "cluster/id", "cluster/href"];
const TOPOLOGY: [&str; 3] = ["cpu/topology/sockets", "cpu/topology/cores", "cpu/topology/threads"];

pub(super) fn collections() -> Vec<Collection> {
    let templates = Collection::new("templates", "template", list)
        .searched_by(&[
            ("datacenter", Text("_data_centers")),
            ("cluster", Text("_clusters")),
            ("vm", Text("_vms")),
            ("status", Choice("status", "ok locked illegal")),
        ])
        .constants(vm::constants())
        .annotated(&["description", "comment", "version/version_name"])
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&format!("templates/{}", call.item.id())).await });
    let disks = |call: Call| async move {
        let disks = devices(&call).await?.disks.into_iter().enumerate();
        Ok(disks.map(|(index, disk)| attachments::render(&call.parent, "template", &disk, index == 0)).collect())
    };
    let nics = |call: Call| async move {
        Ok(devices(&call).await?.nics.iter().map(|nic| nics::render(&call.parent, "template", nic)).collect())
    };
    vec![
        templates,
        Collection::new("templates/*/diskattachments", "disk_attachment", disks),
        Collection::new("templates/*/nics", "nic", nics),
    ]
}

async fn devices(call: &Call) -> Result<TemplateDevices> {
    match call.parent.id() {
        ZERO_ID => Ok(TemplateDevices { disks: Vec::new(), nics: Vec::new() }),
        id => call.read_item(&format!("templates/{id}/devices")).await,
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (views, annotations) = (call.read_list::<TemplateView>("templates").await?, call.site_annotations().await?);
    let data_centers = data_centers::views(&call).await?;
    let blank = json!({
        "id": ZERO_ID, "name": "Blank", "status": "ok", "memory": vm::DEFAULT_MEMORY_MIB * MIB, "type": "server",
        "os": {"type": "other"}, "bios": {"type": "cluster_default"},
        "cpu": {"topology": {"sockets": 1, "cores": 1, "threads": 1}},
        "version": {"version_number": 1, "version_name": "", "base_template": reference("templates", ZERO_ID)},
        "_data_centers": data_centers.iter().map(|it| &it.name).collect::<Vec<_>>(),
        "_clusters": data_centers.iter().flat_map(|it| &it.clusters).collect::<Vec<_>>(),
    });
    let mut all = vec![blank.clone()];
    for versions in views.chunk_by(|a, b| a.name == b.name) {
        for it in versions {
            let mut template = blank.clone().merged(json!({
                "id": it.id, "name": it.name, "description": it.note, "status": if it.ready { "ok" } else { "locked" },
                "memory": it.memory_mib * MIB, "cpu": {"topology": {"cores": it.vcpus}},
                "version": {"version_number": it.version, "base_template": reference("templates", versions[0].id)},
                "_is_later_version": it.id != versions[0].id,
            }));
            for path in INHERITED.iter().chain(&TOPOLOGY) {
                if let Some(value) = annotations.get(&annotation_key(template.id(), path)) {
                    template.set(path, value.as_str());
                }
            }
            all.push(template);
        }
    }
    let mut vms = Vec::new();
    for pattern in call.query.search.values_of("vm") {
        for id in vm::ids(&call, &format!("name=\"{pattern}\"")).await? {
            vms.extend(
                if_visible(call.lookup("vms", &id).await)?.map(|vm| [vm.at("template/id").clone(), vm["name"].clone()]),
            );
        }
    }
    for template in &mut all {
        template["_vms"] = vms.iter().filter(|[id, _]| *id == template["id"]).map(|[_, name]| name.clone()).collect();
    }
    Ok(all)
}

async fn add(mut call: Call) -> Result<String> {
    let mut source = call.part("vm", json!({}));
    let mut vm = source
        .body_as_reference("vms")
        .await
        .map_err(|it| call.input.invalid("vm", &format!("is invalid: {}", it.detail)))?;
    source.expected = vm.clone().into();
    let storage = vm::create::read_target_domain(&source).await?;
    let base = call.referenced("version/base_template", "templates").await?;
    let name = call.input.word("name")?;
    let name = base.as_ref().and_then(|it| it["name"].scalar()).or(name).ok_or_else(|| call.input.missing("name"))?;
    if name == "Blank" || base.is_none() && !call.all_where("templates", |it| it["name"] == name).await?.is_empty() {
        return Err(Fault::conflict(format!("template {name} exists; set `version/base_template` to add a version")));
    }
    if let Some(cluster) = call.referenced("cluster", "clusters").await? {
        vm["cluster"] = reference("clusters", cluster.id());
    }
    // The template gets the settings of its VM, so the request may repeat those.
    call.expected = vm.clone().merged(json!({"id": null})).merged(Value::clone(&call.expected)).into();
    let note = call.input.text("description")?.filter(|text| text.len() <= 256 && !text.contains(char::is_control));
    let seal = call.input.is_set("?seal")?;
    let body = json!({"name": name, "from": {"vm": vm.id()}, "note": note, "storage": storage, "seal": seal});
    let id = call.start_job("templates", body).await?;
    let inherited = INHERITED.iter().chain(&TOPOLOGY).map(|path| (annotation_key(&id, path), vm.at(path).scalar()));
    if_visible(call.annotate_site(inherited.collect()).await)?;
    Ok(id)
}

/// Only the annotated elements and the cluster can change.
async fn update(call: Call) -> Result {
    // Ansible repeats the source, which may be gone.
    call.input.accept_hints(&["vm"]);
    let cluster = call.referenced("cluster", "clusters").await?.unwrap_or_default();
    let key = |name| annotation_key(call.item.id(), name);
    call.annotate_site(json!({key("cluster/id"): cluster["id"], key("cluster/href"): cluster["href"]})).await
}
