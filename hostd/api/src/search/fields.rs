//! The fields by which VMs and hosts are searched.

use statemachine::state::{Nic, Vm, VmMetadata};
use statemachine::view::vm_status;
use statemachine::{ClusterId, HostId, State, VmId};

use super::Field::{Choice, Count, Mib, Text};
use super::Schema;
use crate::host::status_in;

const BOOLEANS: &[&str] = &["true", "false"];
pub(super) const VM_STATUSES: &[&str] = &[
    "Down",
    "WaitForLaunch",
    "PoweringUp",
    "Up",
    "Paused",
    "PoweringDown",
    "MigratingFrom",
    "MigratingTo",
    "SavingState",
    "Suspended",
    "RestoringState",
    "Unknown",
];
pub(super) const HOST_STATUSES: &[&str] =
    &["Initializing", "Up", "PreparingForMaintenance", "Maintenance", "Connecting", "NonResponsive", "NonOperational"];

pub(super) static VMS: Schema<VmId> = Schema {
    prefix: "vms:",
    fields: &[
        ("name", Text(vm_name)),
        ("id", Text(|_, id| vec![id.to_string()])),
        ("status", Choice(VM_STATUSES, |state, id| text(state.vms.get(&id).map(|vm| vm_status(state, id, vm))))),
        ("host", Text(vm_host)),
        ("cluster", Text(|state, id| cluster_name(state, state.vms.get(&id).map(|vm| vm.cluster)))),
        ("pool", Text(|state, id| text(state.pool_members.get(&id).map(|member| &member.pool)))),
        ("tag", Text(tags)),
        ("description", Text(description)),
        ("comment", Text(|state, id| text(metadata(state, id).map(|it| &it.comment).filter(|it| !it.is_empty())))),
        ("os", Text(guest_os)),
        ("hostname", Text(guest_hostname)),
        ("address", Text(vm_addresses)),
        ("mac", Text(|state, id| nics(state, id).map(|nic| nic.effective_mac(id).to_string()).collect())),
        ("network", Text(|state, id| nics(state, id).map(network_or_bridge).collect())),
        ("vcpus", Count(|state, id| vcpus_and_memory(state, id).map(|(vcpus, _)| vcpus.into()))),
        ("memory", Mib(|state, id| vcpus_and_memory(state, id).map(|(_, memory_mib)| memory_mib))),
        ("ha", Choice(BOOLEANS, |state, id| text(state.vms.get(&id).map(|vm| vm.spec.highly_available)))),
        (
            "protected",
            Choice(BOOLEANS, |state, id| text(Some(metadata(state, id).is_some_and(|it| it.delete_protected)))),
        ),
    ],
    any_text: |state, id| {
        let fields: [super::TextGetter<VmId>; 7] =
            [vm_name, vm_host, tags, description, guest_os, guest_hostname, vm_addresses];
        fields.iter().flat_map(|texts| texts(state, id)).collect()
    },
};

pub(super) static HOSTS: Schema<HostId> = Schema {
    prefix: "hosts:",
    fields: &[
        ("name", Text(host_name)),
        ("id", Text(|_, id| vec![id.to_string()])),
        ("status", Choice(HOST_STATUSES, |state, id| text(state.hosts.get(&id).map(|it| status_in(state, id, it))))),
        ("cluster", Text(|state, id| cluster_name(state, state.hosts.get(&id).map(|host| host.cluster)))),
        ("address", Text(host_address)),
        ("label", Text(labels)),
        ("version", Text(|state, id| text(state.hosts.get(&id).map(|host| &host.facts.version)))),
        ("vms", Count(|state, id| state.hosts.get(&id).map(|host| host.usage.vms.into()))),
        ("memory", Mib(|state, id| state.hosts.get(&id).map(|host| host.facts.capacity.memory_mib))),
    ],
    any_text: |state, id| [host_name(state, id), host_address(state, id), labels(state, id)].concat(),
};

fn text(value: Option<impl ToString>) -> Vec<String> {
    value.iter().map(ToString::to_string).collect()
}

fn cluster_name(state: &State, cluster: Option<ClusterId>) -> Vec<String> {
    text(cluster.and_then(|id| state.clusters.get(&id)).map(|cluster| &cluster.name))
}

fn vm_name(state: &State, id: VmId) -> Vec<String> {
    text(state.vms.get(&id).map(|vm| &vm.name))
}

fn vm_host(state: &State, id: VmId) -> Vec<String> {
    state.vms.get(&id).and_then(|vm| vm.permit).map(|permit| host_name(state, permit.host)).unwrap_or_default()
}

fn metadata(state: &State, id: VmId) -> Option<&VmMetadata> {
    state.vm_metadata.get(&id)
}

fn tags(state: &State, id: VmId) -> Vec<String> {
    metadata(state, id).iter().flat_map(|metadata| metadata.tags.iter().cloned()).collect()
}

fn description(state: &State, id: VmId) -> Vec<String> {
    text(metadata(state, id).map(|metadata| &metadata.description).filter(|text| !text.is_empty()))
}

fn guest_os(state: &State, id: VmId) -> Vec<String> {
    let os = state.guests.get(&id).and_then(|guest| guest.os.as_ref());
    os.iter().flat_map(|os| os.id.iter().chain(&os.pretty_name).cloned()).collect()
}

fn guest_hostname(state: &State, id: VmId) -> Vec<String> {
    text(state.guests.get(&id).and_then(|guest| guest.hostname.as_ref()))
}

/// The addresses that the site has assigned, and those that the guest agent reports.
fn vm_addresses(state: &State, id: VmId) -> Vec<String> {
    let assigned = state.current_addresses(id).map(|(_, address)| address.ip.to_string());
    let interfaces = state.guests.get(&id).into_iter().flat_map(|guest| &guest.interfaces);
    assigned.chain(interfaces.flat_map(|interface| &interface.addresses).map(|net| net.addr().to_string())).collect()
}

fn nics(state: &State, id: VmId) -> impl Iterator<Item = &Nic> {
    state.vms.get(&id).into_iter().flat_map(move |vm| state.specs_of(&id, vm)).flat_map(|spec| &spec.nics)
}

fn network_or_bridge(nic: &Nic) -> String {
    if nic.is_on_network() { nic.network.clone() } else { nic.bridge.clone() }
}

/// The vCPUs and memory of the definition.
fn vcpus_and_memory(state: &State, id: VmId) -> Option<(u32, u64)> {
    state.vms.get(&id).map(|Vm { spec, .. }| (spec.vcpus, spec.memory_mib))
}

fn host_name(state: &State, id: HostId) -> Vec<String> {
    text(state.hosts.get(&id).map(|host| &host.name))
}

/// Without the port.
fn host_address(state: &State, id: HostId) -> Vec<String> {
    text(state.hosts.get(&id).and_then(|host| host.address.parse::<std::net::SocketAddr>().ok()).map(|it| it.ip()))
}

fn labels(state: &State, id: HostId) -> Vec<String> {
    state.host_labels.get(&id).into_iter().flatten().cloned().collect()
}
