//! Quotas. Each cluster has one with its name, for the VMs that are in no project. Every other quota is a project.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hostd_api::inventory::QuotaView;
use hostd_api::project::{ProjectObjectKind, ProjectView};
use serde_json::{Value, json};

use super::quota_limits::{LIMIT_KINDS, LimitKind};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::{percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

pub(super) const PATH: &str = "datacenters/*/quotas";
/// The annotation with the data center of a project that this API has created.
const HOME_DATA_CENTER_KEY: &str = "home_data_center";

pub(super) fn collections() -> Vec<Collection> {
    let list = |call: Call| async move {
        Ok(all(&call).await?.iter().filter(|it| it["data_center"].id() == call.parent.id()).cloned().collect())
    };
    let quotas = Collection::new(PATH, "quota", list).on_add(add).on_update(update).on_remove(remove);
    [quotas].into_iter().chain(super::quota_limits::collections()).collect()
}

pub(super) fn id_of_cluster(cluster: &str) -> String {
    uuid_from_name(format!("quota/{cluster}"))
}

fn id_of_project(number: u64) -> String {
    uuid_from_name(format!("quota/project/{number}"))
}

pub(super) fn project_path(quota: &Value) -> String {
    format!("projects/{}", percent_encoded(quota.key()))
}

/// The quotas of all data centers.
pub(crate) async fn all(call: &Call) -> Result<Arc<Vec<Value>>> {
    let load = async {
        let (views, clusters) = (call.read_list::<QuotaView>("quotas").await?, call.items_by_id("clusters").await?);
        let cluster_quotas = clusters.values().map(|cluster| {
            let quota = views.iter().find(|it| it.cluster_name == cluster.key());
            json!({
                "id": id_of_cluster(cluster.id()), "name": cluster.key(), "_key": cluster.key(),
                "data_center": cluster["data_center"], "_cluster": cluster.id(),
                "_limits": quota.map(|it| it.limits), "_usage": quota.map(|it| it.usage),
            })
        });
        let projects = call.read_list::<ProjectView>("projects?objects=false").await?;
        let (annotations, data_centers) = (call.site_annotations().await?, call.items_by_id("datacenters").await?);
        let project_quotas = projects.iter().map(|it| {
            let id = id_of_project(it.id);
            let home_data_center =
                annotations.get(&annotation_key(&id, HOME_DATA_CENTER_KEY)).filter(|id| data_centers.contains_key(*id));
            let cluster = clusters.values().find(|cluster| it.clusters.iter().any(|name| name == cluster.key()));
            let data_center = home_data_center.map(String::as_str).or(cluster.map(|it| it["data_center"].id()));
            let data_center = data_center.or(data_centers.keys().next().map(String::as_str));
            json!({
                "id": id, "name": it.name, "_key": it.name,
                "data_center": data_center.map(|id| reference("datacenters", id)),
                "_limits": it.limits, "_usage": it.usage, "_project": {"clusters": it.clusters, "domains": it.domains},
                // What a project with members may use is an access rule, which this API never widens.
                "_is_managed": home_data_center.is_some() && it.members.is_empty(),
            })
        });
        Ok(cluster_quotas.chain(project_quotas).collect())
    };
    call.cached("all quotas", load).await
}

/// What a project calls a cluster or a storage domain.
pub(super) fn native_name(object: &Value) -> Value {
    object.get("_key").unwrap_or(&object["name"]).clone()
}

/// The clusters or storage domains of the quota's data center.
pub(super) async fn usable_objects(call: &Call, quota: &Value, kind: &LimitKind) -> Result<Vec<Value>> {
    let data_centers = call.items_by_id("datacenters").await?;
    let name = data_centers.get(quota["data_center"].id()).map_or("", Tree::key);
    call.items_where(kind.collection, |it| it["_data_center"] == name && it["type"] != "export").await
}

/// A quota of oVirt restricts no networks, and covers clusters and domains that are added later. A project lists them.
async fn sync_allowed_resources(call: &Call, quota: &Value) -> Result {
    if quota["_is_managed"] != true {
        return Ok(());
    }
    let projects = call.read_list::<ProjectView>("projects").await?;
    let project_networks =
        projects.iter().flat_map(|it| &it.objects).filter(|it| it.kind == ProjectObjectKind::Network);
    let project_networks: BTreeSet<_> = project_networks.map(|it| it.name.as_str()).collect();
    let networks = call.items_by_id("networks").await?;
    let networks: BTreeSet<_> =
        networks.values().map(Tree::key).filter(|name| !project_networks.contains(name)).collect();
    let mut body = json!({"networks": networks});
    for kind in LIMIT_KINDS {
        if !kind.has_per_object_limits(call, quota).await? {
            body[kind.grants_field] = usable_objects(call, quota, kind).await?.iter().map(native_name).collect();
        }
    }
    call.patch(&project_path(quota), body).await
}

async fn add(call: Call) -> Result<String> {
    let name = call.input.required("name")?;
    let id = id_of_project(call.write("POST", "projects", json!({"name": name})).await?.seq.0);
    let quota = json!({"id": id, "_key": name, "data_center": {"id": call.parent.id()}, "_is_managed": true});
    let completed = async {
        sync_allowed_resources(&call, &quota).await?;
        call.annotate_site(json!({annotation_key(&id, HOME_DATA_CENTER_KEY): call.parent.id()})).await
    };
    match completed.await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&project_path(&quota), fault).await),
    }
}

async fn update(call: Call) -> Result {
    match call.item["_cluster"].is_null() {
        true => call.patch(&project_path(&call.item), json!({"name": call.input.trimmed_text("name")?})).await,
        false => call.reject_unread_input(),
    }
}

async fn remove(call: Call) -> Result {
    match call.item["_cluster"].is_null() {
        true => call.delete(&project_path(&call.item)).await,
        false => Err(Fault::conflict("the quota of a cluster is removed with the cluster; remove its limits instead")),
    }
}

/// The id and the name of the project that owns a VM or a disk.
async fn owning_project(call: &Call, kind: ProjectObjectKind, id: &str) -> Result<Option<(u64, String)>> {
    let load = async {
        let projects = call.read_list::<ProjectView>("projects").await?;
        let project_objects = projects.iter().flat_map(|project| project.objects.iter().map(move |it| (project, it)));
        let owners =
            project_objects.map(|(project, it)| ((it.kind, it.id.clone()), (project.id, project.name.clone())));
        Ok(owners.collect::<BTreeMap<_, _>>())
    };
    Ok(call.cached("owners", load).await?.get(&(kind, id.to_owned())).cloned())
}

/// The reference to the quota of a VM or a disk, unless that is the quota of a cluster.
pub(super) async fn reference_for_object(call: &Call, kind: ProjectObjectKind, id: &str) -> Result<Option<Value>> {
    Ok(owning_project(call, kind, id).await?.map(|(project, _)| json!({"id": id_of_project(project)})))
}

/// A quota that a request names.
pub(super) struct Quota(Value);

/// Consumes a reference to a quota.
pub(super) async fn read(call: &Call, path: &str) -> Result<Option<Quota>> {
    let quota_reference = call.input.take(path);
    let Some(field) = ["id", "name"].into_iter().find(|field| !quota_reference.text(field).is_empty()) else {
        return Ok(None);
    };
    let quota =
        all(call).await?.iter().find(|it| it.text(field).eq_ignore_ascii_case(quota_reference.text(field))).cloned();
    quota
        .map(|it| Some(Quota(it)))
        .ok_or_else(|| call.input.invalid(path, "is not a quota; list those of the data center"))
}

/// The query of a request to `/v1` that creates an object within the quota.
pub(super) async fn prepare_project_query(call: &Call, quota: Option<&Quota>) -> Result<String> {
    match quota.filter(|it| it.0["_cluster"].is_null()) {
        Some(Quota(quota)) => {
            sync_allowed_resources(call, quota).await.map(|()| format!("?project={}", percent_encoded(quota.key())))
        }
        None => Ok(String::new()),
    }
}

/// Moves a VM with its disks, or a disk.
pub(super) async fn assign(call: &Call, kind: ProjectObjectKind, id: &str, Quota(quota): &Quota) -> Result {
    let body = json!({"kind": kind, "name": id});
    match (owning_project(call, kind, id).await?, quota["_cluster"].is_null()) {
        (Some((project, _)), true) if id_of_project(project) == quota.id() => Ok(()),
        (_, true) => {
            sync_allowed_resources(call, quota).await?;
            call.post(&format!("{}/objects", project_path(quota)), body).await
        }
        (Some((_, name)), false) => {
            call.post(&format!("projects/{}/objects/release", percent_encoded(&name)), body).await
        }
        (None, false) => Ok(()),
    }
}
