//! Applies the events of hosts that power saving switches.

use super::BatchPosition;
use crate::event;
use crate::state::{PowerAction, PowerSavingHost, PowerSavingPhase, State};

pub(super) fn began(state: &mut State, e: &event::HostPowerSavingBegan, at: BatchPosition) {
    let Some(boot) = state.hosts.get(&e.host).map(|host| host.facts.boot) else { return };
    let entry =
        PowerSavingHost { phase: PowerSavingPhase::Off, since: at.seq, ended_boot: Some(boot), wake_reason: None };
    state.power_saving_hosts.insert(e.host, entry);
}

pub(super) fn wake_requested(state: &mut State, e: &event::HostWakeRequested, at: BatchPosition) {
    state.power_saving_hosts.update(&e.host, |entry| {
        (entry.phase, entry.since, entry.wake_reason) = (PowerSavingPhase::Starting, at.seq, Some(e.reason));
    });
}

pub(super) fn failed(state: &mut State, e: &event::HostPowerSavingFailed, at: BatchPosition) {
    let phase = match e.action {
        PowerAction::Off => PowerSavingPhase::PowerOffFailed,
        PowerAction::On => PowerSavingPhase::PowerOnFailed,
    };
    state
        .power_saving_hosts
        .update(&e.host, |entry| (entry.phase, entry.since, entry.ended_boot) = (phase, at.seq, None));
}
