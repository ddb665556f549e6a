//! The status of the site's own backup, and what a restore of the site does to its storage.

use super::{repository, task};
use crate::backup::SiteBackup;
use crate::command::SiteBackupCommand;
use crate::decide::storage::draft::Draft;
use crate::decide::storage::{RuleResult, domain};
use crate::decide::{Context, Decided, form};
use crate::event::{SiteBackupChanged, SiteResumed};

pub(super) fn dispatch(draft: &mut Draft<'_>, command: &SiteBackupCommand) -> RuleResult {
    let state = draft.base.state;
    let status_of = |name: &String| state.site_backups.get(name).cloned().unwrap_or_default();
    match command {
        SiteBackupCommand::Request if state.is_on_hold() => {
            return Err(form::invalid("site backup", "the restored site is on hold; run `quorate site resume`"));
        }
        SiteBackupCommand::Request if state.site_backup_repositories().next().is_none() => {
            let why = "no repository gets it; create one, or run `quorate repository set NAME --site-backup true`";
            return Err(form::invalid("site backup", why));
        }
        SiteBackupCommand::Request => {
            for name in state.site_backup_repositories() {
                let status = SiteBackup { requested: Some(draft.base.seq), ..status_of(name) };
                draft.emit(SiteBackupChanged { repository: name.clone(), status });
            }
        }
        SiteBackupCommand::Report { repository, head, error } => {
            if !repository::existing(draft, repository)?.site_backup {
                return Ok(());
            }
            error.iter().try_for_each(|why| form::text("failure", why, form::DETAIL_MAX))?;
            let mut status = SiteBackup { error: error.clone(), ..status_of(repository) };
            status.requested = status.requested.filter(|requested| requested > head);
            if error.is_none() {
                (status.stored, status.stored_ms) = (*head, Some(draft.base.clock_ms()));
            }
            draft.emit(SiteBackupChanged { repository: repository.clone(), status });
        }
        SiteBackupCommand::Resume if state.is_on_hold() => draft.emit(SiteResumed { site: state.site_id() }),
        SiteBackupCommand::Resume => {}
    }
    Ok(())
}

/// A restored log would allocate extents that other disks have got since, so every domain has to be imported again.
pub(in crate::decide) fn remove_all_storage(context: &Context<'_>) -> RuleResult<Decided> {
    Draft::decide(context, |draft| {
        context.state.backup_tasks.iter().try_for_each(|(id, _)| task::cancel(draft, *id))?;
        context.state.domains.iter().try_for_each(|(id, _)| domain::remove(draft, *id, true))
    })
}
