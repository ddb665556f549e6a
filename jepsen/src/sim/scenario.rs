//! The site and the failure of one failover run, generated from a seed.
//!
//! Seeds 1 to [`DIRECTED_SEEDS`] are written by hand, so that a short run reaches every outcome and every mutant. All
//! other seeds are random.

use std::fmt;

use statemachine::state::{ReleaseClass, RunStrategy};

use super::equipment::HardwareProfile;
use super::random::SimRng;

pub(crate) const DIRECTED_SEEDS: u64 = 12;
/// All VMs have one size, so that the scheduler's choice between equal hosts does not change how many fit.
pub(crate) const VM_MEMORY_MIB: u64 = 170;
/// How many of them fit into the 1024 MiB of a host.
pub(crate) const VMS_PER_HOST: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FenceDeviceSetup {
    Correct,
    /// It controls a spare machine that is off.
    Spare,
    /// Its definition was copied from the host with this index, so it controls that host.
    CopyOf(usize),
    /// It passes verification, and stops responding afterwards.
    Failing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The host goes off and cannot be powered on again. Its BMC still responds.
    PowerLoss,
    /// The host keeps running without a network, so a wrong release shows as a second runner.
    Isolation,
    /// A power loss after the single voter has entered maintenance.
    PowerLossInMaintenance,
    /// A power loss while the last host is powered off for maintenance.
    PowerLossWithPeerInMaintenance,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct VmPlan {
    pub highly_available: bool,
    pub release: ReleaseClass,
    pub run_strategy: RunStrategy,
}

const HA_VM: VmPlan =
    VmPlan { highly_available: true, release: ReleaseClass::Lease, run_strategy: RunStrategy::Manual };
pub(crate) const NON_HA_VM: VmPlan = VmPlan { highly_available: false, release: ReleaseClass::Operator, ..HA_VM };
const MIXED_VMS: [VmPlan; VMS_PER_HOST] = [
    HA_VM,
    HA_VM,
    VmPlan { release: ReleaseClass::Power, ..HA_VM },
    VmPlan { release: ReleaseClass::Storage, ..HA_VM },
    VmPlan { highly_available: false, run_strategy: RunStrategy::Always, ..HA_VM },
    NON_HA_VM,
];

#[derive(Debug, Clone)]
pub(crate) struct HostPlan {
    pub hardware_profile: HardwareProfile,
    pub fence_device: Option<FenceDeviceSetup>,
    pub vms: Vec<VmPlan>,
}

const WITNESS: HostPlan = HostPlan { hardware_profile: HardwareProfile::WITNESS, fence_device: None, vms: Vec::new() };

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    /// In the order in which they join. A witness is last.
    pub hosts: Vec<HostPlan>,
    pub is_fencing_armed: bool,
    /// The index of the host that fails.
    pub victim: usize,
    pub failure: Failure,
}

impl Scenario {
    pub(crate) fn from_seed(seed: u64) -> Scenario {
        // The world draws from the seed itself.
        Scenario::directed(seed).unwrap_or_else(|| Scenario::random(&mut SimRng::new(!seed)))
    }

    /// Armed, without fence devices, and with room for the VMs of the victim.
    fn basic(servers: usize, has_witness: bool, victim: usize) -> Scenario {
        let server = |index| {
            let vms = if index == victim { MIXED_VMS.to_vec() } else { vec![HA_VM, NON_HA_VM] };
            HostPlan { hardware_profile: HardwareProfile::SERVER, fence_device: None, vms }
        };
        let hosts = (0..servers).map(server).chain(has_witness.then_some(WITNESS)).collect();
        Scenario { hosts, is_fencing_armed: true, victim, failure: Failure::PowerLoss }
    }

    fn with_device(mut self, device: FenceDeviceSetup) -> Scenario {
        self.hosts[self.victim].fence_device = Some(device);
        if let FenceDeviceSetup::CopyOf(owner) = device {
            self.hosts[owner].fence_device = Some(FenceDeviceSetup::Correct);
        }
        self
    }

    fn with_hardware_profile(mut self, equipment: HardwareProfile) -> Scenario {
        self.hosts[self.victim].hardware_profile = equipment;
        self
    }

    fn with_vms(mut self, host: usize, vms: &[VmPlan]) -> Scenario {
        self.hosts[host].vms = vms.to_vec();
        self
    }

    fn directed(seed: u64) -> Option<Scenario> {
        let basic = Scenario::basic;
        let no_watchdog = HardwareProfile { has_watchdog: false, ..HardwareProfile::SERVER };
        let stoppable_clock = HardwareProfile { clock_can_stop: true, ..HardwareProfile::SERVER };
        Some(match seed {
            1 => basic(2, true, 0),
            2 => basic(2, true, 1),
            3 => basic(2, true, 2),
            4 => basic(2, false, 0),
            5 => Scenario { failure: Failure::PowerLossInMaintenance, ..basic(2, false, 0).with_vms(0, &[]) },
            6 => Scenario { failure: Failure::Isolation, ..basic(3, false, 1).with_device(FenceDeviceSetup::Spare) },
            7 => basic(3, false, 1).with_device(FenceDeviceSetup::CopyOf(2)),
            8 => basic(2, true, 0).with_device(FenceDeviceSetup::Correct).with_hardware_profile(no_watchdog),
            9 => Scenario { is_fencing_armed: false, ..basic(3, false, 2).with_device(FenceDeviceSetup::Correct) },
            10 => basic(2, false, 1).with_vms(0, &[NON_HA_VM; VMS_PER_HOST - 1]),
            11 => basic(3, false, 1).with_device(FenceDeviceSetup::Failing).with_hardware_profile(stoppable_clock),
            DIRECTED_SEEDS => {
                Scenario { failure: Failure::PowerLossWithPeerInMaintenance, ..basic(4, false, 2).with_vms(3, &[]) }
            }
            _ => return None,
        })
    }

    fn random(rng: &mut SimRng) -> Scenario {
        let servers = rng.range(2..6) as usize;
        let is_crowded = rng.one_in(3);
        let mut hosts: Vec<HostPlan> = (0..servers).map(|_| random_server(rng, is_crowded)).collect();
        hosts.extend(rng.one_in(2).then_some(WITNESS));
        let victim = rng.next_below(hosts.len() as u64) as usize;
        // An isolated single voter keeps its quorum. To the site, that is the loss of the other host.
        let failure = if hosts.len() > 2 && rng.one_in(3) { Failure::Isolation } else { Failure::PowerLoss };
        let scenario = Scenario { hosts, is_fencing_armed: !rng.one_in(6), victim, failure };
        match victim < servers && rng.one_in(6) {
            true => scenario.with_device(FenceDeviceSetup::CopyOf((victim + 1) % servers)),
            false => scenario,
        }
    }
}

fn random_server(rng: &mut SimRng, is_crowded: bool) -> HostPlan {
    let hardware_profile =
        HardwareProfile { is_witness: false, has_watchdog: !rng.one_in(4), clock_can_stop: rng.one_in(5) };
    let devices =
        [FenceDeviceSetup::Correct, FenceDeviceSetup::Correct, FenceDeviceSetup::Spare, FenceDeviceSetup::Failing];
    let fence_device = if rng.one_in(3) { None } else { rng.pick(&devices).copied() };
    let count = if is_crowded { VMS_PER_HOST as u64 - rng.next_below(2) } else { rng.range(1..5) };
    HostPlan { hardware_profile, fence_device, vms: (0..count).map(|_| random_vm(rng)).collect() }
}

fn random_vm(rng: &mut SimRng) -> VmPlan {
    let release = match rng.next_below(6) {
        0 => ReleaseClass::Operator,
        1 => ReleaseClass::Storage,
        2 => ReleaseClass::Power,
        _ => ReleaseClass::Lease,
    };
    let highly_available = release != ReleaseClass::Operator && !rng.one_in(4);
    let run_strategy = if rng.one_in(3) { RunStrategy::Always } else { RunStrategy::Manual };
    VmPlan { highly_available, release, run_strategy }
}

/// The name of a VM, from the indexes of its host and of itself. Hosts are named from `host1`.
pub(crate) fn vm_name(host: usize, vm: usize) -> String {
    format!("host{}-vm{}", host + 1, vm + 1)
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fencing = if self.is_fencing_armed { "armed" } else { "disarmed" };
        write!(f, "{:?} of host{}, fencing {fencing}", self.failure, self.victim + 1)?;
        for (index, host) in self.hosts.iter().enumerate() {
            write!(f, "\n  host{}: {:?}, fence device {:?}", index + 1, host.hardware_profile, host.fence_device)?;
            for (number, vm) in host.vms.iter().enumerate() {
                write!(f, "\n    {}: {vm:?}", vm_name(index, number))?;
            }
        }
        Ok(())
    }
}
