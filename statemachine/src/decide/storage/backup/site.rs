//! The status of the site's own backup, and what a restore of the site does to its storage.

use super::{repository, task};
use crate::backup::SiteBackup;
use crate::command::SiteBackupCommand;
use crate::decide::storage::draft::Draft;
use crate::decide::storage::{RuleResult, domain};
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::event::{SiteBackupChanged, SiteResumed};
use crate::ids::Seq;
use crate::reasons;
use crate::state::State;

command_table! {
    pub(super) fn dispatch(draft: &mut Draft<'_>, &SiteBackupCommand) -> RuleResult;

    Request: level 12, role Admin => request(draft);
    Report { repository, head, error }: level 12, role Leader => report(draft, repository, *head, error.clone());
    Resume: level 12, role Admin => resume(draft);
}

fn request(draft: &mut Draft<'_>) -> RuleResult {
    let state = draft.base.state;
    if state.is_paused_after_restore() {
        return Err(validate::invalid("site backup", reasons::SITE_ON_HOLD));
    }
    if state.site_backup_repositories().next().is_none() {
        let why = reasons::NO_SITE_BACKUP_REPOSITORY;
        return Err(validate::invalid("site backup", why));
    }
    for name in state.site_backup_repositories() {
        let status = SiteBackup { requested_seq: Some(draft.base.seq), ..status_of(state, name) };
        draft.emit(SiteBackupChanged { repository: name.clone(), status });
    }
    Ok(())
}

fn report(draft: &mut Draft<'_>, repository: &str, head: Seq, error: Option<String>) -> RuleResult {
    if !repository::find_repository(draft, repository)?.stores_site_backup {
        return Ok(());
    }
    error.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
    let mut status = SiteBackup { error, ..status_of(draft.base.state, repository) };
    status.requested_seq = status.requested_seq.filter(|requested| *requested > head);
    if status.error.is_none() {
        (status.stored_seq, status.stored_ms) = (head, Some(draft.base.clock_ms()));
    }
    draft.emit(SiteBackupChanged { repository: repository.to_owned(), status });
    Ok(())
}

fn resume(draft: &mut Draft<'_>) -> RuleResult {
    let state = draft.base.state;
    if state.is_paused_after_restore() {
        draft.emit(SiteResumed { site: state.site_id() });
    }
    Ok(())
}

fn status_of(state: &State, repository: &str) -> SiteBackup {
    state.site_backups.get(repository).cloned().unwrap_or_default()
}

/// A restored log would allocate extents that other disks have got since, so every domain has to be imported again.
pub(in crate::decide) fn remove_all_storage(context: &Context<'_>) -> RuleResult<Decided> {
    Draft::decide(context, |draft| {
        context.state.backup_tasks.iter().try_for_each(|(id, _)| task::cancel(draft, *id))?;
        context.state.domains.iter().try_for_each(|(id, _)| domain::remove(draft, *id, true))
    })
}
