//! The life of a restore drill: order, temporary VM, result and cleanup.

use super::{live, repository};
use crate::backup::{Drill, DrillCheck, DrillResult, DrillSchedule};
use crate::command::{DrillReport, RestoreParams, RestoreTarget, SavedVm};
use crate::decide::context::wrong_state;
use crate::decide::storage::draft::{Draft, unique_name};
use crate::decide::storage::{RuleResult, job};
use crate::decide::{Context, validate, vm};
use crate::event::{DrillDismissed, DrillFailed, DrillOrdered, DrillPassed, DrillStarted, Event};
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{RunStrategy, StopMode, VmMetadata, VmScheduling, VmSpec};
use crate::storage::{DiskId, exclusive_disks_of};

const LOWEST_PRIORITY: u8 = 1;

const TIMEOUT_RANGE_S: std::ops::RangeInclusive<u32> = 1..=2 * 3600;
const INTERVAL_RANGE_MINUTES: std::ops::RangeInclusive<u32> = 60..=366 * 24 * 60;

const DRILLS_MAX: usize = 16;

fn check_success_condition(check: &DrillCheck) -> RuleResult {
    match &check.console_text {
        _ if !TIMEOUT_RANGE_S.contains(&check.timeout_s) => {
            Err(validate::invalid("drill timeout", reasons::DRILL_TIMEOUT_OUT_OF_RANGE))
        }
        Some(text) if text.trim().is_empty() => Err(validate::invalid("console text", reasons::VALUE_EMPTY)),
        Some(text) => validate::text("console text", text, validate::NOTE_MAX),
        None => Ok(()),
    }
}

pub(super) fn check_schedule(schedule: &DrillSchedule) -> RuleResult {
    match INTERVAL_RANGE_MINUTES.contains(&schedule.interval_minutes) {
        true => check_success_condition(&schedule.check),
        false => Err(validate::invalid("drill interval", reasons::DRILL_INTERVAL_OUT_OF_RANGE)),
    }
}

pub(super) fn create(
    draft: &mut Draft<'_>,
    vm: VmId,
    repository: Option<&String>,
    backup: Option<&String>,
    check: &DrillCheck,
) -> RuleResult {
    let (stored_vm, state) = (draft.vm(vm)?, draft.base.state);
    check_success_condition(check)?;
    repository.map(|name| repository::find_repository(draft, name)).transpose()?;
    if state.drills.contains(&vm) {
        let why = reasons::drill_in_progress(&stored_vm.name);
        return Err(wrong_state(&stored_vm, why));
    }
    if state.drills.len() >= DRILLS_MAX {
        return Err(validate::invalid("drill", reasons::too_many_drills(&DRILLS_MAX)));
    }
    let (repository, backup) = match backup {
        Some(backup) => {
            (repository.ok_or_else(|| validate::invalid("backup id", reasons::REPOSITORY_REQUIRED))?, backup)
        }
        // The backup that a standby VM would fail over with.
        None if let Some(replica) = state.replicas.get(&vm)
            && let Some(applied) = &replica.applied =>
        {
            (&replica.settings.repository, &applied.backup)
        }
        None => {
            let protections = state.protections_of(vm).filter(|(name, _)| repository.is_none_or(|it| it == *name));
            let latest_backup =
                protections.filter_map(|(name, it)| Some((name, it.last.as_ref()?))).max_by_key(|(_, it)| it.at_ms);
            let why = reasons::no_current_backup(&stored_vm.name);
            latest_backup.map(|(name, it)| (name, &it.id)).ok_or_else(|| wrong_state(&stored_vm, why))?
        }
    };
    super::check_backup_id(backup)?;
    let reader = state.hosts_able_to_read(&[]).into_iter().max_by_key(|host| *host == draft.base.request.origin);
    let definition = Drill {
        id: draft.base.seq,
        repository: repository.clone(),
        backup: backup.clone(),
        check: check.clone(),
        ordered_ms: draft.base.clock_ms(),
        reader_host: reader.ok_or_else(|| wrong_state(&stored_vm, reasons::NO_DRILL_HOST))?,
        temporary_vm: None,
        has_ended: false,
    };
    draft.emit(DrillOrdered { vm, definition });
    Ok(())
}

/// If the definition is rejected, the host reports the rejection as the drill's failure.
pub(super) fn report(draft: &mut Draft<'_>, host: HostId, vm: VmId, id: Seq, report: &DrillReport) -> RuleResult {
    let state = draft.base.state;
    let drill = state.drills.get(&vm).filter(|drill| drill.id == id && drill.reporting_host(state) == Some(host));
    match (drill.ok_or(Rejection::StaleReport)?, report) {
        (drill, DrillReport::Definition(saved)) if drill.temporary_vm.is_none() => start(draft, vm, drill, saved),
        (drill, DrillReport::Ended { failure, has_screenshot })
            if drill.temporary_vm.is_some() || failure.is_some() =>
        {
            failure.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
            end(draft, vm, drill, failure.clone(), has_screenshot.then_some(host))
        }
        _ => Err(Rejection::StaleReport),
    }
}

fn start(draft: &mut Draft<'_>, vm: VmId, drill: &Drill, saved: &SavedVm) -> RuleResult {
    let (original, state) = (draft.vm(vm)?, draft.base.state);
    let target = RestoreTarget::NewVm {
        name: unique_name(&format!("drill-{}-{}", drill.id, original.name), |name| state.vm_by_name(name).is_some()),
        is_copy: true,
        cluster: Some(original.cluster),
        domain: exclusive_disks_of(&original.spec).find_map(|disk| Some(state.disks.get(&disk)?.domain)),
    };
    let saved = SavedVm {
        run_strategy: RunStrategy::Manual,
        spec: isolated_spec(saved),
        metadata: VmMetadata::default(),
        // The labels may stand for licenses, which also bind a copy.
        scheduling: VmScheduling {
            priority: LOWEST_PRIORITY,
            labels: saved.scheduling.labels.clone(),
            ..VmScheduling::default()
        },
        ..saved.clone()
    };
    let params =
        RestoreParams { repository: drill.repository.clone(), backup: drill.backup.clone(), vm: saved, target };
    let (job, _) = live::start_on_overlays(draft, &params)?;
    let guest = vm::new_id(draft.base);
    // A drill that waited for capacity would compete with the VMs that wait for it.
    draft.context().choose_host(&draft.vm(guest)?, None)?;
    draft.emit(DrillStarted { vm, guest });
    job.submit(draft)
}

/// The definition without everything that reaches beyond the backup. Fields are copied by name, so that a new kind of
/// device is left out until it is known to be safe.
fn isolated_spec(SavedVm { spec, disks, .. }: &SavedVm) -> VmSpec {
    let is_saved = |path: &str| DiskId::from_path(path).is_some_and(|id| disks.contains_key(&id));
    let mut isolated = VmSpec {
        machine: spec.machine,
        vcpus: spec.vcpus,
        memory_mib: spec.memory_mib,
        cpu: spec.cpu,
        kernel: spec.kernel.clone(),
        initrd: spec.initrd.clone(),
        cmdline: spec.cmdline.clone(),
        disks: spec.disks.iter().filter(|it| is_saved(&it.path) && !it.read_only && !it.shareable).cloned().collect(),
        uefi_variables: spec.uefi_variables.clone().filter(|path| is_saved(path)),
        cdroms: vec![String::new(); spec.cdroms.len()],
        os: spec.os,
        clock_offset_minutes: spec.clock_offset_minutes,
        tpm: spec.tpm,
        secure_boot: spec.secure_boot,
        virtio_transitional: spec.virtio_transitional,
        smbios: spec.smbios.clone(),
        boot_order: spec.boot_order.clone(),
        ..VmSpec::default()
    };
    isolated.prune_boot_order();
    isolated
}

/// Rejects the events that would end the isolation of a temporary VM, or prevent its cleanup.
pub(in crate::decide) fn check_isolation(context: &Context<'_>, events: &[Event]) -> RuleResult {
    let mut changed_vms = events.iter().filter_map(|event| match event {
        Event::VmSpecChanged(e) => Some(e.vm),
        Event::NicNetworkChanged(e) => Some(e.vm),
        Event::FurtherAddressesChanged(e) if !e.ranges.is_empty() => Some(e.vm),
        Event::VmRunOnceChanged(e) => Some(e.vm),
        Event::VmRunOnceInitialized(e) => Some(e.vm),
        Event::VmRunStrategyChanged(e) => Some(e.vm),
        Event::VmMetadataChanged(e) => Some(e.vm),
        Event::VmSchedulingChanged(e) => Some(e.vm),
        Event::VmClusterChanged(e) => Some(e.vm),
        Event::SuspensionStarted(e) => Some(e.vm),
        Event::JobOrdered(e) => e.definition.vm,
        _ => None,
    });
    match changed_vms.find(|vm| context.state.is_drill_guest(*vm)) {
        Some(vm) => Err(wrong_state(context.vm(vm)?, reasons::VM_IN_DRILL)),
        None => Ok(()),
    }
}

pub(super) fn advance(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let state = draft.base.state;
    let Some(drill) = state.drills.get(&vm) else { return Ok(()) };
    match drill.failure_reason(state, vm, draft.base.clock_ms()) {
        _ if drill.has_ended => clean_up(draft, drill),
        Some(why) => end(draft, vm, drill, Some(why), None),
        None => Ok(()),
    }
}

pub(super) fn cancel(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    match draft.base.state.drills.get(&vm) {
        Some(drill) if drill.has_ended => Ok(()),
        Some(drill) => end(draft, vm, drill, Some(reasons::TASK_CANCELED.to_owned()), None),
        None => Err(wrong_state(&draft.vm(vm)?, reasons::NO_DRILL_IN_PROGRESS)),
    }
}

pub(super) fn dismiss(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    draft.vm(vm)?;
    if draft.state.last_drills.contains(&vm) {
        draft.emit(DrillDismissed { vm });
    }
    Ok(())
}

fn end(
    draft: &mut Draft<'_>,
    vm: VmId,
    drill: &Drill,
    failure: Option<String>,
    screenshot_host: Option<HostId>,
) -> RuleResult {
    let Drill { id, repository, backup, ordered_ms, .. } = drill.clone();
    let duration_ms = draft.base.clock_ms().saturating_sub(ordered_ms);
    let result = DrillResult { id, repository, backup, ordered_ms, duration_ms, failure, screenshot_host };
    match result.failure {
        Some(_) => draft.emit(DrillFailed { vm, result }),
        None => draft.emit(DrillPassed { vm, result }),
    }
    clean_up(draft, drill)
}

fn clean_up(draft: &mut Draft<'_>, drill: &Drill) -> RuleResult {
    let state = draft.base.state;
    let Some((id, guest)) = drill.temporary_vm.and_then(|id| Some((id, state.vms.get(&id)?))) else { return Ok(()) };
    match state.job_of_vm(id, guest) {
        // The VM is the product of its only job.
        Some((job, _)) => job::cancel(draft, job),
        None if state.active_or_suspended_spec(&id, guest).is_some() => {
            draft.apply_rule(|context| vm::stop(context, id, StopMode::PowerOff))
        }
        None => draft.apply_rule(|context| vm::delete(context, id)),
    }
}
