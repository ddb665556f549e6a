//! State that outlives hostd: the machine's clock, its disk and its guests' processes. A power cut loses the processes
//! and unsynced writes; killing hostd loses neither. A stopped machine runs nothing, but its clocks advance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus::platform::Clock;
use consensus::store::memory_disk::MemoryDisk;
use hostd_agent::reconcile::plan::GuestExit;
use hostd_node::lease::clock::Boottime;
use statemachine::BootId;
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{ExitReason, GuestStatus, ReleaseClass};
use tokio::sync::oneshot;

use super::clock::HostClock;
use super::equipment::HardwareProfile;

/// A fake VMM that models only what matters for permits, mainly the lease deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vmm {
    pub epoch: Epoch,
    pub release: ReleaseClass,
    pub deadline: Boottime,
    pub state: VmmState,
    /// True time at which the guest powers off after the power button.
    pub power_off_at_ms: Option<u64>,
    /// The migration or suspension for which the guest is paused.
    pub paused_for_migration: Option<MigrationId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VmmState {
    Running,
    /// Quiesced at its deadline.
    LeaseExpired,
    /// Receiving a guest. Until it runs, its epoch is the migration id.
    Incoming {
        loaded: bool,
    },
}

impl Vmm {
    /// Would the next KVM_RUN enter the guest? The check before each entry.
    pub fn may_run_vcpus(&self, now: Boottime) -> bool {
        self.state == VmmState::Running
            && self.paused_for_migration.is_none()
            && (self.release != ReleaseClass::Lease || now < self.deadline)
    }

    pub fn status(&self) -> GuestStatus {
        match self.state {
            VmmState::Running if self.power_off_at_ms.is_some() => GuestStatus::PoweringDown,
            VmmState::Running => GuestStatus::Up,
            VmmState::LeaseExpired => GuestStatus::PausedLease,
            VmmState::Incoming { .. } => GuestStatus::PoweringUp,
        }
    }
}

/// A pending VMM launch. It proceeds even if hostd dies.
pub struct Launch {
    pub at_ms: u64,
    pub vm: VmId,
    pub vmm: Vmm,
    pub launched: oneshot::Sender<bool>,
}

/// How a guest's process exits without hostd's involvement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpontaneousExit {
    /// The guest powers itself off; its vmm writes the exit report.
    PowersOff,
    /// The VMM is killed; its configuration still identifies the epoch.
    Killed,
    /// The VMM is killed and its files in `/run` are deleted, leaving only the epoch marker.
    KilledWithoutRecord,
}

/// A guest event, which the checker collects after each step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestEvent {
    Launched {
        vm: VmId,
        epoch: Epoch,
    },
    /// From another host, by a migration.
    MigratedIn {
        vm: VmId,
        epoch: Epoch,
    },
    /// From the file of this suspension.
    ResumedFromSuspend {
        vm: VmId,
        epoch: Epoch,
        suspension: MigrationId,
    },
    /// Resumed after an aborted migration.
    ResumedAfterAbort {
        vm: VmId,
    },
    LeaseExpired {
        vm: VmId,
        epoch: Epoch,
    },
    ResumedAfterRenewal {
        vm: VmId,
        epoch: Epoch,
    },
    Exited {
        vm: VmId,
        epoch: Epoch,
    },
}

#[derive(Default)]
pub struct Machine {
    pub vmms: BTreeMap<VmId, Vmm>,
    pub launches: Vec<Launch>,
    /// Used epochs, on a disk that survives.
    pub started_markers: BTreeSet<(VmId, Epoch)>,
    /// Files of guests that are suspended, on the same disk.
    pub suspension_files: BTreeSet<(VmId, MigrationId)>,
    /// Exit reports and configurations, in `/run`: gone after a reboot.
    pub exit_records: BTreeMap<VmId, (Epoch, ReleaseClass, GuestExit)>,
    pub guest_events: Vec<GuestEvent>,
    pub now_ms: u64,
}

#[derive(Clone)]
pub struct Hardware {
    pub clock: Arc<HostClock>,
    pub disk: MemoryDisk,
    pub boot: BootId,
    pub(crate) profile: HardwareProfile,
    machine: Arc<Mutex<Machine>>,
}

impl Hardware {
    pub fn new(boot: BootId) -> Hardware {
        let (clock, disk) = (Arc::default(), MemoryDisk::new());
        Hardware { clock, disk, boot, profile: HardwareProfile::SERVER, machine: Arc::default() }
    }

    pub fn machine(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn now(&self) -> Boottime {
        Boottime::from_ns(self.clock.boottime_ns())
    }

    /// Cuts the power: all processes and some unsynced writes are lost.
    pub fn power_cut(&mut self, seed: u64, next_boot: BootId) -> u64 {
        let lost_writes = self.disk.power_cut(seed);
        self.boot = next_boot;
        let mut machine = self.machine();
        machine.vmms.clear();
        machine.launches.clear();
        machine.exit_records.clear();
        lost_writes
    }

    /// Lets the machine's processes run up to now.
    pub fn tick(&self, now_ms: u64) {
        let now = self.now();
        let mut machine = self.machine();
        machine.now_ms = now_ms;
        machine.launch_due();
        machine.run_guests(now);
    }
}

impl Machine {
    fn launch_due(&mut self) {
        let now_ms = self.now_ms;
        for launch in self.launches.extract_if(.., |launch| launch.at_ms <= now_ms).collect::<Vec<_>>() {
            let Launch { vm, vmm, launched, .. } = launch;
            // As in the real VMM: take the lock, then create the marker before the first instruction.
            let has_vmm = self.vmms.contains_key(&vm);
            let is_incoming = matches!(vmm.state, VmmState::Incoming { .. });
            let starts = !has_vmm && (is_incoming || self.started_markers.insert((vm, vmm.epoch)));
            if starts {
                if !is_incoming {
                    self.guest_events.push(GuestEvent::Launched { vm, epoch: vmm.epoch });
                }
                self.vmms.insert(vm, vmm);
            }
            let _ = launched.send(starts);
        }
    }

    fn run_guests(&mut self, now: Boottime) {
        let mut powered_off = Vec::new();
        for (vm, vmm) in &mut self.vmms {
            if vmm.state == VmmState::Running && vmm.paused_for_migration.is_none() && !vmm.may_run_vcpus(now) {
                vmm.state = VmmState::LeaseExpired;
                self.guest_events.push(GuestEvent::LeaseExpired { vm: *vm, epoch: vmm.epoch });
            }
            if vmm.state == VmmState::Running
                && vmm.paused_for_migration.is_none()
                && vmm.power_off_at_ms.is_some_and(|at| at <= self.now_ms)
            {
                powered_off.push(*vm);
            }
        }
        for vm in powered_off {
            self.record_exit(vm, ExitReason::GuestPoweredOff, "the guest powered off");
        }
    }

    /// Runs an incoming guest under the permit that its migration produced. The marker is created before the first
    /// instruction.
    pub fn run_incoming(&mut self, vm: VmId, migration: Epoch, epoch: Epoch, deadline: Boottime) {
        let Some(vmm) = self.vmms.get_mut(&vm).filter(|vmm| vmm.epoch == migration) else { return };
        if vmm.state == (VmmState::Incoming { loaded: true }) && self.started_markers.insert((vm, epoch)) {
            (vmm.epoch, vmm.deadline, vmm.state) = (epoch, deadline, VmmState::Running);
            let suspension = MigrationId(migration.0);
            self.guest_events.push(match self.suspension_files.contains(&(vm, suspension)) {
                true => GuestEvent::ResumedFromSuspend { vm, epoch, suspension },
                false => GuestEvent::MigratedIn { vm, epoch },
            });
        }
    }

    /// Resumes a guest after an aborted migration.
    pub fn resume(&mut self, vm: VmId, migration: MigrationId) {
        if let Some(vmm) = self.vmms.get_mut(&vm).filter(|vmm| vmm.paused_for_migration == Some(migration)) {
            vmm.paused_for_migration = None;
            self.guest_events.push(GuestEvent::ResumedAfterAbort { vm });
        }
    }

    /// hostd confirms an epoch up to a deadline of its own boot.
    pub fn renew_lease(&mut self, vm: VmId, epoch: Epoch, deadline: Boottime, now: Boottime) {
        let Some(vmm) = self.vmms.get_mut(&vm).filter(|vmm| vmm.epoch == epoch) else { return };
        vmm.deadline = vmm.deadline.max(deadline);
        if vmm.state == VmmState::LeaseExpired && now < vmm.deadline {
            vmm.state = VmmState::Running;
            self.guest_events.push(GuestEvent::ResumedAfterRenewal { vm, epoch });
        }
    }

    /// Ends about half of the guests, selected by `number`.
    pub fn exit_guests(&mut self, exit_kind: SpontaneousExit, guest_selector: u64) {
        let affected_vms: Vec<VmId> =
            self.vmms.keys().copied().filter(|vm| (vm.0.as_u128() as u64 ^ guest_selector) & 1 == 0).collect();
        for vm in affected_vms {
            match exit_kind {
                SpontaneousExit::PowersOff => {
                    self.record_exit(vm, ExitReason::GuestPoweredOff, "the guest powered off")
                }
                SpontaneousExit::Killed => self.record_exit(vm, ExitReason::Lost, "its process is gone"),
                SpontaneousExit::KilledWithoutRecord => {
                    self.record_exit(vm, ExitReason::Lost, "its process is gone");
                    self.exit_records.remove(&vm);
                }
            }
        }
    }

    pub fn record_exit(&mut self, vm: VmId, reason: ExitReason, detail: &str) {
        let Some(vmm) = self.vmms.remove(&vm) else { return };
        let exit = GuestExit { reason, detail: detail.to_owned() };
        if matches!(vmm.state, VmmState::Incoming { .. }) {
            return;
        }
        self.guest_events.push(GuestEvent::Exited { vm, epoch: vmm.epoch });
        self.exit_records.insert(vm, (vmm.epoch, vmm.release, exit));
    }
}
