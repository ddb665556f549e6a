//! Affinity labels. A VM runs only on hosts that have all of its labels.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::catalogs::named;
use super::hosts;
use super::vm::{self, Vm};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result};

/// Declares a label, which otherwise exists only while a host has it. The value is oVirt's spelling.
const KEY_PREFIX: &str = "ovirt/label/";

pub(super) fn collections() -> Vec<Collection> {
    let labels = Collection::new("affinitylabels", "affinity_label", list)
        .constants(json!({"read_only": false, "has_implicit_affinity_group": true}))
        .on_add(add)
        .on_remove(remove);
    let mut all = vec![labels];
    for (kind, singular) in [("vms", "vm"), ("hosts", "host")] {
        let own = |call: Call| async move { render(&call, keys_of(&call.parent)).await };
        let of_member = Collection::new(&format!("{kind}/*/affinitylabels"), "affinity_label", own)
            .on_add(move |call: Call| async move {
                let label = call.body_as_reference("affinitylabels").await?;
                set(&call, kind, &call.parent, &label, true).await.map(|()| label.id().to_owned())
            })
            .on_remove(move |call: Call| async move { set(&call, kind, &call.parent, &call.item, false).await });
        let list = move |call: Call| async move { members(&call, kind, call.parent.key()).await };
        let of_label = Collection::new(&format!("affinitylabels/*/{kind}"), singular, list)
            .on_add(move |call: Call| async move {
                let member = call.body_as_reference(kind).await?;
                set(&call, kind, &member, &call.parent, true).await.map(|()| member.id().to_owned())
            })
            .on_remove(move |call: Call| async move { set(&call, kind, &call.item, &call.parent, false).await });
        all.extend([of_member, of_label]);
    }
    all
}

fn keys_of(member: &Value) -> BTreeSet<String> {
    member["_labels"].elements().iter().filter_map(Tree::scalar).collect()
}

async fn render(call: &Call, keys: BTreeSet<String>) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let name = |key: &String| annotations.get(&format!("{KEY_PREFIX}{key}")).unwrap_or(key).clone();
    Ok(keys.iter().map(|key| named("affinitylabels", key).merged(json!({"name": name(key), "_key": key}))).collect())
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut keys: BTreeSet<_> = call.all("hosts").await?.values().flat_map(keys_of).collect();
    let annotations = call.site_annotations().await?;
    keys.extend(with_prefix(&annotations, KEY_PREFIX).map(|(key, _)| key.to_owned()));
    render(&call, keys).await
}

async fn members(call: &Call, kind: &str, key: &str) -> Result<Vec<Value>> {
    if kind == "hosts" {
        return call.all_where(kind, |host| keys_of(host).contains(key)).await;
    }
    let mut found = Vec::new();
    for id in vm::ids(call, "").await? {
        let vm = if_visible(Vm::load(call, &id).await)?.filter(|vm| vm.scheduling.labels.contains(key));
        found.extend(vm.map(|vm| json!({"id": id, "name": vm.name, "_labels": vm.scheduling.labels})));
    }
    Ok(found)
}

async fn set(call: &Call, kind: &str, member: &Value, label: &Value, is_set: bool) -> Result {
    let mut labels = keys_of(member);
    labels.remove(label.key());
    labels.extend(is_set.then(|| label.key().to_owned()));
    match kind {
        "hosts" => call.patch(&hosts::path(member), json!({"labels": labels})).await,
        _ => call.patch(&format!("vms/{}", member.id()), json!({"scheduling": {"labels": labels}})).await,
    }
}

async fn add(call: Call) -> Result<String> {
    let name = call.input.required("name")?;
    let key = super::dns_label(&name);
    if key.is_empty() || call.items().await?.iter().any(|label| label.key() == key) {
        return Err(Fault::conflict("the label exists, or has no ASCII letter or digit; choose another name"));
    }
    call.annotate_site(json!({format!("{KEY_PREFIX}{key}"): name})).await?;
    Ok(named("affinitylabels", &key).id().to_owned())
}

async fn remove(call: Call) -> Result {
    call.annotate_site(json!({format!("{KEY_PREFIX}{}", call.item.key()): ""})).await?;
    for kind in ["vms", "hosts"] {
        for member in members(&call, kind, call.item.key()).await? {
            set(&call, kind, &member, &call.item, false).await?;
        }
    }
    Ok(())
}
