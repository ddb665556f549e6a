//! `GET /v1/warehouses`, and the rule that elects the hosts that keep the history (ADR 87).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::{HostId, State};
use utoipa::ToSchema;

const HISTORY_HOSTS: usize = 3;
/// Below this feature level the elected hosts may be of a release that serves no reports.
const ELECTION_LEVEL: u32 = 13;

/// The data warehouse of a history host, or of another host on which `dwhd` responds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WarehouseView {
    #[schema(value_type = u64)]
    pub host: HostId,
    pub host_name: String,
    /// Whether the site has elected this host to keep the history.
    pub elected: bool,
    pub state: WarehouseState,
    /// The cause and the next step. Null if the state is `complete`.
    #[schema(required = true)]
    pub message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WarehouseState {
    Complete,
    /// Lacks a part of the history, recent or old.
    Incomplete,
    Unavailable,
}

/// Whether a `dwhd` with default settings records on the host that responds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WarehouseElection {
    pub records_here: bool,
    /// The names of the elected hosts.
    pub history_hosts: Vec<String>,
}

impl WarehouseElection {
    pub fn of(state: &State, own: HostId) -> WarehouseElection {
        let elected = history_hosts(state);
        // A joining host replays the log from a time when the site was small, and did not include it.
        let all_record = state.hosts.contains(&own) && do_all_hosts_record(state.hosts.len(), state.feature_level());
        WarehouseElection {
            records_here: all_record || elected.contains(&own),
            history_hosts: elected.iter().filter_map(|id| Some(state.hosts.get(id)?.name.clone())).collect(),
        }
    }
}

/// The witness of a small site records too, because `quorate report` needs a local database there.
fn do_all_hosts_record(hosts: usize, feature_level: u32) -> bool {
    hosts <= HISTORY_HOSTS || feature_level < ELECTION_LEVEL
}

/// The hosts that keep the history, oldest first. Liveness and votes have no influence: a replacement starts without
/// the old statistics, so a rolling maintenance must not move the history.
pub fn history_hosts(state: &State) -> Vec<HostId> {
    let candidates = state.hosts.iter().filter(|(_, host)| !host.is_witness());
    elect(candidates.map(|(id, host)| (*id, host.failure_domain.as_str())).collect())
}

/// The oldest hosts, preferring those that share no failure domain with an older one. Ids grow with each join.
fn elect(mut candidates: Vec<(HostId, &str)>) -> Vec<HostId> {
    candidates.sort_unstable();
    let mut domains = BTreeSet::new();
    let (separate, sharing): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|(_, domain)| domain.is_empty() || domains.insert(*domain));
    let mut elected: Vec<HostId> = separate.into_iter().chain(sharing).map(|(id, _)| id).take(HISTORY_HOSTS).collect();
    elected.sort_unstable();
    elected
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hosts have the ids 1, 2, ... and these failure domains.
    fn elected(domains: &[&str]) -> Vec<u64> {
        let newest_first = domains.iter().enumerate().rev().map(|(index, domain)| (HostId(index as u64 + 1), *domain));
        elect(newest_first.collect()).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn all_hosts_of_a_small_site_are_elected() {
        assert_eq!(elected(&["a"]), [1]);
        assert_eq!(elected(&["", ""]), [1, 2]);
        assert_eq!(elected(&["a", "a", "a"]), [1, 2, 3]);
    }

    #[test]
    fn every_host_records_in_a_small_site_and_during_the_upgrade() {
        assert!(do_all_hosts_record(3, 13) && do_all_hosts_record(500, 12));
        assert!(!do_all_hosts_record(4, 13));
    }

    #[test]
    fn the_oldest_hosts_of_different_failure_domains_are_elected() {
        assert_eq!(elected(&[""; 500]), [1, 2, 3]);
        assert_eq!(elected(&["a"; 500]), [1, 2, 3]);
        assert_eq!(elected(&["a", "a", "a", "b", "b"]), [1, 2, 4]);
        assert_eq!(elected(&["a", "a", "b", "b", "c", "d"]), [1, 3, 5]);
    }

    #[test]
    fn a_join_replaces_at_most_one_host_and_never_the_oldest() {
        for code in 0..4_usize.pow(6) {
            let domains: Vec<&str> = (0..6).map(|host| ["", "a", "b", "c"][(code >> (2 * host)) & 3]).collect();
            let (before, after) = (elected(&domains[..5]), elected(&domains));
            let kept = before.iter().filter(|host| after.contains(host)).count();
            assert!(after.len() == 3 && after[0] == 1 && kept >= 2, "{domains:?}: {before:?} becomes {after:?}");
        }
    }
}
