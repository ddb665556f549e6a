//! Partial updates of a VM, applied to its current definition when the command is decided.

mod bytes;

use serde::{Deserialize, Serialize};

use crate::state::{
    Cpu, Devices, Disk, FirstBoot, MachineType, MemoryPages, MigrationPolicy, Nic, OnPanic, OnWatchdog, OsKind,
    ReleaseClass, RunStrategy, VmFields, VmSpec,
};

/// A change to a VM. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmChange {
    pub name: Option<String>,
    pub run_strategy: Option<RunStrategy>,
    /// Takes effect at the next start, except for the hot plug of devices, vCPUs and memory.
    pub spec: VmSpecChange,
}

impl VmChange {
    /// Whether the change leaves host and shared resources untouched: files, devices, networks, and the fencing and
    /// migration settings.
    pub(crate) fn affects_only_guest(&self) -> bool {
        let remainder = VmSpecChange {
            vcpus: None,
            memory_mib: None,
            cmdline: None,
            first_boot: None,
            on_watchdog: None,
            on_panic: None,
            fields: VmFields {
                boot_order: None,
                unattend: None,
                dns_search: None,
                sysprep: None,
                password: None,
                product_key: None,
                domain_password: None,
                max_vcpus: None,
                max_memory_mib: None,
                hotplugged: None,
                clipboard: None,
                ..self.spec.fields.clone()
            },
            ..self.spec.clone()
        };
        remainder == VmSpecChange::default()
    }

    pub(crate) fn feature_level(&self) -> u32 {
        self.spec.feature_level()
    }
}

/// A change to a VM spec. `None` leaves a field unchanged. It is applied to the spec at decision time, so concurrent
/// changes to different fields do not undo each other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct VmSpecChange {
    pub machine: Option<MachineChange>,
    pub vcpus: Option<u32>,
    pub memory_mib: Option<u64>,
    pub kernel: Option<String>,
    /// An empty path removes the initrd.
    pub initrd: Option<String>,
    pub cmdline: Option<String>,
    /// Replaces all disks.
    pub disks: Option<Vec<Disk>>,
    pub highly_available: Option<bool>,
    pub release: Option<ReleaseClass>,
    /// Replaces all NICs.
    pub nics: Option<Vec<Nic>>,
    pub cpu: Option<Cpu>,
    pub pages: Option<MemoryPages>,
    /// Empty settings remove the cloud-init configuration.
    pub first_boot: Option<FirstBoot>,
    pub on_watchdog: Option<OnWatchdog>,
    pub on_panic: Option<OnPanic>,
    pub migration: Option<MigrationPolicy>,
    /// Devices to add.
    pub plug: Devices,
    /// The ids of devices to remove.
    pub unplug: Vec<String>,
    /// The tagged fields to set: every field added after level 11.
    #[serde(default, skip_serializing_if = "VmFields::is_empty")]
    pub fields: VmFields,
}

/// A new machine type, with the variant index that it has in specs, or machine settings that were added later. A
/// variant's number and fields never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineChange {
    QDirect1,
    QBios1,
    QUefi1,
    #[serde(rename = "Later")]
    Platform(Box<PlatformChange>),
}

/// Level 8. Frozen: later fields are in [`VmSpecChange::fields`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "LaterChange")]
pub struct PlatformChange {
    pub machine: Option<MachineType>,
    /// An empty path means next to the first disk.
    pub uefi_variables: Option<String>,
    /// Replaces all drives. A running guest with the same number of drives gets the new media immediately.
    pub cdroms: Option<Vec<String>>,
    pub os: Option<OsKind>,
    pub clock_offset_minutes: Option<i32>,
    pub tpm: Option<bool>,
    pub secure_boot: Option<bool>,
    pub virtio_transitional: Option<bool>,
}

impl MachineChange {
    /// The most compact encoding of `later`.
    pub fn from_platform(platform_change: PlatformChange) -> Option<MachineChange> {
        let machine = platform_change.machine;
        match platform_change == (PlatformChange { machine, ..PlatformChange::default() }) {
            true => machine.map(MachineChange::from),
            false => Some(MachineChange::Platform(Box::new(platform_change))),
        }
    }

    fn feature_level(&self) -> u32 {
        match self {
            MachineChange::QDirect1 => MachineType::QDirect1.feature_level(),
            MachineChange::QBios1 => MachineType::QBios1.feature_level(),
            MachineChange::QUefi1 => MachineType::QUefi1.feature_level(),
            MachineChange::Platform(platform_change) => {
                platform_change.machine.map_or(1, MachineType::feature_level).max(MachineType::FIRMWARE_LEVEL)
            }
        }
    }

    fn apply_to(self, spec: &mut VmSpec) {
        let platform_change = match self {
            MachineChange::QDirect1 => {
                PlatformChange { machine: Some(MachineType::QDirect1), ..PlatformChange::default() }
            }
            MachineChange::QBios1 => PlatformChange { machine: Some(MachineType::QBios1), ..PlatformChange::default() },
            MachineChange::QUefi1 => PlatformChange { machine: Some(MachineType::QUefi1), ..PlatformChange::default() },
            MachineChange::Platform(platform_change) => *platform_change,
        };
        let PlatformChange {
            machine,
            uefi_variables,
            cdroms,
            os,
            clock_offset_minutes,
            tpm,
            secure_boot,
            virtio_transitional,
        } = platform_change;
        spec.machine = machine.unwrap_or(spec.machine);
        match uefi_variables {
            Some(path) => spec.uefi_variables = (!path.is_empty()).then_some(path),
            // Settings that the new machine type does not support are dropped.
            None if !spec.machine.has_uefi_variables() => spec.uefi_variables = None,
            None => {}
        }
        let has_variables = spec.machine.has_uefi_variables();
        spec.tpm = tpm.unwrap_or(spec.tpm && has_variables);
        spec.secure_boot = secure_boot.unwrap_or(spec.secure_boot && has_variables);
        spec.virtio_transitional = virtio_transitional.unwrap_or(spec.virtio_transitional && spec.machine.is_bios());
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
            MachineType::QBios2 | MachineType::QUefi2 | MachineType::QBios3 | MachineType::QUefi3 => {
                MachineChange::Platform(Box::new(PlatformChange {
                    machine: Some(machine),
                    ..PlatformChange::default()
                }))
            }
        }
    }
}

impl VmSpecChange {
    /// The feature level that a leader needs to decode this change.
    pub(crate) fn feature_level(&self) -> u32 {
        let disks = self.disks.iter().flatten().chain(&self.plug.disks).map(Disk::feature_level);
        let nics = self.nics.iter().flatten().chain(&self.plug.nics).map(Nic::feature_level);
        let machine = self.machine.as_ref().map_or(1, MachineChange::feature_level);
        disks.chain(nics).fold(machine.max(self.fields.feature_level()), u32::max)
    }

    /// Leaves the vCPUs and the memory of a running guest as they are until its next start. Needs level 13.
    pub fn defer_resize(&mut self) {
        self.fields.hotplugged = Some(Default::default());
    }

    pub(crate) fn defers_resize(&self) -> bool {
        self.fields.hotplugged.is_some()
    }

    /// Adapts the settings that must match the size, unless this change specifies them.
    fn fit_limits_to_size(&self, spec: &mut VmSpec) {
        if spec.machine.is_version_3() && self.cpu.is_none() {
            spec.fit_sockets_to_vcpus();
        }
        if spec.max_vcpus != 0 && self.fields.max_vcpus.is_none() {
            spec.max_vcpus = spec.max_vcpus.max(spec.vcpus);
        }
        if spec.max_memory_mib != 0 && self.fields.max_memory_mib.is_none() {
            spec.max_memory_mib = spec.max_memory_mib.max(spec.memory_mib);
        }
    }

    /// Removing the cloud-init or sysprep settings also removes the values that only they pass to the guest. Validation
    /// would take those of a clone for new ones.
    fn remove_dependent_settings(&self, spec: &mut VmSpec) {
        let removes_seed = self.first_boot.as_ref().is_some_and(FirstBoot::is_unset);
        let removes_sysprep = self.fields.sysprep.as_ref().is_some_and(|settings| !settings.is_set());
        if removes_seed {
            spec.dns_search.clear();
        }
        if removes_sysprep {
            (spec.product_key, spec.domain_password) = Default::default();
        }
        let has_sysprep = self.fields.sysprep.as_ref().unwrap_or(&spec.sysprep).is_set();
        if (removes_seed || removes_sysprep) && spec.first_boot.is_none() && !has_sysprep {
            spec.password = Default::default();
        }
    }

    pub fn specifies_media(&self) -> bool {
        matches!(&self.machine, Some(MachineChange::Platform(later)) if later.cdroms.is_some())
    }

    pub(crate) fn specifies_uefi_variables(&self) -> bool {
        matches!(&self.machine, Some(MachineChange::Platform(later)) if later.uefi_variables.is_some())
    }

    pub fn applied_to(&self, current: &VmSpec) -> VmSpec {
        let mut spec = self.replace_fields(current);
        spec.unmask_documents(current);
        spec
    }

    fn replace_fields(&self, current: &VmSpec) -> VmSpec {
        let change = self.clone();
        let mut spec = current.clone();
        set_if_some(&mut spec.vcpus, change.vcpus);
        set_if_some(&mut spec.memory_mib, change.memory_mib);
        set_if_some(&mut spec.kernel, change.kernel);
        set_if_some(&mut spec.initrd, change.initrd.map(|initrd| (!initrd.is_empty()).then_some(initrd)));
        set_if_some(&mut spec.cmdline, change.cmdline);
        set_if_some(&mut spec.disks, change.disks);
        set_if_some(&mut spec.nics, change.nics);
        set_if_some(&mut spec.highly_available, change.highly_available);
        set_if_some(&mut spec.release, change.release.map(Some));
        set_if_some(&mut spec.cpu, change.cpu);
        set_if_some(&mut spec.pages, change.pages);
        set_if_some(&mut spec.first_boot, change.first_boot.map(|seed| (!seed.is_unset()).then_some(seed)));
        set_if_some(&mut spec.on_watchdog, change.on_watchdog);
        set_if_some(&mut spec.on_panic, change.on_panic);
        set_if_some(&mut spec.migration, change.migration);
        self.remove_dependent_settings(&mut spec);
        VmFields { hotplugged: None, ..change.fields }.apply_to(&mut spec);
        if let Some(machine) = change.machine {
            machine.apply_to(&mut spec);
        }
        self.fit_limits_to_size(&mut spec);
        // The order is pruned last, so that a device that is replaced under its ID keeps its position.
        let boot_order = std::mem::take(&mut spec.boot_order);
        let mut spec = change.unplug.iter().fold(spec, |spec, id| spec.without_device(id)).with_devices(&change.plug);
        spec.boot_order = boot_order;
        // An order that this change sets is left to validation, which reports its mistakes.
        if self.fields.boot_order.is_none() {
            match spec.machine.has_firmware() {
                true => spec.prune_boot_order(),
                false => spec.boot_order.clear(),
            }
        }
        spec
    }
}

fn set_if_some<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}
