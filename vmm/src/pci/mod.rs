//! The guest's PCI Express hierarchy, as firmware and Linux see it at 0xCF8 and in the ECAM window.
//!
//! ```text
//! 00:00.0  8086:29c0  Q35 host bridge, PCIEXBAR        00:01.0  1234:1111  VGA, on machines with firmware
//! 00:1f.0  8086:2918  ICH9 LPC, PMBASE 0x600           00:02.0  1b36:000d  USB, if the guest has a tablet
//! 00:03.0 .. 00:1a.0  root ports: slot n (0 to 23) is device 3+n, its bus is n+1, one device each
//! 00:1b.0  8086:25ab  watchdog, if configured
//! 00:1c.0  1af4:1044  entropy                          00:1d.0  1af4:1045  balloon
//! 00:1e.0  8086:2922  AHCI, if the guest has CD-ROM drives
//! ```
//!
//! On version 2 machine types, slot n (0 to 23, or to 71) is function n % 8 of device 3 + n / 8, and its bus is still
//! n + 1.
//!
//! Hot-pluggable devices are behind root ports. Fixed devices are functions of the root complex, so they need neither a
//! slot nor an extra bus for Linux to probe. They are root complex integrated endpoints or conventional PCI functions
//! (the bridges, the watchdog).
//!
//! Every slot has its root port from the start, even when empty, so bus numbers and windows are the same in every guest
//! and any slot can accept a device later ([`topology::PciBus::insert`]).
//!
//! A device's address depends only on its slot number, which is stored in the VM's definition. Adding or removing other
//! devices never changes it.
//!
//! Usage:
//!
//! ```ignore
//! let mut topology = Topology::new(PciMap { ecam_base, ecam_buses: 64, mmio32, mmio64 }, msi_sink)?;
//! let (disk, handle) = Block::open(config, …)?;              // devices::block
//! topology.add_root_port_device(0, disk)?;                   // 00:03.0 -> 01:00.0
//! let bus = topology.build();                                // Arc<PciBus>
//! bus.program()?;                                            // what firmware does: buses, windows, BARs
//! bus.insert_into(&pio_bus, &mmio_bus)?;                     // 0xCF8..0xCFF, ECAM, both windows
//! ```
//!
//! Data path of an access: [`access`] (ports, ECAM) -> [`topology::PciBus`] -> a [`PciFunction`], whose registers are a
//! [`config_space::ConfigSpace`]. The bus dispatches BAR accesses through routes that it computes from the guest's
//! settings: BAR, memory enable, the port's windows and slot power. No lock is held while a device runs. ACPI must
//! declare the same bus range and windows, reserve ECAM, and grant native hot plug in `_OSC`.

use std::sync::Arc;

pub mod access;
pub mod address;
pub mod bar;
pub mod config_space;
pub mod express;
pub mod firmware;
pub mod host_bridge;
pub mod intx;
pub mod msi;
pub mod msix;
pub(crate) mod power;
pub(crate) mod profile;
pub mod root_port;
pub mod slot;
pub mod smram;
pub mod topology;

#[cfg(test)]
mod plug_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod version_2_tests;

pub use address::PciAddress;
pub use bar::{Bar, BarKind, BarRange};
pub use host_bridge::SmmControl;
pub use topology::{PciBus, PciMap, Topology};

use config_space::ConfigError;
use msix::MsixError;
use root_port::RootPort;

/// Why the hierarchy cannot be built, programmed, saved or restored.
#[derive(Debug, thiserror::Error)]
pub enum PciError {
    #[error("slot {slot} does not exist on this machine type")]
    NoSuchSlot { slot: u8 },
    #[error("slot {slot} is in use; assign the device another slot in the VM's definition")]
    SlotTaken { slot: u8 },
    #[error("slot {slot} is empty")]
    SlotEmpty { slot: u8 },
    #[error("device {device:#04x} on bus 0 is not reserved for fixed functions")]
    NotAFixedDevice { device: u8 },
    #[error("device {device:#04x} on bus 0 is used by another fixed function")]
    FixedDeviceTaken { device: u8 },
    #[error("invalid PCI map: {reason} (ECAM {ecam_base:#x}, 32-bit window {mmio32:x?}, 64-bit window {mmio64:x?})")]
    BadMap { reason: &'static str, ecam_base: u64, mmio32: std::ops::Range<u64>, mmio64: std::ops::Range<u64> },
    #[error("BAR {bar} of {address} ({size:#x} bytes) does not fit into the window of its port")]
    NoWindow { address: PciAddress, bar: u8, size: u64 },
    #[error("cannot lay out configuration space")]
    Config(#[from] ConfigError),
    #[error("cannot restore the saved interrupt vectors")]
    Msix(#[from] MsixError),
    #[error("cannot allocate interrupt vectors for a PCI function")]
    Interrupt(#[from] crate::interrupt::InterruptError),
    #[error("cannot place the PCI bus in the guest's address map")]
    Bus(#[from] crate::bus::BusError),
    #[error("the occupied PCI slots in the saved state differ from this machine's")]
    TopologyMismatch,
    #[error("cannot restore the saved state of a device: {0}")]
    Device(String),
    /// The guest uses a feature that the device lacks on this host. The message is user-facing.
    #[error("{0}")]
    Rejected(String),
    #[error("cannot read or write the saved state of a PCI function")]
    Encoding(#[from] serde_json::Error),
}

/// One function of the hierarchy. Called from vCPU threads, several at once.
pub trait PciFunction: Send + Sync {
    /// Reads configuration space. `register` is below 4096; unimplemented registers read as zero.
    fn config_read(&self, register: u16, data: &mut [u8]);

    /// Writes configuration space. The bus then calls [`decoded_bars`](Self::decoded_bars) again.
    fn config_write(&self, register: u16, data: &[u8]);

    /// Memory ranges that the function currently decodes. Not all of them belong to a BAR.
    fn decoded_bars(&self) -> Vec<BarRange> {
        Vec::new()
    }

    /// Memory ranges of the function's BARs, also while decoding is off. Only a 64-bit BAR needs an override.
    fn assigned_bars(&self) -> Vec<BarRange> {
        self.decoded_bars()
    }

    /// I/O ports that the function currently decodes.
    fn decoded_ports(&self) -> Vec<BarRange> {
        Vec::new()
    }

    fn bar_read(&self, _bar: u8, _offset: u64, data: &mut [u8]) {
        data.fill(0xff);
    }

    fn bar_write(&self, _bar: u8, _offset: u64, _data: &[u8]) {}

    /// Called when a BAR is mapped at `base` or unmapped (`None`), to register or unregister doorbells.
    fn on_bar_routed(&self, _bar: u8, _base: Option<u64>) {}

    /// Resets to the power-on state. Must not wait for I/O.
    fn reset(&self);

    /// The port, if the function is one.
    fn bridge(&self) -> Option<&RootPort> {
        None
    }

    /// Hides the function for this machine's lifetime, because the incoming guest was saved without it. Fails if the
    /// function cannot be hidden.
    fn hide(&self) -> Result<(), PciError> {
        Err(PciError::TopologyMismatch)
    }

    /// False if the function is hidden.
    fn is_present(&self) -> bool {
        true
    }

    /// The function's versioned state.
    fn save(&self) -> Result<serde_json::Value, serde_json::Error>;
    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError>;
}

/// A function with shared ownership.
pub type SharedFunction = Arc<dyn PciFunction>;

/// Receives the guest's responses to removal requests. Called on vCPU threads with the configuration space lock held:
/// must not block or call back into the bus.
pub trait SlotEvents: Send + Sync {
    /// The device was reset and removed from its slot. Dropping the last reference frees its doorbells and vectors.
    fn ejected(&self, slot: u8, device: SharedFunction);

    /// The guest declined to release the device.
    fn removal_declined(&self, slot: u8);
}

/// Ignores slot events, for a hierarchy without hot unplug.
pub struct NoSlotEvents;

impl SlotEvents for NoSlotEvents {
    fn ejected(&self, _slot: u8, _device: SharedFunction) {}
    fn removal_declined(&self, _slot: u8) {}
}
