//! Instance types and templates. A template is made from a temporary VM, its scaffold.

use ovirt::Tree;
use serde_json::{Value, json};
use uuid::Uuid;

use super::devices::{self, DeviceOwner, data_bytes};
use super::draft::{Action, Draft, Request, is_placeholder, placeholder};
use super::planner::{Planner, RuleResult, TargetCollection};
use super::settings;
use super::site::ImportMark;
use crate::inventory::{ZERO_ID, number_at, put, take};

/// The id of the scaffold of a template, or of its disk. A later `apply` finds what an interrupted one has left.
pub(crate) fn staging_id(id: &str) -> String {
    let bytes = super::sha256(&format!("scaffold/{id}")).as_ref()[..16].try_into().unwrap_or_default();
    Uuid::from_bytes(bytes).to_string()
}

pub(super) fn plan_templates(planner: &mut Planner<'_>) {
    planner.plan_each("instance_type", "instancetypes", |planner, draft, object| {
        let body = draft.writable_body("instance_type", "", object);
        planner
            .create_or_merge(draft, TargetCollection::top_level("instance_type", "instancetypes", true), body)
            .map(drop)
    });
    let mut templates: Vec<_> = planner.source.list("templates").iter().collect();
    templates.sort_by_key(|it| (it.text("name"), number_at(it, "version/version_number")));
    for object in templates {
        planner.plan_object(Draft::from_object("template", object), |planner, draft| {
            plan_template(planner, draft, object)
        });
    }
}

fn plan_template(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let (source, id) = (planner.source, object.id());
    // A template can have no cluster, but the VM from which it is made here needs one.
    let first_imported_cluster =
        || source.list("clusters").iter().map(Tree::id).find(|it| planner.reference("cluster", it).is_some());
    let cluster =
        Some(object.text("cluster/id")).filter(|it| !it.is_empty()).or_else(first_imported_cluster).unwrap_or_default();
    if id == ZERO_ID {
        draft.note_changed("", "", "it is this site's template Blank, whose settings stay");
        planner.use_existing(draft, ZERO_ID);
        return Ok(());
    }
    let mut body = draft.writable_body("template", "", object);
    put(&mut body, "cluster", json!({"id": planner.require_imported(draft, "cluster", cluster)?}));
    settings::adapt_settings(planner, draft, &mut body, source.find("clusters", cluster));
    planner.remap_reference(draft, &mut body, "quota", "quota");
    take(&mut body, "vm");
    let base = take(&mut body, "version/base_template").id().to_owned();
    let is_base = base.is_empty() || base == id;
    if is_base {
        planner.make_name_distinct(draft, "", &mut body);
    } else {
        put(&mut body, "version/base_template/id", planner.require_imported(draft, "template", &base)?);
        draft.override_value(
            &mut body,
            "",
            "name",
            planner.target_object("template", &base).text("name"),
            "its base has that name",
        );
    }
    let name = body.text("name").to_owned();
    let same_name_templates: Vec<_> = planner
        .site
        .objects_of_kind("template")
        .iter()
        .filter(|it| it.text("name").eq_ignore_ascii_case(&name))
        .collect();
    let is_unclaimed =
        |it: &&&Value| !is_placeholder(it.id()) && planner.site.marks.values().all(|mark| mark.id() != Some(it.id()));
    let imported = match planner.mark("template", id) {
        Some(ImportMark::Creating { .. }) => same_name_templates.iter().rev().find(is_unclaimed).copied(),
        _ => planner.previously_imported("template", "", id),
    };
    if imported.is_none()
        && (is_base && !same_name_templates.is_empty() || planner.site.by_id("template", id).is_some())
    {
        return Err("another template has this name or id here; rename or delete it".to_owned());
    }
    let imported = imported.map(|it| it.id().to_owned());
    let versions = source.list("templates").iter().filter(|it| it.text("version/base_template/id") == base);
    let version = 1 + versions.filter(|it| it.id() != id && planner.reference("template", it.id()).is_some()).count();
    if number_at(object, "version/version_number").is_some_and(|it| it != version as u64) {
        draft.note_changed(
            "version/version_number",
            object.text("version/version_number"),
            &format!("it becomes {version}"),
        );
    }
    let mut staging_vm = devices::plan_devices(planner, draft, DeviceOwner { collection: "templates", id, cluster })?;
    if imported.is_none() && staging_vm.disks.iter().any(|(disk, _)| planner.site.by_id("disk", disk.id()).is_some()) {
        return Err("this site has a disk with the id of one of its disks".to_owned());
    }
    let is_private_disk = |(disk, it): &(Value, Value)| {
        it["active"] != "false" && it["read_only"] != "true" && disk["shareable"] != "true"
    };
    if staging_vm.disks.is_empty() || !staging_vm.disks.iter().all(is_private_disk) {
        return Err("a template here has disks, all active, writable and not shared; use an instance type".to_owned());
    }
    for (disk, _) in &mut staging_vm.disks {
        let prefix = format!("disks/{}/", super::site::name_of("disk", disk));
        for (path, value) in [("format", "cow"), ("sparse", "true")] {
            draft.override_value(disk, &prefix, path, value, "the disks of a template are thin");
        }
    }
    for request in &mut staging_vm.devices {
        if let Request::Replace { path, items, .. } = request
            && path == "nics"
        {
            for nic in items {
                draft.note_changed(&format!("nics/{}/id", nic.text("name")), "", "the NICs of a template get new ids");
                put(nic, "id", staging_id(nic.id()));
                take(nic, "mac");
            }
        }
    }
    staging_vm.body = ovirt::model::classify("vm", &body).writable;
    for path in ["quota", "delete_protected"] {
        take(&mut staging_vm.body, path);
    }
    put(&mut staging_vm.body, "name", format!("import-template-{:.8}", staging_id(id)));
    put(&mut staging_vm.body, "cluster", json!({"id": placeholder("cluster", cluster)}));
    let sizes = staging_vm.disks.iter().map(|(disk, _)| data_bytes(source.find("disks", disk.id())));
    draft.object.copy_bytes = Some(sizes.fold(0, u64::saturating_add));
    planner.create(draft, "template", ("templates", ""), body, imported);
    if let Action::Create(creation) = std::mem::take(&mut draft.action) {
        draft.action = Action::CreateTemplate(creation, staging_vm);
    }
    super::groups::assign_tags(planner, draft, "templates");
    Ok(())
}
