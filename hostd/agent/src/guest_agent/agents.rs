//! The registry of this host's guest agents, used by the API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use statemachine::ids::{Epoch, VmId};
use tokio::sync::watch;

use super::AgentError;
use super::freeze::FrozenGuard;
use super::task::{AgentView, GuestAgentHandle};

/// The state of the machine around a guest agent, from the VMM's status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MachineStatus {
    pub is_running: bool,
    pub reset_count: u64,
    /// The agent has opened its port since the last reset, and closed it again.
    pub has_agent_closed: bool,
}

/// One guest's agent.
#[derive(Debug, Clone)]
pub struct GuestAgentProxy {
    pub handle: GuestAgentHandle,
    pub view: watch::Receiver<AgentView>,
    pub machine: watch::Receiver<MachineStatus>,
    frozen_guard: Arc<Mutex<Option<FrozenGuard>>>,
}

impl GuestAgentProxy {
    /// Freezes the guest's file systems until [`GuestAgentProxy::thaw`], for at most `limit`. Returns their number.
    pub async fn freeze(&self, limit: Duration) -> Result<u64, AgentError> {
        let guard = self.handle.freeze(limit).await?;
        let filesystems = guard.filesystems();
        *lock(&self.frozen_guard) = Some(guard);
        Ok(filesystems)
    }

    pub async fn thaw(&self) -> Result<(), AgentError> {
        let guard = lock(&self.frozen_guard).take();
        match guard {
            Some(guard) => guard.thaw().await,
            None => Err(AgentError::ThawedEarly),
        }
    }
}

/// Guest agents by VM. The epoch distinguishes a guest from its predecessor.
#[derive(Debug, Clone, Default)]
pub struct GuestAgentRegistry(Arc<Mutex<BTreeMap<VmId, (Epoch, GuestAgentProxy)>>>);

impl GuestAgentRegistry {
    /// Registers an agent until the returned entry is dropped.
    pub fn register(
        &self,
        vm: VmId,
        epoch: Epoch,
        handle: GuestAgentHandle,
        view: watch::Receiver<AgentView>,
        machine: watch::Receiver<MachineStatus>,
    ) -> AgentRegistration {
        let agent = GuestAgentProxy { handle, view, machine, frozen_guard: Arc::default() };
        lock(&self.0).insert(vm, (epoch, agent));
        AgentRegistration { agents: self.clone(), vm, epoch }
    }

    pub fn get(&self, vm: VmId) -> Option<GuestAgentProxy> {
        lock(&self.0).get(&vm).map(|(_, agent)| agent.clone())
    }
}

/// Unregisters an agent when dropped.
#[derive(Debug)]
pub struct AgentRegistration {
    agents: GuestAgentRegistry,
    vm: VmId,
    epoch: Epoch,
}

impl Drop for AgentRegistration {
    fn drop(&mut self) {
        let mut agents = lock(&self.agents.0);
        if agents.get(&self.vm).is_some_and(|(epoch, _)| *epoch == self.epoch) {
            agents.remove(&self.vm);
        }
    }
}

/// Poisoning is ignored, because the data behind these locks is consistent after every statement.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
