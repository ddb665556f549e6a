//! Starts a verification when a reader, on any site, has recorded a pack that it could not read.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use backup_protocol::{Operation, SUSPECT_PREFIX};
use futures::FutureExt;
use statemachine::backup::daily_maintenance;
use statemachine::command::BackupCommand;
use statemachine::storage::JobKind;
use statemachine::{Seq, State};

use super::RepositoryLink;
use crate::background::{Pass, PassResult, Task};

/// For the readers whose failure this site's log does not show, such as those of other sites.
const LIST_INTERVAL: Duration = Duration::from_mins(10);
const RETRY_DELAY: Duration = Duration::from_hours(4);

pub(super) fn task(link: &RepositoryLink) -> Task {
    let watcher = SuspectWatcher { link: link.clone(), handled: BTreeSet::new(), handled_at: Instant::now() };
    Task::new("suspect-packs", LIST_INTERVAL, watcher, |watcher| watcher.pass().boxed())
        .on_transition(link.member.node().watch_fold(), |fold| last_failed_restore(&fold.state), |old, new| new > old)
        .wait_first()
}

fn last_failed_restore(state: &State) -> Option<Seq> {
    let restores = state.ended_jobs.values().filter(|job| matches!(job.kind, JobKind::Restore | JobKind::LiveRestore));
    restores.filter(|job| job.failure.is_some()).map(|job| job.ended).max()
}

struct SuspectWatcher {
    link: RepositoryLink,
    /// A record stays if the verification or its repair fails, and must not start another one at once.
    handled: BTreeSet<String>,
    handled_at: Instant,
}

impl SuspectWatcher {
    async fn pass(&mut self) -> PassResult {
        let (link, name) = (&self.link, &self.link.name);
        let may_verify =
            |state: &State| !state.is_on_hold() && state.repositories.get(name).is_some_and(|it| it.maintenance);
        if !may_verify(&link.member.fold().state) {
            return Ok(Pass::Done);
        }
        let listed = link.site_files(Operation::SiteList).await?;
        let suspects: BTreeSet<_> = listed.into_iter().filter(|file| file.starts_with(SUSPECT_PREFIX)).collect();
        if self.handled_at.elapsed() >= RETRY_DELAY {
            self.handled.clear();
        }
        if !suspects.is_subset(&self.handled) {
            let fold = link.member.fold();
            if fold.state.backup_tasks.values().any(|task| task.repository == *name && task.work.vm().is_none()) {
                return Ok(Pass::Again(super::sync_interval()));
            }
            let maintenance = daily_maintenance(&fold.state, name, link.member.now_ms());
            link.propose(BackupCommand::Maintain { repository: name.clone(), maintenance }).await?;
            self.handled_at = Instant::now();
        }
        self.handled = suspects;
        Ok(Pass::Done)
    }
}
