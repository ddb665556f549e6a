//! Authentication and authorization of API callers.
//!
//! The connection itself can authenticate a [`Peer`]: root by the Unix socket's credentials, a host by its certificate.
//! A request may also carry a bearer token or a session cookie ([`PresentedCredentials`]). [`identify`] derives a
//! [`Caller`] from both. The result depends only on the state, so a revocation or expiry takes effect with the batch
//! that records it. Permissions are defined in `statemachine::decide` and checked twice: here by [`Role`], and for each
//! command by [`Actor`].
//!
//! A user starts with their site-wide role, which may be none. Their role on a VM applies only to requests for that VM
//! ([`Caller::with_vm_scope`]), so a new operation reveals nothing to users with per-VM roles unless it opts in.

use std::net::{IpAddr, SocketAddr};

use hostd_api::problem::Code;
use hostd_api::token_text::TokenTextError;
use hostd_api::{ApiToken, Problem, find};
use statemachine::command::Actor;
pub use statemachine::decide::Right;
use statemachine::decide::Role;
use statemachine::rejection::TokenFault;
use statemachine::state::{Permission, Roles, Scope, SignedInBy, TokenPurpose, UserRole, Vm};
use statemachine::{HostId, Seq, SiteId, State, TokenId, VmId};
use thiserror::Error;

use crate::headers::bearer;
pub use crate::headers::client_address;

/// The identity that the connection itself establishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// The Unix socket, with the uid of the connecting process.
    Local { uid: u32 },
    /// TLS over TCP. `host` is set if the client presented a certificate of this site.
    Remote { address: SocketAddr, host: Option<HostId> },
}

/// The credentials that a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PresentedCredentials<'a> {
    Nothing,
    /// The `Authorization` header.
    Authorization(&'a str),
    /// A session cookie, sent with a same-origin request.
    Cookie(&'a str),
}

/// The identity behind a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Root,
    Token {
        id: TokenId,
        /// Lower than the token's own purpose if its creator has lost a role.
        purpose: TokenPurpose,
    },
    /// A user, authenticated by one of their tokens, with their role on the scope of the request.
    User {
        token: TokenId,
        scope: Scope,
        role: Option<UserRole>,
        /// The named permissions that allow the request. A custom role with one of them raises `role`.
        permissions: &'static [Permission],
    },
    Host(HostId),
    /// A TLS client without a token or certificate. It may only join with a token in the body and query health.
    Anonymous,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AuthError {
    #[error("uid {uid} is not allowed to use this socket; run the command as root")]
    NotRoot { uid: u32 },
    #[error(
        "authentication required; send an API token as `Authorization: Bearer TOKEN` (create one with `quorate token \
         create --purpose admin`)"
    )]
    MissingCredentials,
    #[error("the Authorization header contains no bearer token; send `Authorization: Bearer TOKEN`")]
    NotBearer,
    #[error("invalid API token: {reason}; create a new one with `quorate token create --purpose admin`")]
    Token { reason: &'static str },
    #[error(transparent)]
    TokenText(#[from] TokenTextError),
    #[error("the session is no longer valid: {reason}; sign in again")]
    SignedOut { reason: &'static str },
    #[error("cross-site request denied: the browser did not send it from this host's portal; open the portal instead")]
    CrossSiteRequest,
    #[error("token {id} is read-only; use a token with write permission")]
    ViewerForbidden { id: TokenId },
    #[error("token {id} may only start, stop and migrate VMs; use an admin token")]
    OperatorForbidden { id: TokenId },
    #[error(
        "host {host} was removed from this site at seq {at}; to use the machine again, run `quorate leave` there and join it with a new token"
    )]
    Removed { host: HostId, at: Seq },
    #[error("a host certificate does not permit this request; use the host's Unix socket or an API token")]
    HostForbidden,
    #[error("permission denied: this needs the role {needed} on {}; an administrator can grant it with `quorate role \
         grant`", scope.display_name())]
    MissingRole { needed: UserRole, scope: Scope },
}

impl AuthError {
    /// Whether other credentials on the same connection could help (HTTP 401 rather than 403).
    pub fn is_unauthenticated(&self) -> bool {
        use AuthError::{MissingCredentials, NotBearer, SignedOut, Token, TokenText};
        matches!(self, MissingCredentials | NotBearer | Token { .. } | TokenText(_) | SignedOut { .. })
    }
}

/// Identifies the caller from the connection and the request's credentials.
pub fn identify(
    peer: Peer,
    credentials: PresentedCredentials<'_>,
    state: &State,
    now_ms: u64,
    hostd_uid: u32,
) -> Result<Caller, AuthError> {
    if let Peer::Local { uid } = peer {
        // The daemon's user can read the daemon's keys, so it is as privileged as root here.
        return match uid == 0 || uid == hostd_uid {
            true => Ok(Caller::Root),
            false => Err(AuthError::NotRoot { uid }),
        };
    }
    let site = state.site.as_ref().map_or_else(SiteId::default, |site| site.id);
    match credentials {
        PresentedCredentials::Nothing => {}
        PresentedCredentials::Authorization(header) => {
            let text = bearer(header).ok_or(AuthError::NotBearer)?;
            let token = ApiToken::parse_for_site(text, site)?;
            return check_token(&token.secret.hash(), state, now_ms);
        }
        PresentedCredentials::Cookie(text) => {
            let unknown_session = AuthError::SignedOut { reason: "it is unknown to this site" };
            let token = ApiToken::parse_for_site(text, site).map_err(|_| unknown_session)?;
            return check_session(&token.secret.hash(), state, now_ms);
        }
    }
    match peer {
        Peer::Remote { host: Some(host), .. } => match state.removed_hosts.get(&host) {
            Some(at) => Err(AuthError::Removed { host, at: *at }),
            // Accept a host that is not in the local state yet: the site's CA signed its certificate
            // (docs/design/hazards.md, *locked out*).
            None => Ok(Caller::Host(host)),
        },
        Peer::Remote { host: None, .. } | Peer::Local { .. } => Ok(Caller::Anonymous),
    }
}

/// Denies a request that comes from `host`, or that `host` would serve, if it is a witness.
pub fn deny_witness(state: &State, host: HostId) -> Result<(), Problem> {
    match state.is_restricted_witness(host) {
        true => Err(Problem::new(Code::Forbidden, statemachine::reasons::WITNESS_ONLY_VOTES)),
        false => Ok(()),
    }
}

fn check_session(hash: &[u8; 32], state: &State, now_ms: u64) -> Result<Caller, AuthError> {
    let session = state.token_by_hash(hash).filter(|(id, _)| state.sessions.contains(id));
    let Some((id, token)) = session else { return Err(AuthError::SignedOut { reason: "it is unknown to this site" }) };
    match token.unusable_reason(now_ms) {
        None if state.is_witness_session(id) => Err(AuthError::SignedOut { reason: "it was created on a witness" }),
        None => Caller::from_token(state, id),
        Some(TokenFault::Expired) => Err(AuthError::SignedOut {
            reason: "it is older than 12 hours, or the credential used to sign in has expired",
        }),
        Some(_) => Err(AuthError::SignedOut { reason: "it was signed out" }),
    }
}

/// Authenticates an API token, sent either with a request or to sign in.
pub fn check_token(hash: &[u8; 32], state: &State, now_ms: u64) -> Result<Caller, AuthError> {
    let Some((id, token)) = state.token_by_hash(hash) else {
        return Err(AuthError::Token { reason: "this site never issued it, or it was altered" });
    };
    if state.sessions.get(&id).is_some_and(|session| session.by != SignedInBy::Login) {
        return Err(AuthError::Token { reason: "it is a browser session token, which is valid only as a cookie" });
    }
    match (token.unusable_reason(now_ms), token.purpose) {
        (Some(_), _) if state.sessions.contains(&id) => {
            Err(AuthError::SignedOut { reason: "the session of `quorate login` has expired or was ended" })
        }
        (Some(TokenFault::Revoked), _) => Err(AuthError::Token { reason: "it was revoked" }),
        (_, TokenPurpose::Join) => Err(AuthError::Token { reason: "it is a join token, which only admits a host" }),
        (Some(TokenFault::Used), _) => Err(AuthError::Token { reason: "it was already used" }),
        (Some(_), _) => Err(AuthError::Token { reason: "it has expired" }),
        (None, _) => Caller::from_token(state, id),
    }
}

impl Caller {
    fn from_token(state: &State, id: TokenId) -> Result<Caller, AuthError> {
        match state.effective_purpose(id) {
            None => Err(AuthError::Token { reason: "the user who created it no longer has a role on the site" }),
            Some(TokenPurpose::User) => {
                Ok(Caller::User { token: id, scope: Scope::Site, role: None, permissions: &[] }
                    .with_scope(state, Scope::Site))
            }
            Some(purpose) => Ok(Caller::Token { id, purpose }),
        }
    }

    /// Returns a user with their role on `scope`. Other callers have the same rights in every scope.
    pub fn with_scope(self, state: &State, scope: Scope) -> Caller {
        match self {
            Caller::User { token, permissions, .. } => Caller::User {
                token,
                scope,
                role: state.roles_for(token, permissions).role_on(state, scope),
                permissions,
            },
            other => other,
        }
    }

    /// Returns a user with their role for a request that each of `permissions` allows.
    pub fn for_permissions(self, state: &State, permissions: &'static [Permission]) -> Caller {
        match self {
            Caller::User { token, scope, role, .. } => {
                Caller::User { token, scope, role, permissions }.with_scope(state, scope)
            }
            other => other,
        }
    }

    /// Like [`Caller::with_scope`], for a VM given by name or id. A user without a role on the VM gets "not found".
    pub fn with_vm_scope(self, state: &State, name: &str) -> Result<Caller, Problem> {
        match find::vm(state, name).map_or(self, |vm| self.with_scope(state, Scope::Vm(vm))) {
            Caller::User { role: None, .. } => Err(Problem::from(&find::vm_not_found(name))),
            caller if caller.role() == self.role() => Ok(self),
            caller => Ok(caller),
        }
    }

    fn role(self) -> Option<UserRole> {
        if let Caller::User { role, .. } = self { role } else { None }
    }

    /// Finds a VM by name or id. Returns only the VM that the caller was authorized for, because in another state the
    /// name may belong to a different VM.
    pub fn authorized_vm<'a>(self, state: &'a State, name: &str) -> Result<(VmId, &'a Vm), Problem> {
        let is_authorized =
            |id: &VmId| !matches!(self, Caller::User { scope: Scope::Vm(authorized), .. } if authorized != *id);
        let authorized_vm =
            find::vm(state, name).ok().filter(is_authorized).and_then(|id| Some((id, state.vms.get(&id)?)));
        authorized_vm.ok_or_else(|| Problem::from(&find::vm_not_found(name)))
    }

    /// The roles of a user who has no site-wide role. `None` for other callers, who see everything.
    pub fn scoped_roles(self, state: &State) -> Option<Roles> {
        if let Caller::User { token, role: None, permissions, .. } = self {
            Some(state.roles_for(token, permissions))
        } else {
            None
        }
    }

    /// Revalidates the caller against `state` and refreshes their role.
    pub fn revalidate(self, state: &State, now_ms: u64) -> Result<Caller, AuthError> {
        let is_invalid = |id| state.tokens.get(&id).is_none_or(|token| token.unusable_reason(now_ms).is_some());
        match self {
            Caller::Token { id, .. } | Caller::User { token: id, .. } if is_invalid(id) => {
                Err(AuthError::Token { reason: "it was revoked or has expired" })
            }
            Caller::Token { id, .. } => Caller::from_token(state, id),
            Caller::User { scope, .. } => Ok(self.with_scope(state, scope)),
            // This host may have applied the join of the witness only after the request began.
            Caller::Host(host) if state.is_restricted_witness(host) => Err(AuthError::HostForbidden),
            Caller::Host(host) => {
                state.removed_hosts.get(&host).map_or(Ok(self), |at| Err(AuthError::Removed { host, at: *at }))
            }
            Caller::Root | Caller::Anonymous => Ok(self),
        }
    }

    pub fn require(self, right: Right) -> Result<(), AuthError> {
        let (role, denial) = match self {
            Caller::Root => return Ok(()),
            Caller::Token { id, purpose: TokenPurpose::Operator } => {
                (Role::Operator, AuthError::OperatorForbidden { id })
            }
            Caller::Token { id, purpose } => (Role::from(purpose), AuthError::ViewerForbidden { id }),
            Caller::User { scope, role, .. } => {
                let needed = match right {
                    Right::Read => UserRole::Viewer,
                    Right::Operate => UserRole::Operator,
                    Right::Administer => UserRole::Admin,
                };
                (role.map_or(Role::Unauthenticated, Role::from), AuthError::MissingRole { needed, scope })
            }
            Caller::Host(host) => (Role::Host(host), AuthError::HostForbidden),
            Caller::Anonymous => (Role::Unauthenticated, AuthError::MissingCredentials),
        };
        match role.has_right(right) {
            true => Ok(()),
            false => Err(denial),
        }
    }

    /// The actor of a command that this caller sends through host `own`.
    pub fn actor(self, local_host: HostId) -> Actor {
        match self {
            Caller::Root => Actor::Root(local_host),
            Caller::Token { id, .. } | Caller::User { token: id, .. } => Actor::Token(id),
            Caller::Host(host) => Actor::Host(host),
            Caller::Anonymous => Actor::JoiningHost,
        }
    }

    /// The actor as the log records it, including the user name and client address.
    pub fn audit_actor(self, state: &State, local_host: HostId, address: Option<IpAddr>) -> Actor {
        let Actor::Token(token) = self.actor(local_host) else { return self.actor(local_host) };
        match (state.token_users.get(&token), address) {
            (Some(name), _) => Actor::User { name: name.clone(), token: Some(token), address },
            (None, Some(address)) => Actor::TokenFrom(token, address),
            (None, None) => Actor::Token(token),
        }
    }
}

impl From<AuthError> for Problem {
    fn from(error: AuthError) -> Problem {
        let code = match error {
            AuthError::CrossSiteRequest => Code::CrossSite,
            _ if error.is_unauthenticated() => Code::Unauthenticated,
            _ => Code::Forbidden,
        };
        Problem::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use hostd_api::JoinToken;
    use hostd_api::Secret;
    use statemachine::state::{Fingerprint, Session, Site, Token, TokenStatus};

    use super::*;

    const NOW_MS: u64 = 1_000_000;
    const DAEMON_UID: u32 = 4242;

    fn remote(host: Option<u64>) -> Peer {
        Peer::Remote { address: "192.0.2.1:5".parse().unwrap(), host: host.map(HostId) }
    }

    fn site(number: u128) -> SiteId {
        SiteId(uuid::Uuid::from_u128(number))
    }

    fn bearer_of(site: SiteId, secret: u8) -> String {
        let token = ApiToken { site, secret: Secret::from_bytes([secret; 32]) };
        format!("Bearer {}", token.to_text().expose())
    }

    fn state_with(tokens: &[(u8, TokenPurpose, TokenStatus, u64)]) -> State {
        let ca = Fingerprint([0; 32]);
        let site = Site {
            id: site(1),
            name: "lab".to_owned(),
            ca,
            feature_level: statemachine::decide::FEATURE_LEVEL,
            trimmed_upto: Seq::ZERO,
            voters: Site::DEFAULT_VOTERS,
            generation: 0,
            recovered_at: Seq::ZERO,
        };
        let mut state = State { site: Some(site), ..State::default() };
        for (index, (secret, purpose, status, expires_ms)) in tokens.iter().enumerate() {
            let token = Token {
                purpose: *purpose,
                secret_hash: Secret::from_bytes([*secret; 32]).hash(),
                created_ms: 0,
                expires_ms: *expires_ms,
                note: String::new(),
                status: *status,
            };
            state.tokens.insert(TokenId(index as u64 + 1), token);
        }
        state
    }

    fn authenticate(peer: Peer, header: Option<&str>, state: &State) -> Result<Caller, AuthError> {
        identify(
            peer,
            header.map_or(PresentedCredentials::Nothing, PresentedCredentials::Authorization),
            state,
            NOW_MS,
            DAEMON_UID,
        )
    }

    #[test]
    fn only_root_and_the_daemon_user_may_use_the_socket() {
        let state = State::default();
        assert_eq!(authenticate(Peer::Local { uid: 0 }, None, &state), Ok(Caller::Root));
        assert_eq!(authenticate(Peer::Local { uid: DAEMON_UID }, None, &state), Ok(Caller::Root));
        assert_eq!(authenticate(Peer::Local { uid: 7 }, None, &state), Err(AuthError::NotRoot { uid: 7 }));
    }

    #[test]
    fn x_forwarded_for_counts_only_from_trusted_proxies() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let proxies = [address("192.0.2.1"), address("192.0.2.2")];
        for (peer, header, client) in [
            ("192.0.2.9", "198.51.100.1", "192.0.2.9"),
            ("192.0.2.1", "", "192.0.2.1"),
            ("192.0.2.1", "203.0.113.6, 198.51.100.1", "198.51.100.1"),
            ("::ffff:192.0.2.1", "198.51.100.1:4711, 192.0.2.2", "198.51.100.1"),
            ("192.0.2.1", "203.0.113.6, unknown", "192.0.2.1"),
        ] {
            assert_eq!(client_address(address(peer), header, &proxies), address(client), "{peer}: {header}");
        }
    }

    #[test]
    fn a_rejected_token_reports_the_cause() {
        let state = state_with(&[
            (1, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS + 1),
            (2, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS),
            (3, TokenPurpose::Admin, TokenStatus::Revoked, NOW_MS + 1),
            (4, TokenPurpose::Join, TokenStatus::Valid, NOW_MS + 1),
        ]);
        let check = |header: &str| authenticate(remote(None), Some(header), &state);
        let admin = Caller::Token { id: TokenId(1), purpose: TokenPurpose::Admin };
        let good = bearer_of(site(1), 1);
        assert_eq!(check(&good), Ok(admin));
        assert_eq!(check(&good.replace("Bearer ", "bearer   ")), Ok(admin));

        let secret = Secret::from_bytes([4; 32]);
        let join = JoinToken { site: site(1), ca: Fingerprint([0; 32]), secret, addresses: vec!["a:1".to_owned()] };
        for (header, expected) in [
            (bearer_of(site(1), 2), "expired"),
            (bearer_of(site(1), 3), "revoked"),
            (bearer_of(site(1), 4), "admits a host"),
            (bearer_of(site(1), 5), "never issued"),
            (bearer_of(site(2), 1), "belongs to site"),
            (good[..good.len() - 3].to_owned(), "damaged"),
            (format!("Bearer {}", join.to_text().expose()), "join token"),
            ("Basic cm9vdDo=".to_owned(), "Bearer TOKEN"),
            ("Bearer ".to_owned(), "Bearer TOKEN"),
        ] {
            let refusal = check(&header).unwrap_err();
            assert!(refusal.is_unauthenticated(), "{expected}");
            assert!(refusal.to_string().contains(expected), "{expected}: {refusal}");
        }
    }

    #[test]
    fn sessions_and_api_tokens_are_not_interchangeable() {
        let mut state = state_with(&[
            (1, TokenPurpose::Viewer, TokenStatus::Valid, NOW_MS + 1),
            (2, TokenPurpose::Viewer, TokenStatus::Valid, NOW_MS),
            (3, TokenPurpose::Viewer, TokenStatus::Revoked, NOW_MS + 1),
            (4, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS + 1),
        ]);
        let by = SignedInBy::Root(HostId(1));
        (1..4).for_each(|id| state.sessions.insert(TokenId(id), Session { by }));
        let text = |secret: u8| bearer_of(site(1), secret).replace("Bearer ", "");
        let show = |text: &str| identify(remote(None), PresentedCredentials::Cookie(text), &state, NOW_MS, DAEMON_UID);
        assert_eq!(show(&text(1)), Ok(Caller::Token { id: TokenId(1), purpose: TokenPurpose::Viewer }));
        let header = bearer_of(site(1), 1);
        assert!(matches!(authenticate(remote(None), Some(&header), &state), Err(AuthError::Token { .. })));
        for (text, expected) in [
            (text(2), "12 hours"),
            (text(3), "signed out"),
            (text(4), "unknown to this site"),
            (text(5), "unknown to this site"),
            (String::new(), "unknown to this site"),
        ] {
            let refusal = show(&text).unwrap_err();
            assert!(refusal.is_unauthenticated() && refusal.to_string().contains(expected), "{expected}: {refusal}");
        }
    }

    #[test]
    fn a_removed_host_is_denied_and_a_newly_joined_one_is_accepted() {
        let mut state = State::default();
        state.removed_hosts.insert(HostId(3), Seq(40));
        let refusal = authenticate(remote(Some(3)), None, &state).unwrap_err();
        assert_eq!(refusal, AuthError::Removed { host: HostId(3), at: Seq(40) });
        assert!(refusal.to_string().contains("removed from this site at seq 40"));
        assert_eq!(authenticate(remote(Some(99)), None, &state), Ok(Caller::Host(HostId(99))));
    }

    #[test]
    fn viewers_and_hosts_only_read_and_operators_cannot_administer() {
        let viewer = Caller::Token { id: TokenId(5), purpose: TokenPurpose::Viewer };
        assert_eq!(viewer.require(Right::Read), Ok(()));
        assert_eq!(viewer.require(Right::Administer), Err(AuthError::ViewerForbidden { id: TokenId(5) }));
        let operator = Caller::Token { id: TokenId(6), purpose: TokenPurpose::Operator };
        assert_eq!((operator.require(Right::Read), operator.require(Right::Operate)), (Ok(()), Ok(())));
        assert_eq!(operator.require(Right::Administer), Err(AuthError::OperatorForbidden { id: TokenId(6) }));
        assert_eq!(Caller::Host(HostId(2)).require(Right::Read), Ok(()));
        assert_eq!(Caller::Host(HostId(2)).require(Right::Administer), Err(AuthError::HostForbidden));
        assert_eq!(Caller::Anonymous.require(Right::Read), Err(AuthError::MissingCredentials));
    }
}
