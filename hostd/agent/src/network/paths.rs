//! Measures the paths of this host's networks with its synthetic guests: periodically, and for `network check`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use overlay::{PathMonitor, PathProbe, ProbeScope};
use serde::{Deserialize, Serialize};
use statemachine::command::TrafficCommand;
use statemachine::network::PathResult;
use statemachine::{HostId, Seq, codec};

use super::check::{after_catching_up, call_host};
use super::networks::{Networks, SharedOverlay, blocking};
use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::peer::kind;
use crate::text;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn task(shared: Arc<SharedOverlay>, cluster: Arc<dyn Cluster>) -> Task {
    Task::new("network-paths", INTERVAL, (shared, cluster, None::<PathMonitor>), |(shared, cluster, monitor)| {
        measure(shared, &**cluster, monitor).boxed()
    })
    .without_time_scale()
}

async fn measure(shared: &Arc<SharedOverlay>, cluster: &dyn Cluster, monitor: &mut Option<PathMonitor>) -> PassResult {
    let (host, fold) = (shared.host, cluster.fold());
    let reported = fold.state.path_failures.get(&host).cloned().unwrap_or_default();
    let is_participant = fold.state.has_networks() && fold.state.host_overlays.contains(&host);
    if !is_participant && reported.is_empty() {
        return Ok(Pass::Done);
    }
    let Some((networks, errors)) = shared.run(|overlay| overlay.prepare_probes()).await else {
        return Ok(Pass::Skipped);
    };
    let monitor = monitor.get_or_insert_with(|| PathMonitor::from_report(&reported));
    let mut errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    for network in monitor.next_round(&networks) {
        let name = network.clone();
        // The network may have been removed or have failed meanwhile.
        let Some(Ok(probe)) = shared.run(move |overlay| overlay.path_probe(&name, ProbeScope::Monitor)).await else {
            continue;
        };
        match run_probe(shared, network.clone(), probe).await {
            Ok(results) => monitor.record(&network, &results),
            Err(error) => errors.push(error),
        }
    }
    let failures = monitor.report();
    if failures != reported {
        background::report(cluster, "the paths of the networks", TrafficCommand::ReportPaths { host, failures }.into())
            .await?;
    }
    errors.first().map_or(Ok(Pass::Done), |error| Err(format!("cannot probe a network: {error}")))
}

async fn run_probe(shared: &Arc<SharedOverlay>, network: String, probe: PathProbe) -> Result<Vec<PathResult>, String> {
    let mut results = blocking(move || probe.run()).await.map_err(|error| error.to_string())?;
    // The names of other programs' chains are part of the details.
    results.iter_mut().for_each(|it| it.detail = text::one_line(&it.detail, PathResult::MAX_TEXT_BYTES));
    let results_copy = results.clone();
    shared.run(move |overlay| overlay.record_path_results(&network, &results_copy)).await;
    Ok(results)
}

#[derive(Serialize, Deserialize)]
struct Request {
    network: String,
    /// The caller's state, which has the definition that is checked.
    seq: Seq,
    hosts: BTreeSet<HostId>,
    /// Otherwise the host only sets up the synthetic guest, which the probes of its peers need.
    is_measured: bool,
}

/// Returns the results of each host, or why it has none.
pub async fn check_paths(
    cluster: &dyn Cluster,
    network: &str,
    seq: Seq,
    hosts: BTreeSet<HostId>,
) -> BTreeMap<HostId, Result<Vec<PathResult>, String>> {
    let call_all = async |hosts: BTreeSet<HostId>, is_measured| {
        let request = &Request { network: network.to_owned(), seq, hosts, is_measured };
        let call = async |host: HostId| (host, call_host(cluster, host, kind::PATH_CHECK, request).await);
        join_all(request.hosts.iter().copied().map(call)).await
    };
    let mut results = BTreeMap::from_iter(call_all(hosts.clone(), false).await);
    let ready_hosts: BTreeSet<HostId> =
        results.iter().filter(|(_, result)| result.is_ok()).map(|(host, _)| *host).collect();
    if ready_hosts != hosts {
        call_all(ready_hosts.clone(), false).await;
    }
    results.extend(call_all(ready_hosts, true).await);
    results
}

/// Runs this host's part of a check for another host.
pub struct PathCheckHandler(pub Networks);

impl PeerHandler for PathCheckHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let Self(Networks(shared)) = self;
        let shared = shared.clone();
        async move {
            let shared = shared.ok_or_else(|| RequestRejection::new("this host has no networks"))?;
            let Request { network, seq, hosts, is_measured } =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let name = network.clone();
            let prepare = move |overlay: &mut overlay::Overlay| match is_measured {
                true => overlay.path_probe(&name, ProbeScope::Check).map(Some),
                false => overlay.prepare_check(&name, hosts).map(|()| None),
            };
            let results = match after_catching_up(&shared, seq, prepare).await {
                Ok(Some(probe)) => run_probe(&shared, network, probe).await,
                other => other.map(|_| Vec::new()),
            };
            Ok(Bytes::from(codec::encode(&results)))
        }
        .boxed()
    }
}
