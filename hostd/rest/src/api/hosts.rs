//! `/v1/hosts` and `/v1/spm`.

use axum::Json;
use axum::extract::{Path, State};
use hostd_api::Problem;
use hostd_api::action::HostActions;
use hostd_api::host::{DrainView, HostFence, HostPatch, HostView, SpmView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::search::SearchQuery;
use hostd_api::site::{HostJoinAnswer, HostJoinRequest};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Body, LocalRoot, Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, Requester, hosts};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(join))
        .routes(routes!(show, change, remove))
        .routes(routes!(actions))
        .routes(routes!(maintenance))
        .routes(routes!(fence))
        .routes(routes!(activate))
        .routes(routes!(call_back))
        .routes(routes!(spm))
        .routes(routes!(drain))
}

/// All hosts of the site.
#[utoipa::path(get, path = "/v1/hosts", tag = "hosts", params(SearchQuery),
    responses((status = 200, body = List<HostView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<SearchQuery>) -> Result<Json<List<HostView>>, Failure> {
    Ok(Json(hosts::list(&reader, &query).await?))
}

/// One host, by name or id.
#[utoipa::path(get, path = "/v1/hosts/{host}", tag = "hosts", params(("host" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<HostView>), (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<HostView>>, Failure> {
    Ok(Json(hosts::show(&reader, &name, &query).await?))
}

/// The actions that the host allows now, and why the others are unavailable.
#[utoipa::path(get, path = "/v1/hosts/{host}/actions", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    responses((status = 200, body = Item<HostActions>), (status = "default", body = Problem)))]
pub async fn actions(reader: Reader, Path(name): Path<String>) -> Result<Json<Item<HostActions>>, Failure> {
    Ok(Json(hosts::actions(&reader, &name)?))
}

/// Changes the given fields of a host.
#[utoipa::path(patch, path = "/v1/hosts/{host}", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = HostPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<HostPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::change(&writer, &name, body).await?))
}

/// Migrates or shuts down this host's guests before its shutdown. Repeat the request to see the remaining guests.
#[utoipa::path(post, path = "/v1/drain", tag = "hosts", request_body = EmptyBody,
    responses((status = 200, body = DrainView), (status = "default", body = Problem)))]
pub async fn drain(_: LocalRoot, State(api): State<Api>, _body: Body<EmptyBody>) -> Result<Json<DrainView>, Failure> {
    Ok(Json(hosts::drain(&*api.host()?).await))
}

/// Evacuates a host. It gets no new guests, and is in maintenance when the last one has left.
#[utoipa::path(post, path = "/v1/hosts/{host}/maintenance", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn maintenance(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::maintenance(&writer, &name).await?))
}

/// Activates a host, so that it accepts guests again.
#[utoipa::path(post, path = "/v1/hosts/{host}/activate", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn activate(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::activate(&writer, &name).await?))
}

/// Activates a host and fails back the guests that were evacuated for its maintenance.
#[utoipa::path(post, path = "/v1/hosts/{host}/call-back", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn call_back(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::call_back(&writer, &name).await?))
}

/// Confirms that an unreachable host is powered off, so that its guests may start elsewhere.
#[utoipa::path(post, path = "/v1/hosts/{host}/fence", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = HostFence, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn fence(
    Path(name): Path<String>,
    Write { writer, body }: Write<HostFence>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::fence(&writer, &name, body).await?))
}

/// Deletes a host, whose certificate is then rejected. It must be in maintenance and have no guests.
#[utoipa::path(delete, path = "/v1/hosts/{host}", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(hosts::remove(&writer, &name).await?))
}

/// Admits a machine that presents a join token, a signing request and its facts. Needs no other credentials.
#[utoipa::path(post, path = "/v1/hosts/join", tag = "hosts", request_body = HostJoinRequest,
    responses((status = 200, body = HostJoinAnswer), (status = "default", body = Problem)))]
pub async fn join(requester: Requester, body: Body<HostJoinRequest>) -> Result<Json<HostJoinAnswer>, Failure> {
    Ok(Json(hosts::join(&requester, body.0).await?))
}

/// The current SPM.
#[utoipa::path(get, path = "/v1/spm", tag = "hosts", params(ReadQuery),
    responses((status = 200, body = List<SpmView>), (status = "default", body = Problem)))]
pub async fn spm(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<SpmView>>, Failure> {
    Ok(Json(hosts::spm(&reader, &query).await?))
}
