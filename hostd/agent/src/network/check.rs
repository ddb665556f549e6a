//! Runs the probes of `network check` on several hosts at the same time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use overlay::{Overlay, SegmentReport};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statemachine::{HostId, Seq, codec};

use super::networks::{Networks, SharedOverlay, blocking};
use crate::cluster::Cluster;
use crate::peer::kind;

/// Long enough for the probes of all hosts to overlap, although their requests arrive at different times.
const PROBE_DURATION: Duration = Duration::from_secs(3);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
struct Request {
    network: String,
    /// The caller's state, which has the definition that is checked.
    seq: Seq,
    /// `None`: only set the network up. That can take seconds, and would keep the probes from overlapping.
    nonce: Option<[u8; 16]>,
}

/// Returns the report of each host, or why it has none.
pub async fn probe_hosts(
    cluster: &dyn Cluster,
    network: &str,
    seq: Seq,
    hosts: Vec<HostId>,
) -> BTreeMap<HostId, Result<SegmentReport, String>> {
    let call = async |host: HostId, nonce| {
        (
            host,
            call_host(cluster, host, kind::NETWORK_CHECK, &Request { network: network.to_owned(), seq, nonce }).await,
        )
    };
    let mut reports: BTreeMap<_, Result<_, _>> =
        join_all(hosts.into_iter().map(|host| call(host, None))).await.into_iter().collect();
    let ready_hosts: Vec<HostId> = reports.iter().filter(|(_, report)| report.is_ok()).map(|(host, _)| *host).collect();
    if ready_hosts.len() > 1 {
        let nonce = Some(rand::random());
        reports.extend(join_all(ready_hosts.into_iter().map(|host| call(host, nonce))).await);
    }
    reports
}

pub(super) async fn call_host<T: DeserializeOwned>(
    cluster: &dyn Cluster,
    host: HostId,
    kind: PeerKind,
    request: &(impl Serialize + Sync),
) -> Result<T, String> {
    let response = cluster.peer_call(host, kind, Bytes::from(codec::encode(request)), CALL_TIMEOUT).await;
    let response = response.map_err(|error| format!("its hostd does not respond; check that it runs ({error})"))?;
    codec::decode(&response).map_err(|error| error.to_string())?
}

/// Runs `work` on a state that is not older than the caller's.
pub(super) async fn after_catching_up<T: Send + 'static>(
    shared: &Arc<SharedOverlay>,
    seq: Seq,
    work: impl FnOnce(&mut Overlay) -> Result<T, overlay::Error> + Send + 'static,
) -> Result<T, String> {
    let mut fold = shared.fold.clone();
    let caught_up = fold.wait_for(|fold| fold.head.seq >= seq).map(|applied| applied.is_ok());
    let result = match tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await {
        Ok(true) => shared.run(work).await,
        _ => None,
    };
    result.ok_or("it has not caught up with the log; try again")?.map_err(|error| error.to_string())
}

/// Runs this host's probe for another host.
pub struct CheckHandler(pub Networks);

impl PeerHandler for CheckHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let Self(Networks(shared)) = self;
        let shared = shared.clone();
        async move {
            let shared = shared.ok_or_else(|| RequestRejection::new("this host has no networks"))?;
            let Request { network, seq, nonce } =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let probe = after_catching_up(&shared, seq, move |overlay| overlay.segment_probe(&network)).await;
            let report = match (probe, nonce) {
                (Err(reason), _) => Err(reason),
                (Ok(_), None) => Ok(SegmentReport::default()),
                (Ok(probe), Some(nonce)) => {
                    blocking(move || probe.run(nonce, PROBE_DURATION)).await.map_err(|error| error.to_string())
                }
            };
            Ok(Bytes::from(codec::encode(&report)))
        }
        .boxed()
    }
}
