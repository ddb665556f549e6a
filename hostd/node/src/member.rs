//! This host as a member of a site: its node, its identity, and what everything else in hostd asks of them.
//!
//! Built by [`Member::start`] after `init`, after `join`, and at every start with an identity on disk. Handlers use
//! [`Member::propose`] for writes and [`Member::read`] for reads.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::{Leadership, ProposeError};
use consensus::node::{Node, NodeConfig, NodeError, ReadError, Timers};
use consensus::pki::Identity;
use consensus::platform::Platform;
use consensus::tasks;
use hostd_api::Problem;
use hostd_api::event::EventView;
use hostd_api::problem::Code;
use hostd_api::read::{Consistency, ReadQuery};
use hostd_api::status::Role;
use hostd_api::write::WriteAnswer;
use statemachine::command::{Actor, Command, IdempotencyKey, Request};
use statemachine::fold::{Answer, Decision};
use statemachine::{Fold, HostId, Seq, SiteId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::auth::{Caller, Refusal, Right};
use crate::authority::Authority;
use crate::certificates::Certificates;
use crate::config::Config;
use crate::journal;
use crate::known_peers;
use crate::metrics::Metrics;
use crate::past;
use crate::peer::{PeerClients, Router};
use crate::placing::{self, Silent};

/// A write waits this long for a leader, failover included.
const WRITE_PATIENCE: Duration = Duration::from_secs(5);
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// `min_seq` is waited for this long, and a write's own seq on the host that answers.
const CATCH_UP: Duration = Duration::from_secs(5);

pub struct Member {
    node: Node,
    identity: Identity,
    peers: PeerClients,
    authority: Authority,
    certificates: Certificates,
    pub metrics: Arc<Metrics>,
    /// Name and address by `hostd.toml`.
    configured: (String, String),
    pub(crate) reported_addresses: known_peers::ReportedAddresses,
    data_dir: PathBuf,
    cancel: CancellationToken,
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
    /// Starts the node: as the first host of a new site when `genesis` is given, else as what the disk says.
    pub async fn start(
        config: &Config,
        identity: Identity,
        genesis: Option<Request>,
        platform: Platform,
        metrics: Arc<Metrics>,
        cancel: CancellationToken,
    ) -> Result<Arc<Member>, NodeError> {
        let node_config = node_config(config);
        let node = match genesis {
            None => Node::start_with(node_config, identity.clone(), platform).await?,
            Some(genesis) => {
                let node = Node::start_with(node_config, identity.clone(), platform).await?;
                match node.initialise(genesis).await {
                    // Committed in a former life that lost power before it could note so.
                    Ok(()) | Err(NodeError::AlreadyInitialised) => node,
                    Err(error) => {
                        node.shutdown().await;
                        return Err(error);
                    }
                }
            }
        };
        let authority = Authority::new(config.identity_dir(), identity.clone(), node.clone());
        let member = Member {
            peers: PeerClients::new(identity.clone()),
            authority: authority.clone(),
            certificates: Certificates::new(config.identity_dir(), identity.clone()),
            node,
            identity,
            metrics,
            configured: (config.name.clone(), config.address.to_string()),
            reported_addresses: known_peers::ReportedAddresses::default(),
            data_dir: config.data_dir.clone(),
            cancel,
        };
        let member = Arc::new(member);
        journal::know(member.node.watch_fold());
        tasks::spawn_graceful("ca-key", &member.cancel, authority.keep(member.cancel.clone()));
        let counting = count_leaders(member.node.clone(), member.metrics.clone(), member.cancel.clone());
        tasks::spawn_graceful("leader-metrics", &member.cancel, counting);
        Ok(member)
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// As hostd started with it; [`Member::certificates`] has what came since.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn peers(&self) -> &PeerClients {
        &self.peers
    }

    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The certificates of this host as they are now.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Name and address by `hostd.toml`.
    pub fn configured(&self) -> &(String, String) {
        &self.configured
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub fn own(&self) -> HostId {
        self.identity.host()
    }

    pub fn site(&self) -> SiteId {
        self.identity.site()
    }

    /// What this host has applied.
    pub fn fold(&self) -> Arc<Fold> {
        self.node.fold()
    }

    /// For comparisons with stamps; never for a rule.
    pub fn now_ms(&self) -> u64 {
        self.node.platform().clock.wall_ms()
    }

    /// Cancelled when this host stops being a member, or hostd stops.
    pub fn cancel(&self) -> &CancellationToken {
        &self.cancel
    }

    /// Sends a command to the leader, and goes on through a change of leader. Every command has an idempotency key,
    /// the caller's or one of our own, so that repeating what may have happened already is safe.
    pub async fn propose(
        &self,
        actor: Actor,
        idempotency: Option<IdempotencyKey>,
        command: Command,
    ) -> Result<Answer, Problem> {
        self.refuse_if_removed()?;
        let command = placing::considered(&self.node, command, &mut Silent::new()).await;
        let idempotency = idempotency.or_else(|| Some(own_key()));
        let request = Request { actor, origin: self.own(), idempotency, command };
        let deadline = Instant::now() + WRITE_PATIENCE;
        let outcome = loop {
            let outcome = self.propose_to_this_leader(&request).await;
            let is_final = matches!(outcome, Ok(_) | Err(ProposeError::Rejected(_)));
            if is_final || Instant::now() + WRITE_PAUSE >= deadline {
                break outcome;
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        };
        self.metrics.raft_proposals.with_label_values(&[outcome_name(&outcome)]).inc();
        let answer = outcome.map_err(problem_of_proposal)?;
        // So that the caller's next read here sees it; the log has it already, so being late is no failure.
        if self.node.wait_applied(answer.seq, CATCH_UP).await.is_err() {
            tracing::warn!(seq = %answer.seq, "this host is behind the leader");
        }
        Ok(answer)
    }

    /// What a command would do now, decided on this host and proposed to nobody: the events that would follow, or the refusal.
    pub async fn rehearse(&self, actor: Actor, command: Command) -> Result<WriteAnswer, Problem> {
        let command = placing::considered(&self.node, command, &mut Silent::new()).await;
        self.rehearse_all(actor, vec![command]).await
    }

    /// The same of several, each on what those before it would leave.
    pub async fn rehearse_all(&self, actor: Actor, commands: Vec<Command>) -> Result<WriteAnswer, Problem> {
        let request = |command| Request { actor: actor.clone(), origin: self.own(), idempotency: None, command };
        self.dry_run(commands.into_iter().map(request).collect()).await
    }

    /// [`Member::rehearse_all`] for requests of different actors and hosts.
    pub async fn dry_run(&self, requests: Vec<Request>) -> Result<WriteAnswer, Problem> {
        let mut fold = Fold::clone(&*self.read_linearizable().await?);
        let (seq, mut events) = (fold.head.seq, Vec::new());
        for request in requests {
            match fold.decide(&request, self.now_ms()) {
                Decision::Batch { batch, sealed, .. } => {
                    fold.apply_sealed(&sealed).map_err(|why| Problem::new(Code::Internal, why.to_string()))?;
                    events.extend(EventView::of_batch(self.site(), &batch));
                }
                Decision::Settled(_) => {}
                Decision::Rejected(rejection) => return Err(Problem::from(&rejection)),
            }
        }
        Ok(WriteAnswer { seq, id: None, events: Some(events) })
    }

    /// A removed host hears of no leader any more; what it should say is why.
    fn refuse_if_removed(&self) -> Result<(), Problem> {
        match self.fold().state.removed_hosts.get(&self.own()) {
            Some(at) => Err(Refusal::Removed { host: self.own(), at: *at }.into()),
            None => Ok(()),
        }
    }

    /// One try. A leader that lost power keeps its connections open until they time out; a new leader ends the wait.
    async fn propose_to_this_leader(&self, request: &Request) -> Result<Answer, ProposeError> {
        let own = self.own();
        let leader_of = |leadership: &Leadership| match leadership {
            Leadership::Leading { .. } => Some(own),
            Leadership::Following { leader } => *leader,
        };
        let mut leadership = self.node.leadership();
        let asked = leader_of(&leadership.borrow());
        tokio::select! {
            biased;
            answered = self.node.propose(request.clone()) => answered,
            changed = leadership.wait_for(|now| asked.is_some() && leader_of(now).is_some_and(|leader| Some(leader) != asked)) => {
                drop(changed);
                Err(ProposeError::Retry { why: "the leader changed".to_owned() })
            }
        }
    }

    /// The fold, as fresh as the caller wants it, or as old.
    pub async fn read(&self, query: &ReadQuery) -> Result<Arc<Fold>, Problem> {
        if let Some(at) = query.at {
            return past::at(&self.node, at).await;
        }
        if query.consistency == Some(Consistency::Linearizable) {
            self.read_linearizable().await?;
        }
        if let Some(seq) = query.min_seq {
            self.catch_up(seq).await?;
        }
        Ok(self.fold())
    }

    pub async fn read_linearizable(&self) -> Result<Arc<Fold>, Problem> {
        self.refuse_if_removed()?;
        self.node.read_index().await.map_err(problem_of_read)?;
        Ok(self.fold())
    }

    /// Waits until this host has applied `seq`.
    pub async fn catch_up(&self, seq: Seq) -> Result<Arc<Fold>, Problem> {
        self.node.wait_applied(seq, CATCH_UP).await.map_err(problem_of_read)
    }

    /// Is a caller who was let in still to be served? Long streams ask again and again.
    pub fn still(&self, caller: Caller, right: Right) -> Result<(), Problem> {
        Ok(caller.again(&self.fold().state, self.now_ms())?.require(right)?)
    }

    /// A caller as events name them, for what is done beside the log.
    pub fn who(&self, caller: Caller) -> String {
        hostd_api::event::actor_name(&caller.actor_in(&self.fold().state, self.own(), None))
    }

    pub fn raft(&self) -> RaftView {
        let status = self.node.status();
        let role = match status.role {
            consensus::node::Role::Leader => Role::Leader,
            consensus::node::Role::Follower => Role::Follower,
            consensus::node::Role::Candidate => Role::Candidate,
            consensus::node::Role::Learner => Role::Learner,
            consensus::node::Role::Puller => Role::Puller,
        };
        RaftView { role, leader: status.leader, voters: status.voters, learners: status.learners }
    }

    /// Gives the lead to another voter, if this host has it and there is one; waits until another host leads.
    pub async fn hand_over(&self) {
        let raft = self.raft();
        let heir = raft.voters.iter().find(|voter| **voter != self.own());
        let (Role::Leader, Some(heir)) = (raft.role, heir) else { return };
        if let Err(error) = self.node.transfer_leader(*heir).await {
            tracing::warn!(%error, "the lead was not handed over");
            return;
        }
        let mut leadership = self.node.leadership();
        let other_leads = leadership.wait_for(
            |leadership| matches!(leadership, Leadership::Following { leader: Some(leader) } if *leader != self.own()),
        );
        let _ = tokio::time::timeout(Duration::from_secs(5), other_leads).await;
    }

    /// Ends the membership of this process. Guests are left alone.
    pub async fn stop(&self) {
        self.cancel.cancel();
        // The handlers hold the node, and the node its handlers.
        self.node.set_peer_handler(Arc::new(Router::new()));
        self.node.shutdown().await;
    }
}

/// A key that nobody else has. The body is this very request, so its hash says nothing.
fn own_key() -> IdempotencyKey {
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
    node.snapshot_every = config.raft.snapshot_every_entries;
    node.keep_behind_snapshot = config.raft.keep_behind_snapshot_entries;
    node
}

async fn count_leaders(node: Node, metrics: Arc<Metrics>, cancel: CancellationToken) {
    let mut leadership = node.leadership();
    let mut last = None;
    loop {
        leadership.borrow_and_update();
        let leader = node.status().leader;
        if leader.is_some() && leader != last {
            metrics.raft_leader_changes.inc();
            last = leader;
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

fn outcome_name(outcome: &Result<Answer, ProposeError>) -> &'static str {
    match outcome {
        Ok(_) => "ok",
        Err(ProposeError::Rejected(_)) => "rejected",
        Err(ProposeError::Retry { .. }) => "retry",
        Err(ProposeError::Busy { .. }) => "busy",
        Err(ProposeError::NoLeader | ProposeError::NotLeader { .. }) => "no_leader",
    }
}

fn problem_of_proposal(error: ProposeError) -> Problem {
    let code = match &error {
        ProposeError::Rejected(rejection) => return Problem::from(&**rejection),
        ProposeError::Retry { .. } => Code::Retry,
        ProposeError::Busy { .. } => Code::Busy,
        ProposeError::NoLeader | ProposeError::NotLeader { .. } => Code::NoLeader,
    };
    Problem::new(code, error.to_string())
}

fn problem_of_read(error: ReadError) -> Problem {
    let code = match error {
        ReadError::NoLeader => Code::NoLeader,
        ReadError::NotConfirmed { .. } => Code::Retry,
        ReadError::Lagging { .. } => Code::NotCaughtUp,
    };
    Problem::new(code, error.to_string())
}
