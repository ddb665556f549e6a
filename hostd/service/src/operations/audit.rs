//! Turns a failed request or sign-in into an audit record. Every viewer of the site reads these, so they hold nothing
//! that could be a secret.

use std::net::IpAddr;

use hostd_api::credentials::SignInBody;
use hostd_api::display::printable;
use hostd_api::problem::Code;
use hostd_api::{Problem, find};
use statemachine::command::{Actor, AuditRecord};
use statemachine::event::{RequestFailed, SignInFailed};
use statemachine::state::Account;

use super::Requester;
use crate::audit::RecordClass;
use crate::auth::Caller;
use crate::host::Host;
use crate::sign_in::client_network;

/// A write request that failed.
pub struct FailedRequest<'a> {
    /// `None` if its credentials were rejected.
    pub requester: Option<Requester>,
    pub address: Option<IpAddr>,
    /// The operation without its arguments, such as `POST /v1/vms/{vm}/start`.
    pub operation: String,
    /// The same with its arguments. Only an authenticated caller gets these into the log.
    pub operation_with_arguments: String,
    /// The name or id of the VM that the request is about.
    pub vm: Option<&'a str>,
}

pub fn record_request_failure(host: &Host, request: FailedRequest<'_>, problem: &Problem) {
    let caller = request.requester.map_or(Caller::Anonymous, |requester| requester.caller);
    // Clients retry transient failures, and a forwarded request is recorded by the host that received it first.
    if problem.is_transient() || matches!(caller, Caller::Host(_)) {
        return;
    }
    let (address, reason) = (request.address.map(|address| address.to_string()), audit_reason(problem));
    if caller == Caller::Anonymous {
        let source = request.address.map(|address| client_network(address).to_string()).unwrap_or_default();
        let caller = "anonymous".to_owned();
        let operation = truncate_printable(&request.operation);
        let record = RequestFailed { caller, user: None, address, operation, vm: None, reason };
        host.sign_ins.audit.push(RecordClass::Anonymous, source, AuditRecord::Request(record));
        return;
    }
    let fold = host.member.current_fold();
    let user = match caller.audit_actor(&fold.state, host.member.local_host_id(), None) {
        Actor::User { name, .. } => Some(name),
        _ => None,
    };
    let vm = request.vm.and_then(|name| find::vm(&fold.state, name).ok());
    let (caller, operation) =
        (truncate_printable(&host.member.caller_name(caller)), truncate_printable(&request.operation_with_arguments));
    let record = RequestFailed { caller: caller.clone(), user, address, operation, vm, reason };
    host.sign_ins.audit.push(RecordClass::Authenticated, caller, AuditRecord::Request(record));
}

/// The existing user that a sign-in names. Any other text is not recorded, because it is sometimes a password.
pub fn known_user(host: &Host, body: &SignInBody) -> Option<Account> {
    let suffix = format!("@{}", body.directory);
    let name = Account::user(&format!("{}{suffix}", body.user.trim().trim_end_matches(suffix.as_str()))).ok()?;
    let is_known = host.member.current_fold().state.users.contains(&name);
    is_known.then_some(name)
}

pub fn record_sign_in_failure(host: &Host, address: IpAddr, user: Option<Account>, problem: &Problem) {
    // The detail of a 404 quotes the directory name that the anonymous caller sent.
    let reason = if problem.status == 404 { truncate_printable(&problem.title) } else { audit_reason(problem) };
    let record = SignInFailed { user, address: address.to_string(), reason };
    host.sign_ins.audit.push(RecordClass::SignIn, client_network(address).to_string(), AuditRecord::SignIn(record));
}

/// Errors about permissions and about the state name only objects. Others can quote the request body or the output of a
/// subprocess, so only their title is kept.
fn audit_reason(problem: &Problem) -> String {
    let is_detail_safe_to_log = matches!(problem.status, 401 | 403 | 404 | 409) && !problem.is(Code::StorageFailed);
    truncate_printable(if is_detail_safe_to_log { &problem.detail } else { &problem.title })
}

fn truncate_printable(text: &str) -> String {
    printable(&text[..text.floor_char_boundary(AuditRecord::MAX_TEXT)])
}
