//! Fencing of unreachable hosts: the evidence that their guests have stopped, and the resulting events
//! (docs/design/permits.md, *Fencing*).

use super::recover::EVENTS_MAX;
use super::{Context, Decided};
use crate::event::{
    Event, FailoverProfileChanged, FencingSwitched, HostFailoverConfirmed, HostFenced, HostWatchdogChanged,
    ReleaseEvidence, SpmReleased, VmObservedExit,
};
use crate::fencing;
use crate::ids::{BootId, HostId, Seq};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{ExitReason, FailoverConfirmation, FailoverProfile, Liveness, Permit};

/// The most events that the exit of one guest produces.
pub(super) const EVENTS_PER_GUEST: usize = 5;

/// Submitted by the leader, which has the evidence. Recorded evidence stays valid, so repeating the command releases
/// the guests that did not fit into the previous batch.
pub(super) fn fence(
    context: &Context<'_>,
    host: HostId,
    lost_at: Seq,
    evidence: ReleaseEvidence,
) -> Result<Decided, Rejection> {
    let name = context.host(host)?.name.clone();
    let loss = context.state.lost_hosts.get(&host).filter(|loss| loss.at == lost_at).ok_or(Rejection::StaleReport)?;
    if loss.evidence != Some(evidence) {
        let blocker = match evidence {
            ReleaseEvidence::Lease => fencing::lease_fencing_blocker(context.state, host),
            ReleaseEvidence::Power if !fencing::is_powered_off_since_loss(context.state, host) => {
                Some(reasons::HOST_NOT_POWERED_OFF.to_owned())
            }
            ReleaseEvidence::Power => fencing::disarmed_reason(context.state),
            _ => Some(reasons::FENCING_EVIDENCE_UNSUPPORTED.to_owned()),
        };
        if let Some(why) = blocker {
            return Err(Rejection::HostState { name, why });
        }
    }
    Ok(Decided::many(release_host_permits(context, host, evidence)))
}

pub(super) fn confirm_off(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    let why = match stored_host.liveness {
        Liveness::Unreachable => {
            return Ok(Decided::many(release_host_permits(context, host, ReleaseEvidence::Operator)));
        }
        Liveness::Suspected => reasons::HOST_ONLY_SUSPECTED.to_owned(),
        Liveness::New => reasons::HOST_NEVER_REPORTED.to_owned(),
        Liveness::Alive => reasons::host_still_responding(&stored_host.name),
    };
    Err(Rejection::HostState { name: stored_host.name.clone(), why })
}

pub(super) fn set_armed(context: &Context<'_>, armed: bool) -> Result<Decided, Rejection> {
    match context.state.disarmed.is_empty() == armed {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(FencingSwitched { armed })),
    }
}

/// A report names its `site fencing disarm`, so that one that was delayed cannot end a later suspension.
pub(super) fn report_watchdog(
    context: &Context<'_>,
    host: HostId,
    disarmed_at: Seq,
    is_suspended: bool,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    if is_suspended != (fencing::watchdog_suspension(context.state) == Some(disarmed_at)) {
        return Err(Rejection::StaleReport);
    }
    match (is_suspended, context.state.suspended_watchdogs.get(&host).copied()) {
        (true, Some(recorded)) if recorded == disarmed_at => Ok(Decided::nothing()),
        (false, None) => Ok(Decided::nothing()),
        (false, Some(recorded)) if recorded != disarmed_at => Err(Rejection::StaleReport),
        _ => Ok(Decided::one(HostWatchdogChanged { host, is_suspended })),
    }
}

pub(super) fn set_profile(context: &Context<'_>, profile: FailoverProfile) -> Result<Decided, Rejection> {
    match fencing::profile::site_profile(context.state) == profile {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(FailoverProfileChanged { profile })),
    }
}

/// A report names its boot and its setting, because the host may have had a longer lease or a slower watchdog since a
/// delayed one was sent (docs/design/hazards.md, *changed terms*).
pub(super) fn confirm_timers(
    context: &Context<'_>,
    host: HostId,
    boot: BootId,
    setting_seq: Seq,
    watchdog_timeout_ms: Option<u32>,
) -> Result<Decided, Rejection> {
    let is_current = fencing::profile::setting(context.state).is_some_and(|current| current.since == setting_seq);
    if context.host(host)?.facts.boot != boot || !is_current {
        return Err(Rejection::StaleReport);
    }
    match context.state.failover_confirmations.get(&host) == Some(&FailoverConfirmation { watchdog_timeout_ms }) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(HostFailoverConfirmed { host, watchdog_timeout_ms })),
    }
}

fn release_host_permits(context: &Context<'_>, host: HostId, evidence: ReleaseEvidence) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    if context.state.lost_hosts.get(&host).is_none_or(|loss| loss.evidence != Some(evidence)) {
        events.push(HostFenced { host, evidence }.into());
    }
    let spm_data_centers =
        context.state.data_centers.iter().filter(|(_, it)| it.spm.is_some_and(|spm| spm.host == host));
    events.extend(spm_data_centers.map(|(data_center, _)| SpmReleased { data_center: *data_center, host }.into()));
    events.extend(super::storage::fence_attempts(context.state, host));
    for (vm, _, Permit { epoch, release, .. }) in context.state.permits_on(host) {
        if events.len() + EVENTS_PER_GUEST > EVENTS_MAX {
            break;
        }
        if evidence.can_release(release) {
            let (counter, reason, detail) = (0, ExitReason::HostFenced, String::new());
            let exit = VmObservedExit { vm, epoch, host, counter, reason, detail };
            events.extend(context.release_permit(exit, evidence));
        }
    }
    events
}
