//! The power of other hosts. The log says which host is to have which other switched off or on ([`statemachine::fencing`]); here that host obeys.
//!
//! ```text
//! HostPowerOrdered names this host -> secrets from a voter -> the programs of the fence-agents -> ReportPower
//! ```
//!
//! - [`agents`]: runs those programs, and believes a device when it says the same twice.
//! - [`checks`]: verifies devices against their running host, before they are needed.
//! - [`kdump`]: delays a power-off while the lost host writes a crash dump.
//! - [`metadata`]: checks the options of a new device against what its agent declares.
//! - [`service`]: announces an orderly stop of hostd, which is no reason to cut the power.
//! - [`secrets`]: passwords of devices, sealed in the log, and opened for whoever has an order.

pub mod agents;
pub mod checks;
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
use statemachine::state::{PowerOrder, PowerOutcome};

use self::agents::Agents;
use crate::cluster::Cluster;
use crate::text;

/// Until the log has an outcome, it is told again.
const TELL_AGAIN: Duration = Duration::from_secs(1);

/// What switches the power of a host: the programs of the fence-agents, or a simulation.
pub trait Switch: Send + Sync + 'static {
    /// Carries out the order of that seq, if it still stands.
    fn switch<'a>(
        &'a self,
        cluster: &'a dyn Cluster,
        host: HostId,
        order: &'a PowerOrder,
    ) -> BoxFuture<'a, Result<(), String>>;
}

impl Switch for Agents {
    fn switch<'a>(
        &'a self,
        cluster: &'a dyn Cluster,
        host: HostId,
        order: &'a PowerOrder,
    ) -> BoxFuture<'a, Result<(), String>> {
        async move {
            kdump::wait_for_dump(self, &cluster.fold().state, host, order).await;
            // Each fetch confirms that the order still stands. The previous level may have taken minutes.
            self.switch_levels(order.action, || secrets::fetch(cluster, host, order.at)).await
        }
        .boxed()
    }
}

/// Carries out the orders that name this host, each once, until the node is gone.
pub async fn obey(cluster: Arc<dyn Cluster>, devices: Arc<dyn Switch>) {
    let own = cluster.host();
    let mut fold = cluster.watch_fold();
    let mut begun = BTreeSet::new();
    loop {
        let applied = fold.borrow_and_update().clone();
        let orders: Vec<(HostId, PowerOrder)> =
            applied.state.power_orders.iter().map(|(host, order)| (*host, order.clone())).collect();
        begun.retain(|at| orders.iter().any(|(_, order)| order.at == *at));
        for (host, order) in orders {
            if order.by == own && order.outcome.is_none() && begun.insert(order.at) {
                tasks::spawn_job("power-fencing-attempt", carry_out(cluster.clone(), devices.clone(), host, order));
            }
        }
        if fold.changed().await.is_err() {
            return;
        }
    }
}

async fn carry_out(cluster: Arc<dyn Cluster>, devices: Arc<dyn Switch>, host: HostId, order: PowerOrder) {
    let name = cluster.fold().state.hosts.get(&host).map(|host| host.name.clone()).unwrap_or_default();
    tracing::warn!(%host, name, action = ?order.action, "the power of another host is switched");
    let switched = tokio::select! {
        switched = devices.switch(cluster.as_ref(), host, &order) => switched,
        () = is_over(cluster.as_ref(), host, order.at) => {
            tracing::warn!(%host, name, "it was heard again, or there is another order: its power is left alone");
            return;
        }
    };
    let outcome = match switched {
        Ok(()) => PowerOutcome::Done,
        Err(why) => PowerOutcome::Failed(text::detail(&why)),
    };
    tracing::warn!(%host, name, ?outcome, "it was tried to switch the power of another host");
    tell(cluster.as_ref(), host, order.at, outcome).await;
}

/// Returns when the order does not stand any more: whoever is at it stops, and the program with it.
async fn is_over(cluster: &dyn Cluster, host: HostId, order: Seq) {
    let stands = |fold: &Arc<Fold>| fold.state.power_orders.get(&host).is_some_and(|known| known.at == order);
    let _ = cluster.watch_fold().wait_for(|fold| !stands(fold)).await;
}

async fn tell(cluster: &dyn Cluster, host: HostId, order: Seq, outcome: PowerOutcome) {
    let by = cluster.host();
    let command = Command::ReportPower { by, host, order, outcome };
    let request = Request { actor: Actor::Host(by), origin: by, idempotency: None, command };
    loop {
        match cluster.propose(request.clone()).await {
            Ok(_) => return,
            // The host was heard, or another was asked.
            Err(ProposeError::Rejected(why)) if matches!(*why, Rejection::StaleReport) => return,
            Err(error) => tracing::debug!(%host, "what became of its power is not in the log yet: {error}"),
        }
        tokio::time::sleep(TELL_AGAIN).await;
    }
}
