//! `/v1/repositories`, and the backups in them.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::backup::{
    BackupDetails, BackupQuery, BackupRestore, BackupView, NewestBackupQuery, RecoveryKey, RepositoryAdd,
    RepositoryPatch, RepositoryView, RestoreAnswer,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::backups::{newest, repositories, restore, tasks};
use crate::operations::{Reader, Requester};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, add))
        .routes(routes!(change, remove))
        .routes(routes!(key))
        .routes(routes!(verify))
        .routes(routes!(prune))
        .routes(routes!(list_backups))
        .routes(routes!(newest_backup))
        .routes(routes!(show_backup, remove_backup))
        .routes(routes!(restore_backup))
}

/// The backup repositories of the site.
#[utoipa::path(get, path = "/v1/repositories", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = List<RepositoryView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<RepositoryView>>, Failure> {
    Ok(Json(repositories::list(&reader, &query).await?))
}

/// Creates a repository, or adds an existing one with its recovery key.
#[utoipa::path(post, path = "/v1/repositories", tag = "backups",
    request_body = RepositoryAdd,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn add(Write { writer, body }: Write<RepositoryAdd>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(repositories::add(&writer, body).await?))
}

/// Confirms the recovery key, replaces the S3 credentials, or turns daily maintenance on or off.
#[utoipa::path(patch, path = "/v1/repositories/{repository}", tag = "backups",
    params(("repository" = String, Path, description = "The name")),
    request_body = RepositoryPatch,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(repository): Path<String>,
    Write { writer, body }: Write<RepositoryPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(repositories::change(&writer, &repository, body).await?))
}

/// Removes a repository from the site. Its data stays.
#[utoipa::path(delete, path = "/v1/repositories/{repository}", tag = "backups",
    params(("repository" = String, Path, description = "The name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(repository): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(repositories::remove(&writer, &repository).await?))
}

/// The recovery key, for an admin of the site, until it is confirmed.
#[utoipa::path(get, path = "/v1/repositories/{repository}/key", tag = "backups",
    params(("repository" = String, Path, description = "The name")),
    responses((status = 200, body = RecoveryKey), (status = "default", body = Problem)))]
pub async fn key(Path(repository): Path<String>, requester: Requester) -> Result<Json<RecoveryKey>, Failure> {
    Ok(Json(repositories::key(&requester, &repository).await?))
}

/// Reads and checks all data of a repository. The response's `seq` is the id of the backup task.
#[utoipa::path(post, path = "/v1/repositories/{repository}/verify", tag = "backups",
    params(("repository" = String, Path, description = "The name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn verify(
    Path(repository): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(tasks::verify(&writer, &repository).await?))
}

/// Applies retention and frees unused space. The response's `seq` is the id of the backup task.
#[utoipa::path(post, path = "/v1/repositories/{repository}/prune", tag = "backups",
    params(("repository" = String, Path, description = "The name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn prune(
    Path(repository): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(tasks::prune(&writer, &repository).await?))
}

/// The backups in a repository, oldest first. This reads the repository.
#[utoipa::path(get, path = "/v1/repositories/{repository}/backups", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        BackupQuery),
    responses((status = 200, body = List<BackupView>), (status = "default", body = Problem)))]
pub async fn list_backups(
    Path(repository): Path<String>,
    reader: Reader,
    Params(query): Params<BackupQuery>,
) -> Result<Json<List<BackupView>>, Failure> {
    Ok(Json(restore::list(&reader, &repository, &query).await?))
}

/// The backup with the last state of a VM, as a list of at most one.
///
/// Skips the backups of a standby, and of a site that had lost the VM in a failover. Fails if the choice is ambiguous.
#[utoipa::path(get, path = "/v1/newest-backup", tag = "backups",
    params(NewestBackupQuery),
    responses((status = 200, body = List<BackupView>), (status = "default", body = Problem)))]
pub async fn newest_backup(
    reader: Reader,
    Params(query): Params<NewestBackupQuery>,
) -> Result<Json<List<BackupView>>, Failure> {
    Ok(Json(newest::find(&reader, &query).await?))
}

/// A backup with its disks.
#[utoipa::path(get, path = "/v1/repositories/{repository}/backups/{backup}", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        ("backup" = String, Path, description = "The id, or a unique prefix of it")),
    responses((status = 200, body = Item<BackupDetails>), (status = "default", body = Problem)))]
pub async fn show_backup(
    Path((repository, backup)): Path<(String, String)>,
    reader: Reader,
) -> Result<Json<Item<BackupDetails>>, Failure> {
    Ok(Json(restore::show(&reader, &repository, &backup).await?))
}

/// Deletes a backup. Later prunes free its space.
#[utoipa::path(delete, path = "/v1/repositories/{repository}/backups/{backup}", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        ("backup" = String, Path, description = "The id, or a unique prefix of it")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_backup(
    Path((repository, backup)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(restore::remove(&writer, &repository, &backup).await?))
}

/// Restores a backup. The response's `seq` is the id of the storage job.
#[utoipa::path(post, path = "/v1/repositories/{repository}/backups/{backup}/restore", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        ("backup" = String, Path, description = "The id, or a unique prefix of it")),
    request_body = BackupRestore,
    responses((status = 200, body = RestoreAnswer), (status = "default", body = Problem)))]
pub async fn restore_backup(
    Path((repository, backup)): Path<(String, String)>,
    Write { writer, body }: Write<BackupRestore>,
) -> Result<Json<RestoreAnswer>, Failure> {
    Ok(Json(restore::restore(&writer, &repository, &backup, body).await?))
}
