//! An index of the run permits by host. Every host lists its own permits after each commit, which must not cost a scan
//! of all VMs of the site.

use imbl::OrdSet;
use uuid::Uuid;

use super::{Permit, State, Vm};
use crate::ids::{HostId, VmId};

#[derive(Debug, Clone, PartialEq, Default)]
pub struct PermitIndex(OrdSet<(HostId, VmId)>);

impl PermitIndex {
    pub(crate) fn from_vms<'a>(vms: impl Iterator<Item = (&'a VmId, &'a Vm)>) -> PermitIndex {
        PermitIndex(vms.filter_map(|(id, vm)| Some((vm.permit?.host, *id))).collect())
    }

    pub(super) fn insert(&mut self, host: HostId, vm: VmId) {
        self.0.insert((host, vm));
    }
}

impl State {
    /// VMs that hold a run permit on this host, in the order of their ids.
    pub fn permits_on(&self, host: HostId) -> impl Iterator<Item = (VmId, &Vm, Permit)> {
        let entries = self.permit_index.0.range((host, VmId(Uuid::nil()))..=(host, VmId(Uuid::max())));
        entries.filter_map(move |(_, id)| {
            let vm = self.vms.get(id)?;
            Some((*id, vm, vm.permit.filter(|permit| permit.host == host)?))
        })
    }

    /// Updates the index. Call it before the permit of an existing VM is granted, moved or released.
    pub(crate) fn index_permit(&mut self, id: VmId, host: Option<HostId>) {
        let Some(vm) = self.vms.get(&id) else { return };
        if let Some(old_permit) = vm.permit {
            self.permit_index.0.remove(&(old_permit.host, id));
        }
        if let Some(host) = host {
            self.permit_index.insert(host, id);
        }
    }
}
