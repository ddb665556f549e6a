//! Who is at the other end of a connection, and what they may do.
//!
//! A connection proves something by itself ([`Peer`]): root by the Unix socket's credentials, a host by its
//! certificate. A request may show a bearer token besides, or the cookie of a browser that signed in ([`Shown`]). [`identify`] makes a [`Caller`] of both; it is a function
//! of the state, so a token that is revoked or has expired ends with the batch that says so. What a caller may do is
//! judged in `statemachine::decide`, here by [`Role`] and once more by [`Actor`] with each command.
//!
//! A user comes with their role on the site, which may be none. Only where a request is about one VM does their role on that count ([`Caller::on_vm`]),
//! so a new operation shows nothing to those who have three VMs unless it says so.

use std::net::{IpAddr, SocketAddr};

use hostd_api::problem::Code;
use hostd_api::token_text::TokenTextError;
use hostd_api::{ApiToken, Problem, find};
use statemachine::command::Actor;
pub use statemachine::decide::Right;
use statemachine::decide::Role;
use statemachine::rejection::TokenFault;
use statemachine::state::{Roles, Scope, TokenPurpose, UserRole, Vm};
use statemachine::{HostId, Seq, SiteId, State, TokenId, VmId};
use thiserror::Error;

/// What a connection proves by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// The Unix socket, with the user of the process that connected.
    Local { uid: u32 },
    /// TLS on tcp; a host when it showed a certificate of this site.
    Remote { address: SocketAddr, host: Option<HostId> },
}

/// What a request shows beside its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shown<'a> {
    Nothing,
    /// The header `Authorization`.
    Authorization(&'a str),
    /// The cookie of a sign-in, sent for a page of this host's own.
    Cookie(&'a str),
}

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Root,
    Token {
        id: TokenId,
        purpose: TokenPurpose,
    },
    /// By a token of theirs, with their role on what they ask about.
    User {
        token: TokenId,
        scope: Scope,
        role: Option<UserRole>,
    },
    Host(HostId),
    /// Over TLS without token or certificate: may join with a token in the body, and ask for health.
    Anonymous,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("the user {uid} may not use this socket; run the command as root")]
    NotRoot { uid: u32 },
    #[error("nobody is named; send an API token as `Authorization: Bearer TOKEN`, made by `quorate token create`")]
    Unnamed,
    #[error("the Authorization header holds no bearer token; send `Authorization: Bearer TOKEN`")]
    NotBearer,
    #[error("the API token is refused: {why}; ask for a new one with `quorate token create`")]
    Token { why: &'static str },
    #[error(transparent)]
    TokenText(#[from] TokenTextError),
    #[error("this browser is not signed in any more: {why}; sign in again")]
    SignedOut { why: &'static str },
    #[error(
        "a browser asks this for another page than the portal of this host, or from its address bar; open the portal itself"
    )]
    Elsewhere,
    #[error("the token {id} may only look; ask for one that may change things")]
    Viewer { id: TokenId },
    #[error("the token {id} may start, stop and move VMs, and no more; ask for one of an administrator")]
    Operator { id: TokenId },
    #[error(
        "host {host} was removed from this site at seq {at}; to use the machine again, run `quorate leave` there and join it with a new token"
    )]
    Removed { host: HostId, at: Seq },
    #[error("a host may not ask this; use the host's Unix socket, or an API token")]
    HostMayNot,
    #[error("this needs the role {needed} on {}; an administrator gives it with `quorate role grant`", scope.in_words())]
    Role { needed: UserRole, scope: Scope },
}

impl Refusal {
    /// Whether showing other credentials on the same connection would help (HTTP 401 rather than 403).
    pub fn is_about_credentials(&self) -> bool {
        use Refusal::{NotBearer, SignedOut, Token, TokenText, Unnamed};
        matches!(self, Unnamed | NotBearer | Token { .. } | TokenText(_) | SignedOut { .. })
    }
}

/// Makes a caller of what the connection proves and the request shows.
pub fn identify(peer: Peer, shown: Shown<'_>, state: &State, now_ms: u64, own_uid: u32) -> Result<Caller, Refusal> {
    if let Peer::Local { uid } = peer {
        // The daemon's own user is as mighty as the daemon: it can read its keys.
        return match uid == 0 || uid == own_uid {
            true => Ok(Caller::Root),
            false => Err(Refusal::NotRoot { uid }),
        };
    }
    let site = state.site.as_ref().map_or_else(SiteId::default, |site| site.id);
    match shown {
        Shown::Nothing => {}
        Shown::Authorization(header) => {
            let text = bearer(header).ok_or(Refusal::NotBearer)?;
            let token = ApiToken::of_site(text, site)?;
            return check_token(&token.secret.hash(), state, now_ms);
        }
        Shown::Cookie(text) => {
            let unknown = Refusal::SignedOut { why: "this site does not know it" };
            let token = ApiToken::of_site(text, site).map_err(|_| unknown)?;
            return check_session(&token.secret.hash(), state, now_ms);
        }
    }
    match peer {
        Peer::Remote { host: Some(host), .. } => match state.removed_hosts.get(&host) {
            Some(at) => Err(Refusal::Removed { host, at: *at }),
            // Newer than this host knows is fine: the certificate is of this site's authority (docs/design/hazards.md,
            // *locked out*).
            None => Ok(Caller::Host(host)),
        },
        Peer::Remote { host: None, .. } | Peer::Local { .. } => Ok(Caller::Anonymous),
    }
}

/// The client's address. Each proxy appends its own peer to `X-Forwarded-For`, and the client can forge everything
/// before that, so the list is read from the right and only as long as the sender is trusted.
pub fn client_address(peer: IpAddr, forwarded_for: &str, trusted_proxies: &[IpAddr]) -> IpAddr {
    let mut client = peer.to_canonical();
    for hop in forwarded_for.rsplit(',').map(str::trim) {
        let is_trusted = trusted_proxies.iter().any(|proxy| proxy.to_canonical() == client);
        match hop.parse::<IpAddr>().or_else(|_| hop.parse::<SocketAddr>().map(|socket| socket.ip())) {
            Ok(address) if is_trusted => client = address.to_canonical(),
            _ => break,
        }
    }
    client
}

fn bearer(header: &str) -> Option<&str> {
    let (scheme, text) = header.split_once(' ')?;
    let text = text.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !text.is_empty()).then_some(text)
}

fn check_session(hash: &[u8; 32], state: &State, now_ms: u64) -> Result<Caller, Refusal> {
    let session = state.token_by_hash(hash).filter(|(id, _)| state.sessions.contains(id));
    let Some((id, token)) = session else { return Err(Refusal::SignedOut { why: "this site does not know it" }) };
    match token.fault(now_ms) {
        None => Ok(Caller::of_token(state, id, token.purpose)),
        Some(TokenFault::Expired) => {
            Err(Refusal::SignedOut { why: "that was 12 hours ago, or what it signed in with has expired" })
        }
        Some(_) => Err(Refusal::SignedOut { why: "somebody signed it out" }),
    }
}

/// Whoever shows an API token, with each request or to sign in.
pub fn check_token(hash: &[u8; 32], state: &State, now_ms: u64) -> Result<Caller, Refusal> {
    let Some((id, token)) = state.token_by_hash(hash) else {
        return Err(Refusal::Token { why: "this site never issued it, or it was altered" });
    };
    if state.sessions.contains(&id) {
        return Err(Refusal::Token { why: "it is of a browser that signed in, and good there alone" });
    }
    match (token.fault(now_ms), token.purpose) {
        (Some(TokenFault::Revoked), _) => Err(Refusal::Token { why: "it was revoked" }),
        (_, TokenPurpose::Join) => Err(Refusal::Token { why: "it admits a host and nothing else" }),
        (Some(TokenFault::Used), _) => Err(Refusal::Token { why: "it was used" }),
        (Some(_), _) => Err(Refusal::Token { why: "it has expired" }),
        (None, purpose) => Ok(Caller::of_token(state, id, purpose)),
    }
}

impl Caller {
    fn of_token(state: &State, id: TokenId, purpose: TokenPurpose) -> Caller {
        match purpose {
            TokenPurpose::User => Caller::User { token: id, scope: Scope::Site, role: None }.on(state, Scope::Site),
            _ => Caller::Token { id, purpose },
        }
    }

    /// A user with their role on this; others are the same everywhere.
    pub fn on(self, state: &State, scope: Scope) -> Caller {
        match self {
            Caller::User { token, .. } => Caller::User { token, scope, role: state.roles_of(token).on(state, scope) },
            other => other,
        }
    }

    /// The same of a VM by name or id. To a user without a role on it there is no such VM.
    pub fn on_vm(self, state: &State, name: &str) -> Result<Caller, Problem> {
        match find::vm(state, name).map_or(self, |vm| self.on(state, Scope::Vm(vm))) {
            Caller::User { role: None, .. } => Err(Problem::from(&find::no_vm(name))),
            caller if caller.role() == self.role() => Ok(self),
            caller => Ok(caller),
        }
    }

    fn role(self) -> Option<UserRole> {
        if let Caller::User { role, .. } = self { role } else { None }
    }

    /// A VM by name or id. In another state than the one that this caller was judged by, the name may be that of somebody else's.
    pub fn vm<'a>(self, state: &'a State, name: &str) -> Result<(VmId, &'a Vm), Problem> {
        let is_theirs = |id: &VmId| !matches!(self, Caller::User { scope: Scope::Vm(judged), .. } if judged != *id);
        let found = find::vm(state, name).ok().filter(is_theirs).and_then(|id| Some((id, state.vms.get(&id)?)));
        found.ok_or_else(|| Problem::from(&find::no_vm(name)))
    }

    /// Of a user without a role on the site: those that they have. Others see everything.
    pub fn narrow_roles(self, state: &State) -> Option<Roles> {
        if let Caller::User { token, role: None, .. } = self { Some(state.roles_of(token)) } else { None }
    }

    /// As they are now, if they would still be let in.
    pub fn again(self, state: &State, now_ms: u64) -> Result<Caller, Refusal> {
        let is_over = |id| state.tokens.get(&id).is_none_or(|token| token.fault(now_ms).is_some());
        match self {
            Caller::Token { id, .. } | Caller::User { token: id, .. } if is_over(id) => {
                Err(Refusal::Token { why: "it was revoked or has expired" })
            }
            Caller::User { scope, .. } => Ok(self.on(state, scope)),
            Caller::Host(host) => {
                state.removed_hosts.get(&host).map_or(Ok(self), |at| Err(Refusal::Removed { host, at: *at }))
            }
            Caller::Root | Caller::Token { .. } | Caller::Anonymous => Ok(self),
        }
    }

    pub fn require(self, right: Right) -> Result<(), Refusal> {
        let (role, refusal) = match self {
            Caller::Root => return Ok(()),
            Caller::Token { id, purpose: TokenPurpose::Operator } => (Role::Operator, Refusal::Operator { id }),
            Caller::Token { id, purpose } => (Role::from(purpose), Refusal::Viewer { id }),
            Caller::User { scope, role, .. } => {
                let needed = match right {
                    Right::Look => UserRole::Viewer,
                    Right::Operate => UserRole::Operator,
                    Right::Administer => UserRole::Admin,
                };
                (role.map_or(Role::Stranger, Role::from), Refusal::Role { needed, scope })
            }
            Caller::Host(host) => (Role::Host(host), Refusal::HostMayNot),
            Caller::Anonymous => (Role::Stranger, Refusal::Unnamed),
        };
        match role.has(right) {
            true => Ok(()),
            false => Err(refusal),
        }
    }

    /// The actor of a command that this caller sends through host `own`.
    pub fn actor(self, own: HostId) -> Actor {
        match self {
            Caller::Root => Actor::Root(own),
            Caller::Token { id, .. } | Caller::User { token: id, .. } => Actor::Token(id),
            Caller::Host(host) => Actor::Host(host),
            Caller::Anonymous => Actor::Joiner,
        }
    }

    /// The same as the log has it: with a user's name, and with where they ask from.
    pub fn actor_in(self, state: &State, own: HostId, address: Option<IpAddr>) -> Actor {
        let Actor::Token(token) = self.actor(own) else { return self.actor(own) };
        match (state.token_users.get(&token), address) {
            (Some(name), _) => Actor::User { name: name.clone(), token: Some(token), address },
            // Hosts of an older release could not read it.
            (None, Some(address)) if state.feature_level() >= Actor::ADDRESS_LEVEL => Actor::TokenFrom(token, address),
            (None, _) => Actor::Token(token),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        let code = match refusal {
            Refusal::Elsewhere => Code::CrossSite,
            _ if refusal.is_about_credentials() => Code::Unauthenticated,
            _ => Code::Forbidden,
        };
        Problem::new(code, refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use hostd_api::JoinToken;
    use hostd_api::Secret;
    use statemachine::state::{Fingerprint, Session, SignedInBy, Site, Token, TokenStatus};

    use super::*;

    const NOW_MS: u64 = 1_000_000;
    const HERE: u32 = 4242;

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
            voters: Site::VOTERS,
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

    fn who(peer: Peer, header: Option<&str>, state: &State) -> Result<Caller, Refusal> {
        identify(peer, header.map_or(Shown::Nothing, Shown::Authorization), state, NOW_MS, HERE)
    }

    #[test]
    fn root_and_the_daemons_own_user_are_root_and_nobody_else() {
        let state = State::default();
        assert_eq!(who(Peer::Local { uid: 0 }, None, &state), Ok(Caller::Root));
        assert_eq!(who(Peer::Local { uid: HERE }, None, &state), Ok(Caller::Root));
        assert_eq!(who(Peer::Local { uid: 7 }, None, &state), Err(Refusal::NotRoot { uid: 7 }));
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
    fn a_refused_token_says_why() {
        let state = state_with(&[
            (1, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS + 1),
            (2, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS),
            (3, TokenPurpose::Admin, TokenStatus::Revoked, NOW_MS + 1),
            (4, TokenPurpose::Join, TokenStatus::Valid, NOW_MS + 1),
        ]);
        let ask = |header: &str| who(remote(None), Some(header), &state);
        let admin = Caller::Token { id: TokenId(1), purpose: TokenPurpose::Admin };
        let good = bearer_of(site(1), 1);
        assert_eq!(ask(&good), Ok(admin));
        assert_eq!(ask(&good.replace("Bearer ", "bearer   ")), Ok(admin));

        let secret = Secret::from_bytes([4; 32]);
        let join = JoinToken { site: site(1), ca: Fingerprint([0; 32]), secret, addresses: vec!["a:1".to_owned()] };
        for (header, words) in [
            (bearer_of(site(1), 2), "expired"),
            (bearer_of(site(1), 3), "revoked"),
            (bearer_of(site(1), 4), "admits a host"),
            (bearer_of(site(1), 5), "never issued"),
            (bearer_of(site(2), 1), "is of site"),
            (good[..good.len() - 3].to_owned(), "damaged"),
            (format!("Bearer {}", join.to_text().expose()), "join token"),
            ("Basic cm9vdDo=".to_owned(), "Bearer TOKEN"),
            ("Bearer ".to_owned(), "Bearer TOKEN"),
        ] {
            let refusal = ask(&header).unwrap_err();
            assert!(refusal.is_about_credentials(), "{words}");
            assert!(refusal.to_string().contains(words), "{words}: {refusal}");
        }
    }

    #[test]
    fn a_sign_in_is_good_as_a_cookie_and_a_token_is_none() {
        let mut state = state_with(&[
            (1, TokenPurpose::Viewer, TokenStatus::Valid, NOW_MS + 1),
            (2, TokenPurpose::Viewer, TokenStatus::Valid, NOW_MS),
            (3, TokenPurpose::Viewer, TokenStatus::Revoked, NOW_MS + 1),
            (4, TokenPurpose::Admin, TokenStatus::Valid, NOW_MS + 1),
        ]);
        let by = SignedInBy::Root(HostId(1));
        (1..4).for_each(|id| state.sessions.insert(TokenId(id), Session { by }));
        let text = |secret: u8| bearer_of(site(1), secret).replace("Bearer ", "");
        let show = |text: &str| identify(remote(None), Shown::Cookie(text), &state, NOW_MS, HERE);
        assert_eq!(show(&text(1)), Ok(Caller::Token { id: TokenId(1), purpose: TokenPurpose::Viewer }));
        let header = bearer_of(site(1), 1);
        assert!(matches!(who(remote(None), Some(&header), &state), Err(Refusal::Token { .. })));
        for (text, words) in [
            (text(2), "12 hours"),
            (text(3), "signed it out"),
            (text(4), "does not know"),
            (text(5), "does not know"),
            (String::new(), "does not know"),
        ] {
            let refusal = show(&text).unwrap_err();
            assert!(refusal.is_about_credentials() && refusal.to_string().contains(words), "{words}: {refusal}");
        }
    }

    #[test]
    fn a_removed_host_is_refused_by_name_and_an_unknown_newer_one_is_not() {
        let mut state = State::default();
        state.removed_hosts.insert(HostId(3), Seq(40));
        let refusal = who(remote(Some(3)), None, &state).unwrap_err();
        assert_eq!(refusal, Refusal::Removed { host: HostId(3), at: Seq(40) });
        assert!(refusal.to_string().contains("removed from this site at seq 40"));
        assert_eq!(who(remote(Some(99)), None, &state), Ok(Caller::Host(HostId(99))));
    }

    #[test]
    fn viewers_and_hosts_look_and_operators_do_no_more_than_operate() {
        let viewer = Caller::Token { id: TokenId(5), purpose: TokenPurpose::Viewer };
        assert_eq!(viewer.require(Right::Look), Ok(()));
        assert_eq!(viewer.require(Right::Administer), Err(Refusal::Viewer { id: TokenId(5) }));
        let operator = Caller::Token { id: TokenId(6), purpose: TokenPurpose::Operator };
        assert_eq!((operator.require(Right::Look), operator.require(Right::Operate)), (Ok(()), Ok(())));
        assert_eq!(operator.require(Right::Administer), Err(Refusal::Operator { id: TokenId(6) }));
        assert_eq!(Caller::Host(HostId(2)).require(Right::Look), Ok(()));
        assert_eq!(Caller::Host(HostId(2)).require(Right::Administer), Err(Refusal::HostMayNot));
        assert_eq!(Caller::Anonymous.require(Right::Look), Err(Refusal::Unnamed));
    }
}
