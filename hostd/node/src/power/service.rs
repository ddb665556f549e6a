//! The announcement of an orderly stop of hostd. The host's heartbeats then stop while its guests keep running, and
//! fencing relies on lease expiry where that is enough ([`statemachine::fencing::power_due`]).

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::Command;
use statemachine::ids::BootId;

use crate::background::{self, NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;

/// The stop must not wait for a leader, because the guests' leases are running out meanwhile.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Does nothing on a host without fence devices. [`task`] must have been canceled before.
pub async fn announce_stop(cluster: &dyn Cluster) {
    let (local_host, fold) = (cluster.host(), cluster.fold());
    let is_needed = fold.state.fence_devices.contains(&local_host);
    let Some(host) = fold.state.hosts.get(&local_host).filter(|_| is_needed) else { return };
    if tokio::time::timeout(ANNOUNCE_TIMEOUT, report(cluster, host.facts.boot, true)).await != Ok(Ok(Pass::Done)) {
        tracing::warn!("the stop of hostd could not be recorded; a fence device may power this host off after 10 s");
    }
}

/// Clears the announcement of the previous hostd, which may reach the log after this one has started.
pub fn task(cluster: Arc<dyn Cluster>, boot: BootId) -> Task {
    let (local_host, folds) = (cluster.host(), cluster.watch_fold());
    Task::new("service-report", NO_PERIOD, (cluster, boot), |(cluster, boot)| {
        withdraw_stop_notice(&**cluster, *boot).boxed()
    })
    .on_change_of(folds, move |fold| fold.state.stopped_services.contains(&local_host))
    .backoff(RETRY_DELAY, RETRY_DELAY)
}

async fn withdraw_stop_notice(cluster: &dyn Cluster, boot: BootId) -> PassResult {
    if !cluster.fold().state.stopped_services.contains(&cluster.host()) {
        return Ok(Pass::Done);
    }
    report(cluster, boot, false).await?;
    Ok(Pass::RunAgainAfter(RETRY_DELAY))
}

async fn report(cluster: &dyn Cluster, boot: BootId, is_stopped: bool) -> PassResult {
    let command = Command::ReportService { host: cluster.host(), boot, is_stopped };
    background::report(cluster, "the status of hostd", command).await
}
