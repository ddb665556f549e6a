//! The site's side of a join: the leader consumes the join token and signs the new host's certificate.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::pki::{SiteCa, request_fingerprint};
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::problem::Code;
use hostd_api::site::{HostJoinRequest, HostJoinResponse, Peer};
use hostd_api::token_text::TokenTextError;
use hostd_api::{JoinToken, Problem, time};
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Decision;
use statemachine::rejection::{Rejection, TokenFault};
use statemachine::state::Created;
use statemachine::{Fold, HostId};

use crate::member::Member;
use crate::peer::kind;
use crate::work_limit::WorkLimit;
use common::causes::error_chain;

const CONCURRENT_JOINS_MAX: usize = 16;

const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Anonymous clients start joins, and each forwarded one takes a stream of the connection that carries heartbeats.
static JOIN_LIMIT: WorkLimit = WorkLimit::new("joins", CONCURRENT_JOINS_MAX, Duration::from_secs(5));

/// Handles a join request on this host if it is the leader, and otherwise forwards it to the leader.
pub async fn handle_join(member: &Arc<Member>, request: HostJoinRequest) -> Result<HostJoinResponse, Problem> {
    check_join_request(member, &request)?;
    let _slot = JOIN_LIMIT.acquire().await?;
    match member.raft_view().leader {
        Some(leader) if leader == member.local_host_id() => admit(member, request).await,
        Some(leader) => forward(member, leader, &request).await,
        None => {
            Err(Problem::new(Code::NoLeader, "cannot join the site: it has no leader").action("try again in a second"))
        }
    }
}

async fn forward(member: &Member, leader: HostId, request: &HostJoinRequest) -> Result<HostJoinResponse, Problem> {
    let internal_error = |error: serde_json::Error| Problem::new(Code::Internal, error.to_string());
    let body = serde_json::to_vec(request).map_err(internal_error)?;
    let call_result = member.node().peer_call(leader, kind::JOIN, Bytes::from(body), FORWARD_TIMEOUT).await;
    let response =
        call_result.map_err(|error| Problem::new(Code::Retry, format!("the leader did not respond: {error}")))?;
    serde_json::from_slice::<Result<HostJoinResponse, Problem>>(&response).map_err(internal_error)?
}

/// Checks that the token belongs to this site and that the CSR matches the candidate's key. Writes nothing to the log.
fn check_join_request(member: &Member, request: &HostJoinRequest) -> Result<JoinToken, Problem> {
    let bad_request = |message: String| Problem::new(Code::BadRequest, message);
    let token = JoinToken::from_text(request.token.expose()).map_err(|error| bad_request(error.to_string()))?;
    if token.site != member.site() {
        let error = TokenTextError::Foreign { theirs: token.site, ours: member.site() };
        return Err(Problem::new(Code::Forbidden, error.to_string()));
    }
    let key_fingerprint = request_fingerprint(&request.csr).map_err(|error| bad_request(error_chain(&error)))?;
    match key_fingerprint == request.candidate.public_key {
        true => Ok(token),
        false => Err(bad_request("the certificate signing request does not match the joining host's key".to_owned())),
    }
}

async fn admit(member: &Arc<Member>, request: HostJoinRequest) -> Result<HostJoinResponse, Problem> {
    let token = check_join_request(member, &request)?;
    // A recovered witness is the only voter. If a host joined before it has reported its capacity, it could neither
    // decide commands nor hand over.
    if member.current_fold().state.is_witness(member.local_host_id()) {
        let problem = Problem::new(Code::Retry, "cannot join the site: its leader is a witness");
        return Err(problem.action("try again in a few seconds"));
    }
    let command = Command::HostJoin { secret_hash: token.secret.hash(), candidate: request.candidate.clone() };
    // The caller is not authenticated yet and must not put load on the log, so invalid joins are rejected before the
    // proposal.
    let proposal = Request {
        actor: Actor::JoiningHost,
        origin: member.local_host_id(),
        idempotency: None,
        command: command.clone(),
    };
    let (fold, now_ms) = (member.read_linearizable().await?, member.now_ms());
    if let Decision::Rejected(why) = fold.decide(&proposal, now_ms) {
        return Err(join_error(&fold, &why, &token.secret.hash(), now_ms));
    }
    let ca = load_or_fetch_ca(member).await?;
    let response = member.propose(Actor::JoiningHost, None, command).await?;
    let Some(Created::Host(host)) = response.created else {
        return Err(Problem::new(Code::Internal, "the join was committed but returned no host id"));
    };
    // The addresses come from the log, or a repeated or concurrent join would get a certificate for any address.
    let fold_after_join = member.read_linearizable().await?;
    let addresses = certificate_addresses(&fold_after_join, host);
    let issued = ca
        .sign_request(&request.csr, host, &addresses, member.now_ms())
        .map_err(|error| Problem::new(Code::BadRequest, error_chain(&error)))?;
    let command = Command::CertificateIssue {
        host,
        serial: issued.serial,
        fingerprint: issued.fingerprint,
        not_after_ms: issued.not_after_ms,
    };
    member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await?;
    tracing::info!(%host, name = request.candidate.name, "host joined");
    let fold = member.current_fold();
    Ok(HostJoinResponse {
        site: member.site(),
        site_name: fold.state.site.as_ref().map(|site| site.name.clone()).unwrap_or_default(),
        host,
        certificate: issued.certificate_pem,
        ca_certificate: ca.certificate_pem().to_owned(),
        peers: peers(&fold, host),
    })
}

/// The IP addresses that the host's certificate must name: its own in the log, and the site's API address.
/// A witness never holds that address, and must not be able to impersonate it.
pub(crate) fn certificate_addresses(fold: &Fold, host: HostId) -> Vec<IpAddr> {
    let host_address = fold.state.hosts.get(&host).and_then(|host| host.address.parse::<SocketAddr>().ok());
    let api_address = fold.state.api_address().filter(|_| !fold.state.is_witness(host));
    host_address
        .into_iter()
        .chain(api_address.map(|api_address| api_address.address))
        .map(|address| address.ip())
        .collect()
}

/// A wrong clock makes a token expire early, so the error for an expired token includes both times.
fn join_error(fold: &Fold, why: &Rejection, secret_hash: &[u8; 32], now_ms: u64) -> Problem {
    let problem = Problem::from(why);
    match (why, fold.state.token_by_hash(secret_hash)) {
        (Rejection::TokenRefused { fault: TokenFault::Expired }, Some((_, token))) => {
            let (expired_at, now) = (time::of_ms(token.expires_ms), time::of_ms(now_ms));
            problem.action(format!(
                "the token expired at {expired_at} and the leader's clock reads {now}; if the clock is wrong, correct \
                     it first"
            ))
        }
        _ => problem,
    }
}

/// Loads or fetches the CA key. Called before the token is consumed, so that a join never starts if it cannot get a
/// certificate.
pub(crate) async fn load_or_fetch_ca(member: &Member) -> Result<SiteCa, Problem> {
    let internal_error = |error| Problem::new(Code::Internal, error_chain(&error));
    if let Some(ca) = member.ca_key_store().load().map_err(internal_error)? {
        return Ok(ca);
    }
    member.ca_key_store().fetch().await.map_err(internal_error)?.ok_or_else(|| {
        let problem = Problem::new(Code::Retry, "the leader does not have the CA key yet");
        problem.action("try again in a few seconds; if the error persists, restore identity/ca.key on a voter")
    })
}

/// Omits a witness, because the new host pulls the log from these peers before it knows their roles.
fn peers(fold: &Fold, new_host: HostId) -> Vec<Peer> {
    let other_hosts = fold.state.hosts.iter().filter(|(id, host)| **id != new_host && !host.is_witness());
    other_hosts.map(|(id, host)| Peer { host: *id, name: host.name.clone(), address: host.address.clone() }).collect()
}

/// Handles join requests that other hosts forward.
pub struct JoinHandler(pub Weak<Member>);

impl PeerHandler for JoinHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let member = self.0.clone();
        async move {
            let member = member.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let request: HostJoinRequest =
                serde_json::from_slice(&body).map_err(|_| RequestRejection::new("malformed join request"))?;
            // Never forwarded again, so a join cannot loop between hosts that disagree about the leader.
            let response = match member.raft_view().leader == Some(member.local_host_id()) {
                true => admit(&member, request).await,
                false => {
                    Err(Problem::new(Code::Retry, "the leader changed while the join request was being forwarded"))
                }
            };
            serde_json::to_vec(&response).map(Bytes::from).map_err(RequestRejection::new)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use statemachine::network::{ApiAddress, ApiPhase};
    use statemachine::state::Capacity;
    use statemachine::{Seq, SiteId};

    use super::*;
    use crate::test_site::Site;

    /// The second of the three hosts is the witness.
    fn site_with_witness() -> (Fold, [HostId; 3]) {
        let site = Site::with_hosts(3);
        let mut fold = site.current_fold();
        fold.state.hosts.update(&site.hosts[1], |host| host.facts.capacity = Capacity::WITNESS);
        (fold, [0, 1, 2].map(|index: usize| site.hosts[index]))
    }

    #[test]
    fn the_certificate_of_a_witness_omits_the_api_address() {
        let (mut fold, [host, witness, _]) = site_with_witness();
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let address = SocketAddr::new(ip(99), 7443);
        let api = ApiAddress { address, holder: None, since: Seq(1), phase: ApiPhase::Active, failed_hosts: [].into() };
        fold.state.api_addresses.insert(SiteId::default(), api);
        assert_eq!(certificate_addresses(&fold, host), [ip(1), ip(99)]);
        assert_eq!(certificate_addresses(&fold, witness), [ip(2)]);
    }

    #[test]
    fn the_first_peers_of_a_new_host_omit_the_witness() {
        let (fold, [host, _, joined]) = site_with_witness();
        assert_eq!(peers(&fold, joined).iter().map(|peer| peer.host).collect::<Vec<_>>(), [host]);
    }
}
