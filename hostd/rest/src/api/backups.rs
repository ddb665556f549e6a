//! Backup tasks, backup schedules and the backup status.

use hostd_api::backup::{
    BackupCreate, BackupGroupCreate, BackupScheduleBody, BackupScheduleView, BackupStatus, BackupSummary,
    BackupTaskView, BackupView, DiskBackupSetting, ObjectBackupStatus, RetentionQuery, VmBackupStatus,
};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::backups::{groups, ledger, objects, restore, schedules, tasks};

routes! {
    tag: "backups";

    /// Backs up a VM now. The response's `seq` is the id of the backup task.
    POST "/v1/vms/{vm}/backups" [Administer]
    create(writer, vm: Path, body: Body<BackupCreate>) -> WriteResponse
        => tasks::create(&writer, &vm, body).await?;

    /// Includes a disk of a VM in backups, or excludes it. The rest of the VM's definition is unchanged.
    PUT "/v1/vms/{vm}/disks/{device}/backup" [Administer, VmEdit]
    include_disk(writer, vm: Path, device: Path("The device's id, or `disk:ID`"), body: Body<DiskBackupSetting>)
        -> WriteResponse
        => tasks::include_disk(&writer, &vm, device, body.included).await?;

    /// Backs up VMs so that their backups are consistent with each other. The response's `seq` is the id of the group,
    /// and of its first backup task.
    POST "/v1/backup-groups" [ProjectWrite]
    create_group(writer, body: Body<BackupGroupCreate>) -> WriteResponse
        => groups::create(&writer, body).await?;

    /// Backs up an ISO image, or a disk that is in no VM's backup. The response's `seq` is the id of the backup task.
    POST "/v1/disks/{disk}/backups" [ProjectWrite]
    back_up_disk(writer, disk: Path("The name or id"), body: Body<BackupCreate>) -> WriteResponse
        => objects::back_up_disk(&writer, &disk, body).await?;

    /// Backs up a template. The response's `seq` is the id of the backup task.
    POST "/v1/templates/{template}/backups" [ProjectWrite]
    back_up_template(writer, template: Path("The name, NAME@VERSION or the id"), body: Body<BackupCreate>)
        -> WriteResponse
        => objects::back_up_template(&writer, &template, body).await?;

    /// The templates and the disks that have backups of their own, including lost ones.
    GET "/v1/backup-objects" [ProjectRead]
    list_objects(reader, query: Query<ReadQuery>) -> List<ObjectBackupStatus>
        => objects::list(&reader, &query).await?;

    /// Continues a live restore whose job has ended early. The response's `seq` is the id of the new job.
    POST "/v1/vms/{vm}/resume-restore" [Administer]
    resume_restore(writer, vm: Path) -> WriteResponse
        => restore::resume(&writer, &vm).await?;

    /// The backups and repository maintenance in progress, after the latest ones that have ended.
    GET "/v1/backup-tasks" [ProjectRead]
    list_tasks(reader, query: Query<ReadQuery>, paging: Paging<BackupTaskView>) -> DocumentedAs(List<BackupTaskView>)
        => paging.respond(tasks::list(&reader, &query).await?).await?;

    /// One backup task.
    GET "/v1/backup-tasks/{task}" [ProjectRead] { path_first: true }
    show_task(reader, task: Path("The id"), query: Query<ReadQuery>) -> Item<BackupTaskView>
        => tasks::show(&reader, &task, &query).await?;

    /// The tasks that the group of this task has so far. Empty if the task is in no group.
    GET "/v1/backup-tasks/{task}/group" [ProjectRead] { path_first: true }
    list_group_tasks(reader, task: Path("The id"), query: Query<ReadQuery>) -> List<BackupTaskView>
        => groups::list_tasks(&reader, &task, &query).await?;

    /// Cancels a backup task.
    POST "/v1/backup-tasks/{task}/cancel" [ProjectWrite]
    cancel_task(writer, task: Path("The id")) -> WriteResponse
        => tasks::cancel(&writer, &task).await?;

    /// The backup schedules.
    GET "/v1/backup-schedules" [ProjectRead]
    list_schedules(reader, query: Query<ReadQuery>) -> List<BackupScheduleView>
        => schedules::list(&reader, &query).await?;

    /// Creates or replaces a backup schedule.
    PUT "/v1/backup-schedules/{schedule}" [ProjectWrite]
    set_schedule(writer, schedule: Path("The name"), body: Body<BackupScheduleBody>) -> WriteResponse
        => schedules::set(&writer, schedule, body).await?;

    /// The backups that the schedule's retention, or another one, would remove now. This reads the repository.
    GET "/v1/backup-schedules/{schedule}/expired" [ProjectRead] { path_first: true }
    list_expired(reader, schedule: Path("The name"), query: Query<RetentionQuery>) -> List<BackupView>
        => ledger::preview(&reader, &schedule, &query).await?;

    /// Deletes a backup schedule. Its backups stay, and no longer expire.
    DELETE "/v1/backup-schedules/{schedule}" [ProjectWrite]
    remove_schedule(writer, schedule: Path("The name")) -> WriteResponse
        => schedules::remove(&writer, &schedule).await?;

    /// The backup coverage of every VM, and everything that is in no backup.
    GET "/v1/backup-status" [ProjectRead]
    status(reader, query: Query<ReadQuery>) -> Item<BackupStatus>
        => schedules::status(&reader, &query).await?;

    /// The backup coverage of the VMs, worst first.
    GET "/v1/backup-coverage" [ProjectRead]
    list(reader, query: Query<ReadQuery>, paging: Paging<VmBackupStatus>) -> DocumentedAs(List<VmBackupStatus>)
        => paging.respond(schedules::coverage(&reader, &query).await?).await?;

    /// The backup status, with counts instead of lists.
    GET "/v1/backup-summary" [ProjectRead]
    show(reader, query: Query<ReadQuery>) -> Item<BackupSummary>
        => schedules::summary(&reader, &query).await?;
}
