//! `/v1/hosts/{host}/samples`, `/v1/top`, and `/usage` of hosts and VMs: the measurements of the last day. Any host
//! accepts the request and forwards it to the host that has the samples.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::chart::{Chart, ChartQuery};
use hostd_api::sample::{SamplePage, SamplesQuery};
use hostd_api::top::TopView;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::{Reader, samples};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(host_usage))
        .routes(routes!(vm_usage))
        .routes(routes!(top))
}

/// Samples of a host, oldest first, a page at a time.
#[utoipa::path(get, path = "/v1/hosts/{host}/samples", tag = "hosts", params(("host" = String, Path, description = "Name or id"), SamplesQuery),
    responses((status = 200, body = SamplePage), (status = "default", body = Problem)))]
pub async fn list(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<SamplesQuery>,
) -> Result<Json<SamplePage>, Failure> {
    Ok(Json(samples::list(&reader, &name, query).await?))
}

/// A host's recent resource usage as a time series, including the disk and NIC rates of all its guests.
#[utoipa::path(get, path = "/v1/hosts/{host}/usage", tag = "hosts", params(("host" = String, Path, description = "Name or id"), ChartQuery),
    responses((status = 200, body = Chart), (status = "default", body = Problem)))]
pub async fn host_usage(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ChartQuery>,
) -> Result<Json<Chart>, Failure> {
    Ok(Json(samples::host_usage(&reader, &name, query).await?))
}

/// A VM's resource usage as a time series.
///
/// Up to one day comes from its current host. Longer periods come from the data warehouse and cover all hosts.
#[utoipa::path(get, path = "/v1/vms/{vm}/usage", tag = "vms", params(("vm" = String, Path, description = "Name or id"), ChartQuery),
    responses((status = 200, body = Chart), (status = "default", body = Problem)))]
pub async fn vm_usage(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ChartQuery>,
) -> Result<Json<Chart>, Failure> {
    Ok(Json(samples::vm_usage(&reader, &name, query).await?))
}

/// The current resource usage of the hosts, and the VMs with the highest CPU usage.
#[utoipa::path(get, path = "/v1/top", tag = "hosts",
    responses((status = 200, body = TopView), (status = "default", body = Problem)))]
pub async fn top(reader: Reader) -> Json<TopView> {
    Json(samples::top(&reader).await)
}
