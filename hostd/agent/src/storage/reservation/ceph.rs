//! The steps of [`ReservationMonitor`] on Ceph, where a host registers the address of its kernel client, and an
//! eviction is a blocklist entry (ADR 93).

use std::time::Instant;

use statemachine::command::ReservationReport;
use statemachine::state::Sealed;
use statemachine::storage::Domain;
use statemachine::storage::reservation::{Registration, RegistrationStatus};
use statemachine::{HostId, Seq, State};
use storage::ceph::CephDomain;
use storage::{Error, Result};

use super::{CHECK_INTERVAL, GrantBackoff, RETRY_DELAY, ReservationMonitor};
use crate::storage::monitor::PasswordCache;
use crate::text;

/// A change of any of these makes a check due.
#[derive(PartialEq)]
struct CheckInputs {
    enabled_at: Option<Seq>,
    is_evicted: bool,
    has_access_error: bool,
}

#[derive(Default)]
pub(super) struct CephWatch {
    key: PasswordCache,
    last_check: Option<(CheckInputs, Instant)>,
    /// The domain's secret when Ceph last permitted the steps of an eviction.
    verified_secret: Option<Sealed>,
}

fn failed_status(why: &Error) -> RegistrationStatus {
    RegistrationStatus::Failed { why: text::detail(&why.to_string()) }
}

impl ReservationMonitor<'_> {
    pub(super) fn check_ceph_if_due(&mut self, state: &State, domain: &Domain, ceph: &CephDomain<'_>) {
        let (id, local_host) = (self.id, self.storage.log.host());
        let inputs = CheckInputs {
            enabled_at: state.domain_reservations.get(&id).copied(),
            is_evicted: state.registrations.get(&(id, local_host)) == Some(&Registration::Evicted),
            has_access_error: state.domain_errors.contains(&(local_host, id)),
        };
        if self
            .ceph
            .last_check
            .as_ref()
            .is_some_and(|(last_inputs, next_check)| *last_inputs == inputs && Instant::now() < *next_check)
        {
            return;
        }
        let result = match inputs.enabled_at {
            Some(_) => self.keep_client_registered(state, domain, ceph, &inputs),
            None if inputs.has_access_error => self.replace_blocklisted_client(state, domain, ceph),
            None => {
                self.backoff = GrantBackoff::default();
                Ok(())
            }
        };
        let delay = if matches!(result, Err(Error::Interrupted)) { RETRY_DELAY } else { CHECK_INTERVAL };
        self.set_lockout(result.err().filter(|_| inputs.is_evicted));
        self.ceph.last_check = Some((inputs, Instant::now() + delay));
    }

    fn ceph_key(&self, domain: &Domain) -> Result<String> {
        self.ceph.key.get(self.storage, self.id, domain)
    }

    /// An MDS blocklists a client that has been unreachable for five minutes. The grant keeps a guest that has lost its
    /// permit meanwhile from getting the new client.
    fn replace_blocklisted_client(&mut self, state: &State, domain: &Domain, ceph: &CephDomain<'_>) -> Result {
        let Some(address) = ceph.client_address()? else { return Ok(()) };
        let key = self.ceph_key(domain)?;
        if !ceph.blocklist(&key)?.contains(&address) {
            return Ok(());
        }
        let writers = self.host_writers()?;
        self.with_grant(state, None, writers, || {
            match ceph.retire_client().and_then(|()| ceph.connect(&|| Ok(key.clone()))) {
                Ok(_) => tracing::warn!(domain = domain.name, address, "replaced a blocklisted Ceph client"),
                Err(why) => tracing::warn!(domain = domain.name, "cannot replace a blocklisted Ceph client: {why}"),
            }
            None
        })
    }

    fn keep_client_registered(
        &mut self,
        state: &State,
        domain: &Domain,
        ceph: &CephDomain<'_>,
        inputs: &CheckInputs,
    ) -> Result {
        let (registered_address, current_address) =
            (state.ceph_client(self.id, self.storage.log.host()), ceph.client_address());
        let address = current_address.as_ref().ok().and_then(|it| it.as_deref());
        let is_current = registered_address.is_some() && registered_address == address;
        if is_current && !inputs.has_access_error && self.ceph.verified_secret == domain.secret {
            self.backoff = GrantBackoff::default();
            return Ok(());
        }
        let key = self.ceph_key(domain)?;
        // This also keeps an outage of Ceph from using up grants.
        let blocklist = match ceph.blocklist(&key) {
            Ok(blocklist) => blocklist,
            Err(why) if is_current && inputs.has_access_error => return Err(why),
            Err(why) => return self.report_failure(state, why),
        };
        let is_blocklisted =
            inputs.is_evicted || address.is_some_and(|local_address| blocklist.iter().any(|it| it == local_address));
        if is_current && !is_blocklisted && inputs.has_access_error {
            return Ok(());
        }
        // The log is about to forget that client, on which guests may still have files open.
        if let Some(previous) = registered_address.filter(|_| is_blocklisted || !is_current) {
            ceph.evict(&key, previous)?;
        }
        let needs_client = is_blocklisted || !ceph.is_connected()?;
        let eviction_support = match current_address {
            Err(why) if !needs_client => Err(why),
            _ if self.ceph.verified_secret == domain.secret => Ok(()),
            _ => ceph.check_can_evict(&key),
        };
        self.ceph.verified_secret = domain.secret.clone().filter(|_| eviction_support.is_ok());
        match eviction_support {
            Ok(()) if is_current && !needs_client => Ok(()),
            Err(why) if !needs_client => self.report_failure(state, why),
            // A host that cannot be evicted may still use the domain.
            eviction_support => {
                let register = || -> Result<RegistrationStatus> {
                    if is_blocklisted {
                        ceph.retire_client()?;
                    }
                    ceph.connect(&|| Ok(key.clone()))?;
                    let address = eviction_support.and_then(|()| ceph.client_address())?.ok_or(Error::Interrupted)?;
                    Ok(RegistrationStatus::CephClient { address })
                };
                let writers = self.host_writers()?;
                self.with_grant(state, None, writers, || Some(register().unwrap_or_else(|why| failed_status(&why))))
            }
        }
    }

    fn report_failure(&self, state: &State, why: Error) -> Result {
        match state.registrations.get(&(self.id, self.storage.log.host())) {
            Some(Registration::Evicted) => Err(why),
            Some(Registration::Reported(reported_status)) if *reported_status == failed_status(&why) => Ok(()),
            _ => self.report(ReservationReport::Status { grant: None, status: Some(failed_status(&why)) }).map(drop),
        }
    }

    pub(super) fn blocklist(&self, state: &State, domain: &Domain, ceph: &CephDomain<'_>, host: HostId) -> Result {
        match state.ceph_client(self.id, host) {
            Some(address) => {
                let key = self.ceph_key(domain)?;
                ceph.evict(&key, address).and_then(|()| ceph.check_blocklist_expiry(&key, address))
            }
            // The report is repeated for the guests that did not fit into its first batch.
            None if state.registrations.get(&(self.id, host)) == Some(&Registration::Evicted) => Ok(()),
            None => Err(Error::Interrupted),
        }
    }
}
