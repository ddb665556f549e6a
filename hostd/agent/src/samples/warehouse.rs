//! Charts of more than a day. `dwhd` has them, and answers on a socket beside that of its host's hostd; other hosts find that host by asking.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, Refusal};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hostd_api::Problem;
use hostd_api::chart::{Chart, HistoryQuestion};
use hostd_api::problem::Code;
use statemachine::HostId;
use statemachine::state::Liveness;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;

use crate::member::Member;
use crate::peer::kind;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_MAX_BYTES: u64 = 1 << 20;
const HOSTS_AT_ONCE: usize = 16;
/// `dwhd` answers one after the other, and heartbeats share the way to it.
static ASKED_AT_ONCE: Semaphore = Semaphore::const_new(8);

/// The id of the host that answered last.
#[derive(Default)]
pub struct Warehouse(AtomicU64);

impl Warehouse {
    pub async fn chart(&self, member: &Member, question: HistoryQuestion) -> Result<Chart, Problem> {
        let busy = |_| Problem::new(Code::Busy, "many ask the warehouse at once").action("try again in a moment");
        let _turn = ASKED_AT_ONCE.try_acquire().map_err(busy)?;
        let question = Bytes::from(serde_json::json!(question).to_string());
        let last = HostId(self.0.load(Ordering::Relaxed));
        let fold = member.fold();
        let alive = fold.state.hosts.iter().filter(|(_, host)| host.liveness == Liveness::Alive).map(|(id, _)| *id);
        let (first, others): (Vec<HostId>, Vec<HostId>) = alive.partition(|host| *host == last);
        for hosts in [first, others] {
            let asked = futures::stream::iter(hosts).map(|host| {
                member.node().peer_call(host, kind::HISTORY, question.clone(), ANSWER_WITHIN).map(move |it| (host, it))
            });
            let mut answers = asked.buffer_unordered(HOSTS_AT_ONCE);
            while let Some((host, answer)) = answers.next().await {
                if let Some(chart) = answer.ok().and_then(|json| serde_json::from_slice(&json).ok()) {
                    self.0.store(host.0, Ordering::Relaxed);
                    return Ok(chart);
                }
            }
        }
        let problem = Problem::new(Code::NoWarehouse, "hosts remember a day, and on none of them a warehouse answers");
        Err(problem
            .action("dwhd starts with hostd unless it is masked or uses PostgreSQL: see `systemctl status dwhd`"))
    }
}

/// Passes a question on to the `dwhd` at this socket.
pub struct HistoryHandler(pub Arc<PathBuf>);

impl PeerHandler for HistoryHandler {
    fn call(&self, _: HostId, _: PeerKind, question: Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let socket = self.0.clone();
        let ask = async move {
            let (mut dwhd, mut answer) = (UnixStream::connect(&*socket).await?, Vec::new());
            dwhd.write_all(&question).await?;
            dwhd.shutdown().await?;
            tokio::time::timeout(ANSWER_WITHIN, dwhd.take(ANSWER_MAX_BYTES).read_to_end(&mut answer)).await??;
            io::Result::Ok(Bytes::from(answer))
        };
        ask.map(|answer| answer.map_err(|error| Refusal::new(format!("no dwhd answers here: {error}")))).boxed()
    }
}
