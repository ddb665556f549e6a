//! What would become of guests if a host were lost or emptied: the commands that would follow are decided on a copy of the state, by the rules and
//! the scheduler that would decide them, and nobody else hears of it.
//!
//! [`Rehearsal::upcoming`] gives the commands one after the other, so that whoever drives it may ask hosts before each placement, as the leader would.

use std::collections::{BTreeMap, VecDeque};

use crate::command::{Actor, Command, ReportId, Request};
use crate::evacuation::{self, Departure};
use crate::fencing::{self, protection::Protection};
use crate::fold::{Answer, Decision, Fold};
use crate::ids::{HostId, MigrationId, VmId};
use crate::planner;
use crate::rejection::Rejection;
use crate::state::{ExitReason, Host, Liveness, PowerOutcome};

/// What becomes of a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// It starts there, from its disks.
    Starts(HostId),
    /// It goes there while it runs.
    Moves(HostId),
    /// It stays where it is, or down; the words say why.
    Waits(String),
}

pub struct Rehearsal {
    fold: Fold,
    wall_ms: u64,
    /// Who would lead.
    leader: HostId,
    due: VecDeque<Command>,
    fates: BTreeMap<VmId, Fate>,
}

impl Rehearsal {
    fn of(fold: &Fold, wall_ms: u64, leader: HostId) -> Rehearsal {
        Rehearsal { fold: fold.clone(), wall_ms, leader, due: VecDeque::new(), fates: BTreeMap::new() }
    }

    /// These hosts are lost at once, and their fence devices obey unless they failed their last check. `None` where no host would be left.
    pub fn host_loss(fold: &Fold, wall_ms: u64, lost: &[HostId]) -> Option<Rehearsal> {
        let is_left = |(id, host): &(&HostId, &Host)| !lost.contains(id) && host.liveness == Liveness::Alive;
        let leader = *fold.state.hosts.iter().find(is_left)?.0;
        let mut rehearsal = Rehearsal::of(fold, wall_ms, leader);
        let guests = |host: &HostId| fold.state.permits_on(*host).map(|(vm, ..)| vm).collect::<Vec<_>>();
        let guests: Vec<VmId> = lost.iter().flat_map(guests).collect();
        for host in lost {
            // One that is lost already is news to nobody.
            let _ = rehearsal.decide(Actor::Duty(leader), Command::HostLost { host: *host });
        }
        for host in lost {
            rehearsal.fence(*host);
        }
        rehearsal.due = planner::due(&rehearsal.fold.state, leader).into();
        let protection = Protection::new(&fold.state, &[]);
        for vm in guests {
            let state = &rehearsal.fold.state;
            let (Some(before), Some(known)) = (fold.state.vms.get(&vm), state.vms.get(&vm)) else { continue };
            let why = match (protection.gaps(before).first(), known.permit) {
                (Some(gap), _) => gap.to_string(),
                // The loss of several hosts can prevent fencing where the loss of each alone would not.
                (None, Some(permit)) => fencing::outlook(state, permit.host),
                (None, None) => "it is being stopped, and stays down".to_owned(),
            };
            rehearsal.fates.insert(vm, Fate::Waits(why));
        }
        Some(rehearsal)
    }

    /// As the leader would, when time and devices have proven what they can.
    fn fence(&mut self, host: HostId) {
        let has_device = !fencing::working_devices(&self.fold.state, host).is_empty();
        if let Some((action, by)) = fencing::power_due(&self.fold.state, host).filter(|_| has_device) {
            let order = self.decide(Actor::Duty(self.leader), Command::HostPower { host, action, by: Some(by) });
            if let Ok(answer) = order {
                let outcome = PowerOutcome::Done;
                let _ = self.decide(Actor::Host(by), Command::ReportPower { by, host, order: answer.seq, outcome });
            }
        }
        while let Some((loss, evidence)) = fencing::wanted(&self.fold.state, host) {
            if self.decide(Actor::Duty(self.leader), Command::HostFence { host, lost_at: loss.at, evidence }).is_err() {
                return;
            }
        }
    }

    /// The host is emptied by a person.
    pub fn maintenance(fold: &Fold, wall_ms: u64, host: HostId) -> Result<Rehearsal, Rejection> {
        let mut rehearsal = Rehearsal::of(fold, wall_ms, host);
        rehearsal.decide(Actor::Root(host), Command::HostMaintenance { host })?;
        let state = &rehearsal.fold.state;
        rehearsal.due = planner::evacuations(state).collect();
        let guests: Vec<VmId> = state.permits_on(host).map(|(vm, ..)| vm).collect();
        for vm in guests {
            let state = &rehearsal.fold.state;
            let Some(known) = state.vms.get(&vm) else { continue };
            let why = match evacuation::departure(state, vm, known) {
                Departure::Stays(why) => why,
                Departure::Moves => format!("no migration starts; for the reason, run `quorate why {}`", known.name),
                Departure::Restarts => {
                    rehearsal.shut_down(vm);
                    "it shuts down, and waits for a host".to_owned()
                }
            };
            rehearsal.fates.insert(vm, Fate::Waits(why));
        }
        Ok(rehearsal)
    }

    /// The state as it would be now.
    pub fn fold(&self) -> &Fold {
        &self.fold
    }

    /// The next command that would be given.
    pub fn upcoming(&mut self) -> Option<Command> {
        self.due.pop_front()
    }

    /// Has a command of [`Self::upcoming`] decided, as it is or with what hosts have against it.
    pub fn give(&mut self, command: Command) {
        let vm = match command {
            Command::VmPlace { vm, .. } | Command::VmMigrate { vm, .. } => Some(vm),
            _ => None,
        };
        let decided = self.decide(Actor::Duty(self.leader), command);
        // Others wait for room as well, and may take it; they are not asked about.
        let Some(vm) = vm.filter(|vm| self.fates.contains_key(vm)) else { return };
        let fate = match decided {
            Ok(_) => self.fate_of(vm),
            Err(refusal) => Fate::Waits(refusal.to_string()),
        };
        self.fates.insert(vm, fate);
    }

    fn fate_of(&mut self, vm: VmId) -> Fate {
        let state = &self.fold.state;
        if let Some(moving) = state.moving(vm).cloned() {
            self.arrive(vm, moving.id, moving.to);
            return Fate::Moves(moving.to);
        }
        match state.vms.get(&vm).and_then(|vm| vm.permit) {
            Some(permit) => Fate::Starts(permit.host),
            None => Fate::Waits("nothing happens".to_owned()),
        }
    }

    /// As its host does that is to be empty.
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
            self.due.push_back(Command::VmPlace { vm });
        }
    }

    /// So that the next one can set out.
    fn arrive(&mut self, vm: VmId, migration: MigrationId, to: HostId) {
        let Some(target) = self.fold.state.hosts.get(&to) else { return };
        let report = ReportId { host: to, boot: target.facts.boot, counter: target.report_counter + 1 };
        let _ = self.decide(Actor::Host(to), Command::ReportMigrationLoaded { report, vm, migration });
    }

    fn decide(&mut self, actor: Actor, command: Command) -> Result<Answer, Rejection> {
        let origin = match actor {
            Actor::Host(host) => host,
            _ => self.leader,
        };
        match self.fold.decide(&Request { actor, origin, idempotency: None, command }, self.wall_ms) {
            Decision::Batch { batch, sealed, answer } => {
                self.fold.append(&batch, &sealed);
                Ok(answer)
            }
            Decision::Settled(answer) => Ok(answer),
            Decision::Rejected(refusal) => Err(refusal),
        }
    }

    /// What becomes of the guests, once there is no next command.
    pub fn fates(self) -> BTreeMap<VmId, Fate> {
        self.fates
    }
}
