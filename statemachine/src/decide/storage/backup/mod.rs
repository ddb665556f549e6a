//! Validation of backup commands ([`crate::backup`]).

pub(in crate::decide) mod drill;
pub(in crate::decide) mod live;
mod lost;
mod repository;
mod restore;
mod schedule;
pub(in crate::decide) mod site;
pub(in crate::decide) mod standby;
mod task;

use super::RuleResult;
use super::draft::Draft;
use crate::command::BackupCommand;
use crate::decide::{Context, Decided, form};

pub(in crate::decide) fn dispatch(context: &Context<'_>, command: &BackupCommand) -> RuleResult<Decided> {
    use BackupCommand::*;
    Draft::decide(context, |draft| match command {
        Site(command) => site::dispatch(draft, command),
        Standby(command) => standby::dispatch(draft, command),
        RepositoryAdd { name, definition } => repository::add(draft, name, definition),
        RepositoryChange { name, change } => repository::change(draft, name, change),
        RepositoryRemove { name } => repository::remove(draft, name),
        Delete { repository, backup } => repository::delete_backup(draft, repository, backup),
        ScheduleSet { name, definition } => schedule::set(draft, name, definition),
        ScheduleRemove { name } => schedule::remove(draft, name),
        Create { vm, repository, schedule } => task::create(draft, *vm, repository, schedule.as_ref()),
        Maintain { repository, maintenance } => task::maintain(draft, repository, *maintenance),
        TaskAdvance { task } => task::advance(draft, *task),
        TaskCancel { task } => task::cancel(draft, *task),
        Report { host, task, token, report } => task::report(draft, *host, *task, *token, report),
        Restore(order) => restore::prepare(draft, order)?.submit(draft),
        RestoreLive(order) => live::restore(draft, order),
        RestoreResume { vm } => live::resume(draft, *vm),
        DrillCreate { vm, repository, backup, check } => {
            drill::create(draft, *vm, repository.as_ref(), backup.as_ref(), check)
        }
        DrillAdvance { vm } => drill::advance(draft, *vm),
        DrillCancel { vm } => drill::cancel(draft, *vm),
        DrillDismiss { vm } => drill::dismiss(draft, *vm),
        DrillReport { host, vm, drill, report } => drill::report(draft, *host, *vm, *drill, report),
    })
}

fn check_backup_id(id: &str) -> RuleResult {
    match id.len() == 64 && id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        true => Ok(()),
        false => Err(form::invalid("backup id", "must be 64 hexadecimal digits")),
    }
}
