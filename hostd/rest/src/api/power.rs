//! `/v1/hosts/{host}/fence-devices` and `/v1/hosts/{host}/power`: fence devices and host power control.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::host::{DeviceAnswer, FenceDeviceBody, PowerRequest};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Body, Write};
use super::failure::Failure;
use crate::operations::{Requester, power};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(set_device))
        .routes(routes!(remove_device))
        .routes(routes!(test))
        .routes(routes!(switch))
}

/// Creates a fence device, or replaces the one with the same name.
#[utoipa::path(post, path = "/v1/hosts/{host}/fence-devices", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = FenceDeviceBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_device(Path(host): Path<String>, write: Write<FenceDeviceBody>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&host);
    Ok(Json(power::set_device(&writer, &host, body).await?))
}

/// Deletes a fence device.
#[utoipa::path(delete, path = "/v1/hosts/{host}/fence-devices/{device}", tag = "hosts",
    params(("host" = String, Path, description = "Name or id"), ("device" = String, Path, description = "Its name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_device(
    Path((host, name)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(power::remove_device(&writer, &host, name).await?))
}

/// Queries the power status from each fence device of the host, and switches nothing. A device that reports the
/// running host as on becomes verified; one that reports it as off is no longer used for fencing.
#[utoipa::path(post, path = "/v1/hosts/{host}/fence-devices/test", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = Vec<DeviceAnswer>), (status = "default", body = Problem)))]
pub async fn test(
    requester: Requester,
    Path(name): Path<String>,
    _body: Body<EmptyBody>,
) -> Result<Json<Vec<DeviceAnswer>>, Failure> {
    Ok(Json(power::test_devices(&requester, &name).await?))
}

/// Powers a host off or on through its fence devices. The host's `power_order` shows the outcome.
#[utoipa::path(post, path = "/v1/hosts/{host}/power", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = PowerRequest, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn switch(
    Path(host): Path<String>,
    Write { writer, body }: Write<PowerRequest>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(power::switch(&writer, &host, body).await?))
}
