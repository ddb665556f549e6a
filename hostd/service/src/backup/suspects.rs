//! Starts a verification when a reader, on any site, has recorded a pack that it could not read, when a backup has
//! vanished, and when the whole repository has become unreadable or readable again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use backup_protocol::{Operation, Response, SUSPECT_PACK_PREFIX};
use futures::FutureExt;
use statemachine::backup::{Maintenance, daily_maintenance};
use statemachine::command::BackupCommand;
use statemachine::storage::JobKind;
use statemachine::{Seq, State};

use super::{RepositoryClient, Result, UNEXPECTED_RESPONSE};
use crate::background::{Pass, PassResult, Task};

/// For the readers whose failure this site's log does not show, such as those of other sites.
const LIST_INTERVAL: Duration = Duration::from_mins(10);
const RETRY_DELAY: Duration = Duration::from_hours(4);
/// The suspects that stand for the whole repository. Only a task decides, because another host may reach it.
const REPOSITORY_UNREADABLE_MARKER: &str = "unreadable";
const REPOSITORY_RECOVERED_MARKER: &str = "readable again";

pub(super) fn task(link: &RepositoryClient) -> Task {
    let watcher = SuspectPackWatcher {
        link: link.clone(),
        handled_suspects: BTreeSet::new(),
        maintenance_requested_at: Instant::now(),
    };
    Task::new("suspect-packs", LIST_INTERVAL, watcher, |watcher| watcher.pass().boxed())
        .on_transition(link.member.node().watch_fold(), |fold| last_failed_restore(&fold.state), |old, new| new > old)
        .delay_first_pass()
}

fn last_failed_restore(state: &State) -> Option<Seq> {
    let restores = state.ended_jobs.values().filter(|job| matches!(job.kind, JobKind::Restore | JobKind::LiveRestore));
    restores.filter(|job| job.failure.is_some()).map(|job| job.ended).max()
}

struct SuspectPackWatcher {
    link: RepositoryClient,
    /// A record stays if the verification or its repair fails, and must not start another one at once.
    handled_suspects: BTreeSet<String>,
    maintenance_requested_at: Instant,
}

impl SuspectPackWatcher {
    async fn pass(&mut self) -> PassResult {
        let (link, name) = (&self.link, &self.link.name);
        let found_suspects = find_suspected_damage(link).await;
        let fold = link.member.current_fold();
        let is_unreadable = fold.state.unreadable_repositories.contains(name);
        let suspects = match found_suspects {
            Ok(found_suspects) => found_suspects
                .into_iter()
                .chain(is_unreadable.then(|| REPOSITORY_RECOVERED_MARKER.to_owned()))
                .collect(),
            Err(cause) if is_unreadable => return Err(cause),
            Err(_) => BTreeSet::from([REPOSITORY_UNREADABLE_MARKER.to_owned()]),
        };
        if self.maintenance_requested_at.elapsed() >= RETRY_DELAY {
            self.handled_suspects.clear();
        }
        if !suspects.is_subset(&self.handled_suspects) {
            if fold.state.backup_tasks.values().any(|task| task.repository == *name && task.work.is_maintenance()) {
                return Ok(Pass::RunAgainAfter(super::sync_interval()));
            }
            let daily = daily_maintenance(&fold.state, name, link.member.now_ms());
            let maintenance = Maintenance { prune: daily.prune && is_maintained_here(&fold.state, name), ..daily };
            link.propose_if_changed(BackupCommand::Maintain { repository: name.clone(), maintenance }).await?;
            self.maintenance_requested_at = Instant::now();
        }
        self.handled_suspects = suspects;
        Ok(Pass::Done)
    }
}

fn is_maintained_here(state: &State, repository: &str) -> bool {
    state.repositories.get(repository).is_some_and(|it| it.runs_maintenance)
}

/// The records of packs and the ids of backups that this site should verify.
async fn find_suspected_damage(link: &RepositoryClient) -> Result<BTreeSet<String>> {
    let (fold, mut suspects) = (link.member.current_fold(), BTreeSet::new());
    let (state, site) = (&fold.state, link.member.site().to_string());
    let Some(health) = state.repository_health.get(&link.name).filter(|_| !state.is_paused_after_restore()) else {
        return Ok(suspects);
    };
    let site_files = link.site_files(Operation::SiteList).await?;
    suspects.extend(site_files.into_iter().filter(|file| file.starts_with(SUSPECT_PACK_PREFIX)));
    let Response::Backups(mut missing) = link.call(Operation::ListMissing).await? else {
        return Err(UNEXPECTED_RESPONSE.to_owned());
    };
    missing.retain(|it| is_maintained_here(state, &link.name) || it.label.site == site);
    suspects.extend(missing.into_iter().map(|it| it.id).filter(|id| !health.damaged_backups.contains(id)));
    Ok(suspects)
}
