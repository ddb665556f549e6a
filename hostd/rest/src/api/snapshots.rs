//! `/v1/vms/{vm}/snapshots`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::storage::{SnapshotCreate, SnapshotRestore, VmSnapshots};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use statemachine::storage::SnapshotSchedule;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, snapshots};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(remove))
        .routes(routes!(restore))
        .routes(routes!(schedule, unschedule))
}

/// The snapshots of a VM, and its schedule.
#[utoipa::path(get, path = "/v1/vms/{vm}/snapshots", tag = "snapshots", params(("vm" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<VmSnapshots>), (status = "default", body = Problem)))]
pub async fn list(
    Path(name): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<VmSnapshots>>, Failure> {
    Ok(Json(snapshots::list(&reader, &name, &query).await?))
}

/// Takes a snapshot of all of a VM's own disks at one point in time. The response's `seq` is the job id.
#[utoipa::path(post, path = "/v1/vms/{vm}/snapshots", tag = "snapshots", params(("vm" = String, Path, description = "Name or id")),
    request_body = SnapshotCreate, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    Path(name): Path<String>,
    Write { writer, body }: Write<SnapshotCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(snapshots::create(&writer, &name, body).await?))
}

/// Deletes a snapshot and merges its layers, even while the guest runs.
#[utoipa::path(delete, path = "/v1/vms/{vm}/snapshots/{snapshot}", tag = "snapshots", params(("vm" = String, Path, description = "Name or id"), ("snapshot" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path((name, snapshot)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(snapshots::remove(&writer, &name, &snapshot).await?))
}

/// Restores a stopped VM to a snapshot. All snapshots are kept.
#[utoipa::path(post, path = "/v1/vms/{vm}/snapshots/{snapshot}/restore", tag = "snapshots", params(("vm" = String, Path, description = "Name or id"), ("snapshot" = String, Path, description = "Name or id")),
    request_body = SnapshotRestore, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn restore(
    Path((name, snapshot)): Path<(String, String)>,
    Write { writer, body }: Write<SnapshotRestore>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(snapshots::restore(&writer, &name, &snapshot, body).await?))
}

/// Schedules periodic snapshots, of which the oldest are deleted.
#[utoipa::path(put, path = "/v1/vms/{vm}/snapshot-schedule", tag = "snapshots", params(("vm" = String, Path, description = "Name or id")),
    request_body = SnapshotSchedule, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn schedule(
    Path(name): Path<String>,
    Write { writer, body }: Write<SnapshotSchedule>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(snapshots::schedule(&writer, &name, body).await?))
}

/// Removes the snapshot schedule. Existing snapshots are kept.
#[utoipa::path(delete, path = "/v1/vms/{vm}/snapshot-schedule", tag = "snapshots", params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn unschedule(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(snapshots::unschedule(&writer, &name).await?))
}
