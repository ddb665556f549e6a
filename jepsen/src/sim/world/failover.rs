//! One failover run: build the site of a [`Scenario`], record the product's prediction, fail one host, and compare the
//! prediction with the simulated processes. The checker watches the usual invariants throughout.

use statemachine::command::{Command, HostChange, VmChange};
use statemachine::state::{AdministrativeState, FenceDevice, RunStrategy, VmSpec};
use statemachine::{HostId, VmId, fencing};

use super::World;
use crate::sim::checker::Violation;
use crate::sim::faults::Fault;
use crate::sim::host::Host;
use crate::sim::power::Wiring;
use crate::sim::prediction::{FailoverOutcome, Prediction, predict};
use crate::sim::scenario::{
    Failure, FenceDeviceSetup, NON_HA_VM, Scenario, VM_MEMORY_MIB, VMS_PER_HOST, VmPlan, vm_name,
};

/// A leader that booted less than five minutes ago postpones power fencing, which no prediction considers.
const UPTIME_MS: u64 = 600_000;
/// For the last membership change and the last reports.
const SETTLE_MS: u64 = 2_000;
/// After the failure, every prediction must be true at this time.
const RECOVERY_MS: u64 = 40_000;
/// The predictions are compared again at this time, which reveals a late restart.
const OBSERVATION_MS: u64 = 60_000;
const FENCE_DEVICE_NAME: &str = "bmc";

/// The process of a VM on the surviving hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObservedVmState {
    RunsOnSameHost,
    RunsOnAnotherHost,
    Paused,
    Absent,
}

impl World {
    /// Returns the outcome of each VM, all confirmed by observation.
    pub(crate) fn run_failover(mut self, scenario: &Scenario) -> Result<Vec<FailoverOutcome>, Violation> {
        (self.now_ms, self.uptime_ms) = (UPTIME_MS, UPTIME_MS);
        self.hardware_profiles = scenario.hosts.iter().map(|host| host.hardware_profile).collect();
        self.form_site(scenario.hosts.len());
        self.check_no_violation()?;
        // Host ids grow, so this is the order of the scenario.
        let ids: Vec<HostId> = self.hosts.keys().copied().collect();
        let victim = ids[scenario.victim];
        let voters = if ids.len() < 3 { 1 } else { 3 };
        self.step_until("the voters are complete", |world| world.voters().len() == voters);
        self.add_fence_devices(scenario, &ids);
        self.start_vms(scenario, &ids);
        self.try_schedule_on_witness(&ids);
        self.submit([Command::FencingSwitch { armed: scenario.is_fencing_armed }]);
        if scenario.failure == Failure::PowerLossInMaintenance {
            self.submit([Command::HostMaintenance { host: victim }]);
            let has_moved = |world: &World| matches!(world.voters()[..], [voter] if voter != victim);
            self.step_until("the vote leaves the host in maintenance", has_moved);
        }
        if scenario.failure == Failure::PowerLossWithPeerInMaintenance {
            let host = ids.len() - 1;
            self.submit([Command::HostMaintenance { host: ids[host] }]);
            self.inject(&Fault::PowerCut { host, duration_ms: OBSERVATION_MS, seed: self.seed });
            self.step_until("the host in maintenance is unreachable", |world| {
                world.checker.fold.state.lost_hosts.contains(&ids[host])
            });
        }
        self.run_and_check(SETTLE_MS, victim)?;

        let predictions = predict(&self.checker.fold, &self.voters(), victim);
        let predictions = predictions.map_err(|message| self.violation("prediction", message))?;
        // A prediction and an outcome that share a wrong rule agree with each other.
        let predicts_restart = predictions.iter().any(|prediction| prediction.outcome == FailoverOutcome::Restarts);
        if scenario.failure == Failure::PowerLossWithPeerInMaintenance && !predicts_restart {
            return Err(self.violation("prediction", "a host in maintenance prevents the failover".to_owned()));
        }
        // The run never calls `end_due_faults`, so the failure does not end.
        let (host, for_ms) = (scenario.victim, OBSERVATION_MS);
        self.trace.note(self.now_ms, format_args!("{:?} of host {victim}", scenario.failure));
        self.inject(&match scenario.failure {
            Failure::Isolation => Fault::Isolate { host, duration_ms: for_ms },
            Failure::PowerLoss | Failure::PowerLossInMaintenance | Failure::PowerLossWithPeerInMaintenance => {
                Fault::PowerCut { host, duration_ms: for_ms, seed: self.seed }
            }
        });
        for duration_ms in [RECOVERY_MS, OBSERVATION_MS - RECOVERY_MS] {
            self.run_and_check(duration_ms, victim)?;
            self.check_predictions(&predictions, victim)?;
        }
        Ok(predictions.iter().map(|prediction| prediction.outcome).collect())
    }

    fn check_no_violation(&self) -> Result<(), Violation> {
        self.checker.violation.clone().map_or(Ok(()), Err)
    }

    fn violation(&self, invariant: &'static str, message: String) -> Violation {
        Violation { invariant, message, at_ms: self.now_ms }
    }

    /// Empty while no host leads.
    pub(super) fn voters(&self) -> Vec<HostId> {
        let hostd = self.leader().and_then(|id| self.hosts.get(&id)?.hostd());
        hostd.map(|hostd| hostd.node.status().voters).unwrap_or_default()
    }

    /// Waits until each command is accepted or rejected.
    fn submit(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.clients.submit(command, self.now_ms);
        }
        self.step_until("the setup commands have their responses", |world| world.clients.is_idle());
    }

    fn add_fence_devices(&mut self, scenario: &Scenario, ids: &[HostId]) {
        let (mut originals, mut copies, mut failing) = (Vec::new(), Vec::new(), Vec::new());
        for (plan, &host) in scenario.hosts.iter().zip(ids) {
            let Some(device) = plan.fence_device else { continue };
            match device {
                FenceDeviceSetup::Correct => {}
                FenceDeviceSetup::Spare => self.fence_devices.set_wiring(host, Wiring::Spare),
                FenceDeviceSetup::Failing => failing.push(host),
                FenceDeviceSetup::CopyOf(owner) => {
                    self.fence_devices.set_wiring(host, Wiring::Host(ids[owner]));
                    copies.push(set_fence_device(host, ids[owner]));
                    continue;
                }
            }
            originals.push(set_fence_device(host, host));
        }
        self.submit(originals);
        // The product should reject these. If it does not, the harm shows after the failure.
        self.submit(copies);
        self.step_until("the fence devices are checked", |world| {
            let state = &world.checker.fold.state;
            state
                .fence_devices
                .iter()
                .all(|(host, _)| fencing::reported_power(state, *host, FENCE_DEVICE_NAME).is_some())
        });
        // The leader checks devices after each batch, so it finds these while the VMs start.
        for host in failing {
            self.fence_devices.set_wiring(host, Wiring::Disconnected);
        }
    }

    fn vm_id(&self, name: &str) -> Option<VmId> {
        self.checker.fold.state.vm_by_name(name).map(|(id, _)| id)
    }

    fn start_vms(&mut self, scenario: &Scenario, ids: &[HostId]) {
        let mut planned: Vec<(String, HostId, VmPlan)> = Vec::new();
        for (index, host) in scenario.hosts.iter().enumerate() {
            planned.extend(host.vms.iter().enumerate().map(|(number, vm)| (vm_name(index, number), ids[index], *vm)));
        }
        self.submit(planned.iter().map(|(name, _, vm)| define_vm(name, *vm)));
        let defined: Vec<(VmId, HostId, RunStrategy)> =
            planned.iter().filter_map(|(name, host, vm)| Some((self.vm_id(name)?, *host, vm.run_strategy))).collect();
        self.submit(defined.iter().map(|&(vm, host, _)| Command::VmStart { vm, host: Some(host) }));
        // Set only now, because the leader would start a VM that always runs on a host of its own choice.
        self.submit(defined.iter().map(|&(vm, _, run_strategy)| Command::VmChange {
            vm,
            change: VmChange { run_strategy: Some(run_strategy), ..VmChange::default() },
        }));
        self.step_until("all VMs of the scenario run", |world| {
            let runs = |&(vm, host, _): &(VmId, HostId, RunStrategy)| {
                world.hosts.get(&host).is_some_and(|host| is_running(host, vm) == Some(true))
            };
            defined.len() == planned.len() && defined.iter().all(runs)
        });
    }

    /// Requests a start on the witness, and leaves it the only candidate for SPM besides the first host.
    fn try_schedule_on_witness(&mut self, ids: &[HostId]) {
        let Some(witness) = self.witness().map(|host| host.id) else { return };
        let other_hosts = ids.iter().skip(1).filter(|host| **host != witness);
        self.submit(other_hosts.map(|&host| Command::HostChange {
            host,
            change: HostChange { spm_priority: Some(-1), failure_domain: None },
        }));
        self.submit([define_vm("pinned-to-witness", NON_HA_VM)]);
        let start = self.vm_id("pinned-to-witness").map(|vm| Command::VmStart { vm, host: Some(witness) });
        self.submit(start);
    }

    fn witness(&self) -> Option<&Host> {
        self.hosts.values().find(|host| host.hardware.profile.is_witness)
    }

    fn run_and_check(&mut self, duration_ms: u64, victim: HostId) -> Result<(), Violation> {
        let end_ms = self.now_ms + duration_ms;
        while self.now_ms < end_ms && !self.has_violation() {
            self.step();
            let logged_hosts = &self.checker.fold.state.hosts;
            let is_active =
                |id| logged_hosts.get(&id).is_some_and(|host| host.administrative == AdministrativeState::Active);
            if let Some(host) =
                self.hosts.values().find(|host| host.id != victim && !host.is_powered && is_active(host.id))
            {
                return Err(self.violation("power", format!("a fence device powered off the healthy host {}", host.id)));
            }
            self.check_witness()?;
        }
        self.check_no_violation()
    }

    fn check_witness(&self) -> Result<(), Violation> {
        let Some(witness) = self.witness() else { return Ok(()) };
        let state = &self.checker.fold.state;
        if state.permits_on(witness.id).next().is_some() || !witness.hardware.machine().vmms.is_empty() {
            return Err(self.violation("witness", format!("a VM was placed on the witness {}", witness.id)));
        }
        if state.data_centers.values().any(|it| it.spm.is_some_and(|spm| spm.host == witness.id)) {
            return Err(self.violation("witness", format!("the witness {} is SPM", witness.id)));
        }
        Ok(())
    }

    fn check_predictions(&self, predictions: &[Prediction], victim: HostId) -> Result<(), Violation> {
        let survivors: Vec<&Host> = self.hosts.values().filter(|host| host.id != victim && host.is_powered).collect();
        let mut servers = survivors.iter().filter(|host| !host.hardware.profile.is_witness);
        let has_capacity = servers.any(|host| host.hardware.machine().vmms.len() < VMS_PER_HOST);
        let mut mismatches = Vec::new();
        for prediction in predictions {
            let Prediction { name, outcome, .. } = prediction;
            let observed = observe(&survivors, prediction);
            if observed != expected_observation(*outcome) {
                mismatches.push(format!("vm {name}: predicted {outcome:?}, observed {observed:?}"));
            } else if *outcome == FailoverOutcome::NoCapacity && has_capacity {
                mismatches.push(format!("vm {name}: it is reported as protected and a host has room, but it is down"));
            }
        }
        match mismatches.is_empty() {
            true => Ok(()),
            false => Err(self.violation("prediction", mismatches.join("; "))),
        }
    }
}

/// `None` if the host has no process for the VM.
fn is_running(host: &Host, vm: VmId) -> Option<bool> {
    let now = host.hardware.now();
    host.hardware.machine().vmms.get(&vm).map(|vmm| vmm.may_run_vcpus(now))
}

fn observe(survivors: &[&Host], prediction: &Prediction) -> ObservedVmState {
    match survivors.iter().find_map(|host| Some((host.id, is_running(host, prediction.vm)?))) {
        Some((host, true)) if host == prediction.host => ObservedVmState::RunsOnSameHost,
        Some((_, true)) => ObservedVmState::RunsOnAnotherHost,
        Some((_, false)) => ObservedVmState::Paused,
        None => ObservedVmState::Absent,
    }
}

fn expected_observation(outcome: FailoverOutcome) -> ObservedVmState {
    match outcome {
        FailoverOutcome::KeepsRunning => ObservedVmState::RunsOnSameHost,
        FailoverOutcome::Pauses => ObservedVmState::Paused,
        FailoverOutcome::Restarts => ObservedVmState::RunsOnAnotherHost,
        FailoverOutcome::NoCapacity
        | FailoverOutcome::NotHighlyAvailable
        | FailoverOutcome::StorageClass
        | FailoverOutcome::NoQuorum
        | FailoverOutcome::Disarmed
        | FailoverOutcome::NoFencing => ObservedVmState::Absent,
    }
}

/// Gives `host` a fence device with the address of the BMC of `owner`.
fn set_fence_device(host: HostId, owner: HostId) -> Command {
    let options = [("ip".to_owned(), format!("bmc{owner}.invalid"))].into();
    let device = FenceDevice {
        name: FENCE_DEVICE_NAME.to_owned(),
        agent: "fence_lab".to_owned(),
        options,
        secrets: [].into(),
        order: 1,
    };
    Command::FenceDeviceSet { host, device: Box::new(device) }
}

fn define_vm(name: &str, plan: VmPlan) -> Command {
    let spec = VmSpec {
        vcpus: 1,
        memory_mib: VM_MEMORY_MIB,
        kernel: "/srv/vmlinuz".to_owned(),
        highly_available: plan.highly_available,
        release: Some(plan.release),
        ..VmSpec::default()
    };
    Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual }
}
