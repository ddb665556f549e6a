//! `/v1/disks`. Uploads and downloads are in [`super::content`].

use axum::Json;
use axum::extract::Path;
use axum::response::Response;
use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{DiskAdopt, DiskCreate, DiskDetails, DiskMove, DiskPatch, DiskPaths, DiskResize, DiskView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Create, CreateWithId, Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, disks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, change, remove))
        .routes(routes!(resize))
        .routes(routes!(relocate))
        .routes(routes!(paths))
        .routes(routes!(adopt))
}

/// The disks that the caller may see, by name.
#[utoipa::path(get, path = "/v1/disks", tag = "disks", params(ReadQuery),
    responses((status = 200, body = List<DiskView>), (status = "default", body = Problem)))]
pub async fn list(reader: FilteredReader, Params(query): Params<ReadQuery>) -> Result<Response, Failure> {
    let (applied_seq, items) = disks::list(&reader, &query).await?;
    Ok(super::list::streamed(applied_seq, items))
}

/// Creates an empty disk, a copy, or a disk for an upload. The response's `seq` is the job id.
#[utoipa::path(post, path = "/v1/disks", tag = "disks",
    request_body = DiskCreate, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    CreateWithId(Write { writer, body }, id): CreateWithId<DiskCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::create(&writer, body, id).await?))
}

/// One disk.
#[utoipa::path(get, path = "/v1/disks/{disk}", tag = "disks", params(("disk" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<DiskView>,
        description = "A disk with layers on several domains also has `split_over`, the names of those domains."),
        (status = "default", body = Problem)))]
pub async fn show(
    Path(name): Path<String>,
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<DiskDetails>>, Failure> {
    Ok(Json(disks::show(&reader, &name, &query).await?))
}

/// Renames a disk, or sets whether it is wiped on deletion.
#[utoipa::path(patch, path = "/v1/disks/{disk}", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body = DiskPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<DiskPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::change(&writer, &name, body).await?))
}

/// Deletes a disk that is not in use.
#[utoipa::path(delete, path = "/v1/disks/{disk}", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Create(Write { writer, .. }): Create<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::remove(&writer, &name).await?))
}

/// Enlarges a disk, even while its guest runs.
#[utoipa::path(post, path = "/v1/disks/{disk}/resize", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body = DiskResize, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn resize(
    Path(name): Path<String>,
    Create(Write { writer, body }): Create<DiskResize>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::resize(&writer, &name, body).await?))
}

/// Moves a disk and its snapshots to another domain, even while its guest runs.
#[utoipa::path(post, path = "/v1/disks/{disk}/move", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body = DiskMove, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn relocate(
    Path(name): Path<String>,
    Create(Write { writer, body }): Create<DiskMove>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::relocate(&writer, &name, body).await?))
}

/// Exposes a disk's volumes as files or devices on the receiving host for five minutes, for tools such as `qemu-img`.
#[utoipa::path(post, path = "/v1/disks/{disk}/paths", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = DiskPaths), (status = "default", body = Problem)))]
pub async fn paths(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<DiskPaths>, Failure> {
    Ok(Json(disks::paths(&writer, &name).await?))
}

/// Converts a VM's writable image files to disks on a domain. The files must be on the receiving host.
#[utoipa::path(post, path = "/v1/vms/{vm}/adopt", tag = "disks", params(("vm" = String, Path, description = "Name or id")),
    request_body = DiskAdopt, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn adopt(
    Path(name): Path<String>,
    Write { writer, body }: Write<DiskAdopt>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::adopt(&writer, &name, body).await?))
}
