//! The rolling upgrade of a site.

use std::collections::BTreeSet;

use super::{Context, Decided, network, validate};
use crate::event::{HostUpgradeBegan, HostUpgradeEnded, SiteUpgradeOrdered};
use crate::ids::{HostId, Seq};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::UpgradeStep;
use crate::{upgrade, view};

/// Starts an upgrade of `hosts`, or of all hosts that are up if `hosts` is empty.
pub(super) fn start_site_upgrade(
    context: &Context<'_>,
    hosts: &BTreeSet<HostId>,
    reboot: bool,
) -> Result<Decided, Rejection> {
    let state = context.state;
    let reject = |host_name: &str, why: String| Err(Rejection::HostState { name: host_name.to_owned(), why });
    let host_name = |id: &HostId| state.hosts.get(id).map(|host| host.name.clone()).unwrap_or_default();
    let upgrading = state.upgrades.iter().find(|(_, upgrade)| matches!(upgrade.step, UpgradeStep::InProgress { .. }));
    if let Some((id, _)) = upgrading {
        return reject(&host_name(id), reasons::HOST_UPGRADING.to_owned());
    }
    if upgrade::is_in_progress(state) {
        let queued = state.upgrades.iter().find(|(_, upgrade)| upgrade.step == UpgradeStep::Queued);
        let why = reasons::HOST_UPGRADE_QUEUED;
        return reject(&queued.map(|(id, _)| host_name(id)).unwrap_or_default(), why.to_owned());
    }
    network::hosts::check_no_pending_change(state, None)?;
    // A queued host that is off to save power is powered on.
    let is_up = |id: &HostId| view::is_up(state, *id) || state.is_saving_power(*id);
    for id in hosts {
        let host = context.host(*id)?;
        if !is_up(id) {
            return reject(&host.name, reasons::UPGRADE_HOST_NOT_RESPONDING.to_owned());
        }
    }
    let hosts_up = state.hosts.iter().map(|(id, _)| *id).filter(is_up);
    let hosts = if hosts.is_empty() { hosts_up.collect() } else { hosts.clone() };
    match upgrade::quorum_risk(state) {
        Some(why) => Err(validate::invalid("site upgrade", why)),
        None => Ok(Decided::one(SiteUpgradeOrdered { hosts, reboot })),
    }
}

/// Cancels the upgrade for queued hosts. A host that is already upgrading continues.
pub(super) fn stop(context: &Context<'_>) -> Result<Decided, Rejection> {
    match upgrade::is_in_progress(context.state) {
        true => Ok(Decided::one(SiteUpgradeOrdered { hosts: BTreeSet::new(), reboot: false })),
        false => Ok(Decided::nothing()),
    }
}

/// Submitted by a leader task to start the upgrade of the next host.
pub(super) fn begin_host_upgrade(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    match upgrade::next_host(context.state, context.request.origin) == Some(host) {
        true => Ok(Decided::one(HostUpgradeBegan { host, boot: stored_host.facts.boot })),
        false => {
            Err(Rejection::HostState { name: stored_host.name.clone(), why: reasons::UPGRADE_HOST_NOT_NEXT.to_owned() })
        }
    }
}

/// Records the result that the upgraded host reports.
pub(super) fn report_ended(
    context: &Context<'_>,
    host: HostId,
    request_seq: Seq,
    failure: Option<&str>,
) -> Result<Decided, Rejection> {
    let step = context.state.upgrades.get(&host).map(|upgrade| &upgrade.step);
    match step {
        Some(UpgradeStep::InProgress { started_seq: current_seq, .. }) if *current_seq == request_seq => {}
        _ => return Err(Rejection::StaleReport),
    }
    failure.map_or(Ok(()), |why| validate::text("failure", why, validate::DETAIL_MAX))?;
    Ok(Decided::one(HostUpgradeEnded { host, order: request_seq, failure: failure.map(str::to_owned) }))
}
