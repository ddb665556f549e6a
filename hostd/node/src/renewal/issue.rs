//! The leader's side of renewal: it returns its time and the CA certificate, and signs new host certificates.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::pki::{HOST_LIFETIME_MS, PkiError, Validity, request_fingerprint};
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use serde::{Deserialize, Serialize};
use statemachine::HostId;
use statemachine::command::{Actor, Command};
use x509_parser::extensions::GeneralName;

use super::{DAY_MS, internal_error};
use crate::admit;
use crate::grants::Grants;
use crate::member::Member;

/// A host's renewal request to the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewalRequest {
    /// The host's current certificate, as PEM.
    pub certificate: String,
    /// A CSR for the host's key. Without one, the host only queries the time and the CA certificate.
    #[serde(default)]
    pub csr: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewalResponse {
    /// The leader's wall clock.
    pub now_ms: u64,
    pub ca_certificate: String,
    #[serde(default)]
    pub certificate: Option<String>,
}

/// Handles a request from `host`, which its connection has authenticated.
pub async fn handle_request(
    member: &Arc<Member>,
    grants: &Grants,
    host: HostId,
    request: RenewalRequest,
) -> Result<RenewalResponse, Problem> {
    let certificate = match &request.csr {
        Some(csr) => Some(issue_certificate(member, grants, host, &request.certificate, csr).await?),
        None => None,
    };
    let ca_certificate = member.certificates().identity().ca_pem().to_owned();
    Ok(RenewalResponse { now_ms: member.now_ms(), ca_certificate, certificate })
}

async fn issue_certificate(
    member: &Arc<Member>,
    grants: &Grants,
    host: HostId,
    current_pem: &str,
    csr: &str,
) -> Result<String, Problem> {
    if is_local_clock_skewed(grants) {
        return Err(Problem::new(Code::Retry, "the leader's clock differs from most hosts' by more than a day")
            .action("correct it (`timedatectl set-ntp true`)"));
    }
    let fold = member.current_fold();
    let stored_host = fold.state.hosts.get(&host);
    let stored_host =
        stored_host.ok_or_else(|| Problem::new(Code::Retry, format!("host {host} is not known here yet")))?;
    // The log is authoritative for the host's key.
    if request_fingerprint(csr).map_err(internal_error)? != stored_host.public_key {
        let message =
            format!("the certificate signing request does not match the key that {} joined with", stored_host.name);
        return Err(Problem::new(Code::Forbidden, message));
    }
    let (now_ms, addresses) = (member.now_ms(), admit::certificate_addresses(&fold, host));
    let has_newest =
        stored_host.certificate.as_ref().is_some_and(|newest| fingerprint(current_pem) == Some(newest.fingerprint));
    // A host whose certificate is older than the one in the log missed the previous response, so it gets another.
    if has_newest && !is_renewal_due(current_pem, &addresses, now_ms).map_err(internal_error)? {
        return Err(Problem::new(
            Code::Forbidden,
            format!("the certificate of {} is not due for renewal", stored_host.name),
        ));
    }
    let issued =
        admit::load_or_fetch_ca(member).await?.sign_request(csr, host, &addresses, now_ms).map_err(internal_error)?;
    let command = Command::CertificateIssue {
        host,
        serial: issued.serial,
        fingerprint: issued.fingerprint,
        not_after_ms: issued.not_after_ms,
    };
    member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await?;
    Ok(issued.certificate_pem)
}

/// Whether the leader's clock is the wrong one. This needs at least three hosts to compare.
pub(super) fn is_local_clock_skewed(grants: &Grants) -> bool {
    grants.clock_error_ms().is_some_and(|error_ms| error_ms.unsigned_abs() > DAY_MS)
}

/// Whether the certificate needs renewal: it is in the last third of its lifetime, is not currently valid, or lacks one
/// of the addresses.
pub(super) fn is_renewal_due(pem: &str, addresses: &[IpAddr], now_ms: u64) -> Result<bool, PkiError> {
    let covers_addresses = addresses.iter().all(|address| has_ip_san(pem, *address));
    Ok(!covers_addresses || Validity::from_pem(pem)?.is_renewal_due(HOST_LIFETIME_MS, now_ms))
}

fn has_ip_san(pem: &str, address: IpAddr) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(pem.as_bytes()) else { return false };
    let Ok(certificate) = pem.parse_x509() else { return false };
    let octets = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    names.value.general_names.iter().any(|name| matches!(name, GeneralName::IPAddress(it) if *it == octets))
}

fn fingerprint(pem: &str) -> Option<statemachine::state::Fingerprint> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    Some(consensus::pki::certificate_fingerprint(&pem.contents))
}

/// Handles renewal requests while this host is the leader.
pub struct RenewalHandler {
    pub member: Weak<Member>,
    pub grants: Arc<Grants>,
}

impl PeerHandler for RenewalHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let (member, grants) = (self.member.clone(), self.grants.clone());
        async move {
            let member = member.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let request: RenewalRequest =
                serde_json::from_slice(&body).map_err(|_| RequestRejection::new("malformed renewal request"))?;
            let response = match member.raft_view().leader == Some(member.local_host_id()) {
                true => handle_request(&member, &grants, from, request).await,
                false => Err(Problem::new(Code::Retry, "the leader has changed")),
            };
            serde_json::to_vec(&response).map(Bytes::from).map_err(RequestRejection::new)
        }
        .boxed()
    }
}
