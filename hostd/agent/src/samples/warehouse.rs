//! Reports, and charts that span more than a day. `dwhd` serves them on a Unix socket next to its host's hostd socket,
//! and other hosts find that host by querying all hosts.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hostd_api::Problem;
use hostd_api::chart::{Chart, HistoryQuery};
use hostd_api::problem::Code;
use hostd_api::report::{ReportLag, ReportRequest, ReportView, WarehouseRequest, WarehouseStatus};
use hostd_node::work_limit::WorkLimit;
use statemachine::HostId;
use statemachine::state::Liveness;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::member::Member;
use crate::peer::kind;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Leaves `dwhd` the time to report its own timeout.
const REPORT_TIMEOUT: Duration = ReportRequest::TIMEOUT.saturating_add(Duration::from_secs(2));
const RESPONSE_MAX_BYTES: u64 = ReportRequest::RESPONSE_MAX_BYTES as u64;
const PARALLEL_HOSTS_MAX: usize = 16;
/// Limits concurrent queries, because `dwhd` handles them sequentially and they share the transport with heartbeats.
static QUERY_SLOTS: WorkLimit = WorkLimit::new("queries to the data warehouse", 8, Duration::ZERO);

/// The id of the host that responded last.
#[derive(Default)]
pub struct Warehouse(AtomicU64);

impl Warehouse {
    pub async fn chart(&self, member: &Member, query: HistoryQuery) -> Result<Chart, Problem> {
        let _slot = QUERY_SLOTS.acquire().await?;
        let query = Bytes::from(serde_json::json!(query).to_string());
        let last = HostId(self.0.load(Ordering::Relaxed));
        let fold = member.fold();
        let alive = fold.state.hosts.iter().filter(|(_, host)| host.liveness == Liveness::Alive).map(|(id, _)| *id);
        let (first, others): (Vec<HostId>, Vec<HostId>) = alive.partition(|host| *host == last);
        for hosts in [first, others] {
            let calls = futures::stream::iter(hosts).map(|host| {
                member.node().peer_call(host, kind::HISTORY, query.clone(), RESPONSE_TIMEOUT).map(move |it| (host, it))
            });
            let mut responses = calls.buffer_unordered(PARALLEL_HOSTS_MAX);
            while let Some((host, response)) = responses.next().await {
                if let Some(chart) = response.ok().and_then(|json| serde_json::from_slice(&json).ok()) {
                    self.0.store(host.0, Ordering::Relaxed);
                    return Ok(chart);
                }
            }
        }
        Err(unavailable("hosts store only one day of samples, and no host has a responding data warehouse"))
    }

    /// The caller limits the number of concurrent reports.
    pub async fn report(&self, member: &Member, request: ReportRequest) -> Result<ReportView, Problem> {
        let found = self.most_current(member, request.to_ms.unsigned_abs()).await;
        let (host, lag) = found
            .ok_or_else(|| unavailable("cannot create the report, because no host has a responding data warehouse"))?;
        self.0.store(host.0, Ordering::Relaxed);
        let request = Bytes::from(serde_json::json!(WarehouseRequest::Report(request)).to_string());
        let response = member.node().peer_call(host, kind::HISTORY, request, REPORT_TIMEOUT).await;
        let result = response.ok().and_then(|json| serde_json::from_slice::<Result<ReportView, Problem>>(&json).ok());
        let report = result.ok_or_else(|| unavailable("the data warehouse stopped responding during the report"))??;
        Ok(ReportView { lag, ..report })
    }

    /// The first host whose warehouse is up to date, or else the one that lags least. A report is too expensive to
    /// request from all hosts, and a witness is not trusted.
    async fn most_current(&self, member: &Member, to_ms: u64) -> Option<(HostId, Option<ReportLag>)> {
        let (fold, own, last) = (member.fold(), member.own(), HostId(self.0.load(Ordering::Relaxed)));
        let request = Bytes::from(serde_json::json!(WarehouseRequest::Status { min_seq: fold.head.seq }).to_string());
        let (previous, others): (Vec<HostId>, Vec<HostId>) = fold
            .state
            .hosts
            .iter()
            .filter(|(id, host)| **id != own && host.liveness == Liveness::Alive && !fold.state.is_witness(**id))
            .map(|(id, _)| *id)
            .partition(|id| *id == last);
        let mut lagging = Vec::new();
        for hosts in [vec![own], previous, others] {
            let calls = futures::stream::iter(hosts).map(|host| {
                member
                    .node()
                    .peer_call(host, kind::HISTORY, request.clone(), RESPONSE_TIMEOUT)
                    .map(move |it| (host, it))
            });
            let mut responses = calls.buffer_unordered(PARALLEL_HOSTS_MAX);
            while lagging.len() < PARALLEL_HOSTS_MAX
                && let Some((host, response)) = responses.next().await
            {
                let status = response.ok().and_then(|json| serde_json::from_slice::<WarehouseStatus>(&json).ok());
                // A host that has left another site may still have its database.
                let Some(status) = status.filter(|it| it.site == Some(fold.state.site_id())) else { continue };
                match status.lag(fold.head.seq, to_ms) {
                    None => return Some((host, None)),
                    lag => lagging.push((status, host, lag)),
                }
            }
        }
        lagging.into_iter().max_by_key(|(it, ..)| (it.seq, it.statistics_until_ms)).map(|(_, host, lag)| (host, lag))
    }
}

fn unavailable(why: &str) -> Problem {
    Problem::new(Code::NoWarehouse, why)
        .action("dwhd starts with hostd unless it is masked or uses PostgreSQL: see `systemctl status dwhd`")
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
