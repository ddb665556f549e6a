//! `quorate join TOKEN`: the joining machine's side of a join.

use std::sync::Arc;
use std::time::Duration;

use consensus::pki::identity::{KEY_FILE, write_private};
use consensus::pki::{HostKey, Identity, PkiError, ValidityError, certificate_key_fingerprint};
use consensus::platform::Clock;
use hostd_api::site::{HostJoinRequest, HostJoinResponse};
use hostd_api::{JoinToken, Problem, SecretText};
use jiff::Timestamp;
use statemachine::command::HostCandidate;
use tokio::time::Instant;

use super::pin::{self, ValidityCheck};
use super::{BootstrapError, known_peers};
use crate::config::Config;
use crate::facts;
use common::causes::error_chain;

/// Total timeout for all addresses and retries.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// The result of contacting one address.
enum JoinAttempt {
    Accepted(HostJoinResponse),
    /// No response, or a transient error.
    Transient(String),
    Rejected(Problem),
    OtherSite,
    /// The server's certificate is not valid by this host's clock.
    WrongTime(ValidityError),
}

/// Sends the join request and stores the resulting identity. A retry with the same key pair gets the same response, so
/// a lost response or a power failure is harmless.
pub async fn request_join(
    config: &Config,
    clock: &Arc<dyn Clock>,
    text: &SecretText,
) -> Result<Identity, BootstrapError> {
    let token = JoinToken::from_text(text.expose())?;
    let key = load_or_create_key(config)?;
    let request = HostJoinRequest {
        token: text.clone(),
        csr: key.signing_request()?,
        candidate: HostCandidate {
            name: config.name.clone(),
            address: config.address.to_string(),
            public_key: key.fingerprint(),
            facts: facts::collect(config, None)?,
        },
    };
    let reply = try_all_addresses(&token, clock, &request).await?;
    let identity = verify_response(&token, &key, &reply)?;
    // Store the peers before the identity, whose presence marks the join as complete.
    known_peers::save_peers(&config.identity_dir(), &reply.peers)?;
    identity.save(&config.identity_dir())?;
    Ok(identity)
}

/// Records the role before the site is contacted. A failed join may have left the other one behind.
pub(crate) fn set_witness(config: &Config, is_witness: bool) -> Result<(), BootstrapError> {
    let (directory, path) = (config.identity_dir(), facts::witness_file(config));
    if is_witness {
        let created = std::fs::create_dir_all(&directory);
        created.map_err(|source| PkiError::File { operation: "create", path: directory, source })?;
        return Ok(write_private(&path, b"")?);
    }
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(PkiError::File { operation: "remove", path, source }.into())
        }
        _ => Ok(()),
    }
}

/// The key of an earlier attempt, or a new one that is stored before it is used.
fn load_or_create_key(config: &Config) -> Result<HostKey, BootstrapError> {
    let directory = config.identity_dir();
    let file_error = |operation, path: &std::path::Path| {
        let path = path.to_owned();
        move |source| PkiError::File { operation, path, source }
    };
    std::fs::create_dir_all(&directory).map_err(file_error("create", &directory))?;
    let path = directory.join(KEY_FILE);
    match std::fs::read_to_string(&path) {
        Ok(pem) => Ok(HostKey::from_pem(&pem)?),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = HostKey::generate()?;
            write_private(&path, key.to_pem().as_bytes())?;
            Ok(key)
        }
        Err(source) => Err(file_error("read", &path)(source).into()),
    }
}

async fn try_all_addresses(
    token: &JoinToken,
    clock: &Arc<dyn Clock>,
    request: &HostJoinRequest,
) -> Result<HostJoinResponse, BootstrapError> {
    let http = client(token, clock, ValidityCheck::Enforced)?;
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let mut failures = Vec::new();
        let (mut other_site_count, mut wrong_time) = (0, None);
        for address in &token.addresses {
            match try_address(&http, address, request).await {
                JoinAttempt::Accepted(reply) => return Ok(reply),
                JoinAttempt::Rejected(problem) => return Err(problem.into()),
                JoinAttempt::Transient(why) => failures.push(format!("{address}: {why}")),
                JoinAttempt::OtherSite => {
                    other_site_count += 1;
                    failures.push(format!("{address}: {}", pin::CA_MISMATCH_MESSAGE));
                }
                JoinAttempt::WrongTime(time_error) => {
                    failures.push(format!("{address}: {time_error}"));
                    wrong_time = Some((address.clone(), time_error));
                }
            }
        }
        // A retry cannot fix a wrong clock.
        if let Some((address, time_error)) = wrong_time {
            let remote_time = fetch_remote_time(&client(token, clock, ValidityCheck::Ignored)?, &address).await;
            return Err(BootstrapError::ClockSkew { address, time_error, remote_time });
        }
        if other_site_count == token.addresses.len() || Instant::now() >= deadline {
            return Err(BootstrapError::NoHostReachable { failures: failures.join("; ") });
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn client(
    token: &JoinToken,
    clock: &Arc<dyn Clock>,
    validity_check: ValidityCheck,
) -> Result<reqwest::Client, BootstrapError> {
    let tls = pin::client_config(token.site, token.ca, validity_check, clock.clone()).map_err(PkiError::Tls)?;
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .http1_only()
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .build()
        .map_err(|error| BootstrapError::NoHostReachable { failures: error_chain(&error) })
}

/// The server's time, from the `Date` header of its response.
async fn fetch_remote_time(client: &reqwest::Client, address: &str) -> Option<Timestamp> {
    let reply = client.get(format!("https://{address}/healthz")).send().await.ok()?;
    let date = reply.headers().get("date")?.to_str().ok()?;
    Some(jiff::fmt::rfc2822::parse(date).ok()?.timestamp())
}

async fn try_address(client: &reqwest::Client, address: &str, request: &HostJoinRequest) -> JoinAttempt {
    let response = match client.post(format!("https://{address}/v1/hosts/join")).json(request).send().await {
        Ok(response) => response,
        Err(error) => {
            if let Some(time_error) = ValidityError::find_in_chain(&error) {
                return JoinAttempt::WrongTime(time_error);
            }
            let why = error_chain(&error);
            return if why.contains(pin::CA_MISMATCH_MESSAGE) {
                JoinAttempt::OtherSite
            } else {
                JoinAttempt::Transient(why)
            };
        }
    };
    let status = response.status();
    if status.is_success() {
        return match response.json().await {
            Ok(reply) => JoinAttempt::Accepted(reply),
            Err(error) => JoinAttempt::Transient(error_chain(&error)),
        };
    }
    match response.json::<Problem>().await {
        Ok(problem) if problem.is_transient() => JoinAttempt::Transient(problem.detail_with_action()),
        Ok(problem) => JoinAttempt::Rejected(problem),
        Err(_) => JoinAttempt::Transient(format!("it returned {status} without an error description")),
    }
}

/// Verifies that the response is from the CA that the token pins, and for this host's key.
fn verify_response(token: &JoinToken, key: &HostKey, reply: &HostJoinResponse) -> Result<Identity, BootstrapError> {
    let invalid_response = |why| Err(BootstrapError::InvalidResponse { why });
    if certificate_key_fingerprint(&reply.ca_certificate)? != token.ca {
        return invalid_response("its CA is not the one that the token pins");
    }
    if certificate_key_fingerprint(&reply.certificate)? != key.fingerprint() {
        return invalid_response("its certificate is for another key");
    }
    let identity = Identity::new(&reply.ca_certificate, &reply.certificate, &key.to_pem())?;
    if identity.site() != token.site || identity.host() != reply.host {
        return invalid_response("its certificate names another host or site");
    }
    Ok(identity)
}
