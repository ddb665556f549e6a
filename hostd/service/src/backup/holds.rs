//! Keeps a [`Hold`] in the repository for each backup that a restore, a standby update or a drill needs, because other
//! sites do not have this site's log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use backup_protocol::{Hold, Operation, UPLOAD_HOLD_SUBJECT};
use futures::FutureExt;
use statemachine::State;
use statemachine::backup::has_long_task;
use statemachine::storage::Job;

use super::{RepositoryClient, Result};
use crate::background::{Pass, PassResult, Task};

/// For the holds that an earlier leader has left.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) fn task(link: &RepositoryClient) -> Task {
    let watched_link = link.clone();
    let (stored, created_copy_holds) = (Some(RequiredRetentionHolds::default()), BTreeSet::new());
    let writer = HoldWriter { link: link.clone(), stored, stored_at: Instant::now(), created_copy_holds };
    Task::new("backup-holds", super::sync_interval(), writer, |writer| writer.pass().boxed())
        .on_change_of(link.member.node().watch_fold(), move |fold| {
            RequiredRetentionHolds::from_state(&watched_link, &fold.state)
        })
}

#[derive(Default, PartialEq)]
struct RequiredRetentionHolds {
    for_live_restores: BTreeSet<String>,
    /// Of the other restores, standby updates, drills, recent failovers and long uploads.
    for_transfers: BTreeSet<String>,
}

impl RequiredRetentionHolds {
    fn from_state(link: &RepositoryClient, state: &State) -> RequiredRetentionHolds {
        let site = link.member.site().to_string();
        let hold = |repository: &str, backup: &str| {
            (repository == link.name).then(|| Hold { backup, site: &site }.to_string())
        };
        let mounted = state.live_restore_disks().filter_map(|disk| Some(state.backing_backup(disk)?.1));
        let copied =
            state.jobs.values().flat_map(Job::backup_sources).filter_map(|it| hold(&it.repository, &it.backup));
        let drilled = state.drills.values().filter_map(|it| hold(&it.repository, &it.backup));
        let failed_over = state.current_failover_backups(&link.name).filter_map(|backup| hold(&link.name, backup));
        let is_uploading = state.is_append_only(&link.name) && has_long_task(state, &link.name, link.member.now_ms());
        RequiredRetentionHolds {
            for_live_restores: mounted.filter_map(|it| hold(&it.repository, &it.backup)).collect(),
            for_transfers: copied
                .chain(drilled)
                .chain(failed_over)
                .chain(hold(&link.name, UPLOAD_HOLD_SUBJECT).filter(|_| is_uploading))
                .collect(),
        }
    }
}

struct HoldWriter {
    link: RepositoryClient,
    /// `None` after a failure.
    stored: Option<RequiredRetentionHolds>,
    stored_at: Instant,
    /// The holds that this writer has created for copies alone. Any other one may be that of a lost live restore.
    created_copy_holds: BTreeSet<String>,
}

impl HoldWriter {
    async fn pass(&mut self) -> PassResult {
        let needed = RequiredRetentionHolds::from_state(&self.link, &self.link.member.current_fold().state);
        if self.stored.as_ref() != Some(&needed) || self.stored_at.elapsed() >= CLEANUP_INTERVAL {
            self.stored = None;
            self.store(&needed)
                .await
                .map_err(|cause| format!("cannot update the holds of the backups in use: {cause}"))?;
            (self.stored, self.stored_at) = (Some(needed), Instant::now());
        }
        Ok(Pass::Done)
    }

    async fn store(&mut self, needed: &RequiredRetentionHolds) -> Result<()> {
        self.created_copy_holds.retain(|name| !needed.for_live_restores.contains(name));
        let (link, required_holds) = (&self.link, &needed.for_live_restores | &needed.for_transfers);
        let (site, site_files) =
            (link.member.site().to_string(), link.site_files(Operation::SiteList).await?.into_iter());
        let existing_holds: BTreeSet<_> =
            site_files.filter(|name| Hold::parse(name).is_some_and(|it| it.site == site)).collect();
        if existing_holds == required_holds {
            return Ok(());
        }
        let missing_holds: Vec<_> = required_holds.difference(&existing_holds).cloned().collect();
        self.created_copy_holds.retain(|name| existing_holds.contains(name));
        self.created_copy_holds
            .extend(missing_holds.iter().filter(|name| !needed.for_live_restores.contains(*name)).cloned());
        let may_delete_all = !link.member.current_fold().state.may_have_lost_live_restores();
        let unused = existing_holds
            .difference(&required_holds)
            .filter(|name| may_delete_all || self.created_copy_holds.contains(*name));
        link.write_empty_files(missing_holds, unused.cloned().collect()).await.map(drop)
    }
}
