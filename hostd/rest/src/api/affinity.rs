//! `/v1/affinity-groups`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, affinity};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(change, remove))
}

/// Lists the affinity groups, with their current rule violations.
#[utoipa::path(get, path = "/v1/affinity-groups", tag = "site", params(ReadQuery),
    responses((status = 200, body = List<AffinityGroupView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<AffinityGroupView>>, Failure> {
    Ok(Json(affinity::list(&reader, &query).await?))
}

/// Creates an affinity group. Rules that contradict those of other groups are rejected.
#[utoipa::path(post, path = "/v1/affinity-groups", tag = "site", request_body = AffinityGroupCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<AffinityGroupCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(affinity::create(&writer, body).await?))
}

/// Changes the given fields of an affinity group.
#[utoipa::path(patch, path = "/v1/affinity-groups/{group}", tag = "site",
    params(("group" = String, Path, description = "Name or id")),
    request_body = AffinityGroupPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<AffinityGroupPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(affinity::change(&writer, &name, body).await?))
}

/// Deletes an affinity group. Its VMs stay on their hosts.
#[utoipa::path(delete, path = "/v1/affinity-groups/{group}", tag = "site",
    params(("group" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(affinity::remove(&writer, &name).await?))
}
