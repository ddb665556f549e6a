//! The VM spec as clients send it.

use serde::{Deserialize, Serialize};
use statemachine::VmId;
use statemachine::command::{MachineChange, PlatformChange, VmSpecChange};
use statemachine::state::{
    BackingImage, BlockSize, Cpu, CpuPolicy, Discard, Disk, DiskBus, DiskFormat, FirstBoot, GuestSecret,
    HostDeviceRequest, MachineType, MemoryPages, MigrationPolicy, Nic, OnError, OnPanic, OnWatchdog, OsKind, RateLimit,
    ReleaseClass, Smbios, Sysprep, VmFields, VmSpec,
};
use utoipa::ToSchema;

use crate::secret::SecretText;

// Clients send these types in their stored form. The aliases are the names from the first release.
pub use statemachine::state::BackingImage as BackingImageBody;
pub use statemachine::state::{
    Cpu as CpuBody, FirstBoot as FirstBootBody, FirstUser as FirstUserBody, Interface as InterfaceBody,
    MigrationPolicy as MigrationPolicyBody, Nic as NicBody, RateLimit as RateLimitBody, Topology as TopologyBody,
};

/// The hardware and boot configuration of a VM. On `PATCH`, omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmSpecBody {
    /// `q-uefi-1` to `q-uefi-3`: UEFI boot with OVMF. `q-bios-1` to `q-bios-3`: legacy boot with SeaBIOS. `q-direct-1`:
    /// direct boot of a kernel on the hosts. Version 2 has higher limits. Version 3 adds
    /// vCPU and memory hot plug, host devices and the clipboard.
    /// Default: the newest UEFI type that the site supports, or `q-direct-1` if `kernel` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "q-uefi-3")]
    pub machine: Option<MachineType>,
    /// The file or device for the UEFI variables, specified like a disk path and created at the first start. Default:
    /// the path of the first disk with `.efivars` appended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uefi_variables: Option<String>,
    /// Up to 4 CD-ROM drives, each the path of an ISO image on the hosts, or an empty string for no medium. In a
    /// running guest, media change immediately and drives at the next start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cdroms: Option<Vec<String>>,
    /// `windows` enables the hypervisor features that Windows expects (reference clock, timers, hypercalls) and
    /// requires firmware. `other` (default) is for all other systems.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "other")]
    pub os: Option<OsKind>,
    /// Offset of the guest's hardware clock from UTC at start, at most one day. Windows keeps that clock in local time.
    /// Default 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_offset_minutes: Option<i32>,
    /// Add a TPM 2.0, in which guests keep disk encryption keys. Its own keys are stored with the UEFI variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tpm: Option<bool>,
    /// UEFI boots only code that is signed by Microsoft or with its own keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secure_boot: Option<bool>,
    /// Virtio devices also support drivers older than virtio 1.0, such as those of Linux before 4.0, and drivers
    /// without message-signaled interrupts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtio_transitional: Option<bool>,
    /// Default 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vcpus: Option<u32>,
    /// Default 512; a multiple of 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u64>,
    /// The memory that automatic ballooning leaves to the guest: 64 to `memory_mib`. 0 (default) is `memory_mib`
    /// divided by the memory overcommit ratio of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guaranteed_memory_mib: Option<u64>,
    /// Path on the hosts, under an allowed directory. Without a kernel, the VM boots from its disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kernel: Option<String>,
    /// An empty string removes the initrd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initrd: Option<String>,
    /// Default `console=ttyS0`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmdline: Option<String>,
    /// All disks; a `PATCH` with disks replaces them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disks: Option<Vec<DiskBody>>,
    /// All NICs; a `PATCH` with NICs replaces them. An omitted MAC address stays, but omitted security groups, rate limits
    /// and fixed IP addresses are removed, so repeat them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nics: Option<Vec<Nic>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highly_available: Option<bool>,
    /// `lease`, `power`, `storage` or `operator`. Default: `lease` for highly available VMs, otherwise `operator`.
    /// `storage` needs all writable disks on block domains that use reservations.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub release: Option<ReleaseClass>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Cpu>,
    /// `shared` (default); `dedicated` pins each vCPU to a host CPU thread, on cores that no other VM uses;
    /// `isolate_threads` also gives each virtual core a whole host core. The scheduler chooses the cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_policy: Option<CpuPolicy>,
    /// The number of NUMA nodes, at most 16, among which the sockets and the memory divide evenly. The scheduler places
    /// each on one host node. 0 (default): the guest has no NUMA topology.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numa_nodes: Option<u32>,
    /// The number of vCPUs to which the running guest can grow. 0 (default): 4 times `vcpus`, and at least 16.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_vcpus: Option<u32>,
    /// The memory size to which the running guest can grow. 0 (default): 4 times `memory_mib` up to 384 GiB, and no
    /// growth below 512 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_memory_mib: Option<u64>,
    /// PCI functions and mediated devices of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pci_devices: Option<Vec<HostDeviceRequest>>,
    /// USB devices of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usb_devices: Option<Vec<HostDeviceRequest>>,
    /// Shares the clipboard between the guest and its graphical console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clipboard: Option<bool>,
    /// The cloud-init instance ID. The nil UUID (default): the VM's ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<VmId>,
    /// Backing of guest memory: `any` (default), or huge pages reserved on the host, `2MiB` or `1GiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "any")]
    pub pages: Option<MemoryPages>,
    /// The cloud-init settings. An empty object removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_boot: Option<FirstBoot>,
    /// Action when the guest's watchdog expires: `reset` (default), `power_off`, `pause`, `inject_nmi` or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "reset")]
    pub on_watchdog: Option<OnWatchdog>,
    /// Action when the guest kernel panics: `report` (default), `reset`, `power_off` or `pause`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "report")]
    pub on_panic: Option<OnPanic>,
    /// Overrides of the cluster's migration policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationPolicy>,
    /// The SMBIOS system information, replaced as a whole. An empty object restores the defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smbios: Option<Smbios>,
    /// The devices that the firmware boots, in order: IDs of disks and NICs, and `CD1` to `CD4` for the CD-ROM drives.
    /// Other devices are not booted. An empty list restores the default order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_order: Option<Vec<String>>,
    /// The XML text of a Windows unattend file (answer file), at most 64 KiB, which the guest gets on an additional
    /// CD-ROM. Only those who may change the VM can read it. `******` keeps it, and an empty string removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unattend: Option<String>,
    /// Up to 6 DNS search domains for cloud-init.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_search: Option<Vec<String>>,
    /// The settings for a sysprepped Windows image, replaced as a whole. An empty object removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sysprep: Option<Box<Sysprep>>,
    /// The password of the cloud-init user or of Windows's Administrator. It is stored encrypted, and responses show
    /// `******`. That value keeps the password, and an empty string removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub password: Option<SecretText>,
    /// The Windows product key. It is write-only, like `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub product_key: Option<SecretText>,
    /// The password of `sysprep.domain_user`. It is write-only, like `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub domain_password: Option<SecretText>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(from = "DiskJson", into = "DiskJson", deny_unknown_fields)]
pub struct DiskBody {
    /// Name within the VM, and the default serial number.
    pub id: String,
    /// Path on the hosts, under an allowed directory, or a device that all hosts share.
    pub path: String,
    #[serde(default)]
    pub read_only: bool,
    /// More than one VM may write it.
    #[serde(default)]
    pub shareable: bool,
    /// `raw` (default) or `qcow2`. The format is never probed.
    #[serde(default)]
    #[schema(value_type = String, example = "raw")]
    pub format: DiskFormat,
    /// The backing chain of a qcow2 disk, nearest image first, with the paths from the image headers.
    #[serde(default)]
    pub backing: Vec<BackingImage>,
    /// Action on a storage error: `stop` (default) pauses the guest and retries until the request succeeds, `report`
    /// passes the error to the guest, `ignore` reports success, `enospc` pauses when out of space and reports other
    /// errors.
    #[serde(default)]
    #[schema(value_type = String, example = "stop")]
    pub on_error: OnError,
    /// I/O limits. Omitted values are unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The slot in the guest, 1 to 23, or to 71 on a version 2 machine type. Default: the first free slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u8>,
    /// Handling of space that the guest discards: `unmap` (default) returns it to the storage, `ignore` keeps it
    /// allocated.
    #[serde(default)]
    #[schema(value_type = String, example = "unmap")]
    pub discard: Discard,
    /// The logical block size: `512` (default), `4096`, or `device` for that of the storage. A disk that was
    /// partitioned with one size cannot be read with another.
    #[serde(default)]
    #[schema(value_type = String, example = "512")]
    pub block_size: BlockSize,
    /// `virtio` (default, virtio-blk), `scsi` (virtio-scsi) or `sata` (AHCI). The guest needs the matching driver.
    #[serde(default)]
    #[schema(value_type = String, example = "virtio")]
    pub bus: DiskBus,
    /// The serial number that the guest sees: up to 36 ASCII characters, of which virtio-blk and SATA show 20.
    /// Default: the ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// No backup reads or stores the disk.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_backup: bool,
    /// The guest's INQUIRY and persistent reservation commands reach the direct LUN. Needs the bus `scsi`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub passthrough: bool,
    /// Whether the format was specified explicitly. An explicit `raw` is used regardless of the file's content.
    // The name is part of the `Debug` output that hosts of 0.4 hash to recognize a retry.
    #[serde(skip)]
    pub format_is_said: bool,
}

/// The JSON form of a disk, in which the format is optional.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DiskJson {
    id: String,
    path: String,
    #[serde(default)]
    read_only: bool,
    #[serde(default)]
    shareable: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    format: Option<DiskFormat>,
    #[serde(default)]
    backing: Vec<BackingImage>,
    #[serde(default)]
    on_error: OnError,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rate_limit: Option<RateLimit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slot: Option<u8>,
    // Omitted at their defaults, because older hosts do not know these fields.
    #[serde(default, skip_serializing_if = "is_default")]
    discard: Discard,
    #[serde(default, skip_serializing_if = "is_default")]
    block_size: BlockSize,
    #[serde(default, skip_serializing_if = "is_default")]
    bus: DiskBus,
    #[serde(default, skip_serializing_if = "is_default")]
    serial: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    no_backup: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    passthrough: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<DiskJson> for DiskBody {
    fn from(json: DiskJson) -> DiskBody {
        let DiskJson { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot, .. } = json;
        DiskBody {
            id,
            path,
            read_only,
            shareable,
            format: format.unwrap_or_default(),
            backing,
            on_error,
            rate_limit,
            slot,
            discard: json.discard,
            block_size: json.block_size,
            bus: json.bus,
            serial: json.serial,
            no_backup: json.no_backup,
            passthrough: json.passthrough,
            format_is_said: format.is_some(),
        }
    }
}

impl From<DiskBody> for DiskJson {
    fn from(body: DiskBody) -> DiskJson {
        let is_explicit = body.format_is_said || body.format != DiskFormat::default();
        let DiskBody { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot, .. } = body;
        DiskJson {
            id,
            path,
            read_only,
            shareable,
            format: is_explicit.then_some(format),
            backing,
            on_error,
            rate_limit,
            slot,
            discard: body.discard,
            block_size: body.block_size,
            bus: body.bus,
            serial: body.serial,
            no_backup: body.no_backup,
            passthrough: body.passthrough,
        }
    }
}

impl VmSpecBody {
    pub const DEFAULT_MEMORY_MIB: u64 = 512;
    pub const DEFAULT_CMDLINE: &str = "console=ttyS0";

    /// In the order of [`VmSpec::SECRET_FIELDS`].
    pub fn secrets(&self) -> [Option<&SecretText>; 3] {
        [&self.password, &self.product_key, &self.domain_password].map(Option::as_ref)
    }

    /// A new VM's spec.
    pub fn into_spec(self) -> VmSpec {
        let boots_by_firmware = self.machine.map_or(self.kernel.is_none(), MachineType::has_firmware);
        let (machine, cmdline) = match boots_by_firmware {
            true => (MachineType::QUefi3, ""),
            false => (MachineType::QDirect1, Self::DEFAULT_CMDLINE),
        };
        let (vcpus, memory_mib, cmdline) = (1, Self::DEFAULT_MEMORY_MIB, cmdline.to_owned());
        let default_spec = VmSpec { machine, vcpus, memory_mib, cmdline, ..VmSpec::default() };
        VmSpecChange::from(self).applied_to(&default_spec)
    }
}

impl From<VmSpecBody> for VmSpecChange {
    fn from(body: VmSpecBody) -> VmSpecChange {
        VmSpecChange {
            machine: MachineChange::from_platform(PlatformChange {
                machine: body.machine,
                uefi_variables: body.uefi_variables.map(|path| normalize_path(&path)),
                cdroms: body.cdroms.map(|images| images.iter().map(|path| normalize_path(path)).collect()),
                os: body.os,
                clock_offset_minutes: body.clock_offset_minutes,
                tpm: body.tpm,
                secure_boot: body.secure_boot,
                virtio_transitional: body.virtio_transitional,
            }),
            vcpus: body.vcpus,
            memory_mib: body.memory_mib,
            kernel: body.kernel,
            initrd: body.initrd,
            cmdline: body.cmdline,
            disks: body.disks.map(|disks| disks.into_iter().map(Disk::from).collect()),
            highly_available: body.highly_available,
            release: body.release,
            nics: body.nics,
            cpu: body.cpu,
            pages: body.pages,
            first_boot: body.first_boot,
            on_watchdog: body.on_watchdog,
            on_panic: body.on_panic,
            migration: body.migration,
            // No `..` here: a tagged field that the API does not pass on is a compile error.
            fields: VmFields {
                smbios: body.smbios,
                boot_order: body.boot_order,
                unattend: body.unattend,
                guaranteed_memory_mib: body.guaranteed_memory_mib,
                cpu_policy: body.cpu_policy,
                numa_nodes: body.numa_nodes,
                max_vcpus: body.max_vcpus,
                max_memory_mib: body.max_memory_mib,
                pci_devices: body.pci_devices,
                usb_devices: body.usb_devices,
                clipboard: body.clipboard,
                instance_id: body.instance_id,
                dns_search: body.dns_search,
                sysprep: body.sysprep,
                password: body.password.map(placeholder_secret),
                product_key: body.product_key.map(placeholder_secret),
                domain_password: body.domain_password.map(placeholder_secret),
                hotplugged: None,
            },
            ..VmSpecChange::default()
        }
    }
}

/// Only the leader can encrypt, so hostd replaces this value before it proposes the change.
fn placeholder_secret(text: SecretText) -> GuestSecret {
    if text.expose().is_empty() { GuestSecret::default() } else { GuestSecret::redacted() }
}

/// Normalizes `/srv//vm/./root.raw` to `/srv/vm/root.raw`. The target of `..` depends on symlinks, so it is kept and
/// rejected later.
pub(crate) fn normalize_path(path: &str) -> String {
    let components = path.strip_prefix('/').map(|path| path.split('/').filter(|part| !matches!(*part, "" | ".")));
    components.map_or_else(|| path.to_owned(), |parts| format!("/{}", parts.collect::<Vec<_>>().join("/")))
}

impl From<DiskBody> for Disk {
    fn from(body: DiskBody) -> Disk {
        let image = |image: BackingImage| BackingImage { path: normalize_path(&image.path), ..image };
        Disk {
            id: body.id,
            path: normalize_path(&body.path),
            read_only: body.read_only,
            shareable: body.shareable,
            format: body.format,
            backing: body.backing.into_iter().map(image).collect(),
            on_error: body.on_error,
            rate_limit: body.rate_limit,
            slot: body.slot,
            discard: body.discard,
            block_size: body.block_size,
            bus: body.bus,
            serial: body.serial,
            no_backup: body.no_backup,
            passthrough: body.passthrough,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_normalized() {
        for (typed, plain) in [
            ("/srv/vm//root.raw", "/srv/vm/root.raw"),
            ("//srv/./vm/root.raw/", "/srv/vm/root.raw"),
            ("/srv/../root.raw", "/srv/../root.raw"),
            ("srv//root.raw", "srv//root.raw"),
        ] {
            let disk = Disk::from(DiskBody { path: typed.to_owned(), ..DiskBody::default() });
            assert_eq!(disk.path, plain);
        }
    }

    #[test]
    fn a_vm_without_a_kernel_boots_its_disks() {
        let body = |kernel: Option<&str>, machine| VmSpecBody {
            kernel: kernel.map(str::to_owned),
            machine,
            ..VmSpecBody::default()
        };
        let spec = body(None, None).into_spec();
        assert_eq!((spec.machine, spec.kernel.as_str(), spec.cmdline.as_str()), (MachineType::QUefi3, "", ""));
        let spec = body(Some("/k"), None).into_spec();
        assert_eq!((spec.machine, spec.cmdline.as_str()), (MachineType::QDirect1, VmSpecBody::DEFAULT_CMDLINE));
        let spec = body(None, Some(MachineType::QDirect1)).into_spec();
        assert_eq!((spec.machine, spec.kernel.as_str()), (MachineType::QDirect1, ""), "validation rejects this later");
    }

    #[test]
    fn the_default_machine_type_is_the_newest() {
        let machine = |machine| VmSpecBody { machine, ..VmSpecBody::default() }.into_spec().machine;
        assert_eq!(machine(None), MachineType::QUefi3);
        assert_eq!(machine(Some(MachineType::QUefi1)), MachineType::QUefi1);
    }

    #[test]
    fn disk_json_omits_unspecified_fields() {
        let json = |disk: &DiskBody| serde_json::to_value(disk).unwrap();
        let read = |json: serde_json::Value| serde_json::from_value::<DiskBody>(json);
        let plain = read(serde_json::json!({"id": "root", "path": "/x"})).unwrap();
        assert!(!plain.format_is_said);
        // An older host rejects unknown fields.
        assert!(["format", "discard", "block_size", "bus", "serial"].iter().all(|new| json(&plain).get(new).is_none()));
        let raw = read(serde_json::json!({"id": "root", "path": "/x", "format": "raw", "discard": "ignore"})).unwrap();
        assert!(raw.format_is_said && raw.format == DiskFormat::Raw && raw.discard == Discard::Ignore);
        assert_eq!(read(json(&raw)).unwrap(), raw);
        let made = DiskBody { format: DiskFormat::Qcow2, ..plain };
        assert_eq!(json(&made)["format"], "qcow2");
        assert!(read(serde_json::json!({"id": "root", "path": "/x", "cache": "none"})).is_err());
    }
}
