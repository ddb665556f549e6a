//! Finds the failures after which a VM was not restarted. The status history has them as `Down`, like a requested
//! stop, so only the events distinguish them.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use sqlx::query_as;
use statemachine::state::{ExitReason, RunStrategy};
use statemachine::{Event, VmId};

use crate::database::Database;
use crate::rows::EventRow;

/// When a user next changed the desired state of a failed VM, by the VM's id and the time of the failure.
pub(super) type FailureEnds = BTreeMap<(String, i64), Option<i64>>;

#[derive(Default)]
struct FailureTracker {
    ends: FailureEnds,
    failed_since_ms: BTreeMap<VmId, i64>,
    rebooting: BTreeSet<VmId>,
    /// The VM and the seq of the last exit that was a failure.
    last_failed_exit: Option<(VmId, i64)>,
}

impl FailureTracker {
    fn apply(&mut self, event: &Event, seq: i64, at_ms: i64) {
        match event {
            Event::VmRebootRequested(request) => {
                self.rebooting.insert(request.vm);
            }
            Event::VmObservedExit(exit) if is_failure(exit.reason) => {
                self.last_failed_exit = Some((exit.vm, seq));
                // During a reboot the desired state is already stopped, so no change of it follows.
                if self.rebooting.remove(&exit.vm) {
                    self.begin_failure(exit.vm, at_ms);
                }
            }
            // The site itself stops a VM that it does not restart, in the batch of the exit.
            Event::VmDesiredChanged(change) if self.last_failed_exit == Some((change.vm, seq)) => {
                self.begin_failure(change.vm, at_ms);
            }
            Event::VmDesiredChanged(change) => {
                self.rebooting.remove(&change.vm);
                self.end_failure(change.vm, at_ms);
            }
            Event::VmRunStrategyChanged(change) if change.run_strategy == RunStrategy::Halted => {
                self.end_failure(change.vm, at_ms);
            }
            _ => {}
        }
    }

    fn begin_failure(&mut self, vm: VmId, at_ms: i64) {
        self.failed_since_ms.insert(vm, at_ms);
        self.ends.insert((vm.to_string(), at_ms), None);
    }

    fn end_failure(&mut self, vm: VmId, at_ms: i64) {
        if let Some(failed_ms) = self.failed_since_ms.remove(&vm) {
            self.ends.insert((vm.to_string(), failed_ms), Some(at_ms));
        }
    }
}

fn is_failure(reason: ExitReason) -> bool {
    match reason {
        ExitReason::GuestPoweredOff | ExitReason::PoweredOff => false,
        ExitReason::GuestFault
        | ExitReason::StartFailed
        | ExitReason::Lost
        | ExitReason::HostRebooted
        | ExitReason::HostGone
        | ExitReason::HostFenced => true,
    }
}

impl Database {
    /// Reads from the first event, because a VM may have failed long before the period of a report.
    pub(super) async fn failure_ends(&self, until_ms: i64) -> anyhow::Result<FailureEnds> {
        let sql = "SELECT * FROM event WHERE at_ms < $1 \
                   AND kind IN ('VmObservedExit', 'VmDesiredChanged', 'VmRebootRequested', 'VmRunStrategyChanged') \
                   ORDER BY seq, position";
        let mut rows = query_as::<_, EventRow>(sql).bind(until_ms).fetch(self.pool());
        let mut tracker = FailureTracker::default();
        while let Some(row) = rows.try_next().await? {
            tracker.apply(&row.to_view()?.event()?, row.seq, row.at_ms);
        }
        Ok(tracker.ends)
    }
}
