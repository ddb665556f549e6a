//! An admitted request, from its headers to the last byte of its response or of its upgraded connection.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ledger::EntryId;
use super::quota::Quota;
use super::{Admission, Connection, RequestKind, Revocation, locked};
use crate::config::Limits;

/// Time for a revoked stream to send the reason to its client. It is aborted by the second sweep after the revocation.
const REVOCATION_GRACE: Duration = Duration::from_millis(1500);
/// The largest anonymous body is that of a joining host.
const ANONYMOUS_BODY_MAX_BYTES: usize = 64 << 10;
/// The quota of requests is enough of a bound for smaller responses.
const LARGE_RESPONSE_BYTES: u64 = 64 << 10;

/// Fails once the caller has lost the access with which the request began.
pub type AccessCheck = Box<dyn Fn() -> Result<(), Problem> + Send>;

pub struct AdmittedRequest {
    admission: Arc<Admission>,
    connection: EntryId,
    id: EntryId,
    is_local: bool,
    caller: OnceLock<String>,
    body_failure: OnceLock<Problem>,
    state: Arc<RequestState>,
}

/// The part of a request that the sweep sees.
pub(super) struct RequestState {
    is_write: bool,
    abort: CancellationToken,
    revocation: Revocation,
    /// Locked before the [`Admission`]'s tables, if both are needed.
    status: Mutex<RequestStatus>,
}

#[derive(Default)]
struct RequestStatus {
    kind: RequestKind,
    /// `None` while the request is anonymous.
    access_check: Option<AccessCheck>,
    revoked_at: Option<Instant>,
    has_written: bool,
    /// Since when the response waits for the client.
    unread_since: Option<Instant>,
}

/// The setting that limits a wait for the client, and its value.
fn client_timeout(limits: &Limits, may_pause: bool) -> (&'static str, Duration) {
    if may_pause { ("stall_timeout_s", limits.stall_timeout()) } else { ("body_timeout_s", limits.body_timeout()) }
}

impl RequestState {
    /// Returns the reason if it begins to end the request.
    pub(super) fn enforce(&self, limits: &Limits, now: Instant) -> Option<&'static str> {
        if self.abort.is_cancelled() {
            return None;
        }
        let mut status = locked(&self.status);
        let is_stream = status.kind != RequestKind::Plain;
        let (setting, timeout) = client_timeout(limits, is_stream);
        if status.unread_since.is_some_and(|since| now.duration_since(since) >= timeout) {
            self.abort.cancel();
            return Some(setting);
        }
        // A write that has its body runs to its end: it may be the sign-out itself.
        let must_end = is_stream || !self.is_write;
        if let Some(revoked_at) = status.revoked_at {
            if must_end && now.duration_since(revoked_at) >= REVOCATION_GRACE {
                self.abort.cancel();
            }
            return None;
        }
        let check = status.access_check.as_ref()?;
        self.revocation.revoke(check().err()?);
        status.revoked_at = Some(now);
        must_end.then_some("revoked")
    }
}

impl AdmittedRequest {
    pub(super) fn begin(connection: &Connection, is_write: bool, abort: CancellationToken) -> Arc<AdmittedRequest> {
        let state =
            Arc::new(RequestState { is_write, abort, revocation: Revocation::default(), status: Mutex::default() });
        let mut tables = connection.admission.tables();
        let (id, evicted) = tables.quotas.begin_request(connection.id);
        if let Some(evicted) = evicted.and_then(|id| tables.requests.get(&id).cloned()) {
            evicted.abort.cancel();
            tables.count_rejection("anonymous_requests");
        }
        if let Some(connection) = tables.connections.get_mut(&connection.id) {
            connection.requests += 1;
            connection.has_had_request = true;
        }
        tables.requests.insert(id, state.clone());
        tables.update_peak_load();
        Arc::new(AdmittedRequest {
            admission: connection.admission.clone(),
            connection: connection.id,
            id,
            is_local: connection.is_local,
            caller: OnceLock::new(),
            body_failure: OnceLock::new(),
            state,
        })
    }

    /// Charges the request to `caller`. A request to oVirt's API is authenticated again by each `/v1` request that it
    /// causes, which has an effect only if that turns it into a stream.
    pub fn authenticate(&self, caller: &str, kind: RequestKind, check: AccessCheck) -> Result<(), Problem> {
        let mut status = locked(&self.state.status);
        if status.access_check.is_some() && (kind == RequestKind::Plain || status.kind != RequestKind::Plain) {
            return Ok(());
        }
        let (mut tables, limits) = (self.admission.tables(), &self.admission.limits);
        if let Err(full_quota) = tables.quotas.authenticate_request(self.connection, self.id, caller, kind) {
            tables.count_rejection(full_quota.setting_and_limit(limits).0);
            return Err(busy_problem(&full_quota, limits));
        }
        // The end of a paused stream waits in the connection's buffers after its request has ended.
        if kind != RequestKind::Plain
            && let Some(connection) = tables.connections.get_mut(&self.connection)
        {
            connection.abort_timeout = connection.abort_timeout.max(limits.stall_timeout());
        }
        self.caller.get_or_init(|| caller.to_owned());
        status.kind = kind;
        status.access_check = Some(check);
        Ok(())
    }

    /// Also revokes the request once `further` fails. Call it after the last [`AdmittedRequest::authenticate`].
    pub fn add_check(&self, extra_check: AccessCheck) {
        let mut status = locked(&self.state.status);
        if let Some(existing_check) = status.access_check.take() {
            status.access_check = Some(Box::new(move || existing_check().and_then(|()| extra_check())));
        }
    }

    pub fn has_caller(&self) -> bool {
        self.caller.get().is_some()
    }

    /// Counts one write against the rate of `caller`. Only a request's first write can be rejected, so that a change
    /// through oVirt's API is not left half done. Its further writes delay the caller's next request.
    pub fn charge_write(&self, caller: &str) -> Result<(), Problem> {
        let (mut status, now) = (locked(&self.state.status), Instant::now());
        let (mut tables, rate) = (self.admission.tables(), self.admission.limits.writes_per_second);
        let Some(unit) = tables.write_rates.exhausted_limit_name(caller, rate, now).filter(|_| !status.has_written)
        else {
            tables.write_rates.charge_write(caller, rate, now);
            status.has_written = true;
            return Ok(());
        };
        tables.count_rejection("writes_per_second");
        let why = format!("this host's limit of {rate} {unit} a second is reached (`limits.writes_per_second`)");
        Err(Problem::new(Code::Busy, why).action("try again in a moment, or raise the limit in hostd.toml"))
    }

    /// Charges a response in memory to the caller until the request ends. After an error, it must be dropped.
    pub fn charge_response(&self, bytes: u64) -> Result<(), Problem> {
        let is_charged = bytes > LARGE_RESPONSE_BYTES && !self.is_local;
        let Some(caller) = self.caller.get().filter(|_| is_charged) else { return Ok(()) };
        let mut tables = self.admission.tables();
        if tables.response_memory.try_reserve(self.id, caller, bytes) {
            return Ok(());
        }
        tables.count_rejection("response_memory");
        let problem = Problem::new(Code::Busy, "too many large responses on this host have not been read yet");
        Err(problem.action("send fewer requests at a time"))
    }

    pub fn kind(&self) -> RequestKind {
        locked(&self.state.status).kind
    }

    pub fn revocation(&self) -> &Revocation {
        &self.state.revocation
    }

    /// Resets the HTTP/2 stream or the connection, and so discards what the client has not received yet.
    pub fn abort(&self) {
        self.state.abort.cancel();
    }

    /// Whether the request may read more of its body, of which it has `received_bytes`.
    pub fn check_body(&self, received_bytes: usize) -> Result<(), Problem> {
        if received_bytes > ANONYMOUS_BODY_MAX_BYTES
            && !self.is_local
            && locked(&self.state.status).access_check.is_none()
        {
            let why = format!("the body has more than {ANONYMOUS_BODY_MAX_BYTES} bytes");
            return Err(Problem::new(Code::BodyTooLarge, why));
        }
        self.revocation().problem().map_or(Ok(()), Err)
    }

    /// Completes when the request must stop waiting for its body: for all of it, or for the next part of a transfer.
    pub async fn body_deadline(self: Arc<Self>) -> Problem {
        let (setting, timeout) = client_timeout(&self.admission.limits, self.kind() == RequestKind::Transfer);
        if let Ok(problem) = tokio::time::timeout(timeout, self.revocation().revoked()).await {
            return problem;
        }
        self.admission.tables().count_rejection(setting);
        let why = format!("the request body is incomplete after {} s (`limits.{setting}`)", timeout.as_secs());
        Problem { status: 408, ..Problem::new(Code::BadRequest, why).action("send the request again") }
    }

    /// Records why the body was cut short, because its reader may take that for the end.
    pub fn fail_body(&self, problem: Problem) {
        let _ = self.body_failure.set(problem);
    }

    pub fn body_failure(&self) -> Option<Problem> {
        self.body_failure.get().cloned()
    }

    /// Starts or stops the time in which the client must take the next part of the response.
    pub fn set_waiting_for_client(&self, is_waiting: bool) {
        locked(&self.state.status).unread_since = is_waiting.then(Instant::now);
    }
}

impl Drop for AdmittedRequest {
    fn drop(&mut self) {
        // A sweep that is under way must not abort the connection's next request.
        *locked(&self.state.status) = RequestStatus::default();
        let mut tables = self.admission.tables();
        tables.quotas.close(self.id);
        tables.response_memory.release(self.id);
        tables.requests.remove(&self.id);
        if let Some(connection) = tables.connections.get_mut(&self.connection) {
            connection.requests -= 1;
            connection.idle_since = Instant::now();
        }
    }
}

fn busy_problem(full_quota: &Quota, limits: &Limits) -> Problem {
    let (reason, size) = full_quota.setting_and_limit(limits);
    let setting = if matches!(full_quota, Quota::CallerConnections(_)) { "requests_per_caller" } else { reason };
    let why = format!(
        "this host's limit on {} is reached (at most {size}; see `limits.{setting}`)",
        reason.replace('_', " ")
    );
    Problem::new(Code::Busy, why).action("close some, use another host, or raise the limit in hostd.toml")
}
