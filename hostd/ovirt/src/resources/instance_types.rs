//! Instance types. Quorate's type has the number of vCPUs and the memory.

use hostd_api::instance_type::InstanceTypeView;
use serde_json::{Value, json};

use super::MIB;
use super::catalogs::reference_by_name;
use super::vm::DEFAULT_MEMORY_MIB;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::percent_encoded;
use crate::stored::site_object_key;
use crate::wire::Tree;
use crate::{Fault, Result};

const TYPE: &str = "instance_type";
const TOPOLOGY_LEVELS: [&str; 3] = ["sockets", "cores", "threads"];
/// The annotation with the three numbers, as a JSON array.
const TOPOLOGY_KEY: &str = "vcpu_layout";

pub(super) fn collections() -> Vec<Collection> {
    let types = Collection::new("instancetypes", "instance_type", list)
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(call.item.key())).await });
    vec![types]
}

fn path(name: &str) -> String {
    format!("instance-types/{}", percent_encoded(name))
}

fn vcpu_count(counts: [u32; 3]) -> u32 {
    counts.into_iter().fold(1, u32::saturating_mul)
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let render = |it: &InstanceTypeView| {
        let type_reference = reference_by_name("instancetypes", &it.name);
        let stored_topology = annotations
            .get(&site_object_key(TYPE, type_reference.id(), TOPOLOGY_KEY))
            .and_then(|it| serde_json::from_str(it).ok());
        let [sockets, cores, threads] = stored_topology
            .filter(|stored_topology| vcpu_count(*stored_topology) == it.vcpus)
            .unwrap_or([it.vcpus, 1, 1]);
        type_reference.merged(json!({
            "name": it.name, "_key": it.name, "_is_built_in": it.built_in, "description": it.description,
            "memory": it.memory_mib * MIB, "status": "ok",
            // Ansible reads members of these.
            "os": {}, "high_availability": {}, "rng_device": {"rate": {}},
            "cpu": {"topology": {"sockets": sockets, "cores": cores, "threads": threads}},
        }))
    };
    Ok(call.read_list("instance-types").await?.iter().map(render).collect())
}

async fn write_instance_type(call: &Call, method: &str, key: &str) -> Result<String> {
    let mut topology_counts = [1; 3];
    for (count, part) in topology_counts.iter_mut().zip(TOPOLOGY_LEVELS) {
        let path = format!("cpu/topology/{part}");
        *count = call.input.number(&path)?.or(call.item.at(&path).as_u64().map(|it| it as u32)).unwrap_or(1);
    }
    let memory = call.input.number::<u64>("memory")?.or(call.item["memory"].as_u64());
    let body = json!({
        "description": call.input.text("description")?, "vcpus": vcpu_count(topology_counts),
        "memory_mib": memory.map_or(DEFAULT_MEMORY_MIB, |bytes| bytes.div_ceil(MIB)),
    });
    call.write(method, &path(key), body).await?;
    let (id, has_only_sockets) =
        (reference_by_name("instancetypes", key).id().to_owned(), topology_counts[1..] == [1, 1]);
    let topology = if has_only_sockets { String::new() } else { json!(topology_counts).to_string() };
    call.annotate_site(json!({site_object_key(TYPE, &id, TOPOLOGY_KEY): topology})).await.map(|()| id)
}

async fn add(call: Call) -> Result<String> {
    let name = call.input.required("name")?.to_lowercase();
    write_instance_type(
        &call,
        "POST",
        &statemachine::names::normalize_vm(&name).map_err(|reason| call.input.invalid("name", &reason))?,
    )
    .await
}

async fn update(call: Call) -> Result {
    if call.item["_is_built_in"] == true {
        return Err(Fault::conflict("a built-in instance type cannot be changed; create one with another name"));
    }
    write_instance_type(&call, "PATCH", call.item.key()).await.map(drop)
}
