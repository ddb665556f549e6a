//! Certificate verification between the hosts of a site: by CA and name, ignoring the validity period.
//!
//! Expiry substitutes for a revocation that verifiers might miss. Hosts do not need it: the log lists the removed
//! hosts, and every endpoint rejects them by name. So a wrong clock, or two years powered off, must not cost a site its
//! quorum (ADR 18). A joining host has no log yet and checks the validity period, as do users' clients.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::validity::Validity;

/// Verifies a certificate at the time within its validity period that is nearest to now.
#[derive(Debug)]
pub(super) struct IgnoreValidity<V: ?Sized>(pub(super) Arc<V>);

fn verification_time(certificate: &CertificateDer<'_>, now: UnixTime) -> UnixTime {
    // A certificate that does not parse is rejected at any time.
    Validity::from_der(certificate).map_or(now, |validity| validity.clamp_time(now))
}

impl ServerCertVerifier for IgnoreValidity<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let now = verification_time(end_entity, now);
        self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

impl ClientCertVerifier for IgnoreValidity<dyn ClientCertVerifier> {
    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client_cert(end_entity, intermediates, verification_time(end_entity, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rustls::ClientConnection;
    use rustls::ServerConnection;
    use rustls::time_provider::TimeProvider;
    use statemachine::{HostId, SiteId};

    use super::*;
    use crate::pki::identity::{ClientAuth, Identity};
    use crate::pki::{HOST_LIFETIME_MS, HostKey, SiteCa, certificate_fingerprint, server_name};

    const NOW_MS: u64 = 1_763_000_000_000;
    const YEAR_MS: u64 = HOST_LIFETIME_MS;

    #[derive(Debug)]
    struct FixedTime(u64);

    impl TimeProvider for FixedTime {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(std::time::Duration::from_millis(self.0)))
        }
    }

    /// Performs a handshake in memory with both clocks at `now_ms`. Returns the certificates that the client and the
    /// server received.
    pub(in crate::pki) fn trusts(client: &Identity, server: &Identity, now_ms: u64) -> Result<[Vec<u8>; 2], Error> {
        let mut listening = server.server_config(ClientAuth::Required, &[b"test"]).unwrap();
        let mut dialling = client.client_config(&[b"test"]).unwrap();
        listening.time_provider = Arc::new(FixedTime(now_ms));
        dialling.time_provider = Arc::new(FixedTime(now_ms));
        handshake(&Arc::new(dialling), &Arc::new(listening), server)
    }

    fn handshake(
        dialling: &Arc<rustls::ClientConfig>,
        listening: &Arc<rustls::ServerConfig>,
        server: &Identity,
    ) -> Result<[Vec<u8>; 2], Error> {
        let name = ServerName::try_from(server_name(server.site(), server.host())).unwrap();
        let mut client = ClientConnection::new(dialling.clone(), name)?;
        let mut server = ServerConnection::new(listening.clone())?;
        while client.is_handshaking() || server.is_handshaking() {
            let mut flight = Vec::new();
            client.write_tls(&mut flight).unwrap();
            server.read_tls(&mut flight.as_slice()).unwrap();
            server.process_new_packets()?;
            let mut flight = Vec::new();
            server.write_tls(&mut flight).unwrap();
            client.read_tls(&mut flight.as_slice()).unwrap();
            client.process_new_packets()?;
        }
        let first = |chain: Option<&[CertificateDer<'static>]>| chain.unwrap()[0].to_vec();
        Ok([first(client.peer_certificates()), first(server.peer_certificates())])
    }

    fn host(ca: &SiteCa, host: u64, made_ms: u64) -> Identity {
        let key = HostKey::generate().unwrap();
        let issued = ca.sign_request(&key.signing_request().unwrap(), HostId(host), &[], made_ms).unwrap();
        Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem()).unwrap()
    }

    #[test]
    fn hosts_accept_only_their_own_site_at_any_clock_time() {
        let ca = SiteCa::create(SiteId(uuid::Uuid::from_u128(7)), NOW_MS).unwrap();
        let other = SiteCa::create(ca.site(), NOW_MS).unwrap();
        let (one, two, stranger) = (host(&ca, 1, NOW_MS), host(&ca, 2, NOW_MS), host(&other, 2, NOW_MS));
        for now_ms in [0, NOW_MS - 2 * YEAR_MS, NOW_MS, NOW_MS + 2 * YEAR_MS, NOW_MS + 40 * YEAR_MS] {
            trusts(&one, &two, now_ms).unwrap();
            let error = trusts(&stranger, &two, now_ms).unwrap_err();
            assert!(matches!(error, Error::InvalidCertificate(_)), "{error}");
            trusts(&one, &stranger, now_ms).unwrap_err();
        }
    }

    #[test]
    fn existing_tls_configs_present_a_renewed_certificate() {
        let ca = SiteCa::create(SiteId(uuid::Uuid::from_u128(7)), NOW_MS).unwrap();
        let (one, two) = (host(&ca, 1, NOW_MS), host(&ca, 2, NOW_MS));
        let listening = Arc::new(two.server_config(ClientAuth::Required, &[b"test"]).unwrap());
        let dialling = Arc::new(one.client_config(&[b"test"]).unwrap());
        let before = handshake(&dialling, &listening, &two).unwrap();
        for identity in [&one, &two] {
            let request = identity.signing_request().unwrap();
            let issued = ca.sign_request(&request, identity.host(), &[], NOW_MS + YEAR_MS).unwrap();
            let renewed = identity.clone().renewed(ca.certificate_pem(), &issued.certificate_pem).unwrap();
            renewed.activate();
            // Use a new client, because the old one would resume its session without certificates.
            let dialling = Arc::new(one.client_config(&[b"test"]).unwrap());
            let [server, client] = handshake(&dialling, &listening, &two).unwrap();
            let seen = if identity.host() == two.host() { server } else { client };
            assert_eq!(certificate_fingerprint(&seen), issued.fingerprint);
            assert!(!before.contains(&seen));
        }
        let theirs = host(&ca, 3, NOW_MS);
        one.renewed(ca.certificate_pem(), theirs.certificate_pem()).unwrap_err();
    }
}
