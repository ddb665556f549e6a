//! The task that serves one guest agent. It connects when a process in the guest has opened the port, sends the
//! observer's queries, reports facts, executes orders, and never leaves the guest frozen.

use std::future::Future;
use std::time::{Duration, SystemTime};

use hostd_api::guest::TrimmedFilesystem;
use statemachine::state::GuestFacts;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::AgentError;
use super::accounts::AccountRequest;
use super::client::GuestAgent;
use super::commands::{Command, FREEZE_TIMEOUT, ShutdownMode};
use super::exec::{ExecRequest, ExecStatus, GuestPid};
use super::freeze::{Elapsed, FreezeState, FrozenGuard, ThawReply};
use super::observer::{Query, QueryFailure, QueryResponse, QueryScheduler};
use super::responses::FilesystemUsage;

/// Capacity of a guest's order queue.
const REQUEST_QUEUE_CAPACITY: usize = 16;
/// Delay after a connection has failed or closed.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// Delay while the previous report has not been received yet.
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The channel for an order's result. The caller may have stopped waiting.
type ReplyTo<T> = oneshot::Sender<Result<T, AgentError>>;

#[derive(Debug)]
enum AgentRequest {
    Shutdown(ShutdownMode, ReplyTo<()>),
    SetTime(ReplyTo<()>),
    Exec(Box<ExecRequest>, ReplyTo<GuestPid>),
    ExecStatus(GuestPid, ReplyTo<ExecStatus>),
    Freeze(Duration, ReplyTo<FrozenGuard>),
    Account(AccountRequest, ReplyTo<Vec<String>>),
    Trim(ReplyTo<Vec<TrimmedFilesystem>>),
}

/// The connection state of the guest agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    /// No process in the guest has the port open.
    #[default]
    Absent,
    Up,
    /// Connected but not responding.
    Unresponsive,
}

/// A read-only view of the guest agent. None of it is recorded in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentView {
    pub health: Health,
    pub version: Option<String>,
    pub frozen: bool,
    pub filesystems: Vec<FilesystemUsage>,
}

/// Sends orders to one guest agent. Without a [`GuestAgentTask`], each fails with [`AgentError::NotConnected`].
#[derive(Debug, Clone)]
pub struct GuestAgentHandle(mpsc::Sender<AgentRequest>);

impl GuestAgentHandle {
    /// Requests a shutdown or reboot. This is more reliable than the power button, which a guest may ignore.
    pub async fn shutdown(&self, mode: ShutdownMode) -> Result<(), AgentError> {
        self.send_request(|reply| AgentRequest::Shutdown(mode, reply)).await
    }

    /// Sets the guest's clock to this host's. Needed after a pause, during which the guest's clock stops.
    pub async fn set_time(&self) -> Result<(), AgentError> {
        self.send_request(AgentRequest::SetTime).await
    }

    pub async fn exec(&self, request: ExecRequest) -> Result<GuestPid, AgentError> {
        request.check()?;
        self.send_request(|reply| AgentRequest::Exec(Box::new(request), reply)).await
    }

    pub async fn exec_status(&self, process: GuestPid) -> Result<ExecStatus, AgentError> {
        self.send_request(|reply| AgentRequest::ExecStatus(process, reply)).await
    }

    /// Freezes the guest's file systems, for `limit` at most ([`super::freeze::MAX_FROZEN_DURATION`]).
    pub async fn freeze(&self, limit: Duration) -> Result<FrozenGuard, AgentError> {
        self.send_request(|reply| AgentRequest::Freeze(limit, reply)).await
    }

    /// Returns the user's SSH keys after a request about keys.
    pub async fn manage_account(&self, request: AccountRequest) -> Result<Vec<String>, AgentError> {
        self.send_request(|reply| AgentRequest::Account(request, reply)).await
    }

    pub async fn trim(&self) -> Result<Vec<TrimmedFilesystem>, AgentError> {
        self.send_request(AgentRequest::Trim).await
    }

    async fn send_request<T>(&self, make_request: impl FnOnce(ReplyTo<T>) -> AgentRequest) -> Result<T, AgentError> {
        let (reply, response) = oneshot::channel();
        self.0.send(make_request(reply)).await.map_err(|_| AgentError::NotConnected)?;
        response.await.unwrap_or(Err(AgentError::NotConnected))
    }
}

/// The state of the task that serves one guest agent.
#[derive(Debug)]
pub struct GuestAgentTask<C> {
    connect: C,
    /// Whether a process in the guest has the port open, from the VMM's status.
    port_open: watch::Receiver<bool>,
    facts: mpsc::Sender<GuestFacts>,
    view: watch::Sender<AgentView>,
    requests: mpsc::Receiver<AgentRequest>,
    query_scheduler: QueryScheduler,
    freeze: FreezeState,
    guard_released: Option<oneshot::Receiver<ThawReply>>,
    started: Instant,
}

/// The caller's ends of an attendant's channels.
#[derive(Debug)]
pub struct GuestAgentChannels {
    pub handle: GuestAgentHandle,
    pub view: watch::Receiver<AgentView>,
    /// Facts to report: rare, and each differs from the one before.
    pub facts: mpsc::Receiver<GuestFacts>,
}

/// The task's channels have closed, because the guest is gone.
struct ChannelsClosed;

/// An event that wakes the idle task.
enum Wakeup {
    Request(AgentRequest),
    /// The guard was released, or dropped if there is no reply channel.
    GuardReleased(Option<ThawReply>),
    PortChanged,
    Timer,
}

impl<C, F, S, E> GuestAgentTask<C>
where
    C: FnMut() -> F,
    F: Future<Output = Result<S, E>>,
    S: AsyncRead + AsyncWrite + Unpin,
    E: std::fmt::Display,
{
    /// `connect` opens a stream to the agent's port. `known` holds the facts that were last reported for this guest.
    pub fn new(
        connect: C,
        port_open: watch::Receiver<bool>,
        reported_facts: Option<GuestFacts>,
    ) -> (GuestAgentTask<C>, GuestAgentChannels) {
        let (request_sender, requests) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let (view, view_receiver) = watch::channel(AgentView::default());
        // One report may wait; the next comes half a minute later.
        let (facts, facts_receiver) = mpsc::channel(1);
        let query_scheduler = QueryScheduler::new(reported_facts);
        let (freeze, guard_released, started) = (FreezeState::default(), None, Instant::now());
        let task = GuestAgentTask {
            connect,
            port_open,
            facts,
            view,
            requests,
            query_scheduler,
            freeze,
            guard_released,
            started,
        };
        (
            task,
            GuestAgentChannels { handle: GuestAgentHandle(request_sender), view: view_receiver, facts: facts_receiver },
        )
    }

    /// Runs until the sender of `open`, or all order senders, are dropped.
    pub async fn run(mut self) {
        let _ = self.connect_loop().await;
    }

    async fn connect_loop(&mut self) -> Result<(), ChannelsClosed> {
        loop {
            self.reject_requests_until_open().await?;
            match (self.connect)().await {
                Ok(stream) => {
                    let mut agent = GuestAgent::new(stream);
                    let close_reason = self.serve_connection(&mut agent).await;
                    self.on_disconnected();
                    let close_reason = close_reason?;
                    tracing::debug!("the guest agent connection closed: {close_reason}");
                }
                Err(error) => tracing::debug!("cannot connect to the guest agent's port: {error}"),
            }
            let delay = tokio::time::sleep(RECONNECT_DELAY);
            tokio::pin!(delay);
            loop {
                tokio::select! {
                    () = &mut delay => break,
                    order = self.requests.recv() => self.reject(order)?,
                }
            }
        }
    }

    async fn reject_requests_until_open(&mut self) -> Result<(), ChannelsClosed> {
        while !*self.port_open.borrow_and_update() {
            tokio::select! {
                port_changed = self.port_open.changed() => port_changed.map_err(|_| ChannelsClosed)?,
                order = self.requests.recv() => self.reject(order)?,
            }
        }
        Ok(())
    }

    fn reject(&self, request: Option<AgentRequest>) -> Result<(), ChannelsClosed> {
        // Dropping the reply channel fails the order with `Absent`.
        request.map(drop).ok_or(ChannelsClosed)
    }

    fn now(&self) -> Elapsed {
        self.started.elapsed()
    }

    fn on_disconnected(&mut self) {
        self.query_scheduler.on_disconnected();
        self.freeze.on_disconnected(self.now());
        // Invalidate the guard, so that its holder learns that the freeze is unreliable.
        self.guard_released = None;
        let frozen = self.freeze.is_frozen();
        self.view.send_modify(|view| *view = AgentView { frozen, ..AgentView::default() });
    }

    /// Serves the connection until it ends, and returns the cause.
    async fn serve_connection(&mut self, agent: &mut GuestAgent<S>) -> Result<AgentError, ChannelsClosed> {
        self.query_scheduler.on_connected(self.now());
        let mut freeze_checked = false;
        loop {
            let now = self.now();
            // A frozen agent rejects everything that might touch a disk, and a freeze is short.
            let query = self.query_scheduler.due_query(now).filter(|_| !self.freeze.is_frozen());
            let step_result = if self.freeze.is_thaw_due(now) {
                self.thaw(agent, None).await
            } else if let Some(query) = query {
                let result = self.query(agent, query).await;
                if !freeze_checked && query == Query::Info && result.is_ok() {
                    freeze_checked = true;
                    self.check_frozen(agent).await
                } else {
                    result
                }
            } else {
                self.publish();
                match self.wait().await? {
                    Wakeup::Request(request) => self.execute(agent, request).await,
                    Wakeup::GuardReleased(reply) => self.thaw(agent, reply).await,
                    Wakeup::PortChanged if !*self.port_open.borrow() => return Ok(AgentError::Closed),
                    Wakeup::PortChanged | Wakeup::Timer => Ok(()),
                }
            };
            match step_result {
                Err(error) if error.needs_reconnect() => return Ok(error),
                _ => {}
            }
        }
    }

    /// Publishes the view and any due report.
    fn publish(&mut self) {
        let health = if self.query_scheduler.is_unresponsive() { Health::Unresponsive } else { Health::Up };
        let frozen = self.freeze.is_frozen();
        self.view.send_if_modified(|view| {
            let changed = (view.health, view.frozen) != (health, frozen);
            (view.health, view.frozen) = (health, frozen);
            changed
        });
        // If the receiver has not taken the last report, this one is sent later.
        if let Ok(permit) = self.facts.try_reserve()
            && let Some(facts) = self.query_scheduler.take_report(self.started.elapsed())
        {
            permit.send(facts);
        }
    }

    async fn wait(&mut self) -> Result<Wakeup, ChannelsClosed> {
        let now = self.now();
        let next_query = self.query_scheduler.next_wakeup().filter(|_| !self.freeze.is_frozen());
        let wake_at = next_query.into_iter().chain(self.freeze.next_thaw_at()).min().unwrap_or(now + RECONNECT_DELAY);
        // Avoid a busy loop while a report is due but the channel is full.
        let min_delay = if self.facts.capacity() == 0 { REPORT_RETRY_DELAY } else { Duration::ZERO };
        let wake_at = wake_at.max(now + min_delay);
        let timer = tokio::time::sleep_until(self.started + wake_at);
        let released = async {
            match &mut self.guard_released {
                Some(released) => released.await.ok(),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            order = self.requests.recv() => order.map(Wakeup::Request).ok_or(ChannelsClosed),
            reply = released => {
                self.guard_released = None;
                Ok(Wakeup::GuardReleased(reply))
            }
            port_changed = self.port_open.changed() => port_changed.map(|()| Wakeup::PortChanged).map_err(|_| ChannelsClosed),
            () = timer => Ok(Wakeup::Timer),
        }
    }

    async fn query(&mut self, agent: &mut GuestAgent<S>, query: Query) -> Result<(), AgentError> {
        let response = match query {
            Query::Info => agent.info().await.map(|info| {
                self.view.send_if_modified(|view| {
                    std::mem::replace(&mut view.version, info.version.clone()) != info.version
                });
                QueryResponse::Info(info.supported)
            }),
            Query::Ping => agent.ping().await.map(|()| QueryResponse::Pong),
            Query::HostName => agent.host_name().await.map(QueryResponse::HostName),
            Query::Os => agent.os().await.map(QueryResponse::Os),
            Query::Interfaces => agent.interfaces().await.map(QueryResponse::Interfaces),
            Query::Filesystems => agent.filesystems().await.map(|(filesystems, usages)| {
                self.view.send_if_modified(|view| std::mem::replace(&mut view.filesystems, usages.clone()) != usages);
                QueryResponse::Filesystems(filesystems)
            }),
        };
        let now = self.now();
        match response {
            Ok(response) => {
                self.query_scheduler.on_response(response, now);
                Ok(())
            }
            Err(error) => {
                let is_timeout = matches!(error, AgentError::Timeout { .. });
                self.query_scheduler.on_failure(
                    query,
                    if is_timeout { QueryFailure::Timeout } else { QueryFailure::Rejected },
                    now,
                );
                tracing::debug!("guest agent query failed: {error}");
                Err(error)
            }
        }
    }

    /// Checks for a freeze left by an earlier connection, of this hostd or a previous one.
    async fn check_frozen(&mut self, agent: &mut GuestAgent<S>) -> Result<(), AgentError> {
        match agent.is_frozen().await {
            Ok(frozen) => {
                if frozen {
                    tracing::warn!("found a guest with frozen file systems; thawing them");
                }
                self.freeze.on_status(frozen, self.now());
                Ok(())
            }
            // An agent without freeze support cannot have frozen anything.
            Err(AgentError::Unsupported { .. }) => {
                self.freeze.on_thawed();
                Ok(())
            }
            Err(error) => {
                // The state is unknown, and an extra thaw is harmless.
                self.freeze.schedule_thaw(self.now());
                Err(error)
            }
        }
    }

    async fn execute(&mut self, agent: &mut GuestAgent<S>, agent_request: AgentRequest) -> Result<(), AgentError> {
        if self.freeze.is_frozen() {
            agent_request.reject(AgentError::Frozen);
            return Ok(());
        }
        match agent_request {
            AgentRequest::Shutdown(mode, reply) => reply_with(reply, agent.shutdown(mode).await),
            AgentRequest::SetTime(reply) => {
                // This order follows a pause, during which the pings timed out and backed off.
                self.query_scheduler.on_resumed(self.now());
                reply_with(reply, agent.set_time(SystemTime::now()).await)
            }
            AgentRequest::Exec(request, reply) => reply_with(reply, agent.exec(&request).await),
            AgentRequest::ExecStatus(process, reply) => reply_with(reply, agent.exec_status(process).await),
            AgentRequest::Freeze(limit, reply) => self.freeze(agent, limit, reply).await,
            AgentRequest::Account(request, reply) => reply_with(reply, agent.execute_account_request(&request).await),
            AgentRequest::Trim(reply) => reply_with(reply, self.trim(agent).await),
        }
    }

    /// Rejects other orders meanwhile, which would otherwise run long after their callers have timed out.
    async fn trim(&mut self, agent: &mut GuestAgent<S>) -> Result<Vec<TrimmedFilesystem>, AgentError> {
        let mut trimming = std::pin::pin!(agent.trim());
        loop {
            tokio::select! {
                result = &mut trimming => return result,
                order = self.requests.recv() => order.ok_or(AgentError::Closed)?.reject(AgentError::Trimming),
                changed = self.port_open.changed() => {
                    if changed.is_err() || !*self.port_open.borrow() {
                        return Err(AgentError::Closed);
                    }
                }
            }
        }
    }

    async fn freeze(
        &mut self,
        agent: &mut GuestAgent<S>,
        limit: Duration,
        reply: ReplyTo<FrozenGuard>,
    ) -> Result<(), AgentError> {
        // Never freeze unless thaw is supported too.
        if let Some(command) = [Command::Freeze, Command::Thaw].into_iter().find(|command| !agent.supports(*command)) {
            let _ = reply.send(Err(AgentError::Unsupported { command }));
            return Ok(());
        }
        self.freeze.on_freeze_requested(self.now(), FREEZE_TIMEOUT, limit);
        // The guest's services stall long before the response, which liveness probes must know.
        self.publish();
        match agent.freeze().await {
            Ok(filesystems) => {
                self.freeze.on_frozen(self.now(), limit);
                let (guard, released) = FrozenGuard::new(filesystems);
                self.guard_released = Some(released);
                // If the caller has stopped waiting, the guard is dropped here, which triggers a thaw as usual.
                let _ = reply.send(Ok(guard));
                Ok(())
            }
            Err(error) => {
                // Some of its file systems may be frozen.
                self.freeze.schedule_thaw(self.now());
                reply_with(reply, Err(error))
            }
        }
    }

    /// Thaws, and then repeats all queries, because the frozen agent rejected most of them.
    async fn thaw(&mut self, agent: &mut GuestAgent<S>, reply: Option<ThawReply>) -> Result<(), AgentError> {
        // Any guard is invalid from here on.
        self.guard_released = None;
        self.freeze.schedule_thaw(self.now());
        let thawed = agent.thaw().await;
        let now = self.now();
        match &thawed {
            Ok(_) => {
                self.freeze.on_thawed();
                self.query_scheduler.on_connected(now);
            }
            // An agent without thaw support was never sent a freeze.
            Err(AgentError::Unsupported { .. }) => self.freeze.on_thawed(),
            Err(error) => {
                tracing::warn!("thaw failed, so the guest's file systems may still be frozen; retrying: {error}");
                self.freeze.on_thaw_failed(now);
            }
        }
        match reply {
            Some(reply) => reply_with(reply, thawed),
            None => thawed.map(|_| ()),
        }
    }
}

impl AgentRequest {
    fn reject(self, error: AgentError) {
        match self {
            AgentRequest::Shutdown(_, reply) | AgentRequest::SetTime(reply) => drop(reply.send(Err(error))),
            AgentRequest::Exec(_, reply) => drop(reply.send(Err(error))),
            AgentRequest::ExecStatus(_, reply) => drop(reply.send(Err(error))),
            AgentRequest::Freeze(_, reply) => drop(reply.send(Err(error))),
            AgentRequest::Account(_, reply) => drop(reply.send(Err(error))),
            AgentRequest::Trim(reply) => drop(reply.send(Err(error))),
        }
    }
}

/// Sends the result to the caller. Returns an error only if the connection has ended.
fn reply_with<T>(reply: ReplyTo<T>, result: Result<T, AgentError>) -> Result<(), AgentError> {
    let needs_reconnect = result.as_ref().is_err_and(AgentError::needs_reconnect);
    let _ = reply.send(result);
    if needs_reconnect { Err(AgentError::Closed) } else { Ok(()) }
}
