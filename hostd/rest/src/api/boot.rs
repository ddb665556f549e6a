//! `/v1/vms/{vm}/boot`: the warnings of [`crate::bootable`]. The check runs on the VM's host, or on the receiving host
//! if the VM is down.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{List, ReadQuery};
use hostd_api::rows::Message;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::{Reader, boot};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(doubts))
}

/// Warnings that the VM will not boot or will not restart on another host, each with a fix. Empty if there are none.
#[utoipa::path(get, path = "/v1/vms/{vm}/boot", tag = "vms", params(("vm" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = List<Message>), (status = "default", body = Problem)))]
pub async fn doubts(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<Message>>, Failure> {
    Ok(Json(boot::warnings(&reader, &name, &query).await?))
}
