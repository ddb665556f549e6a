//! Chooses the host devices of a guest (ADR 70).

use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::state::{
    BookedDevice, DeviceBooking, DeviceBus, DeviceSelector, MappedDevice, Nic, NicModel, State, VfSettings, VmSpec,
};

/// A PCI device, a USB device or a VF NIC of a spec.
pub(crate) struct DeviceRequest<'a> {
    pub(crate) id: &'a str,
    pub(crate) mapping: &'a str,
    bus: DeviceBus,
    slot: Option<u8>,
    nic: Option<&'a Nic>,
}

pub(crate) fn device_requests<'a>(state: &'a State, spec: &'a VmSpec) -> impl Iterator<Item = DeviceRequest<'a>> {
    let lists = [(DeviceBus::Pci, &spec.pci_devices), (DeviceBus::Usb, &spec.usb_devices)];
    let listed = lists.into_iter().flat_map(|(bus, list)| {
        list.iter().map(move |it| DeviceRequest { id: &it.id, mapping: &it.mapping, bus, slot: it.slot, nic: None })
    });
    listed.chain(spec.nics.iter().filter_map(move |nic| {
        let mapping = state.vf_mapping_of(nic)?;
        let slot = nic.slot.or_else(|| spec.clone().with_slots()?.device(&nic.id)?.slot());
        Some(DeviceRequest { id: &nic.id, mapping, bus: DeviceBus::Pci, slot, nic: Some(nic) })
    }))
}

impl DeviceRequest<'_> {
    /// The grant comes first, so that a tenant does not learn which mappings exist.
    fn mapping_problem(&self, state: &State, vm: VmId) -> Option<String> {
        if let Some(project) = state.project_of_vm(vm).filter(|it| !state.project_may_use_mapping(*it, self.mapping)) {
            return Some(reasons::mapping_not_granted(&self.mapping, &state.project_name(project).unwrap_or_default()));
        }
        match state.device_mappings.get(self.mapping) {
            Some(mapping) if mapping.bus == self.bus => None,
            Some(mapping) => Some(reasons::mapping_wrong_bus(&self.mapping, &mapping.bus.as_str())),
            None => Some(reasons::mapping_missing(&self.mapping)),
        }
    }
}

/// All reasons why no host can give the VM the host devices of `spec`.
pub(crate) fn device_problems(state: &State, vm: VmId, spec: &VmSpec) -> Vec<String> {
    let mut problems = Vec::new();
    for request in device_requests(state, spec) {
        problems.extend((!spec.machine.is_version_3()).then(|| reasons::HOST_DEVICES_NEED_VERSION_3.to_owned()));
        problems.extend(request.mapping_problem(state, vm));
        let Some(nic) = request.nic else { continue };
        let unsupported = [
            ("security_groups", !nic.security_groups.is_empty() || state.required_groups.contains(&nic.network)),
            ("rate_in_kbps", nic.rate_in_kbps != 0),
            ("rate_out_kbps", nic.rate_out_kbps != 0),
            ("mirror", nic.mirror),
            ("link_down", nic.link_down),
            ("model", nic.model != NicModel::default()),
            ("boot_order", spec.boot_order.contains(&nic.id)),
        ];
        let violations = unsupported.iter().filter(|(_, is_set)| *is_set);
        problems.extend(violations.map(|(setting, _)| reasons::vf_nic_setting(&nic.id, setting)));
    }
    if (1..spec.memory_mib).contains(&spec.guaranteed_memory_mib) && state.has_pci_passthrough(spec) {
        problems.push(reasons::PASSTHROUGH_LOCKS_MEMORY.to_owned());
    }
    problems
}

/// The devices that one host can still give to a guest.
#[derive(Clone)]
pub(crate) struct FreeDevices<'a> {
    state: &'a State,
    host: HostId,
    /// The bookings of other guests.
    taken: Vec<BookedDevice>,
}

impl<'a> FreeDevices<'a> {
    pub(crate) fn on_host(state: &'a State, host: HostId) -> FreeDevices<'a> {
        FreeDevices::excluding_vm(state, host, None)
    }

    /// Counts the devices of `vm` as free.
    pub(crate) fn excluding_vm(state: &'a State, host: HostId, vm: Option<VmId>) -> FreeDevices<'a> {
        let other_assignments = state.device_assignments_on(host).filter(|(holder, _)| Some(*holder) != vm);
        FreeDevices { state, host, taken: other_assignments.map(|(_, assignment)| assignment.device.clone()).collect() }
    }

    pub(super) fn reserve(&mut self, assignments: Vec<DeviceBooking>) {
        self.taken.extend(assignments.into_iter().map(|assignment| assignment.device));
    }

    /// The bookings of a guest that starts.
    pub(crate) fn fit(&self, vm: VmId, spec: &VmSpec) -> Result<Vec<DeviceBooking>, String> {
        match device_problems(self.state, vm, spec).into_iter().next() {
            Some(why) => Err(why),
            None => self.complete_assignments(vm, spec, Vec::new()),
        }
    }

    /// Adds a booking for each device that has none in `own`. The result is in the order of the spec.
    pub(crate) fn complete_assignments(
        &self,
        vm: VmId,
        spec: &VmSpec,
        mut assignments: Vec<DeviceBooking>,
    ) -> Result<Vec<DeviceBooking>, String> {
        let requests: Vec<_> = device_requests(self.state, spec).collect();
        let mut unassigned: Vec<_> =
            requests.iter().filter(|request| assignments.iter().all(|it| it.id != request.id)).collect();
        // Mappings may overlap, so the request with the fewest choices goes first.
        unassigned.sort_by_cached_key(|request| {
            let is_pool =
                |it: &MappedDevice| !matches!(it.selector, DeviceSelector::Pci(_) | DeviceSelector::UsbPort(_));
            let entries = self.entries(request.mapping);
            (entries.iter().copied().any(is_pool), entries.len())
        });
        for request in unassigned {
            let device = self.choose(vm, request, &assignments)?;
            let slot = request.slot.ok_or(reasons::NO_FREE_PCI_SLOT)?;
            assignments.push(DeviceBooking {
                id: request.id.to_owned(),
                mapping: request.mapping.to_owned(),
                slot,
                device,
            });
        }
        assignments.sort_by_key(|assignment| requests.iter().position(|request| request.id == assignment.id));
        Ok(assignments)
    }

    fn entries(&self, mapping: &str) -> Vec<&'a MappedDevice> {
        let mapped_devices = self.state.device_mappings.get(mapping).into_iter().flat_map(|it| &it.devices);
        mapped_devices.filter(|entry| entry.host == self.host).collect()
    }

    /// The reason names no other VM, because tenants read it.
    fn choose(
        &self,
        vm: VmId,
        request: &DeviceRequest<'_>,
        assignments: &[DeviceBooking],
    ) -> Result<BookedDevice, String> {
        if let Some(why) = request.mapping_problem(self.state, vm) {
            return Err(why);
        }
        let mut entries = self.entries(request.mapping);
        if entries.is_empty() {
            return Err(reasons::host_lacks_mapping(&request.mapping));
        }
        // Prefers an IOMMU group that the VM already has, so that a GPU and its audio function are one card.
        let is_reserved = |address: &String| assignments.iter().any(|it| it.device.iommu_group().contains(address));
        entries.sort_by_key(|entry| !entry.selector.pci_address().is_some_and(is_reserved));
        let offered = entries.into_iter().flat_map(|entry| self.state.device_candidates(entry)).flatten();
        let mut free = offered.filter(|device| {
            !self.taken.iter().any(|it| it.conflicts_with(device))
                && !assignments.iter().any(|it| it.device.excludes(device))
        });
        let chosen = match request.nic {
            Some(nic) => free.find_map(|device| self.with_nic(device, vm, nic)),
            None => free.next(),
        };
        chosen.ok_or_else(|| reasons::host_lacks_free_device(&request.mapping))
    }

    /// `None` unless the device is a VF of a network interface.
    fn with_nic(&self, mut device: BookedDevice, vm: VmId, nic: &Nic) -> Option<BookedDevice> {
        let BookedDevice::Pci { vf: Some(vf), nic: settings, .. } = &mut device else { return None };
        let pf_interface = self.state.host_devices.get(&self.host)?.pci_at(&vf.pf)?.pf.as_ref()?.interface.clone()?;
        let vlan = self.state.physical_networks.get(&nic.network)?.vlan;
        *settings = Some(VfSettings { pf_interface, mac: nic.effective_mac(vm), vlan });
        Some(device)
    }
}
