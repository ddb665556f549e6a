//! The capacity that each connection and request holds. No I/O and no clock.
//!
//! A new TCP connection may be a user's or a host's, so it is never refused: it evicts another anonymous one. Quotas
//! apply once it is authenticated, and then it is safe from eviction.

use std::collections::BTreeMap;
use std::net::IpAddr;

use statemachine::HostId;

use super::eviction::EvictionQueue;
use super::quota::{Quota, RequestKind};
use crate::config::Limits;

/// HTTP/2 has many requests on one connection, and a proxy sends anonymous ones on authenticated connections.
pub(super) const ANONYMOUS_REQUESTS_MAX: u32 = 1024;

/// A connection or a request. A smaller id is older.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryId(u64);

#[derive(Debug, Clone, Copy)]
struct RemoteClient {
    network: IpAddr,
    is_proxy: bool,
    host: Option<HostId>,
}

pub(super) struct QuotaTracker {
    limits: Limits,
    last_id: u64,
    /// The TCP connections, and the requests on them.
    remotes: BTreeMap<EntryId, RemoteClient>,
    anonymous_connections: EvictionQueue,
    anonymous_requests: EvictionQueue,
    quotas_by_entry: BTreeMap<EntryId, Vec<Quota>>,
    usage_by_quota: BTreeMap<Quota, u32>,
}

impl QuotaTracker {
    pub(super) fn new(limits: Limits) -> QuotaTracker {
        QuotaTracker {
            limits,
            last_id: 0,
            remotes: BTreeMap::new(),
            anonymous_connections: EvictionQueue::default(),
            anonymous_requests: EvictionQueue::default(),
            quotas_by_entry: BTreeMap::new(),
            usage_by_quota: BTreeMap::new(),
        }
    }

    fn next_id(&mut self) -> EntryId {
        self.last_id += 1;
        EntryId(self.last_id)
    }

    pub(super) fn open_local(&mut self) -> Result<EntryId, Quota> {
        let id = self.next_id();
        self.acquire_quotas(id, vec![Quota::LocalConnections]).map(|()| id)
    }

    /// Also returns the connection that must be closed, with the reason.
    pub(super) fn open_remote(
        &mut self,
        network: IpAddr,
        is_proxy: bool,
    ) -> (EntryId, Option<(EntryId, &'static str)>) {
        let id = self.next_id();
        self.remotes.insert(id, RemoteClient { network, is_proxy, host: None });
        let queue = &mut self.anonymous_connections;
        queue.insert(id, network);
        if !is_proxy && let Some(evicted) = queue.evict_from(network, self.limits.anonymous_connections_per_address) {
            return (id, Some((evicted, "anonymous_connections_per_address")));
        }
        (id, queue.evict(self.limits.anonymous_connections).map(|evicted| (evicted, "anonymous_connections")))
    }

    pub(super) fn authenticate_host(&mut self, connection: EntryId, host: HostId) -> Result<(), Quota> {
        self.acquire_quotas(connection, vec![Quota::HostConnections(host)])?;
        self.remotes.entry(connection).and_modify(|remote| remote.host = Some(host));
        Ok(())
    }

    /// Also returns the request that must be aborted.
    pub(super) fn begin_request(&mut self, connection: EntryId) -> (EntryId, Option<EntryId>) {
        let id = self.next_id();
        if let Some(&remote) = self.remotes.get(&connection) {
            self.remotes.insert(id, remote);
            self.anonymous_requests.insert(id, remote.network);
        }
        (id, self.anonymous_requests.evict(ANONYMOUS_REQUESTS_MAX))
    }

    /// A connection counts against its first caller. A rejected request keeps what it held before.
    pub(super) fn authenticate_request(
        &mut self,
        connection: EntryId,
        request: EntryId,
        caller: &str,
        kind: RequestKind,
    ) -> Result<(), Quota> {
        if !self.quotas_by_entry.contains_key(&connection)
            && let Some(&RemoteClient { network, is_proxy, .. }) = self.remotes.get(&connection)
        {
            let mut quotas = vec![Quota::CallerConnections(caller.to_owned()), Quota::Connections];
            quotas.extend((!is_proxy).then_some(Quota::AddressConnections(network)));
            self.acquire_quotas(connection, quotas)?;
        }
        let mut quotas = match (self.remotes.get(&request), kind) {
            (None, _) => Vec::new(),
            (Some(RemoteClient { host: Some(host), .. }), RequestKind::Plain) => vec![Quota::HostRequests(*host)],
            (Some(RemoteClient { host: Some(_), .. }), _) => vec![Quota::ForwardedStreams],
            (Some(_), RequestKind::Plain) => vec![Quota::CallerRequests(caller.to_owned()), Quota::Requests],
            (Some(_), _) => vec![Quota::CallerStreams(caller.to_owned()), Quota::Streams],
        };
        quotas.extend((kind == RequestKind::Transfer).then_some(Quota::Transfers));
        self.acquire_quotas(request, quotas)
    }

    pub(super) fn close(&mut self, id: EntryId) {
        self.remotes.remove(&id);
        self.release(id);
    }

    /// By the label of `quorate_admission_open`.
    pub(super) fn usage(&self) -> BTreeMap<&'static str, usize> {
        let labels = ["connections", "host_connections", "local_connections", "requests", "streams", "transfers"];
        let mut usage = BTreeMap::from(labels.map(|label| (label, 0_usize)));
        usage.insert("anonymous_connections", self.anonymous_connections.count());
        for (quota, used) in &self.usage_by_quota {
            if let Some(label) = quota.gauge_label() {
                *usage.entry(label).or_default() += *used as usize;
            }
        }
        usage
    }

    /// Replaces what `id` holds with all of `quotas`, or returns the first that is full and changes nothing.
    fn acquire_quotas(&mut self, id: EntryId, quotas: Vec<Quota>) -> Result<(), Quota> {
        let is_full = |quota: &&Quota| {
            self.usage_by_quota.get(*quota).is_some_and(|used| *used >= quota.setting_and_limit(&self.limits).1)
        };
        if let Some(full_quota) = quotas.iter().find(is_full) {
            return Err(full_quota.clone());
        }
        self.release(id);
        for quota in &quotas {
            *self.usage_by_quota.entry(quota.clone()).or_default() += 1;
        }
        self.quotas_by_entry.insert(id, quotas);
        Ok(())
    }

    fn release(&mut self, id: EntryId) {
        self.anonymous_connections.remove(id);
        self.anonymous_requests.remove(id);
        for quota in self.quotas_by_entry.remove(&id).unwrap_or_default() {
            if let Some(used @ 2..) = self.usage_by_quota.remove(&quota) {
                self.usage_by_quota.insert(quota, used - 1);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let queues = [&self.anonymous_connections, &self.anonymous_requests];
        self.remotes.len() + self.quotas_by_entry.len() + self.usage_by_quota.len() == 0
            && queues == [&EvictionQueue::default(); 2]
    }
}
