//! Finds the newest backup of each standby VM, and orders its update.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_protocol::{BackupInfo, CLUSTER_KEY, Operation, PROJECT_KEY, Response};
use futures::FutureExt;
use statemachine::backup::{RecoveryPoint, Replica, is_plausible};
use statemachine::command::{SavedVm, StandbyCommand};
use statemachine::{State, VmId};

use super::{RepositoryLink, Result, UNEXPECTED_RESPONSE};
use crate::background::{Pass, PassResult, Task};

/// Updates from one repository at once, and likewise full copies, which may take hours. Handovers wait for neither.
const UPDATES_MAX: usize = 4;
const RETRY_DELAY: Duration = Duration::from_secs(120);

/// The backup that was last tried for each VM, and when.
type Attempts = BTreeMap<VmId, (String, Instant)>;

type Standbys = BTreeMap<VmId, Replica>;

pub(super) fn task(link: &RepositoryLink) -> Task {
    let watched = link.clone();
    let updater =
        StandbyUpdater { link: link.clone(), attempts: Attempts::new(), backups: Ok(BTreeMap::new()), listed_at: None };
    let task = Task::new("standby-updates", super::sync_interval(), updater, |updater| updater.pass().boxed());
    task.on_transition(link.member.node().watch_fold(), move |fold| ready(&watched, &fold.state), has_new_work)
}

/// The standby VMs that can be updated now.
fn ready(link: &RepositoryLink, state: &State) -> Standbys {
    let ready = state.replicas_in(&link.name).filter(|(vm, _)| state.is_ready_for_update(*vm) && !state.is_on_hold());
    ready.map(|(vm, replica)| (vm, replica.clone())).collect()
}

/// An error waits for the next sync, so that recording it does not cause another attempt.
fn has_new_work(before: &Standbys, now: &Standbys) -> bool {
    now.iter().any(|(vm, replica)| replica.error.is_none() && before.get(vm) != Some(replica))
}

struct StandbyUpdater {
    link: RepositoryLink,
    attempts: Attempts,
    backups: Result<BTreeMap<String, Vec<BackupInfo>>>,
    listed_at: Option<Instant>,
}

impl StandbyUpdater {
    async fn pass(&mut self) -> PassResult {
        let (link, site) = (&self.link, self.link.member.site());
        self.attempts.retain(|_, (_, at)| at.elapsed() < RETRY_DELAY);
        let mut standbys: Vec<_> = ready(link, &link.member.fold().state).into_iter().collect();
        if standbys.is_empty() {
            return Ok(Pass::Done);
        }
        // The most urgent come first.
        standbys.sort_by_key(|(_, it)| (it.handover_to(site).is_none(), it.applied.as_ref().map(|it| it.at_ms)));
        let is_added = standbys.iter().any(|(_, it)| it.applied.is_none());
        if is_added || self.listed_at.is_none_or(|at| at.elapsed() >= super::sync_interval()) {
            (self.backups, self.listed_at) = (list(link).await, Some(Instant::now()));
        }
        let mut outcome = self.backups.as_ref().map(|_| Pass::Done).map_err(String::clone);
        for (vm, replica) in standbys {
            if let Err(why) = update(link, vm, &replica, &self.backups, &mut self.attempts).await {
                let recorded = link.propose(StandbyCommand::UpdateFailed { vm, why: crate::text::detail(&why) }).await;
                outcome = recorded.and(outcome);
            }
        }
        outcome
    }
}

/// The backups of each VM id, oldest first.
async fn list(link: &RepositoryLink) -> Result<BTreeMap<String, Vec<BackupInfo>>> {
    let Response::Backups(backups) = link.call(Operation::List).await? else { return Err(UNEXPECTED_RESPONSE.into()) };
    let mut by_vm = BTreeMap::<_, Vec<_>>::new();
    backups.into_iter().for_each(|backup| by_vm.entry(backup.label.vm_id.clone()).or_default().push(backup));
    Ok(by_vm)
}

async fn update(
    link: &RepositoryLink,
    vm: VmId,
    replica: &Replica,
    backups: &Result<BTreeMap<String, Vec<BackupInfo>>>,
    attempts: &mut Attempts,
) -> Result<()> {
    let (own, holder, now_ms) = (link.member.site(), replica.claim.site.to_string(), link.member.now_ms());
    let backup = match (replica.handover_to(own), backups) {
        (Some(handover), _) => Some(handover.backup.clone()),
        _ if replica.claim.site == own => None,
        // The alarm for the claims already reports a repository that cannot be reached.
        (None, Err(_)) if replica.error.is_some() || !replica.is_overdue(now_ms) => None,
        (None, Err(why)) => return Err(why.clone()),
        (None, Ok(backups)) => {
            let mut of_vm = backups.get(&vm.to_string()).into_iter().flatten();
            of_vm.rfind(|it| it.label.site == holder && is_plausible(it.label.at_ms, now_ms)).map(|it| it.id.clone())
        }
    };
    let Some(backup) = backup.filter(|backup| !replica.has_applied(backup)) else { return Ok(()) };
    let fold = link.member.fold();
    let is_rival = |it: &Replica| it.update.is_some() && it.applied.is_some() == replica.applied.is_some();
    let running = fold.state.replicas_in(&link.name).filter(|(_, it)| is_rival(it)).count();
    let is_busy = running >= UPDATES_MAX && replica.handover_to(own).is_none();
    // A user who changes the settings or repeats a failover clears the error.
    if is_busy || replica.error.is_some() && attempts.get(&vm).is_some_and(|(tried, _)| *tried == backup) {
        return Ok(());
    }
    attempts.insert(vm, (backup.clone(), Instant::now()));
    let Response::Manifest { manifest, .. } = link.call(Operation::Show { backup: backup.clone() }).await? else {
        return Err(UNEXPECTED_RESPONSE.to_owned());
    };
    let has_target = replica.settings.cluster.is_some_and(|it| fold.state.clusters.contains(&it));
    if !has_target && !fold.state.vms.contains(&vm) && !has_implied_cluster(&fold.state, &manifest.definition) {
        return Err(
            "this site lacks the VM's cluster or project; choose a cluster with `quorate standby add --cluster`".into(),
        );
    }
    let saved: Box<SavedVm> = serde_json::from_value(manifest.definition).map_err(|error| {
        format!(
            "cannot read the VM definition of backup {backup}: {error}; if a newer release made it, upgrade this site"
        )
    })?;
    let (label, claim) = (manifest.label, saved.replica.claim);
    let point = RecoveryPoint { backup, claim, at_ms: label.at_ms, was_running: label.consistency != "stopped" };
    link.propose(StandbyCommand::Update { vm, name: label.vm_name, point, saved }).await.map(drop)
}

/// Whether the cluster with the name in a backup, or else the default one, may get its VM. On a site with tenants, the
/// admins of the default cluster could gain a tenant's disks.
fn has_implied_cluster(state: &State, definition: &serde_json::Value) -> bool {
    let has_namesake = state.clusters.values().any(|cluster| definition["cluster"] == cluster.name);
    definition[PROJECT_KEY] == definition[CLUSTER_KEY]
        && (has_namesake || state.clusters.len() == 1 || !state.has_tenants())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::state::Cluster;
    use statemachine::{ClusterId, ProjectId, State};

    #[test]
    fn an_unknown_cluster_blocks_a_standby_only_on_a_site_with_tenants() {
        let (mut state, definition) = (State::default(), json!({"cluster": "north"}));
        for (id, name) in [(1, "east"), (2, "west")] {
            let cluster =
                Cluster { name: name.into(), data_center: Default::default(), scheduling: Default::default() };
            state.clusters.insert(ClusterId(id), cluster);
        }
        assert!(super::has_implied_cluster(&state, &definition));
        state.projects.insert(ProjectId(3), Default::default());
        assert!(!super::has_implied_cluster(&state, &definition));
    }

    #[test]
    fn the_standby_of_a_project_needs_an_explicit_cluster() {
        let is_implied = |definition| super::has_implied_cluster(&Default::default(), &definition);
        assert!(is_implied(json!({"cluster": "Default"})));
        assert!(is_implied(json!({"cluster": "Default", "cluster_id": "a.1", "project_id": "a.1"})));
        assert!(!is_implied(json!({"cluster": "Default", "cluster_id": "a.1", "project_id": "a.7"})));
    }
}
