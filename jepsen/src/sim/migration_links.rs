//! Simulated migration connections between machines. They replace the TLS stream and model only when a guest pauses and
//! whether its state arrives.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use statemachine::HostId;

use super::hardware::Hardware;
use super::network::Network;

#[derive(Clone)]
pub struct MigrationLinks {
    network: Network,
    machines: Arc<Mutex<BTreeMap<HostId, Hardware>>>,
}

impl MigrationLinks {
    pub fn new(network: Network) -> MigrationLinks {
        MigrationLinks { network, machines: Arc::default() }
    }

    pub fn connect(&self, host: HostId, hardware: Hardware) {
        self.machines.lock().unwrap_or_else(PoisonError::into_inner).insert(host, hardware);
    }

    /// The destination machine, if both directions are open and its hostd is running.
    pub fn reachable_hardware(&self, from: HostId, to: HostId) -> Option<Hardware> {
        let is_connected = self.network.is_reachable(from, to) && self.network.is_reachable(to, from);
        let machines = self.machines.lock().unwrap_or_else(PoisonError::into_inner);
        machines.get(&to).filter(|_| is_connected).cloned()
    }
}
