//! The parts of the admission layer (ADR 61) that need the site's state: the caller whom a request is charged to, the
//! access that it must keep, and the sign-in limit for secrets that are not passwords.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use hostd_api::Problem;
use hostd_node::admission::{AdmittedRequest, RequestKind};
use statemachine::project::OwnedObject;
use statemachine::state::{Scope, UserRole};

use super::project_access::memberships;
use super::{Requester, audit, sessions};
use crate::auth::{Caller, Right};
use crate::host::Host;

/// Charges `request` to its caller, and has it ended when they lose access. This authorizes nothing. `vm` is the VM in
/// the request's path.
pub fn admit(
    requester: &Requester,
    request: &AdmittedRequest,
    kind: RequestKind,
    vm: Option<&str>,
) -> Result<(), Problem> {
    let (member, mut caller) = (&requester.host.member, requester.caller);
    if caller == Caller::Anonymous {
        return Ok(());
    }
    // A capture shows the frames of other guests too, so a role on the VM is not enough.
    if let (RequestKind::Capture, Some(name)) = (kind, vm) {
        let fold = member.current_fold();
        if let Ok((id, _)) = caller.authorized_vm(&fold.state, name) {
            caller = caller.with_scope(&fold.state, fold.state.owner_scope(&OwnedObject::Vm(id)));
        }
    }
    let right = match kind {
        RequestKind::Plain | RequestKind::Subscription => Right::Read,
        RequestKind::Tunnel => Right::Operate,
        RequestKind::Capture | RequestKind::Transfer => Right::Administer,
    };
    let has_right = caller.require(right).is_ok();
    // The disk of a member's transfer is not known yet, so the loss of any of these projects ends it.
    let projects = match kind {
        RequestKind::Transfer if !has_right => memberships(caller, &member.current_fold().state, UserRole::Admin),
        _ => Vec::new(),
    };
    let may_open = has_right || !projects.is_empty();
    // A stream that its operation will deny must not take the capacity of those who may open one.
    let kind = if may_open || right == Right::Read || requester.is_forwarded() { kind } else { RequestKind::Plain };
    // Opening a console writes an audit line.
    if kind == RequestKind::Tunnel {
        charge_write(requester, request)?;
    }
    let weak = Arc::downgrade(member);
    let revalidate = move || -> Result<(), Problem> {
        let member = weak.upgrade().ok_or_else(crate::stream::outlet::shutdown_problem)?;
        let current = caller.revalidate(&member.current_fold().state, member.now_ms())?;
        if has_right {
            current.require(right)?;
        }
        for project in &projects {
            current.with_scope(&member.current_fold().state, Scope::Project(*project)).require(right)?;
        }
        Ok(())
    };
    request.authenticate(&member.caller_name(caller), kind, Box::new(revalidate))
}

/// Limits how fast a caller who is not a site admin adds to the event log and to the journal's audit lines.
pub fn charge_write(requester: &Requester, request: &AdmittedRequest) -> Result<(), Problem> {
    let (member, caller) = (&requester.host.member, requester.caller);
    if !matches!(caller, Caller::User { .. } | Caller::Token { .. }) {
        return Ok(());
    }
    let state = &member.current_fold().state;
    if caller.for_permissions(state, &[]).with_scope(state, Scope::Site).require(Right::Administer).is_ok() {
        return Ok(());
    }
    request.charge_write(&member.caller_name(caller))
}

/// Applies the sign-in limit and its audit to a token or a ticket. `verify` is fast and writes nothing to the log, so
/// only a failure counts.
pub fn rate_limited_sign_in<T>(
    host: &Host,
    address: IpAddr,
    verify: impl FnOnce() -> Result<T, Problem>,
) -> Result<T, Problem> {
    let record_attempt = || sessions::record_sign_in_attempt(host, address).map_err(|(problem, _)| problem);
    let result = match host.sign_ins.is_blocked(address, Instant::now()) {
        true => record_attempt().and_then(|()| verify()),
        false => verify().map_err(|problem| record_attempt().err().unwrap_or(problem)),
    };
    result.inspect_err(|problem| audit::record_sign_in_failure(host, address, None, problem))
}
