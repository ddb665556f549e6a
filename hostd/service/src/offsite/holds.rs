//! Keeps a [`Hold`] in the repository for each unfinished live restore, because other sites do not have this site's log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use backup_protocol::{Hold, Operation};
use statemachine::State;

use super::{RepositoryLink, Result};

/// For the holds that an earlier leader has left.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) async fn run(link: RepositoryLink) {
    let site = link.member.site().to_string();
    let needed = |state: &State| -> BTreeSet<String> {
        let sources = state.live_restore_disks().filter_map(|disk| Some(state.backup_under(disk)?.1));
        let sources = sources.filter(|it| it.repository == link.name);
        sources.map(|it| Hold { backup: &it.backup, site: &site }.to_string()).collect()
    };
    let (mut stored, mut tried_at) = (Some(BTreeSet::new()), Instant::now());
    loop {
        let wanted = needed(&link.member.fold().state);
        if stored.as_ref() != Some(&wanted) || tried_at.elapsed() >= CLEANUP_INTERVAL {
            let result = store(&link, &site, &wanted).await;
            if let (Err(why), Some(_)) = (&result, &stored) {
                tracing::warn!(repository = link.name, "cannot update the holds of live restores; retrying: {why}");
            }
            (stored, tried_at) = (result.ok().map(|()| wanted.clone()), Instant::now());
        }
        link.wait(false, |state| needed(state) != wanted).await;
    }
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
