//! Drains this host when its operating system shuts down or reboots. Guests are migrated to other hosts, or else shut
//! down with their power button, before any process gets a signal.
//!
//! systemd requests the drain (`quorate-guests.service`, through `quorate host drain`) and waits until no guest is
//! left. The shutdown is recorded in the log first, so that no guest is placed here and the stopped guests are
//! restarted later, here or elsewhere. Without a leader, guests are still shut down, because stopping one is always
//! safe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::ProposeError;
use consensus::tasks;
use hostd_api::host::{DrainView, DrainedGuest};
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, VmId};
use statemachine::rejection::Rejection;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::config::{GuestsAtShutdown, Shutdown};
use crate::preflight::{self, UnresponsiveHosts};
use crate::reconcile::AgentHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Having no leader for this long is taken to mean that the whole site is shutting down.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for exit reports after the last guest has stopped. The next boot reports any that are missing.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of trying to migrate a guest away.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    /// The guest is migrating, or will be once other migrations have finished.
    Migrates,
    /// The guest is shut down here, for this reason.
    ShutsDown(String),
    NoLeader,
}

fn classify(outcome: &Result<(), ProposeError>) -> Outcome {
    match outcome {
        Ok(()) | Err(ProposeError::Busy { .. } | ProposeError::Retry { .. }) => Outcome::Migrates,
        Err(ProposeError::Rejected(rejection)) => match **rejection {
            Rejection::MigrationLimit { .. } => Outcome::Migrates,
            ref rejection => Outcome::ShutsDown(rejection.to_string()),
        },
        Err(ProposeError::NoLeader | ProposeError::NotLeader { .. }) => Outcome::NoLeader,
    }
}

pub struct Drain {
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    policy: Shutdown,
    /// Set from the start of a drain until it is canceled, even after it has finished.
    begun: Mutex<Option<CancellationToken>>,
}

impl Drain {
    pub fn new(cluster: Arc<dyn Cluster>, agent: Arc<AgentHandle>, policy: Shutdown) -> Arc<Drain> {
        Arc::new(Drain { cluster, agent, policy, begun: Mutex::new(None) })
    }

    /// Starts the drain unless it has already started, and returns the remaining guests.
    pub async fn begin(self: &Arc<Self>) -> DrainView {
        let mut begun = self.begun.lock().await;
        if begun.as_ref().is_none_or(CancellationToken::is_cancelled) {
            tracing::info!("this host is shutting down; draining its guests");
            let ended = CancellationToken::new();
            *begun = Some(ended.clone());
            let drain = self.clone();
            tasks::spawn_job("drain", async move { drain.run(ended).await });
        }
        self.view()
    }

    fn view(&self) -> DrainView {
        let fold = self.cluster.fold();
        let going_down = self.agent.going_down();
        let guest = |vm: VmId| DrainedGuest {
            vm,
            name: fold.state.vms.get(&vm).map(|known| known.name.clone()).unwrap_or_default(),
            shuts_down: going_down.contains(&vm),
        };
        DrainView { guests: self.left(&fold).into_iter().map(guest).collect() }
    }

    /// The VMs that have a live guest or a permit on this host.
    fn left(&self, fold: &Fold) -> BTreeSet<VmId> {
        let own = self.cluster.host();
        let guests = self.agent.running();
        let alive = guests.iter().filter(|guest| guest.is_under_permit()).map(|guest| guest.vm);
        fold.state.permits_on(own).map(|(vm, ..)| vm).chain(alive).collect()
    }

    async fn run(&self, ended: CancellationToken) {
        let started = Instant::now();
        let (mut was_logged, mut leader_seen_at, mut gone) = (false, started, None);
        let mut to_shut_down = BTreeSet::new();
        let mut silent = UnresponsiveHosts::new();
        loop {
            let fold = self.cluster.fold();
            let logged = fold.state.shutdowns.contains(&self.cluster.host());
            if was_logged && !logged {
                tracing::info!("the host was activated again; drain canceled");
                self.agent.shut_down(BTreeSet::new());
                return ended.cancel();
            }
            was_logged |= logged;
            if !was_logged {
                self.report_shutdown(&fold).await;
            }
            let left = self.left(&fold);
            let alive = self.agent.running().iter().any(|guest| guest.is_under_permit());
            if !alive && *gone.get_or_insert_with(Instant::now) + REPORT_TIMEOUT <= Instant::now() || left.is_empty() {
                tracing::info!("no guest is left on this host");
                return;
            }
            let late = started.elapsed() >= Duration::from_secs(self.policy.move_within_s);
            // Use the permits, because a VMM may briefly outlive its permit after its guest has migrated.
            let own = fold.state.permits_on(self.cluster.host()).map(|(vm, ..)| vm).collect::<BTreeSet<_>>();
            for vm in own.difference(&to_shut_down.clone()) {
                let outcome = match self.policy.guests == GuestsAtShutdown::Move && !late {
                    true => classify(&self.migrate(*vm, &mut silent).await),
                    false => Outcome::ShutsDown("migration is disabled or has timed out".to_owned()),
                };
                match outcome {
                    Outcome::Migrates => leader_seen_at = Instant::now(),
                    Outcome::NoLeader if leader_seen_at.elapsed() < NO_LEADER_TIMEOUT => {}
                    Outcome::NoLeader => drop(to_shut_down.insert(*vm)),
                    Outcome::ShutsDown(why) => {
                        tracing::info!(%vm, "the guest shuts down with its host: {why}");
                        to_shut_down.insert(*vm);
                    }
                }
            }
            self.agent.shut_down(to_shut_down.clone());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn report_shutdown(&self, fold: &Fold) {
        let own = self.cluster.host();
        let Some(boot) = fold.state.hosts.get(&own).map(|host| host.facts.boot) else { return };
        if let Err(error) = self.propose(Actor::Host(own), Command::HostShutDown { host: own, boot }).await {
            tracing::warn!("cannot record the shutdown of this host yet: {error}");
        }
    }

    async fn migrate(&self, vm: VmId, silent: &mut UnresponsiveHosts) -> Result<(), ProposeError> {
        let command = Command::VmMigrate { vm, host: None };
        let command = preflight::considered(self.cluster.as_ref(), command, silent).await;
        self.propose(Actor::Duty(self.cluster.host()), command).await
    }

    async fn propose(&self, actor: Actor, command: Command) -> Result<(), ProposeError> {
        let origin: HostId = self.cluster.host();
        self.cluster.propose(Request { actor, origin, idempotency: None, command }).await.map(drop)
    }
}
