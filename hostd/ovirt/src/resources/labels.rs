//! Affinity labels. A label with an implicit affinity group is a label of Quorate's scheduler, so its VMs run only on
//! its hosts. Any other label restricts nothing until an affinity group refers to it.

use std::collections::BTreeSet;

use hostd_api::vm::VmView;
use serde_json::{Value, json};

use super::catalogs::reference_by_name;
use super::memberships::{self, AnnotationSet};
use super::{affinity, hosts, vm};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::stored::site_object_key;
use crate::wire::Tree;
use crate::{Fault, Result};

const TYPE: &str = "affinity_label";
/// Declares a label, which otherwise exists only while a host has it. The value is oVirt's spelling.
const KEY_PREFIX: &str = "ovirt/label/";
/// A label without this annotation has one, like those that `quorate host set` creates.
const IMPLICIT_GROUP_ELEMENT: &str = "has_implicit_affinity_group";
/// The labels of a VM that restrict nothing. They are the site's, because the VM's admin must not join groups by them.
const ANNOTATION_ONLY_LABELS: AnnotationSet = AnnotationSet("label");
pub(super) const MEMBER_KINDS: [(&str, &str); 2] = [("vms", "vm"), ("hosts", "host")];

pub(super) fn collections() -> Vec<Collection> {
    let labels =
        Collection::new("affinitylabels", "affinity_label", list).on_add(add).on_update(update).on_remove(remove);
    let mut collections = vec![labels];
    for (kind, singular) in MEMBER_KINDS {
        let list_member_labels =
            |call: Call| async move { render(&call, label_keys_of(&call, &call.parent).await?).await };
        let member_labels = Collection::new(&format!("{kind}/*/affinitylabels"), "affinity_label", list_member_labels)
            .on_add(move |call: Call| async move {
                let label = call.body_as_reference("affinitylabels").await?;
                set_membership(&call, kind, &call.parent, &label, true).await.map(|()| label.id().to_owned())
            })
            .on_remove(
                move |call: Call| async move { set_membership(&call, kind, &call.parent, &call.item, false).await },
            );
        let list = move |call: Call| async move { members(&call, kind, call.parent.key()).await };
        let label_members = Collection::new(&format!("affinitylabels/*/{kind}"), singular, list)
            .on_add(move |call: Call| async move {
                let member = call.body_as_reference(kind).await?;
                set_membership(&call, kind, &member, &call.parent, true).await.map(|()| member.id().to_owned())
            })
            .on_remove(
                move |call: Call| async move { set_membership(&call, kind, &call.item, &call.parent, false).await },
            );
        collections.extend([member_labels, label_members]);
    }
    collections
}

fn native_label_keys(member: &Value) -> BTreeSet<String> {
    member["_labels"].elements().iter().filter_map(Tree::scalar).collect()
}

async fn label_keys_of(call: &Call, member: &Value) -> Result<BTreeSet<String>> {
    Ok(&native_label_keys(member) | &ANNOTATION_ONLY_LABELS.members_of(&*call.site_annotations().await?, member.id()))
}

pub(super) async fn render(call: &Call, keys: BTreeSet<String>) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let labels = keys.iter().map(|key| {
        let (label, name) = (reference_by_name("affinitylabels", key), annotations.get(&format!("{KEY_PREFIX}{key}")));
        let is_implicit = !annotations.contains_key(&site_object_key(TYPE, label.id(), IMPLICIT_GROUP_ELEMENT));
        label.merged(json!({"name": name.unwrap_or(key), "_key": key, IMPLICIT_GROUP_ELEMENT: is_implicit}))
    });
    Ok(labels.collect())
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut keys: BTreeSet<_> = call.items_by_id("hosts").await?.values().flat_map(native_label_keys).collect();
    let annotations = call.site_annotations().await?;
    keys.extend(with_prefix(&annotations, KEY_PREFIX).map(|(key, _)| key.to_owned()));
    render(&call, keys).await
}

/// Each has its `cluster`.
pub(super) async fn members(call: &Call, kind: &str, key: &str) -> Result<Vec<Value>> {
    if kind == "hosts" {
        return call.items_where(kind, |host| native_label_keys(host).contains(key)).await;
    }
    let annotation_only_members = ANNOTATION_ONLY_LABELS.objects_with_member(&*call.site_annotations().await?, key);
    let load = async {
        let mut labeled_vms = Vec::new();
        for id in vm::search_ids(call, "").await? {
            labeled_vms.extend(if_visible(call.read_item::<VmView>(&format!("vms/{id}")).await)?.map(|vm| {
                let cluster = call.cluster_reference(vm.cluster);
                json!({"id": id, "name": vm.name, "cluster": cluster, "_labels": vm.scheduling.labels})
            }));
        }
        Ok(labeled_vms)
    };
    let vms = call.cached("labels of VMs", load).await?;
    Ok(vms
        .iter()
        .filter(|vm| annotation_only_members.contains(vm.id()) || native_label_keys(vm).contains(key))
        .cloned()
        .collect())
}

async fn store_membership(call: &Call, kind: &str, member: &Value, label: &Value, is_member: bool) -> Result {
    let is_native = is_member && (kind == "hosts" || label[IMPLICIT_GROUP_ELEMENT] == true);
    let mut labels = native_label_keys(member);
    labels.remove(label.key());
    labels.extend(is_native.then(|| label.key().to_owned()));
    if kind == "hosts" {
        return call.patch(&hosts::path(member), json!({"labels": labels})).await;
    }
    let was_annotation_only =
        ANNOTATION_ONLY_LABELS.members_of(&*call.site_annotations().await?, member.id()).contains(label.key());
    let is_annotation_only = is_member && !is_native;
    if is_annotation_only {
        call.annotate_site(ANNOTATION_ONLY_LABELS.annotation_patch(member.id(), label.key(), true)).await?;
    }
    call.patch(&format!("vms/{}", member.id()), json!({"scheduling": {"labels": labels}})).await?;
    if was_annotation_only && !is_annotation_only {
        call.annotate_site(ANNOTATION_ONLY_LABELS.annotation_patch(member.id(), label.key(), false)).await?;
    }
    Ok(())
}

/// A change that an affinity group of the label rejects is undone.
async fn set_membership(call: &Call, kind: &str, member: &Value, label: &Value, is_member: bool) -> Result {
    let was_member = label_keys_of(call, member).await?.contains(label.key());
    store_membership(call, kind, member, label, is_member).await?;
    let Err(fault) = affinity::reapply_groups_with_label(call, label.key()).await else { return Ok(()) };
    store_membership(call, kind, member, label, was_member).await?;
    affinity::reapply_groups_with_label(call, label.key()).await.and(Err(fault))
}

async fn read_members(call: &Call) -> Result<Vec<(&'static str, Vec<Value>)>> {
    let mut lists = Vec::new();
    for (kind, singular) in MEMBER_KINDS {
        lists.extend(memberships::read_list(call, kind, singular, kind).await?.map(|list| (kind, list)));
    }
    Ok(lists)
}

async fn replace_members(call: &Call, label: &Value, lists: Vec<(&'static str, Vec<Value>)>) -> Result {
    for (kind, desired) in lists {
        let current = members(call, kind, label.key()).await?;
        for (source, excluded, is_set) in [(&desired, &current, true), (&current, &desired, false)] {
            for member in source.iter().filter(|it| excluded.iter().all(|other| other.id() != it.id())) {
                set_membership(call, kind, member, label, is_set).await?;
            }
        }
    }
    Ok(())
}

async fn save_label(call: &Call, key: &str, name: &str, is_implicit: bool) -> Result<Value> {
    super::check_annotation(&call.input, "name", name)?;
    if call.items().await?.iter().any(|label| label["name"] == name && label.key() != key) {
        return Err(Fault::conflict("a label with that name exists; choose another name"));
    }
    let label =
        reference_by_name("affinitylabels", key).merged(json!({"_key": key, IMPLICIT_GROUP_ELEMENT: is_implicit}));
    let flag = if is_implicit { "" } else { "false" };
    call.annotate_site(
        json!({format!("{KEY_PREFIX}{key}"): name, site_object_key(TYPE, label.id(), IMPLICIT_GROUP_ELEMENT): flag}),
    )
    .await?;
    Ok(label)
}

async fn add(call: Call) -> Result<String> {
    let (name, is_implicit) = (call.input.required("name")?, call.input.is_set(IMPLICIT_GROUP_ELEMENT)?);
    let (member_lists, existing_labels) = (read_members(&call).await?, call.items().await?);
    let key = memberships::unique_dns_label(&name, |key| existing_labels.iter().any(|label| label.key() == key));
    let label = save_label(&call, &key, &name, is_implicit).await?;
    match replace_members(&call, &label, member_lists).await {
        Ok(()) => Ok(label.id().to_owned()),
        Err(fault) => remove(call.with_item(label)).await.and(Err(fault)),
    }
}

async fn update(call: Call) -> Result {
    let name = call.input.trimmed_text("name")?.unwrap_or(call.item.text("name").to_owned());
    let (requested_implicit, member_lists) = (call.input.flag(IMPLICIT_GROUP_ELEMENT)?, read_members(&call).await?);
    // The VMs come first, so that repeating a request that has failed halfway completes it.
    if let Some(is_implicit) = requested_implicit {
        let label = Value::clone(&call.item).merged(json!({IMPLICIT_GROUP_ELEMENT: is_implicit}));
        for vm in members(&call, "vms", label.key()).await? {
            store_membership(&call, "vms", &vm, &label, true).await?;
        }
    }
    let label = save_label(
        &call,
        call.item.key(),
        &name,
        requested_implicit.unwrap_or(call.item[IMPLICIT_GROUP_ELEMENT] == true),
    )
    .await?;
    replace_members(&call, &label, member_lists).await
}

async fn remove(call: Call) -> Result {
    let key = call.item.key();
    replace_members(&call, &call.item, MEMBER_KINDS.map(|(kind, _)| (kind, Vec::new())).into()).await?;
    let annotations = call.site_annotations().await?;
    let mut removals =
        json!({format!("{KEY_PREFIX}{key}"): "", site_object_key(TYPE, call.item.id(), IMPLICIT_GROUP_ELEMENT): ""});
    for set in affinity::LABEL_MEMBERSHIPS.into_iter().chain([ANNOTATION_ONLY_LABELS]) {
        removals = set
            .objects_with_member(&annotations, key)
            .iter()
            .fold(removals, |changes, it| changes.merged(set.annotation_patch(it, key, false)));
    }
    call.annotate_site(removals).await
}
