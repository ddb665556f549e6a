//! Power fencing. The log assigns each power order to a proxy host ([`statemachine::fencing`]), and this module
//! executes the orders assigned to this host.
//!
//! ```text
//! HostPowerOrdered names this host -> secrets from a voter -> fence agents -> ReportPower
//! ```
//!
//! - [`agents`]: runs the fence agents and confirms each action with a status query.
//! - [`checks`]: verifies devices against their running host, before they are needed.
//! - [`kdump`]: delays a power-off while the failed host writes a crash dump.
//! - [`metadata`]: checks the options of a new device against what its agent declares.
//! - [`service`]: announces an orderly stop of hostd, which is no reason to cut the power.
//! - [`secrets`]: device passwords, encrypted in the log and decrypted for the host that has an order.

pub mod agents;
pub mod checks;
pub mod domain_keys;
pub mod guest_documents;
pub mod guest_secrets;
mod kdump;
mod metadata;
pub mod secrets;
pub mod service;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::ProposeError;
use consensus::tasks;
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, Seq};
use statemachine::rejection::Rejection;
use statemachine::state::{PowerOperation, PowerOutcome};

use self::agents::FenceAgents;
use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::text;

/// Delay between attempts to record an outcome in the log.
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Power control of a host, through fence agents or a simulation.
pub trait PowerControl: Send + Sync + 'static {
    /// Executes the order if it is still current.
    fn set_power<'a>(
        &'a self,
        cluster: &'a dyn Cluster,
        host: HostId,
        order: &'a PowerOperation,
    ) -> BoxFuture<'a, Result<(), String>>;
}

impl PowerControl for FenceAgents {
    fn set_power<'a>(
        &'a self,
        cluster: &'a dyn Cluster,
        host: HostId,
        order: &'a PowerOperation,
    ) -> BoxFuture<'a, Result<(), String>> {
        async move {
            kdump::wait_for_dump(self, &cluster.fold().state, host, order).await;
            // Each fetch confirms that the order still stands. The previous level may have taken minutes.
            self.set_power_by_level(order.action, || secrets::fetch_fence_devices(cluster, host, order.at)).await
        }
        .boxed()
    }
}

/// Executes each power order assigned to this host once.
pub fn task(cluster: Arc<dyn Cluster>, devices: Arc<dyn PowerControl>) -> Task {
    let folds = cluster.watch_fold();
    let executor = OrderExecutor { cluster, devices, started_orders: BTreeSet::new() };
    Task::new("power-fencing", NO_PERIOD, executor, |executor| executor.pass().boxed()).on_change(folds)
}

struct OrderExecutor {
    cluster: Arc<dyn Cluster>,
    devices: Arc<dyn PowerControl>,
    started_orders: BTreeSet<Seq>,
}

impl OrderExecutor {
    async fn pass(&mut self) -> PassResult {
        let fold = self.cluster.fold();
        self.started_orders.retain(|at| fold.state.power_orders.values().any(|order| order.at == *at));
        for (host, order) in fold.state.power_orders.iter() {
            if order.proxy_host == self.cluster.host()
                && order.outcome.is_none()
                && self.started_orders.insert(order.at)
            {
                let attempt = execute(self.cluster.clone(), self.devices.clone(), *host, order.clone());
                tasks::spawn_job("power-fencing-attempt", attempt);
            }
        }
        Ok(Pass::Done)
    }
}

async fn execute(cluster: Arc<dyn Cluster>, devices: Arc<dyn PowerControl>, host: HostId, order: PowerOperation) {
    let name = cluster.fold().state.hosts.get(&host).map(|host| host.name.clone()).unwrap_or_default();
    tracing::warn!(%host, name, action = ?order.action, "executing a power order for another host");
    let switch_result = tokio::select! {
        switch_result = devices.set_power(cluster.as_ref(), host, &order) => switch_result,
        () = wait_until_stale(cluster.as_ref(), host, order.at) => {
            tracing::warn!(%host, name, "power order canceled: the host recovered, or a newer order replaced it");
            return;
        }
    };
    let outcome = match switch_result {
        Ok(()) => PowerOutcome::Done,
        Err(why) => PowerOutcome::Failed(text::detail(&why)),
    };
    tracing::warn!(%host, name, ?outcome, "power order finished");
    report_outcome(cluster.as_ref(), host, order.at, outcome).await;
}

/// Returns when the order is no longer current. The caller then aborts the attempt, which kills the fence agent.
async fn wait_until_stale(cluster: &dyn Cluster, host: HostId, order: Seq) {
    let is_current =
        |fold: &Arc<Fold>| fold.state.power_orders.get(&host).is_some_and(|current_order| current_order.at == order);
    let _ = cluster.watch_fold().wait_for(|fold| !is_current(fold)).await;
}

async fn report_outcome(cluster: &dyn Cluster, host: HostId, request_seq: Seq, outcome: PowerOutcome) {
    let local_host = cluster.host();
    let command = Command::ReportPower { proxy_host: local_host, host, request_seq, outcome };
    let request = Request { actor: Actor::Host(local_host), origin: local_host, idempotency: None, command };
    loop {
        match cluster.propose(request.clone()).await {
            Ok(_) => return,
            // The host recovered, or the order was reassigned.
            Err(ProposeError::Rejected(why)) if matches!(*why, Rejection::StaleReport) => return,
            Err(error) => tracing::debug!(%host, "cannot record the outcome of the power order yet: {error}"),
        }
        tokio::time::sleep(REPORT_RETRY_DELAY).await;
    }
}
