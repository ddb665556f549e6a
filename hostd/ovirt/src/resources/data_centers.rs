//! Data centers.

use hostd_api::data_center::DataCenterView;
use serde_json::{Value, json};
use statemachine::DataCenterId;

use super::{mac_pools, qos, records};
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::{Choice, Text};
use crate::site::percent_encoded;
use crate::wire::Tree;
use crate::{Result, Site};

const STATUSES: &str = "up uninitialized maintenance not_operational problematic contend";

pub(super) fn collections() -> Vec<Collection> {
    let data_centers = Collection::new("datacenters", "data_center", list)
        .with_search_fields(&[
            ("cluster", Text("_clusters")),
            ("storage", Text("_storage")),
            ("status", Choice("status", STATUSES)),
        ])
        .constants(json!({"supported_versions": {"version": [compatibility_version()]}}))
        .on_add(add)
        .on_update(update)
        .on_remove(remove);
    vec![data_centers]
}

/// The compatibility version of oVirt 4.5.
pub(super) fn compatibility_version() -> Value {
    json!({"major": 4, "minor": 7})
}

pub(super) async fn views(site: &Site) -> Result<std::sync::Arc<Vec<DataCenterView>>> {
    site.read_list("data-centers").await
}

pub(super) async fn find_by_cluster(site: &Site, cluster: &str) -> Result<Option<DataCenterView>> {
    Ok(views(site).await?.iter().find(|it| it.clusters.iter().any(|name| name == cluster)).cloned())
}

fn path(call: &Call) -> String {
    format!("data-centers/{}", percent_encoded(call.item.key()))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let render = |it: &DataCenterView| {
        call.data_center_reference(it.id).merged(json!({
            "name": it.name, "_key": it.name, "status": if it.hosts == 0 { "uninitialized" } else { "up" },
            "_clusters": it.clusters, "_storage": it.storage,
        }))
    };
    Ok(views(&call).await?.iter().map(render).collect())
}

async fn add(call: Call) -> Result<String> {
    let written = call.write("POST", "data-centers", json!({"name": call.input.required("name")?})).await?;
    Ok(call.data_center_reference(DataCenterId(written.seq.0)).id().to_owned())
}

async fn update(call: Call) -> Result {
    // The element is also stored, so it must stay in the input.
    let pool = call.input.peek("mac_pool");
    let pool = if pool.id().is_empty() { None } else { Some(call.lookup("macpools", pool.id()).await?) };
    call.patch(&path(&call), json!({"name": call.input.trimmed_text("name")?})).await?;
    let Some(pool) = pool else { return Ok(()) };
    for cluster in call.items_where("clusters", |it| it["data_center"].id() == call.item.id()).await? {
        mac_pools::assign(&call, cluster.id(), &pool).await?;
    }
    Ok(())
}

async fn remove(call: Call) -> Result {
    // A data center with clusters or storage domains is never removed.
    call.input.ignore_elements(&["?force"]);
    call.delete(&path(&call)).await?;
    // One that a vNIC profile has stays, because the profile belongs to the whole site.
    let profiles = call.items_by_id("vnicprofiles").await?;
    let is_unused = |qos: &&Value| profiles.values().all(|it| it["qos"].id() != qos.id());
    for qos in qos::all(&call).await?.iter().filter(|it| it["_data_center"] == call.item.id()).filter(is_unused) {
        records::remove(&call, qos::KIND, qos.id()).await?;
    }
    Ok(())
}
