//! `/v1/site/certificate`: the certificate of the portal and the API for the site's own DNS names.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::State;
use utoipa::ToSchema;

use crate::secret::SecretText;
use crate::time;

/// `PUT /v1/site/certificate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteCertificateBody {
    /// PEM: the server certificate, then its intermediate CAs. It may also contain the private key.
    #[schema(value_type = String)]
    pub certificate: SecretText,
    /// PEM: the unencrypted private key, unless `certificate` contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub key: Option<SecretText>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteCertificateView {
    /// The DNS names for which hosts present this certificate.
    pub names: Vec<String>,
    pub issuer: String,
    /// SHA-256, as `openssl x509 -fingerprint -sha256` prints it.
    pub fingerprint: String,
    #[schema(value_type = String, format = DateTime)]
    pub valid_from: Timestamp,
    /// The earliest expiry in the chain.
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
    /// PEM: the server certificate, then its issuers.
    pub chain: String,
}

impl SiteCertificateView {
    pub fn of(state: &State) -> Option<SiteCertificateView> {
        state.site_certificate().map(|certificate| SiteCertificateView {
            names: certificate.names.clone(),
            issuer: certificate.issuer.clone(),
            fingerprint: certificate.fingerprint.clone(),
            valid_from: time::of_ms(certificate.not_before_ms),
            expires: time::of_ms(certificate.not_after_ms),
            chain: certificate.chain.clone(),
        })
    }
}
