//! `fence_kdump`, the one fence device that does not control power: it delays the power-off of an unreachable host
//! while that host writes a crash dump. Its messages are unauthenticated UDP, so they are never evidence that a guest
//! has stopped.

use std::ops::RangeInclusive;

use crate::ids::HostId;
use crate::reasons;
use crate::state::{FenceDevice, PowerAction, PowerOperation, State};

pub const AGENT: &str = "fence_kdump";
/// The agent's option for the seconds that it waits for one message.
pub const MESSAGE_TIMEOUT_OPTION: &str = "timeout";
/// Quorate's option for the seconds from the first message until the host is powered off in any case.
pub const DUMP_TIMEOUT_OPTION: &str = "dump_timeout";

/// The agent's own default.
const DEFAULT_MESSAGE_TIMEOUT_S: u64 = 60;
const DEFAULT_DUMP_TIMEOUT_S: u64 = 900;
const TIMEOUT_RANGE_S: RangeInclusive<u64> = 1..=3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    pub message_s: u64,
    pub dump_s: u64,
}

impl Timeouts {
    pub fn from_device(device: &FenceDevice) -> Result<Timeouts, String> {
        let parse_seconds = |option: &str, default: u64| {
            let value = device.options.get(option).map_or(Some(default), |value| value.parse::<u64>().ok());
            value.filter(|seconds| TIMEOUT_RANGE_S.contains(seconds)).ok_or_else(|| {
                reasons::kdump_timeout_out_of_range(&option, &TIMEOUT_RANGE_S.start(), &TIMEOUT_RANGE_S.end())
            })
        };
        Ok(Timeouts {
            message_s: parse_seconds(MESSAGE_TIMEOUT_OPTION, DEFAULT_MESSAGE_TIMEOUT_S)?,
            dump_s: parse_seconds(DUMP_TIMEOUT_OPTION, DEFAULT_DUMP_TIMEOUT_S)?,
        })
    }
}

/// A host has at most one.
pub(crate) fn device(state: &State, host: HostId) -> Option<&FenceDevice> {
    state.fence_devices.get(&host)?.iter().find(|device| device.agent == AGENT)
}

/// The device that delays this order. An operator's order does not wait, and neither does a retry, which would start
/// the timeouts again.
pub fn delaying_device<'a>(state: &'a State, host: HostId, request: &PowerOperation) -> Option<&'a FenceDevice> {
    let is_first_power_off =
        request.action == PowerAction::Off && !request.is_requested && request.previous_failures == 0;
    device(state, host).filter(|_| is_first_power_off && request.outcome.is_none())
}

/// A clause for [`super::failover_summary`]: the delay that a power-off would have, or has now.
pub(super) fn delay_note(state: &State, host: HostId) -> String {
    let kdump_device = match state.power_orders.get(&host) {
        Some(request) => delaying_device(state, host, request),
        None => device(state, host).filter(|_| !state.lost_hosts.contains(&host)),
    };
    match kdump_device.map(Timeouts::from_device) {
        Some(Ok(Timeouts { message_s, dump_s })) => {
            format!("; {}", reasons::kdump_wait(&message_s, &dump_s))
        }
        _ => String::new(),
    }
}
