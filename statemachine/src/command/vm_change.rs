//! What somebody changes of a VM that is defined, put over what it is when that is decided.

use serde::{Deserialize, Serialize};

use crate::state::{
    Cpu, Devices, Disk, FirstBoot, MachineType, MemoryPages, MigrationPolicy, Nic, OnPanic, OnWatchdog, OsKind,
    ReleaseClass, RunStrategy, VmSpec,
};

/// What may change on a defined VM; `None` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmChange {
    pub name: Option<String>,
    pub run_strategy: Option<RunStrategy>,
    /// Takes effect at the next start, but for disks and network cards: those come to a guest that runs, and leave it, at once.
    pub spec: VmSpecChange,
}

impl VmChange {
    /// Whether it leaves alone what the VM has of its hosts and may share with others: files, devices, networks, and how it is fenced and moved.
    pub(crate) fn is_of_the_guest_alone(&self) -> bool {
        let rest = VmSpecChange {
            vcpus: None,
            memory_mib: None,
            cmdline: None,
            first_boot: None,
            on_watchdog: None,
            on_panic: None,
            ..self.spec.clone()
        };
        rest == VmSpecChange::default()
    }

    pub(super) fn feature_level(&self) -> u32 {
        let disks = self.spec.disks.iter().flatten().chain(&self.spec.plug.disks);
        let machine = self.spec.machine.as_ref().map_or(1, MachineChange::feature_level);
        disks.map(Disk::feature_level).fold(machine, u32::max)
    }
}

/// What may change of what a guest is made of; `None` keeps. It is put over the spec that the VM has when this is decided: of two
/// who change different things at once, neither undoes the other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmSpecChange {
    pub machine: Option<MachineChange>,
    pub vcpus: Option<u32>,
    pub memory_mib: Option<u64>,
    pub kernel: Option<String>,
    /// An empty path takes it away.
    pub initrd: Option<String>,
    pub cmdline: Option<String>,
    /// All of them.
    pub disks: Option<Vec<Disk>>,
    pub highly_available: Option<bool>,
    pub release: Option<ReleaseClass>,
    /// All of them.
    pub nics: Option<Vec<Nic>>,
    pub cpu: Option<Cpu>,
    pub pages: Option<MemoryPages>,
    /// An empty one takes it away.
    pub first_boot: Option<FirstBoot>,
    pub on_watchdog: Option<OnWatchdog>,
    pub on_panic: Option<OnPanic>,
    pub migration: Option<MigrationPolicy>,
    /// Devices more, beside those that it has.
    pub plug: Devices,
    /// Ids of devices that it is to lose.
    pub unplug: Vec<String>,
}

/// Another machine type, by the number that it has in specs, and behind those what belongs to machines and came later. A variant's number and
/// fields never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineChange {
    QDirect1,
    QBios1,
    QUefi1,
    Later(Box<LaterChange>),
}

/// Level 8.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LaterChange {
    pub machine: Option<MachineType>,
    /// An empty path: beside the first disk.
    pub uefi_variables: Option<String>,
    /// All drives. Media are changed at once, in a guest that has as many.
    pub cdroms: Option<Vec<String>>,
    pub os: Option<OsKind>,
    pub clock_offset_minutes: Option<i32>,
    pub tpm: Option<bool>,
    pub secure_boot: Option<bool>,
    pub virtio_transitional: Option<bool>,
}

impl MachineChange {
    /// The shortest that says it.
    pub fn of(later: LaterChange) -> Option<MachineChange> {
        let machine = later.machine;
        match later == (LaterChange { machine, ..LaterChange::default() }) {
            true => machine.map(MachineChange::from),
            false => Some(MachineChange::Later(Box::new(later))),
        }
    }

    fn feature_level(&self) -> u32 {
        match self {
            MachineChange::QDirect1 => MachineType::QDirect1.feature_level(),
            MachineChange::QBios1 => MachineType::QBios1.feature_level(),
            MachineChange::QUefi1 | MachineChange::Later(_) => MachineType::QUefi1.feature_level(),
        }
    }

    fn over(self, spec: &mut VmSpec) {
        let later = match self {
            MachineChange::QDirect1 => LaterChange { machine: Some(MachineType::QDirect1), ..LaterChange::default() },
            MachineChange::QBios1 => LaterChange { machine: Some(MachineType::QBios1), ..LaterChange::default() },
            MachineChange::QUefi1 => LaterChange { machine: Some(MachineType::QUefi1), ..LaterChange::default() },
            MachineChange::Later(later) => *later,
        };
        let LaterChange {
            machine,
            uefi_variables,
            cdroms,
            os,
            clock_offset_minutes,
            tpm,
            secure_boot,
            virtio_transitional,
        } = later;
        spec.machine = machine.unwrap_or(spec.machine);
        match uefi_variables {
            Some(path) => spec.uefi_variables = (!path.is_empty()).then_some(path),
            // What belongs to the machine goes with it.
            None if !spec.machine.has_variables() => spec.uefi_variables = None,
            None => {}
        }
        let has_variables = spec.machine.has_variables();
        spec.tpm = tpm.unwrap_or(spec.tpm && has_variables);
        spec.secure_boot = secure_boot.unwrap_or(spec.secure_boot && has_variables);
        spec.virtio_transitional =
            virtio_transitional.unwrap_or(spec.virtio_transitional && spec.machine == MachineType::QBios1);
        if let Some(cdroms) = cdroms {
            spec.cdroms = cdroms;
        }
        spec.os = os.unwrap_or(spec.os);
        spec.clock_offset_minutes = clock_offset_minutes.unwrap_or(spec.clock_offset_minutes);
    }
}

impl From<MachineType> for MachineChange {
    fn from(machine: MachineType) -> MachineChange {
        match machine {
            MachineType::QDirect1 => MachineChange::QDirect1,
            MachineType::QBios1 => MachineChange::QBios1,
            MachineType::QUefi1 => MachineChange::QUefi1,
        }
    }
}

impl VmSpecChange {
    pub fn names_media(&self) -> bool {
        matches!(&self.machine, Some(MachineChange::Later(later)) if later.cdroms.is_some())
    }

    pub fn over(&self, present: &VmSpec) -> VmSpec {
        let changed = self.clone();
        let mut spec = VmSpec {
            machine: present.machine,
            uefi_variables: present.uefi_variables.clone(),
            cdroms: present.cdroms.clone(),
            os: present.os,
            clock_offset_minutes: present.clock_offset_minutes,
            tpm: present.tpm,
            secure_boot: present.secure_boot,
            virtio_transitional: present.virtio_transitional,
            vcpus: changed.vcpus.unwrap_or(present.vcpus),
            memory_mib: changed.memory_mib.unwrap_or(present.memory_mib),
            kernel: changed.kernel.unwrap_or_else(|| present.kernel.clone()),
            initrd: match changed.initrd {
                Some(initrd) => (!initrd.is_empty()).then_some(initrd),
                None => present.initrd.clone(),
            },
            cmdline: changed.cmdline.unwrap_or_else(|| present.cmdline.clone()),
            disks: changed.disks.unwrap_or_else(|| present.disks.clone()),
            nics: changed.nics.unwrap_or_else(|| present.nics.clone()),
            highly_available: changed.highly_available.unwrap_or(present.highly_available),
            release: changed.release.or(present.release),
            cpu: changed.cpu.unwrap_or(present.cpu),
            pages: changed.pages.unwrap_or(present.pages),
            first_boot: match changed.first_boot {
                Some(first_boot) => (!first_boot.is_nothing()).then_some(first_boot),
                None => present.first_boot.clone(),
            },
            names_cards: present.names_cards,
            on_watchdog: changed.on_watchdog.unwrap_or(present.on_watchdog),
            on_panic: changed.on_panic.unwrap_or(present.on_panic),
            migration: changed.migration.unwrap_or(present.migration),
        };
        if let Some(machine) = changed.machine {
            machine.over(&mut spec);
        }
        changed.unplug.iter().fold(spec, |spec, id| spec.without(id)).with(&changed.plug)
    }
}
