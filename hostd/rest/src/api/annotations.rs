//! `/v1/annotations`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::annotations::{AnnotationsPatch, AnnotationsQuery, AnnotationsView};
use hostd_api::read::List;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Create, Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, annotations};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, set_on_site)).routes(routes!(set_on_vm)).routes(routes!(set_on_disk))
}

/// The annotations of the objects that the caller may see: text that clients store, and that has no effect.
#[utoipa::path(get, path = "/v1/annotations", tag = "site", params(AnnotationsQuery),
    responses((status = 200, body = List<AnnotationsView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<AnnotationsQuery>,
) -> Result<Json<List<AnnotationsView>>, Failure> {
    Ok(Json(annotations::list(&reader, &query)?))
}

/// Sets or removes annotations of the site.
#[utoipa::path(patch, path = "/v1/annotations", tag = "site", request_body = AnnotationsPatch,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_on_site(Write { writer, body }: Write<AnnotationsPatch>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(annotations::set_on_site(&writer, body).await?))
}

/// Sets or removes annotations of a VM.
#[utoipa::path(patch, path = "/v1/vms/{vm}/annotations", tag = "vms", request_body = AnnotationsPatch,
    params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_on_vm(Path(name): Path<String>, write: Write<AnnotationsPatch>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(annotations::set_on_vm(&write.writer, &name, write.body).await?))
}

/// Sets or removes annotations of a disk.
#[utoipa::path(patch, path = "/v1/disks/{disk}/annotations", tag = "disks", request_body = AnnotationsPatch,
    params(("disk" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_on_disk(
    Path(name): Path<String>,
    Create(Write { writer, body }): Create<AnnotationsPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(annotations::set_on_disk(&writer, &name, body).await?))
}
