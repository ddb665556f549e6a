//! The keys that unlock the encrypted volumes of storage domains (ADR 92).

use aws_lc_rs::digest;
use bytes::Bytes;
use common::causes::error_chain;
use data_encoding::HEXLOWER;
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::reasons;
use statemachine::storage::{DomainId, DomainKey, KEY_COPIES_LEVEL};

use super::secrets::{self, REQUEST_TIMEOUT, SecretsRequest};
use crate::cluster::Cluster;
use crate::lease;
use crate::member::Member;
use crate::peer::kind;

const SECRET_KIND: &str = "domain-key";
const KEY_BYTES: usize = 32;
const FINGERPRINT_BYTES: usize = 16;

fn fingerprint_of(passphrase: &str) -> String {
    HEXLOWER.encode(&digest::digest(&digest::SHA256, passphrase.as_bytes()).as_ref()[..FINGERPRINT_BYTES])
}

/// The key is derived from the sealing key, so that a host or a site backup whose log lags can still recover it.
pub async fn generate(member: &Member, domain: DomainId) -> Result<DomainKey, Problem> {
    let keys =
        member.ca_key_store().sealing_keys().map_err(|error| Problem::new(Code::Internal, error_chain(&error)))?;
    let key = match keys.and_then(|keys| keys.domain_keys(domain).next()) {
        Some(derived) => derived,
        // Voters of release 0.4 do not serve the sealing keys.
        None if member.current_fold().state.feature_level() < KEY_COPIES_LEVEL => rand::random::<[u8; KEY_BYTES]>(),
        None => {
            let why = "cannot generate the key of the storage domain: this host does not have the sealing keys yet";
            return Err(Problem::new(Code::Retry, why));
        }
    };
    encrypt_passphrase(member, domain, &HEXLOWER.encode(&key)).await
}

/// The key that this site has generated for the domain, if the log has only its fingerprint, from an import.
fn derive_passphrase(member: &Member, domain: DomainId) -> Option<String> {
    let (keys, fold) = (member.ca_key_store().sealing_keys().ok()??, member.current_fold());
    let fingerprint = &fold.state.domain_keys.get(&domain)?.fingerprint;
    keys.domain_keys(domain)
        .map(|key| HEXLOWER.encode(&key))
        .find(|passphrase| fingerprint_of(passphrase) == *fingerprint)
}

/// Accepts a key as people copy it: in either case, and with spaces.
pub async fn encrypt_passphrase(
    member: &Member,
    domain: DomainId,
    entered_passphrase: &str,
) -> Result<DomainKey, Problem> {
    let passphrase = entered_passphrase.split_whitespace().collect::<String>().to_ascii_lowercase();
    if passphrase.len() != 2 * KEY_BYTES || !passphrase.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(Problem::new(Code::BadRequest, reasons::DOMAIN_KEY_INVALID).with_reason_code());
    }
    let fingerprint = fingerprint_of(&passphrase);
    let secret = secrets::encrypt_named(member, SECRET_KIND, &domain.to_string(), passphrase).await?;
    Ok(DomainKey { fingerprint, secret: Some(secret) })
}

/// The passphrase of the domain's volumes, from the leader.
pub async fn fetch(cluster: &dyn Cluster, domain: DomainId) -> Result<String, String> {
    let leader = lease::leader(*cluster.leadership().borrow(), cluster.host())
        .ok_or("cannot fetch the key of the storage domain: no leader is known")?;
    let body = serde_json::to_vec(&SecretsRequest::DomainKey(domain)).map_err(|error| error.to_string())?;
    let response = cluster.peer_call(leader, kind::SECRETS, Bytes::from(body), REQUEST_TIMEOUT).await;
    let response = response.map_err(|error| format!("cannot fetch the key of the storage domain: {error}"))?;
    // The parser's message could quote the key.
    serde_json::from_slice::<Option<String>>(&response).map_err(|_| "malformed response".to_owned())?.ok_or_else(|| {
        let fold = cluster.fold();
        let name = fold.state.domains.get(&domain).map_or_else(|| domain.to_string(), |it| it.name.clone());
        reasons::domain_key_missing(&name)
    })
}

/// Whether the domain has a key that this site cannot use. Only a voter notices one that a recovery has lost.
pub fn is_missing(member: &Member, domain: DomainId) -> bool {
    let has_secret = member.current_fold().state.domain_keys.get(&domain).map(|key| key.secret.is_some());
    match has_secret {
        Some(true) => decrypt(member, domain) == Ok(None),
        Some(false) => derive_passphrase(member, domain).is_none(),
        None => false,
    }
}

/// `None` if the site never had the key, or a recovery has lost the means to decrypt it.
pub(super) fn decrypt(member: &Member, domain: DomainId) -> Result<Option<String>, String> {
    let (keys, fold) = (secrets::load_keys(member)?, member.current_fold());
    let sealed = fold.state.domain_keys.get(&domain).and_then(|key| key.secret.as_ref());
    Ok(sealed
        .and_then(|sealed| keys.decrypt_named(SECRET_KIND, &domain.to_string(), sealed))
        .or_else(|| derive_passphrase(member, domain)))
}
