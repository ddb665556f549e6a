//! The limits of vCPU and memory hot plug.

use crate::config::{ConfigError, MAX_VCPUS, VmmConfig, invalid};

impl VmmConfig {
    /// The number of vCPUs to which the guest can grow.
    pub fn max_vcpus(&self) -> u16 {
        self.max_vcpus.unwrap_or(self.vcpus)
    }

    /// The setting that rules out vCPU hot plug, if any.
    pub fn vcpu_hotplug_conflict(&self) -> Option<&'static str> {
        // The firmware would have to relocate the new vCPU's SMRAM before the guest can start that vCPU.
        self.hotplug_conflict().or(self.secure_boot().then_some("Secure Boot"))
    }

    /// The setting that rules out memory hot plug, if any.
    pub fn memory_hotplug_conflict(&self) -> Option<&'static str> {
        // Huge pages are reserved, and memory is mapped for DMA, only at the start.
        self.hotplug_conflict()
            .or(self.huge_pages.map(|_| "huge pages"))
            .or(self.pci_devices.first().map(|_| "PCI devices of the host"))
    }

    fn hotplug_conflict(&self) -> Option<&'static str> {
        if !self.machine.is_version_3() {
            return Some("a machine type before version 3");
        }
        (self.numa_nodes > 0).then_some("NUMA nodes")
    }

    pub(crate) fn check_hotplug(&self) -> Result<(), ConfigError> {
        if !(self.vcpus..=MAX_VCPUS).contains(&self.max_vcpus()) {
            return Err(invalid("max_vcpus", format!("must be {} to {MAX_VCPUS}", self.vcpus)));
        }
        if let Some(conflict) = self.vcpu_hotplug_conflict().filter(|_| self.max_vcpus() > self.vcpus) {
            return Err(invalid("max_vcpus", format!("must equal vcpus for a guest with {conflict}")));
        }
        // Before version 3, the maximum only places the PCI window.
        let can_grow = self.machine.is_version_3() && self.max_memory_bytes() > self.memory_bytes;
        if let Some(conflict) = self.memory_hotplug_conflict().filter(|_| can_grow) {
            return Err(invalid("max_memory_bytes", format!("must equal memory_bytes for a guest with {conflict}")));
        }
        Ok(())
    }
}
