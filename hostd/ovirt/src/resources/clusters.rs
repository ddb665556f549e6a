//! Clusters.

use hostd_api::cluster::ClusterView;
use serde_json::{Value, json};
use statemachine::ClusterId;

use super::{catalogs, data_centers};
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::Text;
use crate::site::encoded;
use crate::wire::{Tree, reference};

pub(super) fn collections() -> Vec<Collection> {
    let clusters = Collection::new("clusters", "cluster", list)
        .searched_by(&[("datacenter", Text("_data_center"))])
        .constants(json!({
            "version": data_centers::version(), "cpu": {"architecture": "x86_64"}, "bios_type": "q35_sea_bios",
            "virt_service": true, "gluster_service": false, "trusted_service": false, "threads_as_cores": true,
            "switch_type": "legacy", "ksm": {"merge_across_nodes": true}, "error_handling": {"on_error": "migrate"},
            "fencing_policy": {
                "enabled": true, "skip_if_sd_active": {"enabled": false},
                "skip_if_connectivity_broken": {"enabled": false, "threshold": 50},
            },
            "migration": {
                "auto_converge": "inherit", "compressed": "inherit", "encrypted": "true",
                "bandwidth": {"assignment_method": "auto"},
            },
            "memory_policy": {"transparent_hugepages": {"enabled": true}},
            "required_rng_sources": {"required_rng_source": ["urandom"]},
        }))
        .annotated(&["comment", "cpu/type", "version/major", "version/minor"])
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&format!("clusters/{}", encoded(call.item.key()))).await });
    let of_data_center =
        |call: Call| async move { call.all_where("clusters", |it| it["data_center"].id() == call.parent.id()).await };
    vec![clusters, Collection::new("datacenters/*/clusters", "cluster", of_data_center)]
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for it in call.read_list::<ClusterView>("clusters").await?.iter() {
        let (own, data_center) = (call.cluster_reference(it.id), data_centers::of_cluster(&call, &it.name).await?);
        all.push(json!({
            "id": own.id(), "name": it.name, "_key": it.name, "_number": it.id, "description": it.settings.description,
            "data_center": data_center.as_ref().map(|it| call.data_center_reference(it.id)),
            "_data_center": data_center.map(|it| it.name),
            "cpu": {"type": it.cpu}, "ballooning_enabled": it.memory.ballooning, "ksm": {"enabled": it.memory.ksm},
            "ha_reservation": it.scheduling.ha_reservation, "mac_pool": reference("macpools", own.id()),
            "memory_policy": {"over_commit": {"percent": it.scheduling.memory_overcommit_percent}},
            "scheduling_policy": catalogs::scheduling_policy(json!(it.scheduling.policy).as_str().unwrap_or_default()),
        }));
    }
    Ok(all)
}

struct Policies {
    scheduling: Value,
    memory: Value,
}

impl Policies {
    async fn read(call: &Call) -> Result<Policies> {
        let (input, policy) = (&call.input, call.referenced("scheduling_policy", "schedulingpolicies").await?);
        let scheduling = json!({
            "policy": policy.as_ref().map(|it| &it["name"]), "ha_reservation": input.flag("ha_reservation")?,
            "memory_overcommit_percent": input.number::<u32>("memory_policy/over_commit/percent")?,
        });
        let memory = json!({"ballooning": input.flag("ballooning_enabled")?, "ksm": input.flag("ksm/enabled")?});
        Ok(Policies { scheduling, memory })
    }

    async fn write(self, call: &Call, path: &str) -> Result {
        call.patch(path, json!({"scheduling": self.scheduling})).await?;
        call.patch(&format!("{path}/memory"), self.memory).await
    }
}

async fn add(call: Call) -> Result<String> {
    let (name, data_center) = (call.input.required("name")?, call.referenced("data_center", "datacenters").await?);
    let description = call.input.text("description")?;
    let body = json!({"name": name, "description": description, "data_center": data_center.as_ref().map(Tree::key)});
    let (policies, path) = (Policies::read(&call).await?, format!("clusters/{}", encoded(&name)));
    let written = call.write("POST", "clusters", body).await?;
    if let Err(fault) = policies.write(&call, &path).await {
        return Err(call.undo_creation(&path, fault).await);
    }
    Ok(call.cluster_reference(ClusterId(written.seq.0)).id().to_owned())
}

async fn update(call: Call) -> Result {
    call.require_unchanged("data_center", "datacenters").await?;
    let settings = json!({"name": call.input.word("name")?, "description": call.input.text("description")?});
    let path = format!("clusters/{}", encoded(call.item.key()));
    Policies::read(&call).await?.write(&call, &path).await?;
    call.patch(&format!("{path}/settings"), settings).await
}
