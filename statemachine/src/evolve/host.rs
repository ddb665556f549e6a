//! Applies host events: reports, liveness, fencing and administrative state.

use std::collections::BTreeSet;

use super::{BatchPosition, affinity};
use crate::ids::HostId;
use crate::state::{
    AdministrativeState, Certificate, EntryOwner, FenceDeviceChecks, Host, HostLoss, HostUsage, Liveness, PowerAction,
    PowerOperation, PowerOutcome, State,
};
use crate::{event, fencing};

const DEFAULT_SPM_PRIORITY: i8 = 5;
const HOST_LOSS_LEVEL: u32 = 5;
const FENCING_HISTORY_LEVEL: u32 = 6;

pub(super) fn joined(state: &mut State, e: &event::HostJoined) {
    let host = Host {
        name: e.candidate.name.clone(),
        address: e.candidate.address.clone(),
        cluster: e.cluster,
        public_key: e.candidate.public_key,
        certificate: None,
        facts: e.candidate.facts.clone(),
        previous_boots: Vec::new(),
        report_counter: 0,
        administrative: AdministrativeState::Active,
        liveness: Liveness::New,
        spm_priority: DEFAULT_SPM_PRIORITY,
        usage: HostUsage::default(),
        failure_domain: String::new(),
    };
    state.hosts.insert(e.host, host);
}

pub(super) fn certificate_issued(state: &mut State, e: &event::CertificateIssued) {
    let (serial, fingerprint, not_after_ms) = (e.serial.clone(), e.fingerprint, e.not_after_ms);
    let certificate = Certificate { serial, fingerprint, not_after_ms };
    state.hosts.update(&e.host, |host| host.certificate = Some(certificate));
}

/// Records the counter of the host's newest report, so that older ones in flight are dropped.
pub(super) fn record_report_counter(state: &mut State, host: HostId, counter: u64) {
    state.hosts.update(&host, |host| host.report_counter = counter);
}

pub(super) fn reported(state: &mut State, e: &event::HostReported) {
    state.hosts.update(&e.host, |host| {
        host.facts = e.facts.clone();
        host.report_counter = e.counter;
        if host.liveness == Liveness::New {
            host.liveness = Liveness::Alive;
        }
    });
}

pub(super) fn cpu_reported(state: &mut State, e: &event::HostProcessorReported) {
    record_report_counter(state, e.host, e.counter);
    state.processors.insert(e.host, e.processor.clone());
}

pub(super) fn machine_reported(state: &mut State, e: &event::HostMachineReported) {
    record_report_counter(state, e.host, e.counter);
    state.host_inventories.insert(e.host, e.machine.clone());
}

pub(super) fn load_reported(state: &mut State, e: &event::HostLoadReported, at: BatchPosition) {
    record_report_counter(state, e.host, e.counter);
    match e.busy {
        true => state.busy_hosts.insert(e.host, at.seq),
        false => drop(state.busy_hosts.remove(&e.host)),
    }
}

pub(super) fn rebooted(state: &mut State, e: &event::HostRebooted) {
    // The hardware may have changed, so nothing is booked until the host reports it again.
    state.topologies.remove(&e.host);
    state.host_devices.remove(&e.host);
    state.host_capabilities.remove(&e.host);
    state.host_shutdowns.remove(&e.host);
    state.stopped_services.remove(&e.host);
    state.busy_hosts.remove(&e.host);
    // The watchdog of the new boot starts with the default terms.
    state.failover_confirmations.remove(&e.host);
    clear_host_loss(state, e.host);
    state.hosts.update(&e.host, |host| {
        if host.previous_boots.len() >= Host::PREVIOUS_BOOTS_MAX {
            host.previous_boots.remove(0);
        }
        host.previous_boots.push(e.from);
        host.facts.boot = e.to;
        host.report_counter = 0;
        host.liveness = Liveness::Alive;
    });
}

pub(super) fn set_liveness(state: &mut State, host: HostId, liveness: Liveness, at: BatchPosition) {
    state.hosts.update(&host, |host| host.liveness = liveness);
    match liveness {
        Liveness::Unreachable => record_lost_hosts(state, at),
        // The host may be unresponsive because it is being powered off, so keep its power order.
        Liveness::Suspected => {}
        Liveness::New | Liveness::Alive => clear_host_loss(state, host),
    }
}

/// Clears the fencing state of a host that responds again.
fn clear_host_loss(state: &mut State, host: HostId) {
    state.lost_hosts.remove(&host);
    state.power_orders.remove(&host);
}

/// `On` holds while the agent and its options are unchanged, `Off` while the device controls the same machine. Secrets
/// count for neither, because a repeated `fence-device create` encrypts the same password differently.
pub(super) fn fence_devices_changed(state: &mut State, e: &event::FenceDevicesChanged, at: BatchPosition) {
    let old_devices = state.fence_devices.remove(&e.host).unwrap_or_default();
    let is_unchanged =
        |name: &String| e.devices.iter().any(|device| device.name == *name && old_devices.contains(device));
    update_failing_devices(state, e.host, |names| names.retain(is_unchanged));
    if e.devices.is_empty() {
        state.fence_device_checks.remove(&e.host);
        return;
    }
    state.fence_devices.insert(e.host, e.devices.clone());
    let is_check_still_valid = |name: &String, power: PowerAction| {
        let [old, new] = [&old_devices, &e.devices].map(|devices| devices.iter().find(|device| device.name == *name));
        old.zip(new).is_some_and(|(old, new)| match power {
            PowerAction::On => old.agent == new.agent && old.options == new.options,
            PowerAction::Off => fencing::Target::from_device(old) == fencing::Target::from_device(new),
        })
    };
    state.fence_device_checks.update(&e.host, |checks| {
        checks.reported.retain(|name, power| is_check_still_valid(name, *power));
        checks.changed_at = at.seq;
    });
}

pub(super) fn fence_device_checked(state: &mut State, e: &event::FenceDeviceChecked, at: BatchPosition) {
    let mut reported = state.fence_device_checks.remove(&e.host).map(|checks| checks.reported).unwrap_or_default();
    reported.insert(e.device.clone(), e.power);
    state.fence_device_checks.insert(e.host, FenceDeviceChecks { changed_at: at.seq, reported });
}

pub(super) fn fence_device_health_changed(state: &mut State, e: &event::FenceDeviceHealthChanged) {
    update_failing_devices(state, e.host, |names| {
        names.remove(&e.device);
        names.extend(e.is_failing.then(|| e.device.clone()));
    });
}

/// A host without failing devices has no entry.
fn update_failing_devices(state: &mut State, host: HostId, change: impl FnOnce(&mut BTreeSet<String>)) {
    let mut names = state.failing_fence_devices.remove(&host).unwrap_or_default();
    change(&mut names);
    if !names.is_empty() {
        state.failing_fence_devices.insert(host, names);
    }
}

pub(super) fn power_requested(state: &mut State, e: &event::HostPowerOrdered, at: BatchPosition) {
    let failure_count =
        |request: &PowerOperation| request.previous_failures + u32::from(request.outcome != Some(PowerOutcome::Done));
    let previous_request = state.power_orders.get(&e.host).filter(|request| request.action == e.action);
    let previous_failures = previous_request.map_or(0, failure_count);
    let request = PowerOperation {
        at: at.seq,
        action: e.action,
        proxy_host: e.by,
        is_requested: e.asked,
        previous_failures,
        outcome: None,
    };
    state.power_orders.insert(e.host, request);
}

/// Records a loss for each unreachable host that has none. For hosts that failed before level 5, it starts with that
/// level.
pub(super) fn record_lost_hosts(state: &mut State, at: BatchPosition) {
    if state.feature_level() < HOST_LOSS_LEVEL {
        return;
    }
    let is_newly_lost =
        |id: &HostId, host: &Host| host.liveness == Liveness::Unreachable && !state.lost_hosts.contains(id);
    let lost_hosts: Vec<HostId> =
        state.hosts.iter().filter(|(id, host)| is_newly_lost(id, host)).map(|(id, _)| *id).collect();
    for host in lost_hosts {
        state.lost_hosts.insert(host, HostLoss { at: at.seq, evidence: None });
    }
}

pub(super) fn fenced(state: &mut State, e: &event::HostFenced, at: BatchPosition) {
    let is_first_evidence = state.lost_hosts.get(&e.host).is_some_and(|loss| loss.evidence.is_none());
    state.lost_hosts.update(&e.host, |loss| loss.evidence = Some(e.evidence));
    if is_first_evidence && state.feature_level() >= FENCING_HISTORY_LEVEL {
        let mut fencing_times = state.fencing_times.get(&e.host).cloned().unwrap_or_default();
        fencing_times.push(at.at_ms);
        let excess_count = fencing_times.len().saturating_sub(fencing::REPEATED_FENCING_COUNT);
        fencing_times.drain(..excess_count);
        state.fencing_times.insert(e.host, fencing_times);
    }
}

pub(super) fn maintenance_requested(state: &mut State, e: &event::HostMaintenanceRequested) {
    // Each maintenance gives the guests the full time to shut down.
    let guests = state.permits_on(e.host).map(|(vm, ..)| vm);
    for vm in guests.filter(|vm| state.has_evacuation_timed_out(*vm)).collect::<Vec<_>>() {
        state.failed_shutdowns.remove(&vm);
    }
    state.hosts.update(&e.host, |host| host.administrative = AdministrativeState::Maintenance);
}

pub(super) fn activated(state: &mut State, e: &event::HostActivated) {
    state.power_saving_hosts.remove(&e.host);
    state.host_shutdowns.remove(&e.host);
    // Guests without a failback request stay on their new hosts.
    state.evacuees.retain(|_, evacuee| evacuee.from != e.host || evacuee.is_failback_requested);
    state.hosts.update(&e.host, |host| host.administrative = AdministrativeState::Active);
}

pub(super) fn removed(state: &mut State, e: &event::HostRemoved, at: BatchPosition) {
    state.hosts.remove(&e.host);
    state.remove_owned_by(EntryOwner::Host(&e.host));
    super::network::forget_host(state, e.host);
    affinity::remove_host(state, e.host);
    state.removed_hosts.insert(e.host, at.seq);
    // The suspend files are lost with the host, which ends the runs of their guests.
    for vm in state.run_once.iter().map(|(vm, _)| *vm).collect::<Vec<_>>() {
        super::vm::end_run_once(state, vm);
    }
}
