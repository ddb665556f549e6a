//! User authentication: by a [`password`] that the site stores, or through a directory with [`ldap`] or [`oidc`] (ADR
//! 0029).
//!
//! ```text
//! browser -> any host -> the leader, which can decrypt the directory's secret -> directory
//!               `-> Command::UserSignIn, with the directory's response
//! ```
//!
//! `statemachine::decide` determines whether the user may sign in, and with which permissions.

mod account;
mod ldap;
pub mod oidc;
pub mod password;
pub(crate) mod recheck;
mod report;
pub(crate) mod token_issuers;
pub(crate) mod totp;

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use hostd_api::credentials::SignInBody;
use hostd_api::problem::Code;
use hostd_api::session::OidcSignIn;
use hostd_api::users::{DirectoryBody, DirectoryUserReport};
use hostd_api::{Problem, SecretText, find};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statemachine::command::{AuthProof, DirectoryStatus};
use statemachine::state::{Account, DirectoryProtocol, LdapDirectory, LdapFilters};
use tokio_util::task::AbortOnDropHandle;

use self::account::{DirectoryUser, directory_entry, truncate_printable};
pub(crate) use self::ldap::{GroupLookup, compact_dn, is_same_dn};
use crate::member::Member;
use crate::peer::kind;
use crate::power::secrets;
use crate::trust;
use crate::work_limit::WorkLimit;

/// Timeout for all directory requests of one sign-in.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(20);
/// Additional time for the round trip to the leader.
const FORWARD_MARGIN: Duration = Duration::from_secs(2);
const MESSAGE_MAX_BYTES: usize = 1024;
/// Limits concurrent requests, because anonymous clients trigger them and heartbeats share their connection.
static REQUEST_SLOTS: WorkLimit = WorkLimit::new("sign-ins", 16, Duration::ZERO);

/// The credentials that a user presents to a directory.
#[derive(Serialize, Deserialize)]
pub enum Credentials {
    /// Without `code`, which the directory does not check and a leader of 0.4 rejects.
    Password(SignInBody),
    Code(OidcSignIn),
}

/// Why a directory did not authenticate a user.
#[derive(Debug, PartialEq, Eq)]
enum SignInError {
    WrongPassword,
    /// The password is right, but the account cannot sign in.
    AccountUnusable(&'static str),
    /// The directory is unreachable, or its response is unusable.
    Failed(String),
}

impl From<String> for SignInError {
    fn from(why: String) -> SignInError {
        SignInError::Failed(why)
    }
}

/// A directory request from a host to the leader.
#[derive(Serialize, Deserialize)]
enum DirectoryRequest {
    #[serde(rename = "Try")]
    TestConfiguration {
        name: String,
        directory: DirectoryBody,
    },
    Identify(Credentials),
    TryFilters {
        name: String,
        filters: LdapFilters,
    },
    FindGroup {
        name: String,
        group: String,
    },
    TestUser {
        name: String,
        user: String,
    },
}

/// Tests a directory's configuration. Returns it, completed with the directory's own metadata.
pub async fn test_configuration(
    member: &Member,
    name: &str,
    directory: DirectoryBody,
) -> Result<DirectoryProtocol, Problem> {
    call_leader(member, &DirectoryRequest::TestConfiguration { name: name.to_owned(), directory }).await
}

pub async fn identify(member: &Member, credentials: Credentials) -> Result<(Account, AuthProof), Problem> {
    call_leader(member, &DirectoryRequest::Identify(credentials)).await
}

/// Checks the syntax of the filters, and that each matches an entry of the LDAP directory.
pub(crate) async fn try_filters(member: &Member, name: &str, filters: LdapFilters) -> Result<(), Problem> {
    call_leader(member, &DirectoryRequest::TryFilters { name: name.to_owned(), filters }).await
}

/// Looks up a group of the LDAP directory by its name or DN.
pub(crate) async fn find_group(member: &Member, name: &str, group: &str) -> Result<GroupLookup, Problem> {
    call_leader(member, &DirectoryRequest::FindGroup { name: name.to_owned(), group: group.to_owned() }).await
}

/// Looks up a user of the LDAP directory without their password.
pub(crate) async fn test_user(member: &Member, name: &str, user: &str) -> Result<DirectoryUserReport, Problem> {
    call_leader(member, &DirectoryRequest::TestUser { name: name.to_owned(), user: user.to_owned() }).await
}

async fn call_leader<T: DeserializeOwned>(member: &Member, request: &DirectoryRequest) -> Result<T, Problem> {
    let _slot = REQUEST_SLOTS.acquire().await?;
    let leader = member.raft_view().leader.ok_or_else(|| Problem::new(Code::NoLeader, "no leader is known"))?;
    let json_error = |error: serde_json::Error| Problem::new(Code::Internal, error.to_string());
    let body = Bytes::from(serde_json::to_vec(request).map_err(json_error)?);
    let call_result = member.node().peer_call(leader, kind::DIRECTORY, body, DIRECTORY_TIMEOUT + FORWARD_MARGIN).await;
    let response = call_result.map_err(|error| {
        Problem::new(Code::Retry, format!("cannot query the directory through the leader: {error}"))
    })?;
    serde_json::from_slice(&response).map_err(json_error)?
}

/// Serves directory requests on the leader, including the leader's own.
pub struct DirectoryHandler(pub Weak<Member>);

impl PeerHandler for DirectoryHandler {
    fn call(
        &self,
        _: statemachine::HostId,
        _: PeerKind,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let member = self.0.clone();
        async move {
            let member = member.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let json = match serde_json::from_slice(&body)
                .map_err(|_| RequestRejection::new("malformed directory request"))?
            {
                DirectoryRequest::TestConfiguration { name, directory } => {
                    serde_json::to_vec(&with_timeout(&name, serve_test_configuration(directory)).await)
                }
                DirectoryRequest::Identify(credentials) => {
                    serde_json::to_vec(&serve_authenticate(&member, credentials).await)
                }
                DirectoryRequest::TryFilters { name, filters } => {
                    serde_json::to_vec(&serve_test_filters(&member, &name, filters).await)
                }
                DirectoryRequest::FindGroup { name, group } => {
                    serde_json::to_vec(&serve_find_group(&member, &name, group).await)
                }
                DirectoryRequest::TestUser { name, user } => {
                    serde_json::to_vec(&serve_test_user(&member, &name, user).await)
                }
            };
            json.map(Bytes::from).map_err(|error| RequestRejection::new(error.to_string()))
        }
        .boxed()
    }
}

async fn serve_test_configuration(
    DirectoryBody { mut protocol, ca, secret }: DirectoryBody,
) -> Result<DirectoryProtocol, SignInError> {
    let tls = trust::tls_config(&ca)?;
    match &mut protocol {
        DirectoryProtocol::Ldap(directory) => ldap::test_configuration(directory, tls, secret).await?,
        DirectoryProtocol::Oidc(provider) => oidc::discover(provider, tls).await?,
    }
    Ok(protocol)
}

async fn serve_authenticate(member: &Member, credentials: Credentials) -> Result<(Account, AuthProof), Problem> {
    let (Credentials::Password(SignInBody { directory: name, .. })
    | Credentials::Code(OidcSignIn { directory: name, .. })) = &credentials;
    let name = name.clone();
    let directory =
        find::directory(&member.current_fold().state, &name).map_err(|rejection| Problem::from(&rejection))?;
    let secret =
        directory.secret.as_ref().map(|sealed| secrets::decrypt_named(member, secrets::DIRECTORY, &name, sealed));
    let filters = member.current_fold().state.directory_filters.get(name.as_str()).cloned().unwrap_or_default();
    let directory_user = with_timeout(&name, async move {
        let (tls, secret) = (trust::tls_config(&directory.ca)?, secret.transpose()?.map(SecretText::new));
        Ok(match (&directory.protocol, &credentials) {
            (DirectoryProtocol::Ldap(it), Credentials::Password(sign_in)) => {
                ldap::authenticate(it, &filters, tls, secret, sign_in).await?
            }
            (DirectoryProtocol::Oidc(it), Credentials::Code(sign_in)) => {
                oidc::authenticate(it, tls, secret, sign_in).await?
            }
            _ => return Err("it uses a different sign-in method; reload the page".to_owned().into()),
        })
    })
    .await?;
    tracing::info!(directory = name, user = ?directory_user.name, groups = ?directory_user.groups, "a directory authenticated a user");
    let entry = directory_entry(&directory_user.name, directory_user.id_filter.clone());
    let (user, proof) =
        directory_user.resolve(&member.current_fold().state, &name).map_err(|why| directory_problem(&name, &why))?;
    if let AuthProof::Directory { subject, .. } = &proof {
        let status = DirectoryStatus::Active { entry, groups: None };
        recheck::record_status(member, user.clone(), Some(subject.clone()), status).await;
    }
    Ok((user, proof))
}

/// What the leader needs to search a stored LDAP directory.
struct LdapSettings {
    directory: LdapDirectory,
    filters: LdapFilters,
    tls: ClientConfig,
    secret: Option<SecretText>,
}

impl LdapSettings {
    fn load(member: &Member, name: &str) -> Result<LdapSettings, Problem> {
        let fold = member.current_fold();
        let stored = find::directory(&fold.state, name).map_err(|rejection| Problem::from(&rejection))?;
        let DirectoryProtocol::Ldap(directory) = stored.protocol.clone() else {
            let why =
                format!("cannot search directory {name}: an OpenID Connect provider reports users only at sign-in");
            let next_step = "let the user sign in; `journalctl -u hostd` on the leader then shows the groups received";
            return Err(Problem::new(Code::BadRequest, why).action(next_step));
        };
        let secret =
            stored.secret.as_ref().map(|sealed| secrets::decrypt_named(member, secrets::DIRECTORY, name, sealed));
        Ok(LdapSettings {
            directory,
            filters: fold.state.directory_filters.get(name).cloned().unwrap_or_default(),
            tls: trust::tls_config(&stored.ca).map_err(|why| directory_problem(name, &why))?,
            secret: secret.transpose().map_err(|why| directory_problem(name, &why))?.map(SecretText::new),
        })
    }
}

async fn serve_test_filters(member: &Member, name: &str, filters: LdapFilters) -> Result<(), Problem> {
    let LdapSettings { directory, tls, secret, .. } = LdapSettings::load(member, name)?;
    let search = async move { ldap::test_filters(&directory, &filters, &tls, secret.as_ref()).await };
    with_timeout(name, search.map_err(SignInError::Failed)).await
}

async fn serve_find_group(member: &Member, name: &str, group: String) -> Result<GroupLookup, Problem> {
    let LdapSettings { directory, filters, tls, secret } = LdapSettings::load(member, name)?;
    let search = async move { ldap::find_group(&directory, &filters, &tls, secret.as_ref(), &group).await };
    with_timeout(name, search.map_err(SignInError::Failed)).await
}

async fn serve_test_user(member: &Member, name: &str, user: String) -> Result<DirectoryUserReport, Problem> {
    let LdapSettings { directory, filters, tls, secret } = LdapSettings::load(member, name)?;
    let not_found_message = format!("directory {name} shows no user {user} below {}", directory.base_dn);
    let now_ms = member.now_ms();
    let search = async move { ldap::find_user(&directory, &filters, &tls, secret.as_ref(), &user, now_ms).await };
    let Some(lookup) = with_timeout(name, search.map_err(SignInError::Failed)).await? else {
        let next_step = "check the name, and the directory's --base-dn, --user-attribute and --bind-dn";
        return Err(
            Problem::new(Code::NotFound, truncate_printable(&not_found_message, MESSAGE_MAX_BYTES)).action(next_step)
        );
    };
    report::user_report(&member.current_fold().state, name, lookup).map_err(|why| directory_problem(name, &why))
}

/// Runs a directory request with a timeout, in a separate task because the LDAP library panics at some malformed
/// responses.
async fn with_timeout<T: Send + 'static>(
    directory: &str,
    request: impl Future<Output = Result<T, SignInError>> + Send + 'static,
) -> Result<T, Problem> {
    let why = match tokio::time::timeout(DIRECTORY_TIMEOUT, AbortOnDropHandle::new(tokio::spawn(request))).await {
        Ok(Ok(Ok(response))) => return Ok(response),
        Ok(Ok(Err(SignInError::WrongPassword))) => return Err(password::wrong_password()),
        Ok(Ok(Err(SignInError::AccountUnusable(why)))) => {
            return Err(Problem { status: 403, ..directory_problem(directory, why) });
        }
        Ok(Ok(Err(SignInError::Failed(why)))) => why,
        Ok(Err(_)) => "its response is malformed".to_owned(),
        Err(_) => format!("it did not respond within {} s", DIRECTORY_TIMEOUT.as_secs()),
    };
    Err(directory_problem(directory, &why))
}

fn directory_problem(directory: &str, why: &str) -> Problem {
    let problem = Problem::new(
        Code::DirectoryFailed,
        truncate_printable(&format!("directory {directory}: {why}"), MESSAGE_MAX_BYTES),
    );
    // The errors of the TLS library arrive as text.
    if why.contains("certificate") { problem.with_field("CA certificate") } else { problem.with_reason_code() }
}
