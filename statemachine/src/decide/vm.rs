//! VM commands: definition, desired state, permits, and the status that hosts report.

use std::sync::Arc;

use uuid::Uuid;

use super::chosen_id::ChosenId;
use super::context::{migration_in_progress, require_running, wrong_state};
use super::host_device::booking;
use super::storage::attach;
use super::{
    Context, Decided, affinity, devices, migration, network, pinning, run_once, shutdown, suspension, validate,
};
use crate::command::{ReportId, VmChange, VmSchedulingChange, VmSubject};
use crate::event::{
    Event, ReleaseEvidence, VmDefined, VmDeleted, VmDesiredChanged, VmDesiredPause, VmDesiredReset,
    VmObservedDiskFault, VmObservedExit, VmObservedGuest, VmObservedStatus, VmObservedUnwell, VmPermitChanged,
    VmPermitGranted, VmPlaced, VmRenamed, VmRunStrategyChanged, VmSpecChanged,
};
use crate::ids::{self, ClusterId, DiskId, Epoch, HostId, VmId};
use crate::power_saving::fits_after_wake;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{
    AbortReason, Created, Desired, DiskFault, ExitReason, GuestFacts, GuestStatus, Liveness, Nic, ReleaseClass,
    RunStrategy, State, StopMode, Vm, VmSpec, Volume,
};
use crate::storage::disks_of;

/// The most VMs in a site.
pub(super) const VMS_MAX: usize = 20_000;

/// The id of the VM that this batch defines. Only the import of a domain can bring back a VM whose seq was lost.
pub(super) fn new_id(context: &Context<'_>) -> VmId {
    if let Some(ChosenId::Vm(id)) = context.chosen_id {
        return id;
    }
    let timeline = context.state.timeline_id();
    let has_domains = !context.state.domains.is_empty();
    ids::vm_id(
        if has_domains { ids::timestamped_namespace(timeline, context.stamp.at_ms) } else { timeline },
        context.seq,
    )
}

/// Defines a VM from a user's input rather than from a stored definition.
pub(super) fn create(
    context: &Context<'_>,
    name: &str,
    cluster: Option<ClusterId>,
    spec: &VmSpec,
    run_strategy: RunStrategy,
) -> Result<Decided, Rejection> {
    validate::new_ssh_keys(spec, None)?;
    define(context, name, cluster, spec, run_strategy)
}

pub(super) fn define(
    context: &Context<'_>,
    name: &str,
    cluster: Option<ClusterId>,
    spec: &VmSpec,
    run_strategy: RunStrategy,
) -> Result<Decided, Rejection> {
    let name = &*validate::vm_name(context, name)?;
    let (vm, mut spec) = (new_id(context), spec.clone());
    network::policies::add_required_groups(context.state, &[], &mut spec);
    let mut events = attach::resolve_disks(context, vm, name, &mut spec)?;
    let mut spec = validate::vm_spec(context, name, &spec, None)?;
    if context.state.vm_by_name(name).is_some() {
        return Err(Rejection::NameTaken { noun: EntityKind::Vm, name: name.to_owned() });
    }
    let cluster = context.cluster_or_default(cluster)?;
    attach::check_in_cluster(context.state, cluster, context.state.present_and_target_domains(disks_of(&spec)))?;
    let assigned_macs = network::macs::assign(context, vm, cluster, &[], &mut spec)?;
    check_can_define(context, vm, &spec)?;
    events.push(VmDefined { vm, name: name.to_owned(), cluster, spec: Arc::new(spec), run_strategy }.into());
    events.extend(assigned_macs);
    Ok(Decided::many(events).with_created(Created::Vm(vm)))
}

/// Checks that the site can hold another VM and that its MAC addresses and its SMBIOS UUID are unused.
pub(super) fn check_can_define(context: &Context<'_>, vm: VmId, spec: &VmSpec) -> Result<(), Rejection> {
    if context.state.vms.len() >= VMS_MAX {
        return Err(validate::invalid("VM", reasons::too_many_vms(&VMS_MAX)));
    }
    check_smbios_uuid(context, vm, spec)?;
    check_macs(context, vm, spec)
}

pub(super) fn change(context: &Context<'_>, vm: VmId, change: &VmChange) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    let mut events: Vec<Event> = Vec::new();
    if let Some(name) = change.name.as_ref().filter(|name| **name != stored_vm.name) {
        let name = &validate::vm_name(context, name)?;
        if context.state.vm_by_name(name).is_some_and(|(id, _)| id != vm) {
            return Err(Rejection::NameTaken { noun: EntityKind::Vm, name: name.clone() });
        }
        events.push(VmRenamed { vm, name: name.clone() }.into());
    }
    if let Some(id) = change.spec.unplug.iter().find(|id| !stored_vm.spec.has_device(id)) {
        let why = reasons::device_not_found(&stored_vm.name, &id);
        return Err(validate::invalid("device ID", why));
    }
    let mut spec = change.spec.applied_to(&stored_vm.spec);
    if !change.spec.specifies_uefi_variables() && spec.uefi_variables.is_none() {
        spec.uefi_variables = validate::retained_variables(&stored_vm.spec).map(str::to_owned);
    }
    network::policies::add_required_groups(context.state, &stored_vm.spec.nics, &mut spec);
    events.extend(attach::resolve_disks(context, vm, &stored_vm.name, &mut spec)?);
    check_keeps_protected_disks(context.state, vm, stored_vm, &spec)?;
    keep_disk_serials(&stored_vm.spec, &mut spec);
    events.extend(network::macs::assign(context, vm, stored_vm.cluster, &stored_vm.spec.nics, &mut spec)?);
    // Setting the same media again makes the host retry the insertion, or reinsert a medium that the guest ejected.
    let reloads_media = change.spec.specifies_media() && devices::lacks_medium(context, vm, stored_vm);
    // Run-once media stay in the drives until a change specifies media, even those that the definition already has.
    let run_once_media_events = run_once::media_reset_events(context, vm).filter(|_| change.spec.specifies_media());
    if run_once_media_events.is_some() {
        let images: Vec<_> = spec.cdrom_media().filter_map(|medium| DiskId::from_path(medium.path)).collect();
        attach::check_usable(context.state, stored_vm, &images)?;
        check_media(context, vm, stored_vm, &spec)?;
    }
    if spec != *stored_vm.spec {
        attach::check_not_restoring(context.state, vm, stored_vm)?;
        validate::new_ssh_keys(&spec, Some(&stored_vm.spec))?;
        spec =
            validate::vm_spec(context, change.name.as_ref().unwrap_or(&stored_vm.name), &spec, Some(&stored_vm.spec))?;
        check_macs(context, vm, &spec)?;
        check_smbios_uuid(context, vm, &spec)?;
        let desired = devices::hotplug_event(context, vm, stored_vm, &mut spec)?;
        if !context.state.has_run_once_media(vm) {
            check_media(context, vm, stored_vm, &spec)?;
        }
        let spec = Arc::new(spec);
        events.push(VmSpecChanged { vm, spec: Arc::clone(&spec) }.into());
        events.extend(desired);
        events.extend(network::links::link_change_events(context, vm, stored_vm, &spec));
        events.extend(network::policies::policy_change_events(context, vm, stored_vm, &spec));
        events.extend(booking::usb_hotplug_event(context, vm, stored_vm, &spec, &change.spec)?);
        events.extend(reloads_media.then(|| VmSpecChanged { vm, spec }.into()));
    } else {
        events.extend(booking::usb_hotplug_event(context, vm, stored_vm, &spec, &change.spec)?);
        events.extend(reloads_media.then(|| VmSpecChanged { vm, spec: stored_vm.spec.clone() }.into()));
    }
    events.extend(run_once_media_events.into_iter().flatten());
    if let Some(run_strategy) = change.run_strategy.filter(|strategy| *strategy != stored_vm.run_strategy) {
        events.push(VmRunStrategyChanged { vm, run_strategy }.into());
        let desired = match run_strategy {
            RunStrategy::Always => Some(Desired::Running),
            RunStrategy::Halted => Some(Desired::Stopped(StopMode::Shutdown)),
            RunStrategy::Manual => None,
        };
        if let Some(desired) = desired.filter(|desired| changes_desired(context, vm, stored_vm, *desired)) {
            if matches!(desired, Desired::Stopped(_)) {
                events.extend(migration::abort(context.state, vm, AbortReason::Cancelled));
                events.extend(suspension::abort(context.state, vm, AbortReason::Cancelled));
            }
            events.push(VmDesiredChanged { vm, desired }.into());
        }
        if run_strategy == RunStrategy::Halted {
            events.extend(shutdown::retain_options(context, vm, stored_vm, true));
        }
    }
    events.extend(super::resize::hotplug_event(context, vm, &change.spec, &events));
    Ok(Decided::many(events))
}

/// Delete protection covers the VM's stored disks, which could be deleted once they are detached.
pub(super) fn check_keeps_protected_disks(
    state: &State,
    vm: VmId,
    stored_vm: &Vm,
    after: &VmSpec,
) -> Result<(), Rejection> {
    if !state.vm_metadata.get(&vm).is_some_and(|metadata| metadata.delete_protected) {
        return Ok(());
    }
    let paths = stored_vm.spec.disks.iter().map(|disk| &disk.path).chain(&stored_vm.spec.uefi_variables);
    let mut detached =
        paths.filter_map(|path| DiskId::from_path(path)).filter(|id| disks_of(after).all(|it| it != *id));
    match detached.find_map(|id| state.disks.get(&id)) {
        Some(disk) => Err(wrong_state(stored_vm, reasons::vm_disk_delete_protected(&disk.name, &stored_vm.name))),
        None => Ok(()),
    }
}

/// An omitted serial number stays, because guests mount by it. It identifies the data, so another image gets none.
fn keep_disk_serials(before: &VmSpec, after: &mut VmSpec) {
    for disk in after.disks.iter_mut().filter(|disk| disk.serial.is_none()) {
        let old = before.disks.iter().find(|old| old.id == disk.id && old.path == disk.path);
        disk.serial = old.and_then(|old| old.serial.clone());
    }
}

/// Validates a media change, which applies immediately to a running or suspended guest.
fn check_media(context: &Context<'_>, vm: VmId, stored_vm: &Vm, spec: &VmSpec) -> Result<(), Rejection> {
    let changes_media =
        |held_spec: &VmSpec| held_spec.cdroms.len() == spec.cdroms.len() && held_spec.cdroms != spec.cdroms;
    if !context.state.active_or_suspended_spec(&vm, stored_vm).is_some_and(|held_spec| changes_media(held_spec)) {
        return Ok(());
    }
    if context.state.active_migration(vm).is_some() {
        return Err(migration_in_progress(stored_vm));
    }
    suspension::check_not_suspending(context, vm, stored_vm)?;
    check_volumes(context, vm, &stored_vm.name, spec.cdrom_media())
}

/// Defines or changes a VM together with its scheduling settings.
pub(super) fn set_scheduling(
    context: &Context<'_>,
    subject: &VmSubject,
    scheduling: &VmSchedulingChange,
) -> Result<Decided, Rejection> {
    let (vm, mut decided) = match subject {
        VmSubject::Define { name, cluster, spec, run_strategy } => {
            let defined = create(context, name, *cluster, spec, *run_strategy)?;
            let Some(Created::Vm(vm)) = defined.created else { return Ok(defined) };
            (vm, defined)
        }
        VmSubject::Change { vm, change } => (*vm, self::change(context, *vm, change)?),
    };
    decided.events.extend(affinity::change_scheduling(context, vm, scheduling)?.map(Event::from));
    Ok(decided)
}

/// MAC addresses are unique in a site, because two NICs with one address on a network receive each other's frames.
pub(super) fn check_macs(context: &Context<'_>, vm: VmId, spec: &VmSpec) -> Result<(), Rejection> {
    for (index, nic) in spec.nics.iter().enumerate() {
        let mac = nic.effective_mac(vm);
        let has_same_mac = |other: &&Nic, owner: VmId| other.effective_mac(owner) == mac;
        if spec.nics[..index].iter().any(|other| has_same_mac(&other, vm)) {
            return Err(validate::invalid("MAC address", reasons::listed_twice(&mac)));
        }
        let is_new = context
            .state
            .vms
            .get(&vm)
            .is_none_or(|stored_vm| !stored_vm.spec.nics.iter().any(|old| has_same_mac(&old, vm)));
        if is_new && context.state.host_inventories.values().flat_map(|it| &it.nics).any(|it| it.mac == Some(mac)) {
            return Err(validate::invalid("MAC address", reasons::mac_of_host(&mac)));
        }
        for (id, other) in context.state.vms.iter().filter(|(id, _)| **id != vm) {
            // A running or suspended guest keeps its old address until it stops.
            let held_nics = context.state.active_or_suspended_spec(id, other).into_iter().flat_map(|spec| &spec.nics);
            if other.spec.nics.iter().chain(held_nics).any(|nic| has_same_mac(&nic, *id)) {
                return Err(Rejection::MacInUse { mac: mac.to_string(), holder: context.visible_vm_name(other) });
            }
        }
    }
    Ok(())
}

/// SMBIOS UUIDs are unique in a site, as in libvirt and oVirt, because licenses, DHCP client IDs and inventories would
/// confuse two machines with one UUID. Serial numbers may repeat, as under oVirt's serial number policies.
pub(super) fn check_smbios_uuid(context: &Context<'_>, vm: VmId, spec: &VmSpec) -> Result<(), Rejection> {
    let (state, uuid) = (context.state, spec.smbios.effective_uuid(vm));
    // Only a change is checked: a new VM's UUID is its ID, which is new, or was checked when the caller chose it. A
    // domain import replaces a default UUID that is in use.
    if uuid == state.vms.get(&vm).map_or(vm.0, |stored_vm| stored_vm.spec.smbios.effective_uuid(vm)) {
        return Ok(());
    }
    let Some(other) = other_vm_with_uuid(state, vm, uuid) else { return Ok(()) };
    let why = reasons::smbios_uuid_in_use(&uuid, &context.visible_vm_name(other));
    Err(validate::invalid("SMBIOS uuid", why))
}

/// A VM other than `vm` that has this SMBIOS UUID. A running or suspended guest keeps its old UUID until it stops.
pub(super) fn other_vm_with_uuid(state: &State, vm: VmId, uuid: Uuid) -> Option<&Vm> {
    let has_uuid =
        |id: &VmId, other: &Vm| state.specs_of(id, other).any(|spec| spec.smbios.effective_uuid(*id) == uuid);
    state.vms.iter().find(|(id, other)| **id != vm && has_uuid(id, other)).map(|(_, other)| other)
}

/// Whether `desired` changes the desired state. A shutdown request does not override a power-off, but ends a reboot.
fn changes_desired(context: &Context<'_>, id: VmId, vm: &Vm, desired: Desired) -> bool {
    let is_unchanged = match (vm.desired, desired) {
        (Desired::Running, Desired::Running) => !shutdown::has_overdue_stop(context, id),
        (Desired::Stopped(_), Desired::Stopped(StopMode::Shutdown)) => true,
        (current, requested) => current == requested,
    };
    !is_unchanged || context.state.reboots.contains(&id)
}

pub(super) fn delete(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if context.state.vm_metadata.get(&vm).is_some_and(|metadata| metadata.delete_protected) {
        let why = reasons::vm_delete_protected(&stored_vm.name);
        return Err(wrong_state(stored_vm, why));
    }
    super::context::check_not_shutting_down(stored_vm)?;
    if stored_vm.permit.is_some() {
        let why = reasons::vm_may_be_running(&stored_vm.name);
        return Err(wrong_state(stored_vm, why));
    }
    if context.state.suspensions.contains(&vm) {
        return Err(wrong_state(stored_vm, reasons::vm_suspended(&stored_vm.name)));
    }
    super::vm_import::check_delete(context.state, vm)?;
    let mut events = attach::cleanup_events(context.state, vm, stored_vm)?;
    events.push(VmDeleted { vm }.into());
    Ok(Decided::many(events))
}

/// Starting a `halted` VM sets its run strategy to `always`, as `virtctl start` does in KubeVirt.
pub(super) fn start(context: &Context<'_>, vm: VmId, requested_host: Option<HostId>) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if let Some(host) = requested_host {
        context.host(host)?;
    }
    let mut decided = set_desired_running(context, vm)?;
    if stored_vm.permit.is_none() {
        let awaits_host =
            || requested_host.is_none() && fits_after_wake(context.state, stored_vm, context.preflight_failures);
        match grant_permit(context, vm, stored_vm, requested_host) {
            // The VM waits, and the leader powers a host on for it. A suspended VM can resume only on its own host.
            Err(Rejection::NoHostFits { .. }) if !context.state.suspensions.contains(&vm) && awaits_host() => {}
            events => decided.events.extend(events?),
        }
    }
    Ok(decided)
}

/// Sets the desired state to running. The leader places the VM later.
pub(super) fn set_desired_running(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    let mut events: Vec<Event> = Vec::new();
    if stored_vm.run_strategy == RunStrategy::Halted {
        events.push(VmRunStrategyChanged { vm, run_strategy: RunStrategy::Always }.into());
    }
    match (stored_vm.permit, stored_vm.desired) {
        (Some(_), Desired::Running) if shutdown::has_overdue_stop(context, vm) => {
            events.push(VmDesiredChanged { vm, desired: Desired::Running }.into());
        }
        (Some(_), Desired::Running) => return Ok(Decided::nothing()),
        (Some(_), Desired::Stopped(_)) if context.state.reboots.contains(&vm) => return Ok(Decided::nothing()),
        (Some(_), Desired::Stopped(_)) => {
            return Err(wrong_state(stored_vm, reasons::VM_POWERING_DOWN));
        }
        (None, Desired::Stopped(_)) => events.push(VmDesiredChanged { vm, desired: Desired::Running }.into()),
        (None, Desired::Running) => {}
    }
    Ok(Decided::many(events))
}

pub(super) fn place(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if stored_vm.permit.is_some() || stored_vm.desired != Desired::Running {
        return Ok(Decided::nothing());
    }
    grant_permit(context, vm, stored_vm, None).map(Decided::many)
}

/// Chooses a host and grants the permit.
pub(super) fn grant_permit(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    requested_host: Option<HostId>,
) -> Result<Vec<Event>, Rejection> {
    super::storage::backup::standby::check_primary(context.state, vm)?;
    super::vm_import::check_not_held(context.state, vm)?;
    if context.state.waits_for_storage(vm, stored_vm) {
        // The VM is placed when its storage job ends. A requested host would not be remembered until then.
        return requested_host
            .map_or(Ok(()), |_| attach::check_idle(context.state, vm, stored_vm))
            .map(|()| Vec::new());
    }
    let (mut stored_vm, mut requested_host) = (stored_vm.clone(), requested_host);
    if let Some((suspension, saved)) = context.state.suspensions.get(&vm).and_then(|it| Some((it, it.saved_file()?))) {
        let suspension_host = context.host(suspension.host)?;
        if requested_host.is_some_and(|host| host != suspension.host) {
            return Err(wrong_state(&stored_vm, reasons::vm_suspended_elsewhere(&suspension_host.name)));
        }
        requested_host = Some(suspension.host);
        stored_vm.granted_spec = Some(saved.spec.clone());
    }
    let spec = stored_vm.granted_spec.as_ref().unwrap_or(&stored_vm.spec);
    attach::check_usable(context.state, &stored_vm, &disks_of(spec).collect::<Vec<_>>())?;
    check_volumes(context, vm, &stored_vm.name, spec.volumes())?;
    let all_failures = [&context.state.claim_preflight_failures(vm), context.preflight_failures].concat();
    let (host, boot, explanation) =
        Context { preflight_failures: &all_failures, ..*context }.choose_host(&stored_vm, requested_host)?;
    let release = stored_vm.spec.release_class();
    let mut events = vec![VmPlaced { vm, explanation }.into(), VmPermitGranted { vm, host, boot, release }.into()];
    events.extend(pinning::reserve_pinning(context, vm, &stored_vm, host)?);
    events.extend(booking::reserve_devices(context, vm, &stored_vm, host)?);
    Ok(events)
}

/// Rejects volumes that would get a second writer (S2).
pub(super) fn check_volumes<'a>(
    context: &Context<'_>,
    vm: VmId,
    name: &str,
    volumes: impl Iterator<Item = Volume<'a>>,
) -> Result<(), Rejection> {
    let state = context.state;
    let suspended_holder = |volume: &Volume<'_>| {
        let other_suspensions = state.suspensions.iter().filter(|(other, _)| **other != vm);
        let mut held =
            other_suspensions.filter_map(|(other, suspension)| Some((*other, &suspension.saved_file()?.spec)));
        let clashes = |spec: &VmSpec| spec.volumes().any(|held| held.conflicts_with(volume));
        held.find(|(_, spec)| clashes(spec)).map(|(other, _)| other)
    };
    for volume in volumes {
        let holder = state.open_volumes.conflicting_vm(vm, &volume).or_else(|| suspended_holder(&volume));
        if let Some(holder) = holder.or_else(|| super::storage::direct_lun::conflicting_vm(state, vm, &volume)) {
            let holder = context.visible_vm_name(context.vm(holder)?);
            return Err(Rejection::DiskInUse { name: name.to_owned(), path: volume.path.to_owned(), holder });
        }
    }
    Ok(())
}

/// Stopping an `always` VM sets its run strategy to `halted`, as `virtctl stop` does in KubeVirt.
pub(super) fn stop(context: &Context<'_>, vm: VmId, mode: StopMode) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    let mut events: Vec<Event> = Vec::new();
    events.extend(suspension::stop(context, vm, stored_vm, mode)?);
    if stored_vm.run_strategy == RunStrategy::Always {
        events.push(VmRunStrategyChanged { vm, run_strategy: RunStrategy::Halted }.into());
    }
    let desired = Desired::Stopped(mode);
    let is_already_down = stored_vm.permit.is_none() && matches!(stored_vm.desired, Desired::Stopped(_));
    if changes_desired(context, vm, stored_vm, desired) && !is_already_down {
        events.extend(migration::abort(context.state, vm, AbortReason::Cancelled));
        events.push(VmDesiredChanged { vm, desired }.into());
        if mode == StopMode::Shutdown {
            events.extend(shutdown::retain_options(context, vm, stored_vm, false));
        }
    }
    Ok(Decided::many(events))
}

pub(super) fn reset(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    require_running(stored_vm, "reset")?;
    if context.state.active_migration(vm).is_some() {
        return Err(migration_in_progress(stored_vm));
    }
    suspension::check_not_suspending(context, vm, stored_vm)?;
    Ok(Decided::one(VmDesiredReset { vm }))
}

/// Resets a guest whose host reports a failed liveness probe. A paused guest is not expected to respond, nor is one
/// that may still be shutting down.
pub(super) fn report_liveness_failure(
    context: &Context<'_>,
    vm: VmId,
    epoch: Epoch,
    detail: &str,
) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    let Some(permit) = stored_vm.permit.filter(|permit| permit.epoch == epoch) else {
        return Err(Rejection::StaleReport);
    };
    let is_up = stored_vm.observed.is_some_and(|observed| observed.status == GuestStatus::Up);
    if !is_up || stored_vm.desired != Desired::Running || shutdown::overdue_shutdown(context, vm).is_some() {
        return Err(Rejection::StaleReport);
    }
    validate::text("detail", detail, validate::DETAIL_MAX)?;
    let mut decided = reset(context, vm)?;
    let event = VmObservedUnwell { vm, epoch, host: permit.host, detail: detail.to_owned() };
    decided.events.insert(0, event.into());
    Ok(decided)
}

/// A resume applies to a guest that a user paused, and to one paused on a disk error, whose I/O is then retried
/// immediately.
pub(super) fn pause(context: &Context<'_>, vm: VmId, paused: bool) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    require_running(stored_vm, "paused or resumed")?;
    suspension::check_not_suspending(context, vm, stored_vm)?;
    let is_pause_wanted = context.state.pauses.get(&vm).is_some_and(|pause| pause.is_requested);
    // A disk error, a panic or the watchdog pauses a guest without a request.
    let is_observed_paused =
        stored_vm.observed.is_some_and(|it| matches!(it.status, GuestStatus::PausedIo | GuestStatus::PausedUser));
    match is_pause_wanted == paused && (paused || !is_observed_paused) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(VmDesiredPause { vm, paused })),
    }
}

pub(super) fn report_status(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    status: GuestStatus,
) -> Result<Decided, Rejection> {
    let stored_vm = context.reported_vm(report, vm, epoch)?;
    if stored_vm.observed.is_some_and(|observed| observed.epoch == epoch && observed.status == status) {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(VmObservedStatus { vm, epoch, host: report.host, counter: report.counter, status }))
}

/// Records the facts that a guest reports about itself. Their size is limited, and no decision depends on them.
pub(super) fn report_guest(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    facts: &Arc<GuestFacts>,
) -> Result<Decided, Rejection> {
    context.reported_vm(report, vm, epoch)?;
    facts.check()?;
    if context.state.guests.get(&vm) == Some(facts) {
        return Ok(Decided::nothing());
    }
    let (host, counter) = (report.host, report.counter);
    Ok(Decided::one(VmObservedGuest { vm, epoch, host, counter, facts: facts.clone() }))
}

pub(super) fn report_disk_fault(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    fault: Option<&DiskFault>,
) -> Result<Decided, Rejection> {
    context.reported_vm(report, vm, epoch)?;
    if let Some(fault) = fault {
        validate::text("disk id", &fault.disk, validate::DISK_ID_MAX)?;
        validate::text("disk fault", &fault.message, DiskFault::MAX_MESSAGE_BYTES)?;
    }
    if context.state.disk_faults.get(&vm) == fault {
        return Ok(Decided::nothing());
    }
    let (host, counter) = (report.host, report.counter);
    Ok(Decided::one(VmObservedDiskFault { vm, epoch, host, counter, fault: fault.cloned() }))
}

/// The host reports that its running guest qualifies for the release class `release`.
pub(super) fn report_release_class(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    release: ReleaseClass,
) -> Result<Decided, Rejection> {
    let stored_vm = context.reported_vm(report, vm, epoch)?;
    let Some(permit) = stored_vm.permit.filter(|permit| permit.release != release) else {
        return Ok(Decided::nothing());
    };
    // An armed lease is recorded even if HA was disabled meanwhile, because the guest now pauses when it expires.
    let applies = release == ReleaseClass::Lease || release == stored_vm.spec.release_class();
    if !applies || !permit.can_change_to(release) {
        return Err(wrong_state(stored_vm, reasons::RELEASE_CLASS_NEEDS_RESTART));
    }
    if !context.state.can_change_permit(vm) {
        return Err(wrong_state(stored_vm, reasons::RELEASE_CLASS_IN_TRANSITION));
    }
    // The evidence for fencing a host is chosen for the classes that its permits had when it became unreachable.
    if context.host(report.host)?.liveness != Liveness::Alive {
        return Err(wrong_state(stored_vm, reasons::RELEASE_CLASS_HOST_NOT_RESPONDING));
    }
    Ok(Decided::one(VmPermitChanged { vm, epoch, host: report.host, counter: report.counter, release }))
}

pub(super) fn report_exited(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    reason: ExitReason,
    detail: &str,
) -> Result<Decided, Rejection> {
    context.reported_vm(report, vm, epoch)?;
    if reason == ExitReason::HostRebooted {
        return Err(validate::invalid("exit reason", reasons::EXIT_REASON_INVALID));
    }
    validate::text("detail", detail, validate::DETAIL_MAX)?;
    let (host, counter, detail) = (report.host, report.counter, detail.to_owned());
    let exit = VmObservedExit { vm, epoch, host, counter, reason, detail };
    Ok(Decided::many(context.release_permit(exit, ReleaseEvidence::Host)))
}
