//! An index of the files and devices that running guests may have open, so that a VM start need not scan every VM.

use guest::{VmId, VmSpec, Volume};
use imbl::OrdSet;
use uuid::Uuid;

use super::Vm;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct OpenVolumes(OrdSet<OpenVolume>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OpenVolume {
    /// The normalized path.
    path: String,
    read_only: bool,
    shareable: bool,
    vm: VmId,
}

impl OpenVolume {
    fn new(vm: VmId, volume: &Volume<'_>) -> OpenVolume {
        OpenVolume { path: volume.normalized_path(), read_only: volume.read_only, shareable: volume.shareable, vm }
    }
}

impl OpenVolumes {
    pub fn from_vms<'a>(vms: impl Iterator<Item = (&'a VmId, &'a Vm)>) -> OpenVolumes {
        let mut open = OpenVolumes::default();
        let granted = vms.filter_map(|(id, vm)| Some((*id, vm.granted_spec.as_ref()?)));
        granted.for_each(|(vm, spec)| open.open(vm, spec));
        open
    }

    pub fn open(&mut self, vm: VmId, spec: &VmSpec) {
        self.0.extend(spec.volumes().map(|volume| OpenVolume::new(vm, &volume)));
    }

    pub fn close(&mut self, vm: VmId, spec: &VmSpec) {
        for volume in spec.volumes() {
            self.0.remove(&OpenVolume::new(vm, &volume));
        }
    }

    /// Another VM whose guest has the volume open in a conflicting mode.
    pub fn conflicting_vm(&self, vm: VmId, volume: &Volume<'_>) -> Option<VmId> {
        let access_modes = [(false, false), (false, true), (true, false), (true, true)];
        access_modes.into_iter().find_map(|(read_only, shareable)| {
            let other = Volume { read_only, shareable, ..*volume };
            let conflicts = other.conflicts_with(volume);
            let first = OpenVolume::new(VmId(Uuid::nil()), &other);
            let last = OpenVolume { vm: VmId(Uuid::max()), ..first.clone() };
            conflicts.then(|| self.0.range(first..=last).find(|open| open.vm != vm)).flatten().map(|open| open.vm)
        })
    }
}
