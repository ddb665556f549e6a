//! `/v1/templates`, `/v1/clones` and `/v1/pools`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{PoolBody, PoolView, TemplateCreate, TemplateDevices, TemplateView, VmClone};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Create, CreateWithId, Params, Take, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, templates};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(remove))
        .routes(routes!(devices))
        .routes(routes!(clone))
        .routes(routes!(clone_into))
        .routes(routes!(pools))
        .routes(routes!(set_pool, remove_pool))
        .routes(routes!(take))
}

/// All versions of the templates that the caller may see.
#[utoipa::path(get, path = "/v1/templates", tag = "templates", params(ReadQuery),
    responses((status = 200, body = List<TemplateView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<TemplateView>>, Failure> {
    Ok(Json(templates::list(&reader, &query).await?))
}

/// Creates a template, or its next version. The response's `seq` is the job id.
#[utoipa::path(post, path = "/v1/templates", tag = "templates",
    request_body = TemplateCreate, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<TemplateCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::create(&writer, body).await?))
}

/// Deletes one version of a template. Its thin clones keep the layers that they need.
#[utoipa::path(delete, path = "/v1/templates/{template}", tag = "templates", params(("template" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Create(Write { writer, .. }): Create<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::remove(&writer, &name).await?))
}

/// Creates a VM from a template, a VM or a snapshot. The response's `seq` is the job id.
#[utoipa::path(post, path = "/v1/clones", tag = "templates",
    request_body = VmClone, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn clone(
    CreateWithId(Write { writer, body }, id): CreateWithId<VmClone>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::clone(&writer, None, body, id).await?))
}

/// Like `POST /v1/clones`, and creates the VM in this cluster.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/clones", tag = "templates",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = VmClone, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn clone_into(
    Path(name): Path<String>,
    CreateWithId(Write { writer, body }, id): CreateWithId<VmClone>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::clone(&writer, Some(&name), body, id).await?))
}

/// The pools that the caller may see.
#[utoipa::path(get, path = "/v1/pools", tag = "templates", params(ReadQuery),
    responses((status = 200, body = List<PoolView>), (status = "default", body = Problem)))]
pub async fn pools(reader: FilteredReader, Params(query): Params<ReadQuery>) -> Result<Json<List<PoolView>>, Failure> {
    Ok(Json(templates::pools(&reader, &query).await?))
}

/// Creates or changes a pool.
#[utoipa::path(put, path = "/v1/pools/{pool}", tag = "templates", params(("pool" = String, Path, description = "Its name")),
    request_body = PoolBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_pool(
    Path(name): Path<String>,
    Write { writer, body }: Write<PoolBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::set_pool(&writer, name, body).await?))
}

/// Deletes a pool. Its VMs remain as ordinary VMs.
#[utoipa::path(delete, path = "/v1/pools/{pool}", tag = "templates", params(("pool" = String, Path, description = "Its name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_pool(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::remove_pool(&writer, &name).await?))
}

/// Takes a free VM of a pool and starts it.
///
/// The response's `id` is that of the VM. A user with only a role on the pool becomes the VM's operator.
#[utoipa::path(post, path = "/v1/pools/{pool}/take", tag = "templates", params(("pool" = String, Path, description = "Its name")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn take(
    Path(name): Path<String>,
    Take(Write { writer, .. }): Take<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(templates::take(&writer, &name).await?))
}

/// The disks and NICs of a template.
#[utoipa::path(get, path = "/v1/templates/{template}/devices", tag = "templates",
    params(("template" = String, Path, description = "NAME, NAME@VERSION or id"), ReadQuery),
    responses((status = 200, body = Item<TemplateDevices>), (status = "default", body = Problem)))]
pub async fn devices(
    reader: FilteredReader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<TemplateDevices>>, Failure> {
    Ok(Json(templates::devices(&reader, &name, &query).await?))
}
