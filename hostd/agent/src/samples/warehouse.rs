//! Reports, and charts that span more than a day. `dwhd` serves them on a Unix socket next to its host's hostd socket,
//! and other hosts query the history hosts for it (ADR 87).

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hostd_api::Problem;
use hostd_api::chart::{Chart, HistoryQuery};
use hostd_api::problem::Code;
use hostd_api::report::{ReportRequest, ReportView, WarehouseRequest, WarehouseStatus};
use hostd_api::warehouse::{WarehouseElection, WarehouseState, WarehouseView, history_hosts};
use hostd_node::work_limit::WorkLimit;
use serde::de::DeserializeOwned;
use statemachine::state::Liveness;
use statemachine::{HostId, Seq, State};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::member::Member;
use crate::peer::kind;

const MAX_CONCURRENT_QUERIES: usize = 8;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Leaves `dwhd` the time to report its own timeout.
const REPORT_TIMEOUT: Duration = ReportRequest::TIMEOUT.saturating_add(Duration::from_secs(2));
const RESPONSE_MAX_BYTES: u64 = ReportRequest::RESPONSE_MAX_BYTES as u64;
const PARALLEL_HOSTS_MAX: usize = 16;
/// The last round of a search, after this host, the one that responded last, and the elected ones.
const OTHER_HOSTS_ROUND: usize = 3;
const NO_DWHD_MESSAGE: &str = "the host or its dwhd does not respond; see `systemctl status dwhd` there";
const NO_HOST_MESSAGE: &str = "the host is unreachable; start it, or remove it so that another host is elected";
/// Limits concurrent queries, because `dwhd` handles them sequentially and they share the transport with heartbeats.
static QUERY_SLOTS: WorkLimit = WorkLimit::new("queries to the data warehouse", MAX_CONCURRENT_QUERIES, Duration::ZERO);

/// The id of the host that responded last.
#[derive(Default)]
pub struct WarehouseClient {
    last_used_host: AtomicU64,
}

/// What a report or a chart needs from a warehouse.
#[derive(Clone, Copy)]
struct RequiredCoverage {
    min_seq: Seq,
    from_ms: i64,
    to_ms: i64,
}

impl WarehouseClient {
    pub async fn chart(&self, member: &Member, query: HistoryQuery) -> Result<Chart, Problem> {
        let _slot = QUERY_SLOTS.acquire().await?;
        let to_ms = member.now_ms() as i64;
        let requirement =
            RequiredCoverage { min_seq: Seq(0), from_ms: to_ms - i64::from(query.minutes) * 60_000, to_ms };
        let best_host = self.most_complete(member, requirement).await.map(|(host, _)| host);
        let query = Bytes::from(serde_json::json!(query).to_string());
        if let Some((host, chart)) = query_hosts(member, Vec::from_iter(best_host), query).next().await {
            self.last_used_host.store(host.0, Ordering::Relaxed);
            return Ok(chart);
        }
        Err(unavailable(member, "hosts store only one day of samples, and no host has a responding data warehouse"))
    }

    /// The caller limits the number of concurrent reports.
    pub async fn report(&self, member: &Member, request: ReportRequest) -> Result<ReportView, Problem> {
        let requirement = RequiredCoverage {
            min_seq: member.current_fold().head.seq,
            from_ms: request.from_ms,
            to_ms: request.to_ms,
        };
        let (host, status) = self.most_complete(member, requirement).await.ok_or_else(|| {
            unavailable(member, "cannot create the report, because no host has a responding data warehouse")
        })?;
        self.last_used_host.store(host.0, Ordering::Relaxed);
        let request = Bytes::from(serde_json::json!(WarehouseRequest::Report(request)).to_string());
        let response = member.node().peer_call(host, kind::HISTORY, request, REPORT_TIMEOUT).await;
        let result = response.ok().and_then(|json| serde_json::from_slice::<Result<ReportView, Problem>>(&json).ok());
        let report =
            result.ok_or_else(|| unavailable(member, "the data warehouse stopped responding during the report"))??;
        Ok(ReportView { lag: status.lag(requirement.min_seq, requirement.to_ms.unsigned_abs()), ..report })
    }

    /// The history hosts, and all other hosts whose warehouse responds.
    pub async fn list(&self, member: &Member) -> Result<Vec<WarehouseView>, Problem> {
        let _slot = QUERY_SLOTS.acquire().await?;
        let (fold, now_ms) = (member.current_fold(), member.now_ms());
        let requirement = RequiredCoverage { min_seq: fold.head.seq, from_ms: 0, to_ms: now_ms as i64 };
        let status_by_host: BTreeMap<HostId, WarehouseStatus> =
            statuses(member, candidates(&fold.state, member.local_host_id()), requirement).collect().await;
        let elected = history_hosts(&fold.state);
        let listed = fold.state.hosts.iter().filter(|(id, _)| elected.contains(id) || status_by_host.contains_key(*id));
        let views = listed.map(|(id, host)| {
            let (state, message) = match status_by_host.get(id).map(|status| status.lag(requirement.min_seq, now_ms)) {
                Some(None) => (WarehouseState::Complete, None),
                Some(Some(lag)) => (WarehouseState::Incomplete, Some(lag.message)),
                None if host.liveness == Liveness::Alive => {
                    (WarehouseState::Unavailable, Some(NO_DWHD_MESSAGE.to_owned()))
                }
                None => (WarehouseState::Unavailable, Some(NO_HOST_MESSAGE.to_owned())),
            };
            WarehouseView { host: *id, host_name: host.name.clone(), elected: elected.contains(id), state, message }
        });
        Ok(views.collect())
    }

    /// Whether the warehouse of any host has current usage statistics.
    pub async fn is_recording(&self, member: &Member) -> bool {
        let now_ms = member.now_ms();
        // An empty period, because gaps in the past do not matter.
        let requirement = RequiredCoverage { min_seq: Seq(0), from_ms: now_ms as i64, to_ms: now_ms as i64 };
        let Some((host, status)) = self.most_complete(member, requirement).await else { return false };
        self.last_used_host.store(host.0, Ordering::Relaxed);
        status.lag(requirement.min_seq, now_ms).is_none_or(|lag| lag.statistics_until.is_none())
    }

    /// The first host whose warehouse has the whole period, or else the one that lacks least. All hosts are queried
    /// only as a last resort, because an administrator may have configured a `dwhd` on any of them.
    async fn most_complete(&self, member: &Member, requirement: RequiredCoverage) -> Option<(HostId, WarehouseStatus)> {
        let (fold, local_host, last_used_host) =
            (member.current_fold(), member.local_host_id(), HostId(self.last_used_host.load(Ordering::Relaxed)));
        let (elected, to_ms) = (history_hosts(&fold.state), requirement.to_ms.unsigned_abs());
        let mut rounds: [Vec<HostId>; OTHER_HOSTS_ROUND + 1] = Default::default();
        for host in candidates(&fold.state, local_host) {
            let round = [host == local_host, host == last_used_host, elected.contains(&host)]
                .iter()
                .position(|applies| *applies);
            rounds[round.unwrap_or(OTHER_HOSTS_ROUND)].push(host);
        }
        let mut incomplete: Vec<(HostId, WarehouseStatus)> = Vec::new();
        for (round, hosts) in rounds.into_iter().enumerate() {
            // Every warehouse stores the last commit a few seconds late, which is no reason to query the whole site.
            if round == OTHER_HOSTS_ROUND
                && incomplete.iter().any(|(_, status)| status.lag(status.seq, to_ms).is_none())
            {
                break;
            }
            let mut statuses = statuses(member, hosts, requirement);
            while incomplete.len() < PARALLEL_HOSTS_MAX
                && let Some((host, status)) = statuses.next().await
            {
                if status.lag(requirement.min_seq, to_ms).is_none() {
                    return Some((host, status));
                }
                incomplete.push((host, status));
            }
        }
        incomplete.into_iter().min_by_key(|(_, status)| status.missing_data_rank(requirement.min_seq, to_ms))
    }
}

/// This host and the others that are alive. A witness is not trusted.
fn candidates(state: &State, local_host: HostId) -> Vec<HostId> {
    let usable =
        state.hosts.iter().filter(|(id, it)| **id == local_host || it.liveness == Liveness::Alive && !it.is_witness());
    usable.map(|(id, _)| *id).collect()
}

fn statuses(
    member: &Member,
    hosts: Vec<HostId>,
    requirement: RequiredCoverage,
) -> BoxStream<'_, (HostId, WarehouseStatus)> {
    let (site, RequiredCoverage { min_seq, from_ms, to_ms }) = (member.current_fold().state.site_id(), requirement);
    let request = serde_json::json!(WarehouseRequest::Status { min_seq, from_ms, to_ms }).to_string();
    // A host that has left another site may still have its database.
    query_hosts::<WarehouseStatus>(member, hosts, request.into())
        .filter(move |(_, status)| ready(status.site == Some(site)))
        .boxed()
}

/// The valid responses to `request`, in the order of their arrival.
fn query_hosts<T>(member: &Member, hosts: Vec<HostId>, request: Bytes) -> BoxStream<'_, (HostId, T)>
where
    T: DeserializeOwned + Send + 'static,
{
    let calls = futures::stream::iter(hosts).map(move |host| {
        let request = request.clone();
        async move {
            let json = member.node().peer_call(host, kind::HISTORY, request, RESPONSE_TIMEOUT).await.ok()?;
            Some((host, serde_json::from_slice::<T>(&json).ok()?))
        }
    });
    calls.buffer_unordered(PARALLEL_HOSTS_MAX).filter_map(ready).boxed()
}

fn unavailable(member: &Member, why: &str) -> Problem {
    let hosts = WarehouseElection::of(&member.current_fold().state, member.local_host_id()).history_hosts.join(", ");
    Problem::new(Code::NoWarehouse, why).action(format!(
        "see `systemctl status dwhd` on the history hosts ({hosts}), or on the host that writes to PostgreSQL"
    ))
}

/// Forwards a query to the `dwhd` at this socket.
pub struct HistoryHandler(pub Arc<PathBuf>);

impl PeerHandler for HistoryHandler {
    fn call(&self, _: HostId, _: PeerKind, query: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let socket = self.0.clone();
        let forward = async move {
            let (mut dwhd, mut response) = (UnixStream::connect(&*socket).await?, Vec::new());
            dwhd.write_all(&query).await?;
            dwhd.shutdown().await?;
            tokio::time::timeout(REPORT_TIMEOUT, dwhd.take(RESPONSE_MAX_BYTES).read_to_end(&mut response)).await??;
            io::Result::Ok(Bytes::from(response))
        };
        forward
            .map(|response| {
                response.map_err(|error| RequestRejection::new(format!("dwhd does not respond on this host: {error}")))
            })
            .boxed()
    }
}
