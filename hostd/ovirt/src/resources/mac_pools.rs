//! MAC pools. In Quorate each cluster has its own ranges, so a pool is a record whose ranges are copied to its
//! clusters. A cluster that has no such pool, or other ranges than it, has an *implicit* pool with the cluster's id and
//! name.

use hostd_api::network::MacPoolView;
use serde_json::{Value, json};
use statemachine::network::MacRange;

use super::records;
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result};

const KIND: &str = "mac_pool";
/// The annotation with the id of the pool that new clusters get.
const DEFAULT_POOL_KEY: &str = "ovirt/default_mac_pool";

pub(super) fn collections() -> Vec<Collection> {
    let pools = Collection::new("macpools", KIND, list)
        .on_add(create_or_update)
        .on_update(|call: Call| async move { create_or_update(call).await.map(drop) })
        .on_remove(remove);
    vec![pools]
}

fn assignment_key(cluster: &str) -> String {
    annotation_key(cluster, "mac_pool")
}

/// The member `_clusters` has the ids of a pool's clusters.
async fn list(call: Call) -> Result<Vec<Value>> {
    let (views, annotations) = (call.read_list::<MacPoolView>("mac-pools").await?, call.site_annotations().await?);
    let mut pools = records::list(&call, KIND).await?;
    let mut clusters: Vec<_> =
        views.iter().map(|it| (call.cluster_reference(it.cluster).id().to_owned(), it)).collect();
    // A cluster can use the implicit pool of another, which must be listed by then.
    clusters.sort_by_key(|(id, _)| annotations.contains_key(&assignment_key(id)));
    for (id, view) in clusters {
        let (assigned_pool, ranges) = (annotations.get(&assignment_key(&id)), json!(view.ranges));
        match pools.iter_mut().find(|it| assigned_pool.is_some_and(|pool| it.id() == pool) && it["_ranges"] == ranges) {
            Some(pool) => pool["_clusters"] = [pool["_clusters"].elements(), &[json!(id)]].concat().into(),
            None => pools.push(json!({
                "id": id, "name": view.cluster_name, "_ranges": ranges, "_clusters": [id], "_is_implicit": true,
            })),
        }
    }
    for pool in &mut pools {
        let ranges = pool["_ranges"].elements().iter().map(|it| json!({"from": it["first"], "to": it["last"]}));
        pool["ranges"] = json!({"range": ranges.collect::<Vec<_>>()});
        pool["default_pool"] = annotations.get(DEFAULT_POOL_KEY).is_some_and(|id| id == pool.id()).into();
    }
    Ok(pools)
}

/// The id of the cluster's pool. A caller who cannot read pools sees that of the implicit one.
pub(super) async fn pool_id_of_cluster(call: &Call, cluster: &str) -> Result<String> {
    if !call.site_annotations().await?.contains_key(&assignment_key(cluster)) {
        return Ok(cluster.to_owned());
    }
    let pools = if_visible(call.items_by_id("macpools").await)?.unwrap_or_default();
    let pool = pools.values().find(|it| it["_clusters"].elements().iter().any(|it| it == cluster));
    Ok(pool.map_or(cluster, Tree::id).to_owned())
}

pub(super) async fn default_pool(call: &Call) -> Result<Option<Value>> {
    match call.site_annotations().await?.get(DEFAULT_POOL_KEY) {
        Some(id) => if_visible(call.lookup("macpools", id).await),
        None => Ok(None),
    }
}

async fn set_ranges(call: &Call, cluster: &str, body: Value) -> Result {
    let number = call.lookup("clusters", cluster).await?["_number"].take();
    call.write_raw("PUT", &format!("mac-pools/{number}"), body).await.map(drop)
}

/// NICs keep the addresses that they have.
pub(super) async fn assign(call: &Call, cluster: &str, pool: &Value) -> Result {
    set_ranges(call, cluster, json!({"ranges": pool["_ranges"]})).await?;
    call.annotate_site(json!({assignment_key(cluster): if pool.id() == cluster { "" } else { pool.id() }})).await
}

fn read_ranges(call: &Call) -> Result<Option<Value>> {
    let mut ranges = Vec::new();
    for range in call.input.element_paths("ranges/range").iter().map(|path| call.input.part(path)) {
        let address = |name| range.parsed(name, "a MAC address")?.ok_or_else(|| range.missing(name));
        ranges.push(MacRange { first: address("from")?, last: address("to")? });
    }
    // In the order in which `/v1` returns them.
    ranges.sort();
    let is_given = call.input.has("ranges");
    if ranges.is_empty() {
        call.input.part("ranges").reject_unread(&Value::Null)?;
        call.input.take("ranges");
    }
    Ok(is_given.then(|| json!(ranges)))
}

async fn create_or_update(call: Call) -> Result<String> {
    let (id, is_implicit) = (records::existing_or_new_id(&call), call.item["_is_implicit"] == true);
    let name = if is_implicit { String::new() } else { records::read_unique_name(&call).await? };
    let (requested_ranges, is_default) = (read_ranges(&call)?, call.input.flag("default_pool")?);
    let ranges = requested_ranges.clone().unwrap_or_else(|| call.item["_ranges"].elements().into());
    if requested_ranges.is_some() {
        // The rules for ranges are those of `/v1`, also for a pool that no cluster has yet.
        let any_cluster = call.items_by_id("clusters").await?.keys().next().cloned().unwrap_or_default();
        set_ranges(&call, &any_cluster, json!({"ranges": ranges, "dry_run": true})).await?;
        for cluster in call.item["_clusters"].elements() {
            set_ranges(&call, cluster.as_str().unwrap_or_default(), json!({"ranges": ranges})).await?;
        }
    }
    if !is_implicit {
        records::write(&call, KIND, &id, &json!({"name": name, "_ranges": ranges})).await?;
    }
    let new_is_default = is_default.filter(|it| *it != (call.item["default_pool"] == true));
    call.annotate_site(json!({DEFAULT_POOL_KEY: new_is_default.map(|it| if it { id.as_str() } else { "" })})).await?;
    Ok(id)
}

async fn remove(call: Call) -> Result {
    if let Some(cluster) = call.item["_clusters"][0].as_str() {
        let (pool, cluster) = (call.item.text("name"), call.lookup("clusters", cluster).await?);
        let cluster = cluster.text("name");
        return Err(Fault::conflict(format!("cluster {cluster} uses the MAC pool {pool}; give it another pool first")));
    }
    let default = (call.item["default_pool"] == true).then_some("");
    call.annotate_site(json!({DEFAULT_POOL_KEY: default})).await?;
    records::remove(&call, KIND, call.item.id()).await
}
