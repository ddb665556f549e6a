//! `/v1/status`, site settings, and membership: `init`, `join`, `leave`.

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use hostd_api::Problem;
use hostd_api::site::{InitRequest, JoinRequest, LeaveRequest, Membership, SitePatch, SiteUpgrade};
use hostd_api::status::Status;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Body, LocalRoot, Write};
use super::failure::Failure;
use crate::operations::{Reader, site};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(status))
        .routes(routes!(change))
        .routes(routes!(upgrade, stop_upgrade))
        .routes(routes!(init))
        .routes(routes!(join))
        .routes(routes!(join_as_witness))
        .routes(routes!(leave))
}

/// A caller with read access, or root on a machine that belongs to no site.
pub struct StatusReader(Option<Reader>);

impl FromRequestParts<Api> for StatusReader {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<StatusReader, Failure> {
        match api.host() {
            Ok(_) => Ok(StatusReader(Some(Reader::from_request_parts(parts, api).await?))),
            Err(_) => LocalRoot::from_request_parts(parts, api).await.map(|_| StatusReader(None)),
        }
    }
}

/// The status of this host, and its view of the cluster.
#[utoipa::path(get, path = "/v1/status", tag = "site",
    responses((status = 200, body = Status), (status = "default", body = Problem)))]
pub async fn status(State(api): State<Api>, reader: StatusReader) -> Result<Json<Status>, Failure> {
    Ok(Json(site::status(api.process.config(), reader.0.as_ref())?))
}

/// Changes a site setting.
#[utoipa::path(patch, path = "/v1/site", tag = "site", request_body = SitePatch,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(Write { writer, body }: Write<SitePatch>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site::change(&writer, body).await?))
}

/// Upgrades the hosts one at a time, each with the command in its `hostd.toml`.
#[utoipa::path(post, path = "/v1/site/upgrade", tag = "site", request_body = SiteUpgrade,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn upgrade(Write { writer, body }: Write<SiteUpgrade>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site::upgrade(&writer, body).await?))
}

/// Cancels an upgrade for the hosts that it has not reached yet.
#[utoipa::path(delete, path = "/v1/site/upgrade", tag = "site",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn stop_upgrade(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site::stop_upgrade(&writer).await?))
}

/// This host becomes the first of a new site.
#[utoipa::path(post, path = "/v1/init", tag = "site", request_body = InitRequest,
    responses((status = 200, body = Membership), (status = "default", body = Problem)))]
pub async fn init(_: LocalRoot, State(api): State<Api>, body: Body<InitRequest>) -> Result<Json<Membership>, Failure> {
    let host = api.process.clone().init(body.0.name).await?;
    Ok(Json(site::membership(&host)))
}

/// This host joins a site, with a token that was created on one of its hosts.
#[utoipa::path(post, path = "/v1/join", tag = "site", request_body = JoinRequest,
    responses((status = 200, body = Membership), (status = "default", body = Problem)))]
pub async fn join(_: LocalRoot, State(api): State<Api>, body: Body<JoinRequest>) -> Result<Json<Membership>, Failure> {
    let host = api.process.clone().join(body.0.token).await?;
    Ok(Json(site::membership(&host)))
}

/// As `/v1/join`, for a machine that only votes: it gets no guests, storage or keys.
#[utoipa::path(post, path = "/v1/join-witness", tag = "site", request_body = JoinRequest,
    responses((status = 200, body = Membership), (status = "default", body = Problem)))]
pub(super) async fn join_as_witness(
    _: LocalRoot,
    State(api): State<Api>,
    body: Body<JoinRequest>,
) -> Result<Json<Membership>, Failure> {
    let host = api.process.clone().join_as_witness(body.0.token).await?;
    Ok(Json(site::membership(&host)))
}

/// This host removes itself and sets its state aside. It must be in maintenance and hold no guest.
#[utoipa::path(post, path = "/v1/leave", tag = "site", request_body = LeaveRequest,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn leave(
    _: LocalRoot,
    State(api): State<Api>,
    _body: Body<LeaveRequest>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(api.process.clone().leave().await?.into()))
}
