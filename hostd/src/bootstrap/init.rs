//! `quorate init`: creates a new site.

use std::path::{Path, PathBuf};

use consensus::pki::identity::write_private;
use consensus::pki::{HostKey, Identity, PkiError, SiteCa, certificate_fingerprint};
use data_encoding::HEXLOWER;
use hostd_api::Problem;
use statemachine::command::{Actor, Command, HostCandidate, Request};
use statemachine::fold::Decision;
use statemachine::{Fold, HostId, SiteId, codec};

use super::{BootstrapError, ca};
use crate::config::Config;
use crate::facts;

/// The first batch of a log makes the first host.
pub const FIRST_HOST: HostId = HostId(1);
/// Present from the moment that the identity is decided until the site's first batch is committed.
const GENESIS_FILE: &str = "genesis";

/// A site that is prepared but not yet started.
pub struct NewSite {
    pub identity: Identity,
    pub genesis: Request,
}

/// Creates and stores the CA, the identity and the first command. A host that loses power after this creates the same
/// site at its next start.
pub fn prepare(config: &Config, name: &str, now_ms: u64) -> Result<NewSite, BootstrapError> {
    let site = SiteId(uuid::Uuid::new_v4());
    let ca = SiteCa::create(site, now_ms)?;
    let key = HostKey::generate()?;
    let issued = ca.sign_request(&key.signing_request()?, FIRST_HOST, &[config.address.ip()], now_ms)?;
    let identity = Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem())?;
    let first_host = HostCandidate {
        name: config.name.clone(),
        address: config.address.to_string(),
        public_key: key.fingerprint(),
        facts: facts::collect(config, None)?,
    };
    let command = Command::SiteInit { site, name: name.to_owned(), ca: ca.fingerprint(), first_host };
    let genesis = Request { actor: Actor::Root(FIRST_HOST), origin: FIRST_HOST, idempotency: None, command };
    // Validate first, so that a rejected name leaves no files behind.
    if let Decision::Rejected(rejection) = Fold::default().decide(&genesis, now_ms) {
        return Err(Problem::from(&rejection).into());
    }
    let directory = config.identity_dir();
    ca::save_key(&directory, ca.key_pem())?;
    write_private(&genesis_path(&directory), &codec::encode(&genesis))?;
    identity.save(&directory)?;
    Ok(NewSite { identity, genesis })
}

/// The first command of a site that was prepared here and is not known to be committed.
pub fn pending_genesis(config: &Config) -> Result<Option<Request>, BootstrapError> {
    let path = genesis_path(&config.identity_dir());
    match std::fs::read(&path) {
        Ok(bytes) => {
            let parse_error = |_| PkiError::BadPem { path: path.clone(), what: "first command" };
            Ok(Some(codec::decode(&bytes).map_err(parse_error)?))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::File { operation: "read", path, source }.into()),
    }
}

/// The command that records the first host's self-issued certificate in the log.
pub fn first_certificate_command(identity: &Identity) -> Result<Command, BootstrapError> {
    let parse_error = |why: String| PkiError::BadCertificate { why };
    let (_, pem) = x509_parser::pem::parse_x509_pem(identity.certificate_pem().as_bytes())
        .map_err(|error| parse_error(error.to_string()))?;
    let certificate = pem.parse_x509().map_err(|error| parse_error(error.to_string()))?;
    Ok(Command::CertificateIssue {
        host: identity.host(),
        serial: HEXLOWER.encode(certificate.raw_serial()),
        fingerprint: certificate_fingerprint(&pem.contents),
        not_after_ms: identity.not_after_ms()?,
    })
}

/// Records that the site's first batch is committed.
pub fn remove_genesis(config: &Config) -> Result<(), BootstrapError> {
    let path = genesis_path(&config.identity_dir());
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(PkiError::File { operation: "remove", path, source }.into())
        }
        _ => Ok(()),
    }
}

fn genesis_path(directory: &Path) -> PathBuf {
    directory.join(GENESIS_FILE)
}
