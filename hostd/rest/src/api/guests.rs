//! `/v1/vms/{vm}/agent`: guest agent requests. Any host accepts them and forwards them to the host that runs the guest.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::guest::{AgentView, EmptyResponse, Exec, ExecAnswer, Freeze, Frozen};
use hostd_api::vm::EmptyBody;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Body;
use super::failure::Failure;
use crate::operations::{Requester, guests};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(show))
        .routes(routes!(exec))
        .routes(routes!(freeze))
        .routes(routes!(thaw))
        .routes(routes!(set_time))
        .routes(routes!(reboot))
}

/// The health of the guest agent, and the guest's file system usage.
#[utoipa::path(get, path = "/v1/vms/{vm}/agent", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = AgentView), (status = "default", body = Problem)))]
pub async fn show(requester: Requester, Path(name): Path<String>) -> Result<Json<AgentView>, Failure> {
    Ok(Json(guests::show(&requester, &name).await?))
}

/// Runs a command in the guest and waits for it to exit.
#[utoipa::path(post, path = "/v1/vms/{vm}/agent/exec", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = Exec, responses((status = 200, body = ExecAnswer), (status = "default", body = Problem)))]
pub async fn exec(
    requester: Requester,
    Path(name): Path<String>,
    body: Body<Exec>,
) -> Result<Json<ExecAnswer>, Failure> {
    Ok(Json(guests::exec(&requester, &name, body.0).await?))
}

/// Flushes and freezes the guest's file systems until `thaw` or the time limit.
#[utoipa::path(post, path = "/v1/vms/{vm}/agent/freeze", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = Freeze, responses((status = 200, body = Frozen), (status = "default", body = Problem)))]
pub async fn freeze(
    requester: Requester,
    Path(name): Path<String>,
    body: Body<Freeze>,
) -> Result<Json<Frozen>, Failure> {
    Ok(Json(guests::freeze(&requester, &name, body.0).await?))
}

/// Thaws the guest's file systems. Fails if they were already thawed, or cannot be thawed yet.
#[utoipa::path(post, path = "/v1/vms/{vm}/agent/thaw", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = EmptyResponse), (status = "default", body = Problem)))]
pub async fn thaw(
    requester: Requester,
    Path(name): Path<String>,
    _body: Body<EmptyBody>,
) -> Result<Json<EmptyResponse>, Failure> {
    Ok(Json(guests::thaw(&requester, &name).await?))
}

/// Sets the guest's clock to its host's.
#[utoipa::path(post, path = "/v1/vms/{vm}/agent/set-time", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = EmptyResponse), (status = "default", body = Problem)))]
pub async fn set_time(
    requester: Requester,
    Path(name): Path<String>,
    _body: Body<EmptyBody>,
) -> Result<Json<EmptyResponse>, Failure> {
    Ok(Json(guests::set_time(&requester, &name).await?))
}

/// Reboots the guest's operating system gracefully, unlike `reset`.
#[utoipa::path(post, path = "/v1/vms/{vm}/agent/reboot", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = EmptyResponse), (status = "default", body = Problem)))]
pub async fn reboot(
    requester: Requester,
    Path(name): Path<String>,
    _body: Body<EmptyBody>,
) -> Result<Json<EmptyResponse>, Failure> {
    Ok(Json(guests::reboot(&requester, &name).await?))
}
