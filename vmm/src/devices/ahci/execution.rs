//! Executes a CD-ROM drive's commands in non-blocking steps. The controller thread reads the medium between steps.

use std::io;
use std::sync::Arc;

use super::drive::{Drive, Medium, Reply};
use super::drive_type::DriveType;
use super::fis::{self, TaskFileFields, status};
use super::identify::{IDENTIFY_BYTES, identify};
use super::port::{Port, interrupt};
use super::request::{Buffers, BusFault, FisKind, Request};
use crate::devices::scsi::Sense;
use crate::devices::scsi::cdrom::SECTOR_BYTES;
use crate::memory::GuestMemory;

/// The chunk size of a read. CD drivers rarely request more.
pub const CHUNK_BYTES: usize = 128 << 10;

/// The ATA commands that an ATAPI drive supports (ATA8-ACS).
mod ata {
    pub(crate) const DEVICE_RESET: u8 = 0x08;
    pub(crate) const EXECUTE_DIAGNOSTIC: u8 = 0x90;
    pub(crate) const PACKET: u8 = 0xa0;
    pub(crate) const IDENTIFY_PACKET_DEVICE: u8 = 0xa1;
    pub(crate) const STANDBY_IMMEDIATE: u8 = 0xe0;
    pub(crate) const IDLE_IMMEDIATE: u8 = 0xe1;
    pub(crate) const CHECK_POWER_MODE: u8 = 0xe5;
    pub(crate) const SLEEP: u8 = 0xe6;
    pub(crate) const SET_FEATURES: u8 = 0xef;
    /// Error register bit: the command is not supported.
    pub(crate) const ABORTED: u8 = 1 << 2;
}

/// The CD-ROM drive type. It is public only as the default type parameter of [`Port`].
#[derive(Default)]
pub struct AtapiCdrom {
    /// The remaining read of the current command.
    transfer: Option<Transfer>,
    /// A transfer counter, which gives each transfer a unique number.
    transfer_count: u64,
}

impl DriveType for AtapiCdrom {
    const SIGNATURE: TaskFileFields = TaskFileFields::SIGNATURE;
    const HAS_NCQ: bool = false;
    const HAS_MULTI_BLOCK_PIO: bool = false;
    const NEEDS_BUS_MASTER: bool = false;
    const HAS_ROUND_ROBIN_SLOTS: bool = false;
    const LATCHES_BUSY: bool = true;
    const COMRESET_ENDS_ONLY_AT_ZERO: bool = true;
    const SIGNATURE_HAS_CURRENT_STATUS: bool = true;

    fn begin_cancel(&mut self) -> bool {
        self.transfer = None;
        false
    }
}

/// A read command in progress.
pub struct Transfer {
    number: u64,
    medium: Arc<Medium>,
    /// Byte offsets in the medium.
    next_offset: u64,
    end_offset: u64,
    buffers: Buffers,
}

/// The next chunk to read. Its transfer may be canceled before the read completes.
pub struct ReadChunk {
    transfer_number: u64,
    pub medium: Arc<Medium>,
    pub offset: u64,
    pub len: usize,
}

impl Transfer {
    fn next_chunk(&self) -> ReadChunk {
        let len = (self.end_offset - self.next_offset).min(CHUNK_BYTES as u64) as usize;
        ReadChunk { transfer_number: self.number, medium: Arc::clone(&self.medium), offset: self.next_offset, len }
    }
}

impl Port<AtapiCdrom> {
    /// Starts the next command if none is in progress. Returns the chunk to read for it, if any.
    pub fn advance(&mut self, memory: &GuestMemory, drive: &Drive) -> Option<ReadChunk> {
        if self.device.transfer.is_none()
            && let Some(slot) = self.select_slot(self.registers.issued)
            && let Err(BusFault) = self.begin_command(memory, drive, slot)
        {
            self.halt(interrupt::BUS_FAULT);
        }
        self.device.transfer.as_ref().map(Transfer::next_chunk)
    }

    /// Delivers a chunk to the driver, unless its transfer was canceled.
    pub fn complete_chunk(&mut self, memory: &GuestMemory, drive: &Drive, chunk: &ReadChunk, read: io::Result<&[u8]>) {
        let Some(transfer) = self.device.transfer.take_if(|transfer| transfer.number == chunk.transfer_number) else {
            return;
        };
        let result = match read {
            Ok(bytes) => self.deliver_bytes(memory, drive, transfer, bytes),
            Err(error) => {
                drive.report_unreadable(&chunk.medium, chunk.offset, &error);
                self.fail_packet(memory, Sense::UNREADABLE);
                Ok(())
            }
        };
        if let Err(BusFault) = result {
            self.halt(interrupt::BUS_FAULT);
        }
    }

    fn deliver_bytes(
        &mut self,
        memory: &GuestMemory,
        drive: &Drive,
        mut transfer: Transfer,
        bytes: &[u8],
    ) -> Result<(), BusFault> {
        let written = transfer.buffers.write(memory, bytes)?;
        drive.metrics().bytes.add(written as u64);
        transfer.next_offset += bytes.len() as u64;
        // Data beyond the driver's buffers is dropped.
        if transfer.next_offset < transfer.end_offset && written == bytes.len() {
            self.device.transfer = Some(transfer);
            return Ok(());
        }
        transfer.buffers.write_transfer_count(memory)?;
        self.complete_command(memory, TaskFileFields::PACKET_COMPLETE);
        Ok(())
    }

    fn begin_command(&mut self, memory: &GuestMemory, drive: &Drive, slot: u8) -> Result<(), BusFault> {
        (self.registers.slot, self.registers.status) = (slot, self.registers.status | status::BUSY);
        let mut request = Request::fetch(memory, self.registers.command_list, slot)?;
        match request.kind() {
            FisKind::Command(ata::PACKET) => return self.begin_packet(memory, drive, request),
            FisKind::Command(ata::IDENTIFY_PACKET_DEVICE) => {
                request.buffers.write(memory, &identify(drive.id()))?;
                request.buffers.write_transfer_count(memory)?;
                self.retire(slot);
                self.send_pio_setup(memory, IDENTIFY_BYTES as u16);
            }
            FisKind::Command(ata::DEVICE_RESET | ata::EXECUTE_DIAGNOSTIC) => {
                self.complete_command(memory, TaskFileFields::SIGNATURE)
            }
            // Transfer and power modes have no effect on a virtual drive.
            FisKind::Command(
                ata::SET_FEATURES | ata::STANDBY_IMMEDIATE | ata::IDLE_IMMEDIATE | ata::CHECK_POWER_MODE | ata::SLEEP,
            ) => self.complete_command(memory, TaskFileFields::POWER_MODE_ACTIVE),
            // Drivers that try IDENTIFY DEVICE first find the ATAPI signature in the abort response.
            FisKind::Command(_) => self.fail(memory, ata::ABORTED, TaskFileFields::SIGNATURE),
            // A control FIS has no response; only its slot is cleared. The drive is busy while it is held in reset.
            FisKind::Reset { is_held } => {
                self.retire(slot);
                if !is_held {
                    self.finish_reset(memory);
                }
            }
            FisKind::Unknown => return Err(BusFault),
        }
        Ok(())
    }

    fn begin_packet(&mut self, memory: &GuestMemory, drive: &Drive, mut request: Request) -> Result<(), BusFault> {
        match drive.execute(&request.packet) {
            Reply::Data(data) => {
                request.buffers.write(memory, &data)?;
                request.buffers.write_transfer_count(memory)?;
                self.complete_command(memory, TaskFileFields::PACKET_COMPLETE);
            }
            Reply::Read { medium, blocks } => {
                self.device.transfer_count += 1;
                let start = blocks.first * SECTOR_BYTES;
                let end_offset = start + u64::from(blocks.count) * SECTOR_BYTES;
                let transfer = Transfer {
                    number: self.device.transfer_count,
                    medium,
                    next_offset: start,
                    end_offset,
                    buffers: request.buffers,
                };
                self.device.transfer = Some(transfer);
            }
            Reply::Sense(sense) => self.fail_packet(memory, sense),
        }
        Ok(())
    }

    fn complete_command(&mut self, memory: &GuestMemory, fields: TaskFileFields) {
        // The code for a passed diagnostic. It has no meaning after other commands.
        let error = u8::from(fields == TaskFileFields::SIGNATURE);
        self.retire(self.registers.slot);
        self.send_registers(memory, fis::registers(status::IDLE, error, fields));
    }

    /// Reports only the sense key; the driver requests the remaining sense data.
    fn fail_packet(&mut self, memory: &GuestMemory, sense: Sense) {
        self.fail(memory, sense.key << 4, TaskFileFields::PACKET_COMPLETE);
    }

    fn fail(&mut self, memory: &GuestMemory, error: u8, fields: TaskFileFields) {
        self.send_registers(memory, fis::registers(status::FAILED, error, fields));
    }
}
