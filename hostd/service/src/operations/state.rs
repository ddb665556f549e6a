//! The replicated state as a whole: its snapshot, its digest on each host, and its difference between two moments.

use std::sync::Arc;
use std::time::Duration;

use futures::future;
use hostd_api::Problem;
use hostd_api::diff::{DiffQuery, DiffView};
use hostd_api::digest::{DigestAt, DigestQuery, HostDigest, StateDigest};
use hostd_api::read::ReadQuery;
use hostd_api::snapshot::StateSnapshot;
use statemachine::HostId;

use super::Reader;
use crate::member::Member;
use crate::past;

/// A host that does not respond within this time is shown as unreachable.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The state digest and seq of every reachable host.
pub async fn digests(reader: &Reader, query: &DigestQuery) -> StateDigest {
    let member = &reader.host.member;
    let fold = member.current_fold();
    let queried = fold.state.hosts.iter().filter(|(id, _)| !query.local || **id == member.local_host_id());
    let hosts = future::join_all(queried.map(|(id, host)| host_digest(member.clone(), *id, host.name.clone()))).await;
    StateDigest { hosts }
}

async fn host_digest(member: Arc<Member>, host: HostId, name: String) -> HostDigest {
    if host == member.local_host_id() {
        return HostDigest { host, name, digest: Some(DigestAt::of(&member.current_fold())), unreachable: None };
    }
    let fold = member.current_fold();
    let request = member.peers().get_json::<StateDigest>(&fold, host, "/v1/state/digest?local=true");
    let response = tokio::time::timeout(DIGEST_TIMEOUT, request).await;
    let (digest, unreachable) = match response {
        Ok(Ok(digests)) => (digests.hosts.into_iter().find(|it| it.host == host).and_then(|it| it.digest), None),
        Ok(Err(problem)) => (None, Some(problem.detail_with_action())),
        Err(_) => (None, Some(format!("it did not respond within {} s", DIGEST_TIMEOUT.as_secs()))),
    };
    HostDigest { host, name, digest, unreachable }
}

/// The whole state, with secrets redacted.
pub async fn snapshot(reader: &Reader, query: &ReadQuery) -> Result<StateSnapshot, Problem> {
    Ok(StateSnapshot::of(&*reader.host.member.read(query).await?))
}

pub async fn diff(reader: &Reader, query: DiffQuery) -> Result<DiffView, Problem> {
    let (before, after) = past::folds_at(reader.host.member.node(), query.from, query.to).await?;
    Ok(DiffView::of(&before, &after))
}
