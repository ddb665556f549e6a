//! Validation of the limits that depend on the machine type: vCPUs, disks and slots.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::invalid;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Cpu, FirstBoot, MachineType, Topology, VmSpec};

/// The end of an error message that names the machine type with a higher limit. Empty if an upgrade would not help.
fn upgrade_advice<T: Display>(machine: MachineType, is_exceeded: bool, limit: impl Fn(MachineType) -> T) -> String {
    match machine.version_2().filter(|_| is_exceeded && !machine.is_at_least_version_2()) {
        Some(newer_machine) => {
            format!("; {}", reasons::upgrade_machine_type(&limit(newer_machine), &newer_machine.as_str()))
        }
        None => String::new(),
    }
}

pub(super) fn vcpus(spec: &VmSpec) -> Result<(), Rejection> {
    let (vcpus, max, secure_max) = (spec.vcpus, spec.machine.max_vcpus(), VmSpec::MAX_SECURE_BOOT_VCPUS);
    if spec.secure_boot && vcpus > secure_max {
        let why = reasons::secure_boot_vcpu_limit(&vcpus, &secure_max);
        return Err(invalid("vcpus", why));
    }
    if !(1..=max).contains(&vcpus) {
        let advice = upgrade_advice(spec.machine, vcpus > max, MachineType::max_vcpus);
        return Err(invalid("vcpus", format!("{}{advice}", reasons::out_of_range(&vcpus, &max))));
    }
    Ok(())
}

/// Checks the maxima for hot plug, and the clipboard.
pub(super) fn version_3_settings(spec: &VmSpec) -> Result<(), Rejection> {
    let VmSpec { machine, vcpus, memory_mib, max_vcpus, max_memory_mib, clipboard, .. } = *spec;
    let settings =
        [("maximum vCPUs", max_vcpus != 0), ("maximum memory", max_memory_mib != 0), ("clipboard", clipboard)];
    if let Some((field, _)) = settings.into_iter().find(|(_, is_set)| *is_set && !machine.is_version_3()) {
        let newer_machine = if machine.is_bios() { MachineType::QBios3 } else { MachineType::QUefi3 };
        return Err(invalid(field, reasons::needs_machine_version_3(&newer_machine.as_str())));
    }
    if max_vcpus != 0 && !(vcpus..=machine.max_vcpus()).contains(&max_vcpus) {
        return Err(invalid("maximum vCPUs", reasons::value_out_of_range(&max_vcpus, &vcpus, &machine.max_vcpus())));
    }
    if max_memory_mib != 0 && !(memory_mib..=VmSpec::MAX_MEMORY_MIB).contains(&max_memory_mib) {
        let why = reasons::mib_out_of_range(&max_memory_mib, &memory_mib, &VmSpec::MAX_MEMORY_MIB);
        return Err(invalid("maximum memory", why));
    }
    Ok(())
}

pub(super) fn cpu(spec: &VmSpec) -> Result<(), Rejection> {
    let Cpu { topology, weight, cap_percent, .. } = spec.cpu;
    if let Some(topology) = topology
        && topology.vcpus() != Some(spec.vcpus)
    {
        let Topology { sockets, cores, threads } = topology;
        let why = reasons::cpu_topology_mismatch(&sockets, &cores, &threads, &spec.vcpus);
        return Err(invalid("CPU topology", why));
    }
    if let Some(id) = topology.map(Topology::highest_apic_id).filter(|id| *id > Topology::MAX_APIC_ID) {
        let why = reasons::apic_id_too_large(&id, &Topology::MAX_APIC_ID);
        return Err(invalid("CPU topology", why));
    }
    if let Some(weight) = weight.filter(|weight| !(1..=Cpu::MAX_WEIGHT).contains(weight)) {
        return Err(invalid("CPU weight", reasons::out_of_range(&weight, &Cpu::MAX_WEIGHT)));
    }
    let bounds = Cpu::MIN_CAP_PERCENT..=spec.machine.max_vcpus() * 100;
    match cap_percent.filter(|cap| !bounds.contains(cap)) {
        Some(cap) => {
            let (min, max) = (bounds.start(), bounds.end());
            let advice = upgrade_advice(spec.machine, cap > *max, |machine| machine.max_vcpus() * 100);
            Err(invalid("CPU cap", format!("{}{advice}", reasons::cpu_cap_out_of_range(&cap, &min, &max))))
        }
        None => Ok(()),
    }
}

pub(super) fn disk_count(machine: MachineType, count: usize) -> Result<(), Rejection> {
    let max = machine.max_disks();
    if count > max {
        let advice = upgrade_advice(machine, true, MachineType::max_disks);
        return Err(invalid("disks", format!("{}{advice}", reasons::too_many_specified(&count, &max))));
    }
    Ok(())
}

/// Checks that device ids and explicit slots are unique, and that there are enough slots.
pub(in crate::decide) fn slots(spec: &VmSpec) -> Result<(), Rejection> {
    let mut ids = BTreeSet::new();
    let host_devices = spec.host_devices().map(|device| device.id.as_str());
    if let Some(duplicate_id) = spec.device_ids().chain(host_devices).find(|id| !ids.insert(*id)) {
        let why = match spec.host_devices().any(|device| device.id == duplicate_id) {
            true => reasons::host_device_id_duplicate(&duplicate_id),
            false => reasons::device_name_duplicate(&duplicate_id),
        };
        return Err(invalid("devices", why));
    }
    let last_slot = spec.machine.slot_count();
    let mut taken_slots: BTreeSet<u8> = spec.first_boot.iter().map(|_| FirstBoot::SLOT).collect();
    for slot in spec.assigned_slots() {
        if !(1..=last_slot).contains(&slot) || !taken_slots.insert(slot) {
            let advice = upgrade_advice(spec.machine, slot > last_slot, MachineType::slot_count);
            return Err(invalid("slot", format!("{}{advice}", reasons::slot_unavailable(&slot, &last_slot))));
        }
    }
    let usable_slots =
        |machine: MachineType| usize::from(machine.slot_count()) - usize::from(spec.first_boot.is_some());
    let (count, max) = (ids.len() - spec.usb_devices.len(), usable_slots(spec.machine));
    if count > max {
        let advice = upgrade_advice(spec.machine, true, usable_slots);
        let why = format!("{}{advice}", reasons::too_many_devices(&count, &max));
        return Err(invalid("disks", why));
    }
    Ok(())
}
