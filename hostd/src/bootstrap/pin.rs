//! TLS to a site that is known only by the fingerprint of its CA.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use consensus::pki::{PeerName, Validity, server_name};
use consensus::platform::Clock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use statemachine::SiteId;
use statemachine::state::Fingerprint;

/// The message of a failed pin. A connection error is searched for it to distinguish that from a network failure.
pub(crate) const CA_MISMATCH_MESSAGE: &str = "the server is not of the site that the token names";

/// Whether a certificate's validity period is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValidityCheck {
    /// Required before a token is sent. A joining host has no log, so it cannot know that the server was removed from
    /// the site; certificate expiry is its only protection.
    Enforced,
    /// Only for requests that contain no secret.
    Ignored,
}

/// A client that talks to hosts of `site` only, whatever address they have.
pub(crate) fn client_config(
    site: SiteId,
    ca_fingerprint: Fingerprint,
    validity_check: ValidityCheck,
    clock: Arc<dyn Clock>,
) -> Result<ClientConfig, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = PinnedCaVerifier { site, ca_fingerprint, validity_check, provider: provider.clone() };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.time_provider = Arc::new(HostTimeProvider(clock));
    Ok(config)
}

struct HostTimeProvider(Arc<dyn Clock>);

impl fmt::Debug for HostTimeProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClockOfHost")
    }
}

impl TimeProvider for HostTimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms())))
    }
}

/// Accepts a chain that ends in the CA with this key, for a host name of this site.
#[derive(Debug)]
struct PinnedCaVerifier {
    site: SiteId,
    ca_fingerprint: Fingerprint,
    validity_check: ValidityCheck,
    provider: Arc<CryptoProvider>,
}

impl PinnedCaVerifier {
    fn is_pinned(&self, certificate: &CertificateDer<'_>) -> bool {
        x509_parser::parse_x509_certificate(certificate)
            .is_ok_and(|(_, certificate)| Fingerprint::compute(certificate.public_key().raw) == self.ca_fingerprint)
    }
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _dialled: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let other_site_error = || Error::General(CA_MISMATCH_MESSAGE.to_owned());
        let pinned_ca =
            intermediates.iter().find(|certificate| self.is_pinned(certificate)).ok_or_else(other_site_error)?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned_ca.clone().into_owned())?;
        // The address may belong to any host. The certificate names the host, and the CA vouches for that name.
        let name = PeerName::from_certificate(end_entity)
            .ok()
            .filter(|name| name.site == self.site)
            .ok_or_else(other_site_error)?;
        let expected = ServerName::try_from(server_name(name.site, name.host)).map_err(|_| other_site_error())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone())
            .build()
            .map_err(|_| Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let now = match self.validity_check {
            ValidityCheck::Enforced => now,
            ValidityCheck::Ignored => Validity::from_der(end_entity).map_or(now, |validity| validity.clamp_time(now)),
        };
        verifier.verify_server_cert(end_entity, intermediates, &expected, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use consensus::pki::HostKey;
    use consensus::pki::SiteCa;
    use rustls::pki_types::pem::PemObject;
    use statemachine::HostId;
    use uuid::Uuid;

    use super::*;

    const NOW_MS: u64 = 1_763_000_000_000;

    /// A CA, and the chain that its host 1 presents.
    fn site(number: u128) -> (SiteId, SiteCa, Vec<CertificateDer<'static>>) {
        let site = SiteId(Uuid::from_u128(number));
        let ca = SiteCa::create(site, NOW_MS).unwrap();
        let request = HostKey::generate().unwrap().signing_request().unwrap();
        let issued = ca.sign_request(&request, HostId(1), &[], NOW_MS).unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let chain = vec![der(&issued.certificate_pem), der(ca.certificate_pem())];
        (site, ca, chain)
    }

    fn verify(pinned: (SiteId, Fingerprint), chain: &[CertificateDer<'static>]) -> Result<(), Error> {
        verify_at(pinned, chain, ValidityCheck::Enforced, NOW_MS)
    }

    fn verify_at(
        (site, ca_fingerprint): (SiteId, Fingerprint),
        chain: &[CertificateDer<'static>],
        validity_check: ValidityCheck,
        now_ms: u64,
    ) -> Result<(), Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = PinnedCaVerifier { site, ca_fingerprint, validity_check, provider };
        let dialled = ServerName::try_from("192.0.2.9").unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(now_ms));
        verifier.verify_server_cert(&chain[0], &chain[1..], &dialled, &[], now).map(|_| ())
    }

    #[test]
    fn a_token_is_sent_only_to_a_currently_valid_certificate() {
        const YEAR_MS: u64 = consensus::pki::HOST_LIFETIME_MS;
        let (site, ca, chain) = site(1);
        let pinned = (site, ca.fingerprint());
        for (now_ms, is_good) in [
            (NOW_MS - 2 * YEAR_MS, false),
            (NOW_MS - YEAR_MS / 2, true),
            (NOW_MS + YEAR_MS / 2, true),
            (NOW_MS + 2 * YEAR_MS, false),
        ] {
            assert_eq!(verify_at(pinned, &chain, ValidityCheck::Enforced, now_ms).is_ok(), is_good, "{now_ms}");
            verify_at(pinned, &chain, ValidityCheck::Ignored, now_ms).unwrap();
        }
    }

    #[test]
    fn a_host_of_the_pinned_authority_is_trusted_and_no_other() {
        let (ours, ca, chain) = site(1);
        let (theirs, other_ca, other_chain) = site(2);
        verify((ours, ca.fingerprint()), &chain).unwrap();
        verify((ours, ca.fingerprint()), &other_chain).unwrap_err();
        verify((ours, other_ca.fingerprint()), &chain).unwrap_err();
        verify((theirs, ca.fingerprint()), &chain).unwrap_err();
        // The right CA, presented with a certificate that it never signed.
        verify((ours, ca.fingerprint()), &[other_chain[0].clone(), chain[1].clone()]).unwrap_err();
        // Without the CA in the chain, nothing can be verified.
        verify((ours, ca.fingerprint()), &chain[..1]).unwrap_err();
    }
}
