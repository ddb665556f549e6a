//! `quorate join TOKEN`: this machine asks to belong.

use std::sync::Arc;
use std::time::Duration;

use consensus::pki::identity::{KEY_FILE, write_private};
use consensus::pki::{HostKey, Identity, PkiError, WrongTime, certificate_key_fingerprint};
use consensus::platform::Clock;
use hostd_api::site::{HostJoinAnswer, HostJoinRequest};
use hostd_api::{JoinToken, Problem, SecretText};
use jiff::Timestamp;
use statemachine::command::HostCandidate;
use tokio::time::Instant;

use super::pin::{self, Calendar};
use super::{BootstrapError, known_peers};
use crate::config::Config;
use crate::facts;
use consensus::causes::in_full;

/// For all addresses and repetitions together.
const PATIENCE: Duration = Duration::from_secs(20);
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(300);

/// What came of one address.
enum Attempt {
    Answered(HostJoinAnswer),
    /// No answer, or one that says "ask again".
    Later(String),
    Refused(Problem),
    OtherSite,
    /// The certificate that it showed is not good by the clock of this host.
    WrongTime(WrongTime),
}

/// Asks the site, and writes the identity that it gives. Repeats with the same key pair are answered again, so a lost
/// answer or power cut costs nothing.
pub async fn ask_site(config: &Config, clock: &Arc<dyn Clock>, text: &SecretText) -> Result<Identity, BootstrapError> {
    let token = JoinToken::from_text(text.expose())?;
    let key = key_pair(config)?;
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
    let answer = ask_all(&token, clock, &request).await?;
    let identity = accept(&token, &key, &answer)?;
    // Before the identity, which says that the join is done.
    known_peers::keep(&config.identity_dir(), &answer.peers)?;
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

/// The key of an earlier try, or a new one that is kept before it is shown to anybody.
fn key_pair(config: &Config) -> Result<HostKey, BootstrapError> {
    let directory = config.identity_dir();
    let failed = |operation, path: &std::path::Path| {
        let path = path.to_owned();
        move |source| PkiError::File { operation, path, source }
    };
    std::fs::create_dir_all(&directory).map_err(failed("create", &directory))?;
    let path = directory.join(KEY_FILE);
    match std::fs::read_to_string(&path) {
        Ok(pem) => Ok(HostKey::from_pem(&pem)?),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = HostKey::generate()?;
            write_private(&path, key.to_pem().as_bytes())?;
            Ok(key)
        }
        Err(source) => Err(failed("read", &path)(source).into()),
    }
}

async fn ask_all(
    token: &JoinToken,
    clock: &Arc<dyn Clock>,
    request: &HostJoinRequest,
) -> Result<HostJoinAnswer, BootstrapError> {
    let asking = client(token, clock, Calendar::Kept)?;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut tried = Vec::new();
        let (mut others, mut wrong_time) = (0, None);
        for address in &token.addresses {
            match ask(&asking, address, request).await {
                Attempt::Answered(answer) => return Ok(answer),
                Attempt::Refused(problem) => return Err(problem.into()),
                Attempt::Later(why) => tried.push(format!("{address}: {why}")),
                Attempt::OtherSite => {
                    others += 1;
                    tried.push(format!("{address}: {}", pin::OTHER_AUTHORITY));
                }
                Attempt::WrongTime(wrong) => {
                    tried.push(format!("{address}: {wrong}"));
                    wrong_time = Some((address.clone(), wrong));
                }
            }
        }
        // Asking again moves no clock.
        if let Some((address, wrong)) = wrong_time {
            let there = time_at(&client(token, clock, Calendar::Ignored)?, &address).await;
            return Err(BootstrapError::Clock { address, wrong, there });
        }
        if others == token.addresses.len() || Instant::now() >= deadline {
            return Err(BootstrapError::NobodyAnswers { tried: tried.join("; ") });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn client(token: &JoinToken, clock: &Arc<dyn Clock>, calendar: Calendar) -> Result<reqwest::Client, BootstrapError> {
    let tls = pin::client_config(token.site, token.ca, calendar, clock.clone()).map_err(PkiError::Tls)?;
    reqwest::Client::builder()
        .use_preconfigured_tls(tls)
        .http1_only()
        .no_proxy()
        .connect_timeout(CONNECT_WITHIN)
        .timeout(Duration::from_secs(12))
        .build()
        .map_err(|error| BootstrapError::NobodyAnswers { tried: in_full(&error) })
}

/// What the clock there says, as every HTTP answer tells it.
async fn time_at(client: &reqwest::Client, address: &str) -> Option<Timestamp> {
    let answer = client.get(format!("https://{address}/healthz")).send().await.ok()?;
    let date = answer.headers().get("date")?.to_str().ok()?;
    Some(jiff::fmt::rfc2822::parse(date).ok()?.timestamp())
}

async fn ask(client: &reqwest::Client, address: &str, request: &HostJoinRequest) -> Attempt {
    let response = match client.post(format!("https://{address}/v1/hosts/join")).json(request).send().await {
        Ok(response) => response,
        Err(error) => {
            if let Some(wrong) = WrongTime::among(&error) {
                return Attempt::WrongTime(wrong);
            }
            let why = in_full(&error);
            return if why.contains(pin::OTHER_AUTHORITY) { Attempt::OtherSite } else { Attempt::Later(why) };
        }
    };
    let status = response.status();
    if status.is_success() {
        return match response.json().await {
            Ok(answer) => Attempt::Answered(answer),
            Err(error) => Attempt::Later(in_full(&error)),
        };
    }
    match response.json::<Problem>().await {
        Ok(problem) if problem.is_transient() => Attempt::Later(problem.sentence()),
        Ok(problem) => Attempt::Refused(problem),
        Err(_) => Attempt::Later(format!("it answered {status} without saying why")),
    }
}

/// The answer must be of the authority that the token pins, and for our key.
fn accept(token: &JoinToken, key: &HostKey, answer: &HostJoinAnswer) -> Result<Identity, BootstrapError> {
    let bad = |why| Err(BootstrapError::BadAnswer { why });
    if certificate_key_fingerprint(&answer.ca_certificate)? != token.ca {
        return bad("its authority is not the one that the token names");
    }
    if certificate_key_fingerprint(&answer.certificate)? != key.fingerprint() {
        return bad("its certificate is for another key");
    }
    let identity = Identity::new(&answer.ca_certificate, &answer.certificate, &key.to_pem())?;
    if identity.site() != token.site || identity.host() != answer.host {
        return bad("its certificate names another host or site");
    }
    Ok(identity)
}
