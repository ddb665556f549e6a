//! Finds the newest backup of each standby VM, and orders its update.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_protocol::{CLUSTER_KEY, ENCRYPTED_KEY, LedgerEntry, Operation, PROJECT_KEY, Response, WAS_DOWN_KEY};
use futures::FutureExt;
use statemachine::backup::{RecoveryPoint, Replica, is_plausible_timestamp};
use statemachine::command::{Command, SavedVm, StandbyCommand};
use statemachine::{State, VmId};

use super::{RepositoryClient, Result, UNEXPECTED_RESPONSE};
use crate::background::{Pass, PassResult, Task};

/// Updates from one repository at once, and likewise full copies, which may take hours. Handovers wait for neither.
const CONCURRENT_UPDATES_MAX: usize = 4;
const RETRY_DELAY: Duration = Duration::from_secs(120);

/// The backup that was last tried for each VM, and when.
type Attempts = BTreeMap<VmId, (String, Instant)>;

type Standbys = BTreeMap<VmId, Replica>;

pub(super) fn task(link: &RepositoryClient) -> Task {
    let watched_link = link.clone();
    let updater =
        StandbyUpdater { link: link.clone(), attempts: Attempts::new(), backups: Ok(BTreeMap::new()), listed_at: None };
    let task = Task::new("standby-updates", super::sync_interval(), updater, |updater| updater.pass().boxed());
    task.on_transition(
        link.member.node().watch_fold(),
        move |fold| ready_standbys(&watched_link, &fold.state),
        has_new_work,
    )
}

/// The standby VMs that can be updated now.
fn ready_standbys(link: &RepositoryClient, state: &State) -> Standbys {
    let ready = state
        .replicas_in(&link.name)
        .filter(|(vm, _)| state.is_ready_for_standby_update(*vm) && !state.is_paused_after_restore());
    ready.map(|(vm, replica)| (vm, replica.clone())).collect()
}

/// An error waits for the next sync, so that recording it does not cause another attempt.
fn has_new_work(previous: &Standbys, current: &Standbys) -> bool {
    current.iter().any(|(vm, replica)| replica.error.is_none() && previous.get(vm) != Some(replica))
}

struct StandbyUpdater {
    link: RepositoryClient,
    attempts: Attempts,
    backups: Result<BTreeMap<String, Vec<LedgerEntry>>>,
    listed_at: Option<Instant>,
}

impl StandbyUpdater {
    async fn pass(&mut self) -> PassResult {
        let (link, site) = (&self.link, self.link.member.site());
        self.attempts.retain(|_, (_, at)| at.elapsed() < RETRY_DELAY);
        let mut standbys: Vec<_> = ready_standbys(link, &link.member.current_fold().state).into_iter().collect();
        if standbys.is_empty() {
            return Ok(Pass::Done);
        }
        // The most urgent come first.
        standbys.sort_by_key(|(_, it)| (it.handover_to(site).is_none(), it.applied.as_ref().map(|it| it.at_ms)));
        let has_new_standby = standbys.iter().any(|(_, it)| it.applied.is_none());
        if has_new_standby || self.listed_at.is_none_or(|at| at.elapsed() >= super::sync_interval()) {
            (self.backups, self.listed_at) = (list_backups_by_vm(link).await, Some(Instant::now()));
        }
        let mut outcome = self.backups.as_ref().map(|_| Pass::Done).map_err(String::clone);
        for (vm, replica) in standbys {
            if let Err(cause) = update(link, vm, &replica, &self.backups, &mut self.attempts).await {
                let recorded = link
                    .propose_if_changed(StandbyCommand::UpdateFailed { vm, why: crate::text::detail(&cause) })
                    .await;
                outcome = recorded.and(outcome);
            }
        }
        outcome
    }
}

/// The backups of each VM id, oldest first, including the removed ones.
async fn list_backups_by_vm(link: &RepositoryClient) -> Result<BTreeMap<String, Vec<LedgerEntry>>> {
    let Response::Ledger(mut backups) = link.call(Operation::Ledger).await? else {
        return Err(UNEXPECTED_RESPONSE.into());
    };
    backups.retain(LedgerEntry::is_whole_vm);
    let mut by_vm = BTreeMap::<_, Vec<_>>::new();
    backups.into_iter().for_each(|backup| by_vm.entry(backup.info.label.vm_id.clone()).or_default().push(backup));
    Ok(by_vm)
}

async fn update(
    link: &RepositoryClient,
    vm: VmId,
    replica: &Replica,
    backups: &Result<BTreeMap<String, Vec<LedgerEntry>>>,
    attempts: &mut Attempts,
) -> Result<()> {
    let (local_site, primary_site, now_ms) = (link.member.site(), replica.claim.site.to_string(), link.member.now_ms());
    let backup = match (replica.handover_to(local_site), backups) {
        (Some(handover), _) => Some((handover.backup.clone(), None)),
        _ if replica.claim.site == local_site => None,
        // The alarm for the claims already reports a repository that cannot be reached.
        (None, Err(_)) if replica.error.is_some() || !replica.is_overdue(now_ms) => None,
        (None, Err(cause)) => return Err(cause.clone()),
        (None, Ok(backups)) => {
            let vm_backups = backups.get(&vm.to_string()).map_or(&[][..], Vec::as_slice);
            next_backup(vm_backups, &primary_site, replica.applied.as_ref(), now_ms)
                .map(|(id, at_ms)| (id, Some(at_ms)))
        }
    };
    let Some((backup, at_ms)) = backup.filter(|(backup, _)| !replica.has_applied(backup)) else { return Ok(()) };
    let fold = link.member.current_fold();
    let is_competing_update = |it: &Replica| it.update.is_some() && it.applied.is_some() == replica.applied.is_some();
    let running_updates = fold.state.replicas_in(&link.name).filter(|(_, it)| is_competing_update(it)).count();
    let is_busy = running_updates >= CONCURRENT_UPDATES_MAX && replica.handover_to(local_site).is_none();
    // A user who changes the settings or repeats a failover clears the error.
    if is_busy
        || replica.error.is_some() && attempts.get(&vm).is_some_and(|(attempted_backup, _)| *attempted_backup == backup)
    {
        return Ok(());
    }
    attempts.insert(vm, (backup.clone(), Instant::now()));
    let Response::Manifest { manifest, .. } = link.call(Operation::Show { backup: backup.clone() }).await? else {
        return Err(UNEXPECTED_RESPONSE.to_owned());
    };
    let has_target = replica.settings.cluster.is_some_and(|it| fold.state.clusters.contains(&it));
    if !has_target && !fold.state.vms.contains(&vm) && !has_implied_cluster(&fold.state, &manifest.definition) {
        return Err("this site lacks the VM's cluster or project; choose a cluster with `quorate standby create \
             --cluster`"
            .into());
    }
    let is_encrypted = manifest.definition[ENCRYPTED_KEY] == true;
    let was_running = manifest.label.consistency != "stopped" && manifest.definition[WAS_DOWN_KEY] != true;
    let mut saved: Box<SavedVm> = serde_json::from_value(manifest.definition).map_err(|error| {
        format!(
            "cannot read the VM definition of backup {backup}: {error}; if a newer release made it, upgrade this site"
        )
    })?;
    for disk in saved.disks.values_mut() {
        if disk.reset_settings_above(fold.state.feature_level()) {
            tracing::warn!(%vm, disk = ?disk.name, "the standby gets no disk settings until all hosts are upgraded");
        }
    }
    let current_spec = fold.state.vms.get(&vm).map(|it| &*it.spec);
    let encryption_result =
        hostd_node::guest_documents::encrypt_saved_documents(&link.member, &mut saved.spec, current_spec).await;
    encryption_result.map_err(|problem| problem.detail_with_action())?;
    let (label, claim_number) = (manifest.label, saved.replica.claim);
    let at_ms = at_ms.unwrap_or(label.at_ms);
    let point = RecoveryPoint { backup, claim_number, at_ms, was_running };
    let update = Command::from(StandbyCommand::Update { vm, name: label.vm_name, point, saved });
    link.propose_if_changed(update.encrypted_if(is_encrypted)).await.map(drop)
}

/// The holder's newest backup, with the time for its recovery point. The log orders recovery points by time, so that is
/// adjusted where the ledger shows that the holder's clock was wrong.
fn next_backup(
    vm_backups: &[LedgerEntry],
    primary_site: &str,
    applied: Option<&RecoveryPoint>,
    now_ms: u64,
) -> Option<(String, u64)> {
    let primary_backups = || vm_backups.iter().filter(|it| it.info.label.site == primary_site);
    let is_usable = |entry: &&LedgerEntry| match &entry.provenance {
        Some(provenance) => entry.is_present() && !provenance.is_standby,
        None => entry.is_present() && is_plausible_timestamp(entry.info.label.at_ms, now_ms),
    };
    let newest = primary_backups().rfind(is_usable)?;
    let at_ms = Some(newest.info.label.at_ms).filter(|at_ms| is_plausible_timestamp(*at_ms, now_ms)).unwrap_or(now_ms);
    let index_of = |id: &str| primary_backups().position(|it| it.info.id == id && it.provenance.is_some());
    match applied.and_then(|point| Some((point, index_of(&point.backup)?, index_of(&newest.info.id)?))) {
        Some((_, applied_index, newest_index)) if newest_index <= applied_index => None,
        Some((point, ..)) => Some((newest.info.id.clone(), at_ms.max(point.at_ms + 1))),
        None => Some((newest.info.id.clone(), at_ms)),
    }
}

/// Whether the cluster with the name in a backup, or else the default one, may get its VM. On a site with tenants, the
/// admins of the default cluster could gain a tenant's disks.
fn has_implied_cluster(state: &State, definition: &serde_json::Value) -> bool {
    let has_same_name_cluster = state.clusters.values().any(|cluster| definition["cluster"] == cluster.name);
    definition[PROJECT_KEY] == definition[CLUSTER_KEY]
        && (has_same_name_cluster || state.clusters.len() == 1 || !state.has_tenants())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::state::Cluster;
    use statemachine::{ClusterId, ProjectId, State};

    #[test]
    fn a_standby_follows_the_order_of_the_backups_and_not_their_times() {
        const NOW: u64 = 1_000_000;
        let entry = |(seq, at_ms, presence): (u64, u64, serde_json::Value)| -> super::LedgerEntry {
            let label = json!({"site": "a", "vm_id": "", "vm_name": "", "at_ms": at_ms, "consistency": ""});
            let info = json!({"id": seq.to_string(), "label": label, "size_bytes": 0, "added_bytes": 0});
            let made = json!({"history": "a", "generation": 0, "seq": seq, "claim": 1, "is_standby": false});
            let entry = json!({"info": info, "kind": "vm", "provenance": made, "note": "", "holders": [], "presence": presence});
            serde_json::from_value(entry).unwrap()
        };
        let applied = super::RecoveryPoint { backup: "2".to_owned(), claim_number: 1, at_ms: 500, was_running: true };
        let next = |backups: [(u64, u64, serde_json::Value); 2]| {
            super::next_backup(&backups.map(entry), "a", Some(&applied), NOW)
        };
        let (present, removed) = (|| json!("present"), || json!({"removed": {"by": "", "at_ms": 0}}));
        assert_eq!(next([(2, 500, removed()), (3, 100, present())]), Some(("3".to_owned(), 501)), "set back");
        assert_eq!(next([(2, 500, present()), (3, 9 * NOW, present())]), Some(("3".to_owned(), NOW)), "set ahead");
        assert_eq!(next([(1, 900, present()), (2, 500, removed())]), None, "only an earlier backup is left");
    }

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
