//! The site's own backup, and standby VMs.

use axum::Json;
use hostd_api::Problem;
use hostd_api::backup::{
    FailoverPrediction, SiteBackupStatus, StandbyAdd, StandbyFailover, StandbySelection, StandbyView,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::Reader;
use crate::operations::backups::{site, standbys};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(show_site_backup, back_up_site))
        .routes(routes!(resume_site))
        .routes(routes!(list_standbys, add_standbys))
        .routes(routes!(enable_standbys))
        .routes(routes!(disable_standbys))
        .routes(routes!(fail_over))
        .routes(routes!(cancel_failover))
        .routes(routes!(unblock_standbys))
        .routes(routes!(rehearse_failover))
}

/// The status of the site's own backup in each repository.
#[utoipa::path(get, path = "/v1/site/backup", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = Item<SiteBackupStatus>), (status = "default", body = Problem)))]
pub async fn show_site_backup(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<SiteBackupStatus>>, Failure> {
    Ok(Json(site::status(&reader, &query).await?))
}

/// Verifies the site's own backup, and uploads the latest changes now.
#[utoipa::path(post, path = "/v1/site/backup", tag = "backups",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn back_up_site(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site::request(&writer).await?))
}

/// Turns on the schedules, pools, webhooks and backups of a restored site.
#[utoipa::path(post, path = "/v1/site/resume", tag = "backups",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn resume_site(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site::resume(&writer).await?))
}

/// The VMs that can fail over to or from this site.
#[utoipa::path(get, path = "/v1/standbys", tag = "backups",
    params(ReadQuery),
    responses((status = 200, body = List<StandbyView>), (status = "default", body = Problem)))]
pub async fn list_standbys(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<StandbyView>>, Failure> {
    Ok(Json(standbys::list(&reader, &query).await?))
}

/// Keeps standby copies of VMs of another site, or changes their settings.
#[utoipa::path(post, path = "/v1/standbys", tag = "backups",
    request_body = StandbyAdd,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn add_standbys(Write { writer, body }: Write<StandbyAdd>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::add(&writer, body).await?))
}

/// Lets the other sites of a repository copy VMs of this site, and take them over.
#[utoipa::path(post, path = "/v1/standbys/enable", tag = "backups",
    request_body = StandbyAdd,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn enable_standbys(Write { writer, body }: Write<StandbyAdd>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::enable(&writer, body).await?))
}

/// Ends the replication of VMs of this site.
#[utoipa::path(post, path = "/v1/standbys/disable", tag = "backups",
    request_body = StandbySelection,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn disable_standbys(Write { writer, body }: Write<StandbySelection>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::disable(&writer, body).await?))
}

/// Moves VMs to this site. A planned failover has ended when their state is `primary`.
#[utoipa::path(post, path = "/v1/standbys/failover", tag = "backups",
    request_body = StandbyFailover,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn fail_over(Write { writer, body }: Write<StandbyFailover>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::failover(&writer, body).await?))
}

/// Cancels planned failovers, on either site.
#[utoipa::path(post, path = "/v1/standbys/cancel", tag = "backups",
    request_body = StandbySelection,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel_failover(Write { writer, body }: Write<StandbySelection>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::cancel(&writer, body).await?))
}

/// Confirms that no other site has taken over a VM, so that VMs start although the claims cannot be read.
#[utoipa::path(post, path = "/v1/standbys/unblock", tag = "backups",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn unblock_standbys(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(standbys::unblock(&writer).await?))
}

/// Where each standby VM would start after an unplanned failover. Changes nothing.
#[utoipa::path(get, path = "/v1/standbys/rehearsal", tag = "backups",
    responses((status = 200, body = List<FailoverPrediction>), (status = "default", body = Problem)))]
pub async fn rehearse_failover(reader: Reader) -> Result<Json<List<FailoverPrediction>>, Failure> {
    Ok(Json(standbys::rehearse(&reader).await?))
}
