//! The size of a guest: what it started with, what was hot-plugged, and what a request may add.

use serde::{Deserialize, Serialize};
use vmm_control::VmmConfig;
use vmm_control::config::{DIMM_GRANULE_BYTES, DIMM_SLOTS};

/// The resources that were added since the guest's start. They survive resets and migrations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hotplugged {
    pub(crate) vcpus: u16,
    /// The size of each DIMM in bytes. They are contiguous, from the start of the hot plug area.
    pub(crate) dimms: Vec<u64>,
}

impl Hotplugged {
    pub(crate) fn is_empty(&self) -> bool {
        self.vcpus == 0 && self.dimms.is_empty()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.dimms.iter().fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }

    /// The offsets of each DIMM in the hot plug area.
    pub(crate) fn dimm_ranges(&self) -> impl Iterator<Item = std::ops::Range<u64>> {
        self.dimms.iter().scan(0u64, |end, bytes| {
            *end += bytes;
            Some(*end - bytes..*end)
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GuestSize {
    pub vcpus: u16,
    pub memory_bytes: u64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SizeError {
    #[error("cannot add {resource} to a running guest with {conflict}; shut it down and start it again")]
    Unsupported { resource: &'static str, conflict: &'static str },
    #[error("{requested} {unit} exceed the guest's maximum of {max}; shut it down and start it again")]
    AboveMaximum { unit: &'static str, requested: u64, max: u64 },
    #[error("cannot add a DIMM of {0} bytes; add a multiple of {mib} MiB", mib = DIMM_GRANULE_BYTES >> 20)]
    DimmSize(u64),
    #[error("all {DIMM_SLOTS} DIMM slots of the guest are in use; shut it down and start it again")]
    NoFreeSlot,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SizeLimits {
    start: GuestSize,
    max: GuestSize,
    vcpu_conflict: Option<&'static str>,
    memory_conflict: Option<&'static str>,
}

impl SizeLimits {
    pub(crate) fn from_config(config: &VmmConfig) -> Self {
        Self {
            start: GuestSize { vcpus: config.vcpus, memory_bytes: config.memory_bytes },
            max: GuestSize { vcpus: config.max_vcpus(), memory_bytes: config.max_memory_bytes() },
            vcpu_conflict: config.vcpu_hotplug_conflict(),
            memory_conflict: config.memory_hotplug_conflict(),
        }
    }

    pub(crate) fn total(&self, added: &Hotplugged) -> GuestSize {
        GuestSize {
            vcpus: self.start.vcpus.saturating_add(added.vcpus),
            memory_bytes: self.start.memory_bytes.saturating_add(added.memory_bytes()),
        }
    }

    /// Extends `present` by vCPUs and at most one DIMM, so that the guest has at least the `requested` size.
    pub(crate) fn plan(&self, current: &Hotplugged, requested: GuestSize) -> Result<Hotplugged, SizeError> {
        let (total, mut planned) = (self.total(current), current.clone());
        planned.vcpus += requested.vcpus.saturating_sub(total.vcpus);
        if requested.memory_bytes > total.memory_bytes {
            planned.dimms.push(requested.memory_bytes - total.memory_bytes);
        }
        self.check(&planned).map(|()| planned)
    }

    /// Validates a plan, or the untrusted resources of a saved guest.
    pub(crate) fn check(&self, added: &Hotplugged) -> Result<(), SizeError> {
        if let Some(conflict) = self.vcpu_conflict.filter(|_| added.vcpus > 0) {
            return Err(SizeError::Unsupported { resource: "vCPUs", conflict });
        }
        if let Some(conflict) = self.memory_conflict.filter(|_| !added.dimms.is_empty()) {
            return Err(SizeError::Unsupported { resource: "memory", conflict });
        }
        let total = self.total(added);
        for (unit, requested, max) in [
            ("vCPUs", u64::from(total.vcpus), u64::from(self.max.vcpus)),
            ("bytes of memory", total.memory_bytes, self.max.memory_bytes),
        ] {
            if requested > max {
                return Err(SizeError::AboveMaximum { unit, requested, max });
            }
        }
        if added.dimms.len() > usize::from(DIMM_SLOTS) {
            return Err(SizeError::NoFreeSlot);
        }
        let invalid_dimm = added.dimms.iter().find(|bytes| **bytes == 0 || !bytes.is_multiple_of(DIMM_GRANULE_BYTES));
        invalid_dimm.map_or(Ok(()), |bytes| Err(SizeError::DimmSize(*bytes)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;
    use vmm_control::{HugePages, MachineType, PciDeviceConfig};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A guest that can grow from 1 to 4 vCPUs, and from 512 MiB to 4 GiB.
    pub(crate) fn config() -> VmmConfig {
        let id = "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d";
        let config = json!({
            "vm": id, "name": "web1", "epoch": 1, "machine": "q-uefi-3", "identity": {"uuid": id},
            "vcpus": 1, "max_vcpus": 4, "memory_bytes": 512 * MIB, "max_memory_bytes": 4096 * MIB,
            "firmware": {"code": "/code", "variables": {"id": "EFIVARS", "path": "/variables"}},
            "release": "operator", "started_marker": "/started", "run_dir": "/run",
        });
        VmmConfig::parse(config.to_string().as_bytes()).unwrap()
    }

    pub(crate) fn size(vcpus: u16, mib: u64) -> GuestSize {
        GuestSize { vcpus, memory_bytes: mib * MIB }
    }

    #[test]
    fn requests_are_totals_and_never_remove_anything() {
        let (limits, mut added) = (SizeLimits::from_config(&config()), Hotplugged::default());
        for requested in [size(2, 1024), size(2, 1024), size(1, 512), size(4, 0), size(0, 4096)] {
            added = limits.plan(&added, requested).unwrap();
        }
        assert_eq!(limits.total(&added), size(4, 4096));
        assert_eq!(added.dimm_ranges().collect::<Vec<_>>(), [0..512 * MIB, 512 * MIB..3584 * MIB]);
    }

    #[test]
    fn resources_beyond_the_limits_are_rejected() {
        let limits = SizeLimits::from_config(&config());
        limits.check(&Hotplugged { vcpus: 3, dimms: vec![128 * MIB; 16] }).unwrap();
        for (vcpus, dimms, expected) in [
            (4, vec![], "5 vCPUs exceed the guest's maximum of 4"),
            (u16::MAX, vec![], "65535 vCPUs exceed"),
            (0, vec![3712 * MIB], "bytes of memory exceed"),
            (0, vec![1 << 63; 2], "bytes of memory exceed"),
            (0, vec![128 * MIB; 17], "all 16 DIMM slots"),
            (0, vec![130 * MIB], "a multiple of 128 MiB"),
            (0, vec![0], "a DIMM of 0 bytes"),
        ] {
            let message = limits.check(&Hotplugged { vcpus, dimms }).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn a_conflicting_setting_is_named_at_the_start_and_in_a_request() {
        let mut secure_boot = config();
        secure_boot.firmware.as_mut().unwrap().secure_boot = true;
        let device = PciDeviceConfig { id: "gpu".into(), slot: 5, sysfs_path: "/sys/gpu".into() };
        for (config, setting, is_rejected) in [
            (VmmConfig { machine: MachineType::QUefi2, ..config() }, "before version 3", [true, true]),
            (VmmConfig { numa_nodes: 1, ..config() }, "NUMA nodes", [true, true]),
            (secure_boot, "Secure Boot", [true, false]),
            (VmmConfig { huge_pages: Some(HugePages::Mib2), ..config() }, "huge pages", [false, true]),
            (VmmConfig { pci_devices: vec![device], ..config() }, "PCI devices", [false, true]),
        ] {
            assert!(config.check().unwrap_err().to_string().contains(setting), "{setting}");
            let plans = [size(2, 512), size(1, 640)]
                .map(|to| SizeLimits::from_config(&config).plan(&Hotplugged::default(), to));
            assert_eq!(plans.map(|plan| plan.is_err_and(|error| error.to_string().contains(setting))), is_rejected);
        }
    }
}
