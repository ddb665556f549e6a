//! Charts that span more than a day. `dwhd` serves them on a Unix socket next to its host's hostd socket, and other
//! hosts find that host by querying all hosts.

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
use hostd_node::work_limit::WorkLimit;
use statemachine::HostId;
use statemachine::state::Liveness;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::member::Member;
use crate::peer::kind;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_MAX_BYTES: u64 = 1 << 20;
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
        let problem = Problem::new(
            Code::NoWarehouse,
            "hosts store only one day of samples, and no host has a responding data warehouse",
        );
        Err(problem
            .action("dwhd starts with hostd unless it is masked or uses PostgreSQL: see `systemctl status dwhd`"))
    }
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
            tokio::time::timeout(RESPONSE_TIMEOUT, dwhd.take(RESPONSE_MAX_BYTES).read_to_end(&mut response)).await??;
            io::Result::Ok(Bytes::from(response))
        };
        forward
            .map(|response| {
                response.map_err(|error| RequestRejection::new(format!("dwhd does not respond on this host: {error}")))
            })
            .boxed()
    }
}
