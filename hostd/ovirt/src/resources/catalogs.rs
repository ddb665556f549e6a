//! Lists that this API only reads, and the empty lists of features that Quorate lacks.

use hostd_api::instance_type::InstanceTypeView;
use hostd_api::network::MacPoolView;
use hostd_api::storage::PoolView;
use serde_json::{Value, json};

use super::MIB;
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::id_of;
use crate::wire::{Tree, reference};

const POLICIES: &str = "none evenly_distributed power_saving vm_evenly_distributed cluster_maintenance";
/// Foreman offers these. Any other name is accepted too.
const SYSTEMS: &str =
    "other other_linux rhel_7x64 rhel_8x64 rhel_9x64 windows_10x64 windows_11 windows_2019x64 windows_2022";
pub(super) const MAC_FILTER: &str = "vdsm-no-mac-spoofing";
const EMPTY: [(&str, &str); 8] = [
    ("vms/*/applications", "application"),
    ("vms/*/sessions", "session"),
    ("vms/*/nics/*/networkfilterparameters", "network_filter_parameter"),
    ("hosts/*/networkattachments", "network_attachment"),
    ("hosts/*/permissions", "permission"),
    ("hosts/*/tags", "tag"),
    ("users/*/sshpublickeys", "ssh_public_key"),
    ("datacenters/*/qoss", "qos"),
];

pub(super) fn collections() -> Vec<Collection> {
    let names = |path: &'static str, singular, names: &'static str| {
        let item = move |name| named(path, name).merged(json!({"name": name, "description": name}));
        Collection::new(path, singular, move |_| async move { Ok(names.split(' ').map(item).collect()) })
    };
    let mut all = vec![
        names("schedulingpolicies", "scheduling_policy", POLICIES),
        names("operatingsystems", "operating_system", SYSTEMS),
        names("networkfilters", "network_filter", MAC_FILTER),
        Collection::new("instancetypes", "instance_type", instance_types),
        Collection::new("macpools", "mac_pool", mac_pools),
        Collection::new("vmpools", "vm_pool", vm_pools),
    ];
    all.extend(EMPTY.map(|(path, singular)| Collection::new(path, singular, |_| async { Ok(Vec::new()) })));
    all
}

/// A reference to an item whose id is derived from its name.
pub(super) fn named(collection: &str, name: &str) -> Value {
    reference(collection, id_of(format!("{collection}/{name}")))
}

pub(super) fn scheduling_policy(name: &str) -> Value {
    named("schedulingpolicies", name)
}

async fn instance_types(call: Call) -> Result<Vec<Value>> {
    let render = |it: &InstanceTypeView| {
        named("instancetypes", &it.name).merged(json!({
            "name": it.name, "description": it.description, "memory": it.memory_mib * MIB,
            "cpu": {"topology": {"sockets": it.vcpus, "cores": 1, "threads": 1}},
        }))
    };
    Ok(call.read_list("instance-types").await?.iter().map(render).collect())
}

/// Each cluster has one, with its id and name.
async fn mac_pools(call: Call) -> Result<Vec<Value>> {
    let render = |it: &MacPoolView| {
        let ranges: Vec<_> = it.ranges.iter().map(|range| json!({"from": range.first, "to": range.last})).collect();
        let cluster = call.cluster_reference(it.cluster);
        json!({"id": cluster.id(), "name": it.cluster_name, "allow_duplicates": false, "ranges": {"range": ranges}})
    };
    Ok(call.read_list("mac-pools").await?.iter().map(render).collect())
}

async fn vm_pools(call: Call) -> Result<Vec<Value>> {
    let render = |it: &PoolView| {
        named("vmpools", &it.name).merged(json!({
            "name": it.name, "_key": it.name, "size": it.size, "prestarted_vms": it.prestarted,
            "stateful": !it.stateless,
        }))
    };
    Ok(call.read_list("pools").await?.iter().map(render).collect())
}
