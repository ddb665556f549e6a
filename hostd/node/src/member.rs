//! This host as a member of a site: its Raft node, its identity, and the reads and writes that the rest of hostd uses.
//!
//! Built by [`Member::start`] after `init`, after `join`, and at every start with an identity on disk. Handlers use
//! [`Member::propose`] for writes and [`Member::read`] for reads.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::{Leadership, ProposeError};
use consensus::node::{Node, NodeConfig, NodeError, ReadError, Timers};
use consensus::pki::Identity;
use consensus::platform::Platform;
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::event::EventView;
use hostd_api::problem::Code;
use hostd_api::read::{Consistency, ReadQuery};
use hostd_api::status::Role;
use hostd_api::write::WriteResponse;
use statemachine::command::{Actor, Command, IdempotencyKey, Request};
use statemachine::fold::{CommandResponse, Decision};
use statemachine::{Fold, HostId, Seq, SiteId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::auth::{AuthError, Caller, Right};
use crate::background::{NO_PERIOD, Pass, PassResult, Task, TaskDriver};
use crate::ca::CaKeyStore;
use crate::certificates::Certificates;
use crate::config::Config;
use crate::journal;
use crate::known_peers::{self, PeerReports};
use crate::metrics::Metrics;
use crate::past;
use crate::peer::{PeerClients, Router};
use crate::preflight::{self, UnresponsiveHosts};

const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// A write waits this long for a leader, failover included.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long to wait until this host has applied `min_seq`, or the seq of a write that it forwarded.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Member {
    node: Node,
    identity: Identity,
    peers: PeerClients,
    ca_key_store: CaKeyStore,
    /// A join and the background task both fetch the keys.
    pub(crate) sealing_keys_lock: tokio::sync::Mutex<()>,
    certificates: Certificates,
    pub metrics: Arc<Metrics>,
    /// Name and address from `hostd.toml`.
    configured_name_and_address: (String, String),
    pub(crate) reported_addresses: PeerReports<SocketAddr>,
    /// By task name.
    pub(crate) reported_task_errors: PeerReports<BTreeMap<String, String>>,
    tasks: TaskDriver,
    data_dir: PathBuf,
    cancel_token: CancellationToken,
}

/// Raft as the API shows it.
#[derive(Debug, Clone)]
pub struct RaftView {
    pub role: Role,
    pub leader: Option<HostId>,
    pub voters: Vec<HostId>,
    pub learners: Vec<HostId>,
}

impl Member {
    /// Starts the node: as the first host of a new site if `genesis` is given, otherwise from the state on disk.
    pub async fn start(
        config: &Config,
        identity: Identity,
        genesis: Option<Request>,
        platform: Platform,
        metrics: Arc<Metrics>,
        cancel_token: CancellationToken,
    ) -> Result<Arc<Member>, NodeError> {
        let node_config = node_config(config);
        let node = match genesis {
            None => Node::start_with(node_config, identity.clone(), platform).await?,
            Some(genesis) => {
                let node = Node::start_with(node_config, identity.clone(), platform).await?;
                match node.initialise(genesis).await {
                    // An earlier run committed the genesis but lost power before recording that.
                    Ok(()) | Err(NodeError::AlreadyInitialised) => node,
                    Err(error) => {
                        node.shutdown().await;
                        return Err(error);
                    }
                }
            }
        };
        let ca_key_store = CaKeyStore::new(config.identity_dir(), identity.clone(), node.clone());
        let member = Member {
            peers: PeerClients::new(identity.clone()),
            ca_key_store: ca_key_store.clone(),
            sealing_keys_lock: tokio::sync::Mutex::default(),
            certificates: Certificates::new(config.identity_dir(), identity.clone()),
            node,
            identity,
            metrics,
            configured_name_and_address: (config.name.clone(), config.address.to_string()),
            reported_addresses: PeerReports::new(),
            reported_task_errors: PeerReports::new(),
            tasks: TaskDriver::from_environment(cancel_token.clone()),
            data_dir: config.data_dir.clone(),
            cancel_token,
        };
        let member = Arc::new(member);
        journal::set_fold_source(member.node.watch_fold());
        member.tasks.spawn(ca_key_store.task());
        let state = (member.clone(), None::<HostId>);
        let leader_metrics_task = Task::new("leader-metrics", NO_PERIOD, state, |(member, last_leader)| {
            count_leader_change(member, last_leader).boxed()
        });
        member.tasks.spawn(leader_metrics_task.on_change(member.node.leadership()));
        Ok(member)
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The identity at startup. [`Member::certificates`] has the renewed certificates.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn peers(&self) -> &PeerClients {
        &self.peers
    }

    pub fn ca_key_store(&self) -> &CaKeyStore {
        &self.ca_key_store
    }

    /// The current certificates of this host.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Name and address from `hostd.toml`.
    pub fn configured_name_and_address(&self) -> &(String, String) {
        &self.configured_name_and_address
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub fn local_host_id(&self) -> HostId {
        self.identity.host()
    }

    pub fn site(&self) -> SiteId {
        self.identity.site()
    }

    /// The state that this host has applied.
    pub fn current_fold(&self) -> Arc<Fold> {
        self.node.fold()
    }

    /// Wall-clock time, only for comparison with timestamps. No rule may depend on it.
    pub fn now_ms(&self) -> u64 {
        self.node.platform().clock.wall_ms()
    }

    /// Canceled when this host stops being a member, or hostd stops.
    pub fn cancel_token(&self) -> &CancellationToken {
        &self.cancel_token
    }

    /// The driver of the background tasks that end with [`Member::cancel_token`].
    pub fn tasks(&self) -> &TaskDriver {
        &self.tasks
    }

    /// Sends a command to the leader and retries across leader changes. Every command gets an idempotency key, the
    /// caller's or a generated one, so that a retry is safe even if the first attempt was committed.
    /// The box makes this crate compile it, instead of each caller (ADR 97).
    pub fn propose(
        &self,
        actor: Actor,
        idempotency: Option<IdempotencyKey>,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandResponse, Problem>> {
        Box::pin(self.propose_with_retries(actor, idempotency, command))
    }

    async fn propose_with_retries(
        &self,
        actor: Actor,
        idempotency: Option<IdempotencyKey>,
        command: Command,
    ) -> Result<CommandResponse, Problem> {
        self.reject_if_removed()?;
        let command = self.with_preflight_results(command).await?;
        let idempotency = idempotency.or_else(|| Some(random_idempotency_key()));
        let request = Request { actor, origin: self.local_host_id(), idempotency, command };
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let outcome = loop {
            let outcome = self.propose_to_this_leader(&request).await;
            let is_final = matches!(outcome, Ok(_) | Err(ProposeError::Rejected(_)));
            if is_final || Instant::now() + WRITE_RETRY_DELAY >= deadline {
                break outcome;
            }
            tokio::time::sleep(WRITE_RETRY_DELAY).await;
        };
        self.metrics.raft_proposals.with_label_values(&[outcome_name(&outcome)]).inc();
        let response = outcome.map_err(proposal_problem)?;
        // Let the caller's next read on this host see the write. It is already committed, so a timeout is not an error.
        if self.node.wait_applied(response.seq, CATCH_UP_TIMEOUT).await.is_err() {
            tracing::warn!(seq = %response.seq, "this host is behind the leader");
        }
        Ok(response)
    }

    /// Dry run: decides a command on this host without proposing it, and returns the resulting events or the rejection.
    pub async fn dry_run_command(&self, actor: Actor, command: Command) -> Result<WriteResponse, Problem> {
        let command = self.with_preflight_results(command).await?;
        self.dry_run_commands(actor, vec![command]).await
    }

    /// Adds the results of the hosts' preflight checks to a command that places a VM. The future is boxed, because it
    /// would otherwise be copied as part of every request handler.
    async fn with_preflight_results(&self, command: Command) -> Result<Command, Problem> {
        let _slot =
            if preflight::places_vm(&command) { Some(preflight::PLACEMENT_LIMIT.acquire().await?) } else { None };
        Ok(Box::pin(preflight::with_preflight_results(&self.node, command, &mut UnresponsiveHosts::new())).await)
    }

    /// Dry run of several commands, each on the state that the previous ones would produce.
    pub async fn dry_run_commands(&self, actor: Actor, commands: Vec<Command>) -> Result<WriteResponse, Problem> {
        let request =
            |command| Request { actor: actor.clone(), origin: self.local_host_id(), idempotency: None, command };
        self.dry_run(commands.into_iter().map(request).collect()).await
    }

    /// [`Member::dry_run_commands`] for requests of different actors and hosts.
    pub async fn dry_run(&self, requests: Vec<Request>) -> Result<WriteResponse, Problem> {
        let mut fold = Fold::clone(&*self.read_linearizable().await?);
        let (seq, mut events) = (fold.head.seq, Vec::new());
        for request in requests {
            match fold.decide(&request, self.now_ms()) {
                Decision::Batch { batch, encoded, .. } => {
                    Box::pin(self.node.check_quorum(&request.command)).await.map_err(|why| Problem::from(&why))?;
                    fold.apply_encoded(&encoded).map_err(|why| Problem::new(Code::Internal, why.to_string()))?;
                    events.extend(EventView::of_batch(self.site(), &batch));
                }
                Decision::NoChange(_) => {}
                Decision::Rejected(rejection) => return Err(Problem::from(&rejection)),
            }
        }
        Ok(WriteResponse { seq, id: None, events: Some(events) })
    }

    /// A removed host sees no leader, so report the removal instead of that symptom.
    fn reject_if_removed(&self) -> Result<(), Problem> {
        match self.current_fold().state.removed_hosts.get(&self.local_host_id()) {
            Some(removed_at) => Err(AuthError::Removed { host: self.local_host_id(), at: *removed_at }.into()),
            None if self.node.is_rejected_as_removed() => {
                let problem = Problem::new(Code::Forbidden, "this host was removed from its site");
                Err(problem.action("run `quorate leave` on it, and join it with a new token"))
            }
            None => Ok(()),
        }
    }

    /// One attempt. Connections to a leader that lost power stay open until they time out, so a leader change ends the
    /// wait.
    async fn propose_to_this_leader(&self, request: &Request) -> Result<CommandResponse, ProposeError> {
        let local_host = self.local_host_id();
        let leader_of = |leadership: &Leadership| match leadership {
            Leadership::Leading { .. } => Some(local_host),
            Leadership::Following { leader } => *leader,
        };
        let mut leadership = self.node.leadership();
        let target = leader_of(&leadership.borrow());
        tokio::select! {
            biased;
            result = self.node.propose(request.clone()) => result,
            changed = leadership.wait_for(|latest| target.is_some() && leader_of(latest).is_some_and(|leader| Some(leader) != target)) => {
                drop(changed);
                Err(ProposeError::Retry { why: "the leader changed".to_owned() })
            }
        }
    }

    /// Returns the state at the consistency level or past point that the query specifies.
    pub async fn read(&self, query: &ReadQuery) -> Result<Arc<Fold>, Problem> {
        if let Some(at) = query.at {
            // Boxed, so that the common reads do not copy this large future.
            return Box::pin(past::fold_at(&self.node, at)).await;
        }
        if query.consistency == Some(Consistency::Linearizable) {
            self.read_linearizable().await?;
        }
        if let Some(seq) = query.min_seq {
            self.catch_up(seq).await?;
        }
        Ok(self.current_fold())
    }

    pub async fn read_linearizable(&self) -> Result<Arc<Fold>, Problem> {
        self.reject_if_removed()?;
        self.node.read_index().await.map_err(read_problem)?;
        Ok(self.current_fold())
    }

    /// The linearizable read that precedes a write. Like the write itself, it waits for an election, and its failure
    /// counts as a failed proposal.
    pub async fn read_before_write(&self) -> Result<Arc<Fold>, Problem> {
        self.reject_if_removed()?;
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let error = loop {
            match self.node.read_index().await {
                Ok(_) => return Ok(self.current_fold()),
                Err(error) if Instant::now() + WRITE_RETRY_DELAY >= deadline => break error,
                Err(_) => tokio::time::sleep(WRITE_RETRY_DELAY).await,
            }
        };
        let (outcome, problem) = match error {
            ReadError::NoLeader => ("no_leader", proposal_problem(ProposeError::NoLeader)),
            error => ("retry", Problem::new(Code::Retry, error.to_string())),
        };
        self.metrics.raft_proposals.with_label_values(&[outcome]).inc();
        Err(problem)
    }

    /// Waits until this host has applied `seq`.
    pub async fn catch_up(&self, seq: Seq) -> Result<Arc<Fold>, Problem> {
        self.node.wait_applied(seq, CATCH_UP_TIMEOUT).await.map_err(read_problem)
    }

    /// Checks that an authenticated caller still has `right`. Long-lived streams call this repeatedly.
    pub fn recheck_access(&self, caller: Caller, right: Right) -> Result<(), Problem> {
        Ok(caller.revalidate(&self.current_fold().state, self.now_ms())?.require(right)?)
    }

    /// The caller's name as events show it, for actions that bypass the log.
    pub fn caller_name(&self, caller: Caller) -> String {
        hostd_api::event::actor_name(&caller.audit_actor(&self.current_fold().state, self.local_host_id(), None))
    }

    pub fn raft_view(&self) -> RaftView {
        let status = self.node.status();
        let role = match status.role {
            consensus::node::Role::Leader => Role::Leader,
            consensus::node::Role::Follower => Role::Follower,
            consensus::node::Role::Candidate => Role::Candidate,
            consensus::node::Role::Learner => Role::Learner,
            consensus::node::Role::NonMemberReplica => Role::Puller,
        };
        RaftView { role, leader: status.leader, voters: status.voters, learners: status.learners }
    }

    /// Transfers leadership to a voter that responds, if this host is the leader, and waits for the new leader.
    pub async fn transfer_leadership(&self) {
        let raft = self.raft_view();
        if raft.role != Role::Leader {
            return;
        }
        let mut voters = raft.voters.into_iter();
        loop {
            let Some(successor) = voters.find(|voter| *voter != self.local_host_id()) else { return };
            match self.node.transfer_leader(successor).await {
                Ok(()) => break,
                Err(error) => tracing::warn!(%error, "leadership transfer failed"),
            }
        }
        let mut leadership = self.node.leadership();
        let new_leader_elected = leadership.wait_for(
            |leadership| matches!(leadership, Leadership::Following { leader: Some(leader) } if *leader != self.local_host_id()),
        );
        let _ = tokio::time::timeout(NEW_LEADER_TIMEOUT, new_leader_elected).await;
    }

    /// Stops the node of this process. Guests keep running.
    pub async fn stop(&self) {
        self.cancel_token.cancel();
        // Break the reference cycle between the node and its handlers.
        self.node.set_peer_handler(Arc::new(Router::new()));
        self.node.shutdown().await;
    }
}

/// A unique idempotency key. It is used for only one request, so the body hash is irrelevant.
fn random_idempotency_key() -> IdempotencyKey {
    IdempotencyKey { key: format!("hostd-{}", uuid::Uuid::new_v4()), body_hash: [0; 32] }
}

fn node_config(config: &Config) -> NodeConfig {
    let mut node = NodeConfig::new(config.raft_dir(), config.listen(), config.address.to_string());
    node.peers = known_peers::read(&config.identity_dir());
    node.timers = Timers {
        heartbeat_ms: config.timers.heartbeat_ms,
        election_min_ms: config.timers.election_min_ms,
        election_max_ms: config.timers.election_max_ms,
    };
    node.snapshot_interval_entries = config.raft.snapshot_every_entries;
    node.retained_log_entries = config.raft.keep_behind_snapshot_entries;
    node
}

async fn count_leader_change(member: &Member, last_leader: &mut Option<HostId>) -> PassResult {
    let leader = member.node.status().leader;
    if leader.is_some() && leader != *last_leader {
        member.metrics.raft_leader_changes.inc();
        *last_leader = leader;
    }
    Ok(Pass::Done)
}

fn outcome_name(outcome: &Result<CommandResponse, ProposeError>) -> &'static str {
    match outcome {
        Ok(_) => "ok",
        Err(ProposeError::Rejected(_)) => "rejected",
        Err(ProposeError::Retry { .. }) => "retry",
        Err(ProposeError::Busy { .. }) => "busy",
        Err(ProposeError::NoLeader | ProposeError::NotLeader { .. }) => "no_leader",
    }
}

fn proposal_problem(error: ProposeError) -> Problem {
    let code = match &error {
        ProposeError::Rejected(rejection) => return Problem::from(&**rejection),
        ProposeError::Retry { .. } => Code::Retry,
        ProposeError::Busy { .. } => Code::Busy,
        ProposeError::NoLeader | ProposeError::NotLeader { .. } => Code::NoLeader,
    };
    Problem::new(code, error.to_string())
}

fn read_problem(error: ReadError) -> Problem {
    let code = match error {
        ReadError::NoLeader => Code::NoLeader,
        ReadError::NotConfirmed { .. } => Code::Retry,
        ReadError::Lagging { .. } => Code::NotCaughtUp,
    };
    Problem::new(code, error.to_string())
}
