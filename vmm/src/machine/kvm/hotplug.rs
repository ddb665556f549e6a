//! The hot-plugged resources of a KVM VM. Each DIMM is a memory slot, because KVM cannot resize one.

use std::ops::Range;

use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};
use vmm_sys_util::ioctl::{ioctl, ioctl_with_val};

use super::{FIRST_DIMM_SLOT, KvmError, KvmVm, ioctl_failed};
use crate::machine::layout::AddressRange;
use crate::machine::size::Hotplugged;
use crate::memory::{GuestMemory, GuestRegion};
use crate::sandbox::kvm_requests::{KVM_GET_TSC_KHZ, KVM_SET_TSC_KHZ};
use crate::sync::locked;

impl KvmVm {
    pub(crate) fn hotplugged(&self) -> Hotplugged {
        locked(&self.hotplugged).clone()
    }

    pub(crate) fn set_hotplugged_vcpus(&self, vcpus: u16) {
        locked(&self.hotplugged).vcpus = vcpus;
    }

    /// Maps the next `bytes` of the hot plug area. Dirty page logging must be off.
    pub(crate) fn add_dimm(&self, area: &GuestRegion, bytes: u64) -> Result<(), KvmError> {
        let current = self.hotplugged();
        let start = current.memory_bytes();
        if bytes > area.len() - start {
            return Err(KvmError::NoRam(area.start_addr().0 + area.len()));
        }
        self.map_slot(FIRST_DIMM_SLOT + current.dimms.len() as u32, area, start..start + bytes, 0, "map a DIMM")?;
        locked(&self.hotplugged).dimms.push(bytes);
        Ok(())
    }

    pub(super) fn dimm_slots(&self) -> Vec<(u32, Range<u64>)> {
        (FIRST_DIMM_SLOT..).zip(self.hotplugged().dimm_ranges()).collect()
    }

    /// The part of each region that is RAM. For the hot plug area, that is its DIMMs, and may be empty.
    pub(crate) fn ram(&self, memory: &GuestMemory) -> Vec<AddressRange> {
        let window = |(index, region): (usize, &GuestRegion)| AddressRange {
            base: region.start_addr().0,
            size: if index < self.boot_regions { region.len() } else { self.hotplugged().memory_bytes() },
        };
        memory.iter().enumerate().map(window).collect()
    }

    /// The TSC frequency of new vCPUs. `None` before Linux 5.19, where it is always the host's.
    pub(crate) fn default_tsc_khz(&self) -> Option<u32> {
        // SAFETY: the request has no argument.
        u32::try_from(unsafe { ioctl(&self.fd, KVM_GET_TSC_KHZ.into()) }).ok()
    }

    /// Current kernels allow this only before the first vCPU is created.
    pub(crate) fn set_default_tsc_khz(&self, khz: u32) -> Result<(), KvmError> {
        // SAFETY: the argument is a value, not a pointer.
        match unsafe { ioctl_with_val(&self.fd, KVM_SET_TSC_KHZ.into(), khz.into()) } {
            0 => Ok(()),
            _ => Err(ioctl_failed("set the TSC frequency")(kvm_ioctls::Error::last())),
        }
    }
}
