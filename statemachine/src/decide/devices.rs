//! Device hot-plug and hot-unplug, and the memory target of a running guest.
//!
//! When the definition of a running VM changes, added and removed disks and NICs take effect immediately. A modified
//! device waits for the next start, like every other change. From then on the slots are explicit, so that the guest
//! keeps its PCI addresses when it migrates.

use super::context::{migration_in_progress, require_running, wrong_state};
use super::{Context, Decided, suspension, validate, vm};
use crate::command::ReportId;
use crate::event::{Event, VmDesiredDevices, VmDesiredMemory, VmDesiredSize, VmObservedDevice};
use crate::ids::{Epoch, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, DeviceReport, MemoryPages, PendingHotplugs, Vm, VmSpec};

/// The hot-plug event that applies `wanted` to the running guest; also assigns slots to the devices of `wanted`. `None`
/// if the guest is not running or already has these devices.
pub(super) fn hotplug_event(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    new_spec: &mut VmSpec,
) -> Result<Option<Event>, Rejection> {
    let (Some(permit), Some(granted)) = (stored_vm.permit, stored_vm.granted_spec.as_ref()) else { return Ok(None) };
    let no_pending = PendingHotplugs::default();
    let unplugging_devices = &context.state.hotplugs.get(&vm).unwrap_or(&no_pending).unplugging;
    if let Some(id) = new_spec.device_ids().find(|id| unplugging_devices.contains(*id)) {
        return Err(wrong_state(stored_vm, reasons::device_unplugging(&id)));
    }
    let unplug: Vec<String> = granted.device_ids().filter(|id| !new_spec.has_device(id)).map(str::to_owned).collect();
    let is_new = |id: &str| !granted.has_device(id);
    if unplug.is_empty() && !new_spec.device_ids().any(is_new) {
        return Ok(None);
    }
    if stored_vm.desired != Desired::Running {
        return Err(wrong_state(stored_vm, reasons::DEVICE_CHANGE_WHILE_POWERING_DOWN));
    }
    if context.state.active_migration(vm).is_some() {
        return Err(migration_in_progress(stored_vm));
    }
    suspension::check_not_suspending(context, vm, stored_vm)?;
    assign_slots(granted, new_spec)?;
    let plug = new_spec.select_devices(is_new);
    let errors = context.state.host_overlays.get(&permit.host).map(|overlay| &overlay.status.errors);
    if let Some((network, why)) = plug.nics.iter().find_map(|nic| errors?.get_key_value(&nic.network)) {
        return Err(wrong_state(stored_vm, reasons::network_failed_on_vm_host(&network, &why)));
    }
    vm::check_volumes(context, vm, &stored_vm.name, plug.disks.iter().flat_map(|disk| disk.volumes()))?;
    let clashing_volume = plug.disks.iter().flat_map(|disk| disk.volumes()).find(|volume| {
        let unplugging =
            granted.disks.iter().filter(|disk| unplug.contains(&disk.id) || unplugging_devices.contains(&disk.id));
        unplugging.flat_map(|disk| disk.volumes()).any(|unplugging| unplugging.conflicts_with(volume))
    });
    if let Some(volume) = clashing_volume {
        let why = reasons::unplugging_disk_holds_file(&volume.path);
        return Err(wrong_state(stored_vm, why));
    }
    let unplug = unplug.into_iter().filter(|id| !unplugging_devices.contains(id)).collect::<Vec<_>>();
    if plug.is_empty() && unplug.is_empty() {
        return Ok(None);
    }
    Ok(Some(VmDesiredDevices { vm, epoch: permit.epoch, plug, unplug }.into()))
}

/// Existing devices keep their slots. New devices get slots that neither they nor devices being unplugged occupy.
fn assign_slots(granted: &VmSpec, new_spec: &mut VmSpec) -> Result<(), Rejection> {
    let no_free_slot = || validate::invalid("disks", reasons::NO_FREE_PCI_SLOT);
    let granted_with_slots = granted.clone().with_slots().ok_or_else(no_free_slot)?;
    new_spec.copy_slots_from(&granted_with_slots);
    let unplugging_devices = granted_with_slots.select_devices(|id| !new_spec.has_device(id));
    // A pending change of the machine type does not raise the limits of the running guest.
    let machine = granted.machine;
    // The guest's seed disk occupies its slot even if the definition has none.
    let first_boot = granted.first_boot.clone().or_else(|| new_spec.first_boot.clone());
    // The guest also keeps the PCI devices that have left the definition.
    let mut pci_devices = new_spec.pci_devices.clone();
    pci_devices.retain(|new| granted.pci_devices.iter().all(|old| old.id != new.id && old.slot != new.slot));
    pci_devices.extend_from_slice(&granted.pci_devices);
    let combined =
        VmSpec { machine, first_boot, pci_devices, ..new_spec.clone() }.with_devices(&unplugging_devices).with_slots();
    let is_too_large = new_spec.disks.len() > machine.max_disks()
        || combined.is_none()
        || new_spec.assigned_slots().any(|slot| slot > machine.slot_count());
    if is_too_large && new_spec.machine.slot_count() > machine.slot_count() {
        let why = reasons::running_machine_type_full(&machine.as_str());
        return Err(validate::invalid("disks", why));
    }
    let combined = combined.ok_or_else(no_free_slot)?;
    validate::slots(&combined)?;
    new_spec.copy_slots_from(&combined);
    // The definition must stay valid for its own machine type too.
    validate::slots(new_spec)
}

/// Whether a drive of the running guest is empty although the definition specifies a medium for it.
pub(super) fn lacks_medium(context: &Context<'_>, vm: VmId, stored_vm: &Vm) -> bool {
    let Some(hotplugs) = context.state.hotplugs.get(&vm) else { return false };
    let is_not_plugged = |drive: &str| matches!(hotplugs.reported.get(drive), Some(DeviceReport::NotPlugged(_)));
    let spec =
        stored_vm.granted_spec.as_ref().filter(|_| context.state.has_run_once_media(vm)).unwrap_or(&stored_vm.spec);
    spec.cdrom_drives().any(|(drive, image)| !image.is_empty() && is_not_plugged(&drive))
}

pub(super) fn report(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    device: &str,
    status: &DeviceReport,
) -> Result<Decided, Rejection> {
    let stored_vm = context.reported_vm(report, vm, epoch)?;
    if let DeviceReport::NotPlugged(detail) | DeviceReport::NotUnplugged(detail) = status {
        validate::text("device status", detail, DeviceReport::MAX_MESSAGE_BYTES)?;
    }
    if *status == DeviceReport::Plugged
        && let Some((vcpus, memory_mib)) = crate::resize::corrected_size(context.state, vm, stored_vm, device)
    {
        return Ok(Decided::one(VmDesiredSize { vm, epoch, vcpus, memory_mib }));
    }
    let hotplugs = context.state.hotplugs.get(&vm);
    let reported = hotplugs.and_then(|hotplugs| hotplugs.reported.get(device));
    let is_unplugging = hotplugs.is_some_and(|hotplugs| hotplugs.unplugging.contains(device));
    let granted = stored_vm.granted_spec.as_ref();
    let has_device = granted.is_some_and(|spec| spec.has_device(device) || spec.resize_id().as_deref() == Some(device));
    // A drive's medium is inserted and ejected; the drive itself stays attached.
    let has_drive = granted.is_some_and(|spec| spec.cdrom_drives().any(|(id, _)| id == device));
    let is_expected = match status {
        DeviceReport::Unplugged => is_unplugging || has_drive && reported.is_some(),
        DeviceReport::NotUnplugged(_) => is_unplugging,
        DeviceReport::Plugged | DeviceReport::NotPlugged(_) => has_device && !is_unplugging || has_drive,
    };
    if !is_expected || reported == Some(status) {
        return Ok(Decided::nothing());
    }
    let (host, counter, device, status) = (report.host, report.counter, device.to_owned(), status.clone());
    Ok(Decided::one(VmObservedDevice { vm, epoch, host, counter, device, word: status }))
}

pub(super) fn set_memory_target(context: &Context<'_>, vm: VmId, mib: u64) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    require_running(stored_vm, "given a memory target")?;
    let granted = stored_vm.granted_spec.as_ref().unwrap_or(&stored_vm.spec);
    let max = granted.memory_mib;
    let min = VmSpec::MIN_MEMORY_TARGET_MIB.min(max);
    if granted.pages != MemoryPages::Any && mib != max {
        return Err(validate::invalid("memory", reasons::HUGE_PAGES_NOT_RECLAIMABLE));
    }
    if context.state.has_pci_passthrough(granted) && mib < max {
        return Err(validate::invalid("memory", reasons::PASSTHROUGH_LOCKS_MEMORY));
    }
    if !(min..=max).contains(&mib) {
        return Err(validate::invalid("memory", reasons::mib_out_of_range(&mib, &min, &max)));
    }
    match context.state.memory_targets.get(&vm).copied().unwrap_or(max) == mib {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(VmDesiredMemory { vm, mib })),
    }
}
