//! Host commands: join, certificates, maintenance, removal, reports, and the liveness changes that the leader detects.

use super::{Context, Decided, migration, network, power_saving, session, validate};
use crate::command::{HostCandidate, HostChange, HostFacts, ReportId};
use crate::event::{
    CertificateIssued, Event, HostActivated, HostAddressChanged, HostFailureDomainChanged, HostGuestsCalledBack,
    HostJoined, HostLoadReported, HostMachineReported, HostMaintenanceRequested, HostProcessorReported, HostRebooted,
    HostRecovered, HostRemoved, HostRenamed, HostReported, HostServiceChanged, HostShutdownBegan,
    HostSpmPriorityChanged, HostSuspected, HostUnreachable, ReleaseEvidence, TokenUsed, VmObservedExit,
};
use crate::ids::{BootId, HostId};
use crate::mutant::{self, Mutant};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection, TokenFault};
use crate::state::{
    AbortReason, AdministrativeState, Capacity, CpuModel, Created, Evacuee, ExitReason, Fingerprint, Host, HostMachine,
    HostProcessor, Liveness, Permit, SignedInBy, TokenPurpose, TokenStatus,
};

const MAX_VERSION_BYTES: usize = 64;
const MAX_SERIAL_BYTES: usize = 64;
const SPM_PRIORITIES: std::ops::RangeInclusive<i8> = -1..=10;

/// The most hosts in a site. openraft replicates to the voters and four standby learners, and all other hosts pull the
/// log. Measured with 500.
pub const HOSTS_MAX: usize = 500;

pub(super) fn check_candidate(candidate: &HostCandidate) -> Result<(), Rejection> {
    check_identity(candidate)?;
    validate::capacity(&candidate.facts.capacity)
}

fn check_identity(candidate: &HostCandidate) -> Result<(), Rejection> {
    validate::name("host name", &candidate.name)?;
    validate::address(&candidate.address)?;
    validate::text("version", &candidate.facts.version, MAX_VERSION_BYTES)
}

/// With one witness at most, every majority of the voters includes a host that has the CA key.
fn check_witness(context: &Context<'_>, candidate: &HostCandidate) -> Result<(), Rejection> {
    check_identity(candidate)?;
    match context.state.hosts.values().find(|host| host.is_witness()) {
        Some(Host { name, .. }) => Err(validate::invalid("witness", reasons::witness_exists(&name))),
        None => Ok(()),
    }
}

pub(super) fn join(
    context: &Context<'_>,
    secret_hash: &[u8; 32],
    candidate: &HostCandidate,
) -> Result<Decided, Rejection> {
    let reject = |fault| Rejection::TokenRefused { fault };
    let Some((token, stored_token)) = context.state.token_by_hash(secret_hash) else {
        return Err(reject(TokenFault::Unknown));
    };
    if stored_token.purpose != TokenPurpose::Join {
        return Err(reject(TokenFault::WrongPurpose));
    }
    if let TokenStatus::UsedBy(host) = stored_token.status {
        return retry_join(context, host, candidate);
    }
    if let Some(fault) = stored_token.unusable_reason(context.clock_ms()) {
        return Err(reject(fault));
    }
    if context.state.effective_purpose(token).is_none() {
        let why = reasons::TOKEN_EXCEEDS_CREATOR.to_owned();
        return Err(Rejection::Forbidden { who: format!("token {token}"), why });
    }
    match candidate.facts.capacity == Capacity::WITNESS {
        true => check_witness(context, candidate)?,
        false => check_candidate(candidate)?,
    }
    if context.state.host_by_name(&candidate.name).is_some() {
        return Err(Rejection::NameTaken { noun: EntityKind::Host, name: candidate.name.clone() });
    }
    check_address_is_free(context, &candidate.address)?;
    if context.state.hosts.values().any(|host| host.public_key == candidate.public_key) {
        return Err(validate::invalid("key", reasons::HOST_KEY_DUPLICATE));
    }
    if context.state.hosts.len() >= HOSTS_MAX {
        let why = reasons::too_many_hosts(&HOSTS_MAX);
        return Err(Rejection::HostState { name: candidate.name.clone(), why });
    }
    let level = context.feature_level();
    if candidate.facts.feature_level < level {
        let why = reasons::joining_host_outdated(&level);
        return Err(validate::invalid("feature level", why));
    }
    let Some(cluster) = context.state.clusters.iter().next().map(|(id, _)| *id) else {
        return Err(Rejection::NotInitialised);
    };
    let removed = context.state.removed_hosts.iter().next().map(|(id, _)| *id);
    let host = match removed.filter(|_| mutant::is_on(Mutant::HostIdReused)) {
        Some(removed) => removed,
        None => HostId(context.seq.0),
    };
    let events =
        vec![HostJoined { host, cluster, candidate: candidate.clone() }.into(), TokenUsed { token, host }.into()];
    Ok(Decided::many(events).with_created(Created::Host(host)))
}

/// Handles a join that is retried because the response was lost: the same key pair gets the same host.
fn retry_join(context: &Context<'_>, host: HostId, candidate: &HostCandidate) -> Result<Decided, Rejection> {
    match context.state.hosts.get(&host) {
        Some(stored_host) if stored_host.public_key == candidate.public_key => {
            if stored_host.is_witness() != (candidate.facts.capacity == Capacity::WITNESS) {
                let flag = if stored_host.is_witness() { "with" } else { "without" };
                let why = reasons::join_options_changed(&flag);
                return Err(validate::invalid("witness", why));
            }
            Ok(Decided::nothing().with_created(Created::Host(host)))
        }
        _ => Err(Rejection::TokenRefused { fault: TokenFault::Used }),
    }
}

pub(super) fn certificate_issue(
    context: &Context<'_>,
    host: HostId,
    serial: &str,
    fingerprint: Fingerprint,
    not_after_ms: u64,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    validate::text("serial", serial, MAX_SERIAL_BYTES)?;
    Ok(Decided::one(CertificateIssued { host, serial: serial.to_owned(), fingerprint, not_after_ms }))
}

pub(super) fn enter_maintenance(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    match context.host(host)?.administrative {
        AdministrativeState::Active => {
            let mut events: Vec<Event> = vec![HostMaintenanceRequested { host }.into()];
            // The host accepts no more guests, so incoming migrations would stay paused forever.
            events.extend(migration::abort_incoming(context.state, host, AbortReason::Cancelled));
            Ok(Decided::many(events))
        }
        AdministrativeState::Maintenance => power_saving::on_maintenance(context, host),
    }
}

/// Also clears a shutdown that the host started but did not complete.
pub(super) fn activate(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    network::hosts::check_no_pending_change(context.state, Some(host))?;
    if context.state.power_saving_hosts.contains(&host) {
        return power_saving::on_activation(context, host);
    }
    let is_shutting_down = context.state.host_shutdowns.contains(&host);
    match context.host(host)?.administrative {
        AdministrativeState::Active if !is_shutting_down => Ok(Decided::nothing()),
        AdministrativeState::Maintenance | AdministrativeState::Active => Ok(Decided::one(HostActivated { host })),
    }
}

/// Activates the host and fails back its evacuated guests. Guests that were migrated again since, for any reason, stay
/// where they are.
pub(super) fn fail_back(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    let mut events = activate(context, host)?.events;
    let awaits_fail_back = |evacuee: &Evacuee| evacuee.from == host && !evacuee.is_failback_requested;
    if context.state.evacuees.values().any(awaits_fail_back) {
        events.insert(0, HostGuestsCalledBack { host }.into());
    }
    Ok(Decided::many(events))
}

/// The host reports that its operating system is shutting down. It stops the guests that it cannot migrate, and their
/// desired state stays running.
pub(super) fn shut_down(context: &Context<'_>, host: HostId, boot: BootId) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    if stored_host.facts.boot != boot {
        return Err(Rejection::StaleReport);
    }
    if context.state.host_shutdowns.get(&host) == Some(&boot) {
        return Ok(Decided::nothing());
    }
    let mut events: Vec<Event> = vec![HostShutdownBegan { host, boot }.into()];
    events.extend(migration::abort_incoming(context.state, host, AbortReason::Cancelled));
    Ok(Decided::many(events))
}

pub(super) fn report_service(
    context: &Context<'_>,
    host: HostId,
    boot: BootId,
    is_stopped: bool,
) -> Result<Decided, Rejection> {
    if context.host(host)?.facts.boot != boot {
        return Err(Rejection::StaleReport);
    }
    match context.state.stopped_services.contains(&host) == is_stopped {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(HostServiceChanged { host, is_stopped })),
    }
}

pub(super) fn rename(context: &Context<'_>, host: HostId, name: &str) -> Result<Decided, Rejection> {
    if context.host(host)?.name == name {
        return Ok(Decided::nothing());
    }
    validate::name("host name", name)?;
    // A host may change the case of its own name.
    if context.state.host_by_name(name).is_some_and(|(id, _)| id != host) {
        return Err(Rejection::NameTaken { noun: EntityKind::Host, name: name.to_owned() });
    }
    Ok(Decided::one(HostRenamed { host, name: name.to_owned() }))
}

pub(super) fn change_address(context: &Context<'_>, host: HostId, address: &str) -> Result<Decided, Rejection> {
    if context.host(host)?.address == address {
        return Ok(Decided::nothing());
    }
    validate::address(address)?;
    check_address_is_free(context, address)?;
    Ok(Decided::one(HostAddressChanged { host, address: address.to_owned() }))
}

fn check_address_is_free(context: &Context<'_>, address: &str) -> Result<(), Rejection> {
    match context.state.hosts.values().find(|host| host.address == address) {
        Some(other) => Err(validate::invalid("address", reasons::host_address_in_use(&address, &other.name))),
        None => Ok(()),
    }
}

pub(super) fn remove(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    let reject = |why: String| Err(Rejection::HostState { name: stored_host.name.clone(), why });
    if context.state.hosts.len() == 1 {
        return reject(reasons::HOST_IS_LAST.to_owned());
    }
    if context.state.hosts.iter().all(|(id, other)| *id == host || other.is_witness()) {
        return reject(reasons::ONLY_WITNESS_REMAINS.to_owned());
    }
    if stored_host.administrative != AdministrativeState::Maintenance {
        return reject(reasons::host_needs_maintenance(&stored_host.name));
    }
    if stored_host.usage.vms > 0 {
        return reject(reasons::host_has_permits(&stored_host.usage.vms));
    }
    if context.state.data_centers.values().any(|dc| dc.spm.is_some_and(|spm| spm.host == host)) {
        return reject(reasons::HOST_STILL_SPM.to_owned());
    }
    // The record of the eviction is what keeps the domain's reservation on.
    let is_evicted =
        context.state.domains.iter().any(|(id, _)| crate::fencing::eviction::is_evicted(context.state, host, *id));
    if is_evicted && !context.state.is_confirmed_powered_off(host) {
        return reject(reasons::evicted_host_may_run(&stored_host.name));
    }
    let removal_events =
        super::storage::host_removal_events(context, host)?.into_iter().chain([HostRemoved { host }.into()]);
    Ok(Decided::many(removal_events.chain(session::revoke_sessions_of(context, SignedInBy::Root(host))).collect()))
}

pub(super) fn change(context: &Context<'_>, host: HostId, change: &HostChange) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    let mut events: Vec<Event> = Vec::new();
    if let Some(priority) = change.spm_priority
        && priority != stored_host.spm_priority
    {
        if !SPM_PRIORITIES.contains(&priority) {
            return Err(validate::invalid("SPM priority", reasons::SPM_PRIORITY_OUT_OF_RANGE));
        }
        events.push(HostSpmPriorityChanged { host, priority }.into());
    }
    if let Some(domain) = &change.failure_domain
        && *domain != stored_host.failure_domain
    {
        if !domain.is_empty() {
            validate::name("failure domain", domain)?;
        }
        events.push(HostFailureDomainChanged { host, domain: domain.clone() }.into());
    }
    Ok(Decided::many(events))
}

pub(super) fn report_load(context: &Context<'_>, report: &ReportId, busy: bool) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    match context.state.busy_hosts.contains(&report.host) == busy {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(HostLoadReported { host: report.host, counter: report.counter, busy })),
    }
}

pub(super) fn report_cpu(
    context: &Context<'_>,
    report: &ReportId,
    processor: &HostProcessor,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    let HostProcessor { vendor, model_name, models, fingerprint, .. } = processor;
    for (field, text) in [("vendor", vendor), ("model name", model_name), ("fingerprint", fingerprint)] {
        validate::text(field, text, HostProcessor::MAX_TEXT_BYTES)?;
    }
    if !models.iter().all(|model| model.is_host_dependent()) || models.len() > CpuModel::ALL.len() {
        return Err(validate::invalid("models", reasons::CPU_MODEL_REPORT_INVALID));
    }
    if context.state.processors.get(&report.host) == Some(processor) {
        return Ok(Decided::nothing());
    }
    let (host, counter, processor) = (report.host, report.counter, processor.clone());
    Ok(Decided::one(HostProcessorReported { host, counter, processor }))
}

pub(super) fn report_machine(
    context: &Context<'_>,
    report: &ReportId,
    inventory: &HostMachine,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    let HostMachine { manufacturer, product, product_version, serial, os, kernel, nics, .. } = inventory;
    let names = nics.iter().flat_map(|nic| [Some(&nic.name), nic.master.as_ref()]).flatten();
    for text in [manufacturer, product, product_version, serial, os, kernel].into_iter().chain(names) {
        validate::text("machine", text, HostMachine::MAX_TEXT_BYTES)?;
    }
    if nics.len() > HostMachine::MAX_NICS || nics.iter().any(|nic| nic.addresses.len() > HostMachine::MAX_ADDRESSES) {
        return Err(validate::invalid("machine", reasons::NIC_REPORT_TOO_LARGE));
    }
    if context.state.host_inventories.get(&report.host) == Some(inventory) {
        return Ok(Decided::nothing());
    }
    let (host, counter, inventory) = (report.host, report.counter, inventory.clone());
    Ok(Decided::one(HostMachineReported { host, counter, machine: inventory }))
}

pub(super) fn report(context: &Context<'_>, report: &ReportId, facts: &HostFacts) -> Result<Decided, Rejection> {
    let host = context.host(report.host)?;
    // `quorate site recover` makes a witness the only host, and an ordinary one.
    match (host.is_witness(), facts.capacity == Capacity::WITNESS) {
        (true, true) => {}
        (true, false) if context.state.hosts.len() > 1 => {
            return Err(validate::invalid("capacity", reasons::WITNESS_CANNOT_BECOME_HOST));
        }
        _ => validate::capacity(&facts.capacity)?,
    }
    validate::text("version", &facts.version, MAX_VERSION_BYTES)?;
    if facts.boot != report.boot {
        return Err(validate::invalid("boot id", reasons::BOOT_ID_MISMATCH));
    }
    let reported = HostReported { host: report.host, counter: report.counter, facts: facts.clone() };
    if report.boot == host.facts.boot {
        context.reporting_host(report)?;
        let has_changed = host.facts != *facts || host.liveness == Liveness::New;
        return Ok(if has_changed { Decided::one(reported) } else { Decided::nothing() });
    }
    // A delayed report from an earlier boot must not end the current one.
    if host.previous_boots.contains(&report.boot) {
        return Err(Rejection::StaleReport);
    }
    let mut events: Vec<Event> = Vec::new();
    events.push(HostRebooted { host: report.host, from: host.facts.boot, to: report.boot }.into());
    events.push(reported.into());
    events.extend(migration::abort_incoming(context.state, report.host, AbortReason::TargetLost));
    for (vm, _, Permit { epoch, host, .. }) in context.state.permits_on(report.host) {
        let (counter, reason, detail) = (report.counter, ExitReason::HostRebooted, String::new());
        let exit = VmObservedExit { vm, epoch, host, counter, reason, detail };
        events.extend(context.release_permit(exit, ReleaseEvidence::BootId));
    }
    Ok(Decided::many(events))
}

pub(super) fn mark_suspected(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    if let Some(decided) = power_saving::on_missed_heartbeats(context, host) {
        return Ok(decided);
    }
    match context.host(host)?.liveness {
        Liveness::Alive => Ok(Decided::one(HostSuspected { host })),
        Liveness::New | Liveness::Suspected | Liveness::Unreachable => Ok(Decided::nothing()),
    }
}

pub(super) fn mark_unreachable(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    if let Some(decided) = power_saving::on_missed_heartbeats(context, host) {
        return Ok(decided);
    }
    match context.host(host)?.liveness {
        Liveness::Alive | Liveness::Suspected => {
            let mut events: Vec<Event> = vec![HostUnreachable { host }.into()];
            events.extend(migration::abort_incoming(context.state, host, AbortReason::TargetLost));
            Ok(Decided::many(events))
        }
        Liveness::New | Liveness::Unreachable => Ok(Decided::nothing()),
    }
}

pub(super) fn mark_recovered(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    match context.host(host)?.liveness {
        Liveness::Suspected | Liveness::Unreachable => Ok(Decided::one(HostRecovered { host })),
        Liveness::New | Liveness::Alive => Ok(Decided::nothing()),
    }
}
