//! Pending sign-in links that root requested, and the rate limit for sign-in attempts.
//!
//! Both are local to this host and lost when it stops, so a link names the host that created it. Established sessions
//! are in the log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub(crate) use hostd_node::admission::client_network;

use crate::audit::AuditQueue;

/// How long a link is valid.
pub const LINK_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// Beyond this many links, the oldest is invalidated.
const LINKS_MAX: usize = 64;

/// Failed and unfinished attempts of one address in [`RATE_WINDOW`]. The limit slows password guessing.
const ATTEMPTS_MAX: u32 = 10;
/// Limit for attempts that were not wrong guesses; each may be a log entry. A proxy or NAT gateway has many users
/// behind one address.
const REFUNDS_MAX: u32 = 300;
const RATE_WINDOW: Duration = Duration::from_secs(60);
/// At this many addresses the counts are reset, so that anonymous clients cannot exhaust memory or lock others out.
/// Blocked addresses stay blocked, unless they are the majority.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct SignInTracker {
    state: Mutex<SignInState>,
    /// Failed sign-ins and requests on their way to the event log.
    pub(crate) audit: Arc<AuditQueue>,
}

#[derive(Debug, Default)]
struct SignInState {
    /// The expiry of each link, by the hash of its secret.
    link_expiries: BTreeMap<[u8; 32], Instant>,
    attempts: BTreeMap<IpAddr, AttemptWindow>,
}

#[derive(Debug, Clone, Copy)]
struct AttemptWindow {
    started_at: Instant,
    count: u32,
    refunds: u32,
}

impl AttemptWindow {
    /// How long the address must wait, if it has reached a limit.
    fn retry_after(&self, now: Instant) -> Option<Duration> {
        let remaining = RATE_WINDOW.saturating_sub(now.duration_since(self.started_at));
        (!remaining.is_zero() && (self.count >= ATTEMPTS_MAX || self.refunds >= REFUNDS_MAX)).then_some(remaining)
    }
}

impl SignInTracker {
    fn state(&self) -> MutexGuard<'_, SignInState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a single-use link with this secret hash, valid until `until`.
    pub fn register_link(&self, secret_hash: [u8; 32], expiry: Instant) {
        let links = &mut self.state().link_expiries;
        let oldest = links.iter().min_by_key(|(_, expiry)| **expiry).map(|(hash, _)| *hash);
        if let Some(oldest) = oldest.filter(|_| links.len() >= LINKS_MAX) {
            links.remove(&oldest);
        }
        links.insert(secret_hash, expiry);
    }

    /// Consumes the link with this secret hash. Returns its expiry if it was valid.
    pub fn redeem_link(&self, secret_hash: &[u8; 32], now: Instant) -> Option<Instant> {
        self.state().link_expiries.remove(secret_hash).filter(|expiry| *expiry > now)
    }

    /// Counts an attempt, or returns how long to wait before the next one.
    pub fn record_attempt(&self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        let attempts = &mut self.state().attempts;
        if attempts.len() >= ADDRESSES_MAX {
            attempts.retain(|_, window| window.retry_after(now).is_some());
            if attempts.len() > ADDRESSES_MAX / 2 {
                attempts.clear();
            }
        }
        let attempts =
            attempts.entry(client_network(address)).or_insert(AttemptWindow { started_at: now, count: 0, refunds: 0 });
        if now.duration_since(attempts.started_at) >= RATE_WINDOW {
            *attempts = AttemptWindow { started_at: now, count: 0, refunds: 0 };
        }
        if let Some(wait) = attempts.retry_after(now) {
            return Err(wait);
        }
        attempts.count += 1;
        Ok(())
    }

    /// Whether [`Self::record_attempt`] would reject the address. Counts nothing.
    pub fn is_blocked(&self, address: IpAddr, now: Instant) -> bool {
        self.state().attempts.get(&client_network(address)).is_some_and(|attempts| attempts.retry_after(now).is_some())
    }

    /// Takes back one count of [`Self::record_attempt`]. An attempt counts before its result, or parallel guesses
    /// would be free.
    pub(crate) fn refund_attempt(&self, address: IpAddr) {
        if let Some(attempts) = self.state().attempts.get_mut(&client_network(address)) {
            attempts.count = attempts.count.saturating_sub(1);
            attempts.refunds += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_valid_once_and_for_five_minutes() {
        let (sign_ins, now) = (SignInTracker::default(), Instant::now());
        let expiry = now + LINK_LIFETIME;
        sign_ins.register_link([1; 32], expiry);
        sign_ins.register_link([2; 32], expiry);
        assert_eq!(sign_ins.redeem_link(&[1; 32], now + LINK_LIFETIME / 2), Some(expiry));
        assert_eq!(sign_ins.redeem_link(&[1; 32], now + LINK_LIFETIME / 2), None, "already used");
        assert_eq!(sign_ins.redeem_link(&[2; 32], expiry), None, "expired");
        assert_eq!(sign_ins.redeem_link(&[3; 32], now), None, "unknown link");
    }

    #[test]
    fn too_many_links_evict_the_oldest() {
        let (sign_ins, now) = (SignInTracker::default(), Instant::now());
        for number in 0..=LINKS_MAX {
            sign_ins.register_link([number as u8; 32], now + Duration::from_secs(1 + number as u64));
        }
        let good = (0..=LINKS_MAX)
            .filter(|number| sign_ins.redeem_link(&[*number as u8; 32], now).is_some())
            .collect::<Vec<_>>();
        assert_eq!(good, (1..=LINKS_MAX).collect::<Vec<_>>());
    }

    #[test]
    fn an_address_tries_ten_times_a_minute_and_others_are_not_counted_with_it() {
        let (sign_ins, now) = (SignInTracker::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let attempts =
            |text: &str, now| (0..20).filter(|_| sign_ins.record_attempt(address(text), now).is_ok()).count();
        assert_eq!(attempts("192.0.2.1", now), 10);
        let wait = sign_ins.record_attempt(address("::ffff:192.0.2.1"), now + Duration::from_secs(20)).unwrap_err();
        assert_eq!(wait, Duration::from_secs(40));
        assert_eq!([now, now + RATE_WINDOW].map(|at| sign_ins.is_blocked(address("192.0.2.1"), at)), [true, false]);
        assert_eq!(attempts("192.0.2.2", now), 10);
        assert_eq!(attempts("2001:db8::1", now), 10);
        assert_eq!(
            (attempts("2001:db8::2", now), attempts("2001:db8:0:1::1", now)),
            (0, 10),
            "an IPv6 /64 counts as one address"
        );
        assert_eq!(attempts("192.0.2.1", now + RATE_WINDOW), 10);
    }

    #[test]
    fn a_full_table_forgives_no_blocked_address() {
        let (sign_ins, now, guesser) = (SignInTracker::default(), Instant::now(), IpAddr::from([192, 0, 2, 1]));
        assert_eq!((0..20).filter(|_| sign_ins.record_attempt(guesser, now).is_ok()).count(), 10);
        for number in 0..=ADDRESSES_MAX as u32 {
            sign_ins.record_attempt(IpAddr::from(number.to_be_bytes()), now).unwrap();
        }
        assert!(sign_ins.is_blocked(guesser, now) && sign_ins.state().attempts.len() < ADDRESSES_MAX);
    }

    #[test]
    fn successful_sign_ins_have_their_own_limit_and_forgive_no_failure() {
        let (sign_ins, now) = (SignInTracker::default(), Instant::now());
        let [guesser, proxy] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let succeeds =
            |address| sign_ins.record_attempt(address, now).map(|()| sign_ins.refund_attempt(address)).is_ok();
        assert_eq!((0..1000).filter(|_| succeeds(proxy)).count(), 300);
        assert_eq!([proxy, guesser].map(|address| sign_ins.is_blocked(address, now)), [true, false]);
        let guesses = (0..100).filter(|_| succeeds(guesser) && sign_ins.record_attempt(guesser, now).is_ok());
        assert_eq!(guesses.count(), 10);
    }
}
