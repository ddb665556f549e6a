//! The result of each fence device's last test, for `host show` and the portal's host page.

use statemachine::fencing::{self, kdump};
use statemachine::state::{FenceDevice, PowerAction};
use statemachine::{HostId, State};

/// One clause for each device, to follow the host's fencing outlook. Empty while the log cannot store results.
pub(crate) fn last_tests(state: &State, host: HostId) -> String {
    let devices = state.fence_devices.get(&host).filter(|_| fencing::verifies_devices(state)).into_iter().flatten();
    let clause = |device: &FenceDevice| {
        let name = &device.name;
        match fencing::reported_power(state, host, name) {
            Some(PowerAction::On) if fencing::is_failing(state, host, name) => format!("; {name} failed its last test"),
            Some(PowerAction::On) => format!("; {name} passed its last test"),
            Some(PowerAction::Off) => format!("; {name} failed a test by reporting the running host as off"),
            // The log records errors only for verified devices.
            None => format!("; {name} has not passed a test yet"),
        }
    };
    // A kdump device has no power status to test.
    devices.filter(|device| device.agent != kdump::AGENT).map(clause).collect()
}
