//! Simulates a host failure or maintenance. The resulting commands are decided on a copy of the state, by the real
//! rules and scheduler, with no effect on the site.
//!
//! [`PlacementSimulation::next_command`] returns the commands one at a time, so that the caller can run preflight
//! checks before each placement, as the leader would.

use std::collections::{BTreeMap, VecDeque};

use crate::command::{
    Actor, Command, PlacementCommand, ReportId, Request, ReservationReport, StorageCommand, StorageReport,
};
use crate::evacuation::{self, EvacuationAction};
use crate::fencing::{self, eviction, protection::HaProtection};
use crate::fold::{CommandResponse, Decision, Fold};
use crate::ids::{HostId, MigrationId, VmId};
use crate::planner;
use crate::rejection::Rejection;
use crate::state::{ExitReason, Host, Liveness, PowerOutcome};

/// The simulated outcome for a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PredictedOutcome {
    /// The guest restarts on this host.
    Starts(HostId),
    /// The guest is live-migrated to this host.
    Migrates(HostId),
    /// The guest stays where it is, or stays down, for the given reason.
    Waits(String),
}

pub struct PlacementSimulation {
    fold: Fold,
    wall_ms: u64,
    /// The host that acts as leader in the simulation.
    leader: HostId,
    pending_commands: VecDeque<Command>,
    outcomes: BTreeMap<VmId, PredictedOutcome>,
}

impl PlacementSimulation {
    fn new(fold: &Fold, wall_ms: u64, leader: HostId) -> PlacementSimulation {
        PlacementSimulation {
            fold: fold.clone(),
            wall_ms,
            leader,
            pending_commands: VecDeque::new(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Simulates the simultaneous failure of these hosts. Their fence devices work unless they failed their last check.
    /// `None` if no host would remain.
    pub fn host_loss(fold: &Fold, wall_ms: u64, lost_hosts: &[HostId]) -> Option<PlacementSimulation> {
        let survives = |(id, host): &(&HostId, &Host)| !lost_hosts.contains(id) && host.liveness == Liveness::Alive;
        // A witness runs no leader tasks.
        let leader = *fold.state.hosts.iter().filter(survives).min_by_key(|(_, host)| host.is_witness())?.0;
        let mut simulation = PlacementSimulation::new(fold, wall_ms, leader);
        let guests = |host: &HostId| fold.state.permits_on(*host).map(|(vm, ..)| vm).collect::<Vec<_>>();
        let guests: Vec<VmId> = lost_hosts.iter().flat_map(guests).collect();
        for host in lost_hosts {
            // A no-op for a host that is already unreachable.
            let _ = simulation.decide(Actor::LeaderTask(leader), Command::HostLost { host: *host });
        }
        for host in lost_hosts {
            simulation.fence(*host);
        }
        simulation.pending_commands = planner::pending_commands(&simulation.fold.state, leader).into();
        let protection = HaProtection::new(&fold.state, &[]);
        for vm in guests {
            let state = &simulation.fold.state;
            let (Some(before), Some(after)) = (fold.state.vms.get(&vm), state.vms.get(&vm)) else { continue };
            let why = match (protection.gaps(before).first(), after.permit) {
                (Some(gap), _) => gap.to_string(),
                // The loss of several hosts can prevent fencing where the loss of each alone would not.
                (None, Some(permit)) => fencing::failover_summary(state, permit.host),
                (None, None) => "it is being stopped, and stays down".to_owned(),
            };
            simulation.outcomes.insert(vm, PredictedOutcome::Waits(why));
        }
        Some(simulation)
    }

    /// Evicts the host from its storage domains as the other hosts would.
    fn evict(&mut self, host: HostId) -> Option<()> {
        loop {
            let state = &self.fold.state;
            let due_domains = eviction::domains_to_evict_from(state, host);
            let domain = *due_domains.iter().min_by_key(|domain| eviction::is_evicted(state, host, **domain))?;
            let (lost_at, since) = (state.lost_hosts.get(&host)?.at, *state.domain_reservations.get(&domain)?);
            let luns = state.domains.get(&domain)?.layout.luns.len() as u32;
            let report = ReservationReport::Preempted { host, lost_at, since, luns };
            let (evictor, seq_before) = (eviction::evictors(state, host, domain).next()?, self.fold.head.seq);
            let command =
                StorageCommand::Report { host: evictor, report: StorageReport::Reservation { domain, report } };
            self.decide(Actor::Host(evictor), command.into()).ok().filter(|_| self.fold.head.seq > seq_before)?;
        }
    }

    /// Fences the host as the site would, by an eviction, a power-off or lease expiry.
    fn fence(&mut self, host: HostId) {
        self.evict(host);
        let has_device = !fencing::working_devices(&self.fold.state, host).is_empty();
        if let Some((action, proxy)) = fencing::next_power_action(&self.fold.state, host).filter(|_| has_device) {
            let power_result = self
                .decide(Actor::LeaderTask(self.leader), Command::HostPower { host, action, proxy_host: Some(proxy) });
            if let Ok(response) = power_result {
                let outcome = PowerOutcome::Done;
                let _ = self.decide(
                    Actor::Host(proxy),
                    Command::ReportPower { proxy_host: proxy, host, request_seq: response.seq, outcome },
                );
            }
        }
        while let Some((loss, evidence)) = fencing::pending_fencing(&self.fold.state, host) {
            if self
                .decide(Actor::LeaderTask(self.leader), Command::HostFence { host, lost_at: loss.at, evidence })
                .is_err()
            {
                return;
            }
        }
    }

    /// Simulates an operator putting the host into maintenance.
    pub fn maintenance(fold: &Fold, wall_ms: u64, host: HostId) -> Result<PlacementSimulation, Rejection> {
        let mut simulation = PlacementSimulation::new(fold, wall_ms, host);
        simulation.decide(Actor::Root(host), Command::HostMaintenance { host })?;
        let state = &simulation.fold.state;
        simulation.pending_commands = planner::evacuations(state).collect();
        let guests: Vec<VmId> = state.permits_on(host).map(|(vm, ..)| vm).collect();
        for vm in guests {
            let state = &simulation.fold.state;
            let Some(stored_vm) = state.vms.get(&vm) else { continue };
            let why = match evacuation::evacuation_action(state, vm, stored_vm) {
                EvacuationAction::Blocked(why) => why,
                EvacuationAction::Migrate => {
                    format!("no migration starts; for the reason, run `quorate vm why {}`", stored_vm.name)
                }
                EvacuationAction::Restart => {
                    simulation.shut_down(vm);
                    "it shuts down, and waits for a host".to_owned()
                }
            };
            simulation.outcomes.insert(vm, PredictedOutcome::Waits(why));
        }
        Ok(simulation)
    }

    /// The state as it would be now.
    pub fn fold(&self) -> &Fold {
        &self.fold
    }

    /// The next command that the leader would submit.
    pub fn next_command(&mut self) -> Option<Command> {
        self.pending_commands.pop_front()
    }

    /// Decides a command from [`Self::next_command`], unchanged or with preflight check failures added.
    pub fn execute(&mut self, command: Command) {
        let vm = match &command {
            Command::PlaceWithPreflight { placement, .. } => Some(placement.vm()),
            command => PlacementCommand::from_command(command).map(|placement| placement.vm()),
        };
        let decided = self.decide(Actor::LeaderTask(self.leader), command);
        // Other VMs that wait for capacity may take it too, but they are not part of the result.
        let Some(vm) = vm.filter(|vm| self.outcomes.contains_key(vm)) else { return };
        let outcome = match decided {
            Ok(_) => self.predict_outcome(vm),
            Err(rejection) => PredictedOutcome::Waits(rejection.to_string()),
        };
        self.outcomes.insert(vm, outcome);
    }

    fn predict_outcome(&mut self, vm: VmId) -> PredictedOutcome {
        let state = &self.fold.state;
        if let Some(migration) = state.active_migration(vm).cloned() {
            self.complete_migration(vm, migration.id, migration.to);
            return PredictedOutcome::Migrates(migration.to);
        }
        match state.vms.get(&vm).and_then(|vm| vm.permit) {
            Some(permit) => PredictedOutcome::Starts(permit.host),
            None => PredictedOutcome::Waits("nothing happens".to_owned()),
        }
    }

    /// Simulates the shutdown of a guest by a host that is being evacuated.
    fn shut_down(&mut self, vm: VmId) {
        let state = &self.fold.state;
        let permit = state.vms.get(&vm).and_then(|vm| vm.permit);
        let Some((permit, host)) = permit.and_then(|permit| Some((permit, state.hosts.get(&permit.host)?))) else {
            return;
        };
        let report = ReportId { host: permit.host, boot: permit.boot, counter: host.report_counter + 1 };
        let (epoch, reason) = (permit.epoch, ExitReason::GuestPoweredOff);
        let exited = Command::ReportVmExited { report, vm, epoch, reason, detail: String::new() };
        if self.decide(Actor::Host(permit.host), exited).is_ok() {
            self.pending_commands.push_back(Command::VmPlace { vm });
        }
    }

    /// Completes a migration, so that the next one can start.
    fn complete_migration(&mut self, vm: VmId, migration: MigrationId, to: HostId) {
        let Some(target) = self.fold.state.hosts.get(&to) else { return };
        let report = ReportId { host: to, boot: target.facts.boot, counter: target.report_counter + 1 };
        let _ = self.decide(Actor::Host(to), Command::ReportMigrationLoaded { report, vm, migration });
    }

    fn decide(&mut self, actor: Actor, command: Command) -> Result<CommandResponse, Rejection> {
        let origin = match actor {
            Actor::Host(host) => host,
            _ => self.leader,
        };
        match self.fold.decide(&Request { actor, origin, idempotency: None, command }, self.wall_ms) {
            Decision::Batch { batch, encoded, response } => {
                self.fold.append(&batch, &encoded);
                Ok(response)
            }
            Decision::NoChange(response) => Ok(response),
            Decision::Rejected(rejection) => Err(rejection),
        }
    }

    /// The outcome for each guest, once no command remains.
    pub fn outcomes(self) -> BTreeMap<VmId, PredictedOutcome> {
        self.outcomes
    }
}
