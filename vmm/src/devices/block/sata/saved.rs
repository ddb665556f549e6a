//! The saved state of a SATA disk. Releases read and write these field names, which differ from a CD-ROM controller's.

use serde::{Deserialize, Serialize};

use super::drive::Drive;
use super::execution::AtaDisk;
use crate::devices::ahci::function::AhciFunction;
use crate::devices::ahci::port::Registers;
use crate::pci::PciError;
use crate::pci::config_space::SavedConfigSpace;
use crate::state::Version;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedSata {
    version: Version<1>,
    config: SavedConfigSpace,
    registers: SavedRegisters,
    pub drive: Drive,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedRegisters {
    is_interrupt_enabled: bool,
    command_list: u64,
    received_fis: u64,
    interrupts: u32,
    interrupt_mask: u32,
    command: u32,
    sata_control: u32,
    issued: u32,
    active: u32,
    queued: u32,
    slot: u8,
    status: u8,
    error: u8,
    is_halted: bool,
    is_signature_pending: bool,
}

impl SavedSata {
    pub(crate) fn capture(function: &AhciFunction<AtaDisk>) -> Self {
        let port = function.port();
        let registers = SavedRegisters {
            is_interrupt_enabled: function.hba.interrupts_enabled,
            command_list: port.registers.command_list,
            received_fis: port.registers.received_fis,
            interrupts: port.registers.interrupts,
            interrupt_mask: port.registers.interrupts_enabled,
            command: port.registers.command,
            sata_control: port.registers.sata_control,
            issued: port.registers.issued,
            active: port.sata_active,
            queued: port.accepted_ncq_slots,
            slot: port.registers.slot,
            status: port.registers.status,
            error: port.registers.error,
            is_halted: port.registers.is_halted,
            is_signature_pending: port.registers.is_signature_pending,
        };
        Self { version: Version, config: function.space.save(), registers, drive: port.device.drive.clone() }
    }

    pub(crate) fn restore(self, function: &mut AhciFunction<AtaDisk>) -> Result<(), PciError> {
        let Self { config, registers: saved, drive, .. } = self;
        function.restore(&config, saved.is_interrupt_enabled)?;
        let port = function.port_mut();
        // These come first, because restoring a stopped port clears its NCQ slots.
        (port.device.drive, port.sata_active, port.accepted_ncq_slots) = (drive, saved.active, saved.queued);
        port.restore(Registers {
            command_list: saved.command_list,
            received_fis: saved.received_fis,
            interrupts: saved.interrupts,
            interrupts_enabled: saved.interrupt_mask,
            command: saved.command,
            sata_control: saved.sata_control,
            issued: saved.issued,
            slot: saved.slot,
            status: saved.status,
            error: saved.error,
            is_halted: saved.is_halted,
            is_signature_pending: saved.is_signature_pending,
        });
        Ok(())
    }
}
