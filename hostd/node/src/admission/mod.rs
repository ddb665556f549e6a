//! The admission layer that all listeners of a hostd share (ADR 61).
//!
//! ```text
//! Listener::admit -> AdmittedSocket -> Connection::begin_request -> AdmittedRequest::authenticate
//! ```
//!
//! Each step takes capacity from the pure `ledger`, and dropping its value returns it. `sweep` enforces deadlines and
//! revocations from outside of a request, so it also ends those that no task polls. Start at [`Listener`].

mod budgets;
mod connection;
mod eviction;
mod ledger;
#[cfg(test)]
mod ledger_tests;
mod quota;
mod request;
mod revocation;
mod socket;
mod sweep;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};

use statemachine::HostId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::budgets::LOG_BYTES_PER_WRITE;
use self::budgets::{ResponseMemory, WriteRates};
pub use self::connection::Connection;
use self::connection::ConnectionState;
use self::ledger::{EntryId, QuotaTracker};
pub use self::quota::RequestKind;
use self::request::RequestState;
pub use self::request::{AccessCheck, AdmittedRequest};
pub use self::revocation::Revocation;
pub use self::socket::{AdmittedSocket, Listener};
use crate::config::Limits;
use crate::metrics::Metrics;

pub struct Admission {
    limits: Limits,
    trusted_proxies: Vec<IpAddr>,
    shutdown: CancellationToken,
    sweep_started: Once,
    tables: Mutex<Tables>,
}

struct Tables {
    quotas: QuotaTracker,
    write_rates: WriteRates,
    response_memory: ResponseMemory,
    connections: BTreeMap<EntryId, ConnectionState>,
    requests: BTreeMap<EntryId, Arc<RequestState>>,
    /// Since the last sweep, by reason.
    rejections: BTreeMap<&'static str, u64>,
    /// The most connections and requests that were open together since memory was last released.
    peak_load: usize,
    metrics: Weak<Metrics>,
    has_reserved_quota: Box<dyn Fn(HostId) -> bool + Send>,
}

impl Tables {
    fn count_rejection(&mut self, reason: &'static str) {
        *self.rejections.entry(reason).or_default() += 1;
    }

    fn load(&self) -> usize {
        self.connections.len() + self.requests.len()
    }

    fn update_peak_load(&mut self) {
        self.peak_load = self.peak_load.max(self.load());
    }
}

impl Admission {
    pub fn new(limits: Limits, trusted_proxies: &[IpAddr], shutdown: CancellationToken) -> Arc<Admission> {
        let tables = Mutex::new(Tables {
            quotas: QuotaTracker::new(limits),
            write_rates: WriteRates::default(),
            response_memory: ResponseMemory::default(),
            connections: BTreeMap::new(),
            requests: BTreeMap::new(),
            rejections: BTreeMap::new(),
            peak_load: 0,
            metrics: Weak::new(),
            has_reserved_quota: Box::new(|_| true),
        });
        let trusted_proxies = trusted_proxies.iter().map(IpAddr::to_canonical).collect();
        Arc::new(Admission { limits, trusted_proxies, shutdown, sweep_started: Once::new(), tables })
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Called for each membership, because the layer outlives it. `has_reserved_quota` selects the hosts with reserved
    /// capacity.
    pub fn attach(&self, metrics: &Arc<Metrics>, has_reserved_quota: impl Fn(HostId) -> bool + Send + 'static) {
        let mut tables = self.tables();
        tables.metrics = Arc::downgrade(metrics);
        tables.has_reserved_quota = Box::new(has_reserved_quota);
    }

    pub(crate) fn charge_batch(&self, caller: &str, bytes: usize) {
        self.tables().write_rates.charge_batch(caller, bytes, self.limits.writes_per_second, Instant::now());
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        locked(&self.tables)
    }
}

/// The key of an address in quotas and rate limits: a machine has one IPv4 address, but a /64 of IPv6.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
