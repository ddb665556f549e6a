//! Tags, affinity labels and groups, quotas and pools.

use ovirt::Tree;
use ovirt::plan::Support;
use serde_json::{Value, json};

use super::draft::{Draft, Request};
use super::infrastructure::cluster_host_references;
use super::planner::{Planner, RuleResult, TargetCollection};
use crate::inventory::{ZERO_ID, put, take};

pub(super) fn plan_tags(planner: &mut Planner<'_>) {
    let source = planner.source;
    let parent_of = |tag: &&Value| Some(source.find("tags", tag.text("parent/id"))).filter(|it| !it.is_null());
    let mut tags: Vec<_> = source.list("tags").iter().filter(|it| it.id() != ZERO_ID).collect();
    let max_depth = tags.len() + 1;
    tags.sort_by_cached_key(|it| {
        (std::iter::successors(Some(*it), parent_of).take(max_depth).count(), it.text("name"))
    });
    for tag in tags {
        planner.plan_object(Draft::from_object("tag", tag), |planner, draft| {
            let mut body = draft.writable_body("tag", "", tag);
            if body.text("parent/id") == ZERO_ID {
                take(&mut body, "parent");
            }
            planner.remap_reference(draft, &mut body, "parent", "tag");
            planner.make_name_distinct(draft, "", &mut body);
            planner.create_or_merge(draft, TargetCollection::top_level("tag", "tags", true), body).map(drop)
        });
    }
}

pub(super) fn assign_tags(planner: &Planner<'_>, draft: &mut Draft, collection: &str) {
    let tags = planner.source.subcollection(collection, &draft.object.id, "tags");
    let tags = planner.member_references(draft, "tags", "tag", tags);
    draft.add_items(format!("{collection}/{}/tags", draft.placeholder()), &["id"], tags);
}

/// The items of the collection below an object, and those that the object has inline.
fn source_members(planner: &Planner<'_>, path: &str, name: &str, inline: &Value) -> Vec<Value> {
    [planner.source.list(&format!("{path}/{name}")), &crate::inventory::items(inline.clone())].concat()
}

pub(super) fn plan_labels_and_quotas(planner: &mut Planner<'_>) {
    planner.plan_each("affinity_label", "affinitylabels", |planner, draft, label| {
        let mut body = draft.writable_body("affinity_label", "", label);
        let hosts =
            source_members(planner, &format!("affinitylabels/{}", label.id()), "hosts", &take(&mut body, "hosts"));
        take(&mut body, "vms");
        // Before oVirt 4.4, every label restricts its VMs to its hosts.
        if body["has_implicit_affinity_group"].is_null() {
            put(&mut body, "has_implicit_affinity_group", "true");
        }
        planner.make_name_distinct(draft, "", &mut body);
        planner.create_or_merge(draft, TargetCollection::top_level("affinity_label", "affinitylabels", true), body)?;
        let hosts = planner.member_references(draft, "hosts", "host", &hosts);
        draft.add_items(format!("affinitylabels/{}/hosts", draft.placeholder()), &["id"], hosts);
        Ok(())
    });
    for data_center in planner.source.list("datacenters") {
        let path = format!("datacenters/{}/quotas", data_center.id());
        planner.plan_each("quota", &path, |planner, draft, object| plan_quota(planner, draft, data_center, object));
    }
}

fn plan_quota(planner: &mut Planner<'_>, draft: &mut Draft, data_center: &Value, object: &Value) -> RuleResult {
    let (source, path) = (planner.source, format!("datacenters/{}/quotas", data_center.id()));
    let limits =
        ["quotaclusterlimits", "quotastoragelimits"].map(|name| source.subcollection(&path, object.id(), name));
    let mut values = limits
        .iter()
        .copied()
        .flatten()
        .flat_map(|it| ["vcpu_limit", "memory_limit", "limit"].map(|name| it.text(name)));
    if data_center["quota_mode"] != "enabled" || values.all(|it| it.is_empty() || it.starts_with('-')) {
        return Err("it limits nothing on the source".to_owned());
    }
    let (scope, mut body) =
        (&planner.require_imported(draft, "data_center", data_center.id())?, draft.writable_body("quota", "", object));
    match ovirt::plan::quota_support(limits[0], limits[1]) {
        Support::Kept => {}
        Support::Changed(why) => draft.note_changed("limits", "", &why),
        Support::Dropped(why) => return Err(why),
    }
    planner.make_name_distinct(draft, scope, &mut body);
    let collection = &format!("datacenters/{scope}/quotas");
    planner.create_or_merge(draft, TargetCollection { kind: "quota", collection, scope, allows_merge: false }, body)?;
    let kinds = [
        ("quotaclusterlimits", "quota_cluster_limit", "cluster"),
        ("quotastoragelimits", "quota_storage_limit", "storage_domain"),
    ];
    for (limits, (name, kind, object)) in limits.into_iter().zip(kinds) {
        let mut items = Vec::new();
        for limit in limits {
            let mut body = draft.writable_body(kind, &format!("{kind}s/"), limit);
            planner.remap_reference(draft, &mut body, object, object);
            items.push(body);
        }
        let key = &["vcpu_limit", "memory_limit", "limit", "cluster/id", "storage_domain/id"];
        draft.add_items(format!("{collection}/{}/{name}", draft.placeholder()), key, items);
    }
    Ok(())
}

pub(super) fn plan_vm_groups(planner: &mut Planner<'_>) {
    for cluster in planner.source.list("clusters") {
        let path = format!("clusters/{}/affinitygroups", cluster.id());
        planner.plan_each("affinity_group", &path, |planner, draft, group| {
            plan_affinity_group(planner, draft, cluster.id(), group)
        });
    }
    planner.plan_each("vm_pool", "vmpools", plan_pool);
}

fn plan_affinity_group(planner: &mut Planner<'_>, draft: &mut Draft, cluster: &str, group: &Value) -> RuleResult {
    let (scope, mut body) =
        (&planner.require_imported(draft, "cluster", cluster)?, draft.writable_body("affinity_group", "", group));
    let path = format!("clusters/{cluster}/affinitygroups/{}", group.id());
    take(&mut body, "cluster");
    for (element, name) in [("vm_labels", "vmlabels"), ("host_labels", "hostlabels")] {
        let labels = source_members(planner, &path, name, &take(&mut body, element));
        let labels = planner.member_references(draft, element, "affinity_label", &labels);
        if !labels.is_empty() {
            put(&mut body, element, json!({"affinity_label": labels}));
        }
    }
    let hosts = cluster_host_references(
        planner,
        draft,
        "hosts",
        cluster,
        &source_members(planner, &path, "hosts", &take(&mut body, "hosts")),
    );
    if !hosts.elements().is_empty() {
        put(&mut body, "hosts/host", hosts);
    }
    let vms = source_members(planner, &path, "vms", &take(&mut body, "vms"));
    planner.make_name_distinct(draft, scope, &mut body);
    let collection = &format!("clusters/{scope}/affinitygroups");
    planner.create_or_merge(
        draft,
        TargetCollection { kind: "affinity_group", collection, scope, allows_merge: false },
        body,
    )?;
    // Members are only added, because a VM that has moved may be deleted on the source.
    let vms = planner.member_references(draft, "vms", "vm", &vms);
    draft.add_items(format!("{collection}/{}/vms", draft.placeholder()), &["id"], vms);
    Ok(())
}

fn plan_pool(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let (source, name, mut body) = (planner.source, object.text("name"), draft.writable_body("vm_pool", "", object));
    let vms: Vec<_> = source.list("vms").iter().filter(|it| it.text("vm_pool/id") == object.id()).cloned().collect();
    let template = [object].into_iter().chain(&vms).map(|it| it.text("template/id")).find(|id| !id.is_empty());
    put(&mut body, "cluster", json!({"id": planner.require_imported(draft, "cluster", object.text("cluster/id"))?}));
    put(
        &mut body,
        "template",
        json!({"id": planner.require_imported(draft, "template", template.unwrap_or_default())?}),
    );
    take(&mut body, "vm");
    if !body["max_user_vms"].is_null() {
        draft.override_value(&mut body, "", "max_user_vms", "1", "a user can take one VM of a pool");
    }
    if !["", "0"].contains(&body.text("prestarted_vms")) {
        draft.override_value(&mut body, "", "prestarted_vms", "0", "set it again after the last cutover");
        planner
            .add_manual_step(format!("Set the prestarted VMs of pool {name} to 0 on the source before the cutover."));
    }
    let is_stateless = object["type"] != "manual" && object["stateful"] != "true";
    if is_stateless {
        draft.override_value(&mut body, "", "size", "0", "the pool would reset the disks of its imported VMs");
        planner.add_manual_step(format!("Skip the VMs of the stateless pool {name}, and give the pool its size here."));
    }
    // Each VM that joins adds one.
    put(&mut body, "size", "0");
    planner.create_or_merge(draft, TargetCollection::top_level("vm_pool", "vmpools", false), body)?;
    if !is_stateless {
        planner.member_references(draft, "size", "vm", &vms);
        let assigned_vm_ids = super::access::assigned_vms(source);
        for vm in vms.iter().filter(|it| planner.reference("vm", it.id()).is_some()) {
            // Only if no user may have left data in it can the next user get it.
            let path = format!("vms/{}/permissions", vm.id());
            let is_taken = !source.is_read(&path) || assigned_vm_ids.contains(vm.id());
            let vm = super::draft::placeholder("vm", vm.id());
            draft.requests.push(Request::JoinPool { pool: name.to_owned(), vm, is_taken });
        }
    }
    Ok(())
}
