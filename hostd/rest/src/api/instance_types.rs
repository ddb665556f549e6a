//! `/v1/instance-types`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::instance_type::{InstanceTypeBody, InstanceTypeView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, instance_types};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(create, change, remove))
}

/// The built-in instance types and the site's own. A client copies the size of one into a VM's definition.
#[utoipa::path(get, path = "/v1/instance-types", tag = "vms",
    params(ReadQuery),
    responses((status = 200, body = List<InstanceTypeView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<InstanceTypeView>>, Failure> {
    Ok(Json(instance_types::list(&reader, &query).await?))
}

/// Creates an instance type.
#[utoipa::path(post, path = "/v1/instance-types/{name}", tag = "vms",
    params(("name" = String, Path, description = "The name, in any case")),
    request_body = InstanceTypeBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    Path(name): Path<String>,
    Write { writer, body }: Write<InstanceTypeBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(instance_types::set(&writer, name, true, body).await?))
}

/// Changes the given fields of an instance type.
#[utoipa::path(patch, path = "/v1/instance-types/{name}", tag = "vms",
    params(("name" = String, Path, description = "The name, in any case")),
    request_body = InstanceTypeBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<InstanceTypeBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(instance_types::set(&writer, name, false, body).await?))
}

/// Deletes an instance type. VMs keep their size.
#[utoipa::path(delete, path = "/v1/instance-types/{name}", tag = "vms",
    params(("name" = String, Path, description = "The name, in any case")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(instance_types::remove(&writer, name).await?))
}
