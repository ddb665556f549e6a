//! Backup tasks, backup schedules and the backup status.

use super::route::routes;
use crate::operations::backups::{groups, ledger, objects, restore, schedules, tasks};

routes! {
    tag: "backups";

    /// Backs up a VM now. The response's `seq` is the id of the backup task.
    [Administer]
    vms_backups_create(writer, vm: Path, body: Body)
        => tasks::create(&writer, &vm, body).await?;

    /// Includes a disk of a VM in backups, or excludes it. The rest of the VM's definition is unchanged.
    [Administer, VmEdit]
    vms_disks_backup_include_disk(writer, vm: Path, device: Path("The device's id, or `disk:ID`"), body: Body)
        => tasks::include_disk(&writer, &vm, device, body.included).await?;

    /// Backs up VMs so that their backups are consistent with each other. The response's `seq` is the id of the group,
    /// and of its first backup task.
    [ProjectWrite]
    backup_groups_create_group(writer, body: Body)
        => groups::create(&writer, body).await?;

    /// Backs up an ISO image, or a disk that is in no VM's backup. The response's `seq` is the id of the backup task.
    [ProjectWrite]
    disks_backups_back_up_disk(writer, disk: Path("The name or id"), body: Body)
        => objects::back_up_disk(&writer, &disk, body).await?;

    /// Backs up a template. The response's `seq` is the id of the backup task.
    [ProjectWrite]
    templates_backups_back_up_template(writer, template: Path("The name, NAME@VERSION or the id"), body: Body)
        => objects::back_up_template(&writer, &template, body).await?;

    /// The templates and the disks that have backups of their own, including lost ones.
    [ProjectRead]
    backup_objects_list_objects(reader, query: Query)
        => objects::list(&reader, &query).await?;

    /// Continues a live restore whose job has ended early. The response's `seq` is the id of the new job.
    [Administer]
    vms_resume_restore(writer, vm: Path)
        => restore::resume(&writer, &vm).await?;

    /// The backups and repository maintenance in progress, after the latest ones that have ended.
    [ProjectRead]
    backup_tasks_list_tasks(reader, query: Query, paging: Paging) -> Untyped
        => paging.respond(tasks::list(&reader, &query).await?).await?;

    /// One backup task.
    [ProjectRead] { path_first: true }
    backup_tasks_show_task(reader, task: Path("The id"), query: Query)
        => tasks::show(&reader, &task, &query).await?;

    /// The tasks that the group of this task has so far. Empty if the task is in no group.
    [ProjectRead] { path_first: true }
    backup_tasks_group_list_group_tasks(reader, task: Path("The id"), query: Query)
        => groups::list_tasks(&reader, &task, &query).await?;

    /// Cancels a backup task.
    [ProjectWrite]
    backup_tasks_cancel_cancel_task(writer, task: Path("The id"))
        => tasks::cancel(&writer, &task).await?;

    /// The backup schedules.
    [ProjectRead]
    backup_schedules_list_schedules(reader, query: Query)
        => schedules::list(&reader, &query).await?;

    /// Creates or replaces a backup schedule.
    [ProjectWrite]
    backup_schedules_set_schedule(writer, schedule: Path("The name"), body: Body)
        => schedules::set(&writer, schedule, body).await?;

    /// The backups that the schedule's retention, or another one, would remove now. This reads the repository.
    [ProjectRead] { path_first: true }
    backup_schedules_expired_list_expired(reader, schedule: Path("The name"), query: Query)
        => ledger::preview_retention(&reader, &schedule, &query).await?;

    /// Deletes a backup schedule. Its backups stay, and no longer expire.
    [ProjectWrite]
    backup_schedules_remove_schedule(writer, schedule: Path("The name"))
        => schedules::remove(&writer, &schedule).await?;

    /// The backup coverage of every VM, and everything that is in no backup.
    [ProjectRead]
    backup_status_status(reader, query: Query)
        => schedules::status(&reader, &query).await?;

    /// The backup coverage of the VMs, worst first.
    [ProjectRead]
    backup_coverage_list(reader, query: Query, paging: Paging) -> Untyped
        => paging.respond(schedules::coverage(&reader, &query).await?).await?;

    /// The backup status, with counts instead of lists.
    [ProjectRead]
    backup_summary_show(reader, query: Query)
        => schedules::summary(&reader, &query).await?;
}
