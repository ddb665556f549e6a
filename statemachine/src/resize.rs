//! Whether a running guest can get the vCPUs and the memory of its definition (ADR 69). The rule that books a hot plug
//! and the views that explain a pending change both use [`grow`].

use std::collections::BTreeMap;

use crate::collect::CollectMap;
use crate::ids::VmId;
use crate::state::{Desired, DeviceReport, HotplugBlocker, State, Topology, Vm, VmSpec};
use crate::storage::{JobStep, Source};
use crate::{reasons, scheduler};

/// From this size on, RAM ends at or above 64 GiB. Linux then uses larger memory blocks, and ignores unaligned DIMMs.
const LARGE_GUEST_MIB: u64 = 62 << 10;
const LARGE_GUEST_GRANULE_MIB: u64 = 2 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Vcpus,
    Memory,
}

/// Why a running or suspended guest differs from its definition, by the field of the spec: `vcpus`, `memory_mib`,
/// `usb_devices`.
pub fn pending_reasons(state: &State, id: VmId, vm: &Vm) -> BTreeMap<String, String> {
    let reason = |(field, resource): (&str, Resource)| {
        let why = grow(state, id, vm, state.active_or_suspended_spec(&id, vm)?, resource)?.err();
        let why = match why {
            None => reasons::RESIZE_POSSIBLE.to_owned(),
            Some(why) if why == reasons::RESIZE_DECREASE && state.is_resizing(id) => {
                reasons::RESIZE_CANCELLING.to_owned()
            }
            Some(why) => why,
        };
        Some((field.to_owned(), why))
    };
    let usb_reason = state
        .active_or_suspended_spec(&id, vm)
        .filter(|held_spec| held_spec.usb_devices != vm.spec.usb_devices)
        .map(|held_spec| {
            let why = match held_spec.machine.is_version_3() {
                true => check_guest_state(state, id, vm).err().unwrap_or(reasons::RESIZE_POSSIBLE),
                false => reasons::RESIZE_MACHINE_TYPE,
            };
            ("usb_devices".to_owned(), why.to_owned())
        });
    [("vcpus", Resource::Vcpus), ("memory_mib", Resource::Memory)]
        .into_iter()
        .filter_map(reason)
        .chain(usb_reason)
        .collect_map()
}

/// The totals to book once the host has seen the size `reported` with no resize in flight, if the booking must change.
///
/// A definition below an unconfirmed booking cancels it, but only the host knows how much the guest already has. A
/// resize that completes after its cancellation is booked again.
pub fn corrected_size(state: &State, id: VmId, vm: &Vm, reported: &str) -> Option<(u32, u64)> {
    fn corrected<T: Ord + Copy>(present: T, allocated: T, defined: T, may_cancel: bool) -> T {
        if may_cancel && defined < allocated { present } else { present.max(allocated) }
    }
    let ((vcpus, memory_mib), granted) = (VmSpec::parse_size_id(reported)?, vm.granted_spec.as_deref()?);
    let may_cancel = state.is_resizing(id);
    let vcpus = corrected(vcpus, granted.vcpus, vm.spec.vcpus, may_cancel).max(granted.start_vcpus());
    let memory_mib =
        corrected(memory_mib, granted.memory_mib, vm.spec.memory_mib, may_cancel).max(granted.start_memory_mib());
    if (vcpus, memory_mib) == (granted.vcpus, granted.memory_mib) || check_guest_state(state, id, vm).is_err() {
        return None;
    }
    let resized = granted.resized_to(vcpus, memory_mib);
    (resized.has_valid_hotplugged() && resized.topology().vcpus() == Some(vcpus)).then_some((vcpus, memory_mib))
}

/// Returns `running` with as much of `resource` as the definition has, or the obstacle. `None` if the amounts are equal.
pub(crate) fn grow(
    state: &State,
    id: VmId,
    vm: &Vm,
    running: &VmSpec,
    resource: Resource,
) -> Option<Result<VmSpec, String>> {
    let grown = match resource {
        Resource::Vcpus if vm.spec.vcpus != running.vcpus => add_vcpus(running, &vm.spec),
        Resource::Memory if vm.spec.memory_mib != running.memory_mib => add_memory(state, running, vm.spec.memory_mib),
        Resource::Vcpus | Resource::Memory => return None,
    };
    Some(grown.and_then(|grown| {
        check_guest_state(state, id, vm)?;
        match scheduler::growth_failure(state, id, &grown) {
            Some(why) => Err(reasons::resize_host_full(&why)),
            None => Ok(grown),
        }
    }))
}

fn add_vcpus(running: &VmSpec, target: &VmSpec) -> Result<VmSpec, String> {
    if target.vcpus < running.vcpus {
        return Err(reasons::RESIZE_DECREASE.to_owned());
    }
    check_blocker(running.vcpu_hotplug_blocker())?;
    // oVirt's clients add sockets also to a guest with the default topology, which gets cores until its next start.
    let socket = running.cpu.topology.unwrap_or(Topology { sockets: 1, cores: running.start_vcpus(), threads: 1 });
    let is_default = running.cpu.topology.is_none() && target.cpu.topology.is_none();
    if !is_default && socket.with_vcpus(target.vcpus) != Some(target.topology()) {
        return Err(reasons::RESIZE_TOPOLOGY.to_owned());
    }
    match running.effective_max_vcpus() {
        max if target.vcpus > max => Err(reasons::resize_above_max_vcpus(&max)),
        _ => Ok(running.grown_to(target.vcpus, running.memory_mib)),
    }
}

fn add_memory(state: &State, running: &VmSpec, target_mib: u64) -> Result<VmSpec, String> {
    let added_mib = target_mib.checked_sub(running.memory_mib).ok_or(reasons::RESIZE_DECREASE)?;
    let passthrough = state.has_pci_passthrough(running).then_some(HotplugBlocker::PciDevices);
    check_blocker(running.memory_hotplug_blocker().or(passthrough))?;
    let max = running.effective_max_memory_mib();
    if target_mib > max {
        return Err(reasons::resize_above_max_memory(&max));
    }
    if running.hotplugged.dimms >= VmSpec::DIMM_SLOTS {
        return Err(reasons::resize_no_dimm_slot(&VmSpec::DIMM_SLOTS));
    }
    let is_large = running.start_memory_mib() >= LARGE_GUEST_MIB;
    let granule = if is_large { LARGE_GUEST_GRANULE_MIB } else { VmSpec::DIMM_GRANULE_MIB };
    if !added_mib.is_multiple_of(granule) {
        return Err(reasons::resize_not_dimm_multiple(&added_mib, &granule));
    }
    Ok(running.grown_to(running.vcpus, target_mib))
}

fn check_blocker(blocker: Option<HotplugBlocker>) -> Result<(), &'static str> {
    match blocker {
        None => Ok(()),
        Some(HotplugBlocker::MachineType) => Err(reasons::RESIZE_MACHINE_TYPE),
        Some(HotplugBlocker::NumaNodes) => Err(reasons::RESIZE_NUMA_NODES),
        Some(HotplugBlocker::SecureBoot) => Err(reasons::RESIZE_SECURE_BOOT),
        Some(HotplugBlocker::DedicatedCpus) => Err(reasons::RESIZE_DEDICATED_CPUS),
        Some(HotplugBlocker::HugePages) => Err(reasons::RESIZE_HUGE_PAGES),
        Some(HotplugBlocker::PciDevices) => Err(reasons::RESIZE_PCI_DEVICES),
    }
}

/// A migration has booked the current size on its target, and a snapshot has a volume of that size.
fn check_guest_state(state: &State, id: VmId, vm: &Vm) -> Result<(), &'static str> {
    let saves_memory = |step: &JobStep| match step {
        JobStep::CreateVolumes { volumes, .. } => volumes.iter().any(|volume| volume.source == Source::Memory),
        _ => false,
    };
    if state.suspensions.contains(&id) {
        Err(reasons::RESIZE_SUSPENDED)
    } else if vm.desired != Desired::Running {
        Err(reasons::RESIZE_POWERING_DOWN)
    } else if state.active_migration(id).is_some() {
        Err(reasons::RESIZE_DURING_MIGRATION)
    } else if state.jobs.values().any(|job| job.vm == Some(id) && job.steps.iter().any(saves_memory)) {
        Err(reasons::RESIZE_DURING_SNAPSHOT)
    } else {
        Ok(())
    }
}

impl State {
    /// Whether the log has booked vCPUs or memory that the host has not reported as added.
    pub fn is_resizing(&self, vm: VmId) -> bool {
        let id = self.vms.get(&vm).and_then(|stored_vm| stored_vm.granted_spec.as_ref()?.resize_id());
        id.zip(self.hotplugs.get(&vm)).is_some_and(|(id, plugs)| plugs.plugging.contains(&id))
            // A resumed guest has only the report.
            || self.rejected_resize_id(vm).is_some()
    }

    /// The ID of the booked resize, if its last attempt failed.
    pub(crate) fn rejected_resize_id(&self, vm: VmId) -> Option<String> {
        let id = self.vms.get(&vm)?.granted_spec.as_ref()?.resize_id()?;
        matches!(self.hotplugs.get(&vm)?.reported.get(&id)?, DeviceReport::NotPlugged(_)).then_some(id)
    }
}
