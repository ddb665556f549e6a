//! Tracks the time that each host and VM spends in each status: one row at the end of each minute, and the exact
//! durations per hour. Pure, and driven by the log's timestamps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::view::{HostStatus, VmStatus};

use crate::entity;
use crate::rows::{CompletedPeriods, HostHourRow, HostMinuteRow, VmHourRow, VmMinuteRow};

pub const MINUTE_MS: i64 = 60_000;
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// The status classes in statistics, numbered as in oVirt's data warehouse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StatusClass {
    /// Only for VMs.
    Down = 0,
    Up = 1,
    /// A host in maintenance, a VM that is paused or suspended.
    #[serde(rename = "Resting")]
    Inactive = 2,
    #[serde(rename = "Trouble")]
    Problem = 3,
}

impl From<HostStatus> for StatusClass {
    fn from(status: HostStatus) -> StatusClass {
        match status {
            HostStatus::Initializing | HostStatus::Up | HostStatus::PreparingForMaintenance => StatusClass::Up,
            HostStatus::Maintenance => StatusClass::Inactive,
            HostStatus::Connecting | HostStatus::NonResponsive | HostStatus::NonOperational => StatusClass::Problem,
        }
    }
}

impl From<VmStatus> for StatusClass {
    fn from(status: VmStatus) -> StatusClass {
        match status {
            VmStatus::Down | VmStatus::WaitForLaunch => StatusClass::Down,
            VmStatus::Up
            | VmStatus::PoweringUp
            | VmStatus::PoweringDown
            | VmStatus::MigratingFrom
            | VmStatus::MigratingTo
            | VmStatus::SavingState
            | VmStatus::RestoringState => StatusClass::Up,
            VmStatus::Paused | VmStatus::Suspended => StatusClass::Inactive,
            VmStatus::Unknown => StatusClass::Problem,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct StatusDurationTracker {
    /// Rows have been produced up to this time.
    now_ms: i64,
    hosts: BTreeMap<u64, StatusDurations>,
    vms: BTreeMap<uuid::Uuid, StatusDurations>,
}

/// An entity's current status class, and its time in earlier classes during this hour.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StatusDurations {
    /// `None` if the entity was removed during the current hour.
    class: Option<StatusClass>,
    since_ms: i64,
    /// Seq of its configuration.
    version: i64,
    #[serde(rename = "before")]
    elapsed_ms_by_class: BTreeMap<StatusClass, i64>,
}

impl StatusDurations {
    /// The time in each status since the start of the hour.
    fn current_hour_ms(&self, now_ms: i64) -> BTreeMap<StatusClass, i64> {
        let mut times = self.elapsed_ms_by_class.clone();
        if let Some(class) = self.class {
            *times.entry(class).or_default() += now_ms - self.since_ms;
        }
        times.retain(|_, ms| *ms > 0);
        times
    }

    fn set_class(&mut self, class: Option<StatusClass>, now_ms: i64) {
        self.elapsed_ms_by_class = self.current_hour_ms(now_ms);
        self.since_ms = now_ms;
        self.class = class;
    }
}

impl StatusDurationTracker {
    pub fn set_host_class(&mut self, host: u64, class: Option<StatusClass>, now_ms: i64) {
        Self::set_class(&mut self.hosts, host, class, now_ms);
    }

    pub fn set_vm_class(&mut self, vm: uuid::Uuid, class: Option<StatusClass>, now_ms: i64) {
        Self::set_class(&mut self.vms, vm, class, now_ms);
    }

    pub fn set_host_version(&mut self, host: u64, seq: i64) {
        self.hosts.entry(host).and_modify(|durations| durations.version = seq);
    }

    pub fn set_vm_version(&mut self, vm: uuid::Uuid, seq: i64) {
        self.vms.entry(vm).and_modify(|durations| durations.version = seq);
    }

    fn set_class<K: Ord>(
        durations_by_id: &mut BTreeMap<K, StatusDurations>,
        id: K,
        class: Option<StatusClass>,
        now_ms: i64,
    ) {
        let initial =
            StatusDurations { class: None, since_ms: now_ms, version: 0, elapsed_ms_by_class: BTreeMap::new() };
        durations_by_id.entry(id).or_insert(initial).set_class(class, now_ms);
    }

    /// Advances to `until_ms`, during which `state` did not change. Skips the minutes that ended before
    /// `minutes_from_ms`.
    pub fn advance_to(&mut self, until_ms: i64, minutes_from_ms: i64, state: &State) -> CompletedPeriods {
        let mut completed = CompletedPeriods::default();
        if self.now_ms == 0 {
            self.now_ms = until_ms;
        }
        loop {
            let next_minute_ms = (self.now_ms / MINUTE_MS + 1) * MINUTE_MS;
            if next_minute_ms > until_ms {
                return completed;
            }
            self.now_ms = next_minute_ms;
            if next_minute_ms >= minutes_from_ms {
                self.complete_minute(state, &mut completed);
            }
            if next_minute_ms % HOUR_MS == 0 {
                self.complete_hour(state, &mut completed);
            }
        }
    }

    fn complete_minute(&self, state: &State, completed: &mut CompletedPeriods) {
        for (id, durations) in &self.hosts {
            let (Some(class), Some(host)) = (durations.class, state.hosts.get(&statemachine::HostId(*id))) else {
                continue;
            };
            completed.host_minutes.push(HostMinuteRow {
                at_ms: self.now_ms,
                host: entity::host_id(*id),
                status: class as i64,
                vms: i64::from(host.usage.vms),
                vcpus: i64::from(host.usage.vcpus),
                version: durations.version,
            });
        }
        for (id, durations) in &self.vms {
            let (Some(class), Some(vm)) = (durations.class, state.vms.get(&statemachine::VmId(*id))) else { continue };
            completed.vm_minutes.push(VmMinuteRow {
                at_ms: self.now_ms,
                vm: entity::vm_id(*id),
                epoch: vm.permit.map_or(0, |permit| permit.epoch.0 as i64),
                status: class as i64,
                host: vm.permit.map(|permit| entity::host_id(permit.host.0)),
                version: durations.version,
            });
        }
    }

    fn complete_hour(&mut self, state: &State, completed: &mut CompletedPeriods) {
        let (now_ms, at_ms) = (self.now_ms, self.now_ms - HOUR_MS);
        for (id, durations) in &self.hosts {
            for (class, status_ms) in durations.current_hour_ms(now_ms) {
                let (host, version) = (entity::host_id(*id), durations.version);
                completed.host_hours.push(HostHourRow { at_ms, host, status: class as i64, status_ms, version });
            }
        }
        for (id, durations) in &self.vms {
            let permit = state.vms.get(&statemachine::VmId(*id)).and_then(|vm| vm.permit);
            let host = permit.map(|permit| entity::host_id(permit.host.0));
            for (class, status_ms) in durations.current_hour_ms(now_ms) {
                let (vm, version) = (entity::vm_id(*id), durations.version);
                completed.vm_hours.push(VmHourRow { at_ms, vm, status: class as i64, status_ms, host, version });
            }
        }
        let start_next_hour = |durations: &mut StatusDurations| {
            (durations.since_ms, durations.elapsed_ms_by_class) = (now_ms, BTreeMap::new());
            durations.class.is_some()
        };
        self.hosts.retain(|_, durations| start_next_hour(durations));
        self.vms.retain(|_, durations| start_next_hour(durations));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// However often a status changes, and wherever hours end, no millisecond is lost or counted twice.
        #[test]
        fn the_hours_of_a_vm_add_up_to_its_life(steps in prop::collection::vec((0_i64..5_000_000, 0_u8..4), 1..40)) {
            let (mut tally, state, vm) = (StatusDurationTracker::default(), State::default(), uuid::Uuid::from_u128(1));
            let begin = 7_000_000;
            let (mut now, mut hours) = (begin, Vec::new());
            let mut expected: BTreeMap<i64, i64> = BTreeMap::new();
            let mut class = StatusClass::Down;
            tally.advance_to(now, i64::MAX, &state);
            tally.set_vm_class(vm, Some(class), now);
            for (ms, next) in steps {
                *expected.entry(class as i64).or_default() += ms;
                now += ms;
                hours.extend(tally.advance_to(now, i64::MAX, &state).vm_hours);
                class = [StatusClass::Down, StatusClass::Up, StatusClass::Inactive, StatusClass::Problem][usize::from(next)];
                tally.set_vm_class(vm, Some(class), now);
            }
            tally.set_vm_class(vm, None, now);
            hours.extend(tally.advance_to(now + HOUR_MS, i64::MAX, &state).vm_hours);
            prop_assert!(tally.vms.is_empty());
            let mut actual: BTreeMap<i64, i64> = BTreeMap::new();
            let mut of_hour: BTreeMap<i64, i64> = BTreeMap::new();
            for row in &hours {
                *actual.entry(row.status).or_default() += row.status_ms;
                *of_hour.entry(row.at_ms).or_default() += row.status_ms;
            }
            expected.retain(|_, ms| *ms > 0);
            prop_assert_eq!(actual, expected);
            prop_assert!(of_hour.values().all(|ms| *ms <= HOUR_MS));
        }
    }
}
