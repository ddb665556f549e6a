//! `/v1/session`: browsers sign in and out.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::session::SESSION_COOKIE;
use serde_json::Value;
use statemachine::state::Account;

use super::Api;
use super::extract::client_address;
use super::failure::Failure;
use super::route::routes;
use super::route_docs::response_header;
use crate::host::Host;
use crate::operations::sessions::{self, NewSession};
use crate::operations::{audit, credentials};

routes! {
    tag: "session";

    /// The identity of the caller.
    [FilteredRead]
    session_show(reader)
        => reader.session()?;

    /// Signs a browser in for 12 hours, with a link from `quorate web` or an API token.
    ///
    /// The secret is sent only once. The browser then uses a cookie, which is valid only for this host's pages.
    [SignIn] { amend_responses: Some(describe_cookie) }
    session_sign_in(attempt, body: Body) -> Untyped
        => attempt.respond(None, sessions::sign_in(attempt.host.clone(), attempt.address, &body.secret).await)?;

    /// The directories that users can sign in with. Needs no credentials.
    [Public]
    session_ways(api)
        => sessions::sign_in_methods(&*api.host()?);

    /// Signs a browser in as a local or LDAP user.
    [SignIn]
    session_password(attempt, body: Body) -> Untyped
        => {
            let user = audit::known_user(&attempt.host, &body);
            attempt.respond(user, credentials::sign_in(&attempt.host, attempt.address, body).await)?
        };

    /// Signs a client such as `quorate login` in as a local or LDAP user, and returns a bearer token for 12 hours.
    [SignIn]
    session_login(attempt, body: Body)
        => {
            let user = audit::known_user(&attempt.host, &body);
            let outcome = credentials::login(&attempt.host, attempt.address, body).await;
            outcome.inspect_err(|problem| attempt.record_failure(user, problem))?
        };

    /// A local user changes their own password.
    [Reauthenticate]
    session_password_change((reader, attempt), body: Body) -> NoContent("Their other browsers are signed out")
        => {
            reader.set_password(attempt.address, body).await?;
            StatusCode::NO_CONTENT
        };

    /// Starts an OpenID Connect sign-in and returns the provider's URL.
    [Public]
    session_oidc_start(api, body: Body)
        => sessions::start_oidc(&*api.host()?, &body)?;

    /// Completes an OpenID Connect sign-in.
    [SignIn]
    session_oidc(attempt, body: Body) -> Untyped
        => attempt.respond(None, sessions::sign_in_with_oidc_code(&attempt.host, attempt.address, body).await)?;

    /// Ends the session of this browser, or of `quorate login`.
    [FilteredRead]
    session_sign_out(reader, address: Address) -> NoContent("The cookie is no longer valid")
        => {
            reader.sign_out(address).await?;
            (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie("", 0))])
        };

    /// A link that signs one browser in as root, once, within 5 minutes. For root of this host.
    [LocalRoot]
    session_link(api)
        => {
            let host = api.host()?;
            crate::operations::access::deny_on_witness(&host)?;
            sessions::create_sign_in_link(&host)
        };
}

/// A sign-in attempt from an address that is within its rate limit.
pub(super) struct SignInAttempt {
    host: Arc<Host>,
    pub(super) address: IpAddr,
}

impl SignInAttempt {
    pub(super) fn begin(parts: &Parts, api: &Api) -> Result<SignInAttempt, Response> {
        let host = api.host().map_err(Failure::into_response)?;
        let Some(address) = client_address(parts, api).map_err(Failure::into_response)? else {
            let message = "connections on the Unix socket are already root and need no sign-in";
            return Err(Failure::new(Code::BadRequest, message).into_response());
        };
        if let Err((problem, seconds)) = sessions::record_sign_in_attempt(&host, address) {
            audit::record_sign_in_failure(&host, address, None, &problem);
            let failure = Failure::from(problem);
            return Err(([(header::RETRY_AFTER, seconds.to_string())], failure).into_response());
        }
        Ok(SignInAttempt { host, address })
    }

    /// `user` is the existing user that the attempt names. The typed name is not logged: it is sometimes a password.
    fn record_failure(&self, user: Option<Account>, problem: &Problem) {
        // The request for a code is the first step of a sign-in.
        if !problem.is(Code::CodeRequired) {
            let name = user.as_ref().map(Account::as_str);
            tracing::warn!(address = %self.address, user = name, why = problem.detail, "a sign-in was rejected");
            audit::record_sign_in_failure(&self.host, self.address, user, problem);
        }
    }

    fn respond(&self, user: Option<Account>, outcome: Result<NewSession, Problem>) -> Result<Response, Failure> {
        let NewSession { secret, session } = outcome.inspect_err(|problem| self.record_failure(user, problem))?;
        let cookie = cookie(secret.expose(), sessions::seconds_left(&self.host, &session));
        Ok(([(header::SET_COOKIE, cookie)], Json(session)).into_response())
    }
}

/// The session cookie, which scripts cannot read and only this host's pages send.
fn cookie(text: &str, max_age_s: u64) -> String {
    format!("{SESSION_COOKIE}={text}; Path=/; Max-Age={max_age_s}; Secure; HttpOnly; SameSite=Strict")
}

fn describe_cookie(responses: &mut Value) {
    responses["200"]["headers"] = response_header("set-cookie", &format!("`{SESSION_COOKIE}`"));
}
