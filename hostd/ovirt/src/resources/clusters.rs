//! Clusters, and the CPU profile of each.

use hostd_api::cluster::ClusterView;
use hostd_api::power_saving::PowerSavingPatch;
use serde_json::{Value, json};
use statemachine::ClusterId;
use statemachine::state::{CpuModel, MigrationPolicy};

use super::{catalogs, data_centers, mac_pools, power_saving, read_annotation_value, system_options};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::search::Field::Text;
use crate::site::percent_encoded;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// The annotation with oVirt's name of a CPU, for which Quorate has no model.
const CPU_TYPE: &str = "cpu/type";
/// The annotation with the exact bandwidth in Mbit/s, or with a method that sets no limit.
const BANDWIDTH_KEY: &str = "migration_bandwidth";
/// The annotation with the percentage of an upgrade that a client runs.
const UPGRADE_PROGRESS_KEY: &str = "upgrade_progress";
const UPGRADE_CORRELATION_KEY: &str = "upgrade_correlation";
/// `/v1` cannot remove a limit, so the highest one stands for none.
const UNLIMITED_BANDWIDTH: u32 = MigrationPolicy::MAX_MIB_PER_SECOND;
const BITS_PER_MIB: u64 = 8 << 20;

pub(super) fn collections() -> Vec<Collection> {
    let clusters = Collection::new("clusters", "cluster", list)
        .with_search_fields(&[("datacenter", Text("_data_center"))])
        // Ansible's role `cluster_upgrade` fails without the list of properties.
        .constants(json!({
            "required_rng_sources": {"required_rng_source": ["urandom"]}, "custom_scheduling_policy_properties": {},
        }))
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(call.item.key())).await })
        .action("upgrade", upgrade);
    let list_in_data_center =
        |call: Call| async move { call.items_where("clusters", |it| it["data_center"].id() == call.parent.id()).await };
    vec![
        clusters,
        Collection::new("datacenters/*/clusters", "cluster", list_in_data_center),
        Collection::new("cpuprofiles", "cpu_profile", cpu_profiles),
        Collection::new("clusters/*/cpuprofiles", "cpu_profile", cpu_profiles),
    ]
}

pub(super) fn path(name: &str) -> String {
    format!("clusters/{}", percent_encoded(name))
}

fn mbps_to_mib_per_second(mbps: u32) -> u32 {
    u32::try_from((u64::from(mbps) * 1_000_000).div_ceil(BITS_PER_MIB)).unwrap_or(UNLIMITED_BANDWIDTH)
}

fn render_bandwidth(limit: Option<u32>, stored: Option<&str>) -> Value {
    let Some(limit) = limit.filter(|it| *it < UNLIMITED_BANDWIDTH) else {
        return json!({"assignment_method": stored.filter(|it| *it == "hypervisor_default").unwrap_or("auto")});
    };
    let exact_mbps =
        stored.and_then(|it| it.parse().ok()).filter(|it| mbps_to_mib_per_second(*it) == limit).map(u64::from);
    json!({"assignment_method": "custom", "custom_value": exact_mbps.unwrap_or(u64::from(limit) * BITS_PER_MIB / 1_000_000)})
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (mut clusters, annotations) = (Vec::new(), call.unfiltered_site_annotations().await?);
    for it in call.read_list::<ClusterView>("clusters").await?.iter() {
        let (cluster_reference, data_center) =
            (call.cluster_reference(it.id), data_centers::find_by_cluster(&call, &it.name).await?);
        let stored_annotation =
            |name| annotations.get(&annotation_key(cluster_reference.id(), name)).map(String::as_str);
        let progress = stored_annotation(UPGRADE_PROGRESS_KEY).and_then(|it| it.parse::<u8>().ok());
        let model = if it.settings.cpu_model == CpuModel::Cluster { it.cpu } else { it.settings.cpu_model };
        clusters.push(json!({
            "id": cluster_reference.id(), "name": it.name, "_key": it.name, "_number": it.id, "description": it.settings.description,
            "data_center": data_center.as_ref().map(|it| call.data_center_reference(it.id)),
            "_data_center": data_center.map(|it| it.name), "cpu": {"type": stored_annotation(CPU_TYPE).unwrap_or(model.name())},
            "ballooning_enabled": it.memory.ballooning, "ksm": {"enabled": it.memory.ksm},
            "ha_reservation": it.scheduling.ha_reservation, "_power_saving": it.power_saving,
            "mac_pool": reference("macpools", mac_pools::pool_id_of_cluster(&call, cluster_reference.id()).await?),
            "memory_policy": {"over_commit": {"percent": it.scheduling.memory_overcommit_percent}},
            "migration": {"bandwidth": render_bandwidth(it.migration.mib_per_second, stored_annotation(BANDWIDTH_KEY))},
            "scheduling_policy": catalogs::scheduling_policy(json!(it.scheduling.policy).as_str().unwrap_or_default()),
            "upgrade_in_progress": progress.is_some(), "upgrade_percent_complete": progress.unwrap_or(0),
            "upgrade_correlation_id": stored_annotation(UPGRADE_CORRELATION_KEY),
        }));
    }
    Ok(clusters)
}

async fn cpu_profiles(call: Call) -> Result<Vec<Value>> {
    let clusters = call.items_where("clusters", |it| call.parent.is_null() || it.id() == call.parent.id()).await?;
    let render = |it: &Value| json!({"id": it.id(), "name": it["name"], "cluster": reference("clusters", it.id())});
    Ok(clusters.iter().map(render).collect())
}

/// What a request changes, except for the name and the description.
struct ClusterChange {
    policies: Value,
    memory: Value,
    power_saving: PowerSavingPatch,
    cpu_model: Option<CpuModel>,
    annotations: [(&'static str, Option<String>); 2],
    mac_pool: Option<Value>,
}

/// Returns the limit in MiB/s and the annotation.
fn read_bandwidth(call: &Call) -> Result<(Option<u32>, Option<String>)> {
    let (input, current) = (call.input.part("migration/bandwidth"), call.item.at("migration/bandwidth"));
    let methods = ["auto", "custom", "hypervisor_default"].map(|it| (it, it));
    let current_method = current["assignment_method"].as_str().unwrap_or("auto");
    let method = input.choice("assignment_method", &methods)?.unwrap_or(current_method);
    let mbps = input.number::<std::num::NonZeroU32>("custom_value")?.map(u32::from);
    Ok(match (method, mbps) {
        ("custom", Some(mbps)) => (Some(mbps_to_mib_per_second(mbps)), Some(mbps.to_string())),
        _ if method == current_method => (None, None),
        ("custom", None) => return Err(input.missing("custom_value")),
        _ => ((current_method == "custom").then_some(UNLIMITED_BANDWIDTH), Some(method.to_owned())),
    })
}

impl ClusterChange {
    async fn read(call: &Call) -> Result<ClusterChange> {
        let (input, policy) = (&call.input, call.optional_reference("scheduling_policy", "schedulingpolicies").await?);
        // Engines return 0 for clusters that never had the setting.
        let overcommit =
            input.number::<u32>("memory_policy/over_commit/percent")?.map(|it| if it == 0 { 100 } else { it });
        let (limit, bandwidth) = read_bandwidth(call)?;
        let policies = json!({
            "scheduling": {
                "policy": policy.as_ref().map(|it| &it["name"]), "ha_reservation": input.flag("ha_reservation")?,
                "memory_overcommit_percent": overcommit,
            },
            "migration": {"mib_per_second": limit},
        });
        let cpu_type = read_annotation_value(input, CPU_TYPE)?.filter(|it| it != call.item.text(CPU_TYPE));
        let cpu_model = match cpu_type.as_deref() {
            // `host` is what the default shows while all hosts have the same CPU.
            Some("" | "cluster" | "host") => Some(CpuModel::Cluster),
            name => system_options::cpu_models().find(|it| Some(it.name()) == name),
        };
        let has_type = call.site_annotations().await?.contains_key(&annotation_key(call.item.id(), CPU_TYPE));
        let cpu_type = if cpu_model.is_some() { has_type.then(String::new) } else { cpu_type };
        Ok(ClusterChange {
            policies,
            memory: json!({"ballooning": input.flag("ballooning_enabled")?, "ksm": input.flag("ksm/enabled")?}),
            power_saving: power_saving::read_patch(call)?,
            cpu_model,
            annotations: [(CPU_TYPE, cpu_type), (BANDWIDTH_KEY, bandwidth)],
            mac_pool: call.optional_reference("mac_pool", "macpools").await?,
        })
    }

    /// Writes all but the CPU model, which is part of the cluster's settings.
    async fn write(self, call: &Call, id: &str, path: &str) -> Result {
        call.patch(path, self.policies).await?;
        call.patch(&format!("{path}/memory"), self.memory).await?;
        call.patch(&format!("{path}/power-saving"), json!(self.power_saving)).await?;
        if let Some(pool) = self.mac_pool.filter(|it| it.id() != call.item["mac_pool"].id()) {
            mac_pools::assign(call, id, &pool).await?;
        }
        let values = self.annotations.into_iter().map(|(name, value)| (annotation_key(id, name), json!(value)));
        call.annotate_site(values.collect()).await
    }
}

async fn add(call: Call) -> Result<String> {
    let (name, data_center) =
        (call.input.required("name")?, call.optional_reference("data_center", "datacenters").await?);
    let mut change = ClusterChange::read(&call).await?;
    if change.mac_pool.is_none() {
        change.mac_pool = mac_pools::default_pool(&call).await?;
    }
    let body = json!({
        "name": name, "description": call.input.text("description")?, "cpu_model": change.cpu_model,
        "data_center": data_center.as_ref().map(Tree::key),
    });
    let written = call.write("POST", "clusters", body).await?;
    let id = call.cluster_reference(ClusterId(written.seq.0)).id().to_owned();
    match change.write(&call, &id, &path(&name)).await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&path(&name), fault).await),
    }
}

async fn update(call: Call) -> Result {
    call.require_unchanged("data_center", "datacenters").await?;
    let (change, path) = (ClusterChange::read(&call).await?, path(call.item.key()));
    let settings = json!({
        "name": call.input.trimmed_text("name")?, "description": call.input.text("description")?, "cpu_model": change.cpu_model,
    });
    change.write(&call, call.item.id(), &path).await?;
    call.patch(&format!("{path}/settings"), settings).await
}

/// Marks an upgrade that the client itself runs host by host, so that a second client does not start one.
async fn upgrade(call: Call) -> Result {
    let (input, name) = (&call.input, call.item.text("name"));
    let actions = ["start", "update_progress", "finish"].map(|it| (it, it));
    let action = input.choice("upgrade_action", &actions)?.ok_or_else(|| input.missing("upgrade_action"))?;
    let (percent, correlation) =
        (input.number::<u8>("upgrade_percent_complete")?, read_annotation_value(input, "correlation_id")?);
    let (progress, correlation) = match (action, call.item["upgrade_in_progress"] == true, percent) {
        ("finish", ..) => (String::new(), Some(String::new())),
        ("start", false, _) => ("0".to_owned(), correlation),
        ("start", true, _) => {
            let why =
                format!("cluster {name} is being upgraded; if that has ended, send the `upgrade_action` `finish`");
            return Err(Fault::conflict(why));
        }
        (_, false, _) => {
            return Err(Fault::conflict(format!("cluster {name} is not being upgraded; start an upgrade first")));
        }
        (_, true, Some(percent @ ..=100)) => (percent.to_string(), None),
        _ => return Err(input.invalid("upgrade_percent_complete", "must be 0 to 100")),
    };
    let key = |name| annotation_key(call.item.id(), name);
    call.annotate_site(json!({key(UPGRADE_PROGRESS_KEY): progress, key(UPGRADE_CORRELATION_KEY): correlation})).await
}
