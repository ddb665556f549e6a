//! Configuration of one VMM process: the guest and its permit, in one JSON file.
//!
//! Unknown fields are rejected, so that a setting from a newer hostd is never silently ignored.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use guest::VmSpec;
pub use guest::{MachineType, NicModel, OnPanic, OnWatchdog as WatchdogAction, OsKind, ReleaseClass};
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cpu::{CpuConfig, CpuModel};
use crate::disk::{DiskConfig, is_default};
use crate::host::HugePages;
use crate::host_device::PciDeviceConfig;

/// Configuration limits. They are far above normal use and guard against a corrupt file.
pub const MAX_CONFIG_BYTES: u64 = 4 << 20;
pub const MAX_VCPUS: u16 = 254;
pub const MIN_MEMORY_BYTES: u64 = 16 << 20;
pub const MAX_MEMORY_BYTES: u64 = 16 << 40;
/// Minimum with Secure Boot. This is less than UEFI needs to boot.
pub const MIN_SECURE_BOOT_BYTES: u64 = 64 << 20;
/// Guest RAM is a multiple of this size.
pub const MEMORY_GRANULE_BYTES: u64 = 2 << 20;
/// Linux on x86 accepts 2047 bytes; the VMM appends nothing.
pub const MAX_CMDLINE_BYTES: usize = 2047;
/// Each disk needs one root port. This is the limit of version 1 machine types for a guest without NICs.
pub const MAX_DISKS: usize = MAX_DISKS_AND_NICS;
pub const MAX_NICS: usize = 8;
pub const MAX_PCI_DEVICES: usize = VmSpec::MAX_PCI_DEVICES;
pub const USB_PORTS: u8 = VmSpec::USB_PORTS;
pub const DIMM_SLOTS: u8 = VmSpec::DIMM_SLOTS;
pub const DIMM_GRANULE_BYTES: u64 = VmSpec::DIMM_GRANULE_MIB << 20;
/// The most queue pairs of a virtio NIC. Part of the machine type.
pub const MAX_NIC_QUEUE_PAIRS: u16 = 8;
/// Number of ports on the CD-ROM controller.
pub const MAX_CDROMS: usize = 6;
/// Root ports that disks and NICs share on version 1 machine types; the console has an additional one.
pub const MAX_DISKS_AND_NICS: usize = 23;
/// The minimum MTU of IPv6, which virtio also requires of devices (virtio 1.2, 5.1.4.1).
pub const MIN_MTU: u16 = 1280;
/// The maximum MTU of a Linux tap: 65535 bytes minus the Ethernet header.
pub const MAX_MTU: u16 = 65521;
pub const DEFAULT_MTU: u16 = 1500;
pub const MAX_NAME_BYTES: usize = 255;
/// Paths are passed to the kernel, so PATH_MAX applies.
pub const MAX_PATH_BYTES: usize = 4095;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// A NIC of the guest. hostd opens its tap and passes the file descriptor (`--tap-fd ID=FD`), so the VMM needs no
/// privileges on the host's network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NicConfig {
    /// Name in logs, metrics, errors and on the command line.
    pub id: String,
    pub mac: MacAddr,
    /// MTU advertised to the guest, excluding the Ethernet header. hostd sets the same MTU on the tap.
    #[serde(default = "default_mtu")]
    pub mtu: u16,
    /// PCI slot of the NIC ([`slots`](crate::slots)). Defaults to the last free slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u8>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub model: NicModel,
    /// The link is down from the start, until `set_link`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub link_down: bool,
}

fn default_mtu() -> u16 {
    DEFAULT_MTU
}

/// A watchdog device that guest software pings (Linux: i6300esb). Inactive until the guest starts it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WatchdogConfig {
    #[serde(default)]
    pub action: WatchdogAction,
}

/// The guest's SMBIOS identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    pub uuid: Uuid,
    #[serde(default)]
    pub serial: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub system: SystemStrings,
}

/// The other strings of the SMBIOS system information (type 1). An empty string selects the machine's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SystemStrings {
    pub manufacturer: String,
    pub product: String,
    pub version: String,
    pub sku: String,
    pub family: String,
}

impl Identity {
    fn check(&self) -> Result<(), ConfigError> {
        let SystemStrings { manufacturer, product, version, sku, family } = &self.system;
        let strings = [
            ("serial", &self.serial),
            ("system.manufacturer", manufacturer),
            ("system.product", product),
            ("system.version", version),
            ("system.sku", sku),
            ("system.family", family),
        ];
        strings
            .iter()
            .try_for_each(|(name, text)| check_text(&format!("identity.{name}"), text, guest::Smbios::MAX_STRING_BYTES))
    }
}

/// Firmware, used instead of direct kernel boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirmwareConfig {
    /// Firmware image, as shipped by the distribution.
    pub code: PathBuf,
    /// BIOS only: the VGA option ROM. Without it, the graphical console shows no text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vga_bios: Option<PathBuf>,
    /// BIOS only: the NIC option ROM. Without it, the guest cannot boot from the network. An e1000e NIC uses
    /// `pxe-e1000e.rom` or `808610d3.rom` in the same directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_boot: Option<PathBuf>,
    /// UEFI only: the variable store ([`variables`](crate::variables)), which is opened and closed like a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<DiskConfig>,
    /// Initial variables, as shipped by the distribution. An incoming guest brings its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "first_variables")]
    pub variables_template: Option<PathBuf>,
    /// UEFI only: the TPM emulator binary. The TPM state is saved in the variable store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tpm: Option<PathBuf>,
    /// UEFI only: `code` is a Secure Boot build, which protects its variables from the guest OS. That requires system
    /// management mode (SMM), which only this setting enables.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secure_boot: bool,
}

/// A CD-ROM drive and its medium.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CdromConfig {
    /// Name in logs, metrics and errors.
    pub id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub medium: Option<MediumConfig>,
}

/// An ISO image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MediumConfig {
    /// Name assigned by hostd; echoed in the [status](crate::Status).
    pub name: String,
    pub path: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseConfig {
    /// The first deadline, in nanoseconds of this host's `CLOCK_BOOTTIME`.
    pub deadline_boottime_ns: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VmmConfig {
    pub vm: Uuid,
    pub name: String,
    /// The permit that this process runs under. Started at most once.
    pub epoch: u64,
    pub machine: MachineType,
    pub vcpus: u16,
    pub memory_bytes: u64,
    /// Maximum memory size. It determines the 64-bit PCI window, so it must not change for a defined guest. Defaults to
    /// `memory_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_memory_bytes: Option<u64>,
    /// Empty if the guest boots from firmware.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kernel: PathBuf,
    /// Present if and only if the machine type has firmware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<FirmwareConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initrd: Option<PathBuf>,
    #[serde(default)]
    pub cmdline: String,
    #[serde(default)]
    pub disks: Vec<DiskConfig>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cdroms: Vec<CdromConfig>,
    /// In root port order. NICs are assigned from the last port downward, disks from the first upward.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nics: Vec<NicConfig>,
    /// The IDs of the only disks, CD-ROM drives and NICs that the firmware boots, in order. An ID without a device is
    /// skipped, because devices can be hot-unplugged. If empty, the firmware uses its default order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boot_order: Vec<String>,
    pub identity: Identity,
    pub release: ReleaseClass,
    /// File that is created exactly once, before the guest's first instruction. Its name contains the epoch. It must
    /// survive a reboot.
    pub started_marker: PathBuf,
    /// Holds `console.log` and `exit.json`.
    pub run_dir: PathBuf,
    /// Present exactly when `release` is `lease`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseConfig>,
    #[serde(default)]
    pub log_level: LogLevel,
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_panic: OnPanic,
    /// The VM generation ID. If it differs from the saved one, the guest knows that it was reverted or cloned and must
    /// reseed its RNG. Migration preserves it. Defaults to the VM's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<Uuid>,
    /// If absent, the guest has no watchdog device and its address stays unused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogConfig>,
    /// CPU model and topology. Defaults to the host model with one socket of `max_vcpus` cores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuConfig>,
    /// Windows gets the hypervisor features that it expects, and requires firmware.
    #[serde(default, skip_serializing_if = "is_default")]
    pub os: OsKind,
    /// Offset of the RTC ahead of UTC until the guest sets the clock. An incoming guest brings its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clock_offset_minutes: i32,
    /// Adds a USB tablet, so that the guest's pointer follows the VNC client's. Requires firmware. A guest that was
    /// started without one gets it at its next start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tablet: bool,
    /// Makes virtio devices also support legacy (pre-1.0) drivers and drivers that use INTx instead of MSI. Requires a
    /// BIOS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub virtio_transitional: bool,
    /// Backs guest memory with huge pages, all allocated before the guest starts. This is a per-host setting: the
    /// migration destination may differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub huge_pages: Option<HugePages>,
    /// Lets the host's KSM daemon merge guest memory with that of other processes. No effect on huge pages. A per-host
    /// setting too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mergeable_memory: bool,
    /// The number of NUMA nodes, each with an equal share of the sockets and the memory. 0: no SRAT and no SLIT.
    #[serde(default, skip_serializing_if = "is_default")]
    pub numa_nodes: u16,
    /// The host node from which each NUMA node takes its memory, or empty for any. A per-host setting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_nodes: Vec<u16>,
    /// The number of vCPUs to which the guest can grow. The topology in `cpu` describes this many. Defaults to `vcpus`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_vcpus: Option<u16>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pci_devices: Vec<PciDeviceConfig>,
    /// Connects the clipboard of VNC clients to the guest's `spice-vdagent`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clipboard: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("the configuration {path} is larger than {MAX_CONFIG_BYTES} bytes")]
    TooLong { path: PathBuf },
    #[error("cannot parse the configuration: it is malformed or not supported by this version")]
    Parse(#[source] serde_json::Error),
    #[error("invalid configuration field {field}: {why}")]
    Invalid { field: String, why: String },
}

pub(crate) fn invalid(field: impl Into<String>, why: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { field: field.into(), why: why.into() }
}

impl VmmConfig {
    /// The queue pairs of each virtio NIC, or `None` if the machine type's NICs have one pair and no control queue.
    pub fn nic_queue_pairs(&self) -> Option<u16> {
        self.machine.is_at_least_version_2().then(|| self.vcpus.clamp(1, MAX_NIC_QUEUE_PAIRS))
    }

    /// The number of tap queues for a NIC of this guest.
    pub fn tap_queues(&self, model: NicModel) -> u16 {
        self.nic_queue_pairs().filter(|_| model != NicModel::E1000e).unwrap_or(1)
    }

    /// Reads and checks a configuration file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&Self::read(path)?)
    }

    /// Reads and validates the configuration of an incoming guest.
    pub fn load_incoming(path: &Path) -> Result<Self, ConfigError> {
        Self::parse_incoming(&Self::read(path)?)
    }

    fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
        let read_error = |source| ConfigError::Read { path: path.to_owned(), source };
        let mut text = Vec::new();
        File::open(path).map_err(read_error)?.take(MAX_CONFIG_BYTES + 1).read_to_end(&mut text).map_err(read_error)?;
        if text.len() as u64 > MAX_CONFIG_BYTES {
            return Err(ConfigError::TooLong { path: path.to_owned() });
        }
        Ok(text)
    }

    /// Decodes and checks.
    pub fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        let config: Self = serde_json::from_slice(text).map_err(ConfigError::Parse)?;
        config.check()?;
        Ok(config)
    }

    /// Parses and validates the configuration of an incoming guest. Its epoch, marker and first deadline arrive with
    /// [`crate::Call::Run`]. The values in the file are unused, except that `epoch` appears in the exit report if the
    /// guest never ran.
    pub fn parse_incoming(text: &[u8]) -> Result<Self, ConfigError> {
        let config: Self = serde_json::from_slice(text).map_err(ConfigError::Parse)?;
        config.check_incoming()?;
        Ok(config)
    }

    /// The maximum memory size.
    pub fn max_memory_bytes(&self) -> u64 {
        self.max_memory_bytes.unwrap_or(self.memory_bytes)
    }

    /// The VM generation ID.
    pub fn generation(&self) -> Uuid {
        self.generation.unwrap_or(self.vm)
    }

    /// The CPU model and topology.
    pub fn cpu(&self) -> CpuConfig {
        self.cpu.unwrap_or_else(|| CpuConfig::single_socket(CpuModel::Host, self.max_vcpus()))
    }

    /// The UEFI variable store, if any.
    pub fn variables(&self) -> Option<&DiskConfig> {
        self.firmware.as_ref()?.variables.as_ref()
    }

    /// Path of the TPM emulator binary.
    pub fn tpm(&self) -> Option<&Path> {
        self.firmware.as_ref()?.tpm.as_deref()
    }

    /// Whether the guest has system management mode.
    pub fn secure_boot(&self) -> bool {
        self.firmware.as_ref().is_some_and(|firmware| firmware.secure_boot)
    }

    /// The disks and the UEFI variable store.
    pub fn disks_and_variables(&self) -> impl Iterator<Item = &DiskConfig> {
        self.disks.iter().chain(self.variables())
    }

    /// Validates all limits.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_guest()?;
        match (self.release, self.lease) {
            (ReleaseClass::Lease, None) => Err(invalid("lease", "required for release class lease")),
            (ReleaseClass::Lease, Some(_)) | (_, None) => Ok(()),
            (_, Some(_)) => Err(invalid("lease", "only allowed for release class lease")),
        }
    }

    /// Validates the configuration of an incoming guest.
    pub fn check_incoming(&self) -> Result<(), ConfigError> {
        self.check_guest()?;
        if !self.pci_devices.is_empty() {
            return Err(invalid("pci_devices", "not allowed for an incoming guest, because their state is not saved"));
        }
        match self.lease {
            None => Ok(()),
            Some(_) => Err(invalid(
                "lease",
                "not allowed for an incoming guest, whose first deadline arrives with the `run` request",
            )),
        }
    }

    /// Validates everything except the lease, which an incoming guest receives with `run`.
    pub fn check_guest(&self) -> Result<(), ConfigError> {
        check_text("name", &self.name, MAX_NAME_BYTES)?;
        if self.epoch == 0 {
            return Err(invalid("epoch", "must not be 0"));
        }
        if self.vcpus == 0 || self.vcpus > MAX_VCPUS {
            return Err(invalid("vcpus", format!("must be 1 to {MAX_VCPUS}")));
        }
        self.check_hotplug()?;
        self.cpu().check(self.max_vcpus())?;
        self.check_memory()?;
        self.check_numa()?;
        if self.cmdline.len() > MAX_CMDLINE_BYTES {
            let why = format!("longer than the Linux limit of {MAX_CMDLINE_BYTES} bytes");
            return Err(invalid("cmdline", why));
        }
        if self.cmdline.chars().any(|c| c.is_control()) {
            return Err(invalid("cmdline", "contains control characters"));
        }
        self.identity.check()?;
        self.check_disks()?;
        self.check_nics()?;
        self.check_cdroms()?;
        self.check_pci_devices()?;
        crate::slots::check(self.devices(), self.machine.slot_count())?;
        if self.firmware.is_some() != self.machine.has_firmware() {
            return Err(invalid("firmware", format!("does not match machine type {}", self.machine.as_str())));
        }
        if self.os == OsKind::Windows && !self.machine.has_firmware() {
            return Err(invalid("os", "Windows requires firmware"));
        }
        if !self.boot_order.is_empty() && !self.machine.has_firmware() {
            return Err(invalid("boot_order", "requires firmware"));
        }
        if self.tablet && !self.machine.has_firmware() {
            return Err(invalid("tablet", "requires firmware"));
        }
        if self.virtio_transitional && !self.machine.is_bios() {
            return Err(invalid("virtio_transitional", "requires a BIOS"));
        }
        if self.clock_offset_minutes.unsigned_abs() > VmSpec::MAX_CLOCK_OFFSET_MINUTES.unsigned_abs() {
            return Err(invalid("clock_offset_minutes", "exceeds one day"));
        }
        if self.variables().is_some() != self.machine.has_uefi_variables() {
            return Err(invalid("firmware.variables", "required for UEFI and not allowed otherwise"));
        }
        if self.tpm().is_some() && self.variables().is_none() {
            return Err(invalid("firmware.tpm", "requires UEFI"));
        }
        if self.secure_boot() && !self.machine.has_uefi_variables() {
            return Err(invalid("firmware.secure_boot", "requires UEFI"));
        }
        if self.secure_boot() && self.memory_bytes < MIN_SECURE_BOOT_BYTES {
            let why = format!(
                "must be at least {MIN_SECURE_BOOT_BYTES} with Secure Boot, because the firmware reserves memory"
            );
            return Err(invalid("memory_bytes", why));
        }
        if self.firmware.is_some() && (self.initrd.is_some() || self.kernel != Path::new("")) {
            return Err(invalid(
                "kernel",
                "a kernel or initrd is not allowed with firmware, which boots from the guest's disks",
            ));
        }
        for (field, path) in [
            ("kernel", self.firmware.is_none().then_some(&self.kernel)),
            ("firmware.code", self.firmware.as_ref().map(|firmware| &firmware.code)),
            ("firmware.vga_bios", self.firmware.as_ref().and_then(|firmware| firmware.vga_bios.as_ref())),
            ("firmware.network_boot", self.firmware.as_ref().and_then(|firmware| firmware.network_boot.as_ref())),
            ("firmware.tpm", self.firmware.as_ref().and_then(|firmware| firmware.tpm.as_ref())),
            ("initrd", self.initrd.as_ref()),
            ("started_marker", Some(&self.started_marker)),
            ("run_dir", Some(&self.run_dir)),
        ] {
            if let Some(path) = path {
                check_path(field, path)?;
            }
        }
        Ok(())
    }

    fn check_memory(&self) -> Result<(), ConfigError> {
        for (field, bytes) in [("memory_bytes", self.memory_bytes), ("max_memory_bytes", self.max_memory_bytes())] {
            if !(MIN_MEMORY_BYTES..=MAX_MEMORY_BYTES).contains(&bytes) {
                let why = format!("must be {MIN_MEMORY_BYTES} to {MAX_MEMORY_BYTES}");
                return Err(invalid(field, why));
            }
            if !bytes.is_multiple_of(MEMORY_GRANULE_BYTES) {
                let why = format!("must be a multiple of {MEMORY_GRANULE_BYTES}");
                return Err(invalid(field, why));
            }
        }
        if self.max_memory_bytes() < self.memory_bytes {
            return Err(invalid("max_memory_bytes", "must not be less than memory_bytes"));
        }
        if let Some(pages) = self.huge_pages
            && !self.memory_bytes.is_multiple_of(pages.bytes())
        {
            let why = format!("must be a multiple of the huge page size, {}", pages.bytes());
            return Err(invalid("memory_bytes", why));
        }
        Ok(())
    }

    fn check_numa(&self) -> Result<(), ConfigError> {
        if !self.host_nodes.is_empty() && self.host_nodes.len() != usize::from(self.numa_nodes) {
            return Err(invalid("host_nodes", "must be empty, or have one entry for each NUMA node"));
        }
        let nodes = self.numa_nodes.max(1);
        let granule = self.huge_pages.map_or(MEMORY_GRANULE_BYTES, HugePages::bytes) * u64::from(nodes);
        if !self.cpu().sockets.is_multiple_of(nodes) || !self.memory_bytes.is_multiple_of(granule) {
            return Err(invalid("numa_nodes", "each node must have the same whole number of sockets and of pages"));
        }
        if u32::from(nodes) > VmSpec::MAX_NUMA_NODES {
            return Err(invalid("numa_nodes", format!("more than {}", VmSpec::MAX_NUMA_NODES)));
        }
        Ok(())
    }

    fn check_disks(&self) -> Result<(), ConfigError> {
        if self.disks.len() > self.machine.slot_count().into() {
            return Err(invalid("disks", format!("more than {}", self.machine.slot_count())));
        }
        let mut ids = BTreeSet::new();
        for (index, disk) in self.disks_and_variables().enumerate() {
            let field = |name: &str| match index == self.disks.len() {
                true => format!("firmware.variables.{name}"),
                false => format!("disks[{index}].{name}"),
            };
            disk.check(field)?;
            if disk.id.is_empty() || !ids.insert(&disk.id) {
                return Err(invalid(field("id"), "empty or duplicate"));
            }
        }
        Ok(())
    }

    fn check_cdroms(&self) -> Result<(), ConfigError> {
        if self.cdroms.len() > MAX_CDROMS {
            return Err(invalid("cdroms", format!("more than {MAX_CDROMS}")));
        }
        for (index, CdromConfig { id, medium }) in self.cdroms.iter().enumerate() {
            check_text("cdroms.id", id, MAX_NAME_BYTES)?;
            if id.is_empty() || self.cdroms[..index].iter().any(|other| other.id == *id) {
                return Err(invalid(format!("cdroms[{index}].id"), "empty or duplicate"));
            }
            medium.as_ref().map_or(Ok(()), |medium| check_path("cdroms.medium.path", &medium.path))?;
        }
        Ok(())
    }

    fn check_nics(&self) -> Result<(), ConfigError> {
        if self.nics.len() > MAX_NICS {
            return Err(invalid("nics", format!("more than {MAX_NICS}")));
        }
        let (total, slots) = (self.disks.len() + self.nics.len(), self.machine.slot_count());
        if total > slots.into() {
            let why = format!("{total} disks and NICs exceed the {slots} slots that they share");
            return Err(invalid("nics", why));
        }
        let (mut ids, mut macs) = (BTreeSet::new(), BTreeSet::new());
        for (index, nic) in self.nics.iter().enumerate() {
            let field = |name: &str| format!("nics[{index}].{name}");
            check_text(&field("id"), &nic.id, MAX_NAME_BYTES)?;
            // The command line syntax is ID=FD.
            if nic.id.is_empty() || nic.id.contains('=') || !ids.insert(&nic.id) {
                return Err(invalid(field("id"), "empty, duplicate, or contains `=`"));
            }
            if nic.mac.is_zero() || nic.mac.is_multicast() || !macs.insert(nic.mac) {
                return Err(invalid(field("mac"), format!("{} is zero, multicast or duplicate", nic.mac)));
            }
            if !(MIN_MTU..=MAX_MTU).contains(&nic.mtu) {
                return Err(invalid(field("mtu"), format!("must be {MIN_MTU} to {MAX_MTU}")));
            }
        }
        Ok(())
    }
}

pub(crate) fn check_text(field: &str, text: &str, limit: usize) -> Result<(), ConfigError> {
    if text.len() > limit {
        return Err(invalid(field, format!("longer than {limit} bytes")));
    }
    if text.chars().any(char::is_control) {
        return Err(invalid(field, "contains control characters"));
    }
    Ok(())
}

pub(crate) fn check_path(field: &str, path: &Path) -> Result<(), ConfigError> {
    let len = path.as_os_str().len();
    if !path.is_absolute() || len > MAX_PATH_BYTES {
        let why = format!("must be an absolute path of at most {MAX_PATH_BYTES} bytes");
        return Err(invalid(field, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
