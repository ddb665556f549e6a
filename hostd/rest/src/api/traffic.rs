//! `/v1/security-groups`, the policies and captures of NICs, and `/v1/network-explanation`.

use axum::Json;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::network::{
    CaptureBody, ExplainQuery, NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch,
    SecurityGroupView,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use statemachine::network::TrafficExplanation;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Address, Body, Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, Reader, Requester, captures, security_groups};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, change, remove))
        .routes(routes!(change_nic))
        .routes(routes!(capture))
        .routes(routes!(explain))
}

/// Lists the security groups with their rules.
#[utoipa::path(get, path = "/v1/security-groups", tag = "networks", params(ReadQuery),
    responses((status = 200, body = List<SecurityGroupView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<SecurityGroupView>>, Failure> {
    Ok(Json(security_groups::list(&reader, &query).await?))
}

/// A security group, with its NICs.
#[utoipa::path(get, path = "/v1/security-groups/{group}", tag = "networks",
    params(("group" = String, Path, description = "Name"), ReadQuery),
    responses((status = 200, body = Item<SecurityGroupDetails>), (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<SecurityGroupDetails>>, Failure> {
    Ok(Json(security_groups::show(&reader, &name, &query).await?))
}

/// Creates a security group.
#[utoipa::path(post, path = "/v1/security-groups", tag = "networks", request_body = SecurityGroupCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<SecurityGroupCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(security_groups::create(&writer, body).await?))
}

/// Adds and removes rules. They apply to running guests immediately, also to their open connections.
#[utoipa::path(patch, path = "/v1/security-groups/{group}", tag = "networks",
    params(("group" = String, Path, description = "Name")), request_body = SecurityGroupPatch,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<SecurityGroupPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(security_groups::change(&writer, name, body).await?))
}

/// Deletes a security group that no NIC and no other group uses.
#[utoipa::path(delete, path = "/v1/security-groups/{group}", tag = "networks",
    params(("group" = String, Path, description = "Name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(security_groups::remove(&writer, name).await?))
}

/// Changes the security groups, rate limits or mirroring of a NIC. It applies to a running guest immediately.
#[utoipa::path(patch, path = "/v1/vms/{vm}/nics/{nic}", tag = "vms",
    params(("vm" = String, Path, description = "Name or id"), ("nic" = String, Path, description = "The NIC's id")),
    request_body = NicPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change_nic(
    Path((vm, nic)): Path<(String, String)>,
    Write { writer, body }: Write<NicPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(security_groups::change_nic(&writer, &vm, nic, body).await?))
}

/// Captures the frames of a running guest's NIC. It needs the role admin on the cluster, and records an event.
#[utoipa::path(post, path = "/v1/vms/{vm}/nics/{nic}/capture", tag = "vms",
    params(("vm" = String, Path, description = "Name or id"), ("nic" = String, Path, description = "The NIC's id")),
    request_body = CaptureBody,
    responses((status = 200, content_type = "application/x-pcapng", description = "A pcapng file, as it is captured"),
        (status = "default", body = Problem)))]
pub async fn capture(
    requester: Requester,
    Address(address): Address,
    Path((vm, nic)): Path<(String, String)>,
    Body(limits): Body<CaptureBody>,
) -> Result<Response, Failure> {
    let file = captures::start(requester, address, (&vm, nic), limits).await?;
    Ok(([(header::CONTENT_TYPE, CaptureBody::MEDIA_TYPE)], axum::body::Body::from_stream(file)).into_response())
}

/// Whether a new connection would pass, with the rule or the setting that decides each step. It sends no packet.
#[utoipa::path(get, path = "/v1/network-explanation", tag = "networks", params(ExplainQuery),
    responses((status = 200, body = Item<TrafficExplanation>), (status = "default", body = Problem)))]
pub async fn explain(
    reader: Reader,
    Params(query): Params<ExplainQuery>,
) -> Result<Json<Item<TrafficExplanation>>, Failure> {
    Ok(Json(security_groups::explain(&reader, &query).await?))
}
