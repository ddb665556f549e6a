//! Tags. In Quorate only VMs have tags, and a tag exists while a VM has it. Annotations of the site hold the rest.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ZERO_ID;
use super::catalogs::reference_by_name;
use super::memberships::AnnotationSet;
use super::vm::{self, Vm};
use crate::call::{Call, annotation_key, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::stored::{ANNOTATION_PREFIX, site_prefix};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Followed by the tag in lower case. The value is its spelling.
const KEY_PREFIX: &str = "ovirt/tag/";
const PARENT_TAG_KEY: &str = "parent_tag";
const TAGS: AnnotationSet = AnnotationSet("tag");
const TAGGABLE_COLLECTIONS: [&str; 5] = ["vms", "hosts", "templates", "users", "groups"];

pub(super) fn collections() -> Vec<Collection> {
    let tags = Collection::new("tags", "tag", list).on_add(add).on_update(update).on_remove(remove);
    let assigned = TAGGABLE_COLLECTIONS.map(|kind| {
        let list_owner_tags = |call: Call| async move { render(&call, tag_keys_of(&call, &call.parent).await?).await };
        Collection::new(&format!("{kind}/*/tags"), "tag", list_owner_tags)
            .on_add(move |call| assign(call, kind))
            .on_remove(
                move |call: Call| async move { set_tag(&call, kind, &call.parent, call.item.key(), false).await },
            )
    });
    [tags].into_iter().chain(assigned).collect()
}

/// The object as it appears in its stored elements' keys, so that its tags are removed with it.
fn tagged_object_key(owner: &Value) -> String {
    let path = owner.text("href").rsplit('/').nth(1).unwrap_or_default();
    let prefix = site_prefix(Collection::find(path).map_or("", |it| it.singular), owner.id());
    prefix.trim_start_matches(ANNOTATION_PREFIX).trim_end_matches('/').to_owned()
}

pub(crate) async fn tag_keys_of(call: &Call, owner: &Value) -> Result<BTreeSet<String>> {
    let native = owner["_tags"].elements().iter().filter_map(Tree::scalar);
    Ok(native.chain(TAGS.members_of(&*call.site_annotations().await?, &tagged_object_key(owner))).collect())
}

async fn render(call: &Call, keys: BTreeSet<String>) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let tags = keys.iter().map(|key| {
        let (tag, name) =
            (reference_by_name("tags", key), annotations.get(&format!("{KEY_PREFIX}{key}")).unwrap_or(key));
        let parent = annotations.get(&annotation_key(tag.id(), PARENT_TAG_KEY));
        let parent = parent.map_or(reference("tags", ZERO_ID), |key| reference_by_name("tags", key));
        tag.merged(json!({"name": name, "_key": key, "parent": parent}))
    });
    Ok(tags.collect())
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let mut keys: BTreeSet<_> = with_prefix(&annotations, KEY_PREFIX).map(|(key, _)| key.to_owned()).collect();
    for id in vm::search_ids(&call, "tag=*").await? {
        keys.extend(if_visible(Vm::load(&call, &id).await)?.into_iter().flat_map(|vm| vm.metadata.tags.clone()));
    }
    Ok([vec![json!({"id": ZERO_ID, "name": "root"})], render(&call, keys).await?].concat())
}

/// The tag, and then all tags below it.
async fn subtree(call: &Call, tag: &Value) -> Result<Vec<Value>> {
    let (all_tags, mut descendants, mut next_index) = (call.items_by_id("tags").await?, vec![tag.clone()], 0);
    while let Some(parent) = descendants.get(next_index).map(|it| it.id().to_owned()) {
        descendants.extend(all_tags.values().filter(|it| it["parent"].id() == parent && it.id() != tag.id()).cloned());
        next_index += 1;
    }
    Ok(descendants)
}

/// Keeps a tag that exists only on VMs, once something else refers to it.
fn name_annotation(tag: &Value) -> Value {
    if tag.id() == ZERO_ID { json!({}) } else { json!({format!("{KEY_PREFIX}{}", tag.key()): tag["name"]}) }
}

fn name_and_parent_annotations(tag: &Value, parent: &Value) -> Value {
    name_annotation(tag)
        .merged(name_annotation(parent))
        .merged(json!({annotation_key(tag.id(), PARENT_TAG_KEY): parent.text("_key")}))
}

fn key_from_name(call: &Call, name: &str) -> Result<String> {
    statemachine::names::normalize_vm(&name.to_lowercase()).map_err(|reason| call.input.invalid("name", &reason))
}

async fn add(call: Call) -> Result<String> {
    let parent = call.optional_reference("parent", "tags").await?.unwrap_or(reference("tags", ZERO_ID));
    let name = call.input.required("name")?;
    let key = key_from_name(&call, &name)?;
    if key == "root"
        || parent.key() == key
        || call.site_annotations().await?.contains_key(&format!("{KEY_PREFIX}{key}"))
    {
        return Err(Fault::conflict(format!("tag {key} exists; choose another name")));
    }
    let tag = reference_by_name("tags", &key).merged(json!({"name": name, "_key": key}));
    call.annotate_site(name_and_parent_annotations(&tag, &parent)).await.map(|()| tag.id().to_owned())
}

async fn update(call: Call) -> Result {
    let (parent, name) = (call.optional_reference("parent", "tags").await?, call.input.trimmed_text("name")?);
    let mut tag = Value::clone(&call.item);
    if let Some(parent) = &parent
        && subtree(&call, &tag).await?.iter().any(|it| it.id() == parent.id())
    {
        return Err(call.input.invalid("parent", "cannot be the tag itself or a tag below it"));
    }
    if let Some(name) = name {
        tag = reference_by_name("tags", &key_from_name(&call, &name)?)
            .merged(json!({"_key": key_from_name(&call, &name)?, "name": name}));
        if call.item.id() == ZERO_ID
            || tag.key() == "root"
            || tag.id() != call.item.id() && call.items_by_id("tags").await?.contains_key(tag.id())
        {
            return Err(Fault::conflict("the tag is the root, or another tag has that name; choose another"));
        }
        rename(&call, &tag).await?;
    }
    // The annotations of a renamed tag move to its new id afterwards.
    let change = parent.map(|it| {
        name_annotation(&it).merged(json!({annotation_key(call.item.id(), PARENT_TAG_KEY): it.text("_key")}))
    });
    call.annotate_site(name_annotation(&tag).merged(change.unwrap_or(json!({})))).await
}

/// Gives everything that refers to `call.item` the key of `renamed`.
async fn rename(call: &Call, renamed: &Value) -> Result {
    let (old, new) = (call.item.key(), renamed.key());
    if old == new {
        return Ok(());
    }
    for vm in vm::search_ids(call, &format!("tag=\"{old}\"")).await? {
        call.patch(&format!("vms/{vm}/metadata"), json!({"add_tags": [new], "remove_tags": [old]})).await?;
    }
    let mut change = name_annotation(renamed).merged(json!({format!("{KEY_PREFIX}{old}"): ""}));
    for owner in TAGS.objects_with_member(&*call.site_annotations().await?, old) {
        change =
            change.merged(TAGS.annotation_patch(&owner, old, false)).merged(TAGS.annotation_patch(&owner, new, true));
    }
    for child in call.items_where("tags", |it| it["parent"].id() == call.item.id()).await? {
        change[annotation_key(child.id(), PARENT_TAG_KEY)] = new.into();
    }
    call.record_new_id(renamed.id());
    call.annotate_site(change).await
}

/// As in oVirt, the tags below it are removed too.
async fn remove(call: Call) -> Result {
    if call.item.id() == ZERO_ID {
        return Err(Fault::conflict("the root tag cannot be removed"));
    }
    for tag in subtree(&call, &call.item).await?.iter().rev() {
        let (key, annotations, prefix) = (tag.key(), call.site_annotations().await?, annotation_key(tag.id(), ""));
        let mut removals: Value =
            with_prefix(&annotations, &prefix).map(|(it, _)| (format!("{prefix}{it}"), "")).collect();
        removals[format!("{KEY_PREFIX}{key}")] = "".into();
        let owners = TAGS.objects_with_member(&annotations, key);
        call.annotate_site(
            owners.iter().fold(removals, |changes, it| changes.merged(TAGS.annotation_patch(it, key, false))),
        )
        .await?;
        for vm in vm::search_ids(&call, &format!("tag=\"{key}\"")).await? {
            set_tag(&call, "vms", &json!({"id": vm}), key, false).await?;
        }
    }
    Ok(())
}

async fn set_tag(call: &Call, kind: &str, owner: &Value, key: &str, is_set: bool) -> Result {
    let field = if is_set { "add_tags" } else { "remove_tags" };
    match kind {
        "vms" => call.patch(&format!("vms/{}/metadata", owner.id()), json!({field: [key]})).await,
        _ => call.annotate_site(TAGS.annotation_patch(&tagged_object_key(owner), key, is_set)).await,
    }
}

async fn assign(call: Call, kind: &str) -> Result<String> {
    let key = match call.input.has("id") {
        true => call.body_as_reference("tags").await?.text("_key").to_owned(),
        false => call.input.required("name")?,
    };
    let tag = render(&call, [key_from_name(&call, &key)?].into()).await?.remove(0);
    if kind != "vms" {
        call.annotate_site(name_annotation(&tag)).await?;
    }
    set_tag(&call, kind, &call.parent, tag.key(), true).await.map(|()| tag.id().to_owned())
}
