//! Records the failures that `/v1` would record, if the request failed before it reached an audited `/v1` operation.

use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use ovirt::ROOT;

use super::backend::Client;
use super::images;
use crate::operations::access::RequestScope;
use crate::operations::audit::{FailedRequest, record_request_failure};

/// What the `/v1` requests of one oVirt request have shown.
#[derive(Default)]
pub(super) struct AuditContext(Mutex<AuditState>);

#[derive(Default)]
struct AuditState {
    token: Option<SecretText>,
    last_problem: Option<Problem>,
    is_recorded: bool,
}

impl AuditContext {
    fn lock(&self) -> MutexGuard<'_, AuditState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record_response(&self, token: &SecretText, is_sign_in: bool, response: &Response) {
        let mut audit_state = self.lock();
        audit_state.token = Some(token.clone());
        // `/v1` records each failed sign-in, and takes the problem out of any other response that it records.
        match response.extensions().get::<Problem>() {
            Some(problem) if !is_sign_in => audit_state.last_problem = Some(problem.clone()),
            _ => audit_state.is_recorded |= !response.status().is_success(),
        }
    }

    pub(super) fn record_problem(&self, problem: &Problem) {
        self.lock().last_problem = Some(problem.clone());
    }
}

/// `status` is that of the response to a request for the API or for an image.
pub(super) fn record_failure(client: &Client, parts: &Parts, status: u16) {
    let (method, path) = (&parts.method, parts.uri.path());
    let is_image = path.starts_with(images::PREFIX);
    let is_write = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE].contains(method);
    let is_audited = if is_write { status >= 400 } else { is_image && method.is_safe() && matches!(status, 401 | 403) };
    let AuditState { token, last_problem, is_recorded } = std::mem::take(&mut *client.audit.lock());
    if !is_audited || is_recorded {
        return;
    }
    // A ticket is a secret, and a matrix parameter may be one.
    let (route, path) = match is_image {
        true => ("/images/{ticket}", "/images/{ticket}"),
        false => (ROOT, path.split(';').next().unwrap_or(ROOT)),
    };
    let failed_request = FailedRequest {
        requester: token.and_then(|token| client.with_token(token.expose()).requester(RequestScope::default()).ok()),
        address: Some(client.address),
        operation: format!("{method} {route}"),
        operation_with_arguments: format!("{method} {path}"),
        vm: path.split('/').skip_while(|segment| *segment != "vms").nth(1),
    };
    // A translation also makes reads that are expected to fail.
    let cause = last_problem.filter(|problem| [status, 401].contains(&problem.status));
    record_request_failure(&client.server.host, failed_request, &cause.unwrap_or_else(|| generic_problem(status)));
}

/// The text of a fault can quote the request body, so only its status is recorded.
fn generic_problem(status: u16) -> Problem {
    let code = match status {
        401 => Code::Unauthenticated,
        403 => Code::Forbidden,
        404 => Code::NotFound,
        413 => Code::BodyTooLarge,
        500 | 502 => Code::Internal,
        503 | 504 => Code::Retry,
        _ => Code::BadRequest,
    };
    let reason = StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
    Problem { status, ..Problem::new(code, reason.unwrap_or_default()) }
}
