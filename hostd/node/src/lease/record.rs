//! This host's lease state: the send time of each heartbeat, and the last grant that matches one of them.
//!
//! Every deadline is the local send time plus the lease duration. A value from the network can only shorten it, because
//! an echoed clock value from before a reboot could grant a whole day (docs/design/hazards.md, *borrowed time*).
//! [`ConfirmedGrant::allows`] is the only place that decides whether a guest may be started, resumed or have its lease
//! extended (docs/design/permits.md, *Start*).

use std::collections::{BTreeSet, VecDeque};

use statemachine::ids::{BootId, Epoch, HostId, Seq};
use statemachine::mutant::{self, Mutant};
use thiserror::Error;

use super::clock::Boottime;
use crate::grants::wire::{Grant, GrantTerms, Nonce};

/// Maximum number of outstanding heartbeats. At four per second, this covers more than one lease.
const SENT_HEARTBEATS_MAX: usize = 64;

/// A grant that matches a heartbeat that this process sent in this boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmedGrant {
    /// The heartbeat's local send time plus the lease duration.
    pub deadline: Boottime,
    /// The leader's applied seq.
    pub applied: Seq,
    pub epochs: BTreeSet<Epoch>,
    pub session: u64,
}

impl ConfirmedGrant {
    /// May the guest of this epoch be started, resumed or extended by a host that has applied the log up to `applied`?
    pub fn allows(&self, epoch: Epoch, applied: Seq, now: Boottime) -> bool {
        now < self.deadline && applied >= self.applied && self.epochs.contains(&epoch)
    }
}

/// Why a grant is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum GrantFault {
    #[error("the grant is for host {0}")]
    OtherHost(HostId),
    #[error("the grant is for another boot of this host")]
    OtherBoot,
    #[error("the grant matches no outstanding heartbeat: it is late, duplicated, or for another process")]
    UnknownNonce,
    #[error("the grant arrived after its lease had expired")]
    TooLate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SentHeartbeat {
    nonce: Nonce,
    sent_at: Boottime,
}

#[derive(Debug, Clone)]
pub struct LeaseRecord {
    host: HostId,
    boot: BootId,
    lease_ms: u64,
    /// Outstanding heartbeats, oldest first.
    sent: VecDeque<SentHeartbeat>,
    grant: Option<ConfirmedGrant>,
}

impl LeaseRecord {
    pub fn new(host: HostId, boot: BootId, lease_ms: u64) -> LeaseRecord {
        LeaseRecord { host, boot, lease_ms, sent: VecDeque::with_capacity(SENT_HEARTBEATS_MAX), grant: None }
    }

    /// Records a heartbeat. Call this before sending, so that the recorded time is never too late.
    pub fn record_sent(&mut self, nonce: Nonce, now: Boottime) {
        if self.sent.len() == SENT_HEARTBEATS_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(SentHeartbeat { nonce, sent_at: now });
    }

    /// Accepts a grant. Earlier outstanding heartbeats are dropped, because their responses would be stale.
    pub fn accept(&mut self, grant: &Grant, now: Boottime) -> Result<&ConfirmedGrant, GrantFault> {
        self.accept_with_terms(grant, None, now)
    }

    /// The duration of a lease with these terms.
    pub(crate) fn lease_ms(&self, terms: Option<GrantTerms>) -> u64 {
        terms.map_or(self.lease_ms, |granted| self.lease_ms.min(granted.terms.lease_ms.into()))
    }

    pub(crate) fn accept_with_terms(
        &mut self,
        grant: &Grant,
        terms: Option<GrantTerms>,
        now: Boottime,
    ) -> Result<&ConfirmedGrant, GrantFault> {
        if grant.host != self.host {
            return Err(GrantFault::OtherHost(grant.host));
        }
        if grant.boot != self.boot {
            return Err(GrantFault::OtherBoot);
        }
        let sent_index = self.sent.iter().position(|sent| sent.nonce == grant.nonce).ok_or(GrantFault::UnknownNonce)?;
        let sent = self.sent[sent_index];
        self.sent.drain(..=sent_index);
        let lease_start = if mutant::is_on(Mutant::LeaseFromReceive) { now } else { sent.sent_at };
        let deadline = lease_start.plus_ms(self.lease_ms(terms));
        if now >= deadline {
            return Err(GrantFault::TooLate);
        }
        let confirmed = ConfirmedGrant {
            deadline,
            applied: grant.applied,
            epochs: grant.epochs.iter().copied().collect(),
            session: grant.session,
        };
        Ok(self.grant.insert(confirmed))
    }

    /// The last grant, even if it has expired.
    pub fn grant(&self) -> Option<&ConfirmedGrant> {
        self.grant.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use uuid::Uuid;

    const LEASE_MS: u64 = 12_000;
    const HOST: HostId = HostId(5);

    fn boot(n: u128) -> BootId {
        BootId(Uuid::from_u128(n))
    }

    fn record() -> LeaseRecord {
        LeaseRecord::new(HOST, boot(1), LEASE_MS)
    }

    fn grant(nonce: u64) -> Grant {
        Grant { host: HOST, boot: boot(1), nonce: Nonce(nonce), epochs: vec![Epoch(7)], applied: Seq(9), session: 1 }
    }

    #[test]
    fn a_deadline_counts_from_the_hosts_own_send_time() {
        let mut record = record();
        record.record_sent(Nonce(1), Boottime::from_ms(1_000));
        let deadline = record.accept(&grant(1), Boottime::from_ms(4_000)).unwrap().deadline;
        assert_eq!(deadline, Boottime::from_ms(13_000));
    }

    #[test]
    fn the_terms_of_a_grant_can_only_shorten_its_lease() {
        for (lease_ms, deadline_ms) in [(5_000, 6_000), (u32::MAX, 13_000)] {
            let mut terms = statemachine::state::FailoverProfile::Fast.timers();
            terms.lease_ms = lease_ms;
            let (mut record, terms) = (record(), Some(GrantTerms { profile_seq: Seq(3), terms }));
            record.record_sent(Nonce(1), Boottime::from_ms(1_000));
            let deadline = record.accept_with_terms(&grant(1), terms, Boottime::from_ms(4_000)).unwrap().deadline;
            assert_eq!(deadline, Boottime::from_ms(deadline_ms));
        }
    }

    #[test]
    fn a_grant_for_another_boot_host_or_nonce_is_rejected() {
        let mut record = record();
        record.record_sent(Nonce(1), Boottime::from_ms(1_000));
        let now = Boottime::from_ms(1_100);
        assert_eq!(record.accept(&Grant { boot: boot(2), ..grant(1) }, now), Err(GrantFault::OtherBoot));
        assert_eq!(record.accept(&Grant { host: HostId(6), ..grant(1) }, now), Err(GrantFault::OtherHost(HostId(6))));
        assert_eq!(record.accept(&grant(2), now), Err(GrantFault::UnknownNonce));
        assert_eq!(record.grant(), None);
    }

    #[test]
    fn duplicate_and_reordered_grants_are_rejected() {
        let mut record = record();
        record.record_sent(Nonce(1), Boottime::from_ms(1_000));
        record.record_sent(Nonce(2), Boottime::from_ms(2_000));
        let now = Boottime::from_ms(2_100);
        record.accept(&Grant { epochs: vec![], ..grant(2) }, now).unwrap();
        assert_eq!(record.accept(&grant(2), now), Err(GrantFault::UnknownNonce));
        assert_eq!(record.accept(&grant(1), now), Err(GrantFault::UnknownNonce), "epoch 7 was released in between");
        assert!(!record.grant().unwrap().allows(Epoch(7), Seq(9), now));
    }

    #[test]
    fn an_expired_grant_is_rejected() {
        let mut record = record();
        record.record_sent(Nonce(1), Boottime::from_ms(1_000));
        assert_eq!(record.accept(&grant(1), Boottime::from_ms(13_000)), Err(GrantFault::TooLate));
    }

    #[test]
    fn nothing_is_allowed_before_the_log_of_the_grant_is_applied() {
        let mut record = record();
        record.record_sent(Nonce(1), Boottime::from_ms(1_000));
        let now = Boottime::from_ms(1_100);
        let grant = record.accept(&grant(1), now).unwrap();
        assert!(!grant.allows(Epoch(7), Seq(8), now));
        assert!(grant.allows(Epoch(7), Seq(9), now));
        assert!(!grant.allows(Epoch(8), Seq(9), now), "an epoch that is not named");
        assert!(!grant.allows(Epoch(7), Seq(9), grant.deadline));
    }

    #[derive(Debug, Clone)]
    enum LeaseInput {
        Send,
        /// A response to the nth nonce, which may never have been sent, with a boot and a host that may be wrong.
        Response {
            nonce: u64,
            boot: u128,
            host: u64,
        },
    }

    fn step() -> impl Strategy<Value = (u64, LeaseInput)> {
        let response =
            (0..40u64, 1..3u128, 5..7u64).prop_map(|(nonce, boot, host)| LeaseInput::Response { nonce, boot, host });
        (0..9_000u64, prop_oneof![Just(LeaseInput::Send), response])
    }

    proptest! {
        /// R1, R4: whatever arrives, a deadline is the send time of a heartbeat of this boot plus the lease, and a
        /// later grant never matches an earlier heartbeat.
        #[test]
        fn no_response_extends_the_deadline_past_a_send_plus_the_lease(steps in proptest::collection::vec(step(), 1..60)) {
            let mut record = record();
            let mut now = Boottime::from_ms(0);
            let mut sends: Vec<Boottime> = Vec::new();
            let mut last = None;
            for (gap, step) in steps {
                now = now.plus_ms(gap);
                match step {
                    LeaseInput::Send => {
                        record.record_sent(Nonce(sends.len() as u64), now);
                        sends.push(now);
                    }
                    LeaseInput::Response { nonce, boot: boot_number, host } => {
                        let response = Grant { boot: boot(boot_number), host: HostId(host), ..grant(nonce) };
                        let Ok(accepted) = record.accept(&response, now) else { continue };
                        let own = sends.get(nonce as usize).copied();
                        prop_assert_eq!(Some(accepted.deadline), own.map(|at| at.plus_ms(LEASE_MS)));
                        prop_assert!(boot_number == 1 && host == HOST.0);
                        prop_assert!(now < accepted.deadline);
                        prop_assert!(last.is_none_or(|last| last < nonce), "each heartbeat is granted at most once, in order");
                        last = Some(nonce);
                    }
                }
            }
        }
    }
}
