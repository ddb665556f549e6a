//! Automatic certificate renewal. Each host requests a new certificate from the leader after two thirds of its
//! lifetime, and compares its clock with the leader's.
//!
//! - [`task`]: every few seconds, requests the leader's time and the CA certificate and, when due, a new host
//!   certificate for the same key. New certificates are saved and used from the next handshake on.
//! - [`issue`]: the leader's side. The leader also renews the CA certificate, for the same key, and includes it in its
//!   responses.
//! - [`clock`]: the clock skew alarm.
//!
//! Hosts accept each other's certificates regardless of the time (ADR 18), so renewal is never urgent for the site. An
//! expired certificate affects only external API clients.

pub mod issue;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::pki::{CA_LIFETIME_MS, Validity};
use futures::FutureExt;
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::HostId;

use self::clock::ClockSkew;
use self::issue::{RenewalRequest, RenewalResponse};
use crate::background::{Pass, PassResult, Task};
pub use crate::certificates::clock;
use crate::grants::Grants;
use crate::member::Member;
use crate::peer::kind;
use common::causes::error_chain;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

pub fn task(member: Arc<Member>, grants: Arc<Grants>) -> Task {
    let folds = member.node().watch_fold();
    Task::new("certificate-renewal", CHECK_INTERVAL, (member, grants), |(member, grants)| pass(member, grants).boxed())
        // A new API address must be in the certificate before a host serves it.
        .on_change_of(folds, |fold| fold.state.api_address().map(|api| api.address.ip()))
}

async fn pass(member: &Arc<Member>, grants: &Grants) -> PassResult {
    match renew_if_due(member, grants).await {
        Ok(()) => Ok(Pass::Done),
        // Every start begins without a leader, and a lasting absence has its own alarm.
        Err(_) if member.raft_view().leader.is_none() => Ok(Pass::Skipped),
        Err(problem) => Err(problem.detail_with_action()),
    }
}

/// One renewal check: clock skew, the CA certificate and this host's certificate.
pub async fn renew_if_due(member: &Arc<Member>, grants: &Grants) -> Result<(), Problem> {
    let _renewal_guard = member.certificates().renewal_lock.lock().await;
    let result = check_and_renew(member, grants).await;
    member.certificates().record_renewal_error(result.as_ref().err().map(Problem::detail_with_action));
    result
}

async fn check_and_renew(member: &Arc<Member>, grants: &Grants) -> Result<(), Problem> {
    let certificates = member.certificates();
    let leader = member.raft_view().leader.ok_or_else(|| Problem::new(Code::NoLeader, "no leader is known"))?;
    if leader == member.local_host_id() {
        renew_ca(member, grants)?;
    }
    let identity = certificates.identity();
    let request = RenewalRequest { certificate: identity.certificate_pem().to_owned(), csr: None };
    let response = call_leader(member, grants, leader, request.clone()).await?;
    let clocks_agree = check_clocks_agree(member, leader, response.now_ms);
    certificates.install_renewed_ca(&response.ca_certificate).map_err(internal_error)?;

    let addresses = crate::admit::certificate_addresses(&member.current_fold(), member.local_host_id());
    if !issue::is_renewal_due(identity.certificate_pem(), &addresses, response.now_ms).map_err(internal_error)? {
        return Ok(());
    }
    if !clocks_agree {
        let message = "the clocks of this host and the leader differ by more than a day, so neither is trusted";
        return Err(Problem::new(Code::Retry, message).action("correct the wrong clock"));
    }
    let request = RenewalRequest { csr: Some(identity.signing_request().map_err(internal_error)?), ..request };
    let response = call_leader(member, grants, leader, request).await?;
    let certificate =
        response.certificate.ok_or_else(|| Problem::new(Code::Internal, "the leader returned no certificate"))?;
    certificates.install(certificates.identity().ca_pem(), &certificate).map_err(internal_error)?;
    let expires_ms = Validity::from_pem(&certificate).map_err(internal_error)?.not_after_ms;
    tracing::info!(until = %hostd_api::time::of_ms(expires_ms), "renewed this host's certificate with the same key");
    Ok(())
}

/// Logs once when clock skew appears and once when it ends. Returns whether the clocks agree well enough to issue a
/// certificate.
fn check_clocks_agree(member: &Member, leader: HostId, leader_ms: u64) -> bool {
    let local_ms = member.now_ms();
    let name =
        member.current_fold().state.hosts.get(&leader).map_or_else(|| leader.to_string(), |host| host.name.clone());
    let clock_skew = (leader != member.local_host_id()).then(|| ClockSkew::new(name, local_ms, leader_ms));
    let alarm = |clock_skew: &Option<ClockSkew>| clock_skew.as_ref().and_then(|clock_skew| clock_skew.alarm(local_ms));
    let previous_skew = member.certificates().replace_clock_skew(clock_skew.clone());
    match (alarm(&previous_skew), alarm(&clock_skew)) {
        (None, Some(alarm)) => tracing::warn!("{}", alarm.text),
        (Some(_), None) => tracing::info!("the clocks of this host and the leader agree again"),
        _ => {}
    }
    clock_skew.is_none_or(|clock_skew| clock_skew.skew_ms() <= DAY_MS)
}

/// On the leader: renews the CA certificate in the last third of its lifetime, or if it is not valid at the leader's
/// current time.
fn renew_ca(member: &Member, grants: &Grants) -> Result<(), Problem> {
    let now_ms = member.now_ms();
    let certificates = member.certificates();
    let validity = Validity::from_pem(certificates.identity().ca_pem()).map_err(internal_error)?;
    if !validity.is_renewal_due(CA_LIFETIME_MS, now_ms) || issue::is_local_clock_skewed(grants) {
        return Ok(());
    }
    let Some(ca) = member.ca_key_store().load().map_err(internal_error)? else { return Ok(()) };
    certificates
        .install_renewed_ca(ca.renewed(now_ms).map_err(internal_error)?.certificate_pem())
        .map_err(internal_error)
}

async fn call_leader(
    member: &Arc<Member>,
    grants: &Grants,
    leader: HostId,
    request: RenewalRequest,
) -> Result<RenewalResponse, Problem> {
    if leader == member.local_host_id() {
        return issue::handle_request(member, grants, leader, request).await;
    }
    let body = serde_json::to_vec(&request).map_err(internal_error)?;
    let call_result = member.node().peer_call(leader, kind::RENEWAL, Bytes::from(body), REQUEST_TIMEOUT).await;
    let response =
        call_result.map_err(|error| Problem::new(Code::Retry, format!("the leader did not respond: {error}")))?;
    serde_json::from_slice::<Result<RenewalResponse, Problem>>(&response).map_err(internal_error)?
}

fn internal_error(error: impl std::error::Error) -> Problem {
    Problem::new(Code::Internal, error_chain(&error))
}
