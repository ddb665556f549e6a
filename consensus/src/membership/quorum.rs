//! The rule for every membership step and every command that takes a host down: a majority of the voters must still
//! respond afterwards (docs/design/hazards.md, *dead majority*).

use std::collections::BTreeSet;

use statemachine::command::{Command, PowerSavingCommand};
use statemachine::reasons;
use statemachine::state::{PowerAction, UpgradeStep};
use statemachine::{HostId, Rejection, State, view};

use super::{CurrentMembership, MembershipStep, VoterRemovalPlan, is_alive, plan_voter_removal_with};

/// How a command takes a host out of the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostDisruption {
    Removal,
    PowerOff,
    /// An idle host is powered off for an unlimited time.
    PowerSaving,
    /// The other hosts connect to the new address immediately.
    AddressChange,
    /// The host returns by itself.
    Restart,
}

impl HostDisruption {
    pub(crate) fn from_command(command: &Command) -> Option<(HostId, HostDisruption)> {
        match *command {
            Command::HostRemove { host } => Some((host, HostDisruption::Removal)),
            Command::HostPower { host, action: PowerAction::Off, .. } => Some((host, HostDisruption::PowerOff)),
            Command::PowerSaving(ref command) => match **command {
                PowerSavingCommand::PowerOff { host } => Some((host, HostDisruption::PowerSaving)),
                _ => None,
            },
            Command::HostUpgrade { host } => Some((host, HostDisruption::Restart)),
            _ => command.address_change().map(|(host, _)| (host, HostDisruption::AddressChange)),
        }
    }
}

/// The hosts that a quorum can rely on.
pub(crate) struct Availability {
    responding: BTreeSet<HostId>,
    /// Hosts that still respond, but are being shut down, powered off or upgraded.
    stopping: BTreeSet<HostId>,
}

impl Availability {
    pub(crate) fn new(state: &State, responding: BTreeSet<HostId>) -> Availability {
        let stopping = responding.iter().copied().filter(|host| is_stopping(state, *host)).collect();
        Availability { responding, stopping }
    }

    /// An estimate: the log lists a failed host as alive for several seconds.
    pub(super) fn from_log(state: &State, current: &CurrentMembership) -> Availability {
        let alive = current.addresses.keys().copied().filter(|host| state.hosts.get(host).is_some_and(is_alive));
        Availability::new(state, alive.chain([current.leader]).collect())
    }

    pub(crate) fn is_responding(&self, host: HostId) -> bool {
        self.responding.contains(&host)
    }

    pub(super) fn is_available(&self, host: HostId) -> bool {
        self.is_responding(host) && !self.stopping.contains(&host)
    }

    pub(crate) fn has_quorum_without(&self, voters: &BTreeSet<HostId>, host: HostId) -> bool {
        has_majority(voters, |voter| voter != host && self.is_available(voter))
    }

    pub(crate) fn allows(&self, current: &CurrentMembership, step: &MembershipStep) -> bool {
        match step {
            // A joint configuration needs a majority of its target already.
            MembershipStep::SetVoters(voters) if current.joint_target.as_ref() == Some(voters) => true,
            // A leader that is stopping still counts, because it needs this step to pass on its vote.
            MembershipStep::SetVoters(voters) => {
                has_majority(voters, |voter| voter == current.leader || self.is_available(voter))
            }
            MembershipStep::TransferLeader { to } => self.is_responding(*to),
            MembershipStep::AddLearner { .. }
            | MembershipStep::SetAddress { .. }
            | MembershipStep::RemoveLearner { .. } => true,
        }
    }

    /// Rejects an outage of `host` that would end the quorum.
    pub(crate) fn check_disruption(
        &self,
        state: &State,
        current: &CurrentMembership,
        host: HostId,
        disruption: HostDisruption,
    ) -> Result<(), Rejection> {
        let voters = &current.voters;
        let down_voters: Vec<HostId> =
            voters.iter().copied().filter(|voter| *voter != host && !self.is_available(*voter)).collect();
        let is_dispensable =
            !voters.contains(&host) || !self.is_responding(host) || self.has_quorum_without(voters, host);
        let is_allowed = match disruption {
            HostDisruption::Removal => match plan_voter_removal_with(state, current, host, self) {
                VoterRemovalPlan::SetVoters(voters) | VoterRemovalPlan::TransferLeader { voters: Some(voters), .. } => {
                    self.allows(current, &MembershipStep::SetVoters(voters))
                }
                // The voters stay as they are. After a transfer, the next leader checks the removal.
                VoterRemovalPlan::TransferLeader { voters: None, .. }
                | VoterRemovalPlan::NotAVoter
                | VoterRemovalPlan::NoSuccessor => true,
            },
            HostDisruption::PowerOff => is_dispensable,
            // The site would tolerate one failure less.
            HostDisruption::PowerSaving => {
                !voters.iter().chain(current.joint_target.iter().flatten()).any(|voter| *voter == host)
            }
            // A single voter reaches itself at any address.
            HostDisruption::AddressChange => is_dispensable || voters.len() == 1,
            // A site with fewer than three voters could otherwise never be upgraded.
            HostDisruption::Restart => is_dispensable || down_voters.is_empty(),
        };
        if is_allowed {
            return Ok(());
        }
        let name = |id: HostId| state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone());
        let down_voters = down_voters.into_iter().map(name).collect::<Vec<_>>().join(", ");
        let why = match down_voters.is_empty() {
            true => reasons::QUORUM_AT_RISK.to_owned(),
            false => reasons::quorum_voters_down(&down_voters),
        };
        Err(Rejection::HostState { name: name(host), why })
    }
}

fn has_majority(voters: &BTreeSet<HostId>, is_up: impl Fn(HostId) -> bool) -> bool {
    2 * voters.iter().filter(|voter| is_up(**voter)).count() > voters.len()
}

fn is_stopping(state: &State, host: HostId) -> bool {
    let pending_power_order = state.power_orders.get(&host).filter(|pending_power_order| {
        pending_power_order.outcome.is_none() && view::is_up(state, pending_power_order.proxy_host)
    });
    state.host_shutdowns.contains(&host)
        || state.is_power_off_requested(host)
        || pending_power_order.is_some_and(|pending_power_order| pending_power_order.action == PowerAction::Off)
        || state.upgrades.get(&host).is_some_and(|upgrade| matches!(upgrade.step, UpgradeStep::InProgress { .. }))
}
