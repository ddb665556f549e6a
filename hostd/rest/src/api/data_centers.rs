//! `/v1/data-centers`, and the data center of a storage domain.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, data_centers};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(rename, remove)).routes(routes!(move_domain))
}

/// The data centers that the caller may see.
#[utoipa::path(get, path = "/v1/data-centers", tag = "site",
    params(ReadQuery),
    responses((status = 200, body = List<DataCenterView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<DataCenterView>>, Failure> {
    Ok(Json(data_centers::list(&reader, &query).await?))
}

/// Creates an empty data center.
#[utoipa::path(post, path = "/v1/data-centers", tag = "site",
    request_body = DataCenterBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<DataCenterBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(data_centers::create(&writer, body.name).await?))
}

/// Renames a data center.
#[utoipa::path(patch, path = "/v1/data-centers/{data_center}", tag = "site",
    params(("data_center" = String, Path, description = "Name or id")),
    request_body = DataCenterBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn rename(
    Path(name): Path<String>,
    Write { writer, body }: Write<DataCenterBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(data_centers::rename(&writer, &name, body.name).await?))
}

/// Deletes a data center that has no clusters or storage domains, with its roles.
#[utoipa::path(delete, path = "/v1/data-centers/{data_center}", tag = "site",
    params(("data_center" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(data_centers::remove(&writer, &name).await?))
}

/// Moves a detached storage domain to another data center.
#[utoipa::path(put, path = "/v1/storage/{domain}/data-center", tag = "storage",
    params(("domain" = String, Path, description = "Name or id")),
    request_body = DataCenterChoice,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn move_domain(
    Path(name): Path<String>,
    Write { writer, body }: Write<DataCenterChoice>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(data_centers::move_domain(&writer, &name, &body.data_center).await?))
}
