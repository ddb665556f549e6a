//! Keeps a [`Hold`] in the repository for each unfinished live restore, because other sites do not have this site's
//! log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use backup_protocol::{Hold, Operation};
use futures::FutureExt;
use statemachine::State;

use super::{RepositoryLink, Result};
use crate::background::{Pass, PassResult, Task};

/// For the holds that an earlier leader has left.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) fn task(link: &RepositoryLink) -> Task {
    let watched = link.clone();
    let writer = HoldWriter { link: link.clone(), stored: Some(BTreeSet::new()), stored_at: Instant::now() };
    Task::new("backup-holds", super::sync_interval(), writer, |writer| writer.pass().boxed())
        .on_change_of(link.member.node().watch_fold(), move |fold| needed(&watched, &fold.state))
}

struct HoldWriter {
    link: RepositoryLink,
    /// `None` after a failure.
    stored: Option<BTreeSet<String>>,
    stored_at: Instant,
}

impl HoldWriter {
    async fn pass(&mut self) -> PassResult {
        let wanted = needed(&self.link, &self.link.member.fold().state);
        if self.stored.as_ref() != Some(&wanted) || self.stored_at.elapsed() >= CLEANUP_INTERVAL {
            self.stored = None;
            let result = store(&self.link, &self.link.member.site().to_string(), &wanted).await;
            result.map_err(|why| format!("cannot update the holds of live restores: {why}"))?;
            (self.stored, self.stored_at) = (Some(wanted), Instant::now());
        }
        Ok(Pass::Done)
    }
}

fn needed(link: &RepositoryLink, state: &State) -> BTreeSet<String> {
    let site = link.member.site().to_string();
    let sources = state.live_restore_disks().filter_map(|disk| Some(state.backup_under(disk)?.1));
    let sources = sources.filter(|it| it.repository == link.name);
    sources.map(|it| Hold { backup: &it.backup, site: &site }.to_string()).collect()
}

async fn store(link: &RepositoryLink, site: &str, wanted: &BTreeSet<String>) -> Result<()> {
    let listed = link.site_files(Operation::SiteList).await?.into_iter();
    let present: BTreeSet<_> = listed.filter(|name| Hold::parse(name).is_some_and(|it| it.site == site)).collect();
    if present == *wanted {
        return Ok(());
    }
    let may_delete = !link.member.fold().state.may_have_lost_live_restores();
    let unused = present.difference(wanted).filter(|_| may_delete).cloned().collect();
    link.write_empty_files(wanted.difference(&present).cloned().collect(), unused).await.map(drop)
}
