//! `/v1/port-forwards`, `/v1/floating-ips` with their ranges, and `/v1/site/address`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::network::{
    ApiAddressBody, ApiAddressView, FloatingAttachment, FloatingIpCreate, FloatingIpView, FloatingRangeView,
    PortForwardCreate, PortForwardView,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use statemachine::network::FloatingRange;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, inbound};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(port_forwards, create_port_forward))
        .routes(routes!(remove_port_forward))
        .routes(routes!(floating_ranges))
        .routes(routes!(set_floating_range, remove_floating_range))
        .routes(routes!(floating_ips, create_floating_ip))
        .routes(routes!(remove_floating_ip))
        .routes(routes!(attach_floating_ip, detach_floating_ip))
        .routes(routes!(api_address, set_api_address, remove_api_address))
}

/// Lists the port forwards, with their problems.
#[utoipa::path(get, path = "/v1/port-forwards", tag = "networks",
    params(ReadQuery),
    responses((status = 200, body = List<PortForwardView>), (status = "default", body = Problem)))]
pub async fn port_forwards(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<PortForwardView>>, Failure> {
    Ok(Json(inbound::forwards(&reader, &query).await?))
}

/// Forwards a port of every host to a guest on an overlay network.
#[utoipa::path(post, path = "/v1/port-forwards", tag = "networks",
    request_body = PortForwardCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create_port_forward(
    Write { writer, body }: Write<PortForwardCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::create_forward(&writer, body).await?))
}

/// Deletes a port forward, and ends its connections.
#[utoipa::path(delete, path = "/v1/port-forwards/{protocol}/{port}", tag = "networks",
    params(("protocol" = String, Path, description = "`tcp` or `udp`"), ("port" = String, Path, description = "Of the hosts")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_port_forward(
    Path((protocol, port)): Path<(String, String)>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::remove_forward(&writer, &protocol, &port).await?))
}

/// Lists the ranges of floating IP addresses.
#[utoipa::path(get, path = "/v1/floating-ranges", tag = "networks",
    params(ReadQuery),
    responses((status = 200, body = List<FloatingRangeView>), (status = "default", body = Problem)))]
pub async fn floating_ranges(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<FloatingRangeView>>, Failure> {
    Ok(Json(inbound::ranges(&reader, &query).await?))
}

/// Sets the range of a physical network's floating IP addresses.
#[utoipa::path(put, path = "/v1/networks/{network}/floating-range", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    request_body = FloatingRange,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_floating_range(
    Path(network): Path<String>,
    Write { writer, body }: Write<FloatingRange>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::set_range(&writer, network, Some(body)).await?))
}

/// Deletes a range that has no floating IP address.
#[utoipa::path(delete, path = "/v1/networks/{network}/floating-range", tag = "networks",
    params(("network" = String, Path, description = "Name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_floating_range(
    Path(network): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::set_range(&writer, network, None).await?))
}

/// Lists the floating IP addresses, with their problems.
#[utoipa::path(get, path = "/v1/floating-ips", tag = "networks",
    params(ReadQuery),
    responses((status = 200, body = List<FloatingIpView>), (status = "default", body = Problem)))]
pub async fn floating_ips(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<FloatingIpView>>, Failure> {
    Ok(Json(inbound::floating_ips(&reader, &query).await?))
}

/// Allocates a floating IP address. In the list, its `created_seq` is the `seq` of the response.
#[utoipa::path(post, path = "/v1/floating-ips", tag = "networks",
    request_body = FloatingIpCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create_floating_ip(Write { writer, body }: Write<FloatingIpCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::create_floating(&writer, body).await?))
}

/// Returns a detached floating IP address to its range.
#[utoipa::path(delete, path = "/v1/floating-ips/{ip}", tag = "networks",
    params(("ip" = String, Path, description = "The floating address")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_floating_ip(
    Path(ip): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::remove_floating(&writer, &ip).await?))
}

/// Attaches a floating IP address to a NIC, or moves it there.
#[utoipa::path(put, path = "/v1/floating-ips/{ip}/attachment", tag = "networks",
    params(("ip" = String, Path, description = "The floating address")),
    request_body = FloatingAttachment,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn attach_floating_ip(
    Path(ip): Path<String>,
    Write { writer, body }: Write<FloatingAttachment>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::attach(&writer, &ip, Some(body)).await?))
}

/// Detaches a floating IP address. It stays allocated.
#[utoipa::path(delete, path = "/v1/floating-ips/{ip}/attachment", tag = "networks",
    params(("ip" = String, Path, description = "The floating address")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn detach_floating_ip(
    Path(ip): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::attach(&writer, &ip, None).await?))
}

/// The site's API address and its holder; null if it has none.
#[utoipa::path(get, path = "/v1/site/address", tag = "site",
    params(ReadQuery),
    responses((status = 200, body = Item<Option<ApiAddressView>>), (status = "default", body = Problem)))]
pub async fn api_address(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<Option<ApiAddressView>>>, Failure> {
    Ok(Json(inbound::api_address(&reader, &query).await?))
}

/// Sets one address for the API and the portal, which moves to another host when its host fails.
#[utoipa::path(put, path = "/v1/site/address", tag = "site",
    request_body = ApiAddressBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_api_address(Write { writer, body }: Write<ApiAddressBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::set_api_address(&writer, Some(body)).await?))
}

/// Deletes the site's API address.
#[utoipa::path(delete, path = "/v1/site/address", tag = "site",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_api_address(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(inbound::set_api_address(&writer, None).await?))
}
