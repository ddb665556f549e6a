//! Simulated fence devices, some of which misbehave.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_node::cluster::Cluster;
use hostd_node::power::PowerControl;
use statemachine::command::{Actor, Command, Request};
use statemachine::state::{PowerAction, PowerOperation, State};
use statemachine::{HostId, fencing};
use tokio::sync::oneshot;

use super::host::SimNode;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceDeviceBehavior {
    Correct,
    /// Reports success and does nothing.
    FalseSuccess,
    Slow,
    /// Reports failure, and acts after the caller has given up.
    ActsAfterFailure,
    Dead,
}

impl FenceDeviceBehavior {
    pub const ALL: [FenceDeviceBehavior; 6] = [
        FenceDeviceBehavior::Correct,
        FenceDeviceBehavior::FalseSuccess,
        FenceDeviceBehavior::FalseSuccess,
        FenceDeviceBehavior::Slow,
        FenceDeviceBehavior::ActsAfterFailure,
        FenceDeviceBehavior::Dead,
    ];

    /// Returns the response delay, whether it reports success, and the delay of the action.
    fn timing(self) -> (u64, bool, Option<u64>) {
        match self {
            FenceDeviceBehavior::Correct => (300, true, Some(300)),
            FenceDeviceBehavior::FalseSuccess => (300, true, None),
            FenceDeviceBehavior::Slow => (9_000, true, Some(9_000)),
            FenceDeviceBehavior::ActsAfterFailure => (4_000, false, Some(20_000)),
            FenceDeviceBehavior::Dead => (20_000, false, None),
        }
    }
}

/// What a device controls, if not its own host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wiring {
    /// A machine outside the site, which is off.
    Spare,
    /// Another host of the site.
    Host(HostId),
    /// Nothing: every request times out.
    Disconnected,
}

/// A scheduled action or response of a device.
enum ScheduledEvent {
    SwitchPower { host: HostId, action: PowerAction },
    Respond { succeeds: bool, reply: oneshot::Sender<bool> },
}

#[derive(Default)]
struct FenceDevicesState {
    now_ms: u64,
    behaviors: BTreeMap<HostId, FenceDeviceBehavior>,
    wiring: BTreeMap<HostId, Wiring>,
    scheduled: Vec<(u64, ScheduledEvent)>,
}

/// All fence devices, shared by the world and its hosts.
#[derive(Clone, Default)]
pub struct FenceDevices(Arc<Mutex<FenceDevicesState>>);

impl FenceDevices {
    fn inner(&self) -> MutexGuard<'_, FenceDevicesState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_behavior(&self, host: HostId, behavior: FenceDeviceBehavior) {
        self.inner().behaviors.insert(host, behavior);
    }

    pub(crate) fn set_wiring(&self, host: HostId, wiring: Wiring) {
        self.inner().wiring.insert(host, wiring);
    }

    /// The power status that the device of a running host reports. `None` if it does not respond.
    fn status(&self, host: HostId) -> Option<PowerAction> {
        match self.inner().wiring.get(&host) {
            None | Some(Wiring::Host(_)) => Some(PowerAction::On),
            Some(Wiring::Spare) => Some(PowerAction::Off),
            Some(Wiring::Disconnected) => None,
        }
    }

    /// Sends the responses that are due, and returns the power actions that are due.
    pub fn take_due_actions(&self, now_ms: u64) -> Vec<(HostId, PowerAction)> {
        let mut inner = self.inner();
        inner.now_ms = now_ms;
        let mut power_actions = Vec::new();
        for (_, due) in inner.scheduled.extract_if(.., |(at_ms, _)| *at_ms <= now_ms) {
            match due {
                ScheduledEvent::SwitchPower { host, action } => power_actions.push((host, action)),
                ScheduledEvent::Respond { succeeds, reply } => drop(reply.send(succeeds)),
            }
        }
        power_actions
    }

    fn request(&self, host: HostId, action: PowerAction) -> oneshot::Receiver<bool> {
        let mut inner = self.inner();
        let (reply, response) = oneshot::channel();
        let (behavior, host) = match inner.wiring.get(&host) {
            None => (inner.behaviors.get(&host).copied().unwrap_or(FenceDeviceBehavior::Correct), host),
            Some(Wiring::Host(wired_host)) => (FenceDeviceBehavior::Correct, *wired_host),
            // Switching the spare succeeds, and changes nothing in the site.
            Some(Wiring::Spare) => (FenceDeviceBehavior::FalseSuccess, host),
            Some(Wiring::Disconnected) => (FenceDeviceBehavior::Dead, host),
        };
        let (response_delay_ms, succeeds, action_delay_ms) = behavior.timing();
        let now_ms = inner.now_ms;
        inner
            .scheduled
            .extend(action_delay_ms.map(|after_ms| (now_ms + after_ms, ScheduledEvent::SwitchPower { host, action })));
        inner.scheduled.push((now_ms + response_delay_ms, ScheduledEvent::Respond { succeeds, reply }));
        response
    }
}

/// A host's access to the fence devices.
pub struct SimulatedPowerControl {
    pub node: SimNode,
    pub devices: FenceDevices,
}

impl PowerControl for SimulatedPowerControl {
    fn set_power<'a>(
        &'a self,
        cluster: &'a dyn Cluster,
        host: HostId,
        order: &'a PowerOperation,
    ) -> BoxFuture<'a, Result<(), String>> {
        async move {
            // Like a voter before it reveals a secret, check that the order is still current.
            self.node.read_index().await.map_err(|error| error.to_string())?;
            if cluster.fold().state.power_orders.get(&host).is_none_or(|current_order| current_order.at != order.at) {
                return Err("the order is over".to_owned());
            }
            match self.devices.request(host, order.action).await {
                Ok(true) => Ok(()),
                _ => Err("it does not answer".to_owned()),
            }
        }
        .boxed()
    }
}

/// Stands in for `hostd_node::power::checks`: the leader records the status of each device, and which devices stop
/// responding. A device in [`FenceDeviceBehavior::FalseSuccess`] passes and fails only later, which leaves the lease as
/// the last defence.
pub async fn verify_devices(cluster: Arc<dyn Cluster>, bmcs: FenceDevices) {
    let (local_host, mut folds) = (cluster.host(), cluster.watch_fold());
    while folds.changed().await.is_ok() {
        if cluster.leadership().borrow().ready_session().is_none() {
            continue;
        }
        for command in missing_checks(&cluster.fold().state, &bmcs) {
            // A failed proposal is repeated after the next batch.
            let _ = cluster
                .propose(Request {
                    actor: Actor::LeaderTask(local_host),
                    origin: local_host,
                    idempotency: None,
                    command,
                })
                .await;
        }
    }
}

fn missing_checks(state: &State, bmcs: &FenceDevices) -> Vec<Command> {
    let mut checks = Vec::new();
    for (&host, devices) in state.fence_devices.iter().filter(|(host, _)| !state.lost_hosts.contains(host)) {
        for device in devices {
            let boxed = || Box::new(device.clone());
            match (bmcs.status(host), fencing::reported_power(state, host, &device.name)) {
                (Some(power), None) => checks.push(Command::FenceDeviceCheck { host, device: boxed(), power }),
                (None, Some(PowerAction::On)) if !fencing::is_failing(state, host, &device.name) => {
                    checks.push(Command::FenceDeviceHealth { host, device: boxed(), is_failing: true });
                }
                _ => {}
            }
        }
    }
    checks
}
