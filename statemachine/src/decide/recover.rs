//! Recovers a site on one host after the permanent loss of a majority of its voters (`quorate site recover`).

use super::site::FEATURE_LEVEL;
use super::{Context, Decided, migration, session, validate};
use crate::event::{
    DomainDefined, Event, FeatureLevelActivated, HostRemoved, ReleaseEvidence, SiteRecovered, SpmReleased,
    VmObservedExit,
};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{AbortReason, ExitReason, Fingerprint, Permit, SignedInBy};
use crate::storage::{Domain, DomainPhase};

const MAX_EVENTS_PER_GUEST: usize = 5;

/// The most events in one batch. At 79 bytes for the largest event, this stays below the batch limit of 1 MiB.
pub(super) const EVENTS_MAX: usize = 8_000;

/// Starts the new generation and removes the hosts of the previous one, with everything that they held, up to the size
/// of one batch. Repeating the command continues until none is left. A host is removed only after its last permit is
/// released.
pub(super) fn recover_site(context: &Context<'_>, generation: u32, ca: Fingerprint) -> Result<Decided, Rejection> {
    let Some(site) = &context.state.site else { return Err(Rejection::NotInitialised) };
    let mut events: Vec<Event> = Vec::new();
    let recovery_seq = match generation {
        same if same == site.generation && ca == site.ca => site.recovered_at,
        next if next == site.generation + 1 => {
            // Only one host remains, and it runs this build.
            if site.feature_level < FEATURE_LEVEL {
                events.push(FeatureLevelActivated { level: FEATURE_LEVEL }.into());
            }
            events.push(SiteRecovered { generation, host: context.request.origin, ca }.into());
            context.seq
        }
        _ => {
            let why = reasons::generation_stale(&site.generation, &generation);
            return Err(validate::invalid("generation", why));
        }
    };
    // This log may lack entries that the domains have seen. An operator decides which is correct
    // (docs/guides/recovery.md).
    if !events.is_empty() {
        let shared_domains = context
            .state
            .domains
            .iter()
            .filter(|(_, it)| it.phase == DomainPhase::Active && it.location.local_host().is_none());
        events.extend(shared_domains.map(|(id, it)| {
            DomainDefined { domain: *id, definition: Domain { phase: DomainPhase::Maintenance, ..it.clone() } }.into()
        }));
    }
    let hosts = context.state.hosts.iter().map(|(id, _)| *id);
    for lost_host in hosts.filter(|id| *id != context.request.origin && id.0 < recovery_seq.0) {
        for (vm, _, Permit { epoch, host, .. }) in context.state.permits_on(lost_host) {
            if events.len() + MAX_EVENTS_PER_GUEST > EVENTS_MAX {
                return Ok(Decided::many(events));
            }
            let (counter, reason, detail) = (0, ExitReason::HostGone, String::new());
            let exit = VmObservedExit { vm, epoch, host, counter, reason, detail };
            events.extend(context.release_permit(exit, ReleaseEvidence::Operator));
        }
        events.extend(super::storage::host_removal_events(context, lost_host)?);
        let spm_data_centers =
            context.state.data_centers.iter().filter(|(_, it)| it.spm.is_some_and(|spm| spm.host == lost_host));
        events.extend(
            spm_data_centers.map(|(data_center, _)| SpmReleased { data_center: *data_center, host: lost_host }.into()),
        );
        let is_emitted = |event: &Event| events.contains(event);
        let migration_aborts: Vec<Event> = migration::abort_incoming(context.state, lost_host, AbortReason::TargetLost)
            .filter(|event| !is_emitted(event))
            .collect();
        events.extend(migration_aborts);
        events.push(HostRemoved { host: lost_host }.into());
        events.extend(session::revoke_sessions_of(context, SignedInBy::Root(lost_host)));
    }
    Ok(Decided::many(events))
}
