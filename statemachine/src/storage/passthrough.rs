//! SCSI passthrough disks. An array registers the paths of a host, so it cannot distinguish two guests of one host, and
//! a registration cannot follow a guest to another host.

use super::direct_lun::wwid_in_name;
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::state::{Disk, State, Vm};

/// The ID of a passthrough disk of the running guest.
pub(crate) fn held_passthrough_disk(vm: &Vm) -> Option<&str> {
    vm.granted_spec.as_ref()?.disks.iter().find(|disk| disk.passthrough).map(|disk| disk.id.as_str())
}

impl State {
    /// Why `vm` cannot use these disks on `host`.
    pub(crate) fn passthrough_conflict(&self, vm: VmId, disks: &[Disk], host: HostId) -> Option<String> {
        let is_on_host = |id: VmId, other: &Vm| {
            other.permit.is_some_and(|permit| permit.host == host)
                || self.active_migration(id).is_some_and(|it| it.to == host)
        };
        disks.iter().find_map(|disk| {
            let wwid = wwid_in_name(&disk.path)?;
            let neighbors = self.vms.iter().filter(|(id, other)| **id != vm && is_on_host(**id, other));
            let mut open_disks = neighbors.flat_map(|(_, other)| &other.granted_spec).flat_map(|spec| &spec.disks);
            open_disks
                .any(|it| (disk.passthrough || it.passthrough) && wwid_in_name(&it.path).as_ref() == Some(&wwid))
                .then(|| reasons::passthrough_lun_on_host(&wwid))
        })
    }
}
