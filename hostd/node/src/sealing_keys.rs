//! This host's copy of the keys that decrypt the site's secrets.
//!
//! A recovery can run on any host, and the voters that had the CA key may all be lost by then. So every host but a
//! witness stores the [`SealingKeys`]. Unlike the CA key, they give a host nothing that it cannot request from the
//! leader anyway.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::causes::error_chain;
use consensus::node::PeerHandler;
use consensus::pki::encryption::SealingKeys;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::HostId;
use statemachine::command::{Actor, StorageCommand, StorageReport};
use statemachine::storage::KEY_COPIES_LEVEL;

use crate::background::{Pass, PassResult, Task};
use crate::ca::CaKeyStore;
use crate::member::Member;
use crate::peer::kind;

const SYNC_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub fn task(member: Arc<Member>) -> Task {
    Task::new("sealing-keys", SYNC_INTERVAL, member, |member| sync(member).boxed())
}

/// Fetches the keys if this host lacks them, and records its copy in the log. A removed host deletes its copy.
pub async fn sync(member: &Member) -> PassResult {
    let _guard = member.sealing_keys_lock.lock().await;
    let (local_host, fold, store) = (member.local_host_id(), member.current_fold(), member.ca_key_store());
    if fold.state.removed_hosts.contains(&local_host) || member.node().is_rejected_as_removed() {
        return SealingKeys::delete(store.directory()).map(|()| Pass::Done).map_err(|error| error_chain(&error));
    }
    if fold.state.hosts.get(&local_host).is_none_or(|host| host.is_witness()) {
        return Ok(Pass::Done);
    }
    // A damaged file is replaced.
    if !matches!(store.sealing_keys(), Ok(Some(_))) {
        let Some(keys) = fetch(member).await? else { return Ok(Pass::Skipped) };
        keys.save(store.directory(), member.identity()).map_err(|error| error_chain(&error))?;
    }
    let is_reportable = fold.state.feature_level() >= KEY_COPIES_LEVEL && fold.state.hosts.len() > 1;
    if is_reportable && !fold.state.holds_sealing_keys(local_host) {
        if member.raft_view().leader.is_none() {
            return Ok(Pass::Skipped);
        }
        let report = StorageCommand::Report { host: local_host, report: StorageReport::SealingKeysStored };
        let report_result = member.propose(Actor::Host(local_host), None, report.into()).await;
        report_result.map_err(|problem| {
            format!("cannot report the copy of the sealing keys: {}", problem.detail_with_action())
        })?;
    }
    Ok(Pass::Done)
}

/// `None` if no voter is known that runs a release which serves the keys.
async fn fetch(member: &Member) -> Result<Option<SealingKeys>, String> {
    let (raft, fold) = (member.raft_view(), member.current_fold());
    let serves_keys = |id: &HostId| {
        let host = fold.state.hosts.get(id).filter(|_| *id != member.local_host_id());
        host.is_some_and(|host| !host.is_witness() && host.facts.feature_level >= KEY_COPIES_LEVEL)
    };
    let followers = raft.voters.into_iter().filter(|id| Some(*id) != raft.leader);
    let sources: Vec<_> = raft.leader.into_iter().chain(followers).filter(serves_keys).collect();
    let mut last_error = None;
    for source in sources {
        match member.node().peer_call(source, kind::SEALING_KEYS, Bytes::new(), REQUEST_TIMEOUT).await {
            Ok(text) => match SealingKeys::parse(&String::from_utf8_lossy(&text), member.identity()) {
                Some(keys) => return Ok(Some(keys)),
                None => last_error = Some(format!("host {source} sent keys of another CA")),
            },
            Err(error) => last_error = Some(error.to_string()),
        }
    }
    last_error.map_or(Ok(None), |why| Err(format!("cannot fetch the sealing keys from a voter: {why}")))
}

/// Serves the keys to the hosts of the site.
pub struct SealingKeysHandler(pub CaKeyStore);

impl SealingKeysHandler {
    fn respond(&self, from: HostId) -> Result<Bytes, String> {
        // The node rejects a witness, but only after this host has applied its join.
        if self.0.node().fold().state.hosts.get(&from).is_none_or(|host| host.is_witness()) {
            return Err(format!("sealing key request denied: host {from} is a witness or unknown"));
        }
        let keys = self.0.sealing_keys().map_err(|error| error_chain(&error))?;
        let text = keys.ok_or("this host does not have the sealing keys")?.to_text(self.0.identity());
        text.map(Bytes::from).map_err(|error| error_chain(&error))
    }
}

impl PeerHandler for SealingKeysHandler {
    fn call(&self, from: HostId, _: PeerKind, _: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        std::future::ready(self.respond(from).map_err(RequestRejection::new)).boxed()
    }
}
