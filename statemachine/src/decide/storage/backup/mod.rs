//! Validation of backup commands ([`crate::backup`]).

pub(in crate::decide) mod drill;
mod exclusion;
pub(super) mod fallback;
pub(super) mod group;
pub(in crate::decide) mod live;
mod lost;
mod object;
mod repository;
mod restore;
mod schedule;
pub(in crate::decide) mod site;
pub(in crate::decide) mod standby;
mod task;

use super::RuleResult;
use super::draft::Draft;
use crate::command::BackupCommand;
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::reasons;

const BACKUP_ID_HEX_DIGITS: usize = 64;

pub(in crate::decide) fn dispatch(context: &Context<'_>, command: &BackupCommand) -> RuleResult<Decided> {
    Draft::decide(context, |draft| run_rule(draft, command))
}

command_table! {
    fn run_rule(draft: &mut Draft<'_>, &BackupCommand) -> RuleResult;

    RepositoryAdd { name, definition }: level 12, role Admin => repository::add(draft, name, definition);
    RepositoryChange { name, change }: level 12, role Admin => repository::change(draft, name, change);
    RepositoryRemove { name }: level 12, role Admin => repository::remove(draft, name);
    Delete { repository, backup }: level 12, role Admin => repository::delete_backup(draft, repository, backup);
    ScheduleSet { name, definition }:
        level 12, role Admin, scope backup_schedule(definition), isolation repository(&definition.repository)
        => schedule::set(draft, name, definition, false);
    ScheduleRemove { name }: level 12, role Admin, scope explicit_project() => schedule::remove(draft, name);

    Create { vm, repository, schedule: None }: level 12, role Admin, scope owner(), isolation repository(repository)
        => task::create(draft, *vm, repository, None);
    Create { vm, repository, schedule: Some(schedule) }: level 12, role Leader
        => task::create(draft, *vm, repository, Some(schedule));
    Maintain { repository, maintenance }: level 12, role AdminOrLeader
        => task::maintain(draft, repository, *maintenance);
    TaskAdvance { task }: level 12, role Leader => task::advance(draft, *task);
    TaskCancel { task }: level 12, role Admin, scope explicit_project() => task::cancel(draft, *task);
    Report { host, task, attempt_id: token, report }: level 12, role Host(*host)
        => task::report(draft, *host, *task, *token, report);

    Restore(order): level 12 max(order.vm.feature_level()), role Admin, scope explicit_project(),
        isolation restore_backup(order)
        => restore::prepare(draft, order)?.submit(draft).map(|()| super::tpm::reset_if_copy(draft, order));
    RestoreLive(order): level 12 max(order.vm.feature_level()), role Admin, scope explicit_project(),
        isolation restore_backup(order)
        => live::restore(draft, order);
    RestoreResume { vm }: level 12, role Admin, scope explicit_project() => live::resume(draft, *vm);

    DrillCreate { vm, repository, backup, check }: level 12, role AdminOrLeader
        => drill::create(draft, *vm, repository.as_ref(), backup.as_ref(), check);
    DrillAdvance { vm }: level 12, role Leader => drill::advance(draft, *vm);
    DrillCancel { vm }: level 12, role Admin => drill::cancel(draft, *vm);
    DrillDismiss { vm }: level 12, role Admin => drill::dismiss(draft, *vm);
    DrillReport { host, vm, drill, report }: level 12 max(report.feature_level()), role Host(*host)
        => drill::report(draft, *host, *vm, *drill, report);

    RepositoryConfigure { name, settings }: level 13, role Admin => repository::configure(draft, name, settings);
    RepositoryKeyReplace { name, key }: level 13, role Admin => repository::replace_key(draft, name, key);
    CreateFull { vm, repository }: level 13, role Admin, scope owner(), isolation repository(repository)
        => task::create_full(draft, *vm, repository);
    Annotate { repository, backup, note, is_protected }: level 13, role Admin
        => repository::annotate(draft, repository, backup, note, *is_protected);
    VerifyOrSalvage { repository, backup, salvage }: level 13, role Admin
        => task::verify_or_salvage(draft, repository, backup, *salvage);
    CopyReport { host, task, attempt_id: token, backups, error }: level 13, role Host(*host)
        => task::report_copy(draft, *host, *task, *token, *backups, error);

    ObjectCreate { object, repository, schedule: None }:
        level 13, role Admin, scope explicit_project(), isolation repository(repository)
        => task::create_for_object(draft, *object, repository, None);
    ObjectCreate { object, repository, schedule: Some(schedule) }: level 13, role Leader
        => task::create_for_object(draft, *object, repository, Some(schedule));
    ObjectRestore(order): level 13 max(order.saved.feature_level()), role Admin, scope restored_object(order),
        isolation restore_object(order)
        => object::restore(draft, order);
    DiskInclude { vm, device, is_included }: level 13, role Admin, permission VmEdit,
        scope change(*vm, &Default::default())
        => exclusion::set(draft, *vm, device, *is_included);

    GroupCreate { vms, repository, schedule: None, full }:
        level 13, role Admin, scope backup_group(vms), isolation repository(repository)
        => group::create(draft, vms, repository, None, *full);
    GroupCreate { vms, repository, schedule: Some(schedule), .. }: level 13, role Leader
        => group::create(draft, vms, repository, Some(schedule), false);
    GroupAdvance { group: id, vm }: level 13, role Leader => group::advance(draft, *id, *vm);
    GroupReport { host, attempt_id: token, stage }: level 13, role Host(*host) => group::report(draft, *host, *token, *stage);
    GroupScheduleSet { name, definition }:
        level 13, role Admin, scope backup_schedule(definition), isolation repository(&definition.repository)
        => schedule::set(draft, name, definition, true);

    ..Site => site::dispatch;
    ..Standby => standby::dispatch;
}

fn check_backup_id(id: &str) -> RuleResult {
    match id.len() == BACKUP_ID_HEX_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        true => Ok(()),
        false => Err(validate::invalid("backup id", reasons::BACKUP_ID_INVALID)),
    }
}
