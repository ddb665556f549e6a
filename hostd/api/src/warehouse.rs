//! `GET /v1/warehouses`, and which hosts record the history (ADR 87).

use serde::{Deserialize, Serialize};
use statemachine::state::HISTORY_HOSTS;
pub use statemachine::state::history_hosts;
use statemachine::{HostId, State};
use utoipa::ToSchema;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_records_in_a_small_site_and_during_the_upgrade() {
        assert!(do_all_hosts_record(3, 13) && do_all_hosts_record(500, 12));
        assert!(!do_all_hosts_record(4, 13));
    }
}
