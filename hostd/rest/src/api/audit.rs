//! Middleware that reports failed writes and denied streams to [`crate::operations::audit`].

use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use axum::extract::{FromRequestParts, MatchedPath, RawPathParams, Request};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use hostd_api::Problem;
use hostd_node::admission::RequestKind;

use super::Api;
use super::extract::{DryRunFlag, client_address, site_requester};
use crate::operations::Requester;
use crate::operations::audit::{FailedRequest, record_request_failure};

pub(super) async fn record_failure(api: Api, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or("", MatchedPath::as_str);
    if !is_audited(request.method(), route) {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    let dry_run = DryRunFlag::default();
    parts.extensions.insert(dry_run.clone());
    let mut response = next.run(Request::from_parts(parts.clone(), body)).await;
    let status = response.extensions().get::<Problem>().map(|problem| problem.status);
    let is_recorded = match status {
        _ if !parts.method.is_safe() => !dry_run.0.load(Ordering::Relaxed),
        // A VM on which a user has no role is "not found".
        Some(404) => Requester::from_request_parts(&mut parts, &api).await.is_err(),
        _ => matches!(status, Some(401 | 403)),
    };
    // oVirt's API records a problem that stays in the response, if it fails a write there.
    let problem = if is_recorded { response.extensions_mut().remove::<Problem>() } else { None };
    let (Some(problem), Some(host)) = (problem, api.process.host()) else { return response };

    let address = client_address(&parts, &api).ok().flatten();
    let parameters = RawPathParams::from_request_parts(&mut parts, &api).await.ok();
    // A token's text may have been sent in the place of its id.
    let path = if route.starts_with("/v1/tokens") { route } else { parts.uri.path() };
    let failed = FailedRequest {
        requester: site_requester(&parts, &api).ok(),
        address,
        operation: format!("{} {route}", parts.method),
        operation_with_arguments: format!("{} {path}", parts.method),
        vm: parameters.iter().flatten().find(|(key, _)| *key == "vm").map(|(_, name)| name),
    };
    record_request_failure(&host, failed, &problem);
    response
}

/// The paths whose GET opens a guest or its data.
static AUDITED_READS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let streams =
        super::all_routes().filter(|route| matches!(route.kind(), RequestKind::Tunnel | RequestKind::Transfer));
    streams.map(|route| route.path).chain(["/v1/vms/{vm}/serial-log"]).collect()
});

/// Sign-ins have separate audit records, and a simulation or a preview only reads.
fn is_audited(method: &Method, route: &str) -> bool {
    if method.is_safe() {
        return AUDITED_READS.contains(&route);
    }
    let is_sign_in =
        *method == Method::POST && route.starts_with("/v1/session") && !route.starts_with("/v1/session/totp");
    !is_sign_in && !["/v1/rehearsals", "/v1/imports/preview"].contains(&route)
}

#[cfg(test)]
mod tests {
    use hostd_api::describe::has_request_phrase;

    use super::*;

    #[test]
    fn every_audited_route_has_a_phrase() {
        let audited = crate::api::all_routes().filter(|route| is_audited(&route.method, route.path));
        let operations = audited.map(|route| format!("{} {}", route.method, route.path));
        let missing: Vec<String> = operations.filter(|operation| !has_request_phrase(operation)).collect();
        assert!(missing.is_empty(), "add rows to hostd/api/src/describe/requests.txt for {missing:?}");
    }
}
