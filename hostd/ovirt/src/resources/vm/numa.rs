//! NUMA nodes. Quorate's have equal shares of the vCPUs and the memory, so the first one fixes their number.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Vm, annotate};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// The indexes that a client has added so far, separated by commas. Without it, the VM shows all of its nodes.
const ADDED_NODES_KEY: &str = "ovirt/numa_nodes";

pub(super) fn collection() -> Collection {
    Collection::new("vms/*/numanodes", "vm_numa_node", list)
        .on_add(add)
        .on_update(|_| async { Ok(()) })
        .on_remove(remove)
}

fn listed_node_indexes(vm: &Vm) -> BTreeSet<u32> {
    let added =
        vm.annotation(ADDED_NODES_KEY).into_iter().flat_map(|text| text.split(',')).filter_map(|it| it.parse().ok());
    let added: BTreeSet<u32> = added.filter(|index| *index < vm.spec.numa_nodes).collect();
    if added.is_empty() { (0..vm.spec.numa_nodes).collect() } else { added }
}

fn node_id(vm: &Vm, index: u32) -> String {
    uuid_from_name(format!("vm/{}/numa/{index}", vm.id))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let nodes = listed_node_indexes(&vm).into_iter().map(|index| {
        let (vcpus, memory) = (vm.spec.vcpus / vm.spec.numa_nodes, vm.spec.memory_mib / u64::from(vm.spec.numa_nodes));
        let cores: Vec<_> = (0..vcpus).map(|core| json!({"index": index * vcpus + core})).collect();
        json!({
            "id": node_id(&vm, index), "_key": index.to_string(), "index": index, "memory": memory,
            "cpu": {"cores": {"core": cores}}, "vm": reference("vms", vm.id),
        })
    });
    Ok(nodes.collect())
}

async fn write(call: &Call, vm: &Vm, count: u32, indexes: BTreeSet<u32>) -> Result {
    call.patch(&vm.path(), json!({"spec": {"numa_nodes": (count != vm.spec.numa_nodes).then_some(count)}})).await?;
    let added: Vec<_> = indexes.iter().filter(|_| indexes.len() < count as usize).map(u32::to_string).collect();
    annotate(call, &vm.id.to_string(), json!({ADDED_NODES_KEY: added.join(",")})).await
}

async fn add(call: Call) -> Result<String> {
    let (input, vm) = (&call.input, Vm::load(&call, call.parent.id()).await?);
    // An engine's id has no use here, and the index identifies the node.
    input.uuid("id")?;
    let (index, mut cores) = (input.number::<u16>("index")?.ok_or_else(|| input.missing("index"))?, BTreeSet::new());
    for path in input.element_paths("cpu/cores/core") {
        cores.extend(input.number::<u32>(&format!("{path}/index"))?);
    }
    let (index, vcpus_per_node) = (u32::from(index), cores.len() as u32);
    let node_count = vm
        .spec
        .vcpus
        .checked_div(vcpus_per_node)
        .filter(|node_count| node_count * vcpus_per_node == vm.spec.vcpus && index < *node_count);
    let node_count = node_count.filter(|node_count| [0, *node_count].contains(&vm.spec.numa_nodes));
    let Some(node_count) =
        node_count.filter(|_| cores.into_iter().eq(index * vcpus_per_node..(index + 1) * vcpus_per_node))
    else {
        return Err(input.invalid("cpu/cores", "must be an equal share of the VM's vCPUs, in the order of the nodes"));
    };
    let memory_mib = vm.spec.memory_mib / u64::from(node_count);
    if input.number::<u64>("memory")?.is_some_and(|mib| mib != memory_mib) {
        return Err(input.invalid("memory", &format!("must be {memory_mib}, an equal share of the VM's memory in MiB")));
    }
    let mut indexes = listed_node_indexes(&vm);
    if !indexes.insert(index) {
        return Err(Fault::conflict(format!("VM {} already has the NUMA node {index}; remove it first", vm.name)));
    }
    write(&call, &vm, node_count, indexes).await.map(|()| node_id(&vm, index))
}

async fn remove(call: Call) -> Result {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let indexes: BTreeSet<_> =
        listed_node_indexes(&vm).into_iter().filter(|index| call.item["index"] != *index).collect();
    write(&call, &vm, if indexes.is_empty() { 0 } else { vm.spec.numa_nodes }, indexes).await
}
