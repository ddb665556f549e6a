//! `/v1/clusters`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::cluster::{ClusterPatch, ClusterView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, clusters};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(change))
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
