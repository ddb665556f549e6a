//! `/v1/site/certificate`.

use hostd_api::read::ReadQuery;
use hostd_api::site_certificate::{SiteCertificateBody, SiteCertificateView};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::site_certificate;

routes! {
    tag: "site";

    /// The certificate of the portal and the API for the site's own DNS names; null if it has none.
    GET "/v1/site/certificate" [Read]
    show(reader, query: Query<ReadQuery>) -> OptionalItem<SiteCertificateView>
        => site_certificate::show(&reader, &query).await?;

    /// Sets or replaces the site certificate. Hosts present it for its DNS names, without a restart.
    PUT "/v1/site/certificate" [Administer]
    set(writer, body: SecretBody<SiteCertificateBody>("site certificate")) -> WriteResponse
        => site_certificate::set(&writer, body).await?;

    /// Deletes the site certificate. Hosts then present only their own certificates.
    DELETE "/v1/site/certificate" [Administer]
    remove(writer) -> WriteResponse
        => site_certificate::remove(&writer).await?;
}
