//! Run once: starts a stopped VM with a boot order, media or an initialization that do not enter its definition.

use std::sync::Arc;

use super::context::wrong_state;
use super::storage::attach;
use super::{Context, Decided, validate, vm};
use crate::event::{Event, VmRunOnceChanged, VmRunOnceInitialized};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, FirstBootExtras, RunInitialization, RunOnce, Vm, VmSpec};

pub(super) fn start(
    context: &Context<'_>,
    id: VmId,
    requested_host: Option<HostId>,
    settings: &RunOnce,
    initialization: &RunInitialization,
) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.vm(id)?);
    if let Some(host) = requested_host {
        context.host(host)?;
    }
    let is_empty = settings.is_empty() && initialization.is_empty();
    if is_empty || [&settings.boot_order, &settings.cdroms].into_iter().flatten().any(Vec::is_empty) {
        return Err(validate::invalid("run once", reasons::RUN_ONCE_EMPTY));
    }
    super::context::check_not_shutting_down(stored_vm)?;
    if state.active_or_suspended_spec(&id, stored_vm).is_some() || stored_vm.desired == Desired::Running {
        let why = reasons::run_once_vm_not_stopped(&stored_vm.name);
        return Err(wrong_state(stored_vm, why));
    }
    attach::check_media(state, settings.cdroms.iter().flatten())?;
    let mut run_once_vm = state.vm_for_run_once(stored_vm, settings);
    initialization.apply_to(Arc::make_mut(&mut run_once_vm.spec));
    Arc::make_mut(&mut run_once_vm.spec).unmask_documents(&stored_vm.spec);
    let normalized = validate::vm_spec(context, &stored_vm.name, &run_once_vm.spec, Some(&stored_vm.spec))?;
    if let Some(order) = settings.boot_order.as_deref().filter(|_| stored_vm.spec.machine.has_uefi_variables()) {
        check_uefi_order(stored_vm, order)?;
    }
    // An ordinary start would wait, but the settings are not stored before the permit is granted.
    if state.waits_for_storage(id, &run_once_vm) {
        attach::check_idle(state, id, &run_once_vm)?;
        return Err(wrong_state(stored_vm, reasons::DISKS_NOT_READY));
    }
    let mut decided = vm::set_desired_running(context, id)?;
    decided.events.extend(vm::grant_permit(context, id, &run_once_vm, requested_host)?);
    let cdroms = settings.cdroms.as_ref().map(|_| run_once_vm.spec.cdroms.clone());
    if !settings.is_empty() {
        decided.events.push(VmRunOnceChanged { vm: id, settings: RunOnce { cdroms, ..settings.clone() } }.into());
    }
    if !initialization.is_empty() {
        decided.events.push(initialization_event(id, &normalized));
    }
    Ok(decided)
}

fn initialization_event(vm: VmId, spec: &VmSpec) -> Event {
    let first_boot = spec.first_boot.clone().map(Box::new);
    let (unattend, extras) = (spec.unattend.clone(), Box::new(FirstBootExtras::from_spec(spec)));
    VmRunOnceInitialized { vm, first_boot, names_nics: spec.names_cards, unattend, extras }.into()
}

/// OVMF stores an explicit order in its variables, and deletes the boot entries of unlisted devices. This rejects the
/// orders that would therefore change how the VM boots after this run.
fn check_uefi_order(stored_vm: &Vm, order: &[String]) -> Result<(), Rejection> {
    let VmSpec { disks, boot_order: defined_order, .. } = &*stored_vm.spec;
    let disks: Vec<&str> = disks
        .iter()
        .map(|disk| &disk.id)
        .filter(|id| defined_order.is_empty() || defined_order.contains(id))
        .map(|id| &**id)
        .collect();
    let order: Vec<&str> = order.iter().map(String::as_str).collect();
    let unlisted_disks: Vec<&str> = disks.iter().copied().filter(|disk| !order.contains(disk)).collect();
    if !unlisted_disks.is_empty() {
        let why = reasons::run_once_disks_unlisted(&order.join(","), &unlisted_disks.join(","));
        return Err(validate::invalid("boot order", why));
    }
    // The next start applies the order of the definition, if there is one. Otherwise the stored order remains, which is
    // harmless only if everything before the disks is a drive that will be empty.
    let stays_bootable = |id: &&str| {
        stored_vm.spec.has_device(id)
            || stored_vm.spec.cdrom_drives().any(|(drive, image)| drive == *id && !image.is_empty())
    };
    let remaining: Vec<&str> = order.into_iter().filter(stays_bootable).collect();
    if defined_order.is_empty() && !remaining.starts_with(&disks) {
        let why = reasons::run_once_order_persists(&stored_vm.name, &disks.join(","));
        return Err(validate::invalid("boot order", why));
    }
    Ok(())
}

/// The events that make the drives follow the definition again. `None` if they already do.
pub(super) fn media_reset_events(context: &Context<'_>, vm: VmId) -> Option<Vec<Event>> {
    let settings = context.state.run_once.get(&vm).filter(|settings| settings.cdroms.is_some())?;
    let mut events = vec![VmRunOnceChanged { vm, settings: RunOnce { cdroms: None, ..settings.clone() } }.into()];
    // Empty settings end run once, but a guest with its own initialization must stay out of memory snapshots.
    let stored_vm = context.state.vms.get(&vm)?;
    let current_initialization = initialization_event(vm, context.state.active_or_suspended_spec(&vm, stored_vm)?);
    if current_initialization != initialization_event(vm, &stored_vm.spec) {
        events.push(current_initialization);
    }
    Some(events)
}
