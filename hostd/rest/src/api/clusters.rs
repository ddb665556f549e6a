//! `/v1/clusters` and `/v1/quotas`, and the cluster of a host or VM.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::cluster::{ClusterPatch, ClusterView, MemoryPolicyPatch};
use hostd_api::inventory::{ClusterBody, ClusterChoice, QuotaView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use statemachine::quota::Quota;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, clusters};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(change, remove))
        .routes(routes!(change_settings))
        .routes(routes!(change_memory_policy))
        .routes(routes!(quotas))
        .routes(routes!(set_quota))
        .routes(routes!(move_host))
        .routes(routes!(move_vm))
}

/// The clusters that the caller may see.
#[utoipa::path(get, path = "/v1/clusters", tag = "site", params(ReadQuery),
    responses((status = 200, body = List<ClusterView>), (status = "default", body = Problem)))]
pub async fn list(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<ClusterView>>, Failure> {
    Ok(Json(clusters::list(&reader, &query).await?))
}

/// Changes the given policies of a cluster.
#[utoipa::path(patch, path = "/v1/clusters/{cluster}", tag = "site",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = ClusterPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<ClusterPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::change(&writer, &name, body).await?))
}

/// Creates an empty cluster.
#[utoipa::path(post, path = "/v1/clusters", tag = "site",
    request_body = ClusterBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<ClusterBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::create(&writer, body).await?))
}

/// Renames a cluster, or changes its description or CPU model.
#[utoipa::path(patch, path = "/v1/clusters/{cluster}/settings", tag = "site",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = ClusterBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change_settings(
    Path(name): Path<String>,
    Write { writer, body }: Write<ClusterBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::change_settings(&writer, &name, body).await?))
}

/// Turns automatic ballooning or KSM on or off in a cluster.
#[utoipa::path(patch, path = "/v1/clusters/{cluster}/memory", tag = "site",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = MemoryPolicyPatch,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change_memory_policy(
    Path(name): Path<String>,
    Write { writer, body }: Write<MemoryPolicyPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::change_memory_policy(&writer, &name, body).await?))
}

/// Deletes a cluster that has no hosts, VMs or disks, with its roles and policies.
#[utoipa::path(delete, path = "/v1/clusters/{cluster}", tag = "site",
    params(("cluster" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::remove(&writer, &name).await?))
}

/// The limits and the usage of each cluster that the caller may see.
#[utoipa::path(get, path = "/v1/quotas", tag = "site", params(ReadQuery),
    responses((status = 200, body = List<QuotaView>), (status = "default", body = Problem)))]
pub async fn quotas(
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<QuotaView>>, Failure> {
    Ok(Json(clusters::quotas(&reader, &query).await?))
}

/// Replaces the quota of a cluster. An omitted limit is unlimited.
#[utoipa::path(put, path = "/v1/clusters/{cluster}/quota", tag = "site",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = Quota, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_quota(
    Path(name): Path<String>,
    Write { writer, body }: Write<Quota>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::set_quota(&writer, &name, body).await?))
}

/// Moves a host that runs no VMs to another cluster.
#[utoipa::path(put, path = "/v1/hosts/{host}/cluster", tag = "hosts",
    params(("host" = String, Path, description = "Name or id")),
    request_body = ClusterChoice, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn move_host(
    Path(name): Path<String>,
    Write { writer, body }: Write<ClusterChoice>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::move_host(&writer, &name, &body.cluster).await?))
}

/// Moves a stopped VM with its disks to another cluster. The caller must be an admin of both.
#[utoipa::path(put, path = "/v1/vms/{vm}/cluster", tag = "vms",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = ClusterChoice, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn move_vm(
    Path(name): Path<String>,
    Write { writer, body }: Write<ClusterChoice>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(clusters::move_vm(&writer, &name, &body.cluster).await?))
}
