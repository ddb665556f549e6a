//! `/v1/hosts/{host}/network`, and the roles of subnets.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::network::{HostNetworkBody, HostNetworkView, NetworkRoleBody, NetworkRoleView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, host_networks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(show, change))
        .routes(routes!(confirm))
        .routes(routes!(cancel))
        .routes(routes!(roles))
        .routes(routes!(set_role, remove_role))
}

/// A host's interfaces, the configuration that Quorate manages, and its pending and last change.
#[utoipa::path(get, path = "/v1/hosts/{host}/network", tag = "hosts",
    params(("host" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<HostNetworkView>), (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Path(host): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<HostNetworkView>>, Failure> {
    Ok(Json(host_networks::show(&reader, &host, &query).await?))
}

/// Starts the trial of a configuration on a host in maintenance. The `seq` of the response is the `order` of the change.
#[utoipa::path(put, path = "/v1/hosts/{host}/network", tag = "hosts",
    params(("host" = String, Path, description = "Name or id")), request_body = HostNetworkBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(host): Path<String>,
    Write { writer, body }: Write<HostNetworkBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(host_networks::change(&writer, &host, body).await?))
}

/// Keeps a change that awaits a confirmation. Send it over a new connection to that host.
#[utoipa::path(post, path = "/v1/hosts/{host}/network/confirm", tag = "hosts",
    params(("host" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn confirm(
    Path(host): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(host_networks::confirm(&writer, &host).await?))
}

/// Rolls the pending change back, unless the host has already kept it.
#[utoipa::path(post, path = "/v1/hosts/{host}/network/cancel", tag = "hosts",
    params(("host" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel(
    Path(host): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(host_networks::cancel(&writer, &host).await?))
}

/// Lists the subnets that have a role.
#[utoipa::path(get, path = "/v1/network-roles", tag = "networks", params(ReadQuery),
    responses((status = 200, body = List<NetworkRoleView>), (status = "default", body = Problem)))]
pub async fn roles(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<NetworkRoleView>>, Failure> {
    Ok(Json(host_networks::roles(&reader, &query).await?))
}

/// Assigns a role of a cluster to a subnet.
#[utoipa::path(put, path = "/v1/clusters/{cluster}/network-roles/{role}", tag = "networks",
    params(("cluster" = String, Path, description = "Name or id"),
        ("role" = String, Path, description = "`migration`, `display` or `storage`")),
    request_body = NetworkRoleBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_role(
    Path((cluster, role)): Path<(String, String)>,
    Write { writer, body }: Write<NetworkRoleBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(host_networks::set_role(&writer, &cluster, &role, Some(body)).await?))
}

/// Deletes a role, so that its traffic uses the management network.
#[utoipa::path(delete, path = "/v1/clusters/{cluster}/network-roles/{role}", tag = "networks",
    params(("cluster" = String, Path, description = "Name or id"),
        ("role" = String, Path, description = "`migration`, `display` or `storage`")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_role(
    Path((cluster, role)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(host_networks::set_role(&writer, &cluster, &role, None).await?))
}
