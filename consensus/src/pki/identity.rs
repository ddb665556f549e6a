//! A host's identity: its certificate, its key and the CA certificate, as files and as TLS configurations.
//!
//! Existing TLS configurations present a renewed certificate ([`Identity::renewed`], [`Identity::activate`]) from their
//! next handshake. No connection is closed for it.

use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use statemachine::{HostId, SiteId};

use super::validity::Validity;
use super::verify::IgnoreValidity;
use super::{HostKey, PeerName, PkiError};

/// File names inside the identity directory.
pub const CA_FILE: &str = "ca.pem";
pub const CERTIFICATE_FILE: &str = "host.pem";
/// The CA's key, only on voters.
pub const CA_KEY_FILE: &str = "ca.key";
/// The keys that decrypt the site's secrets, on hosts that are not voters. Never on a witness.
pub const SEALING_KEYS_FILE: &str = "sealing.keys";
pub const KEY_FILE: &str = "host.key";

/// Whether a server requires a client certificate of this site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// For peers, which must present one.
    Required,
    /// For the API: hosts present a certificate, users a token, and joining hosts have neither yet.
    Optional,
}

/// The credentials of this host. Cloning is cheap.
#[derive(Clone)]
pub struct Identity {
    name: PeerName,
    ca_pem: Arc<str>,
    certificate_pem: Arc<str>,
    key_pem: Arc<str>,
    chains: Chains,
    /// Shared with all clones and renewals.
    active: Arc<ActiveChains>,
}

/// The certificate chains and key that this host presents as a server and as a client.
#[derive(Debug, Clone)]
struct Chains {
    /// Includes the CA certificate, because a joining host has only the fingerprint of the CA's key.
    as_server: Arc<CertifiedKey>,
    as_client: Arc<CertifiedKey>,
}

/// The chains that handshakes currently present.
#[derive(Debug)]
struct ActiveChains(RwLock<Chains>);

impl ActiveChains {
    fn current_chains(&self) -> Chains {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ResolvesServerCert for ActiveChains {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current_chains().as_server)
    }
}

impl ResolvesClientCert for ActiveChains {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current_chains().as_client)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({})", super::server_name(self.name.site, self.name.host))
    }
}

impl Identity {
    pub fn new(ca_pem: &str, certificate_pem: &str, key_pem: &str) -> Result<Identity, PkiError> {
        let certificate = parse_certificate(certificate_pem)?;
        let chain = |certificates| {
            let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
                .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
            CertifiedKey::from_der(certificates, key, &provider()).map(Arc::new).map_err(PkiError::Tls)
        };
        let chains = Chains {
            as_server: chain(vec![certificate.clone(), parse_certificate(ca_pem)?])?,
            as_client: chain(vec![certificate.clone()])?,
        };
        Ok(Identity {
            name: PeerName::from_certificate(&certificate)?,
            ca_pem: ca_pem.into(),
            certificate_pem: certificate_pem.into(),
            key_pem: key_pem.into(),
            active: Arc::new(ActiveChains(RwLock::new(chains.clone()))),
            chains,
        })
    }

    /// The same host and key with newer certificates. They are not presented until [`Identity::activate`].
    pub fn renewed(&self, ca_pem: &str, certificate_pem: &str) -> Result<Identity, PkiError> {
        let renewed = Identity::new(ca_pem, certificate_pem, &self.key_pem)?;
        match renewed.name == self.name {
            true => Ok(Identity { active: self.active.clone(), ..renewed }),
            false => Err(PkiError::OtherHost { expected: self.name, found: renewed.name }),
        }
    }

    /// Makes all TLS configurations of this identity, and of those that it was renewed from, present it from the next
    /// handshake.
    pub fn activate(&self) {
        *self.active.0.write().unwrap_or_else(PoisonError::into_inner) = self.chains.clone();
    }

    pub fn host(&self) -> HostId {
        self.name.host
    }

    pub fn site(&self) -> SiteId {
        self.name.site
    }

    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The certificate's expiry in Unix milliseconds. Renewal is due at two thirds of its lifetime.
    pub fn not_after_ms(&self) -> Result<u64, PkiError> {
        Ok(self.validity()?.not_after_ms)
    }

    /// The certificate's validity period.
    pub fn validity(&self) -> Result<Validity, PkiError> {
        Validity::from_pem(&self.certificate_pem)
    }

    /// A signing request for this host's existing key.
    pub fn signing_request(&self) -> Result<String, PkiError> {
        HostKey::from_pem(&self.key_pem)?.signing_request()
    }

    /// Reads the three files of `directory`.
    pub fn load(directory: &Path) -> Result<Identity, PkiError> {
        let read = |name: &str| {
            let path = directory.join(name);
            std::fs::read_to_string(&path).map_err(|source| PkiError::File { operation: "read", path, source })
        };
        Identity::new(&read(CA_FILE)?, &read(CERTIFICATE_FILE)?, &read(KEY_FILE)?)
    }

    /// Writes the three files atomically, readable only by this user. The certificate is last, so its presence means
    /// that the identity is complete.
    pub fn save(&self, directory: &Path) -> Result<(), PkiError> {
        write_private(&directory.join(KEY_FILE), self.key_pem.as_bytes())?;
        write_private(&directory.join(CA_FILE), self.ca_pem.as_bytes())?;
        write_private(&directory.join(CERTIFICATE_FILE), self.certificate_pem.as_bytes())
    }

    /// TLS 1.3 for servers, without early data.
    pub fn server_config(&self, clients: ClientAuth, alpn: &[&[u8]]) -> Result<ServerConfig, PkiError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), provider());
        let verifier = match clients {
            ClientAuth::Required => verifier,
            ClientAuth::Optional => verifier.allow_unauthenticated(),
        };
        let verifier = verifier.build().map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(PkiError::Tls)?
            .with_client_cert_verifier(Arc::new(IgnoreValidity(verifier)))
            .with_cert_resolver(self.active.clone());
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        config.max_early_data_size = 0;
        Ok(config)
    }

    /// TLS 1.3 for clients that present this host's certificate.
    pub fn client_config(&self, alpn: &[&[u8]]) -> Result<ClientConfig, PkiError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots()?), provider())
            .build()
            .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(PkiError::Tls)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(IgnoreValidity(verifier)))
            .with_client_cert_resolver(self.active.clone());
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        config.enable_early_data = false;
        Ok(config)
    }

    fn roots(&self) -> Result<RootCertStore, PkiError> {
        let mut roots = RootCertStore::empty();
        roots.add(parse_certificate(&self.ca_pem)?).map_err(PkiError::Tls)?;
        Ok(roots)
    }
}

fn parse_certificate(pem: &str) -> Result<CertificateDer<'static>, PkiError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| PkiError::BadCertificate { why: error.to_string() })
}

/// Writes a file that only this user may read: temporary file, fsync, rename, fsync of the directory.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), PkiError> {
    AtomicFile::new(path, Fsync::FileAndDirectory)
        .temporary(TemporaryName::Reused(&path.with_extension("new")))
        .write(bytes)
        .map_err(|source| PkiError::File { operation: "write", path: path.to_owned(), source })
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::pki::SiteCa;

    #[test]
    fn an_identity_survives_its_files_and_its_key_is_private() {
        let site = SiteId(uuid::Uuid::from_u128(3));
        let ca = SiteCa::create(site, 1_763_000_000_000).unwrap();
        let key = HostKey::generate().unwrap();
        let issued = ca.sign_request(&key.signing_request().unwrap(), HostId(5), &[], 1_763_000_000_000).unwrap();
        let identity = Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        identity.save(directory.path()).unwrap();

        let loaded = Identity::load(directory.path()).unwrap();
        assert_eq!((loaded.host(), loaded.site()), (HostId(5), site));
        assert_eq!(loaded.not_after_ms().unwrap() / 1000, issued.not_after_ms / 1000);
        loaded.server_config(ClientAuth::Required, &[b"quorate-raft/1"]).unwrap();
        loaded.client_config(&[b"quorate-raft/1"]).unwrap();
        let mode = std::fs::metadata(directory.path().join(KEY_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
