//! The certificate that the portal and the API present for the site's own DNS names.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Sealed, State};

/// The host that received the certificate has validated it, and extracted the fields that describe it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteCertificate {
    /// The DNS names among the subject alternative names. They may be wildcards.
    pub names: Vec<String>,
    pub issuer: String,
    /// SHA-256 of the server certificate, as `openssl x509 -fingerprint -sha256` prints it.
    pub fingerprint: String,
    pub not_before_ms: u64,
    /// The earliest expiry in the chain.
    pub not_after_ms: u64,
    /// PEM: the server certificate, then its issuers.
    pub chain: String,
    /// The encrypted private key.
    pub key: Sealed,
}

impl SiteCertificate {
    pub const MAX_CHAIN_BYTES: usize = 32 << 10;
}

impl State {
    pub fn site_certificate(&self) -> Option<&SiteCertificate> {
        self.site_certificates.values().next()
    }
}
