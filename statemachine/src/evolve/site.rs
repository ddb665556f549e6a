//! Applies events of the site, its data centers and clusters, and its tokens.

use super::BatchPosition;
use crate::event::{self, SignedIn, TokenCreated};
use crate::ids::{HostId, Seq, TokenId};
use crate::state::{
    Cluster, ClusterOptions, DataCenter, EntryOwner, FailoverConfirmation, FailoverProfile, FailoverSetting,
    HostUpgrade, Liveness, Session, Site, State, Token, TokenStatus, UpgradeStep,
};

const TOKEN_PRUNING_LEVEL: u32 = 4;
const MAX_PRUNED_PER_EVENT: usize = 2;

pub(super) fn initialised(state: &mut State, e: &event::SiteInitialised) {
    state.site = Some(Site {
        id: e.site,
        name: e.name.clone(),
        ca: e.ca,
        feature_level: e.feature_level,
        trimmed_upto: Seq::ZERO,
        voters: Site::DEFAULT_VOTERS,
        generation: 0,
        recovered_at: Seq::ZERO,
    });
}

pub(super) fn update(state: &mut State, change: impl FnOnce(&mut Site)) {
    if let Some(site) = state.site.as_mut() {
        change(site);
    }
}

pub(super) fn recovered(state: &mut State, e: &event::SiteRecovered, at: BatchPosition) {
    update(state, |site| {
        site.generation = e.generation;
        site.ca = e.ca;
        site.recovered_at = at.seq;
    });
    // The recovered log may lack a change of the failover profile that the remaining host has followed.
    state.failover_confirmations.retain(|_, _| false);
    for vm in state.replicas.iter().map(|(vm, _)| *vm).collect::<Vec<_>>() {
        state.replicas.update(&vm, |replica| replica.was_log_recovered = true);
    }
    if state.feature_level() >= crate::state::history::FEATURE_LEVEL {
        state.timelines.insert(at.seq, state.timeline_id());
    }
}

pub(super) fn leader_changed(state: &mut State, e: &event::LeaderChanged) {
    if let Some(site) = state.site.as_ref().map(|site| site.id) {
        state.leaders.insert(site, e.host);
    }
}

pub(super) fn fencing_switched(state: &mut State, e: &event::FencingSwitched, at: BatchPosition) {
    let Some(site) = state.site.as_ref().map(|site| site.id) else { return };
    match e.armed {
        true => drop(state.disarmed.remove(&site)),
        false => state.disarmed.insert(site, at.seq),
    }
}

pub(super) fn watchdog_changed(state: &mut State, e: &event::HostWatchdogChanged) {
    let disarmed_at = state.disarmed.values().next().copied().unwrap_or(Seq::ZERO);
    match e.is_suspended {
        true => state.suspended_watchdogs.insert(e.host, disarmed_at),
        false => drop(state.suspended_watchdogs.remove(&e.host)),
    }
}

/// One event does both, so that every leader that issues a longer lease also waits for it.
pub(super) fn failover_profile_changed(state: &mut State, e: &event::FailoverProfileChanged, at: BatchPosition) {
    let Some(site) = state.site.as_ref().map(|site| site.id) else { return };
    state.failover_confirmations.retain(|_, _| false);
    match e.profile {
        FailoverProfile::Default => drop(state.failover_settings.remove(&site)),
        profile => state.failover_settings.insert(site, FailoverSetting { profile, since: at.seq }),
    }
}

pub(super) fn failover_confirmed(state: &mut State, e: &event::HostFailoverConfirmed) {
    if state.hosts.contains(&e.host) {
        let confirmation = FailoverConfirmation { watchdog_timeout_ms: e.watchdog_timeout_ms };
        state.failover_confirmations.insert(e.host, confirmation);
    }
}

/// An order without hosts cancels the upgrade. A host that is upgrading continues, unless it is unreachable.
pub(super) fn upgrade_requested(state: &mut State, e: &event::SiteUpgradeOrdered) {
    let State { upgrades, hosts, .. } = state;
    let is_unreachable = |id: &HostId| hosts.get(id).is_none_or(|host| host.liveness == Liveness::Unreachable);
    upgrades.retain(|id, upgrade| match upgrade.step {
        _ if !e.hosts.is_empty() => false,
        UpgradeStep::Queued => false,
        UpgradeStep::InProgress { .. } => !is_unreachable(id),
        UpgradeStep::Done | UpgradeStep::Failed(_) => true,
    });
    for host in &e.hosts {
        upgrades.insert(*host, HostUpgrade { reboot: e.reboot, step: UpgradeStep::Queued });
    }
}

pub(super) fn data_center_created(state: &mut State, e: &event::DataCenterCreated) {
    state.data_centers.insert(e.data_center, DataCenter { name: e.name.clone(), spm: None });
}

pub(super) fn cluster_created(state: &mut State, e: &event::ClusterCreated) {
    let cluster = Cluster { name: e.name.clone(), data_center: e.data_center, scheduling: e.scheduling.clone() };
    state.clusters.insert(e.cluster, cluster);
}

pub(super) fn cluster_scheduling_changed(state: &mut State, e: &event::ClusterSchedulingChanged) {
    state.clusters.update(&e.cluster, |cluster| cluster.scheduling = e.scheduling.clone());
    match e.options == ClusterOptions::default() {
        true => drop(state.cluster_options.remove(&e.cluster)),
        false => state.cluster_options.insert(e.cluster, e.options),
    }
}

pub(super) fn token_created(state: &mut State, e: &event::TokenCreated, at: BatchPosition) {
    let token = Token {
        purpose: e.purpose,
        secret_hash: e.secret_hash,
        created_ms: at.at_ms,
        expires_ms: e.expires_ms,
        note: e.note.clone(),
        status: TokenStatus::Valid,
    };
    state.tokens.insert(e.token, token);
    prune_expired_tokens(state, at.at_ms);
}

/// Also deletes ended sessions, which the log still records. Expiry is judged at the time of this sign-in, by the clock
/// that decided it.
pub(super) fn signed_in(state: &mut State, e: &event::SignedIn, at: BatchPosition) {
    let now_ms = e.expires_ms.saturating_sub(Session::LIFETIME_MS);
    let State { sessions, tokens, .. } = state;
    let is_expired = |id: &TokenId| tokens.get(id).is_none_or(|token| token.unusable_reason(now_ms).is_some());
    let expired_sessions: Vec<TokenId> = sessions.iter().map(|(id, _)| *id).filter(is_expired).collect();
    for token in expired_sessions {
        remove_token(state, token);
    }
    let SignedIn { token, by, purpose, secret_hash, expires_ms, note } = e.clone();
    token_created(state, &TokenCreated { token, purpose, secret_hash, expires_ms, note }, at);
    state.sessions.insert(token, Session { by });
}

/// Evicts unusable tokens, oldest first, and at most two for each new token.
fn prune_expired_tokens(state: &mut State, now_ms: u64) {
    if state.feature_level() < TOKEN_PRUNING_LEVEL || state.tokens.len() <= Token::MAX_RETAINED {
        return;
    }
    let expired_tokens =
        state.tokens.iter().filter(|(_, token)| token.unusable_reason(now_ms).is_some()).map(|(id, _)| *id);
    for token in expired_tokens.take(MAX_PRUNED_PER_EVENT).collect::<Vec<_>>() {
        remove_token(state, token);
    }
}

fn remove_token(state: &mut State, token: TokenId) {
    state.tokens.remove(&token);
    state.remove_owned_by(EntryOwner::Token(&token));
}
