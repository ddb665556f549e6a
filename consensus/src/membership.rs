//! Plans the Raft membership: a pure function from the cluster state to the next single step.
//!
//! A site has one voter until three hosts are alive, and again when it has fewer than three hosts. Otherwise it has
//! three, or five if it is configured for five and has enough hosts. Up to four other hosts are standby learners, and
//! removed hosts leave. A voter is replaced in only two cases: by a reachable learner after it was unreachable for ten
//! minutes, or by a learner in another failure domain if it shares its domain with a voter. One controller
//! ([`crate::node::RaftNode::reconcile_membership`]) takes one step at a time, because concurrent changes can leave a
//! permanent joint configuration. If a leader fails halfway through a change, the next leader completes it.
//!
//! A witness votes like any host, but transfers the leadership away and is never the only voter. The single voter of a
//! two-host site transfers its vote when it enters maintenance or shuts down.
//!
//! No step may leave the voters without a majority that responds. The module `quorum` has that rule.

pub(crate) mod quorum;

use std::collections::{BTreeMap, BTreeSet};

use statemachine::mutant::{self, Mutant};
use statemachine::state::{AdministrativeState, Host, Liveness};
use statemachine::{HostId, State};

use self::quorum::Availability;

/// With fewer hosts there is a single voter, because two voters are less available than one.
pub const VOTERS_MIN: usize = 3;
pub const STANDBY_LEARNERS: usize = 4;

/// The membership as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentMembership {
    pub leader: HostId,
    pub voters: BTreeSet<HostId>,
    /// All members, with their addresses from the membership entry.
    pub addresses: BTreeMap<HostId, String>,
    /// Learners that have nearly all of the log. Promoting any other would stall commits until it caught up.
    pub caught_up: BTreeSet<HostId>,
    /// Hosts that have been unreachable long enough to be replaced as voters.
    pub long_unreachable: BTreeSet<HostId>,
    /// The newest membership entry is not committed yet.
    pub is_changing: bool,
    /// The target voters of a joint configuration.
    pub joint_target: Option<BTreeSet<HostId>>,
}

impl CurrentMembership {
    pub fn learners(&self) -> impl Iterator<Item = HostId> {
        self.addresses.keys().copied().filter(|host| !self.voters.contains(host))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipStep {
    AddLearner {
        host: HostId,
        address: String,
    },
    /// The member's address has changed.
    SetAddress {
        host: HostId,
        address: String,
    },
    /// Goes through a joint configuration, unless the old and new majorities intersect. Voters left out stay as
    /// learners.
    SetVoters(BTreeSet<HostId>),
    RemoveLearner {
        host: HostId,
    },
    /// Transfers the leadership to another voter, before the leader leaves.
    TransferLeader {
        to: HostId,
    },
}

impl MembershipStep {
    /// False for a leadership transfer, which is only requested. Every other step is committed when it has been taken.
    pub fn completes_synchronously(&self) -> bool {
        !matches!(self, MembershipStep::TransferLeader { .. })
    }
}

/// The next step towards the membership that `state` requires. `None` if there is nothing to do, or nothing is allowed
/// now. Assumes that the hosts that are alive in the log respond.
pub fn plan(state: &State, current: &CurrentMembership) -> Option<MembershipStep> {
    plan_with(state, current, &Availability::from_log(state, current))
}

pub(crate) fn plan_with(
    state: &State,
    current: &CurrentMembership,
    availability: &Availability,
) -> Option<MembershipStep> {
    if current.is_changing {
        return None;
    }
    let is_allowed = |step: &MembershipStep| availability.allows(current, step);
    let voter_change = || plan_voter_change(state, current, availability).filter(is_allowed);
    if current.joint_target.is_some() {
        return voter_change();
    }
    let step = plan_leader_transfer(state, current, availability).filter(is_allowed).or_else(voter_change);
    step.or_else(|| plan_learner_removal(state, current))
        .or_else(|| plan_address_update(state, current))
        .or_else(|| plan_learner_addition(state, current))
}

fn plan_voter_change(
    state: &State,
    current: &CurrentMembership,
    availability: &Availability,
) -> Option<MembershipStep> {
    // A committed joint configuration means that the previous leader failed before the second half of a change.
    // Complete it, because until then every commit needs a majority of both configurations (found by the simulation,
    // seed 50).
    let target_voters = current.joint_target.clone().unwrap_or_else(|| select_voters(state, current, availability));
    if (target_voters != current.voters || current.joint_target.is_some()) && !target_voters.is_empty() {
        if !target_voters.contains(&current.leader) {
            // A leader that removes itself leaves the site leaderless, so first transfer to a voter of both
            // configurations.
            let successor = current.voters.intersection(&target_voters).find(|host| availability.is_responding(**host));
            return successor.map(|to| MembershipStep::TransferLeader { to: *to });
        }
        return Some(MembershipStep::SetVoters(target_voters));
    }
    None
}

/// The step that moves the leadership away from a witness, or the vote away from a single voter that is about to go down.
fn plan_leader_transfer(
    state: &State,
    current: &CurrentMembership,
    availability: &Availability,
) -> Option<MembershipStep> {
    let is_ready = |id: &HostId| {
        let host = state.hosts.get(id).filter(|_| *id != current.leader && current.caught_up.contains(id));
        availability.is_responding(*id)
            && host.is_some_and(|host| host.liveness == Liveness::Alive && !host.is_witness())
    };
    let is_leaving = |id: &HostId| {
        let in_maintenance =
            state.hosts.get(id).is_some_and(|host| host.administrative == AdministrativeState::Maintenance);
        in_maintenance || state.host_shutdowns.contains(id)
    };
    if state.is_witness(current.leader) {
        // A witness records no liveness changes, so it cannot wait for the log to list a host as alive.
        let is_following =
            |id: &HostId| *id != current.leader && current.caught_up.contains(id) && availability.is_responding(*id);
        let successors = current.voters.iter().copied().filter(|id| is_following(id) && state.hosts.contains(id));
        let successor = successors.min_by_key(|id| (!is_ready(id), is_leaving(id)))?;
        return Some(MembershipStep::TransferLeader { to: successor });
    }
    if mutant::is_on(Mutant::VoteKeptInMaintenance) {
        return None;
    }
    if state.hosts.len() >= VOTERS_MIN || !is_leaving(&current.leader) {
        return None;
    }
    let successor = current.addresses.keys().copied().find(|host| is_ready(host) && !is_leaving(host))?;
    match current.voters.contains(&successor) {
        true => Some(MembershipStep::TransferLeader { to: successor }),
        false => (current.voters.len() == 1).then(|| MembershipStep::SetVoters([current.leader, successor].into())),
    }
}

/// How a host that is about to be removed stops being a voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterRemovalPlan {
    /// The host is not a voter.
    NotAVoter,
    SetVoters(BTreeSet<HostId>),
    /// The host is the leader: set these voters, then transfer the leadership to `to`, which removes the host.
    TransferLeader {
        voters: Option<BTreeSet<HostId>>,
        to: HostId,
    },
    /// The host is the only voter and no other host can replace it, so removing it would end the site.
    NoSuccessor,
}

pub fn plan_voter_removal(state: &State, current: &CurrentMembership, host: HostId) -> VoterRemovalPlan {
    plan_voter_removal_with(state, current, host, &Availability::from_log(state, current))
}

pub(crate) fn plan_voter_removal_with(
    state: &State,
    current: &CurrentMembership,
    host: HostId,
    availability: &Availability,
) -> VoterRemovalPlan {
    if !current.voters.contains(&host) {
        return VoterRemovalPlan::NotAVoter;
    }
    if host == current.leader {
        let other_voters = current.voters.iter().copied().filter(|voter| *voter != host);
        if let Some(to) =
            other_voters.min_by_key(|voter| (!availability.is_responding(*voter), state.is_witness(*voter)))
        {
            return VoterRemovalPlan::TransferLeader { voters: None, to };
        }
        let is_eligible = |learner: &HostId| {
            current.caught_up.contains(learner)
                && state.hosts.get(learner).is_some_and(|it| is_alive(it) && !it.is_witness())
        };
        let successor =
            current.learners().filter(is_eligible).min_by_key(|learner| !availability.is_available(*learner));
        return successor.map_or(VoterRemovalPlan::NoSuccessor, |to| VoterRemovalPlan::TransferLeader {
            voters: Some([host, to].into()),
            to,
        });
    }
    let mut state_without_host = state.clone();
    state_without_host.hosts.remove(&host);
    match select_voters(&state_without_host, current, availability) {
        target_voters if target_voters.is_empty() => VoterRemovalPlan::NoSuccessor,
        target_voters => VoterRemovalPlan::SetVoters(target_voters),
    }
}

/// Keeps the voters that are still in the site and fills up from caught-up learners. Shrinks to a single voter if the
/// site has too few hosts to tolerate a failure.
fn select_voters(state: &State, current: &CurrentMembership, availability: &Availability) -> BTreeSet<HostId> {
    let existing_voters: BTreeSet<HostId> =
        current.voters.iter().copied().filter(|host| state.hosts.contains(host)).collect();
    if state.hosts.len() < VOTERS_MIN {
        // The single voter has the only copy of the CA key, which a witness never gets.
        let eligible = existing_voters.iter().copied().filter(|host| !state.is_witness(*host));
        let alone = eligible.min_by_key(|host| *host != current.leader);
        return alone.into_iter().collect();
    }
    let mut selection = VoterSelection { state, current, availability, voters: existing_voters.clone() };
    let target_count = voter_count(state);
    while selection.voters.len() > target_count && selection.try_remove_voter() {}
    while selection.voters.len() < target_count && selection.try_add_voter() {}
    // Grow from one to three, or from three to five, in one step: an even number needs a larger quorum and tolerates no
    // more failures.
    let alive_count = state.hosts.iter().filter(|(_, host)| is_alive(host)).count();
    let alone = existing_voters.len() <= 1 && (selection.voters.len() < VOTERS_MIN || alive_count < VOTERS_MIN);
    let would_be_even = selection.voters.len() > existing_voters.len()
        && existing_voters.len() >= VOTERS_MIN
        && selection.voters.len() < target_count;
    if alone || would_be_even {
        selection.voters = existing_voters.clone();
    }
    if selection.voters == existing_voters {
        selection.replace_voter();
    }
    selection.voters
}

/// How many hosts should vote in a site of at least three.
fn voter_count(state: &State) -> usize {
    let configured = state.site.as_ref().map_or(VOTERS_MIN, |site| site.voters.into());
    if state.hosts.len() >= configured { configured } else { VOTERS_MIN }
}

/// A voter set under construction. The leader always stays in it, because removing itself would leave the site
/// leaderless.
struct VoterSelection<'a> {
    state: &'a State,
    current: &'a CurrentMembership,
    availability: &'a Availability,
    voters: BTreeSet<HostId>,
}

impl VoterSelection<'_> {
    fn failure_domain(&self, host: HostId) -> Option<&str> {
        let domain = self.state.hosts.get(&host)?.failure_domain.as_str();
        (!domain.is_empty()).then_some(domain)
    }

    /// Whether another voter is in this host's failure domain.
    fn shares_failure_domain(&self, host: HostId) -> bool {
        let domain = self.failure_domain(host);
        domain.is_some() && self.voters.iter().any(|other| *other != host && self.failure_domain(*other) == domain)
    }

    /// The best learner to promote now, preferring one that shares no failure domain with a voter.
    fn best_candidate(&self) -> Option<HostId> {
        let is_eligible = |host: &HostId| {
            let is_reachable =
                self.availability.is_available(*host) && self.state.hosts.get(host).is_some_and(is_alive);
            is_reachable && self.current.caught_up.contains(host) && !self.voters.contains(host)
        };
        self.current.learners().filter(is_eligible).min_by_key(|host| (self.shares_failure_domain(*host), *host))
    }

    /// The voter to drop first: one that is down, then one that shares a failure domain, then the newest.
    fn least_needed_voter(&self) -> Option<HostId> {
        let followers = self.voters.iter().copied().filter(|host| *host != self.current.leader);
        followers.max_by_key(|host| {
            (
                self.current.long_unreachable.contains(host),
                !self.availability.is_available(*host),
                self.shares_failure_domain(*host),
                *host,
            )
        })
    }

    fn try_remove_voter(&mut self) -> bool {
        self.least_needed_voter().is_some_and(|host| self.voters.remove(&host))
    }

    fn try_add_voter(&mut self) -> bool {
        self.best_candidate().is_some_and(|host| self.voters.insert(host))
    }

    /// Replaces a voter that is unreachable or shares a failure domain with a better learner.
    fn replace_voter(&mut self) {
        let (Some(outgoing), Some(incoming)) = (self.least_needed_voter(), self.best_candidate()) else { return };
        let is_gone = self.current.long_unreachable.contains(&outgoing);
        let improves_spread = self.shares_failure_domain(outgoing) && !self.shares_failure_domain(incoming);
        if is_gone || improves_spread {
            self.voters.remove(&outgoing);
            self.voters.insert(incoming);
        }
    }
}

fn plan_learner_removal(state: &State, current: &CurrentMembership) -> Option<MembershipStep> {
    current.learners().find(|host| !state.hosts.contains(host)).map(|host| MembershipStep::RemoveLearner { host })
}

fn plan_address_update(state: &State, current: &CurrentMembership) -> Option<MembershipStep> {
    current.addresses.iter().find_map(|(host, address)| {
        let stored_host = state.hosts.get(host)?;
        (stored_host.address != *address)
            .then(|| MembershipStep::SetAddress { host: *host, address: stored_host.address.clone() })
    })
}

fn plan_learner_addition(state: &State, current: &CurrentMembership) -> Option<MembershipStep> {
    let target_voter_count = voter_count(state);
    let target_learner_count = target_voter_count - current.voters.len().min(target_voter_count) + STANDBY_LEARNERS;
    let voter_domains: BTreeSet<&str> =
        current.voters.iter().filter_map(|voter| Some(state.hosts.get(voter)?.failure_domain.as_str())).collect();
    let adds_failure_domain =
        |host: &Host| !host.failure_domain.is_empty() && !voter_domains.contains(host.failure_domain.as_str());
    let non_members = state.hosts.iter().filter(|(host, _)| !current.addresses.contains_key(host));
    let (host, candidate) = non_members.min_by_key(|(id, host)| (!is_alive(host), !adds_failure_domain(host), **id))?;
    if current.learners().count() < target_learner_count {
        return Some(MembershipStep::AddLearner { host: *host, address: candidate.address.clone() });
    }
    // Evict an unreachable learner, whose slot a reachable host needs in order to replace a voter.
    let unreachable_learner = current.learners().find(|learner| current.long_unreachable.contains(learner))?;
    is_alive(candidate).then_some(MembershipStep::RemoveLearner { host: unreachable_learner })
}

/// A host that has joined but not reported yet counts as alive, because it learns of its join by becoming a learner.
fn is_alive(host: &Host) -> bool {
    matches!(host.liveness, Liveness::Alive | Liveness::New)
}

#[cfg(test)]
pub(crate) mod tests {
    use statemachine::BootId;
    use statemachine::command::HostFacts;
    use statemachine::decide::FEATURE_LEVEL;
    use statemachine::state::{Capacity, Fingerprint, HostUsage, Site};
    use statemachine::{ClusterId, Seq, SiteId};
    use uuid::Uuid;

    use super::*;

    fn address(host: u64) -> String {
        format!("192.0.2.{host}:7443")
    }

    fn state(hosts: &[(u64, Liveness)]) -> State {
        let mut state = State::default();
        for (id, liveness) in hosts {
            let host = Host {
                name: format!("host{id}"),
                address: address(*id),
                cluster: ClusterId(1),
                public_key: Fingerprint([0; 32]),
                certificate: None,
                facts: HostFacts {
                    boot: BootId(Uuid::from_u128(1)),
                    capacity: Capacity { cpu_threads: 1, memory_mib: 1024 },
                    feature_level: FEATURE_LEVEL,
                    version: String::new(),
                    clock_runs_while_stopped: true,
                    watchdog_timeout_ms: None,
                },
                previous_boots: Default::default(),
                report_counter: 0,
                administrative: AdministrativeState::Active,
                liveness: *liveness,
                spm_priority: 5,
                usage: HostUsage::default(),
                failure_domain: String::new(),
            };
            state.hosts.insert(HostId(*id), host);
        }
        state
    }

    pub(crate) fn alive(hosts: &[u64]) -> State {
        state(&hosts.iter().map(|host| (*host, Liveness::Alive)).collect::<Vec<_>>())
    }

    fn ids(hosts: &[u64]) -> BTreeSet<HostId> {
        hosts.iter().copied().map(HostId).collect()
    }

    /// Host 1 is the leader, and every learner has caught up.
    fn members(voters: &[u64], learners: &[u64]) -> CurrentMembership {
        let all = voters.iter().chain(learners);
        CurrentMembership {
            leader: HostId(1),
            voters: ids(voters),
            addresses: all.map(|host| (HostId(*host), address(*host))).collect(),
            caught_up: ids(learners),
            long_unreachable: BTreeSet::new(),
            is_changing: false,
            joint_target: None,
        }
    }

    /// Takes steps until there is none, as the controller does.
    fn converge(state: &State, mut current: CurrentMembership) -> CurrentMembership {
        for _ in 0..50 {
            let Some(step) = plan(state, &current) else {
                return current;
            };
            match step {
                MembershipStep::AddLearner { host, address } | MembershipStep::SetAddress { host, address } => {
                    current.addresses.insert(host, address);
                    current.caught_up.insert(host);
                }
                MembershipStep::SetVoters(voters) => current.voters = voters,
                MembershipStep::RemoveLearner { host } => drop(current.addresses.remove(&host)),
                MembershipStep::TransferLeader { to } => current.leader = to,
            }
        }
        panic!("the plan never ends: {current:?}");
    }

    #[test]
    fn one_host_votes_alone_and_two_are_no_better() {
        assert_eq!(plan(&alive(&[1]), &members(&[1], &[])), None);
        let two = converge(&alive(&[1, 2]), members(&[1], &[]));
        assert_eq!((two.voters.clone(), two.learners().collect::<Vec<_>>()), (ids(&[1]), vec![HostId(2)]));
    }

    #[test]
    fn from_the_third_host_on_three_vote_and_four_stand_by() {
        let nine = converge(&alive(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), members(&[1], &[]));
        assert_eq!(nine.voters, ids(&[1, 2, 3]));
        assert_eq!(nine.learners().count(), STANDBY_LEARNERS);
    }

    #[test]
    fn one_becomes_three_at_once_and_only_when_both_others_have_the_log() {
        let mut current = members(&[1], &[2, 3]);
        current.caught_up = ids(&[2]);
        assert_eq!(plan(&alive(&[1, 2, 3]), &current), None, "two voters would be worse than one");
        current.caught_up = ids(&[2, 3]);
        assert_eq!(plan(&alive(&[1, 2, 3]), &current), Some(MembershipStep::SetVoters(ids(&[1, 2, 3]))));
    }

    #[test]
    fn an_unreachable_voter_keeps_its_vote() {
        let site =
            state(&[(1, Liveness::Alive), (2, Liveness::Alive), (3, Liveness::Unreachable), (4, Liveness::Alive)]);
        assert_eq!(plan(&site, &members(&[1, 2, 3], &[4])), None);
    }

    #[test]
    fn a_long_unreachable_voter_is_replaced() {
        let site =
            state(&[(1, Liveness::Alive), (2, Liveness::Alive), (3, Liveness::Unreachable), (4, Liveness::Alive)]);
        let current = CurrentMembership { long_unreachable: ids(&[3]), ..members(&[1, 2, 3], &[4]) };
        assert_eq!(plan(&site, &current), Some(MembershipStep::SetVoters(ids(&[1, 2, 4]))));
        let late = CurrentMembership { caught_up: BTreeSet::new(), ..current.clone() };
        assert_eq!(plan(&site, &late), None, "a voter without the log would stall commits");
        let after = converge(&site, current);
        assert_eq!(after.learners().collect::<Vec<_>>(), vec![HostId(3)], "it comes back as a learner");
        let leads = CurrentMembership { long_unreachable: ids(&[1]), ..members(&[1, 2, 3], &[4]) };
        assert_eq!(plan(&site, &leads), None, "the leader is never unreachable");
    }

    #[test]
    fn a_slot_goes_to_a_reachable_host_in_another_rack_first() {
        let hosts: Vec<(u64, Liveness)> =
            (1..=10).map(|id| (id, if id == 8 { Liveness::Unreachable } else { Liveness::Alive })).collect();
        let racks: Vec<(u64, &str)> = (1..=10).map(|id| (id, if id == 10 { "b" } else { "a" })).collect();
        let site = with_domains(state(&hosts), &racks);
        let full = members(&[1, 2, 3], &[4, 5, 6, 7]);
        assert_eq!(plan(&site, &full), None, "every slot is taken by a reachable host");
        let unreachable_learner = CurrentMembership { long_unreachable: ids(&[5]), ..full.clone() };
        assert_eq!(plan(&site, &unreachable_learner), Some(MembershipStep::RemoveLearner { host: HostId(5) }));
        let free = members(&[1, 2, 3], &[4, 6, 7]);
        let step = MembershipStep::AddLearner { host: HostId(10), address: address(10) };
        assert_eq!(plan(&site, &free), Some(step), "its rack has no vote yet");
    }

    fn with_domains(mut state: State, domains: &[(u64, &str)]) -> State {
        for (host, domain) in domains {
            state.hosts.update(&HostId(*host), |host| host.failure_domain = (*domain).to_owned());
        }
        state
    }

    #[test]
    fn voters_spread_over_failure_domains() {
        let racks = [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")];
        let site = with_domains(alive(&[1, 2, 3, 4, 5]), &racks);
        assert_eq!(converge(&site, members(&[1], &[])).voters, ids(&[1, 4, 5]), "from the beginning");
        let after = converge(&site, members(&[1, 2, 3], &[4, 5]));
        assert_eq!(after.voters, ids(&[1, 4, 5]), "one swap after the other");
        let two = with_domains(alive(&[1, 2, 3, 4]), &[(1, "a"), (2, "a"), (3, "b"), (4, "b")]);
        assert_eq!(plan(&two, &members(&[1, 2, 3], &[4])), None, "no swap that spreads nothing");
    }

    fn site(hosts: &[u64], voters: u8) -> State {
        let mut state = alive(hosts);
        state.site = Some(Site {
            id: SiteId(Uuid::from_u128(7)),
            name: "site".to_owned(),
            ca: Fingerprint([0; 32]),
            feature_level: FEATURE_LEVEL,
            trimmed_upto: Seq::ZERO,
            voters,
            generation: 0,
            recovered_at: Seq::ZERO,
        });
        state
    }

    pub(crate) fn with_witness(mut state: State, host: u64) -> State {
        state.hosts.update(&HostId(host), |host| host.facts.capacity = Capacity::WITNESS);
        state
    }

    fn in_maintenance(mut state: State, host: u64) -> State {
        state.hosts.update(&HostId(host), |host| host.administrative = AdministrativeState::Maintenance);
        state
    }

    #[test]
    fn a_witness_votes_and_leads_only_until_a_host_has_caught_up() {
        let site = with_witness(alive(&[1, 2, 3]), 3);
        assert_eq!(converge(&site, members(&[1], &[])).voters, ids(&[1, 2, 3]));
        let elected = |caught_up| CurrentMembership { leader: HostId(3), caught_up, ..members(&[1, 2, 3], &[]) };
        assert_eq!(plan(&site, &elected(ids(&[3]))), None);
        assert_eq!(plan(&site, &elected(ids(&[2, 3]))), Some(MembershipStep::TransferLeader { to: HostId(2) }));
        let step = plan(&in_maintenance(site, 1), &elected(ids(&[1, 2, 3])));
        assert_eq!(step, Some(MembershipStep::TransferLeader { to: HostId(2) }), "host 1 may be about to leave");
    }

    #[test]
    fn a_witness_hands_over_to_a_responding_host_that_the_log_lists_as_unreachable() {
        let mut site = with_witness(alive(&[1, 2, 3]), 3);
        site.hosts.update(&HostId(2), |host| host.liveness = Liveness::Unreachable);
        let elected = CurrentMembership { leader: HostId(3), caught_up: ids(&[1, 2, 3]), ..members(&[1, 2, 3], &[]) };
        let step = plan_with(&site, &elected, &Availability::new(&site, ids(&[2, 3])));
        assert_eq!(step, Some(MembershipStep::TransferLeader { to: HostId(2) }));
    }

    #[test]
    fn a_witness_never_becomes_the_single_voter() {
        let site = with_witness(alive(&[1, 2, 3]), 1);
        let current = members(&[1, 2, 3], &[]);
        assert_eq!(plan_voter_removal(&site, &current, HostId(2)), VoterRemovalPlan::SetVoters(ids(&[3])));
        let after = converge(&with_witness(alive(&[1, 3]), 1), current);
        assert_eq!((after.leader, after.voters), (HostId(3), ids(&[3])));
        let two = with_witness(self::site(&[1, 2], 3), 2);
        assert_eq!(plan_voter_removal(&two, &members(&[1], &[2]), HostId(1)), VoterRemovalPlan::NoSuccessor);
        assert_eq!(plan(&in_maintenance(two, 1), &members(&[1], &[2])), None);
    }

    #[test]
    fn the_single_voter_passes_its_vote_on_before_it_goes_down() {
        let two = || site(&[1, 2], 3);
        let mut shuts_down = two();
        shuts_down.host_shutdowns.insert(HostId(1), BootId(Uuid::from_u128(1)));
        for state in [in_maintenance(two(), 1), shuts_down] {
            let after = converge(&state, members(&[1], &[2]));
            assert_eq!((after.leader, after.voters), (HostId(2), ids(&[2])));
        }
        let mut unreachable = in_maintenance(two(), 1);
        unreachable.hosts.update(&HostId(2), |host| host.liveness = Liveness::Suspected);
        let both = in_maintenance(in_maintenance(two(), 1), 2);
        for state in [unreachable, both] {
            assert_eq!(plan(&state, &members(&[1], &[2])), None);
        }
    }

    #[test]
    fn five_vote_if_configured_and_available() {
        let with_five = |hosts: &[u64]| site(hosts, 5);
        assert_eq!(converge(&with_five(&[1, 2, 3, 4]), members(&[1], &[])).voters, ids(&[1, 2, 3]));
        let mut one_short = members(&[1, 2, 3], &[4, 5]);
        one_short.caught_up = ids(&[4]);
        assert_eq!(plan(&with_five(&[1, 2, 3, 4, 5]), &one_short), None, "four are no better than three");
        let seven = converge(&with_five(&[1, 2, 3, 4, 5, 6, 7]), members(&[1, 2, 3], &[]));
        assert_eq!((seven.voters, seven.addresses.len()), (ids(&[1, 2, 3, 4, 5]), 7));
        let fewer = converge(&alive(&[1, 2, 3, 4, 5, 6]), members(&[1, 2, 3, 4, 5], &[6]));
        assert_eq!(fewer.voters, ids(&[1, 2, 3]), "back to three when the site is configured for three");
    }

    #[test]
    fn a_removed_voter_is_replaced_and_then_leaves() {
        let current = members(&[1, 2, 3], &[4]);
        assert_eq!(plan(&alive(&[1, 2, 4]), &current), Some(MembershipStep::SetVoters(ids(&[1, 2, 4]))));
        let after = converge(&alive(&[1, 2, 4]), current);
        assert_eq!(after.addresses.keys().copied().collect::<BTreeSet<_>>(), ids(&[1, 2, 4]));
    }

    #[test]
    fn power_saving_never_takes_a_voter_although_the_quorum_would_survive() {
        let (state, mut current) = (alive(&[1, 2, 3, 4]), members(&[1, 2, 3], &[4]));
        let hosts = Availability::new(&state, ids(&[1, 2, 3, 4]));
        let allows = |current: &CurrentMembership, host| {
            let command = statemachine::command::PowerSavingCommand::PowerOff { host: HostId(host) }.into();
            let (host, outage) = quorum::HostDisruption::from_command(&command).expect("a power-off is an outage");
            hosts.check_disruption(&state, current, host, outage).is_ok()
        };
        assert!(allows(&current, 4) && !allows(&current, 3));
        current.joint_target = Some(ids(&[1, 2, 4]));
        assert!(!allows(&current, 4), "it is becoming a voter");
    }

    #[test]
    fn a_removed_leader_hands_over_first() {
        let current = members(&[1, 2, 3], &[4]);
        assert_eq!(plan(&alive(&[2, 3, 4]), &current), Some(MembershipStep::TransferLeader { to: HostId(2) }));
        let after = converge(&alive(&[2, 3, 4]), current);
        assert_eq!(after.voters, ids(&[2, 3, 4]));
    }

    #[test]
    fn a_site_that_shrinks_to_two_hosts_votes_alone_again() {
        let after = converge(&alive(&[1, 2]), members(&[1, 2, 3], &[]));
        assert_eq!((after.voters.clone(), after.learners().collect::<Vec<_>>()), (ids(&[1]), vec![HostId(2)]));
    }

    #[test]
    fn a_member_that_moved_is_found_at_its_new_address() {
        let mut current = members(&[1, 2, 3], &[]);
        current.addresses.insert(HostId(3), "192.0.2.99:7443".to_owned());
        let step = MembershipStep::SetAddress { host: HostId(3), address: address(3) };
        assert_eq!(plan(&alive(&[1, 2, 3]), &current), Some(step));
    }

    #[test]
    fn the_next_leader_completes_an_interrupted_change() {
        let mut state = alive(&[2, 3, 4]);
        state.removed_hosts.insert(HostId(1), Seq(9));
        let half =
            CurrentMembership { leader: HostId(2), joint_target: Some(ids(&[2, 3])), ..members(&[1, 2, 3], &[4]) };
        assert_eq!(plan(&state, &half), Some(MembershipStep::SetVoters(ids(&[2, 3]))));
        let removed_leads = CurrentMembership { leader: HostId(1), ..half.clone() };
        assert_eq!(plan(&state, &removed_leads), Some(MembershipStep::TransferLeader { to: HostId(2) }));
        assert_eq!(
            plan(&state, &CurrentMembership { is_changing: true, ..half }),
            None,
            "the second half is in flight"
        );
    }

    /// Each configuration that makes the leader change the voters.
    fn causes_of_change(hosts: &[u64]) -> Vec<State> {
        let mut states = Vec::new();
        for base in [3, 5].map(|voters| site(hosts, voters)) {
            for &host in hosts {
                states.push(with_witness(base.clone(), host));
                states.push(in_maintenance(base.clone(), host));
                states.push(with_domains(base.clone(), &[(1, "a"), (host, "a")]));
            }
            states.push(base);
        }
        states
    }

    /// Deletes a host, if the command is accepted, and follows the plan to its end. Returns the final voters.
    fn simulate(
        mut state: State,
        mut current: CurrentMembership,
        up: &BTreeSet<HostId>,
        deleted: Option<HostId>,
    ) -> BTreeSet<HostId> {
        let check = |current: &CurrentMembership| {
            let (up_count, down_count) =
                (current.voters.intersection(up).count(), current.voters.difference(up).count());
            assert!(
                up_count > down_count && up.contains(&current.leader),
                "up {up:?}, deleted {deleted:?}: {current:?}"
            );
        };
        let hosts = Availability::new(&state, up.clone());
        while let Some(host) = deleted
            .filter(|host| hosts.check_disruption(&state, &current, *host, quorum::HostDisruption::Removal).is_ok())
        {
            match plan_voter_removal_with(&state, &current, host, &hosts) {
                VoterRemovalPlan::SetVoters(voters) if voters.contains(&current.leader) => current.voters = voters,
                VoterRemovalPlan::TransferLeader { voters, to } => {
                    current.voters = voters.unwrap_or(current.voters);
                    current.leader = to;
                }
                VoterRemovalPlan::NotAVoter => {
                    state.hosts.remove(&host);
                    break;
                }
                VoterRemovalPlan::SetVoters(_) | VoterRemovalPlan::NoSuccessor => break,
            }
            check(&current);
        }
        for _ in 0..20 {
            match plan_with(&state, &current, &hosts) {
                Some(MembershipStep::SetVoters(voters)) => current.voters = voters,
                Some(MembershipStep::TransferLeader { to }) => current.leader = to,
                _ => return current.voters,
            }
            check(&current);
        }
        panic!("the plan never ends: {current:?}");
    }

    /// The log lists every host as alive and caught up, so only the probe shows which are down.
    #[test]
    fn no_path_ends_the_quorum_while_any_minority_is_down() {
        for (voters, count) in [(1, 2), (1, 3), (2, 3), (3, 3), (3, 4), (3, 5), (5, 5), (5, 6)] {
            let all: Vec<u64> = (1..=count).collect();
            let current = CurrentMembership { caught_up: ids(&all), ..members(&all[..voters], &all[voters..]) };
            let states = causes_of_change(&all);
            // Odd masks, because the leader is up.
            for mask in (1..1_u64 << count).step_by(2) {
                let (up, down): (BTreeSet<_>, _) =
                    ids(&all).into_iter().partition(|host| (mask >> (host.0 - 1)) & 1 == 1);
                if 2 * current.voters.intersection(&up).count() <= voters {
                    continue;
                }
                for state in &states {
                    simulate(
                        state.clone(),
                        CurrentMembership { long_unreachable: down.clone(), ..current.clone() },
                        &up,
                        None,
                    );
                    for deleted in ids(&all).into_iter().map(Some).chain([None]) {
                        simulate(state.clone(), current.clone(), &up, deleted);
                    }
                }
                if voters == 5 {
                    let three = simulate(alive(&all), current.clone(), &up, None);
                    assert!(three.len() == 3 && three.is_subset(&up), "up {up:?}: {three:?}");
                }
            }
        }
    }

    #[test]
    fn no_step_starts_while_a_change_is_in_progress() {
        let current = CurrentMembership { is_changing: true, ..members(&[1], &[2, 3]) };
        assert_eq!(plan(&alive(&[1, 2, 3]), &current), None);
        let mut removed = alive(&[1, 2]);
        removed.removed_hosts.insert(HostId(3), Seq(9));
        assert_eq!(plan(&removed, &current), None);
    }
}
