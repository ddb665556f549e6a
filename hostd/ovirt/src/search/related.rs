//! Search fields that look at other objects, such as `Storage.name` of a VM. They are computed only for a search that
//! uses them.

use std::sync::Arc;

use serde_json::Value;

use super::Field::{Choice, Text, Time};
use super::Fields;
use crate::Result;
use crate::call::Call;
use crate::resources::{quotas, tags};
use crate::wire::Tree;

const PREFIX: &str = "_related/";

/// The fields of a collection besides its own, which take precedence.
pub(super) fn fields(collection: &str) -> Fields {
    match collection {
        "vms" => &[
            ("vm", Text("name")),
            ("vm.id", Text("id")),
            ("storage", Text("_related/disk_domains")),
            ("disk", Text("_related/disks")),
            ("vnic.mac", Text("_related/macs")),
            ("vnic.network_name", Text("_related/networks")),
            ("pool", Text("_related/pool")),
            ("quota", Text("_related/quota")),
            ("on_host", Text("_host")),
            ("architecture", Text("cpu/architecture")),
            ("creationdate", Time("creation_time")),
            ("next_run_config_exists", Choice("next_run_configuration_exists", "true false")),
        ],
        "templates" => &[
            ("template", Text("name")),
            ("storage", Text("_related/disk_domains")),
            ("vnic.mac", Text("_related/macs")),
            ("vnic.network_name", Text("_related/networks")),
            ("tag", Text("_related/tags")),
            ("creationdate", Time("creation_time")),
        ],
        "hosts" => &[("host", Text("name")), ("storage", Text("_related/domains")), ("tag", Text("_related/tags"))],
        "clusters" => &[("cluster", Text("name")), ("storage", Text("_related/domains"))],
        "storagedomains" => &[("storage", Text("name"))],
        "users" | "groups" => &[("tag", Text("_related/tags"))],
        _ => &[],
    }
}

/// Adds to an item what the search of the request needs.
pub(crate) async fn add_related_fields(call: &Call, mut item: Value) -> Result<Value> {
    for path in call.query.search.paths() {
        if let Some(name) = path.strip_prefix(PREFIX).filter(|_| item.at(path).is_null()) {
            let values = related_values(call, &item, name).await?;
            item.set(path, values);
        }
    }
    Ok(item)
}

async fn related_values(call: &Call, item: &Value, name: &str) -> Result<Vec<Value>> {
    Ok(match name {
        "macs" => column(child_items(call, item, "nics").await?, "mac/address"),
        "networks" => {
            let profiles = resolve_references(
                call,
                "vnicprofiles",
                column(child_items(call, item, "nics").await?, "vnic_profile"),
            )
            .await?;
            column(resolve_references(call, "networks", column(profiles, "network")).await?, "name")
        }
        "disks" => column(
            resolve_references(call, "disks", column(child_items(call, item, "diskattachments").await?, "disk"))
                .await?,
            "name",
        ),
        "disk_domains" => {
            let disks =
                resolve_references(call, "disks", column(child_items(call, item, "diskattachments").await?, "disk"))
                    .await?;
            column(
                resolve_references(call, "storagedomains", column(disks, "storage_domains/storage_domain")).await?,
                "name",
            )
        }
        "domains" => {
            let clusters = call.items_by_id("clusters").await?;
            let data_center = &clusters.get(item["cluster"].id()).unwrap_or(item)["_data_center"];
            column(call.items_where("storagedomains", |it| it["_data_center"] == *data_center).await?, "name")
        }
        "pool" => column(resolve_references(call, "vmpools", vec![item["vm_pool"].clone()]).await?, "name"),
        "quota" => column(
            quotas::all(call).await?.iter().filter(|it| it.id() == item["quota"].id()).cloned().collect(),
            "name",
        ),
        _ => tags::tag_keys_of(call, item).await?.into_iter().map(Value::from).collect(),
    })
}

async fn child_items(call: &Call, item: &Value, name: &str) -> Result<Vec<Value>> {
    call.child(Arc::new(item.clone()), name)?.items().await
}

fn column(items: Vec<Value>, path: &str) -> Vec<Value> {
    items.iter().map(|it| it.at(path).clone()).collect()
}

async fn resolve_references(call: &Call, collection: &str, references: Vec<Value>) -> Result<Vec<Value>> {
    let items_by_id = call.items_by_id(collection).await?;
    Ok(references.iter().flat_map(Tree::elements).filter_map(|it| items_by_id.get(it.id()).cloned()).collect())
}
