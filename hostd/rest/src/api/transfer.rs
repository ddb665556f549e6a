//! `/v1/imports/preview` and `/v1/vms/{vm}/ovf`.

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::transfer::{DEFINITION_MAX_BYTES, ImportPreview, ImportPreviewBody, OvfPackage};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::decode;
use super::failure::Failure;
use crate::operations::Requester;
use crate::operations::transfer::{self, Importer};

/// Enough for the largest definition in base64, and the options.
const PREVIEW_MAX_BYTES: usize = DEFINITION_MAX_BYTES / 2 * 3;

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(preview_import)).routes(routes!(export_ovf))
}

/// Converts another product's VM definition, as `quorate import --upload --show` does. Nothing is changed.
#[utoipa::path(post, path = "/v1/imports/preview", tag = "vms", request_body = ImportPreviewBody,
    responses((status = 200, body = ImportPreview), (status = "default", body = Problem)))]
pub async fn preview_import(requester: Requester, body: Body) -> Result<Json<ImportPreview>, Failure> {
    let importer = Importer::authorize(requester)?;
    let json = to_bytes(body, PREVIEW_MAX_BYTES).await.map_err(|_| {
        Failure::new(Code::BodyTooLarge, format!("the body is incomplete, or has more than {PREVIEW_MAX_BYTES} bytes"))
    })?;
    Ok(Json(importer.preview(decode(&json)?).await?))
}

/// The envelope and the list of files for the OVA of a VM. The client downloads the disks from a snapshot.
#[utoipa::path(get, path = "/v1/vms/{vm}/ovf", tag = "vms",
    params(("vm" = String, Path, description = "The name or the ID")),
    responses((status = 200, body = OvfPackage), (status = "default", body = Problem)))]
pub async fn export_ovf(requester: Requester, Path(vm): Path<String>) -> Result<Json<OvfPackage>, Failure> {
    Ok(Json(transfer::package(&requester, &vm).await?))
}
