//! Uploads the log to a repository, and checks once an hour that it can be restored from there.

use std::sync::Arc;
use std::time::{Duration, Instant};

use backup_protocol::Operation;
use common::causes::error_chain;
use consensus::backup::{Catalog, Export};
use futures::FutureExt;
use statemachine::backup::SiteBackup;
use statemachine::command::SiteBackupCommand;
use statemachine::{Fold, State};

use super::{RepositoryClient, Result};
use crate::background::{Pass, PassResult, Task};

const VERIFY_INTERVAL: Duration = Duration::from_secs(3600);
/// An idle site lists the repository once in this many syncs, to detect a restored copy of itself.
const SYNCS_PER_LISTING: u64 = 3;

pub(super) fn task(link: &RepositoryClient) -> Task {
    let name = link.name.clone();
    let key = move |fold: &Arc<Fold>| {
        (
            fold.state.site_backups.get(&name).is_some_and(|it| it.requested_seq.is_some()),
            fold.state.is_paused_after_restore(),
        )
    };
    let uploader =
        SiteBackupUploader { link: link.clone(), sync_count: 0, catalog: None, is_intact: None, verified_at: None };
    Task::new("site-backup", super::sync_interval(), uploader, |uploader| uploader.pass().boxed())
        .on_transition(link.member.node().watch_fold(), key, |&(_, was_on_hold), &(is_requested, is_on_hold)| {
            is_requested || (was_on_hold && !is_on_hold)
        })
        // A new repository is created only after it has entered the log.
        .delay_first_pass()
}

struct SiteBackupUploader {
    link: RepositoryClient,
    sync_count: u64,
    catalog: Option<Catalog>,
    is_intact: Option<bool>,
    verified_at: Option<Instant>,
}

impl SiteBackupUploader {
    async fn pass(&mut self) -> PassResult {
        let (link, fold) = (&self.link, self.link.member.current_fold());
        if fold.state.is_paused_after_restore() || fold.state.site_backup_repositories().all(|name| *name != link.name)
        {
            self.verified_at = None;
            return Ok(Pass::Done);
        }
        let SiteBackup { requested_seq, error: recorded_error, .. } =
            fold.state.site_backups.get(&link.name).cloned().unwrap_or_default();
        let should_verify =
            requested_seq.is_some() || self.verified_at.is_none_or(|at| at.elapsed() >= VERIFY_INTERVAL);
        if should_verify {
            (self.catalog, self.is_intact) = (None, None);
        }
        let cached_catalog = self.catalog.take().filter(|_| !self.sync_count.is_multiple_of(SYNCS_PER_LISTING));
        self.sync_count += 1;
        let result = upload(link, fold.clone(), cached_catalog, &mut self.is_intact).await;
        let error = match &result {
            Ok(catalog) => conflict_message(catalog, &fold.state),
            Err(cause) => Some(link.failure_detail(cause)),
        };
        // The report of each new conflict is a batch, whose upload shows a restore that this site was still running.
        let has_changed = if result.is_ok() { error != recorded_error } else { recorded_error.is_none() };
        if should_verify || has_changed {
            let report = SiteBackupCommand::Report { repository: link.name.clone(), head: fold.head.seq, error };
            self.verified_at = None;
            link.propose_if_changed(report).await?;
            self.verified_at = Some(Instant::now());
        }
        self.catalog = Some(result?);
        Ok(Pass::Done)
    }
}

fn conflict_message(catalog: &Catalog, state: &State) -> Option<String> {
    let conflicting_history = catalog.conflicting_timelines(state).pop()?;
    let (id, generation) = (conflicting_history.id, conflicting_history.generation);
    Some(format!(
        "its log is stored, but conflicts with history {id} (generation {generation}) of another copy of this site, so \
         retention is suspended; if this is the real site, power that copy off and move site/*.{generation}.{id}.* out \
         of the repository"
    ))
}

/// Reads what a restore would read.
async fn is_newest_backup_intact(link: &RepositoryClient, catalog: &Catalog, state: &State) -> Result<bool> {
    let (names, staging) = (catalog.newest_files(state.site_id(), state.timeline_id()), link.create_staging_dir()?);
    if names.is_empty() {
        return Ok(false);
    }
    let damaged = link.site_files(Operation::SiteRead { directory: staging.path().to_owned(), names }).await?;
    for name in &damaged {
        tracing::warn!(repository = link.name, "site/{name} is damaged; storing the whole state again");
    }
    Ok(damaged.is_empty())
}

/// Lists the repository unless its files are `known`, and verifies them unless `is_intact` has a result.
async fn upload(
    link: &RepositoryClient,
    fold: Arc<Fold>,
    cached_catalog: Option<Catalog>,
    is_intact: &mut Option<bool>,
) -> Result<Catalog> {
    let catalog = match cached_catalog {
        Some(catalog) => catalog,
        None => Catalog::from_names(&link.site_files(Operation::SiteList).await?),
    };
    if is_intact.is_none() {
        *is_intact = Some(is_newest_backup_intact(link, &catalog, &fold.state).await?);
    }
    let ca = link.member.ca_key_store().load().map_err(|error| error_chain(&error))?;
    let (ca, staging) = (ca.ok_or("this host does not have the CA key yet")?, link.create_staging_dir()?);
    let directory = staging.path().to_owned();
    let export = Export {
        events: link.member.node().events(),
        fold,
        ca_key_file: ca.key_pem(),
        repository: &link.name,
        directory,
    };
    let upload = export.stage(&catalog, *is_intact == Some(true)).await.map_err(|error| error_chain(&error))?;
    if upload.names.is_empty() {
        return Ok(catalog);
    }
    let write = Operation::SiteWrite { directory: export.directory, names: upload.names, delete: upload.obsolete };
    let names = link.site_files(write).await?;
    *is_intact = Some(true);
    Ok(Catalog::from_names(&names))
}
