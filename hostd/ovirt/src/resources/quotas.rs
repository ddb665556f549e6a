//! Quotas. Each cluster has exactly one, which has the cluster's name and applies to all of its VMs.

use hostd_api::inventory::QuotaView;
use serde_json::{Value, json};

use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{encoded, id_of};
use crate::wire::{Tree, reference};

const PATH: &str = "datacenters/*/quotas";
const MIB_PER_GIB: f64 = 1024.0;
const GIB: f64 = 1024.0 * 1024.0 * 1024.0;

pub(super) fn collections() -> Vec<Collection> {
    let quotas = Collection::new(PATH, "quota", list)
        .constants(json!({"cluster_hard_limit_pct": 0, "storage_hard_limit_pct": 0}))
        .annotated(&["description"])
        .on_update(|_| async { Ok(()) });
    let compute = Collection::new(&format!("{PATH}/*/quotaclusterlimits"), "quota_cluster_limit", cluster_limits)
        .on_add(add_cluster_limit)
        .on_remove(|call: Call| async move { set(&call, json!({"vcpus": null, "memory_mib": null})).await.map(drop) });
    let storage = Collection::new(&format!("{PATH}/*/quotastoragelimits"), "quota_storage_limit", storage_limits)
        .on_add(
            |call: Call| async move { set(&call, json!({"storage_bytes": read_limit(&call, "limit", GIB)?})).await },
        )
        .on_remove(|call: Call| async move { set(&call, json!({"storage_bytes": null})).await.map(drop) });
    vec![quotas, compute, storage]
}

pub(super) fn id_of_cluster(cluster: &str) -> String {
    id_of(format!("quota/{cluster}"))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let quotas = call.read_list::<QuotaView>("quotas").await?;
    let clusters = call.all_where("clusters", |it| it["data_center"].id() == call.parent.id()).await?;
    let all = clusters.iter().map(|cluster| {
        let quota = quotas.iter().find(|it| it.cluster_name == cluster.key());
        json!({
            "id": id_of_cluster(cluster.id()), "name": cluster.key(), "data_center": cluster["data_center"],
            "_cluster": cluster.id(), "_limits": quota.map(|it| it.limits), "_usage": quota.map(|it| it.usage),
        })
    });
    Ok(all.collect())
}

/// The limit has the id of its quota. -1 is unlimited.
async fn cluster_limits(call: Call) -> Result<Vec<Value>> {
    let quota = &call.parent;
    let gib = |path| quota.at(path).as_f64().map(|mib| mib / MIB_PER_GIB);
    Ok(vec![json!({
        "id": quota.id(), "cluster": reference("clusters", quota.text("_cluster")),
        "vcpu_limit": quota.at("_limits/vcpus").as_i64().unwrap_or(-1), "vcpu_usage": quota.at("_usage/vcpus"),
        "memory_limit": gib("_limits/memory_mib").unwrap_or(-1.0), "memory_usage": gib("_usage/memory_mib"),
    })])
}

async fn storage_limits(call: Call) -> Result<Vec<Value>> {
    let gib = |path| call.parent.at(path).as_f64().map(|bytes| bytes / GIB);
    let limit = gib("_limits/storage_bytes").map_or(-1, |gib| gib as i64);
    Ok(vec![json!({"id": call.parent.id(), "limit": limit, "usage": gib("_usage/storage_bytes")})])
}

fn read_limit(call: &Call, path: &str, unit: f64) -> Result<Option<u64>> {
    match call.input.number::<f64>(path)? {
        None | Some(-1.0) => Ok(None),
        Some(limit @ 0.0..1e9) => Ok(Some((limit * unit) as u64)),
        Some(_) => Err(call.input.invalid(path, "is out of range; use -1 for no limit")),
    }
}

async fn add_cluster_limit(call: Call) -> Result<String> {
    if call.referenced("cluster", "clusters").await?.is_some_and(|it| call.parent["_cluster"] != it.id()) {
        return Err(call.input.invalid("cluster", "must be the cluster that the quota is named after"));
    }
    let (vcpus, memory) = (read_limit(&call, "vcpu_limit", 1.0)?, read_limit(&call, "memory_limit", MIB_PER_GIB)?);
    set(&call, json!({"vcpus": vcpus, "memory_mib": memory})).await
}

async fn set(call: &Call, change: Value) -> Result<String> {
    let path = format!("clusters/{}/quota", encoded(call.parent.text("name")));
    call.write("PUT", &path, call.parent["_limits"].clone().merged(change)).await?;
    Ok(call.parent.id().to_owned())
}
