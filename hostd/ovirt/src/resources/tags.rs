//! Tags. In Quorate a tag exists while a VM has it, so an annotation of the site declares one in advance.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ZERO_ID;
use super::catalogs::named;
use super::vm::{self, Vm};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Followed by the tag in lower case. The value is its spelling.
const KEY_PREFIX: &str = "ovirt/tag/";

pub(super) fn collections() -> Vec<Collection> {
    let tags = Collection::new("tags", "tag", list)
        .annotated(&["description"])
        .on_add(add)
        .on_update(|call: Call| async move { require_root_parent(&call).await })
        .on_remove(remove);
    let unassign = |call: Call| async move { change(&call, call.parent.id(), "remove_tags", call.item.key()).await };
    vec![tags, Collection::new("vms/*/tags", "tag", of_vm).on_add(assign).on_remove(unassign)]
}

async fn render(call: &Call, keys: BTreeSet<String>) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let tags = keys.iter().map(|key| {
        let (tag, name) = (named("tags", key), annotations.get(&format!("{KEY_PREFIX}{key}")).unwrap_or(key));
        let description = annotations.get(&crate::call::annotation_key(tag.id(), "description"));
        tag.merged(json!({"name": name, "_key": key, "description": description, "parent": reference("tags", ZERO_ID)}))
    });
    Ok(tags.collect())
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let mut keys: BTreeSet<_> = with_prefix(&annotations, KEY_PREFIX).map(|(key, _)| key.to_owned()).collect();
    for id in vm::ids(&call, "tag=*").await? {
        keys.extend(if_visible(Vm::load(&call, &id).await)?.into_iter().flat_map(|vm| vm.metadata.tags.clone()));
    }
    Ok([vec![json!({"id": ZERO_ID, "name": "root"})], render(&call, keys).await?].concat())
}

async fn of_vm(call: Call) -> Result<Vec<Value>> {
    render(&call, call.parent["_tags"].elements().iter().filter_map(Tree::scalar).collect()).await
}

async fn require_root_parent(call: &Call) -> Result {
    match call.referenced("parent", "tags").await?.is_none_or(|parent| parent.id() == ZERO_ID) {
        true => Ok(()),
        false => Err(call.input.invalid("parent", "must be `root`, because Quorate's tags are not nested")),
    }
}

fn key_of(call: &Call, name: &str) -> Result<String> {
    statemachine::names::vm(&name.to_lowercase()).map_err(|why| call.input.invalid("name", &why))
}

async fn add(call: Call) -> Result<String> {
    require_root_parent(&call).await?;
    let name = call.input.required("name")?;
    let key = key_of(&call, &name)?;
    let annotation = format!("{KEY_PREFIX}{key}");
    if key == "root" || call.site_annotations().await?.contains_key(&annotation) {
        return Err(Fault::conflict(format!("tag {key} exists; choose another name")));
    }
    call.annotate_site(json!({annotation: name})).await.map(|()| named("tags", &key).id().to_owned())
}

async fn remove(call: Call) -> Result {
    let key = call.item.key();
    if key == ZERO_ID {
        return Err(Fault::conflict("the root tag cannot be removed"));
    }
    call.annotate_site(json!({format!("{KEY_PREFIX}{key}"): ""})).await?;
    for vm in vm::ids(&call, &format!("tag=\"{key}\"")).await? {
        change(&call, &vm, "remove_tags", key).await?;
    }
    Ok(())
}

async fn change(call: &Call, vm: &str, how: &str, key: &str) -> Result {
    call.patch(&format!("vms/{vm}/metadata"), json!({how: [key]})).await
}

async fn assign(call: Call) -> Result<String> {
    let key = match call.input.has("id") {
        true => call.body_as_reference("tags").await?.text("_key").to_owned(),
        false => key_of(&call, &call.input.required("name")?)?,
    };
    change(&call, call.parent.id(), "add_tags", &key).await.map(|()| named("tags", &key).id().to_owned())
}
