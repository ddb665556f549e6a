//! `/v1/networks`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::network::{NetworkCreate, NetworkDetails, NetworkPatch, NetworkView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, Reader, networks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(show, change, remove))
}

/// Lists the networks, with their problems on hosts.
#[utoipa::path(get, path = "/v1/networks", tag = "networks", params(ReadQuery),
    responses((status = 200, body = List<NetworkView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<NetworkView>>, Failure> {
    Ok(Json(networks::list(&reader, &query).await?))
}

/// A network, with its assigned addresses.
#[utoipa::path(get, path = "/v1/networks/{network}", tag = "networks",
    params(("network" = String, Path, description = "Name"), ReadQuery),
    responses((status = 200, body = Item<NetworkDetails>), (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<NetworkDetails>>, Failure> {
    Ok(Json(networks::show(&reader, &name, &query).await?))
}

/// Creates an overlay network.
#[utoipa::path(post, path = "/v1/networks", tag = "networks", request_body = NetworkCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<NetworkCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(networks::create(&writer, body).await?))
}

/// Changes the given fields of a network.
#[utoipa::path(patch, path = "/v1/networks/{network}", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    request_body = NetworkPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<NetworkPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(networks::change(&writer, &name, body).await?))
}

/// Deletes a network that no VM uses.
#[utoipa::path(delete, path = "/v1/networks/{network}", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(networks::remove(&writer, &name).await?))
}
