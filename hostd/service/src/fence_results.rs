//! The result of each fence device's last test, for `host show` and the portal's host page.

use statemachine::fencing::{self, kdump};
use statemachine::reasons;
use statemachine::state::{FenceDevice, PowerAction};
use statemachine::{HostId, State};

/// One clause for each device, to follow the host's fencing outlook.
pub(crate) fn describe_last_tests(state: &State, host: HostId) -> String {
    let devices = state.fence_devices.get(&host).into_iter().flatten();
    let clause = |device: &FenceDevice| {
        let name = &device.name;
        match fencing::reported_power(state, host, name) {
            Some(PowerAction::On) if fencing::is_failing(state, host, name) => {
                format!("; {}", reasons::fence_test_failed(&name))
            }
            Some(PowerAction::On) => format!("; {}", reasons::fence_test_passed(&name)),
            Some(PowerAction::Off) => format!("; {}", reasons::fence_test_reported_off(&name)),
            // The log records errors only for verified devices.
            None => format!("; {}", reasons::fence_test_pending(&name)),
        }
    };
    // A kdump device has no power status to test.
    devices.filter(|device| device.agent != kdump::AGENT).map(clause).collect()
}
