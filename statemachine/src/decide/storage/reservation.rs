//! Persistent reservations on block domains: the setting, the hosts' registrations, and evictions.

use std::collections::BTreeSet;

use super::RuleResult;
use super::draft::{Draft, state_error};
use crate::command::{HostWriters, ReservationReport};
use crate::decide::recover::EVENTS_MAX;
use crate::decide::{fencing::EVENTS_PER_GUEST, validate};
use crate::event::{
    AttemptFenced, DomainReservationsChanged, HostEvicted, HostRegistrationGranted, HostRegistrationReported,
    ReleaseEvidence, SpmReleased, VmObservedExit,
};
use crate::fencing::{self, eviction};
use crate::ids::{DomainId, Epoch, HostId, Seq, VmId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{ExitReason, ReleaseClass, State};
use crate::storage::is_ceph_client_address;
use crate::storage::reservation::{Registration, RegistrationStatus};

/// Leaves half of the batch to the other events of an eviction.
const MAX_RELEASES_PER_BATCH: usize = EVENTS_MAX / EVENTS_PER_GUEST / 2;

pub(super) fn set(draft: &mut Draft<'_>, domain: DomainId, is_enabled: bool) -> RuleResult {
    let (stored_domain, state) = (draft.domain(domain)?, draft.base.state);
    if state.domain_reservations.contains(&domain) == is_enabled {
        return Ok(());
    }
    let why = match is_enabled {
        true if !stored_domain.location.supports_storage_fencing() => Some(reasons::RESERVATIONS_NEED_LUNS.to_owned()),
        true if !stored_domain.is_attached() => Some(reasons::RESERVATIONS_NEED_ATTACHED_DOMAIN.to_owned()),
        // That host may still clear the LUNs, which would also undo a later eviction.
        true => running_host(state, domain, |it| matches!(it, Registration::Granted(_)))
            .map(|host| reasons::reservations_being_cleared(&host)),
        false => running_host(state, domain, |it| *it == Registration::Evicted)
            .map(|host| reasons::reservations_hold_host(&host)),
    };
    if let Some(why) = why {
        return Err(state_error(EntityKind::Domain, &stored_domain.name, why));
    }
    draft.emit(DomainReservationsChanged { domain, name: stored_domain.name, is_enabled });
    Ok(())
}

/// The name of a host with such a registration, unless it is known to be off.
fn running_host(state: &State, domain: DomainId, matches: impl Fn(&Registration) -> bool) -> Option<&str> {
    let (host, _) = state
        .registrations_on(domain)
        .find(|(host, entry)| matches(entry) && !state.is_confirmed_powered_off(*host))?;
    Some(&state.hosts.get(&host)?.name)
}

pub(super) fn handle_report(
    draft: &mut Draft<'_>,
    host: HostId,
    domain: DomainId,
    report: &ReservationReport,
) -> RuleResult {
    draft.context().host(host)?;
    match report {
        ReservationReport::RequestGrant { since, writers } => grant_registration(draft, host, domain, *since, writers),
        ReservationReport::Status { grant, status } => record_status(draft, host, domain, *grant, status),
        ReservationReport::Preempted { host: victim, lost_at, since, luns } => {
            let is_current = draft.state.lost_hosts.get(victim).is_some_and(|loss| loss.at == *lost_at)
                && draft.state.domain_reservations.get(&domain) == Some(since)
                && draft.domain(domain)?.layout.luns.len() == *luns as usize;
            match is_current && eviction::eviction_blocker(&draft.state, *victim, domain).is_none() {
                true => evict(draft, host, *victim, domain),
                false => Err(Rejection::StaleReport),
            }
        }
    }
}

/// Each request gets a new grant, so that a host never acts on one that it has read from an outdated log.
fn grant_registration(
    draft: &mut Draft<'_>,
    host: HostId,
    domain: DomainId,
    since: Option<Seq>,
    writers: &HostWriters,
) -> RuleResult {
    let (name, state) = (draft.domain(domain)?.name, draft.base.state);
    let (vms, epochs): (BTreeSet<VmId>, BTreeSet<Epoch>) =
        state.permits_on(host).map(|(vm, _, permit)| (vm, permit.epoch)).unzip();
    let is_expected =
        |vm: &VmId| vms.contains(vm) || state.active_migration(*vm).is_some_and(|migration| migration.to == host);
    // A guest that was restarted elsewhere would write again.
    let has_stale_writer = !writers.epochs.iter().all(|epoch| epochs.contains(epoch))
        || !writers.incoming.iter().all(is_expected)
        || writers.has_pending_write && eviction::is_evicted(state, host, domain);
    let is_lost_or_off = state.lost_hosts.contains(&host) || state.is_power_off_requested(host);
    if is_lost_or_off || has_stale_writer || state.domain_reservations.get(&domain).copied() != since {
        return Err(Rejection::StaleReport);
    }
    draft.emit(HostRegistrationGranted { domain, name, host });
    Ok(())
}

fn record_status(
    draft: &mut Draft<'_>,
    host: HostId,
    domain: DomainId,
    grant: Option<Seq>,
    status: &Option<RegistrationStatus>,
) -> RuleResult {
    let is_on_ceph = draft.state.is_on_ceph(domain);
    match status {
        Some(RegistrationStatus::Failed { why }) => validate::text("error message", why, validate::DETAIL_MAX)?,
        // Without a grant, the address could change between its blocklist entry and the report of that.
        Some(RegistrationStatus::CephClient { address })
            if !is_on_ceph || grant.is_none() || !is_ceph_client_address(address) =>
        {
            return Err(Rejection::StaleReport);
        }
        Some(RegistrationStatus::Registered { .. }) if is_on_ceph => return Err(Rejection::StaleReport),
        _ => {}
    }
    let name = draft.domain(domain)?.name;
    let status = status.clone().filter(|_| draft.state.domain_reservations.contains(&domain));
    match (draft.base.state.registrations.get(&(domain, host)), grant) {
        (Some(Registration::Granted(open_grant)), Some(grant)) if *open_grant == grant => {}
        (Some(Registration::Granted(_) | Registration::Evicted), _) | (_, Some(_)) => {
            return Err(Rejection::StaleReport);
        }
        (stored_registration, None) if stored_registration.cloned() == status.clone().map(Registration::Reported) => {
            return Ok(());
        }
        (_, None) => {}
    }
    draft.emit(HostRegistrationReported { domain, name, host, status });
    Ok(())
}

/// Repeating the report releases the guests that did not fit into the previous batch.
fn evict(draft: &mut Draft<'_>, evicting_host: HostId, host: HostId, domain: DomainId) -> RuleResult {
    if fencing::disarmed_reason(&draft.state).is_some() {
        return Err(Rejection::StaleReport);
    }
    if !eviction::is_evicted(&draft.state, host, domain) {
        draft.emit(HostEvicted { domain, name: draft.domain(domain)?.name, host, by: evicting_host });
    }
    let state = draft.state.clone();
    let is_evicted = |domain: DomainId| eviction::is_evicted(&state, host, domain);
    let is_evicted_from_all = eviction::shared_domains(&state, host).all(is_evicted);
    for (data_center, _) in
        state.data_centers.iter().filter(|(_, it)| is_evicted_from_all && it.spm.is_some_and(|it| it.host == host))
    {
        draft.emit(SpmReleased { data_center: *data_center, host });
    }
    for (attempt_id, attempt) in state.attempts.iter().filter(|(_, attempt)| attempt.host == host && !attempt.fenced) {
        if is_evicted_from_all
            || state.jobs.get(&attempt.job).is_some_and(|job| job.domains.iter().copied().all(is_evicted))
        {
            draft.emit(AttemptFenced { job: attempt.job, token: *attempt_id, host });
        }
    }
    let guests = state.permits_on(host).filter(|(_, vm, permit)| {
        permit.release == ReleaseClass::Storage
            && eviction::written_domains(&state, vm).is_some_and(|domains| domains.into_iter().all(is_evicted))
    });
    for (vm, _, permit) in guests.take(MAX_RELEASES_PER_BATCH) {
        let (epoch, reason, detail) = (permit.epoch, ExitReason::HostFenced, String::new());
        let exit = VmObservedExit { vm, epoch, host, counter: 0, reason, detail };
        let events = draft.context().release_permit(exit, ReleaseEvidence::Storage);
        events.into_iter().for_each(|event| draft.emit(event));
    }
    Ok(())
}
