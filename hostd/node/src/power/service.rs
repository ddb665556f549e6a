//! The announcement of an orderly stop of hostd. The host's heartbeats then stop while its guests keep running, and
//! fencing relies on lease expiry where that is enough ([`statemachine::fencing::power_due`]).

use std::sync::Arc;
use std::time::Duration;

use statemachine::command::{Actor, Command, Request};
use statemachine::ids::BootId;
use statemachine::state::Host;

use crate::cluster::Cluster;

/// The stop must not wait for a leader, because the guests' leases are running out meanwhile.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Does nothing on a host without fence devices. [`withdraw_stop`] must have been canceled before.
pub async fn announce_stop(cluster: &dyn Cluster) {
    let (own, fold) = (cluster.host(), cluster.fold());
    let is_needed = fold.state.fence_devices.contains(&own) && fold.state.feature_level() >= Host::WITNESS_LEVEL;
    let Some(host) = fold.state.hosts.get(&own).filter(|_| is_needed) else { return };
    if tokio::time::timeout(ANNOUNCE_TIMEOUT, report(cluster, host.facts.boot, true)).await != Ok(true) {
        tracing::warn!("the stop of hostd could not be recorded; a fence device may power this host off after 10 s");
    }
}

/// Clears the announcement of the previous hostd, which may reach the log after this one has started. Never returns
/// while the node runs.
pub async fn withdraw_stop(cluster: Arc<dyn Cluster>, boot: BootId) {
    let (own, mut folds) = (cluster.host(), cluster.watch_fold());
    while folds.wait_for(|fold| fold.state.stopped_services.contains(&own)).await.is_ok() {
        report(cluster.as_ref(), boot, false).await;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn report(cluster: &dyn Cluster, boot: BootId, is_stopped: bool) -> bool {
    let host = cluster.host();
    let command = Command::ReportService { host, boot, is_stopped };
    cluster.propose(Request { actor: Actor::Host(host), origin: host, idempotency: None, command }).await.is_ok()
}
