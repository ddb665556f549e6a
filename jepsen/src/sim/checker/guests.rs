//! Checks that guests run only under valid permits, and never twice.

use statemachine::HostId;
use statemachine::ids::{Epoch, VmId};
use statemachine::state::ReleaseClass;
use std::collections::BTreeMap;

use super::Checker;
use crate::sim::coverage::CoveragePoint;
use crate::sim::hardware::GuestEvent;
use crate::sim::host::{Host, LEASE};

/// One step of the simulation, and the resolution of tokio's timers.
const RESOLUTION_MS: u64 = 4;

impl Checker {
    /// `runners` holds the running guests of the hosts that were already checked in this step.
    pub(super) fn check_guests(&mut self, host: &Host, running_on: &mut BTreeMap<VmId, HostId>) {
        let guest_events = std::mem::take(&mut host.hardware.machine().guest_events);
        for event in guest_events {
            match event {
                GuestEvent::Launched { vm, epoch } => self.check_launch(host, vm, epoch),
                GuestEvent::MigratedIn { vm, epoch } => {
                    self.coverage.add(CoveragePoint::Migrations, 1);
                    self.check_launch(host, vm, epoch);
                }
                GuestEvent::ResumedFromSuspend { vm, epoch, suspension } => {
                    self.coverage.add(CoveragePoint::ResumesFromSuspend, 1);
                    self.check_launch(host, vm, epoch);
                    if !self.resumed_suspensions.insert((vm, suspension)) {
                        self.record_violation(
                            "R1",
                            format!("vm {vm} resumed twice from the file of suspension {suspension}"),
                        );
                    }
                }
                GuestEvent::ResumedAfterAbort { .. } => self.coverage.add(CoveragePoint::MigrationsAborted, 1),
                GuestEvent::LeaseExpired { .. } => self.coverage.add(CoveragePoint::ExpiredLeases, 1),
                GuestEvent::ResumedAfterRenewal { .. } => self.coverage.add(CoveragePoint::ResumedLeases, 1),
                GuestEvent::Exited { .. } => {}
            }
        }
        if !host.is_running() {
            return;
        }
        let now = host.hardware.now();
        let runnable: Vec<_> = {
            let machine = host.hardware.machine();
            let runnable = machine.vmms.iter().filter(|(_, vmm)| vmm.may_run_vcpus(now));
            runnable.map(|(vm, vmm)| (*vm, vmm.epoch, vmm.release)).collect()
        };
        // Judged by the processes instead of the bookings: a simulated host has one IOMMU group.
        let has_device = |vm: &VmId| self.fold.state.vms.get(vm).is_some_and(|it| !it.spec.pci_devices.is_empty());
        if !self.fold.state.device_mappings.is_empty() && runnable.iter().filter(|it| has_device(&it.0)).count() > 1 {
            self.record_violation("R3", format!("two guests run with the device of host {}", host.id));
        }
        for (vm, epoch, release) in runnable {
            if let Some(other_host) = running_on.insert(vm, host.id) {
                self.record_violation("R1", format!("vm {vm} runs on hosts {other_host} and {}", host.id));
            }
            self.check_permit(host, vm, epoch, release);
        }
    }

    fn check_launch(&mut self, host: &Host, vm: VmId, epoch: Epoch) {
        self.coverage.add(CoveragePoint::GuestStarts, 1);
        if !self.launched_epochs.insert((vm, epoch)) {
            self.record_violation("R1", format!("epoch {epoch} of vm {vm} was started twice, now on host {}", host.id));
        }
        if !self.granted_epochs.contains(&(host.id, epoch)) {
            let message = format!("vm {vm} was started on host {} under epoch {epoch}, which no grant named", host.id);
            self.record_violation("R4", message);
        }
    }

    /// R1: nothing runs after its release. R4: what runs has an applied permit that names its host.
    fn check_permit(&mut self, host: &Host, vm: VmId, epoch: Epoch, release: ReleaseClass) {
        let permit = self.fold.state.vms.get(&vm).and_then(|vm| vm.permit);
        let Some(permit) = permit.filter(|permit| permit.epoch == epoch) else {
            return self.record_violation(
                "R1",
                format!("vm {vm} runs on host {} under epoch {epoch}, which was released", host.id),
            );
        };
        if permit.host != host.id || permit.boot != host.hardware.boot {
            return self.record_violation(
                "R4",
                format!("vm {vm} runs on host {} under a permit of host {}", host.id, permit.host),
            );
        }
        let lost_since_ms = self.observations.get(&host.id).and_then(|seen| seen.unreachable_since_ms);
        let (ReleaseClass::Lease, Some(since_ms)) = (release, lost_since_ms) else { return };
        // The loss is decided after the last grant was given, so the lease is over one lease later, drift included.
        let lease_ms = LEASE.as_millis() as u64 * 1_000_000 / host.clock.rate_ppm;
        if self.now_ms > since_ms + lease_ms + RESOLUTION_MS {
            let lost_ms = self.now_ms - since_ms;
            let message =
                format!("vm {vm} runs on its lease on host {}, {lost_ms} ms after that was declared lost", host.id);
            self.record_violation("R4", message);
        }
    }
}
