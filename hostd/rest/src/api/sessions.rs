//! `/v1/session`: browsers sign in and out.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::credentials::{LoginResponse, PasswordChangeBody, SignInBody};
use hostd_api::problem::Code;
use hostd_api::session::{
    OidcSignIn, OidcStart, OidcStarted, SESSION_COOKIE, SessionView, SignIn, SignInLink, SignInWays,
};
use statemachine::state::Account;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Address, Body, LocalRoot};
use super::failure::Failure;
use crate::host::Host;
use crate::operations::sessions::{self, Admitted};
use crate::operations::{FilteredReader, audit, credentials};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(show, sign_in, sign_out))
        .routes(routes!(link))
        .routes(routes!(ways))
        .routes(routes!(password, change))
        .routes(routes!(login))
        .routes(routes!(start))
        .routes(routes!(oidc))
}

/// The identity of the caller.
#[utoipa::path(get, path = "/v1/session", tag = "session",
    responses((status = 200, body = SessionView), (status = "default", body = Problem)))]
pub async fn show(reader: FilteredReader) -> Result<Json<SessionView>, Failure> {
    Ok(Json(reader.session()?))
}

/// Signs a browser in for 12 hours, with a link from `quorate web` or an API token.
///
/// The secret is sent only once. The browser then uses a cookie, which is valid only for this host's pages.
#[utoipa::path(post, path = "/v1/session", tag = "session", request_body = SignIn,
    responses((status = 200, body = SessionView, headers(("set-cookie" = String, description = "`__Host-quorate`"))),
        (status = "default", body = Problem)))]
pub async fn sign_in(attempt: Attempt, Body(body): Body<SignIn>) -> Result<Response, Failure> {
    attempt.respond(None, sessions::sign_in(attempt.host.clone(), attempt.address, &body.secret).await)
}

/// The directories that users can sign in with. Needs no credentials.
#[utoipa::path(get, path = "/v1/session/ways", tag = "session",
    responses((status = 200, body = SignInWays), (status = "default", body = Problem)))]
pub async fn ways(State(api): State<Api>) -> Result<Json<SignInWays>, Failure> {
    Ok(Json(sessions::sign_in_methods(&*api.host()?)))
}

/// Signs a browser in as a local or LDAP user.
#[utoipa::path(post, path = "/v1/session/password", tag = "session", request_body = SignInBody,
    responses((status = 200, body = SessionView), (status = "default", body = Problem)))]
pub async fn password(attempt: Attempt, Body(body): Body<SignInBody>) -> Result<Response, Failure> {
    let user = audit::known_user(&attempt.host, &body.without_code());
    attempt.respond(user, credentials::sign_in(&attempt.host, attempt.address, body).await)
}

/// Signs a client such as `quorate login` in as a local or LDAP user, and returns a bearer token for 12 hours.
#[utoipa::path(post, path = "/v1/session/login", tag = "session", request_body = SignInBody,
    responses((status = 200, body = LoginResponse), (status = "default", body = Problem)))]
pub async fn login(attempt: Attempt, Body(body): Body<SignInBody>) -> Result<Json<LoginResponse>, Failure> {
    let user = audit::known_user(&attempt.host, &body.without_code());
    let outcome = credentials::login(&attempt.host, attempt.address, body).await;
    Ok(Json(outcome.inspect_err(|problem| attempt.record_failure(user, problem))?))
}

/// A local user changes their own password.
#[utoipa::path(put, path = "/v1/session/password", tag = "session", request_body = PasswordChangeBody,
    responses((status = 204, description = "Their other browsers are signed out"), (status = "default", body = Problem)))]
pub async fn change(
    reader: FilteredReader,
    attempt: Attempt,
    Body(body): Body<PasswordChangeBody>,
) -> Result<StatusCode, Failure> {
    reader.set_password(attempt.address, body).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Starts an OpenID Connect sign-in and returns the provider's URL.
#[utoipa::path(post, path = "/v1/session/oidc/start", tag = "session", request_body = OidcStart,
    responses((status = 200, body = OidcStarted), (status = "default", body = Problem)))]
pub async fn start(State(api): State<Api>, Body(body): Body<OidcStart>) -> Result<Json<OidcStarted>, Failure> {
    Ok(Json(sessions::start_oidc(&*api.host()?, &body)?))
}

/// Completes an OpenID Connect sign-in.
#[utoipa::path(post, path = "/v1/session/oidc", tag = "session", request_body = OidcSignIn,
    responses((status = 200, body = SessionView), (status = "default", body = Problem)))]
pub async fn oidc(attempt: Attempt, Body(body): Body<OidcSignIn>) -> Result<Response, Failure> {
    attempt.respond(None, sessions::by_code(&attempt.host, attempt.address, body).await)
}

/// Ends the session of this browser, or of `quorate login`.
#[utoipa::path(delete, path = "/v1/session", tag = "session",
    responses((status = 204, description = "The cookie is no longer valid"), (status = "default", body = Problem)))]
pub async fn sign_out(reader: FilteredReader, Address(address): Address) -> Result<impl IntoResponse, Failure> {
    reader.sign_out(address).await?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie("", 0))]))
}

/// A link that signs one browser in as root, once, within 5 minutes. For root of this host.
#[utoipa::path(post, path = "/v1/session/link", tag = "session",
    responses((status = 200, body = SignInLink), (status = "default", body = Problem)))]
pub async fn link(_: LocalRoot, State(api): State<Api>) -> Result<Json<SignInLink>, Failure> {
    let host = api.host()?;
    Ok(Json(sessions::link(&host)))
}

/// A sign-in attempt from an address that is within its rate limit.
pub struct Attempt {
    host: Arc<Host>,
    pub(super) address: IpAddr,
}

impl FromRequestParts<Api> for Attempt {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Attempt, Response> {
        let host = api.host().map_err(Failure::into_response)?;
        let Address(Some(address)) = Address::from_request_parts(parts, api).await.map_err(Failure::into_response)?
        else {
            let message = "connections on the Unix socket are already root and need no sign-in";
            return Err(Failure::new(Code::BadRequest, message).into_response());
        };
        if let Err((problem, seconds)) = sessions::count_attempt(&host, address) {
            audit::sign_in_failed(&host, address, None, &problem);
            let failure = Failure::from(problem);
            return Err(([(header::RETRY_AFTER, seconds.to_string())], failure).into_response());
        }
        Ok(Attempt { host, address })
    }
}

impl Attempt {
    /// `user` is the existing user that the attempt names. The typed name is not logged: it is sometimes a password.
    fn record_failure(&self, user: Option<Account>, problem: &Problem) {
        // The request for a code is the first step of a sign-in.
        if !problem.is(Code::CodeRequired) {
            let name = user.as_ref().map(Account::as_str);
            tracing::warn!(address = %self.address, user = name, why = problem.detail, "a sign-in was rejected");
            audit::sign_in_failed(&self.host, self.address, user, problem);
        }
    }

    fn respond(&self, user: Option<Account>, outcome: Result<Admitted, Problem>) -> Result<Response, Failure> {
        let Admitted { secret, session } = outcome.inspect_err(|problem| self.record_failure(user, problem))?;
        let cookie = cookie(secret.expose(), sessions::seconds_left(&self.host, &session));
        Ok(([(header::SET_COOKIE, cookie)], Json(session)).into_response())
    }
}

/// The session cookie, which scripts cannot read and only this host's pages send.
fn cookie(text: &str, max_age_s: u64) -> String {
    format!("{SESSION_COOKIE}={text}; Path=/; Max-Age={max_age_s}; Secure; HttpOnly; SameSite=Strict")
}
