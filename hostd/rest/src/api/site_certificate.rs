//! `/v1/site/certificate`.

use axum::Json;
use hostd_api::Problem;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::site_certificate::{SiteCertificateBody, SiteCertificateView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, site_certificate};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show, set, remove))
}

/// The certificate of the portal and the API for the site's own DNS names; null if it has none.
#[utoipa::path(get, path = "/v1/site/certificate", tag = "site", params(ReadQuery),
    responses((status = 200, body = Item<Option<SiteCertificateView>>), (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<Option<SiteCertificateView>>>, Failure> {
    Ok(Json(site_certificate::show(&reader, &query).await?))
}

/// Sets or replaces the site certificate. Hosts present it for its DNS names, without a restart.
#[utoipa::path(put, path = "/v1/site/certificate", tag = "site", request_body = SiteCertificateBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set(write: Write<SiteCertificateBody>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets("site certificate");
    Ok(Json(site_certificate::set(&writer, body).await?))
}

/// Deletes the site certificate. Hosts then present only their own certificates.
#[utoipa::path(delete, path = "/v1/site/certificate", tag = "site",
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(Write { writer, .. }: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(site_certificate::remove(&writer).await?))
}
