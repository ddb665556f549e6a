//! An admitted connection, which holds its capacity until its socket is closed.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use statemachine::HostId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ledger::EntryId;
use super::{Admission, AdmittedRequest, Tables, client_network};

/// A host's connection may be idle for this multiple of the usual time, so that periodic reads can reuse it.
const HOST_IDLE_FACTOR: u32 = 3;

pub struct Connection {
    pub(super) admission: Arc<Admission>,
    pub(super) id: EntryId,
    pub(super) is_local: bool,
    pub(super) abort: CancellationToken,
    upgraded_by: OnceLock<Arc<AdmittedRequest>>,
}

pub(super) struct ConnectionState {
    pub(super) abort: CancellationToken,
    pub(super) requests: usize,
    pub(super) has_had_request: bool,
    /// The end of the last request, or else the time of the accept.
    pub(super) idle_since: Instant,
    /// The protocol closes an idle connection earlier, unless the client does not cooperate.
    pub(super) abort_timeout: Duration,
}

impl ConnectionState {
    pub(super) fn idle_for(&self, now: Instant) -> Duration {
        if self.requests == 0 { now.duration_since(self.idle_since) } else { Duration::ZERO }
    }
}

impl Connection {
    pub(super) fn remote(admission: &Arc<Admission>, address: IpAddr, idle_timeout: Duration) -> Arc<Connection> {
        let is_proxy = admission.trusted_proxies.contains(&address.to_canonical());
        let mut tables = admission.tables();
        let (id, evicted) = tables.quotas.open_remote(client_network(address), is_proxy);
        if let Some((evicted, reason)) = evicted {
            tables.count_rejection(reason);
            if let Some(state) = tables.connections.get(&evicted) {
                state.abort.cancel();
            }
        }
        Connection::register(admission, &mut tables, id, false, idle_timeout)
    }

    pub(super) fn local(admission: &Arc<Admission>, idle_timeout: Duration) -> Option<Arc<Connection>> {
        let mut tables = admission.tables();
        let result = tables.quotas.open_local();
        let id = result
            .inspect_err(|full_quota| tables.count_rejection(full_quota.setting_and_limit(&admission.limits).0))
            .ok()?;
        Some(Connection::register(admission, &mut tables, id, true, idle_timeout))
    }

    fn register(
        admission: &Arc<Admission>,
        tables: &mut Tables,
        id: EntryId,
        is_local: bool,
        idle_timeout: Duration,
    ) -> Arc<Connection> {
        let abort = CancellationToken::new();
        let state = ConnectionState {
            abort: abort.clone(),
            requests: 0,
            has_had_request: false,
            idle_since: Instant::now(),
            abort_timeout: idle_timeout * 2 + admission.limits.body_timeout(),
        };
        tables.connections.insert(id, state);
        tables.update_peak_load();
        Arc::new(Connection { admission: admission.clone(), id, is_local, abort, upgraded_by: OnceLock::new() })
    }

    /// Runs the task that serves this connection, and drops it if the connection is aborted.
    pub fn spawn(&self, serving: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.abort.clone().run_until_cancelled_owned(Box::pin(serving)));
    }

    /// Moves the connection to the reserved capacity of `host`, if it has any. Returns false if that is used up.
    pub fn try_use_host_quota(&self, host: HostId) -> bool {
        let mut tables = self.admission.tables();
        if !(tables.has_reserved_quota)(host) {
            return true;
        }
        let result = tables.quotas.authenticate_host(self.id, host);
        result
            .inspect_err(|full_quota| tables.count_rejection(full_quota.setting_and_limit(&self.admission.limits).0))
            .is_ok()
    }

    /// Lengthens the idle timeout of a connection from another host, and returns the new one.
    pub fn extend_timeouts_for_host(&self, idle_timeout: Duration) -> Duration {
        if let Some(state) = self.admission.tables().connections.get_mut(&self.id) {
            state.abort_timeout *= HOST_IDLE_FACTOR;
        }
        idle_timeout * HOST_IDLE_FACTOR
    }

    /// `abort` ends only this request, if the protocol can do that. Otherwise the connection ends with it.
    pub fn begin_request(&self, is_write: bool, abort: Option<CancellationToken>) -> Arc<AdmittedRequest> {
        AdmittedRequest::begin(self, is_write, abort.unwrap_or_else(|| self.abort.clone()))
    }

    /// Keeps `request` open, with its quotas and its access check, for as long as the socket.
    pub fn upgrade(&self, request: Arc<AdmittedRequest>) {
        let _ = self.upgraded_by.set(request);
    }

    pub fn idle_for(&self) -> Duration {
        self.admission.tables().connections.get(&self.id).map_or(Duration::ZERO, |state| state.idle_for(Instant::now()))
    }

    pub fn header_timeout(&self) -> Duration {
        self.admission.limits.header_timeout()
    }

    /// After the first request this is the normal end of a keep-alive connection, which does not count.
    pub fn count_header_timeout(&self) {
        let mut tables = self.admission.tables();
        if tables.connections.get(&self.id).is_some_and(|state| !state.has_had_request) {
            tables.count_rejection("header_timeout_s");
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut tables = self.admission.tables();
        tables.quotas.close(self.id);
        tables.connections.remove(&self.id);
    }
}
