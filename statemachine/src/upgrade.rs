//! The order of a rolling site upgrade, in which each host runs its configured upgrade command. Used by `decide` and
//! `planner`.

use crate::ids::HostId;
use crate::reasons;
use crate::state::{Site, State, UpgradeStep};
use crate::view::is_up;

/// Whether an upgrade has neither finished nor failed.
pub fn is_in_progress(state: &State) -> bool {
    let steps = || state.upgrades.values().map(|upgrade| &upgrade.step);
    let is_unfinished = |step: &UpgradeStep| matches!(step, UpgradeStep::Queued | UpgradeStep::InProgress { .. });
    steps().any(is_unfinished) && !steps().any(|step| matches!(step, UpgradeStep::Failed(_)))
}

/// The next host to upgrade. The leader is last, so that leadership changes only once.
pub fn next_host(state: &State, leader: HostId) -> Option<HostId> {
    let is_upgrading = state.upgrades.values().any(|upgrade| matches!(upgrade.step, UpgradeStep::InProgress { .. }));
    if !is_in_progress(state) || is_upgrading || blocking_reason(state).is_some() {
        return None;
    }
    let waiting = state.upgrades.iter().filter(|(_, upgrade)| upgrade.step == UpgradeStep::Queued);
    waiting.map(|(host, _)| *host).min_by_key(|host| (*host == leader, *host))
}

/// Why the next host has to wait.
fn blocking_reason(state: &State) -> Option<String> {
    let mut hosts = state.hosts.iter();
    let down_host = hosts.find(|(id, _)| state.upgrades.contains(id) && !is_up(state, **id));
    down_host.map(|(_, host)| reasons::upgrade_host_offline(&host.name)).or_else(|| quorum_risk(state))
}

/// Why the site cannot spare another host while some are already down. Any of them may be a voter, except for
/// those that are off to save power.
pub fn quorum_risk(state: &State) -> Option<String> {
    let down_hosts = state.hosts.iter().filter(|(id, _)| !is_up(state, **id) && !state.is_saving_power(**id));
    let down_hosts: Vec<&str> = down_hosts.map(|(_, host)| host.name.as_str()).collect();
    let voters = state.site.as_ref().map_or(Site::DEFAULT_VOTERS, |site| site.voters);
    let voters = state.hosts.len().min(usize::from(voters));
    let remaining_voters = voters.saturating_sub(down_hosts.len() + 1);
    (!down_hosts.is_empty() && 2 * remaining_voters <= voters).then(|| {
        let names = down_hosts.join(", ");
        reasons::upgrade_risks_quorum(&names)
    })
}
