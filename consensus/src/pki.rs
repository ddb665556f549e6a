//! The site's CA, and the host identity in certificates.
//!
//! A host authenticates with a certificate from this site's CA for the name `host-<id>.<site>.quorate`
//! ([`server_name`]). The client verifies that name and the server reads it ([`PeerName::from_certificate`]), so a
//! connection cannot reach the wrong host or site by accident. The CA key is a file on voters only; the log has only
//! fingerprints and serial numbers, never this key. Files and TLS settings are in [`identity`].
//!
//! The log decides which hosts belong to the site, so hosts accept each other's certificates regardless of their
//! validity period ([`verify`]). [`validity`] is for all other clients, and for renewal.
//!
//! Users may add the CA to their browsers, so a name constraint limits it to the site's hosts ([`host_name_constraints`], ADR
//! 27).
//!
//! Start at [`SiteCa::create`], then [`SiteCa::sign_request`].

pub mod encryption;
pub mod identity;
pub mod validity;
mod verify;

use std::net::IpAddr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PublicKeyData,
    SanType, SerialNumber,
};
use statemachine::state::Fingerprint;
use statemachine::{HostId, SiteId};
use thiserror::Error;
use x509_parser::extensions::GeneralName;

pub use identity::{ClientAuth, Identity};
pub use validity::{Validity, ValidityError};

const SERIAL_HASH_BITS: u8 = 0x3f;
const SERIAL_POSITIVE_PREFIX: u8 = 0x40;

/// Twenty years. Renewed at two thirds with the same key, by which hosts and tokens identify the CA.
pub const CA_LIFETIME_MS: u64 = 20 * 365 * DAY_MS;
/// One year, renewed at two thirds.
pub const HOST_LIFETIME_MS: u64 = 365 * DAY_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The CA is valid from the year 2000, because the clock of the first host may be years ahead.
const CA_NOT_BEFORE_MS: u64 = 946_684_800_000;
/// A host certificate is backdated by a year, in case the issuer's clock is ahead. The total validity stays below 825
/// days, above which some clients reject a server.
const HOST_BACKDATE_MS: u64 = 365 * DAY_MS;
/// The latest time that a certificate can express: the last second of the year 9999.
const MAX_X509_TIME_MS: u64 = 253_402_300_799_000;

#[derive(Debug, Error)]
pub enum PkiError {
    #[error("cannot create a certificate or key")]
    Generate(#[source] rcgen::Error),
    #[error("the signing request is invalid: it does not parse, or it is not signed by its own key")]
    BadRequest(#[source] rcgen::Error),
    #[error("the signing request has the invalid name {name}")]
    BadName { name: String },
    #[error("the certificate does not parse: {why}")]
    BadCertificate { why: String },
    #[error("the certificate is not for a host of a Quorate site; expected `host-<id>.<site>.quorate`")]
    NotAHost,
    #[error("the certificate is for site {found}, but this host belongs to site {expected}")]
    OtherSite { expected: SiteId, found: SiteId },
    #[error("the certificate is for host {found}, but this is host {expected}", found = found.host, expected = expected.host)]
    OtherHost { expected: PeerName, found: PeerName },
    #[error("{operation} {path}")]
    File { operation: &'static str, path: std::path::PathBuf, source: std::io::Error },
    #[error(
        "{path} holds no {what} in PEM form; restore it from a backup, or delete only `identity`, `raft` and \
         `marks` in the data directory and join again"
    )]
    BadPem { path: std::path::PathBuf, what: &'static str },
    #[error("cannot build a TLS configuration from the certificate and key")]
    Tls(#[source] rustls::Error),
}

/// The DNS name in a host's certificate, which its peers verify.
pub fn server_name(site: SiteId, host: HostId) -> String {
    format!("host-{host}.{}", site_dns_domain(site))
}

/// The DNS domain that contains exactly the site's hosts.
fn site_dns_domain(site: SiteId) -> String {
    format!("{site}.quorate")
}

/// The identity in a certificate whose chain TLS has verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerName {
    pub site: SiteId,
    pub host: HostId,
}

impl PeerName {
    /// Reads the host's name from a certificate. Does not verify the chain, which TLS must have done.
    pub fn from_certificate(der: &[u8]) -> Result<PeerName, PkiError> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
        let names = certificate
            .subject_alternative_name()
            .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?
            .ok_or(PkiError::NotAHost)?;
        names
            .value
            .general_names
            .iter()
            .find_map(|name| match name {
                GeneralName::DNSName(name) => PeerName::parse(name),
                _ => None,
            })
            .ok_or(PkiError::NotAHost)
    }

    fn parse(name: &str) -> Option<PeerName> {
        let (host, rest) = name.strip_prefix("host-")?.split_once('.')?;
        let site = rest.strip_suffix(".quorate")?;
        Some(PeerName { site: site.parse().ok()?, host: host.parse().ok()? })
    }
}

/// Fingerprint of a certificate: blake3 over its DER.
pub fn certificate_fingerprint(der: &[u8]) -> Fingerprint {
    Fingerprint::compute(der)
}

/// A host's key pair, before and after it has a certificate.
pub struct HostKey {
    pair: KeyPair,
}

impl HostKey {
    /// A new P-384 key from the system's randomness.
    pub fn generate() -> Result<HostKey, PkiError> {
        Ok(HostKey { pair: KeyPair::generate().map_err(PkiError::Generate)? })
    }

    pub fn from_pem(pem: &str) -> Result<HostKey, PkiError> {
        Ok(HostKey { pair: KeyPair::from_pem(pem).map_err(PkiError::Generate)? })
    }

    pub fn to_pem(&self) -> String {
        self.pair.serialize_pem()
    }

    /// blake3 of the DER SubjectPublicKeyInfo: what `HostCandidate.public_key` holds.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::compute(&self.pair.subject_public_key_info())
    }

    /// A certificate signing request in PEM. It requests no names, because the signer chooses them.
    pub fn signing_request(&self) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name("quorate host".to_owned());
        let request = params.serialize_request(&self.pair).map_err(PkiError::Generate)?;
        request.pem().map_err(PkiError::Generate)
    }
}

/// blake3 of the public key that a signing request proves possession of.
pub fn request_fingerprint(request_pem: &str) -> Result<Fingerprint, PkiError> {
    let request = CertificateSigningRequestParams::from_pem(request_pem).map_err(PkiError::BadRequest)?;
    Ok(Fingerprint::compute(&request.public_key.subject_public_key_info()))
}

/// An issued certificate, with the attributes that are recorded in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub certificate_pem: String,
    /// Hexadecimal.
    pub serial: String,
    pub fingerprint: Fingerprint,
    pub not_after_ms: u64,
}

/// The CA of one site, with its key.
pub struct SiteCa {
    site: SiteId,
    certificate_pem: String,
    key_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl SiteCa {
    /// Creates the CA of a new site.
    pub fn create(site: SiteId, now_ms: u64) -> Result<SiteCa, PkiError> {
        SiteCa::self_signed(
            site,
            KeyPair::generate().map_err(PkiError::Generate)?,
            Some(host_name_constraints(site)),
            now_ms,
        )
    }

    /// Returns the same CA with a certificate that expires later. The key and the name are unchanged, so the old and
    /// the new certificate each validate what the other signed.
    pub fn renewed(&self, now_ms: u64) -> Result<SiteCa, PkiError> {
        let key = KeyPair::from_pem(&self.key_pem).map_err(PkiError::Generate)?;
        // A CA from an earlier release has no name constraints, and may have signed other names.
        let name_constraints = has_name_constraints(&self.certificate_pem)?.then(|| host_name_constraints(self.site));
        SiteCa::self_signed(self.site, key, name_constraints, now_ms)
    }

    fn self_signed(
        site: SiteId,
        key: KeyPair,
        name_constraints: Option<NameConstraints>,
        now_ms: u64,
    ) -> Result<SiteCa, PkiError> {
        let mut params = CertificateParams::default();
        params.name_constraints = name_constraints;
        params.distinguished_name = common_name(format!("Quorate site {site}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // Some clients reject two certificates with the same issuer and serial number. No host has the ID 0.
        let serial = serial_of(&key.subject_public_key_info(), HostId(0), now_ms);
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        set_validity(&mut params, CA_NOT_BEFORE_MS.min(now_ms), now_ms.saturating_add(CA_LIFETIME_MS));
        let certificate = params.self_signed(&key).map_err(PkiError::Generate)?;
        SiteCa::from_pem(site, certificate.pem(), key.serialize_pem())
    }

    /// Loads the CA from its certificate and key.
    pub fn from_pem(site: SiteId, certificate_pem: String, key_pem: String) -> Result<SiteCa, PkiError> {
        let key = KeyPair::from_pem(&key_pem).map_err(PkiError::Generate)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate_pem, key).map_err(PkiError::Generate)?;
        Ok(SiteCa { site, certificate_pem, key_pem, issuer })
    }

    pub fn site(&self) -> SiteId {
        self.site
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The private key. It is sent only to voters, over mutual TLS.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// blake3 of the CA's public key, as in `SiteInit.ca` and join tokens.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::compute(&self.issuer.key().subject_public_key_info())
    }

    /// Issues a certificate for `host` at `addresses` to the key of this request.
    pub fn sign_request(
        &self,
        request_pem: &str,
        host: HostId,
        addresses: &[IpAddr],
        now_ms: u64,
    ) -> Result<IssuedCertificate, PkiError> {
        let mut request = CertificateSigningRequestParams::from_pem(request_pem).map_err(PkiError::BadRequest)?;
        let public_key = request.public_key.subject_public_key_info();
        // Ignore the requested parameters. Only the key and its proof of possession are used.
        request.params = self.host_params(host, addresses, now_ms)?;
        let serial = serial_of(&public_key, host, now_ms);
        request.params.serial_number = Some(SerialNumber::from_slice(&serial));
        let certificate = request.signed_by(&self.issuer).map_err(PkiError::Generate)?;
        Ok(IssuedCertificate {
            certificate_pem: certificate.pem(),
            serial: HEXLOWER.encode(&serial),
            fingerprint: certificate_fingerprint(certificate.der()),
            not_after_ms: now_ms.saturating_add(HOST_LIFETIME_MS),
        })
    }

    fn host_params(&self, host: HostId, addresses: &[IpAddr], now_ms: u64) -> Result<CertificateParams, PkiError> {
        let name = server_name(self.site, host);
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(name.clone());
        params.subject_alt_names = vec![dns_name(&name)?];
        params.subject_alt_names.extend(addresses.iter().copied().map(SanType::IpAddress));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now_ms.saturating_sub(HOST_BACKDATE_MS), now_ms.saturating_add(HOST_LIFETIME_MS));
        Ok(params)
    }
}

/// The fingerprint of the public key in a PEM certificate. A joining host compares it with the CA fingerprint in its
/// token.
pub fn certificate_key_fingerprint(certificate_pem: &str) -> Result<Fingerprint, PkiError> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate_pem.as_bytes())
        .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
    let certificate = pem.parse_x509().map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
    Ok(Fingerprint::compute(certificate.public_key().raw))
}

/// Limits the CA to the DNS names of its hosts. IP addresses are unconstrained, because a host may have any.
fn host_name_constraints(site: SiteId) -> NameConstraints {
    NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(site_dns_domain(site))],
        excluded_subtrees: Vec::new(),
    }
}

fn has_name_constraints(certificate_pem: &str) -> Result<bool, PkiError> {
    let bad_certificate = |why: String| PkiError::BadCertificate { why };
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate_pem.as_bytes())
        .map_err(|error| bad_certificate(error.to_string()))?;
    let certificate = pem.parse_x509().map_err(|error| bad_certificate(error.to_string()))?;
    Ok(certificate.name_constraints().map_err(|error| bad_certificate(error.to_string()))?.is_some())
}

fn common_name(name: String) -> DistinguishedName {
    let mut distinguished_name = DistinguishedName::new();
    distinguished_name.push(DnType::CommonName, name);
    distinguished_name
}

fn dns_name(name: &str) -> Result<SanType, PkiError> {
    let text = name.try_into().map_err(|_| PkiError::BadName { name: name.to_owned() })?;
    Ok(SanType::DnsName(text))
}

fn set_validity(params: &mut CertificateParams, not_before_ms: u64, not_after_ms: u64) {
    let to_date_time = |ms: u64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(ms.min(MAX_X509_TIME_MS));
    params.not_before = to_date_time(not_before_ms);
    params.not_after = to_date_time(not_after_ms);
}

/// A positive 16-byte serial number, unique per key, host and millisecond. Needs no state or randomness.
fn serial_of(public_key: &[u8], host: HostId, now_ms: u64) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"quorate serial\0").update(public_key);
    hasher.update(&host.0.to_be_bytes()).update(&now_ms.to_be_bytes());
    let mut serial = [0; 16];
    serial.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    // RFC 5280: positive, at most 20 octets. The first byte is 0x40..0x7f, so it is never zero either.
    serial[0] = serial[0] & SERIAL_HASH_BITS | SERIAL_POSITIVE_PREFIX;
    serial
}

#[cfg(test)]
mod tests {
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls_pki_types::pem::PemObject;
    use rustls_pki_types::{CertificateDer, UnixTime};

    use super::*;

    const NOW_MS: u64 = 1_763_000_000_000;

    fn site() -> SiteId {
        SiteId(uuid::Uuid::from_u128(7))
    }

    #[test]
    fn an_issued_certificate_names_its_host_and_the_joiner_can_check_the_ca() {
        let ca = SiteCa::create(site(), NOW_MS).unwrap();
        let key = HostKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let addresses = ["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()];
        let issued = ca.sign_request(&request, HostId(12), &addresses, NOW_MS).unwrap();

        let (_, pem) = x509_parser::pem::parse_x509_pem(issued.certificate_pem.as_bytes()).unwrap();
        assert_eq!(PeerName::from_certificate(&pem.contents).unwrap(), PeerName { site: site(), host: HostId(12) });
        assert_eq!(issued.fingerprint, certificate_fingerprint(&pem.contents));
        assert_eq!(certificate_key_fingerprint(&issued.certificate_pem).unwrap(), key.fingerprint());
        assert_eq!(request_fingerprint(&request).unwrap(), key.fingerprint());
        assert_eq!(certificate_key_fingerprint(ca.certificate_pem()).unwrap(), ca.fingerprint());
        assert_eq!(issued.serial.len(), 32);
    }

    /// Whether a browser that trusts `ca` accepts a certificate for `made_for` at the name `requested`.
    fn is_trusted(ca: &SiteCa, made_for: &str, requested: &str) -> bool {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([made_for.to_owned()]).unwrap();
        set_validity(&mut params, NOW_MS, NOW_MS + DAY_MS);
        let certificate = params.signed_by(&key, &ca.issuer).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.certificate_pem().as_bytes()).unwrap()).unwrap();
        let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
        let (name, now) =
            (requested.to_owned().try_into().unwrap(), UnixTime::since_unix_epoch(Duration::from_millis(NOW_MS)));
        verifier.verify_server_cert(certificate.der(), &[], &name, &[], now).is_ok()
    }

    #[test]
    fn the_ca_is_trusted_only_for_host_names() {
        let bound = SiteCa::create(site(), NOW_MS).unwrap();
        let former = SiteCa::self_signed(site(), KeyPair::generate().unwrap(), None, NOW_MS).unwrap();
        let host = server_name(site(), HostId(3));
        for (ca, is_bound) in [(&bound, true), (&former, false)] {
            // Renewal keeps the constraints, because hosts trust what either certificate has signed.
            for ca in [ca, &ca.renewed(NOW_MS + 1).unwrap()] {
                assert!(is_trusted(ca, &host, &host) && is_trusted(ca, "192.0.2.7", "192.0.2.7"));
                assert_eq!(is_trusted(ca, "bank.example", "bank.example"), !is_bound);
            }
        }
    }

    #[test]
    fn a_browser_finds_a_host_by_its_address() {
        let ca = SiteCa::create(site(), NOW_MS).unwrap();
        let request = HostKey::generate().unwrap().signing_request().unwrap();
        let issued = ca.sign_request(&request, HostId(12), &["192.0.2.7".parse().unwrap()], NOW_MS).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(issued.certificate_pem.as_bytes()).unwrap();
        let certificate = pem.parse_x509().unwrap();
        let names = certificate.subject_alternative_name().unwrap().unwrap().value;
        let name = server_name(site(), HostId(12));
        assert_eq!(names.general_names, [GeneralName::DNSName(&name), GeneralName::IPAddress(&[192, 0, 2, 7])]);
        assert!(certificate.extended_key_usage().unwrap().unwrap().value.server_auth);
    }

    #[test]
    fn the_ca_round_trips_through_pem() {
        let ca = SiteCa::create(site(), NOW_MS).unwrap();
        let again = SiteCa::from_pem(site(), ca.certificate_pem().to_owned(), ca.key_pem().to_owned()).unwrap();
        assert_eq!(again.fingerprint(), ca.fingerprint());
    }

    #[test]
    fn the_old_and_the_renewed_ca_validate_each_others_certificates() {
        const LATER_MS: u64 = NOW_MS + CA_LIFETIME_MS;
        let old = SiteCa::create(site(), NOW_MS).unwrap();
        let new = old.renewed(LATER_MS).unwrap();
        let ends = |ca: &SiteCa| Validity::from_pem(ca.certificate_pem()).unwrap().not_after_ms;
        assert_eq!(new.fingerprint(), old.fingerprint());
        assert_eq!((ends(&old), ends(&new)), (LATER_MS, LATER_MS + CA_LIFETIME_MS));
        let key = HostKey::generate().unwrap();
        let certified = |ca: &SiteCa, by: &SiteCa| {
            let issued = by.sign_request(&key.signing_request().unwrap(), HostId(3), &[], LATER_MS).unwrap();
            Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem()).unwrap()
        };
        let [trusts_old, trusts_new] = [certified(&old, &new), certified(&new, &old)];
        verify::tests::trusts(&trusts_old, &trusts_new, LATER_MS).unwrap();
        verify::tests::trusts(&trusts_new, &trusts_old, LATER_MS).unwrap();
    }

    #[test]
    fn certificates_can_be_issued_at_any_clock_time() {
        for now_ms in [0, 1, NOW_MS, MAX_X509_TIME_MS, u64::MAX] {
            let ca = SiteCa::create(site(), now_ms).unwrap();
            let request = HostKey::generate().unwrap().signing_request().unwrap();
            let issued = ca.sign_request(&request, HostId(1), &[], now_ms).unwrap();
            Validity::from_pem(&issued.certificate_pem).unwrap();
        }
    }

    #[test]
    fn a_certificate_without_a_host_name_is_rejected() {
        let ca = SiteCa::create(site(), NOW_MS).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(ca.certificate_pem().as_bytes()).unwrap();
        assert!(matches!(PeerName::from_certificate(&pem.contents), Err(PkiError::NotAHost)));
        for name in ["host-x.00000000-0000-0000-0000-000000000007.quorate", "host-1.quorate", "web.example"] {
            assert_eq!(PeerName::parse(name), None, "{name}");
        }
    }
}
