//! Restore drills.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::backup::{DrillCreate, DrillScreenshot, DrillStatus};
use hostd_api::read::{Item, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::backups::drills;
use crate::operations::{Reader, Requester};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show, create, dismiss)).routes(routes!(cancel)).routes(routes!(screenshot))
}

/// The VM's restore drill in progress, and the result of its last one.
#[utoipa::path(get, path = "/v1/drills/{vm}", tag = "backups",
    params(("vm" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<DrillStatus>), (status = "default", body = Problem)))]
pub async fn show(
    Path(vm): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<DrillStatus>>, Failure> {
    Ok(Json(drills::show(&reader, &vm, &query).await?))
}

/// Boots a backup of the VM in isolation. The response's `seq` is the id of the drill.
#[utoipa::path(post, path = "/v1/drills/{vm}", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = DrillCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    Path(vm): Path<String>,
    Write { writer, body }: Write<DrillCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(drills::create(&writer, &vm, body).await?))
}

/// Removes the result of the VM's last drill, which clears its alarm.
#[utoipa::path(delete, path = "/v1/drills/{vm}", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn dismiss(
    Path(vm): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(drills::dismiss(&writer, &vm).await?))
}

/// Cancels the VM's drill, which then counts as failed.
#[utoipa::path(post, path = "/v1/drills/{vm}/cancel", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel(
    Path(vm): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(drills::cancel(&writer, &vm).await?))
}

/// The guest's display at the end of the VM's last drill.
#[utoipa::path(get, path = "/v1/drills/{vm}/screenshot", tag = "backups",
    params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = Item<DrillScreenshot>), (status = "default", body = Problem)))]
pub async fn screenshot(Path(vm): Path<String>, requester: Requester) -> Result<Json<Item<DrillScreenshot>>, Failure> {
    Ok(Json(drills::screenshot(&requester, &vm).await?))
}
