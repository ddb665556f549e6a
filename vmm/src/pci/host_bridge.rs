//! The two functions that make the machine a Q35 to firmware: 00:00.0, the memory controller hub, and 00:1f.0, the
//! ICH9 LPC bridge. Stock OVMF knows three host bridges only and reads the PM timer through PMBASE,
//! so their identity is fixed with the machine type (docs/design/machine.md).

use std::sync::{Arc, Mutex};

use super::config_space::{ConfigSpace, Identity, command, register};
use super::{PciFunction, smram};
use crate::sync::locked;

const VENDOR_INTEL: u16 = 0x8086;
const DEVICE_Q35_MCH: u16 = 0x29c0;
const DEVICE_ICH9_LPC: u16 = 0x2918;
const PCIEXBAR_NON_ADDRESS_BITS: u64 = 0x3ff_ffff;

const PIRQ_ROUTES_DISABLED: u32 = 0x8080_8080;

/// ACPI I/O block of the LPC bridge. The PM timer is at +8.
pub const PMBASE: u16 = 0x600;
/// The same subsystem ID as in QEMU's machines, because guests match on it.
const SUBSYSTEM: (u16, u16) = (0x1af4, 0x1100);

/// PCIEXBAR: base of ECAM, its length in bits 2:1 and its enable in bit 0.
const PCIEXBAR: u16 = 0x60;
/// Base address mask for a window of 256 buses.
const PCIEXBAR_BASE: u64 = 0xf_f000_0000;
const PCIEXBAR_ENABLE: u64 = 1;
/// Interrupt routing of PIRQA..D and E..H. 0x80 means not routed, because INTx reaches only the I/O APIC.
const PIRQ_ROUTES: [u16; 2] = [0x60, 0x68];
const LPC_PMBASE: u16 = 0x40;
const LPC_ACPI_CONTROL: u16 = 0x44;
/// ACPI enabled, SCI on IRQ 9.
const ACPI_ENABLED_SCI_9: u8 = 0x80;

/// GEN_PMCON_1 of the LPC bridge, and its bit that prevents SMIs from being disabled.
const LPC_POWER: u16 = 0xa0;
const SMI_LOCKED: u8 = 1 << 4;

/// Receives the firmware's system management mode settings. Called on vCPU threads with the configuration space lock
/// held: must not block or call back into the bus.
pub trait SmmControl: Send + Sync {
    /// Whether SMRAM is visible outside system management mode.
    fn set_smram_open(&self, is_open: bool);

    /// Whether SMIs can no longer be disabled.
    fn set_smi_locked(&self, is_locked: bool);
}

type ChangeCallback = Box<dyn Fn(&ConfigSpace) + Send + Sync>;

/// A function without BARs: only registers, and an optional callback that runs after each change.
pub struct FixedFunction {
    space: Mutex<ConfigSpace>,
    on_change: Option<ChangeCallback>,
}

impl FixedFunction {
    /// 00:00.0. `ecam_buses` is 256, 128 or 64, the sizes that PCIEXBAR can encode.
    ///
    /// Firmware may move the window; in `q-direct-1` it is fixed before the guest starts.
    pub fn host_bridge(ecam_base: u64, ecam_buses: u16, is_ecam_movable: bool) -> Self {
        let mut space = ConfigSpace::endpoint(Identity {
            vendor: VENDOR_INTEL,
            device: DEVICE_Q35_MCH,
            revision: 0,
            class: [0x06, 0x00, 0x00],
            subsystem: Some(SUBSYSTEM),
        });
        let length_bits = match ecam_buses {
            256 => 0b00,
            128 => 0b01,
            _ => 0b10,
        };
        let value = ecam_base | length_bits << 1 | 1;
        space.init_u32(PCIEXBAR, value as u32);
        space.init_u32(PCIEXBAR + 4, (value >> 32) as u32);
        if is_ecam_movable {
            space.set_writable_u32(PCIEXBAR, PCIEXBAR_BASE as u32 | PCIEXBAR_ENABLE as u32);
            space.set_writable_u32(PCIEXBAR + 4, (PCIEXBAR_BASE >> 32) as u32);
        }
        Self { space: Mutex::new(space), on_change: None }
    }

    /// 00:1f.0. UEFI detects the serial port only if the bridge forwards I/O ports, as real hardware always does.
    pub fn lpc_bridge(forwards_ports: bool) -> Self {
        let mut space = ConfigSpace::endpoint(Identity {
            vendor: VENDOR_INTEL,
            device: DEVICE_ICH9_LPC,
            revision: 2,
            class: [0x06, 0x01, 0x00],
            subsystem: Some(SUBSYSTEM),
        });
        if forwards_ports {
            space.init_u16(register::COMMAND, command::IO | command::MEMORY | command::BUS_MASTER);
        }
        // Bit 0 indicates I/O space.
        space.init_u32(LPC_PMBASE, u32::from(PMBASE) | 1);
        space.init_u8(LPC_ACPI_CONTROL, ACPI_ENABLED_SCI_9);
        for routes in PIRQ_ROUTES {
            space.init_u32(routes, PIRQ_ROUTES_DISABLED);
        }
        Self { space: Mutex::new(space), on_change: None }
    }

    /// The host bridge with registers for system management RAM.
    pub fn with_smram(self, switches: Arc<dyn SmmControl>) -> Self {
        smram::declare(&mut locked(&self.space));
        let on_change = move |space: &ConfigSpace| switches.set_smram_open(smram::is_open(space));
        Self { on_change: Some(Box::new(on_change)), ..self }
    }

    /// The LPC bridge with the register that locks system management interrupts.
    pub fn with_smi_lock(self, switches: Arc<dyn SmmControl>) -> Self {
        {
            let mut space = locked(&self.space);
            space.set_writable_u16(LPC_POWER, SMI_LOCKED.into());
            space.add_lock_bit(LPC_POWER, SMI_LOCKED, LPC_POWER..LPC_POWER + 1);
        }
        let on_change = move |space: &ConfigSpace| switches.set_smi_locked(space.u8(LPC_POWER) & SMI_LOCKED != 0);
        Self { on_change: Some(Box::new(on_change)), ..self }
    }

    fn notify_change(&self, space: &ConfigSpace) {
        if let Some(on_change) = &self.on_change {
            on_change(space);
        }
    }
}

/// The ECAM base address, if ECAM is enabled.
pub fn ecam(host_bridge: &dyn PciFunction) -> Option<u64> {
    let mut register = [0; 8];
    host_bridge.config_read(PCIEXBAR, &mut register);
    let register = u64::from_le_bytes(register);
    // The mask keeps the extra base bits of smaller windows, which are never moved.
    (register & PCIEXBAR_ENABLE != 0).then_some(register & !PCIEXBAR_NON_ADDRESS_BITS)
}

impl PciFunction for FixedFunction {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        locked(&self.space).read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        let mut space = locked(&self.space);
        space.write(register, data);
        self.notify_change(&space);
    }

    fn reset(&self) {
        let mut space = locked(&self.space);
        space.reset();
        self.notify_change(&space);
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        serde_json::to_value(locked(&self.space).save())
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), super::PciError> {
        let mut space = locked(&self.space);
        space.restore(&serde_json::from_value(saved)?)?;
        self.notify_change(&space);
        Ok(())
    }
}
