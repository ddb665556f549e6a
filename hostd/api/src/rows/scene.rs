//! The inputs from which rows are built, and the construction of each row.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use statemachine::state::{Cluster, GuestFacts, Host, Migration, Vm, VmScheduling};
use statemachine::view::vm_status;
use statemachine::{ClusterId, Fold, HostId, State, VmId};

use super::times::{StatusChangeTimes, status_change_seq};
use super::{AlarmRow, ClusterRow, HostRow, Message, Progress, SiteRow, VmRow, notice};
use crate::host::status_in;

/// Maximum number of addresses in a row. The VM's own page shows all of them.
const ADDRESSES_MAX: usize = 8;

/// One host's view of the site at a point in time. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RowInputs {
    pub fold: Arc<Fold>,
    pub local: Arc<LocalRowInputs>,
}

/// Row inputs that are not in the log: the serving host's local knowledge, and results that are slow to compute.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LocalRowInputs {
    pub leader: Option<HostId>,
    pub can_write: bool,
    pub voters: BTreeSet<HostId>,
    pub alarms: Vec<AlarmRow>,
    pub status_change_times: StatusChangeTimes,
    /// Why VMs wait for a host.
    pub vm_notices: BTreeMap<VmId, Message>,
    pub host_notices: BTreeMap<HostId, Message>,
}

impl RowInputs {
    pub(super) fn state(&self) -> &State {
        &self.fold.state
    }

    pub fn vm(&self, id: VmId) -> Option<VmRow> {
        self.state().vms.get(&id).map(|vm| VmRow::of(self, id, vm))
    }

    pub fn host(&self, id: HostId) -> Option<HostRow> {
        self.state().hosts.get(&id).map(|host| HostRow::of(self, id, host))
    }

    pub fn cluster(&self, id: ClusterId) -> Option<ClusterRow> {
        self.state().clusters.get(&id).map(|Cluster { name, .. }| ClusterRow { id, name: name.clone() })
    }

    pub fn site(&self) -> Option<SiteRow> {
        let LocalRowInputs { leader, can_write, .. } = *self.local;
        self.state().site.as_ref().map(|site| SiteRow { id: site.id, name: site.name.clone(), leader, can_write })
    }
}

impl VmRow {
    fn of(inputs: &RowInputs, id: VmId, vm: &Vm) -> VmRow {
        let state = inputs.state();
        let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec);
        let guest = state.guests.get(&id).map(Arc::as_ref);
        let status = vm_status(state, id, vm);
        let os = guest.and_then(|guest| guest.os.as_ref());
        let priority = state.priority(id);
        VmRow {
            id,
            name: vm.name.clone(),
            status,
            cluster: vm.cluster,
            host: vm.permit.map(|permit| permit.host),
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            priority: (priority != VmScheduling::MEDIUM_PRIORITY).then_some(priority),
            highly_available: vm.spec.highly_available,
            tags: state.vm_metadata.get(&id).iter().flat_map(|metadata| metadata.tags.iter().cloned()).collect(),
            addresses: addresses(state, id, guest),
            guest_host_name: guest.and_then(|guest| guest.hostname.clone()),
            guest_os: os.and_then(|os| os.pretty_name.clone().or_else(|| os.id.clone())),
            since_ms: inputs.local.status_change_times.changed_at_ms(id, status_change_seq(state, id, vm, status)),
            progress: state.migrations.get(&id).map(|migration| Progress::of(migration, spec.memory_mib)),
            notice: notice::vm_notice(inputs, id, vm, status),
        }
    }
}

fn addresses(state: &State, id: VmId, guest: Option<&GuestFacts>) -> Vec<String> {
    let assigned: Vec<IpAddr> = state.current_addresses(id).map(|(_, address)| address.ip.into()).collect();
    let interfaces = guest.into_iter().flat_map(|guest| &guest.interfaces);
    let reported = interfaces.flat_map(|interface| &interface.addresses).map(IpNet::addr);
    let is_link_local = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let unassigned_addresses = reported.filter(|address| !is_link_local(address) && !assigned.contains(address));
    assigned
        .iter()
        .copied()
        .chain(unassigned_addresses)
        .take(ADDRESSES_MAX)
        .map(|address| address.to_string())
        .collect()
}

impl Progress {
    fn of(migration: &Migration, memory_mib: u64) -> Progress {
        let memory_bytes = (memory_mib << 20).max(1);
        let remaining_bytes = match migration.progress {
            _ if !migration.is_in_progress() => 0,
            Some(progress) => progress.remaining_bytes.min(memory_bytes),
            None => memory_bytes,
        };
        let percent = u128::from(memory_bytes - remaining_bytes) * 100 / u128::from(memory_bytes);
        Progress { to: migration.to, percent: percent as u8 }
    }
}

impl HostRow {
    fn of(inputs: &RowInputs, id: HostId, host: &Host) -> HostRow {
        let (state, local_inputs) = (inputs.state(), &inputs.local);
        let data_center = state.clusters.get(&host.cluster).map(|cluster| cluster.data_center);
        let spm = data_center.and_then(|center| state.data_centers.get(&center)?.spm);
        HostRow {
            id,
            name: host.name.clone(),
            address: host.address.clone(),
            status: status_in(state, id, host),
            cluster: host.cluster,
            failure_domain: host.failure_domain.clone(),
            spm: spm.is_some_and(|spm| spm.host == id),
            votes: local_inputs.voters.contains(&id),
            leads: local_inputs.leader == Some(id),
            vcpus: host.facts.capacity.cpu_threads,
            memory_mib: host.facts.capacity.memory_mib,
            used_vcpus: host.usage.vcpus,
            used_memory_mib: host.usage.memory_mib,
            vms: host.usage.vms,
            version: host.facts.version.clone(),
            busy: state.busy_hosts.contains(&id),
            notice: local_inputs.host_notices.get(&id).cloned(),
        }
    }
}
