//! Backup tasks, backup schedules and the backup status.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::backup::{BackupCreate, BackupScheduleBody, BackupScheduleView, BackupStatus, BackupTaskView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::Reader;
use crate::operations::backups::{restore, schedules, tasks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(create))
        .routes(routes!(resume_restore))
        .routes(routes!(list_tasks))
        .routes(routes!(show_task))
        .routes(routes!(cancel_task))
        .routes(routes!(list_schedules))
        .routes(routes!(set_schedule, remove_schedule))
        .routes(routes!(status))
}

/// Backs up a VM now. The response's `seq` is the id of the backup task.
#[utoipa::path(post, path = "/v1/vms/{vm}/backups", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = BackupCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    Path(vm): Path<String>,
    Write { writer, body }: Write<BackupCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(tasks::create(&writer, &vm, body).await?))
}

/// Continues a live restore whose job has ended early. The response's `seq` is the id of the new job.
#[utoipa::path(post, path = "/v1/vms/{vm}/resume-restore", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn resume_restore(
    Path(vm): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(restore::resume(&writer, &vm).await?))
}

/// The backups and repository maintenance in progress, after the latest ones that have ended.
#[utoipa::path(get, path = "/v1/backup-tasks", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = List<BackupTaskView>), (status = "default", body = Problem)))]
pub async fn list_tasks(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<BackupTaskView>>, Failure> {
    Ok(Json(tasks::list(&reader, &query).await?))
}

/// One backup task.
#[utoipa::path(get, path = "/v1/backup-tasks/{task}", tag = "backups",
    params(("task" = String, Path, description = "The id"),
        ReadQuery),
    responses((status = 200, body = Item<BackupTaskView>), (status = "default", body = Problem)))]
pub async fn show_task(
    Path(task): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<BackupTaskView>>, Failure> {
    Ok(Json(tasks::show(&reader, &task, &query).await?))
}

/// Cancels a backup task.
#[utoipa::path(post, path = "/v1/backup-tasks/{task}/cancel", tag = "backups",
    params(("task" = String, Path, description = "The id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel_task(
    Path(task): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(tasks::cancel(&writer, &task).await?))
}

/// The backup schedules.
#[utoipa::path(get, path = "/v1/backup-schedules", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = List<BackupScheduleView>), (status = "default", body = Problem)))]
pub async fn list_schedules(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<BackupScheduleView>>, Failure> {
    Ok(Json(schedules::list(&reader, &query).await?))
}

/// Creates or replaces a backup schedule.
#[utoipa::path(put, path = "/v1/backup-schedules/{schedule}", tag = "backups",
    params(("schedule" = String, Path, description = "The name")),
    request_body = BackupScheduleBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_schedule(
    Path(schedule): Path<String>,
    Write { writer, body }: Write<BackupScheduleBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(schedules::set(&writer, schedule, body).await?))
}

/// Deletes a backup schedule. Its backups stay, and no longer expire.
#[utoipa::path(delete, path = "/v1/backup-schedules/{schedule}", tag = "backups",
    params(("schedule" = String, Path, description = "The name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_schedule(
    Path(schedule): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(schedules::remove(&writer, &schedule).await?))
}

/// The backup coverage of every VM, and everything that is in no backup.
#[utoipa::path(get, path = "/v1/backup-status", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = Item<BackupStatus>), (status = "default", body = Problem)))]
pub async fn status(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<Item<BackupStatus>>, Failure> {
    Ok(Json(schedules::status(&reader, &query).await?))
}
