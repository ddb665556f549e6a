//! The limits of quotas. Quorate has one limit for each resource, and cannot divide it among clusters or domains.

use serde_json::{Value, json};

use super::quotas;
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::percent_encoded;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const UNLIMITED: f64 = -1.0;
const LIMIT_EXCLUSIVE_MAX: f64 = 1e9;
const MIB_PER_GIB: f64 = 1024.0;
const GIB: f64 = 1024.0 * 1024.0 * 1024.0;

/// The limits on clusters, or those on storage domains.
pub(super) struct LimitKind {
    singular: &'static str,
    /// The element that names the object of a limit.
    pub(super) element: &'static str,
    pub(super) collection: &'static str,
    /// The field of a project with the objects that it may use.
    pub(super) grants_field: &'static str,
    /// The elements of the limit and of the usage, the field of `/v1`, and how many of its units are one of oVirt's.
    pub(super) resources: &'static [(&'static str, &'static str, &'static str, f64)],
}

pub(super) const LIMIT_KINDS: [&LimitKind; 2] = [
    &LimitKind {
        singular: "quota_cluster_limit",
        element: "cluster",
        collection: "clusters",
        grants_field: "clusters",
        resources: &[
            ("vcpu_limit", "vcpu_usage", "vcpus", 1.0),
            ("memory_limit", "memory_usage", "memory_mib", MIB_PER_GIB),
        ],
    },
    &LimitKind {
        singular: "quota_storage_limit",
        element: "storage_domain",
        collection: "storagedomains",
        grants_field: "domains",
        resources: &[("limit", "usage", "storage_bytes", GIB)],
    },
];

pub(super) fn collections() -> Vec<Collection> {
    let limits = LIMIT_KINDS.map(|kind| {
        let path = format!("{}/*/{}s", quotas::PATH, kind.singular.replace('_', ""));
        Collection::new(&path, kind.singular, move |call| list(call, kind))
            .on_add(move |call| add(call, kind))
            .on_remove(move |call| remove(call, kind))
    });
    limits.into()
}

impl LimitKind {
    /// The annotation is `all` for one limit on everything, and `named` for a limit on each object of the project.
    fn mode_key(&self, quota: &Value) -> String {
        annotation_key(quota.id(), &format!("{}_mode", self.singular))
    }

    pub(super) async fn has_per_object_limits(&self, call: &Call, quota: &Value) -> Result<bool> {
        Ok(call.site_annotations().await?.get(&self.mode_key(quota)).is_some_and(|it| it == "named"))
    }

    fn has_finite_limit(&self, limits: &Value) -> bool {
        self.resources.iter().any(|(_, _, field, _)| !limits[field].is_null())
    }

    async fn granted_objects(&self, call: &Call, quota: &Value) -> Result<Vec<Value>> {
        call.items_where(self.collection, |it| {
            quota["_project"][self.grants_field].elements().contains(&quotas::native_name(it))
        })
        .await
    }

    /// -1 is unlimited.
    fn render(&self, quota: &Value, id: &str, object: Option<&str>) -> Value {
        let mut limit = json!({"id": id, "quota": {"id": quota["id"], "href": quota["href"]}});
        limit[self.element] = json!(object.map(|id| reference(self.collection, id)));
        for (element, usage, field, unit) in self.resources {
            let [maximum, used] = ["_limits", "_usage"].map(|it| quota[it][field].as_f64().map(|value| value / unit));
            limit[element] = if *field == "memory_mib" {
                maximum.unwrap_or(UNLIMITED).into()
            } else {
                maximum.map_or(-1, |it| it as i64).into()
            };
            limit[usage] = if *field == "vcpus" { quota["_usage"][field].clone() } else { json!(used) };
        }
        limit
    }
}

async fn list(call: Call, kind: &LimitKind) -> Result<Vec<Value>> {
    let quota = &call.parent;
    if let Some(cluster) = quota["_cluster"].as_str() {
        return Ok(vec![kind.render(quota, quota.id(), (kind.element == "cluster").then_some(cluster))]);
    }
    if kind.has_per_object_limits(&call, quota).await? {
        return Ok(kind
            .granted_objects(&call, quota)
            .await?
            .iter()
            .map(|it| kind.render(quota, it.id(), Some(it.id())))
            .collect());
    }
    let exists =
        kind.has_finite_limit(&quota["_limits"]) || call.site_annotations().await?.contains_key(&kind.mode_key(quota));
    Ok(exists.then(|| kind.render(quota, quota.id(), None)).into_iter().collect())
}

fn read_limits(call: &Call, kind: &LimitKind) -> Result<Value> {
    let read = |(element, _, field, unit): &(&str, &str, &str, f64)| match call.input.number::<f64>(element)? {
        None | Some(UNLIMITED) => Ok((field.to_string(), Value::Null)),
        Some(limit @ 0.0..LIMIT_EXCLUSIVE_MAX) => Ok((field.to_string(), Value::from((limit * unit) as u64))),
        Some(_) => Err(call.input.invalid(element, "is out of range; use -1 for no limit")),
    };
    kind.resources.iter().map(read).collect()
}

async fn add(call: Call, kind: &LimitKind) -> Result<String> {
    // The id of a limit is that of its object or its quota.
    call.input.ignore_elements(&["id"]);
    let (quota, limits) = (&call.parent, read_limits(&call, kind)?);
    let object = call.optional_reference(kind.element, kind.collection).await?;
    if !quota["_cluster"].is_null() {
        if object.is_some_and(|it| quota["_cluster"] != it.id()) {
            return Err(call.input.invalid(
                kind.element,
                "must be absent or the cluster that the quota is named after; create a quota to name another",
            ));
        }
        return set_on_cluster(&call, limits).await.map(|()| quota.id().to_owned());
    }
    let id = object.as_ref().map_or(quota.id(), Tree::id).to_owned();
    let mut other_limits = call.items().await?;
    other_limits.retain(|it| it.id() != id);
    let is_global = object.is_none() || other_limits.iter().any(|it| it.id() == quota.id());
    if !other_limits.is_empty()
        && (is_global || kind.has_finite_limit(&limits) || kind.has_finite_limit(&quota["_limits"]))
    {
        let noun = kind.element.replace('_', " ");
        return Err(Fault::conflict(format!(
            "the quota has another {noun} limit, and Quorate enforces only one; use one limit for all, or a quota for each {noun}"
        )));
    }
    let object_ids =
        object.map(|object| other_limits.iter().map(|it| it.id().to_owned()).chain([object.id().to_owned()]).collect());
    set_on_project(&call, kind, limits, object_ids, "all").await.map(|()| id)
}

async fn remove(call: Call, kind: &LimitKind) -> Result {
    let unlimited = kind.resources.iter().map(|(_, _, field, _)| (*field, Value::Null)).collect();
    if !call.parent["_cluster"].is_null() {
        return set_on_cluster(&call, unlimited).await;
    }
    let remaining_ids: Vec<_> =
        call.items().await?.iter().map(|it| it.id().to_owned()).filter(|id| id != call.item.id()).collect();
    match remaining_ids.is_empty() {
        true => set_on_project(&call, kind, unlimited, None, "").await,
        false => set_on_project(&call, kind, json!({}), Some(remaining_ids), "").await,
    }
}

async fn set_on_cluster(call: &Call, change: Value) -> Result {
    let path = format!("clusters/{}/quota", percent_encoded(call.parent.key()));
    call.write("PUT", &path, call.parent["_limits"].clone().merged(change)).await.map(drop)
}

/// `named` has the ids of the objects with a limit. Without it, the mode becomes `mode`.
async fn set_on_project(
    call: &Call,
    kind: &LimitKind,
    limits: Value,
    object_ids: Option<Vec<String>>,
    mode: &str,
) -> Result {
    let quota = &call.parent;
    let mut body = json!({"limits": limits});
    let names = match &object_ids {
        Some(ids) => call.items_where(kind.collection, |it| ids.iter().any(|id| id == it.id())).await?,
        None => quotas::usable_objects(call, quota, kind).await?,
    };
    let names: Vec<_> = names.iter().map(quotas::native_name).collect();
    if quota["_is_managed"] == true {
        body[kind.grants_field] = names.into();
    } else if object_ids.is_some() && names != quota["_project"][kind.grants_field].elements() {
        return Err(call
            .input
            .invalid(kind.element, "would change what the project may use; omit it, or run `quorate project set`"));
    }
    // A null removes a limit, and `Call::write` would leave it out.
    call.reject_unread_input()?;
    call.send("PATCH", &quotas::project_path(quota), Some(body)).await?;
    call.annotate_site(json!({kind.mode_key(quota): if object_ids.is_some() { "named" } else { mode }})).await
}
