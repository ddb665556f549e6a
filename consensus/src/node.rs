//! One host's Raft node: the API through which hostd proposes commands, reads state, follows events and calls its
//! peers.
//!
//! - [`proposals`]: sends a command to the leader and returns its seq. [`forward`]: batches forwarded commands.
//! - [`reads`]: the applied fold, waiting for a seq, and linearizable reads from any host.
//! - [`members`]: membership steps, one at a time, and leader transfer. [`probe`]: which members respond now.
//! - [`handler`]: serves requests from peers. [`pull`]: fetches committed batches on a non-member.
//! - [`guard`]: makes an unhealthy leader step down, and triggers snapshots and purges.
//! - [`restored`]: keeps a host with a restored store out of quorums until it has caught up.
//! - [`status`]: status and metrics.
//!
//! Start at [`RaftNode::bootstrap`] for the first host of a site and [`RaftNode::start`] for every other start.

pub mod config;
mod forward;
mod guard;
mod handler;
mod members;
mod probe;
mod proposals;
mod pull;
mod reads;
mod restored;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{AsyncRuntime, Raft};
use statemachine::command::Request;
use statemachine::{Fold, HostId};
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub use self::config::{NodeConfig, Timers};
pub use self::guard::RaftHealthReport;
pub use self::handler::PeerHandler;
pub use self::members::MemberError;
pub use self::reads::ReadError;
use self::restored::LogVerification;
pub use self::status::{NodeMetrics, NodeStatus, PeerMetrics, Role};
use crate::decider::{Decider, DeciderLimits, Leadership, ProposeError};
use crate::feed::MembershipView;
use crate::machine::RESTORED_MARKER;
use crate::network::serve::RaftService;
use crate::network::{AddressBook, Network, NetworkLimits};
use crate::pki::{Identity, PkiError};
use crate::platform::Platform;
use crate::store::event_store::EventStore;
use crate::store::health::StoreHealth;
use crate::store::history::StateHistory;
use crate::store::snapshot::Snapshots;
use crate::store::state_machine::StateMachine;
use crate::store::{CloseSignal, Store, StoreError};
use crate::tasks;
use crate::transport::quic::keys::{KEYS_FILE, TransportKeys};
use crate::transport::quic::{QuicError, QuicTransport};
use crate::transport::{Peer, Transport};
use crate::types::{LogId, PeerAddress, TokioRuntime, TypeConfig};

/// The production node. A simulation uses [`RaftNode`] with its own runtime.
pub type Node = RaftNode<TokioRuntime>;
pub(crate) type RaftHandle<R> = Raft<TypeConfig<R>, StateMachine>;

/// How long the first host waits to elect itself.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub enum NodeError {
    #[error("the Raft timers are invalid")]
    Timers(#[source] openraft::ConfigError),
    #[error("cannot open the store of this host")]
    Store(#[from] StoreError),
    #[error("cannot start the transport")]
    Transport(#[from] QuicError),
    #[error("the host's keys cannot be read")]
    Keys(#[from] PkiError),
    #[error("the consensus core stopped: {why}")]
    Core { why: String },
    #[error("this site is already initialized; start this host without `init`")]
    AlreadyInitialised,
    #[error("the first command of the site was not accepted")]
    Genesis(#[source] ProposeError),
    #[error("this host did not become the leader of its own new site within {after_ms} ms")]
    NoFirstLeader { after_ms: u64 },
}

/// A handle to the Raft node. Clones are cheap and refer to the same node.
pub struct RaftNode<R: AsyncRuntime> {
    inner: Arc<NodeInner<R>>,
}

impl<R: AsyncRuntime> Clone for RaftNode<R> {
    fn clone(&self) -> Self {
        RaftNode { inner: self.inner.clone() }
    }
}

pub(crate) struct NodeInner<R: AsyncRuntime> {
    host: HostId,
    config: NodeConfig,
    platform: Platform,
    transport: Arc<dyn Transport>,
    raft: RaftHandle<R>,
    fold: watch::Receiver<Arc<Fold>>,
    events: Arc<EventStore>,
    history: StateHistory,
    snapshots: Arc<Snapshots>,
    health: Arc<StoreHealth>,
    closing: CloseSignal,
    decider: Decider,
    /// Commands that wait to be forwarded to the leader.
    forward_queues: forward::ForwardQueues,
    /// Reads that wait for a ReadIndex round.
    reads: mpsc::Sender<reads::PendingRead>,
    service: RaftService<R, StateMachine>,
    addresses: Arc<Addresses>,
    peer_handler: RwLock<Option<Arc<dyn PeerHandler>>>,
    /// The boottime in milliseconds of the last append or heartbeat from a leader, and of the last pull response from a
    /// member that knows the leader.
    leader_contact_ms: AtomicU64,
    last_pull_ms: AtomicU64,
    /// The membership as members report it, while this host is not a member.
    membership_view: watch::Sender<Option<MembershipView>>,
    /// The newest known membership entry that excludes this host. It overrides older entries in the local log.
    removed_at_log_id: Mutex<Option<LogId>>,
    /// On the leader, the boottime in milliseconds since which each host has been unreachable.
    unreachable_since_ms: Mutex<BTreeMap<HostId, u64>>,
    /// See [`RaftNode::set_allows_single_voter`].
    allows_single_voter: AtomicBool,
    log_verification: Mutex<LogVerification>,
    /// One membership change, or one command that takes a host down, at a time.
    membership_lock: tokio::sync::Mutex<()>,
    health_report: Mutex<RaftHealthReport>,
    stop: CancellationToken,
}

/// Host addresses from the fold, with the membership entry as fallback.
pub(crate) struct Addresses {
    fold: watch::Receiver<Arc<Fold>>,
    members: Mutex<BTreeMap<HostId, String>>,
}

impl AddressBook for Addresses {
    fn address(&self, host: HostId) -> Option<String> {
        if let Some(stored_host) = self.fold.borrow().state.hosts.get(&host) {
            return Some(stored_host.address.clone());
        }
        self.members.lock().unwrap_or_else(PoisonError::into_inner).get(&host).cloned()
    }
}

impl Node {
    /// Starts the first host of a new site. Exactly one host does this, once. `genesis` is its `SiteInit`.
    ///
    /// The call can be repeated after a power loss. It fails if the site already exists.
    pub async fn bootstrap(config: NodeConfig, identity: Identity, genesis: Request) -> Result<Node, NodeError> {
        let node = Node::start(config, identity).await?;
        node.initialise(genesis).await?;
        Ok(node)
    }

    /// Starts this host's node. A host that has just joined starts empty, and the leader contacts it.
    pub async fn start(config: NodeConfig, identity: Identity) -> Result<Node, NodeError> {
        Node::start_with(config, identity, Platform::real()).await
    }

    /// Like [`Node::start`], over real QUIC, but on a given platform, for example with another clock.
    /// The box makes this crate compile Raft, at its own optimization level (ADR 97).
    pub fn start_with(
        config: NodeConfig,
        identity: Identity,
        platform: Platform,
    ) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(async move {
            std::fs::create_dir_all(&config.data_dir).map_err(|source| PkiError::File {
                operation: "create",
                path: config.data_dir.clone(),
                source,
            })?;
            let keys = TransportKeys::load_or_create(&config.data_dir.join(KEYS_FILE), platform.entropy.as_ref())?;
            let transport = QuicTransport::listen(identity, config.listen, &keys)?;
            Node::start_on(config, platform, transport).await
        })
    }

    /// Whether a peer has rejected this host as removed. A host that was down during its removal never receives that
    /// log entry. A witness is not trusted with this, and a host that has a leader is still a member.
    pub fn is_rejected_as_removed(&self) -> bool {
        self.status().leader.is_none()
            && self
                .inner
                .transport
                .removal_reporters()
                .into_iter()
                .any(|host| !self.fold().state.is_restricted_witness(host))
    }
}

impl<R: AsyncRuntime> RaftNode<R> {
    /// Starts a node on a given platform and transport, for the simulation and tests.
    pub async fn start_on(
        config: NodeConfig,
        platform: Platform,
        transport: Arc<dyn Transport>,
    ) -> Result<RaftNode<R>, NodeError> {
        let host = transport.local_host();
        let is_restored = platform.disk.exists(&config.data_dir.join(RESTORED_MARKER)).map_err(StoreError::from)?;
        let raft_config = config.raft_config().map_err(NodeError::Timers)?;
        let raft_config = Arc::new(openraft::Config { enable_elect: !is_restored, ..raft_config });
        let store = Store::open_with(platform.clone(), &config.data_dir, config.store.clone()).await?;
        let fold = store.fold;
        let addresses = Arc::new(Addresses { fold: fold.clone(), members: Mutex::default() });
        let limits = NetworkLimits {
            append_timeout: Duration::from_millis(2 * config.timers.election_max_ms),
            snapshot_timeout: Duration::from_millis(config::SNAPSHOT_TIMEOUT_MS),
        };
        let network = Network::new(transport.clone(), addresses.clone(), config.address.clone(), limits);
        // Unboxed, this future would be part of every caller's future, and overflow the stacks of unoptimised tests.
        let raft = Box::pin(Raft::new(host.0, raft_config, network, store.log, store.state_machine))
            .await
            .map_err(|error| NodeError::Core { why: error.to_string() })?;
        let limits = DeciderLimits { entry_timeout: config.propose_timeout() };
        let (reads, reads_rx) = mpsc::channel(reads::READ_QUEUE_CAPACITY);
        let (membership_view, membership_view_rx) = watch::channel(None);
        let started_ms = platform.clock.boottime_ns() / 1_000_000;
        let stop = CancellationToken::new();
        let inner = Arc::new(NodeInner {
            host,
            forward_queues: forward::ForwardQueues::default(),
            reads,
            decider: Decider::start(
                &stop,
                raft.clone(),
                fold.clone(),
                membership_view_rx,
                platform.clock.clone(),
                limits,
            ),
            service: RaftService::new(raft.clone(), store.snapshot_files, transport.clone()),
            history: StateHistory::new(platform.clone(), store.snapshots.clone(), store.events.clone()),
            snapshots: store.snapshots,
            events: store.events,
            health: store.health,
            closing: store.closing,
            config,
            platform,
            transport,
            raft,
            fold,
            addresses,
            peer_handler: RwLock::default(),
            leader_contact_ms: AtomicU64::new(started_ms),
            last_pull_ms: AtomicU64::new(0),
            membership_view,
            removed_at_log_id: Mutex::default(),
            unreachable_since_ms: Mutex::default(),
            allows_single_voter: AtomicBool::new(true),
            log_verification: Mutex::new(if is_restored {
                LogVerification::Unverified
            } else {
                LogVerification::Complete
            }),
            membership_lock: tokio::sync::Mutex::default(),
            health_report: Mutex::default(),
            stop,
        });
        inner.transport.serve(Arc::new(handler::NodeHandler::new(&inner)));
        tasks::spawn("raft-guard", &inner.stop, guard::monitor(Arc::downgrade(&inner)));
        let read_rounds = reads::batch_read_rounds(Arc::downgrade(&inner), reads_rx);
        tasks::spawn("raft-reads", &inner.stop, read_rounds);
        let pull_loop = pull::run_pull_loop(Arc::downgrade(&inner));
        tasks::spawn("raft-pull", &inner.stop, pull_loop);
        if is_restored {
            let rejoin_task = inner.stop.clone().run_until_cancelled_owned(restored::rejoin(Arc::downgrade(&inner)));
            tasks::spawn_job("raft-rejoin", async move { rejoin_task.await.unwrap_or_default() });
        }
        Ok(RaftNode { inner })
    }

    /// Makes this host the only voter of a new cluster and proposes the first command.
    pub async fn initialise(&self, genesis: Request) -> Result<(), NodeError> {
        if self.fold().state.site.is_some() {
            return Err(NodeError::AlreadyInitialised);
        }
        let core_error = |error: String| NodeError::Core { why: error };
        let raft = &self.inner.raft;
        if !raft.is_initialized().await.map_err(|error| core_error(error.to_string()))? {
            let local_address = PeerAddress { address: self.inner.config.address.clone() };
            let members = BTreeMap::from([(self.inner.host.0, local_address)]);
            raft.initialize(members).await.map_err(|error| core_error(error.to_string()))?;
        }
        self.wait_to_lead(FIRST_ELECTION_TIMEOUT).await?;
        // An earlier run may have proposed it and lost power before the response. The barrier has applied it now.
        if self.fold().state.site.is_some() {
            return Err(NodeError::AlreadyInitialised);
        }
        self.propose(genesis).await.map_err(NodeError::Genesis)?;
        Ok(())
    }

    async fn wait_to_lead(&self, timeout: Duration) -> Result<(), NodeError> {
        let mut leadership = self.leadership();
        let becomes_leader = leadership.wait_for(|leadership| leadership.ready_session().is_some());
        match tokio::time::timeout(timeout, becomes_leader).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(NodeError::Core { why: "it stopped during the election".to_owned() }),
            Err(_) => Err(NodeError::NoFirstLeader { after_ms: timeout.as_millis() as u64 }),
        }
    }

    pub fn host(&self) -> HostId {
        self.inner.host
    }

    pub fn platform(&self) -> &Platform {
        &self.inner.platform
    }

    /// Whether this host is the leader, in which session, and whether it is ready. Leader tasks depend on this.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.decider.leadership()
    }

    /// The committed batches, for the event stream.
    pub fn events(&self) -> &Arc<EventStore> {
        &self.inner.events
    }

    /// Access to past states.
    pub fn history(&self) -> &StateHistory {
        &self.inner.history
    }

    /// Stops the node. No proposal, response or write happens after this returns.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.inner.transport.shutdown().await;
        if let Err(error) = self.inner.raft.try_shutdown().await {
            tracing::warn!("the consensus core did not shut down cleanly: {error}");
        }
    }

    /// Like [`Self::shutdown`], but the data directory can be reopened when this returns. Call it on the last handle,
    /// because other handles keep the store open.
    pub async fn close(self) {
        self.shutdown().await;
        let closing = self.inner.closing.clone();
        drop(self);
        closing.closed().await;
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    fn peer(&self, host: HostId) -> Option<Peer> {
        self.cache_member_addresses();
        self.addresses.address(host).map(|address| Peer { host, address })
    }

    fn boottime_ms(&self) -> u64 {
        self.platform.clock.boottime_ns() / 1_000_000
    }

    fn record_leader_contact(&self) {
        self.leader_contact_ms.store(self.boottime_ms(), Ordering::Relaxed);
    }

    /// The current leadership. A leader that has been silent for two election timeouts counts as unknown: openraft
    /// still reports it, because a failed pre-vote changes nothing.
    fn current_leadership(&self) -> Leadership {
        let leadership = *self.decider.leadership().borrow();
        let since_pull_ms = self.boottime_ms().saturating_sub(self.last_pull_ms.load(Ordering::Relaxed));
        let silence_ms = self.ms_since_leader_contact().min(since_pull_ms);
        match leadership {
            Leadership::Following { .. } if silence_ms > 2 * self.config.timers.election_max_ms => {
                Leadership::Following { leader: None }
            }
            unchanged => unchanged,
        }
    }

    /// The time since the last append from a leader.
    fn ms_since_leader_contact(&self) -> u64 {
        self.boottime_ms().saturating_sub(self.leader_contact_ms.load(Ordering::Relaxed))
    }

    fn current_leader(&self) -> Option<HostId> {
        match self.current_leadership() {
            Leadership::Leading { .. } => Some(self.host),
            Leadership::Following { leader } => leader,
        }
    }

    /// Caches the addresses of the membership entry, for hosts that are not in the fold yet.
    fn cache_member_addresses(&self) {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let members = membership.nodes().map(|(host, node)| (HostId(*host), node.address.clone())).collect();
        *self.addresses.members.lock().unwrap_or_else(PoisonError::into_inner) = members;
    }
}
