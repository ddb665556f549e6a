//! Keeps this host registered on a block or Ceph domain that uses reservations, and evicts unreachable hosts from it
//! (docs/design/permits.md, *Eviction from storage*).

mod ceph;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hostd_api::rows::Message;
use statemachine::command::{HostWriters, ReservationReport, StorageReport};
use statemachine::fencing::eviction;
use statemachine::storage::DomainId;
use statemachine::storage::reservation::{Registration, RegistrationStatus};
use statemachine::{HostId, Seq, State};
use storage::ceph::CephDomain;
use storage::medium::Access;
use storage::reservation::{AbortStatus, DomainLuns};
use storage::store::Store;
use storage::{Error, Result};

use super::{Storage, locked, monitor};
use crate::text;

const MAX_GRANT_DELAY_DOUBLINGS: u32 = 10;

const TICK: Duration = Duration::from_millis(100);
/// Between two listings of the paths.
const PATH_INTERVAL: Duration = Duration::from_secs(1);
/// Between two checks on the array while nothing else changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long each evictor waits for the one before it, which may still be aborting the victim's commands.
const EVICTOR_DELAY: Duration = Duration::from_secs(5);
/// The time that the aborts of a preempt get if its result is unknown. Linux gives a disk as long for a command.
const ABORT_WAIT: Duration = Duration::from_secs(30);

/// The metadata owner also watches a domain without reservations, to clear one that is left. On Ceph every host
/// does, to replace a blocklisted client.
pub(super) fn should_watch(state: &State, id: DomainId, host: HostId) -> bool {
    let is_connected = state
        .domains
        .get(&id)
        .is_some_and(|it| it.location.supports_storage_fencing() && monitor::should_monitor(state, it, host));
    is_connected
        && (state.domain_reservations.contains(&id) || state.metadata_owner(id) == Some(host) || state.is_on_ceph(id))
        || matches!(state.registrations.get(&(id, host)), Some(Registration::Granted(_)))
}

/// A change of any of these makes a check due.
#[derive(PartialEq)]
struct CheckInputs {
    enabled_at: Option<Seq>,
    registration: Option<Registration>,
    may_reserve: bool,
    is_reserved: bool,
    paths: Vec<String>,
}

/// Each grant costs two commits, so an array that keeps rejecting a command gets ever fewer attempts.
#[derive(Default)]
struct GrantBackoff {
    grants: u32,
    not_before: Option<Instant>,
}

impl GrantBackoff {
    fn record_grant(&mut self) {
        self.not_before = Some(Instant::now() + RETRY_DELAY * (1 << self.grants.min(MAX_GRANT_DELAY_DOUBLINGS)));
        self.grants += 1;
    }
}

#[derive(Clone, Copy)]
struct PendingEviction {
    next_attempt: Instant,
    /// When the victim's commands have ended, once its key is gone.
    aborted_at: Option<Instant>,
}

impl PendingEviction {
    fn may_report(&mut self, aborts: AbortStatus, now: Instant) -> bool {
        let wait = if aborts == AbortStatus::Complete { Duration::ZERO } else { ABORT_WAIT };
        *self.aborted_at.get_or_insert(now + wait) <= now
    }
}

struct ReservationMonitor<'a> {
    storage: &'a Storage,
    id: DomainId,
    last_check: Option<(CheckInputs, Instant)>,
    backoff: GrantBackoff,
    /// By victim and outage.
    evictions: BTreeMap<(HostId, Seq), PendingEviction>,
    ceph: ceph::CephWatch,
}

pub(super) fn watch(storage: &Storage, id: DomainId) {
    let mut watch = ReservationMonitor {
        storage,
        id,
        last_check: None,
        backoff: GrantBackoff::default(),
        evictions: BTreeMap::new(),
        ceph: Default::default(),
    };
    let (mut checked_seq, mut checked_at) = (None, Instant::now());
    while storage.log.sleep_unless_shutdown(TICK) {
        let fold = storage.log.fold();
        if !should_watch(&fold.state, id, storage.log.host()) {
            break;
        }
        let is_idle = checked_seq == Some(fold.head.seq) && checked_at.elapsed() < PATH_INTERVAL;
        if is_idle || !storage.log.has_lease_and_caught_up() {
            continue;
        }
        (checked_seq, checked_at) = (Some(fold.head.seq), Instant::now());
        watch.evict_due(&fold.state);
        watch.check_if_due(&storage.log.fold().state);
    }
    watch.set_eviction_error(None);
}

impl ReservationMonitor<'_> {
    fn report(&self, report: ReservationReport) -> Result<Seq> {
        self.storage.log.report_blocking(StorageReport::Reservation { domain: self.id, report })
    }

    /// The store of a domain whose LUNs have changed is replaced at the next probe.
    fn connect(&self, state: &State) -> Result<(std::sync::Arc<Store>, DomainLuns)> {
        let store = self.storage.volumes.store(self.id)?;
        match state.domains.get(&self.id).is_some_and(|domain| domain.layout.luns.len() == store.layout.luns.len()) {
            true => DomainLuns::from_medium(&store.medium).map(|luns| (store, luns)),
            false => Err(Error::Interrupted),
        }
    }

    fn check_if_due(&mut self, state: &State) {
        let (id, local_host) = (self.id, self.storage.log.host());
        let registration = state.registrations.get(&(id, local_host)).cloned();
        // The grant of an earlier hostd, or one whose response was lost. Nothing acts on it.
        if let Some(Registration::Granted(grant)) = registration {
            self.last_check = None;
            let _ = self.report(ReservationReport::Status { grant: Some(grant), status: None });
            return;
        }
        let Some(domain) = state.domains.get(&id) else { return };
        if let Some(ceph) = CephDomain::new(&domain.location, &self.storage.mounts_dir(), Access::ReadWrite) {
            return self.check_ceph_if_due(state, domain, &ceph);
        }
        let Ok((store, luns)) = self.connect(state) else { return };
        let (enabled_at, is_reserved) = (state.domain_reservations.get(&id).copied(), state.is_reserved(id));
        let may_reserve = enabled_at.is_some() && !is_reserved && state.unregistered_host(id).is_none();
        let inputs = CheckInputs { enabled_at, registration, may_reserve, is_reserved, paths: luns.path_names() };
        match &self.last_check {
            Some((last_inputs, next_check)) if *last_inputs == inputs && Instant::now() < *next_check => return,
            Some((last_inputs, _)) if (last_inputs.enabled_at, &last_inputs.paths) != (enabled_at, &inputs.paths) => {
                self.backoff = GrantBackoff::default()
            }
            _ => {}
        }
        let result = match state.reservation_key(id, local_host) {
            Some(key) => self.keep_registered(state, &store, &luns, key),
            None => self.clear(state, &store, &luns),
        };
        let is_transient = matches!(result, Err(Error::Interrupted));
        self.set_lockout(result.err().filter(|_| inputs.registration == Some(Registration::Evicted)));
        self.last_check = Some((inputs, Instant::now() + if is_transient { RETRY_DELAY } else { CHECK_INTERVAL }));
    }

    fn set_lockout(&self, error: Option<Error>) {
        let lockout = error.map(|error| match error {
            Error::Interrupted => "it waits until its earlier guests and their writes have ended".to_owned(),
            error => error.to_string(),
        });
        locked(&self.storage.health)
            .get_mut(&self.id)
            .into_iter()
            .for_each(|health| health.lockout_reason.clone_from(&lockout));
    }

    /// Runs `change` between a new grant and its report. Until that report, no eviction of this host counts, so it may
    /// stall at any point.
    fn with_grant(
        &mut self,
        state: &State,
        store: Option<&Store>,
        writers: HostWriters,
        change: impl FnOnce() -> Option<RegistrationStatus>,
    ) -> Result {
        if self.backoff.not_before.is_some_and(|next| Instant::now() < next) {
            return Ok(());
        }
        // Another site may have imported the domain since the last probe. A new Ceph client changes nothing on it.
        if let Some(store) = store {
            store.probe(state.site.as_ref().map(|site| site.id).unwrap_or_default())?;
        }
        let since = state.domain_reservations.get(&self.id).copied();
        let grant = self.report(ReservationReport::RequestGrant { since, writers })?;
        self.backoff.record_grant();
        self.report(ReservationReport::Status { grant: Some(grant), status: change() }).map(drop)
    }

    fn host_writers(&self) -> Result<HostWriters> {
        let guests = self.storage.agent.all_guests().ok_or(Error::Interrupted)?;
        let (running, incoming): (Vec<_>, Vec<_>) =
            guests.iter().filter(|guest| guest.is_alive()).partition(|guest| guest.is_under_permit());
        let (epochs, incoming) =
            (running.iter().map(|it| it.epoch).collect(), incoming.iter().map(|it| it.vm).collect());
        Ok(HostWriters { epochs, incoming, has_pending_write: false })
    }

    fn keep_registered(&mut self, state: &State, store: &Store, luns: &DomainLuns, key: u64) -> Result {
        let registration = state.registrations.get(&(self.id, self.storage.log.host()));
        let status = |inspection: Result<bool>| match inspection {
            Ok(is_reserved) => RegistrationStatus::Registered { luns: store.layout.luns.len() as u32, is_reserved },
            Err(why) => RegistrationStatus::Failed { why: text::detail(&why.to_string()) },
        };
        // Before the inspection, which then sees the last writes of every guest that is not listed.
        let host_writers = self.host_writers()?;
        let inspection = match luns.check_support().and_then(|()| luns.inspect(key)) {
            // After a failure too, because the keys on the LUNs may be those of sessions that have ended.
            Ok(inspection) if !inspection.is_registered || !state.is_registered(self.id, self.storage.log.host()) => {
                let writers = HostWriters { has_pending_write: inspection.has_rejected_write, ..host_writers };
                return self.with_grant(state, Some(store), writers, || Some(status(luns.register_and_verify(key))));
            }
            Ok(inspection) if !inspection.is_reserved && state.unregistered_host(self.id).is_none() => {
                luns.reserve(key).map(|()| true)
            }
            Err(why) if registration == Some(&Registration::Evicted) => return Err(why),
            inspection => inspection.map(|inspection| inspection.is_reserved),
        };
        if matches!(inspection, Ok(true)) {
            self.backoff = GrantBackoff::default();
        }
        let status = status(inspection);
        if registration != Some(&Registration::Reported(status.clone())) {
            self.report(ReservationReport::Status { grant: None, status: Some(status) })?;
        }
        Ok(())
    }

    fn clear(&mut self, state: &State, store: &Store, luns: &DomainLuns) -> Result {
        if !luns.has_host_keys()? {
            return Ok(());
        }
        let id = self.id;
        self.with_grant(state, Some(store), HostWriters::default(), || {
            if let Err(why) = luns.clear() {
                tracing::warn!(domain = %id, "an unused reservation remains, and can reject writes: {why}");
            }
            None
        })
    }

    fn evict_due(&mut self, state: &State) {
        let (id, local_host, now) = (self.id, self.storage.log.host(), Instant::now());
        let lost_hosts =
            state.lost_hosts.iter().filter(|(host, _)| eviction::domains_to_evict_from(state, **host).contains(&id));
        let due_evictions = lost_hosts.filter_map(|(host, loss)| {
            let rank = eviction::evictors(state, *host, id).position(|evictor| evictor == local_host)?;
            let new_eviction = PendingEviction { next_attempt: now + EVICTOR_DELAY * rank as u32, aborted_at: None };
            Some(((*host, loss.at), self.evictions.get(&(*host, loss.at)).copied().unwrap_or(new_eviction)))
        });
        self.evictions = due_evictions.collect();
        if self.evictions.is_empty() {
            return self.set_eviction_error(None);
        }
        for ((host, lost_at), mut pending) in
            self.evictions.clone().into_iter().filter(|(_, it)| it.next_attempt <= now)
        {
            let error = self
                .evict(state, host, lost_at, &mut pending)
                .err()
                .filter(|error| !matches!(error, Error::Interrupted));
            let name = state.hosts.get(&host).map(|host| host.name.clone()).unwrap_or_default();
            self.set_eviction_error(error.map(|why| (name, why.to_string())));
            self.evictions
                .insert((host, lost_at), PendingEviction { next_attempt: Instant::now() + RETRY_DELAY, ..pending });
        }
    }

    fn evict(&self, state: &State, host: HostId, lost_at: Seq, pending: &mut PendingEviction) -> Result {
        let since = *state.domain_reservations.get(&self.id).ok_or(Error::Interrupted)?;
        let domain = state.domains.get(&self.id).ok_or(Error::Interrupted)?;
        match CephDomain::new(&domain.location, &self.storage.mounts_dir(), Access::ReadWrite) {
            Some(ceph) => self.blocklist(state, domain, &ceph, host)?,
            None if pending.may_report(self.preempt(state, host)?, Instant::now()) => {}
            None => return Err(Error::Interrupted),
        }
        let luns = domain.layout.luns.len() as u32;
        self.report(ReservationReport::Preempted { host, lost_at, since, luns }).map(drop)
    }

    fn preempt(&self, state: &State, host: HostId) -> Result<AbortStatus> {
        let ((_, luns), key_of) = (self.connect(state)?, |host: HostId| state.reservation_key(self.id, host));
        let surviving_keys: BTreeSet<u64> =
            state.hosts.iter().filter(|(id, _)| **id != host).filter_map(|(id, _)| key_of(*id)).collect();
        luns.preempt_other_keys(key_of(self.storage.log.host()).ok_or(Error::Interrupted)?, &surviving_keys)
    }

    fn set_eviction_error(&self, error: Option<(String, String)>) {
        if let Some(health) = locked(&self.storage.health).get_mut(&self.id) {
            if let Some((host, why)) = error.as_ref().filter(|_| health.eviction_error != error) {
                tracing::error!(domain = %self.id, host, "cannot evict an unreachable host: {why}");
            }
            health.eviction_error = error;
        }
    }
}

pub(super) fn alarms(storage: &Storage, state: &State, id: DomainId, name: &str) -> Vec<Message> {
    let health = locked(&storage.health).get(&id).map(|it| (it.lockout_reason.clone(), it.eviction_error.clone()));
    let (lockout, error) = health.unwrap_or_default();
    let registration_alarm = state.registrations_on(id).find_map(|(host, registration)| {
        let why = match registration {
            Registration::Reported(RegistrationStatus::Failed { why }) => why,
            Registration::Evicted if host == storage.log.host() => lockout.as_ref()?,
            _ => return None,
        };
        let host = &state.hosts.get(&host)?.name;
        let text = format!(
            "host {host} cannot register its key on storage domain {name}: {why}; see `quorate storage reservations \
             {name}`"
        );
        let params = [("storage", name.to_owned()), ("host", host.clone()), ("why", why.clone())];
        Some(Message::new("storage-registration-failed", params, text))
    });
    let eviction_alarm = error.map(|(host, why)| {
        let text = format!(
            "host {host} cannot be evicted from storage domain {name}: {why}; if it is off, run `quorate host fence \
             {host} --confirm-off`"
        );
        Message::new("storage-eviction-failed", [("storage", name.to_owned()), ("host", host), ("why", why)], text)
    });
    registration_alarm.into_iter().chain(eviction_alarm).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evictor_that_finds_the_key_gone_waits_for_the_aborts() {
        let now = Instant::now();
        let [mut first, mut second] = [PendingEviction { next_attempt: now, aborted_at: None }; 2];
        assert!(first.may_report(AbortStatus::Complete, now));
        assert!(first.may_report(AbortStatus::Unknown, now), "a failed report is repeated without a wait");
        assert!(!second.may_report(AbortStatus::Unknown, now));
        assert!(!second.may_report(AbortStatus::Unknown, now + ABORT_WAIT / 2));
        assert!(second.may_report(AbortStatus::Unknown, now + ABORT_WAIT));
    }
}
