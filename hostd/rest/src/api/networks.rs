//! `/v1/networks`, `/v1/mac-pools`, and the links of NICs.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::network::{
    BridgeAdopt, MacPoolBody, MacPoolView, NetworkCheck, NetworkCreate, NetworkDetails, NetworkPatch, NetworkView,
    NicLink, ProfileBody,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, Reader, networks, physical_networks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, change, remove))
        .routes(routes!(set_profile, remove_profile))
        .routes(routes!(adopt))
        .routes(routes!(check))
        .routes(routes!(set_link))
        .routes(routes!(mac_pools))
        .routes(routes!(set_mac_pool))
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

/// A network, with its assigned addresses or its NICs.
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

/// Creates an overlay or a physical network.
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

/// Creates or changes a NIC profile of a physical network. It applies to running guests immediately.
#[utoipa::path(put, path = "/v1/networks/{network}/profiles/{profile}", tag = "networks",
    params(("network" = String, Path, description = "Name"), ("profile" = String, Path, description = "Name")),
    request_body = ProfileBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_profile(
    Path((network, profile)): Path<(String, String)>,
    Write { writer, body }: Write<ProfileBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(physical_networks::set_profile(&writer, network, profile, Some(body)).await?))
}

/// Deletes a NIC profile that no VM uses.
#[utoipa::path(delete, path = "/v1/networks/{network}/profiles/{profile}", tag = "networks",
    params(("network" = String, Path, description = "Name"), ("profile" = String, Path, description = "Name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_profile(
    Path((network, profile)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(physical_networks::set_profile(&writer, network, profile, None).await?))
}

/// Moves all NICs from a bridge to the untagged network on it, which is created if it does not exist.
#[utoipa::path(post, path = "/v1/networks/{network}/adopt", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    request_body = BridgeAdopt, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn adopt(
    Path(name): Path<String>,
    Write { writer, body }: Write<BridgeAdopt>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(physical_networks::adopt(&writer, name, body.bridge).await?))
}

/// Sends probes between all hosts on a network, and names the hosts that have a problem. It takes about three seconds.
#[utoipa::path(post, path = "/v1/networks/{network}/check", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    request_body = EmptyBody, responses((status = 200, body = NetworkCheck), (status = "default", body = Problem)))]
pub async fn check(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<NetworkCheck>, Failure> {
    Ok(Json(physical_networks::check(&writer, &name).await?))
}

/// Sets the link of a NIC up or down. It applies to a running guest immediately, and is kept across restarts.
#[utoipa::path(put, path = "/v1/vms/{vm}/nics/{nic}/link", tag = "vms",
    params(("vm" = String, Path, description = "Name or id"), ("nic" = String, Path, description = "The NIC's id")),
    request_body = NicLink, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_link(
    Path((vm, nic)): Path<(String, String)>,
    Write { writer, body }: Write<NicLink>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(physical_networks::set_link(&writer, &vm, nic, body.up).await?))
}

/// Lists the MAC pool of each cluster.
#[utoipa::path(get, path = "/v1/mac-pools", tag = "networks", params(ReadQuery),
    responses((status = 200, body = List<MacPoolView>), (status = "default", body = Problem)))]
pub async fn mac_pools(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<MacPoolView>>, Failure> {
    Ok(Json(physical_networks::mac_pools(&reader, &query).await?))
}

/// Sets the ranges from which the new NICs of a cluster get their MAC addresses. Existing NICs keep theirs.
#[utoipa::path(put, path = "/v1/mac-pools/{cluster}", tag = "networks",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = MacPoolBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_mac_pool(
    Path(cluster): Path<String>,
    Write { writer, body }: Write<MacPoolBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(physical_networks::set_mac_pool(&writer, &cluster, body).await?))
}
