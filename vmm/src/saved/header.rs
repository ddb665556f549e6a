//! The header of a saved guest. It holds everything that decides whether a host can run the guest, and is checked
//! before any memory is transferred.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use vmm_control::host::is_tsc_compatible;
use vmm_control::{CpuConfig, CpuModel, DiskBus, MachineType};

use super::cpu_model::{self, CpuCompatibilityError, CpuIdentity, Leaves};
use super::payload::PayloadKind;
pub use crate::machine::size::Hotplugged;

/// The guest-visible part of a configuration, including properties known only after the devices are open. Guests of
/// equal shape have the same memory map, PCI addresses and tables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineHardware {
    pub vm: Uuid,
    pub machine: MachineType,
    pub vcpus: u16,
    /// Omitted if it is the default from before CPU configuration existed, so that older VMMs can read the header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuConfig>,
    pub memory_bytes: u64,
    pub max_memory_bytes: u64,
    /// Whether console input goes to virtio instead of COM1.
    pub virtio_keyboard: bool,
    /// Whether the guest has a watchdog.
    pub watchdog: bool,
    /// Whether the guest has a tablet. A guest without one gets none on restore, even if the destination is configured
    /// with one. Omitted if false, for older VMMs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tablet: bool,
    /// Omitted if false, so that older VMMs can read the header.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure_boot: bool,
    /// Omitted if false, so that older VMMs can read the header.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtio_transitional: bool,
    /// Omitted if 0, so that older VMMs can read the header. The host nodes may differ between hosts.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub numa_nodes: u16,
    /// What was added to `vcpus` and `memory_bytes`. The destination recreates it instead of comparing it. Omitted if
    /// empty, so that older VMMs can read the header.
    #[serde(default, skip_serializing_if = "Hotplugged::is_empty")]
    pub hotplugged: Hotplugged,
    /// Devices by slot. Each guest-visible address must have the same device on every host.
    pub slots: BTreeMap<u8, DeviceHardware>,
}

fn is_zero(count: &u16) -> bool {
    *count == 0
}

/// The device in a slot. The console, which is always in slot 0, is not listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceHardware {
    Disk(DiskHardware),
    Nic(SavedNicHardware),
}

impl fmt::Display for DeviceHardware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(DiskHardware { bytes, serial, read_only, bus }) => {
                let kind = if *read_only { "a read-only disk" } else { "a disk" };
                let bus = match bus {
                    DiskBus::Virtio => "",
                    DiskBus::Scsi => " on virtio-scsi",
                    DiskBus::Sata => " on SATA",
                };
                write!(f, "{kind}{bus} of {bytes} bytes with the serial {serial:?}")
            }
            Self::Nic(SavedNicHardware { mac, mtu }) => write!(f, "a NIC {mac} with an MTU of {mtu}"),
        }
    }
}

/// The guest-visible properties of a disk. Its id and file are host-specific.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskHardware {
    pub bytes: u64,
    pub serial: String,
    pub read_only: bool,
    #[serde(default, skip_serializing_if = "DiskBus::is_default")]
    pub bus: DiskBus,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedNicHardware {
    pub mac: MacAddr,
    pub mtu: u16,
}

/// The host that a guest ran on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostInfo {
    /// The kernel release from `uname`.
    pub kernel: String,
    #[serde(rename = "processor")]
    pub cpu_model: CpuIdentity,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    pub shape: MachineHardware,
    pub host: HostInfo,
    /// The first vCPU's CPUID. Each vCPU state has a copy that differs in the topology fields.
    pub cpuid: Leaves,
    pub tsc_khz: u32,
    /// The kinds of state in the stream, with their versions.
    pub payloads: BTreeMap<PayloadKind, u32>,
}

/// The destination's configuration and capabilities.
#[derive(Debug, Clone)]
pub struct Destination {
    pub shape: MachineHardware,
    pub host: HostInfo,
    /// What KVM supports.
    pub cpuid: Leaves,
    pub tsc_khz: u32,
    pub scales_tsc: bool,
}

/// The reason why a saved guest cannot run on this host.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("cannot parse the saved guest's header")]
    InvalidJson(#[source] serde_json::Error),
    #[error("the saved guest is VM {saved}, but this process is for VM {local}")]
    OtherVm { saved: Uuid, local: Uuid },
    #[error("the saved guest's {setting} is {saved}, here it is {local}")]
    Mismatch { setting: String, saved: String, local: String },
    #[error(transparent)]
    Cpu(#[from] CpuCompatibilityError),
    #[error(
        "the guest's TSC runs at {saved} kHz and this host's at {local} kHz, and this host does not support TSC scaling"
    )]
    Tsc { saved: u32, local: u32 },
    #[error("the saved state of the {kind} has version {saved}; this VMM reads version {supported:?}")]
    Payload { kind: PayloadKind, saved: u32, supported: Option<u32> },
}

impl Header {
    pub fn encode(&self) -> Vec<u8> {
        // Cannot fail: the maps have string keys, and all numbers are integers.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        serde_json::from_slice(bytes).map_err(HeaderError::InvalidJson)
    }

    /// Checks that the guest can run on this host.
    pub fn check(&self, destination: &Destination) -> Result<(), HeaderError> {
        self.shape.check(&destination.shape)?;
        cpu_model::check(&self.cpuid, &destination.cpuid)?;
        if !is_tsc_compatible(self.tsc_khz, destination.tsc_khz, destination.scales_tsc) {
            return Err(HeaderError::Tsc { saved: self.tsc_khz, local: destination.tsc_khz });
        }
        let supported = PayloadKind::versions(|_| true);
        for (kind, saved) in &self.payloads {
            let supported = supported.get(kind).copied();
            if supported != Some(*saved) {
                return Err(HeaderError::Payload { kind: *kind, saved: *saved, supported });
            }
        }
        if self.host != destination.host {
            // This is allowed, because the features were compared above and KVM's structs are stable. Log it as a
            // starting point for debugging a misbehaving guest.
            tracing::warn!(
                from_kernel = %self.host.kernel,
                here_kernel = %destination.host.kernel,
                from_processor = %self.host.cpu_model,
                here_processor = %destination.host.cpu_model,
                "the source host has a different kernel or CPU"
            );
        }
        Ok(())
    }
}

/// The CPU configuration as stored in a [`MachineHardware`]: `None` for the default.
pub fn non_default_cpu(cpu: CpuConfig, vcpus: u16) -> Option<CpuConfig> {
    Some(cpu).filter(|cpu| *cpu != CpuConfig::single_socket(CpuModel::Host, vcpus))
}

impl MachineHardware {
    /// The guest's CPU model and topology.
    pub fn cpu(&self) -> CpuConfig {
        self.cpu.unwrap_or_else(|| CpuConfig::single_socket(CpuModel::Host, self.vcpus))
    }

    fn check(&self, destination: &MachineHardware) -> Result<(), HeaderError> {
        if self.vm != destination.vm {
            return Err(HeaderError::OtherVm { saved: self.vm, local: destination.vm });
        }
        let require_equal = |setting: &str, saved: &dyn std::fmt::Debug, destination: &dyn std::fmt::Debug| {
            let (saved, destination) = (format!("{saved:?}"), format!("{destination:?}"));
            if saved == destination {
                Ok(())
            } else {
                Err(HeaderError::Mismatch { setting: setting.to_owned(), saved, local: destination })
            }
        };
        require_equal("machine type", &self.machine, &destination.machine)?;
        require_equal("number of vCPUs", &self.vcpus, &destination.vcpus)?;
        let (saved_cpu, destination_cpu) = (self.cpu(), destination.cpu());
        require_equal("CPU model", &saved_cpu.model.as_str(), &destination_cpu.model.as_str())?;
        require_equal("number of sockets", &saved_cpu.sockets, &destination_cpu.sockets)?;
        require_equal("number of cores per socket", &saved_cpu.cores, &destination_cpu.cores)?;
        require_equal("number of threads per core", &saved_cpu.threads, &destination_cpu.threads)?;
        require_equal("memory in bytes", &self.memory_bytes, &destination.memory_bytes)?;
        require_equal("maximum memory in bytes", &self.max_memory_bytes, &destination.max_memory_bytes)?;
        require_equal("virtio keyboard setting", &self.virtio_keyboard, &destination.virtio_keyboard)?;
        require_equal("watchdog", &self.watchdog, &destination.watchdog)?;
        require_equal("tablet", &self.tablet, &(self.tablet && destination.tablet))?;
        require_equal("Secure Boot", &self.secure_boot, &destination.secure_boot)?;
        require_equal("transitional virtio", &self.virtio_transitional, &destination.virtio_transitional)?;
        require_equal("number of NUMA nodes", &self.numa_nodes, &destination.numa_nodes)?;
        let slots: BTreeSet<u8> = self.slots.keys().chain(destination.slots.keys()).copied().collect();
        for slot in slots {
            let (saved, destination) = (self.slots.get(&slot), destination.slots.get(&slot));
            if saved != destination {
                let describe = |device: Option<&DeviceHardware>| {
                    device.map_or_else(|| "none".to_owned(), DeviceHardware::to_string)
                };
                let setting = format!("device in slot {slot}");
                return Err(HeaderError::Mismatch { setting, saved: describe(saved), local: describe(destination) });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::cpu_model::tests::processor;
    use super::*;

    fn disk(bytes: u64, serial: &str, read_only: bool) -> DeviceHardware {
        DeviceHardware::Disk(DiskHardware { bytes, serial: serial.into(), read_only, bus: DiskBus::Virtio })
    }

    fn on_bus(bus: DiskBus, device: DeviceHardware) -> DeviceHardware {
        match device {
            DeviceHardware::Disk(disk) => DeviceHardware::Disk(DiskHardware { bus, ..disk }),
            other => other,
        }
    }

    fn nic(last: u8, mtu: u16) -> DeviceHardware {
        DeviceHardware::Nic(SavedNicHardware { mac: MacAddr::new(2, 0, 0, 0, 0, last), mtu })
    }

    pub(crate) fn here() -> Destination {
        let cpuid = processor();
        Destination {
            shape: MachineHardware {
                vm: Uuid::from_u128(7),
                machine: MachineType::QDirect1,
                vcpus: 2,
                cpu: None,
                memory_bytes: 32 << 20,
                max_memory_bytes: 64 << 20,
                virtio_keyboard: false,
                watchdog: false,
                tablet: false,
                secure_boot: false,
                virtio_transitional: false,
                numa_nodes: 0,
                hotplugged: Hotplugged::default(),
                slots: BTreeMap::from([(1, disk(1 << 20, "d1", false)), (23, nic(1, 1500))]),
            },
            host: HostInfo { kernel: "6.18.0".into(), cpu_model: CpuIdentity::from_cpuid(&cpuid) },
            cpuid,
            tsc_khz: 2_000_000,
            scales_tsc: false,
        }
    }

    /// The header of a guest that matches [`here`].
    pub(crate) fn header() -> Header {
        let Destination { shape, host, cpuid, tsc_khz, .. } = here();
        Header { shape, host, cpuid, tsc_khz, payloads: PayloadKind::versions(|_| true) }
    }

    #[test]
    fn header_is_accepted_on_the_same_host_and_another_kernel() {
        let mut header = header();
        assert_eq!(Header::decode(&header.encode()).unwrap(), header);
        header.check(&here()).unwrap();
        header.host.kernel = "6.1.0".into();
        header.check(&here()).unwrap();
    }

    fn cpu(sockets: u16, cores: u16, threads: u16) -> CpuConfig {
        CpuConfig { model: CpuModel::Host, sockets, cores, threads }
    }

    #[test]
    fn default_cpu_config_is_omitted_from_the_header() {
        let mut header = header();
        assert_eq!((header.shape.cpu(), non_default_cpu(cpu(1, 2, 1), 2)), (cpu(1, 2, 1), None));
        assert!(!String::from_utf8(header.encode()).unwrap().contains("\"cpu\""));
        assert!(!String::from_utf8(header.encode()).unwrap().contains("numa"), "older VMMs reject unknown fields");
        assert!(!String::from_utf8(header.encode()).unwrap().contains("hotplugged"));
        header.shape.cpu = non_default_cpu(cpu(2, 1, 1), 2);
        assert_eq!(Header::decode(&header.encode()).unwrap(), header);
        // An explicit default equals an omitted one.
        header.shape.cpu = Some(cpu(1, 2, 1));
        header.check(&here()).unwrap();
    }

    #[test]
    fn named_model_is_accepted_by_any_host_with_its_features() {
        let v3 = crate::cpu::model_tests::host("GenuineIntel");
        let mut guest = header();
        guest.cpuid = crate::cpu::model::leaves(CpuModel::X86_64V3, &v3, 39).unwrap();
        guest.shape.cpu = Some(CpuConfig::single_socket(CpuModel::X86_64V3, 2));
        let here = |cpuid: Leaves| Destination { shape: guest.shape.clone(), cpuid, ..here() };
        guest.check(&here(v3.clone())).unwrap();
        // A destination with CLWB and another stepping; neither is part of the model.
        let mut superset = v3.clone();
        superset.entry(0x7, 0).ebx |= 1 << 24;
        superset.entry(0x1, 0).eax += 1;
        guest.check(&here(superset.clone())).unwrap();
        let host_model = Header { cpuid: superset, ..guest.clone() };
        assert!(matches!(host_model.check(&here(v3.clone())), Err(HeaderError::Cpu(_))));
        let mut subset = v3;
        subset.entry(0x7, 0).ebx &= !(1 << 5);
        assert!(matches!(guest.check(&here(subset)), Err(HeaderError::Cpu(_))));
    }

    #[test]
    fn each_guest_visible_difference_is_rejected_by_name() {
        type Change = fn(&mut Header);
        let changes: [(Change, &str); 24] = [
            (|h| h.shape.vcpus = 3, "number of vCPUs is 3, here it is 2"),
            (
                |h| h.shape.cpu = Some(CpuConfig::single_socket(CpuModel::X86_64V3, 2)),
                "\"x86-64-v3\", here it is \"host\"",
            ),
            (|h| h.shape.cpu = Some(cpu(2, 1, 1)), "number of sockets is 2, here it is 1"),
            (|h| h.shape.cpu = Some(cpu(1, 1, 1)), "number of cores per socket is 1, here it is 2"),
            (|h| h.shape.cpu = Some(cpu(1, 2, 2)), "number of threads per core is 2, here it is 1"),
            (|h| h.shape.memory_bytes = 64 << 20, "memory in bytes is 67108864"),
            (|h| h.shape.max_memory_bytes = 32 << 20, "maximum memory"),
            (|h| h.shape.virtio_keyboard = true, "keyboard"),
            (|h| h.shape.watchdog = true, "watchdog is true, here it is false"),
            (|h| h.shape.virtio_transitional = true, "transitional virtio is true, here it is false"),
            (|h| h.shape.numa_nodes = 2, "number of NUMA nodes is 2, here it is 0"),
            (|h| h.shape.tablet = true, "tablet is true, here it is false"),
            (|h| drop(h.shape.slots.remove(&1)), "slot 1 is none, here it is a disk of 1048576 bytes"),
            (|h| drop(h.shape.slots.insert(1, disk((1 << 20) + 512, "d1", false))), "a disk of 1049088 bytes"),
            (|h| drop(h.shape.slots.insert(1, disk(1 << 20, "d1x", false))), "d1x"),
            (|h| drop(h.shape.slots.insert(1, disk(1 << 20, "d1", true))), "a read-only disk"),
            (|h| drop(h.shape.slots.insert(1, on_bus(DiskBus::Scsi, disk(1 << 20, "d1", false)))), "on virtio-scsi"),
            (|h| drop(h.shape.slots.insert(1, on_bus(DiskBus::Sata, disk(1 << 20, "d1", false)))), "a disk on SATA"),
            (|h| drop(h.shape.slots.insert(5, disk(1 << 20, "d2", false))), "slot 5 is a disk of 1048576 bytes"),
            (|h| drop(h.shape.slots.insert(1, nic(1, 1500))), "slot 1 is a NIC"),
            (
                |h| h.shape.slots = BTreeMap::from([(2, disk(1 << 20, "d1", false)), (23, nic(1, 1500))]),
                "slot 1 is none",
            ),
            (|h| drop(h.shape.slots.insert(23, nic(1, 9000))), "MTU of 9000, here it is"),
            (|h| drop(h.shape.slots.insert(23, nic(2, 1500))), "02:00:00:00:00:02"),
            (|h| h.shape.vm = Uuid::nil(), "this process is for"),
        ];
        for (change, expected) in changes {
            let mut header = header();
            change(&mut header);
            let message = header.check(&here()).unwrap_err().to_string();
            assert!(message.contains(expected), "{message} does not contain {expected}");
        }
    }

    #[test]
    fn incompatible_cpu_tsc_or_format_is_rejected() {
        let mut foreign = header();
        foreign.cpuid.0[2].ebx = u32::MAX;
        assert!(matches!(foreign.check(&here()), Err(HeaderError::Cpu(_))));

        let mut drifted = header();
        drifted.tsc_khz += 500;
        drifted.check(&here()).unwrap();
        drifted.tsc_khz += 1;
        assert!(matches!(drifted.check(&here()), Err(HeaderError::Tsc { .. })));
        drifted.check(&Destination { scales_tsc: true, ..here() }).unwrap();

        let mut newer = header();
        newer.payloads.insert(PayloadKind::Vcpu, 99);
        assert!(matches!(newer.check(&here()), Err(HeaderError::Payload { kind: PayloadKind::Vcpu, saved: 99, .. })));
        let mut strange: serde_json::Value = serde_json::from_slice(&header().encode()).unwrap();
        strange["payloads"]["tape_drive"] = 1.into();
        assert!(matches!(Header::decode(strange.to_string().as_bytes()), Err(HeaderError::InvalidJson(_))));
        assert!(matches!(Header::decode(b"{}"), Err(HeaderError::InvalidJson(_))));
    }
}
