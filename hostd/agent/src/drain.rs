//! Drains this host when its operating system shuts down or reboots. Guests are migrated to other hosts, or else shut
//! down with their power button, before any process gets a signal.
//!
//! systemd requests the drain (`quorate-guests.service`, through `quorate host drain`) and waits until no guest is
//! left. The shutdown is recorded in the log first, so that no guest is placed here and the stopped guests are
//! restarted later, here or elsewhere. Without a leader, guests are still shut down, because stopping one is always
//! safe. A voter that has no guests left stays up while those of other hosts need its vote (`quorum`).

mod quorum;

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

use self::quorum::Elapsed;
use crate::cluster::Cluster;
use crate::config::{GuestsAtShutdown, Shutdown};
use crate::lease::clock::Boottime;
use crate::preflight::{self, UnresponsiveHosts};
use crate::reconcile::{AgentHandle, GuestView};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Having no leader for this long is taken to mean that the whole site is shutting down.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for exit reports after the last guest has stopped. The next boot reports any that are missing.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader that has lost its quorum is slow to fail a proposal, which must not delay the shutdown of the guests.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of trying to migrate a guest away.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DrainAction {
    /// The guest is migrating, or will be once other migrations have finished.
    Migrate,
    /// The guest is shut down here, for this reason.
    ShutDown(String),
    NoLeader,
}

fn classify(outcome: &Result<(), ProposeError>) -> DrainAction {
    match outcome {
        Ok(()) | Err(ProposeError::Busy { .. } | ProposeError::Retry { .. }) => DrainAction::Migrate,
        Err(ProposeError::Rejected(rejection)) if rejection.is_below_min_feature_level() => DrainAction::NoLeader,
        Err(ProposeError::Rejected(rejection)) => match **rejection {
            Rejection::MigrationLimit { .. } => DrainAction::Migrate,
            ref rejection => DrainAction::ShutDown(rejection.to_string()),
        },
        Err(ProposeError::NoLeader | ProposeError::NotLeader { .. }) => DrainAction::NoLeader,
    }
}

/// The timers of a drain.
struct DrainProgress {
    started: Instant,
    /// Set while the log lacks the shutdown of this host.
    unrecorded_since: Option<Instant>,
    /// Set while no guest is alive on this host.
    empty_since: Option<Instant>,
    shutdown_count: usize,
    last_shutdown_at: Instant,
}

impl DrainProgress {
    fn new(now: Instant) -> DrainProgress {
        DrainProgress {
            started: now,
            unrecorded_since: None,
            empty_since: None,
            shutdown_count: 0,
            last_shutdown_at: now,
        }
    }

    fn update(&mut self, fold: &Fold, local_host: HostId, has_guests: bool, now: Instant) {
        let shutdowns = &fold.state.host_shutdowns;
        self.unrecorded_since = (!shutdowns.contains(&local_host)).then_some(self.unrecorded_since.unwrap_or(now));
        self.empty_since = (!has_guests).then_some(self.empty_since.unwrap_or(now));
        if std::mem::replace(&mut self.shutdown_count, shutdowns.len()) < shutdowns.len() {
            self.last_shutdown_at = now;
        }
    }
}

pub struct Drain {
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    policy: Shutdown,
    created: Instant,
    /// Set from the start of a drain until it is canceled, even after the last guest has left.
    progress: Mutex<Option<DrainProgress>>,
}

impl Drain {
    pub fn new(cluster: Arc<dyn Cluster>, agent: Arc<AgentHandle>, policy: Shutdown) -> Arc<Drain> {
        Arc::new(Drain { cluster, agent, policy, created: Instant::now(), progress: Mutex::new(None) })
    }

    /// Starts the drain unless it has already started, and returns what the shutdown still waits for.
    pub async fn begin(self: &Arc<Self>) -> DrainView {
        let mut progress = self.progress.lock().await;
        let progress = progress.get_or_insert_with(|| {
            tracing::info!("this host is shutting down; draining its guests");
            let drain = self.clone();
            tasks::spawn_job("drain", async move { drain.run().await });
            DrainProgress::new(Instant::now())
        });
        self.view(progress)
    }

    fn view(&self, progress: &mut DrainProgress) -> DrainView {
        let fold = self.cluster.fold();
        let mut remaining_vms = self.remaining_guests(&fold);
        // A guest whose migration is committed has its permit here before it runs.
        let is_present =
            |drained_guest: &GuestView| drained_guest.is_alive() && remaining_vms.contains(&drained_guest.vm);
        progress.update(&fold, self.cluster.host(), self.agent.running().iter().any(is_present), Instant::now());
        // Without a quorum, nothing releases the permits of the guests that have exited.
        if progress.empty_since.is_some_and(|since| since.elapsed() >= REPORT_TIMEOUT) {
            remaining_vms.clear();
        }
        let vms_to_shut_down = self.agent.vms_to_shut_down();
        let drained_guest = |vm: VmId| DrainedGuest {
            vm,
            name: fold.state.vms.get(&vm).map(|stored_vm| stored_vm.name.clone()).unwrap_or_default(),
            shuts_down: vms_to_shut_down.contains(&vm),
        };
        let wait_reason = if remaining_vms.is_empty() { self.wait_reason(&fold, progress) } else { None };
        DrainView { guests: remaining_vms.into_iter().map(drained_guest).collect(), wait_reason }
    }

    /// Why this host stays up although it has no guests.
    fn wait_reason(&self, fold: &Fold, progress: &DrainProgress) -> Option<String> {
        if !self.has_quorum() {
            return None;
        }
        // Until then, a guest may still be placed here, and other voters rely on this one.
        if progress.unrecorded_since.is_some_and(|since| since.elapsed() < NO_LEADER_TIMEOUT) {
            return Some("the shutdown of this host is being recorded".to_owned());
        }
        let elapsed = Elapsed {
            since_drain_began: progress.started.elapsed(),
            since_last_shutdown: progress.last_shutdown_at.elapsed(),
        };
        let hosts = quorum::dependent_hosts(&fold.state, &self.cluster.voters(), self.cluster.host(), elapsed);
        (!hosts.is_empty()).then(|| format!("the guests on {} need this host for the quorum", hosts.join(", ")))
    }

    /// Judged by this host's lease, because only a majority renews it. A known leader proves nothing.
    fn has_quorum(&self) -> bool {
        match self.agent.lease_deadline() {
            Some(deadline) => Boottime::from_clock(self.cluster.platform().clock.as_ref()) < deadline,
            None => self.created.elapsed() < NO_LEADER_TIMEOUT,
        }
    }

    /// The VMs that have a live guest or a permit on this host.
    fn remaining_guests(&self, fold: &Fold) -> BTreeSet<VmId> {
        let local_host = self.cluster.host();
        let guests = self.agent.running();
        let running_vms = guests.iter().filter(|guest| guest.is_under_permit()).map(|guest| guest.vm);
        fold.state.permits_on(local_host).map(|(vm, ..)| vm).chain(running_vms).collect()
    }

    /// Continues after the last guest has left, because another may still arrive, and the host may be activated again.
    async fn run(&self) {
        let started = Instant::now();
        let (mut was_shutdown_recorded, mut leader_seen_at) = (false, started);
        let (mut last_view, mut last_error) = (None, None);
        let mut to_shut_down = BTreeSet::new();
        let mut unresponsive_hosts = UnresponsiveHosts::new();
        while !self.agent.is_stopped() {
            let fold = self.cluster.fold();
            let is_shutdown_recorded = fold.state.host_shutdowns.contains(&self.cluster.host());
            if was_shutdown_recorded && !is_shutdown_recorded {
                tracing::info!("the host was activated again; drain canceled");
                self.agent.shut_down_guests(BTreeSet::new());
                *self.progress.lock().await = None;
                return;
            }
            if !was_shutdown_recorded && !is_shutdown_recorded {
                let error = self.report_shutdown(&fold).await.err();
                if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                    tracing::warn!("cannot record the shutdown of this host yet: {error}");
                }
                last_error = error;
            }
            // Read the state again, or an activation before the next pass would go unnoticed.
            was_shutdown_recorded |=
                is_shutdown_recorded || self.cluster.fold().state.host_shutdowns.contains(&self.cluster.host());
            let view = self.progress.lock().await.as_mut().map(|progress| self.view(progress));
            if let Some(new_view) = view.as_ref().filter(|new_view| new_view.guests.is_empty() && view != last_view) {
                match &new_view.wait_reason {
                    Some(reason) => tracing::info!("no guest is left on this host, but it stays up: {reason}"),
                    None => tracing::info!("no guest is left on this host"),
                }
            }
            last_view = view;
            let is_past_deadline = started.elapsed() >= Duration::from_secs(self.policy.move_within_s);
            // Use the permits, because a VMM may briefly outlive its permit after its guest has migrated.
            let permitted_vms = fold.state.permits_on(self.cluster.host()).map(|(vm, ..)| vm).collect::<BTreeSet<_>>();
            for vm in permitted_vms.difference(&to_shut_down.clone()) {
                let outcome = match self.policy.guests == GuestsAtShutdown::Move && !is_past_deadline {
                    true if !self.has_quorum() => DrainAction::NoLeader,
                    true => classify(&self.migrate(*vm, &mut unresponsive_hosts).await),
                    false => DrainAction::ShutDown("migration is disabled or has timed out".to_owned()),
                };
                match outcome {
                    DrainAction::Migrate => leader_seen_at = Instant::now(),
                    DrainAction::NoLeader if leader_seen_at.elapsed() < NO_LEADER_TIMEOUT => {}
                    DrainAction::NoLeader => drop(to_shut_down.insert(*vm)),
                    DrainAction::ShutDown(why) => {
                        tracing::info!(%vm, "the guest shuts down with its host: {why}");
                        to_shut_down.insert(*vm);
                    }
                }
            }
            self.agent.shut_down_guests(to_shut_down.clone());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn report_shutdown(&self, fold: &Fold) -> Result<(), String> {
        let local_host = self.cluster.host();
        let Some(boot) = fold.state.hosts.get(&local_host).map(|host| host.facts.boot) else { return Ok(()) };
        let proposal = self.propose(Actor::Host(local_host), Command::HostShutDown { host: local_host, boot });
        match tokio::time::timeout(PROPOSAL_TIMEOUT, proposal).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response from the leader within {} s", PROPOSAL_TIMEOUT.as_secs())),
        }
    }

    async fn migrate(&self, vm: VmId, unresponsive_hosts: &mut UnresponsiveHosts) -> Result<(), ProposeError> {
        let command = Command::VmMigrate { vm, host: None };
        let command = preflight::with_preflight_results(self.cluster.as_ref(), command, unresponsive_hosts).await;
        self.propose(Actor::LeaderTask(self.cluster.host()), command).await
    }

    async fn propose(&self, actor: Actor, command: Command) -> Result<(), ProposeError> {
        let origin: HostId = self.cluster.host();
        self.cluster.propose(Request { actor, origin, idempotency: None, command }).await.map(drop)
    }
}
