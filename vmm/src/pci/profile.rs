//! The properties of the PCI hierarchy that differ between machines.

use vmm_control::VmmConfig;

use super::PciAddress;
use super::topology::{FIRST_SLOT_DEVICE, MAX_SLOTS};

/// The root ports of a large version 2 machine.
pub(crate) const MAX_SLOTS_VERSION_2: u8 = 72;
/// A version 2 guest that starts with more disks and NICs gets all root ports, so that a guest with few ports has at
/// least eight free.
const MAX_DEVICES_WITH_FEW_PORTS: usize = 15;
const FUNCTIONS_PER_DEVICE: u8 = 8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PciProfile {
    /// All functions have INTx, virtio functions have power management, and root ports are multi-function devices.
    pub is_version_2: bool,
    /// Virtio functions also have the legacy interface.
    pub is_transitional: bool,
}

impl PciProfile {
    pub(crate) fn from_config(config: &VmmConfig) -> Self {
        Self { is_version_2: config.machine.is_at_least_version_2(), is_transitional: config.virtio_transitional }
    }

    pub(crate) fn has_intx(self) -> bool {
        self.is_version_2 || self.is_transitional
    }

    pub(crate) fn max_ports(self) -> u8 {
        if self.is_version_2 { MAX_SLOTS_VERSION_2 } else { MAX_SLOTS }
    }

    /// The number of root ports of a guest that boots with devices in `slots`. Empty ports slow down firmware and the
    /// guest's PCI scan, so most guests get few.
    pub(crate) fn ports_for(self, slots: &[u8]) -> u8 {
        let is_large = slots.len() > MAX_DEVICES_WITH_FEW_PORTS || slots.iter().any(|slot| *slot >= MAX_SLOTS);
        if is_large { self.max_ports() } else { MAX_SLOTS }
    }

    /// The address of a slot's root port. Addresses ascend with the slot, so firmware gives slot n the bus n + 1 in
    /// both versions and with any number of ports. Guests derive interface names from that number.
    pub(crate) fn port_address(self, slot: u8) -> PciAddress {
        let (offset, function) = match self.is_version_2 {
            true => (slot / FUNCTIONS_PER_DEVICE, slot % FUNCTIONS_PER_DEVICE),
            false => (slot, 0),
        };
        PciAddress::on_root_bus(FIRST_SLOT_DEVICE.saturating_add(offset)).with_function(function)
    }
}
