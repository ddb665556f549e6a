//! A host whose `hostd.toml` has another address than the log reports that to all other hosts.
//!
//! Its heartbeats still reach the leader, so it is listed as up, but it receives no log entries. The report goes to
//! each host directly and not through the log, because the address change may have cost the site its quorum.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::rows::Message;
use statemachine::reasons;
use statemachine::{HostId, State};
use tokio::time::Instant;

use crate::background::{Pass, PassResult, Task};
use crate::broadcast::{REPORT_INTERVAL, broadcast, report_recipients};
use crate::member::Member;
use crate::peer::kind;

pub fn task(member: Arc<Member>) -> Task {
    Task::new("address-report", REPORT_INTERVAL, member, |member| report(member).boxed()).without_time_scale()
}

async fn report(member: &Member) -> PassResult {
    let Some(address) = changed_address(member, &member.current_fold().state, member.local_host_id()) else {
        return Ok(Pass::Done);
    };
    let is_reporting = |host| member.reported_addresses.get(host, Instant::now()).is_some();
    broadcast(member, &report_recipients(member, is_reporting), kind::ADDRESS, Bytes::from(address)).await
}

pub struct AddressHandler(pub Weak<Member>);

impl PeerHandler for AddressHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let address = std::str::from_utf8(&body).ok().and_then(|text| text.parse::<SocketAddr>().ok());
        let result = match (self.0.upgrade(), address) {
            (Some(member), Some(address)) => {
                member.reported_addresses.record(from, address, Instant::now());
                Ok(Bytes::new())
            }
            (None, _) => Err(RequestRejection::new("this host is stopping")),
            (_, None) => Err(RequestRejection::new("the address report contains no IP address and port")),
        };
        futures::future::ready(result).boxed()
    }
}

/// The address that the host has now, if the log has another.
fn changed_address(member: &Member, state: &State, host: HostId) -> Option<String> {
    let current_address = match host == member.local_host_id() {
        true => member.configured_name_and_address().1.clone(),
        false => member.reported_addresses.get(host, Instant::now())?.to_string(),
    };
    (state.hosts.get(&host)?.address != current_address).then_some(current_address)
}

/// The voters that receive no log entries because of a changed address, and so do not count toward a quorum.
pub fn disconnected_voters(member: &Member, state: &State) -> Vec<HostId> {
    member.raft_view().voters.into_iter().filter(|voter| changed_address(member, state, *voter).is_some()).collect()
}

/// The alarm for a host that runs under another address than the log has.
pub fn alarm(member: &Member, state: &State, host: HostId) -> Option<Message> {
    let (current_address, stored_host) = (changed_address(member, state, host)?, state.hosts.get(&host)?);
    let (name, recorded_address) = (&stored_host.name, &stored_host.address);
    let (role, quorum_note) = match member.raft_view().voters.contains(&host) {
        true => ("voter", format!("; {}", reasons::VOTER_RECEIVES_NO_LOG)),
        false => ("learner", String::new()),
    };
    let cause = reasons::host_address_changed(&name, &current_address, &recorded_address);
    let advice = reasons::record_host_address(&name, &current_address);
    let text = format!("{cause}{quorum_note}; {advice}");
    let params = [
        ("host", name.clone()),
        ("current", current_address),
        ("recorded", recorded_address.clone()),
        ("role", role.to_owned()),
    ];
    Some(Message::new("host-address-changed", params, text))
}
