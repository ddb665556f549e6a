//! The hardware differences between simulated hosts that decide whether they run guests and can be fenced.

use statemachine::command::HostFacts;
use statemachine::state::Capacity;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HardwareProfile {
    pub is_witness: bool,
    pub has_watchdog: bool,
    /// What the host reports. The simulated clock never stops.
    pub clock_can_stop: bool,
}

impl HardwareProfile {
    pub(crate) const SERVER: HardwareProfile =
        HardwareProfile { is_witness: false, has_watchdog: true, clock_can_stop: false };
    pub(crate) const WITNESS: HardwareProfile =
        HardwareProfile { is_witness: true, has_watchdog: false, clock_can_stop: true };

    /// Turns the facts of a [`Self::SERVER`] into those of this host.
    pub(crate) fn apply_to_facts(self, facts: HostFacts) -> HostFacts {
        HostFacts {
            capacity: if self.is_witness { Capacity::WITNESS } else { facts.capacity },
            watchdog_timeout_ms: facts.watchdog_timeout_ms.filter(|_| self.has_watchdog),
            clock_runs_while_stopped: !self.clock_can_stop,
            ..facts
        }
    }
}
