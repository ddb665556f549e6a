//! The requests between hosts during a network change.

use std::net::{IpAddr, SocketAddr};
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use hostnet::Peer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statemachine::network::{HostNetworkChange, HostNetworkOptions};
use statemachine::state::AdministrativeState;
use statemachine::{HostId, State, codec, view};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::Config;
use crate::member::Member;
use crate::network::blocking;
use crate::peer::kind;

const PEERS_MAX: usize = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Planning runs several programs, and waits for pings.
const PLAN_TIMEOUT: Duration = Duration::from_secs(25);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Append-only.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Whether the change fits the receiving host.
    Plan(HostNetworkChange),
    /// Its addresses, with their MTUs.
    Addresses,
    /// It is to open a new connection to the caller. An existing one may survive a change that blocks new ones.
    ConnectBack,
    /// Replaces `Plan`, which hosts of 0.4 still send for a change without options.
    PlanWithOptions(HostNetworkChange, HostNetworkOptions),
}

/// Validates a change on its host, so that a mistake fails the request and not a trial.
pub async fn check_on_host(
    member: &Member,
    host: HostId,
    change: &HostNetworkChange,
    options: &HostNetworkOptions,
) -> Result<(), String> {
    call(member, host, &Request::PlanWithOptions(change.clone(), options.clone()), PLAN_TIMEOUT).await
}

async fn validate_change(
    member: &Member,
    change: HostNetworkChange,
    options: HostNetworkOptions,
    cluster_address: IpAddr,
) -> Result<(), String> {
    let fold = member.current_fold();
    // In a site of two hosts, the vote moves only with the maintenance.
    let is_active = fold
        .state
        .hosts
        .get(&member.local_host_id())
        .is_some_and(|it| it.administrative == AdministrativeState::Active);
    let quorum_check = if is_active { Ok(()) } else { check_quorum(member, &fold.state) };
    let vlans = super::guest_vlans(&fold.state);
    let planned = blocking(move || hostnet::prepare(&change, &options, cluster_address, &vlans).map(drop));
    planned.await.map_err(|error| error.to_string()).and(quorum_check)
}

/// Whether the site can do without this host. A site whose other hosts are all down has nothing to lose.
pub(super) fn check_quorum(member: &Member, state: &State) -> Result<(), String> {
    let (local_host, voters) = (member.local_host_id(), member.raft_view().voters);
    let is_other_up = |host: &HostId| *host != local_host && view::is_up(state, *host);
    let has_quorum = 2 * voters.iter().filter(|voter| is_other_up(voter)).count() > voters.len();
    match has_quorum || !state.hosts.iter().any(|(host, _)| is_other_up(host)) {
        true => Ok(()),
        false => Err("the site would have no quorum without this host; bring the other voters back online, or in a \
                      site of two hosts, activate the other one"
            .to_owned()),
    }
}

/// Some of the other hosts that are up. Those that Quorate has configured come first, because a new subnet or a larger
/// MTU can be tested only with them.
pub(super) async fn query_peer_addresses(member: &Member, state: &State) -> Result<Vec<(Peer, HostId)>, String> {
    let other_hosts = state.hosts.iter().filter(|(id, _)| **id != member.local_host_id() && view::is_up(state, **id));
    let mut other_hosts: Vec<_> = other_hosts.collect();
    let last_change = |id: &HostId| state.host_networks.get(id).and_then(|it| Some(it.last.as_ref()?.request_seq));
    other_hosts.sort_by_key(|(id, _)| std::cmp::Reverse(last_change(id)));
    let results = join_all(other_hosts.into_iter().take(PEERS_MAX).map(async |(id, host)| {
        let addresses = call(member, *id, &Request::Addresses, CALL_TIMEOUT).await;
        let addresses =
            addresses.map_err(|reason| format!("cannot query the addresses of host {}: {reason}", host.name))?;
        let cluster_address = host.address.parse::<SocketAddr>().map_err(|error| error.to_string())?.ip();
        Ok((Peer { name: host.name.clone(), cluster_address, addresses }, *id))
    }));
    let results: Vec<Result<_, String>> = results.await;
    match results.iter().any(Result::is_ok) {
        true => Ok(results.into_iter().flatten().collect()),
        false => results.into_iter().collect(),
    }
}

/// Succeeds if one of the hosts can connect to this one, or there is none.
pub(super) async fn check_inbound_connectivity(member: &Member, hosts: &[HostId]) -> Result<(), String> {
    let calls = hosts.iter().map(|host| call::<()>(member, *host, &Request::ConnectBack, CALL_TIMEOUT));
    let results = join_all(calls).await;
    match results.first() {
        Some(Err(reason)) if results.iter().all(Result::is_err) => {
            Err(format!("no other host can connect to the host: {reason}"))
        }
        _ => Ok(()),
    }
}

async fn call<T: DeserializeOwned>(
    member: &Member,
    host: HostId,
    request: &Request,
    call_timeout: Duration,
) -> Result<T, String> {
    let response =
        member.node().peer_call(host, kind::HOST_NETWORK, Bytes::from(codec::encode(request)), call_timeout).await;
    let response = response.map_err(|error| format!("its hostd does not respond ({error})"))?;
    codec::decode(&response).map_err(|error| error.to_string())?
}

pub struct HostNetworkHandler {
    member: Weak<Member>,
    cluster_address: IpAddr,
}

impl HostNetworkHandler {
    pub fn new(config: &Config, member: Weak<Member>) -> HostNetworkHandler {
        HostNetworkHandler { member, cluster_address: super::local_address(config) }
    }
}

impl PeerHandler for HostNetworkHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let (member, cluster_address) = (self.member.upgrade(), self.cluster_address);
        async move {
            let member = member.ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let fold = member.current_fold();
            Ok(Bytes::from(match codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))? {
                Request::Plan(_) | Request::PlanWithOptions(..) if fold.state.is_restricted_witness(from) => {
                    codec::encode(&Err::<(), _>(statemachine::reasons::WITNESS_ONLY_VOTES))
                }
                Request::Plan(change) => codec::encode(
                    &validate_change(&member, change, HostNetworkOptions::default(), cluster_address).await,
                ),
                Request::PlanWithOptions(change, options) => {
                    codec::encode(&validate_change(&member, change, options, cluster_address).await)
                }
                Request::Addresses => {
                    codec::encode(&blocking(hostnet::addresses).await.map_err(|error| error.to_string()))
                }
                Request::ConnectBack => {
                    let address = &fold
                        .state
                        .hosts
                        .get(&from)
                        .ok_or_else(|| RequestRejection::new("the caller is no host"))?
                        .address;
                    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address.as_str())).await;
                    let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
                    codec::encode(&connected.map(drop).map_err(|error| format!("TCP to {address}: {error}")))
                }
            }))
        }
        .boxed()
    }
}
