//! The definition of a VM.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::layout::Layout;
use crate::tagged::tagged_fields;
use crate::{
    Cpu, CpuPolicy, Disk, FirstBoot, GuestSecret, HostDeviceRequest, HotplugResources, MachineType, MemoryPages,
    MigrationPolicy, Nic, OnPanic, OnWatchdog, OsKind, ReleaseClass, SealedDocument, Smbios, Sysprep, VmId, Volume,
    is_default,
};

/// The definition of a VM. It is copied into the permit when the VM starts. The default is empty and not valid for a
/// VM.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct VmSpec {
    pub machine: MachineType,
    pub vcpus: u32,
    pub memory_mib: u64,
    /// The kernel and the initrd are host paths, or devices that all hosts share, under the hosts' allowed directories.
    /// A machine with firmware has neither.
    pub kernel: String,
    pub initrd: Option<String>,
    pub cmdline: String,
    pub disks: Vec<Disk>,
    /// The path of the UEFI variable store, in the same form as a disk path. Omitted from JSON if unset, because
    /// clients of earlier releases reject unknown fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uefi_variables: Option<String>,
    /// The CD-ROM drives: the path of each drive's ISO image, or an empty string. Omitted from JSON if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cdroms: Vec<String>,
    /// The guest's operating system. Omitted from JSON at its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub os: OsKind,
    /// The offset of the hardware clock from UTC at start, for systems such as Windows that keep it in local time.
    /// Omitted from JSON if 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clock_offset_minutes: i32,
    /// Adds a TPM 2.0, whose keys are stored in the UEFI variables file. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tpm: bool,
    /// Enables Secure Boot. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secure_boot: bool,
    /// Makes the virtio devices transitional, for drivers older than virtio 1.0. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub virtio_transitional: bool,
    /// The NICs. Without any, the guest has no network.
    #[serde(default)]
    pub nics: Vec<Nic>,
    /// The cluster restarts the VM when its host fails or the guest stops unexpectedly.
    pub highly_available: bool,
    /// The evidence needed to end the VM's permit without confirmation from its host. `None`: the default of
    /// [`VmSpec::release_class`].
    pub release: Option<ReleaseClass>,
    #[serde(default)]
    pub cpu: Cpu,
    #[serde(default)]
    pub pages: MemoryPages,
    #[serde(default)]
    pub first_boot: Option<FirstBoot>,
    /// Whether the cloud-init seed names the guest's NICs. Fixed when the cloud-init settings are defined. Internal, so
    /// not in JSON.
    #[serde(skip)]
    pub names_cards: bool,
    #[serde(default)]
    pub on_watchdog: OnWatchdog,
    #[serde(default)]
    pub on_panic: OnPanic,
    /// Overrides the cluster's migration policy.
    #[serde(default)]
    pub migration: MigrationPolicy,
    /// The SMBIOS system information. Omitted from JSON at its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub smbios: Smbios,
    /// The devices that the firmware boots, in order: IDs of disks and NICs, and `CD1` to `CD4` for the CD-ROM drives.
    /// Other devices are not booted. Empty, and omitted from JSON: the firmware's default order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub boot_order: Vec<String>,
    /// A Windows unattend file (answer file), which the guest gets on an additional CD-ROM. Omitted from JSON if empty.
    /// Responses have `******`, except `GET /v1/vms/{vm}` for those who may change the VM.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unattend: String,
    /// The memory that automatic ballooning leaves to the guest. 0, and omitted from JSON: `memory_mib` divided by the
    /// memory overcommit ratio of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub guaranteed_memory_mib: u64,
    /// Omitted from JSON if `shared`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpu_policy: CpuPolicy,
    /// The number of NUMA nodes, each with an equal share of the vCPUs and the memory, and placed on one host node. 0,
    /// and omitted from JSON: the guest has no NUMA topology.
    #[serde(default, skip_serializing_if = "is_default")]
    pub numa_nodes: u32,
    /// The number of vCPUs to which the running guest can grow. 0, and omitted from JSON: the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_vcpus: u32,
    /// The memory size to which the running guest can grow. 0, and omitted from JSON: the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_memory_mib: u64,
    /// The part of `vcpus` and `memory_mib` that was added since the start. Never set in a definition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hotplugged: HotplugResources,
    /// PCI functions and mediated devices of the host. Omitted from JSON if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pci_devices: Vec<HostDeviceRequest>,
    /// USB devices of the host. Omitted from JSON if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub usb_devices: Vec<HostDeviceRequest>,
    /// Shares the clipboard between the guest and its graphical console. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clipboard: bool,
    /// The cloud-init instance ID, which a restore sets to that of the original. The nil UUID, and omitted from JSON:
    /// the VM's ID.
    #[serde(default, skip_serializing_if = "is_default")]
    pub instance_id: VmId,
    /// The DNS search domains for cloud-init. Omitted from JSON if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dns_search: Vec<String>,
    /// The settings for a sysprepped Windows image. Omitted from JSON if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sysprep: Box<Sysprep>,
    /// `******` if the guest gets a password at its first boot, and otherwise omitted from JSON.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = String, example = "******")]
    pub password: GuestSecret,
    /// `******` if Windows gets a product key, and otherwise omitted from JSON.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = String, example = "******")]
    pub product_key: GuestSecret,
    /// `******` if the user for the domain join has a password, and otherwise omitted from JSON.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(value_type = String, example = "******")]
    pub domain_password: GuestSecret,
    #[cfg(test)]
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) test_flag: bool,
    #[cfg(test)]
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) test_text: String,
}

tagged_fields! {
    /// The tagged fields of a VM, each present or absent: in a stored spec those that differ from their defaults, in a change those to set.
    pub struct VmFields of VmSpec;
    positional: machine, vcpus, memory_mib, kernel, initrd, cmdline, disks, uefi_variables, cdroms, os, clock_offset_minutes, tpm,
        secure_boot, virtio_transitional, nics, highly_available, release, cpu, pages, first_boot, names_cards, on_watchdog, on_panic,
        migration;
    0 => smbios: Smbios, level 12;
    1 => boot_order: Vec<String>, level 12;
    2 => unattend: String, level 12;
    3 => guaranteed_memory_mib: u64, level 12;
    4 => cpu_policy: CpuPolicy, level 12;
    5 => numa_nodes: u32, level 12;
    6 => max_vcpus: u32, level 13;
    7 => max_memory_mib: u64, level 13;
    8 => hotplugged: HotplugResources, level 13;
    9 => pci_devices: Vec<HostDeviceRequest>, level 13;
    10 => usb_devices: Vec<HostDeviceRequest>, level 13;
    11 => clipboard: bool, level 13;
    12 => instance_id: VmId, level 13;
    13 => dns_search: Vec<String>, level 13;
    14 => sysprep: Box<Sysprep>, level 13;
    15 => password: GuestSecret, level 13;
    16 => product_key: GuestSecret, level 13;
    17 => domain_password: GuestSecret, level 13;
    #[cfg(test)] 200 => test_flag: bool, level 104;
    #[cfg(test)] 201 => test_text: String, level 103;
}

impl VmSpec {
    /// The limit of version 1; see [`MachineType::max_vcpus`].
    pub const MAX_VCPUS: u32 = 64;
    /// With more vCPUs, the Secure Boot firmware runs out of SMRAM.
    pub const MAX_SECURE_BOOT_VCPUS: u32 = 64;
    pub const MIN_MEMORY_MIB: u64 = 16;
    pub const MAX_MEMORY_MIB: u64 = 4 << 20;
    /// The lowest balloon target, unless the guest has less memory in total. Below it, the guest's kernel cannot
    /// release memory.
    pub const MIN_MEMORY_TARGET_MIB: u64 = 64;
    /// The limit of version 1; see [`MachineType::max_disks`].
    pub const MAX_DISKS: usize = 16;
    pub const MAX_NICS: usize = 8;
    pub const MAX_CDROMS: usize = 4;
    /// The most disks and NICs with legacy virtio registers. A PCI bridge forwards at least 4 KiB of I/O ports, and
    /// SeaBIOS has space for eight such windows. The console uses one.
    pub const MAX_TRANSITIONAL_DEVICES: usize = 7;
    /// A day, on either side of UTC.
    pub const MAX_CLOCK_OFFSET_MINUTES: i32 = 24 * 60;
    /// The slots for disks, NICs and the cloud-init seed in version 1; see [`MachineType::slot_count`].
    pub const SLOTS: u8 = 23;
    /// Linux accepts 2047 bytes, and the host appends the epoch.
    pub const MAX_CMDLINE_BYTES: usize = 2000;

    /// The instance ID that cloud-init sees in the VM `vm`.
    pub fn effective_instance_id(&self, vm: VmId) -> VmId {
        if is_default(&self.instance_id) { vm } else { self.instance_id }
    }

    /// The release class. Default: `lease` for highly available VMs, otherwise `operator`.
    pub fn release_class(&self) -> ReleaseClass {
        match self.release {
            Some(class) => class,
            None if self.highly_available => ReleaseClass::Lease,
            None => ReleaseClass::Operator,
        }
    }

    /// Every file and device that the guest has open.
    pub fn volumes(&self) -> impl Iterator<Item = Volume<'_>> {
        let variables = self.uefi_variables.as_deref();
        let variables = variables.map(|path| Volume { path, read_only: false, shareable: false });
        self.disks.iter().flat_map(Disk::volumes).chain(variables).chain(self.cdrom_media())
    }

    /// The VMM's name and the image of each CD-ROM drive. The names cannot clash with device IDs, which have no capital
    /// letters.
    pub fn cdrom_drives(&self) -> impl Iterator<Item = (String, &str)> {
        (1..).zip(&self.cdroms).map(|(number, image): (u32, _)| (format!("CD{number}"), &**image))
    }

    /// The names that the boot order may contain: the disks, the CD-ROM drives and the NICs.
    pub fn boot_devices(&self) -> impl Iterator<Item = String> {
        let disks = self.disks.iter().map(|disk| disk.id.clone());
        disks.chain(self.cdrom_drives().map(|(id, _)| id)).chain(self.nics.iter().map(|nic| nic.id.clone()))
    }

    /// Removes the devices that the VM does not have from its boot order.
    pub fn prune_boot_order(&mut self) {
        let devices: Vec<String> = self.boot_devices().collect();
        self.boot_order.retain(|id| devices.contains(id));
    }

    /// The images in the CD-ROM drives.
    pub fn cdrom_media(&self) -> impl Iterator<Item = Volume<'_>> {
        let images = self.cdroms.iter().filter(|path| !path.is_empty());
        images.map(|path| Volume { path, read_only: true, shareable: false })
    }

    /// The feature level that a site needs before this spec may enter its log.
    pub fn feature_level(&self) -> u32 {
        let devices = self.disks.iter().map(Disk::feature_level).chain(self.nics.iter().map(Nic::feature_level));
        let machine = self.machine.feature_level().max(self.cpu.model.feature_level());
        let first_boot = self.first_boot.as_ref().map_or(1, FirstBoot::feature_level);
        let documents = if self.has_sealed_documents() { SealedDocument::FEATURE_LEVEL } else { 1 };
        devices.fold(Layout::from_spec(self).feature_level().max(machine).max(first_boot).max(documents), u32::max)
    }
}
