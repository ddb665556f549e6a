//! Browser sign-in and sign-out. A session secret is generated here and returned as a cookie. The log stores only its
//! hash.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use hostd_api::problem::Code;
use hostd_api::session::{LINK_FRAGMENT, OidcSignIn, OidcStart, OidcStarted, SessionView, SignInLink, SignInMethods};
use hostd_api::token_text::TokenTextError;
use hostd_api::{ApiToken, Problem, Secret, SecretText, find, time};
use statemachine::State;
use statemachine::command::{Actor, AuthProof, Command};
use statemachine::fold::CommandResponse;
use statemachine::ids::TokenId;
use statemachine::state::{Account, Created, DirectoryProtocol, Scope, TokenPurpose};

use super::tokens::new_secret;
use super::{FilteredReader, Writer};
use crate::auth::{self, AuthError, Caller};
use crate::host::Host;
use crate::sign_in::LINK_LIFETIME;
use crate::users::{self, Credentials, oidc};

/// A newly created browser session.
pub struct NewSession {
    /// The secret for the session cookie.
    pub secret: SecretText,
    pub session: SessionView,
}

/// Creates a single-use link that signs a browser in as root.
pub fn create_sign_in_link(host: &Host) -> SignInLink {
    let secret = new_secret();
    host.sign_ins.register_link(secret.hash(), Instant::now() + LINK_LIFETIME);
    let (_, address) = host.member.configured_name_and_address();
    let lifetime_ms = u64::try_from(LINK_LIFETIME.as_millis()).unwrap_or(u64::MAX);
    SignInLink {
        url: SecretText::new(format!("https://{address}/#{LINK_FRAGMENT}{}", SignInLink::encode_secret(&secret))),
        expires: time::of_ms(host.member.now_ms().saturating_add(lifetime_ms)),
    }
}

/// Signs a browser in with the secret of a link or an API token.
pub async fn sign_in(host: Arc<Host>, address: IpAddr, secret_text: &SecretText) -> Result<NewSession, Problem> {
    let member = host.member.clone();
    if let Some(link) = SignInLink::parse_secret(secret_text.expose()) {
        let expiry = host.sign_ins.redeem_link(&link.hash(), Instant::now()).ok_or_else(|| {
            let why = "this link was already used, is older than 5 minutes, or was created on another host";
            Problem::new(Code::Unauthenticated, why).action("run `quorate web` there for a new one")
        })?;
        let session_result = create_session(host.clone(), Caller::Root, address).await;
        if session_result.is_err() {
            // The sign-in failed, so the link stays valid.
            host.sign_ins.register_link(link.hash(), expiry);
        }
        return session_result;
    }
    let token = ApiToken::parse_for_site(secret_text.expose(), member.site()).map_err(|error| match error {
        TokenTextError::NotAToken { .. } => {
            let problem = Problem::new(
                Code::Unauthenticated,
                "this is neither a complete link from `quorate web` nor an API token",
            );
            problem.action("copy all of it again")
        }
        error => AuthError::from(error).into(),
    })?;
    let caller = auth::check_token(&token.secret.hash(), &member.current_fold().state, member.now_ms())?;
    create_session(host, caller, address).await
}

pub fn start_oidc(host: &Host, start: &OidcStart) -> Result<OidcStarted, Problem> {
    let directory = find::directory(&host.member.current_fold().state, &start.directory);
    match &directory.map_err(|rejection| Problem::from(&rejection))?.protocol {
        DirectoryProtocol::Oidc(provider) => {
            oidc::start(provider, &start.redirect_uri).map_err(|why| Problem::new(Code::DirectoryFailed, why))
        }
        DirectoryProtocol::Ldap(_) => {
            Err(Problem::new(Code::BadRequest, "this directory requires a user name and a password"))
        }
    }
}

/// Signs a browser in after its redirect from an OpenID Connect provider.
pub async fn sign_in_with_oidc_code(
    host: &Host,
    address: IpAddr,
    oidc_sign_in: OidcSignIn,
) -> Result<NewSession, Problem> {
    create_user_session(host, address, users::identify(&host.member, Credentials::Code(oidc_sign_in)).await?).await
}

async fn create_user_session(
    host: &Host,
    address: IpAddr,
    (name, proof): (Account, AuthProof),
) -> Result<NewSession, Problem> {
    let (actor, secret) = (Actor::User { name, token: None, address: Some(address) }, new_secret());
    let result = host.member.propose(actor, None, Command::UserSignIn { secret_hash: secret.hash(), proof }).await?;
    complete_sign_in(host, result, secret, address).await
}

async fn create_session(host: Arc<Host>, caller: Caller, address: IpAddr) -> Result<NewSession, Problem> {
    let (writer, secret) = (Writer::new(host, caller, Some(address)), new_secret());
    let result = writer.propose(None, Command::SignIn { secret_hash: secret.hash() }).await?;
    complete_sign_in(&writer.host, result, secret, address).await
}

pub(super) async fn complete_sign_in(
    host: &Host,
    result: CommandResponse,
    secret: Secret,
    address: IpAddr,
) -> Result<NewSession, Problem> {
    let member = &host.member;
    host.sign_ins.refund_attempt(address);
    let Some(Created::Token(id)) = result.created else {
        return Err(Problem::new(Code::Internal, "the command created no token"));
    };
    let fold = member.catch_up(result.seq).await?;
    tracing::info!(token = %id, %address, "a session was created");
    let secret = ApiToken { site: member.site(), secret }.to_text();
    Ok(NewSession { secret, session: session_view(&fold.state, id)? })
}

pub async fn sign_out(host: Arc<Host>, caller: Caller, address: Option<IpAddr>) -> Result<(), Problem> {
    Writer::new(host, caller, address).propose(None, Command::SignOut).await.map(drop)
}

/// The identity of the caller.
pub fn show(host: &Host, caller: Caller) -> Result<SessionView, Problem> {
    let state = &host.member.current_fold().state;
    match caller {
        Caller::Root => {
            let name = state
                .hosts
                .get(&host.member.local_host_id())
                .map(|local_host| local_host.name.clone())
                .unwrap_or_default();
            let name = format!("root on {name}");
            Ok(SessionView {
                name,
                purpose: TokenPurpose::Admin,
                expires: None,
                can_sign_out: false,
                can_change_password: false,
                can_create_vms: false,
            })
        }
        Caller::Token { id, .. } | Caller::User { token: id, .. } => session_view(state, id),
        Caller::Host(_) => Err(AuthError::HostForbidden.into()),
        Caller::Anonymous => Err(AuthError::MissingCredentials.into()),
    }
}

fn session_view(state: &State, id: TokenId) -> Result<SessionView, Problem> {
    let token = state.tokens.get(&id).ok_or(AuthError::SignedOut { reason: "this site does not know it" })?;
    let (user, roles) = (state.token_users.get(&id), state.roles_of(id));
    let purpose = state.effective_purpose(id).unwrap_or(TokenPurpose::User);
    let note = || if token.note.is_empty() { format!("token {id}") } else { token.note.clone() };
    Ok(SessionView {
        name: user.map_or_else(note, Account::to_string),
        purpose: roles.role_on(state, Scope::Site).map_or(purpose, TokenPurpose::from),
        can_change_password: user.and_then(|name| state.users.get(name)).is_some_and(|user| user.password.is_some()),
        can_create_vms: super::can_create_vms(
            &state.roles_for(id, &[statemachine::state::Permission::VmCreate]),
            state,
        ),
        expires: Some(time::of_ms(token.expires_ms)),
        can_sign_out: state.sessions.contains(&id),
    })
}

/// Requires no authentication: the sign-in page shows the result.
pub fn sign_in_methods(host: &Host) -> SignInMethods {
    SignInMethods::of(&host.member.current_fold().state)
}

/// The rate limit that an API applies before each sign-in or password change. The error has the seconds to wait.
pub fn record_sign_in_attempt(host: &Host, address: IpAddr) -> Result<(), (Problem, u64)> {
    host.sign_ins.record_attempt(address, Instant::now()).map_err(|wait| {
        let seconds = wait.as_secs() + 1;
        let problem =
            Problem::new(Code::TooManyAttempts, format!("{address} has made too many sign-in attempts in a minute"));
        (problem.action(format!("wait {seconds} seconds")), seconds)
    })
}

pub fn seconds_left(host: &Host, session: &SessionView) -> u64 {
    let expires_ms = session.expires.map_or(0, |expires| u64::try_from(expires.as_millisecond()).unwrap_or(0));
    expires_ms.saturating_sub(host.member.now_ms()) / 1000
}

/// Operations on the caller's own session.
impl FilteredReader {
    pub fn session(&self) -> Result<SessionView, Problem> {
        show(&self.host, self.caller)
    }

    pub async fn sign_out(self, address: Option<IpAddr>) -> Result<(), Problem> {
        sign_out(self.host, self.caller, address).await
    }
}
