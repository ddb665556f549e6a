//! SCSI disk emulation (SBC-3). It is stateless, because sense data accompanies each response and the transport keeps
//! any pending unit attention.
//!
//! - [`capabilities`]: responses that describe the disk.
//!
//! The transport first calls [`Disk::parameter_bytes`], reads that much of the driver's data, and passes it to
//! [`Disk::execute`]. Write data does not pass through here: a [`DiskAction`] specifies its destination.

pub mod capabilities;

#[cfg(test)]
mod tests;

use super::command::{Range, opcode};
use super::identity::{Vendor, report_one_lun};
use super::{Blocks, Command, CommandResponse, Sense};

const SERVICE_ACTION_MASK: u8 = 0x1f;
const UNMAP_LIST_LENGTH_OFFSET: usize = 7;
const UNMAP_HEADER_BYTES: usize = 8;
const UNMAP_DESCRIPTOR_BYTES: usize = 16;

/// The disk's guest-visible properties.
#[derive(Debug, Clone, Copy)]
pub struct Disk<'a> {
    /// ASCII. [`Disk::execute`] reports the first 20 bytes.
    pub serial: &'a [u8],
    pub blocks: u64,
    pub block_bytes: u32,
    pub read_only: bool,
    /// The unmap granularity in blocks. `None` if unmap is not supported.
    pub unmap_granularity: Option<u32>,
    pub limits: BlockLimits,
}

/// The maximum number of blocks per command.
#[derive(Debug, Clone, Copy)]
pub struct BlockLimits {
    /// For reads and writes.
    pub max_transfer_blocks: u32,
    pub max_unmap_blocks: u32,
    pub max_zero_blocks: u32,
}

/// The action that a command requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskAction {
    /// The command returns data or disk blocks, or fails.
    Respond(CommandResponse),
    /// The guest writes these blocks. If `durable`, they are on stable storage at completion.
    Write {
        blocks: Blocks,
        durable: bool,
    },
    /// All earlier writes are on stable storage at completion.
    Flush,
    Unmap(Blocks),
    /// Zeroes these blocks, by unmapping them if `unmap` allows it.
    Zero {
        blocks: Blocks,
        unmap: bool,
    },
}

impl DiskAction {
    const DONE: Self = Self::Respond(CommandResponse::DONE);
}

/// Bits of a command's second byte.
mod flag {
    /// SYNCHRONIZE CACHE and VERIFY use this bit differently.
    pub(crate) const FORCE_UNIT_ACCESS: u8 = 1 << 3;
    pub(crate) const UNMAP: u8 = 1 << 3;
    pub(crate) const ANCHOR: u8 = 1 << 4;
    /// WRITE SAME(16) without a data block.
    pub(crate) const NO_DATA: u8 = 1 << 0;
    /// VERIFY compares with what the driver sends.
    pub(crate) const BYTE_CHECK: u8 = 3 << 1;
    /// Blocks with protection information.
    pub(crate) const PROTECTION: u8 = 7 << 5;
}

const READ_CAPACITY_16: u8 = 0x10;

/// The size of an UNMAP parameter list with one range.
const UNMAP_PARAMETER_BYTES: usize = 24;

/// Returns the response that reports a pending unit attention in place of executing `command`, or `None` if the command
/// is executed and the condition stays pending (SAM-5, 5.14).
pub(crate) fn report_unit_attention(sense: Sense, command: Command) -> Option<CommandResponse> {
    match command.opcode() {
        opcode::INQUIRY | opcode::REPORT_LUNS => None,
        opcode::REQUEST_SENSE => Some(CommandResponse::data(sense.bytes().to_vec(), command.u8(4).into())),
        _ => Some(CommandResponse::Sense(sense)),
    }
}

impl Disk<'_> {
    /// Returns how many bytes of the driver's data are command parameters rather than write data.
    pub fn parameter_bytes(&self, command: Command) -> usize {
        match command.opcode() {
            opcode::UNMAP => usize::from(command.u16(UNMAP_LIST_LENGTH_OFFSET)).min(UNMAP_PARAMETER_BYTES),
            opcode::WRITE_SAME_16 if command.u8(1) & flag::NO_DATA != 0 => 0,
            opcode::WRITE_SAME_10 | opcode::WRITE_SAME_16 => self.block_bytes as usize,
            _ => 0,
        }
    }

    pub fn execute(&self, command: Command, parameters: &[u8]) -> DiskAction {
        self.execute_as(Vendor::Quorate, command, parameters)
    }

    /// Like [`Disk::execute`], with the INQUIRY data of `vendor`.
    pub(crate) fn execute_as(&self, vendor: Vendor, command: Command, parameters: &[u8]) -> DiskAction {
        self.dispatch(vendor, command, parameters)
            .unwrap_or_else(|sense| DiskAction::Respond(CommandResponse::Sense(sense)))
    }

    fn dispatch(&self, vendor: Vendor, command: Command, parameters: &[u8]) -> Result<DiskAction, Sense> {
        let response = match command.opcode() {
            // There is no spindle or power management.
            opcode::TEST_UNIT_READY | opcode::START_STOP_UNIT => CommandResponse::DONE,
            opcode::REQUEST_SENSE => CommandResponse::data(Sense::NONE.bytes().to_vec(), command.u8(4).into()),
            opcode::INQUIRY => self.inquiry(vendor, command),
            opcode::REPORT_LUNS => report_one_lun(command),
            opcode::MODE_SENSE_6 | opcode::MODE_SENSE_10 => self.mode_sense(command),
            opcode::READ_CAPACITY => self.capacity_10(),
            opcode::SERVICE_ACTION_IN_16 if command.u8(1) & SERVICE_ACTION_MASK == READ_CAPACITY_16 => {
                self.capacity_16(command)
            }
            opcode::READ_6 | opcode::READ_10 | opcode::READ_12 | opcode::READ_16 => {
                self.transfer(command)?.map_or(CommandResponse::DONE, CommandResponse::Read)
            }
            opcode::VERIFY_10 | opcode::VERIFY_12 | opcode::VERIFY_16 => self.verify(command)?,
            opcode::WRITE_6 | opcode::WRITE_10 | opcode::WRITE_12 | opcode::WRITE_16 => return self.write(command),
            opcode::SYNCHRONIZE_CACHE_10 | opcode::SYNCHRONIZE_CACHE_16 => {
                self.check_range(command.range())?;
                return Ok(DiskAction::Flush);
            }
            opcode::WRITE_SAME_10 | opcode::WRITE_SAME_16 => return self.write_same(command, parameters),
            opcode::UNMAP => return self.unmap(command, parameters),
            _ => return Err(Sense::UNKNOWN_COMMAND),
        };
        Ok(DiskAction::Respond(response))
    }

    /// Checks that a range is within the disk. `None` if it is empty.
    fn check_range(&self, Range { first, count }: Range) -> Result<Option<Blocks>, Sense> {
        match first.checked_add(count.into()) {
            Some(end) if end <= self.blocks => Ok((count > 0).then_some(Blocks { first, count })),
            _ => Err(Sense::OUT_OF_RANGE),
        }
    }

    /// The blocks that the command reads or writes.
    fn transfer(&self, command: Command) -> Result<Option<Blocks>, Sense> {
        let range = command.range();
        let is_6_byte_cdb = matches!(command.opcode(), opcode::READ_6 | opcode::WRITE_6);
        if range.count > self.limits.max_transfer_blocks || (!is_6_byte_cdb && command.u8(1) & flag::PROTECTION != 0) {
            return Err(Sense::INVALID_FIELD);
        }
        self.check_range(range)
    }

    fn check_writable(&self) -> Result<(), Sense> {
        if self.read_only { Err(Sense::WRITE_PROTECTED) } else { Ok(()) }
    }

    fn write(&self, command: Command) -> Result<DiskAction, Sense> {
        self.check_writable()?;
        let durable = command.opcode() != opcode::WRITE_6 && command.u8(1) & flag::FORCE_UNIT_ACCESS != 0;
        Ok(self.transfer(command)?.map_or(DiskAction::DONE, |blocks| DiskAction::Write { blocks, durable }))
    }

    /// VERIFY only checks the range; an unreadable block is reported when it is read.
    fn verify(&self, command: Command) -> Result<CommandResponse, Sense> {
        if command.u8(1) & (flag::PROTECTION | flag::BYTE_CHECK) != 0 {
            return Err(Sense::INVALID_FIELD);
        }
        self.check_range(command.range()).map(|_| CommandResponse::DONE)
    }

    /// Only a block of zeros is supported.
    fn write_same(&self, command: Command, block: &[u8]) -> Result<DiskAction, Sense> {
        self.check_writable()?;
        let (range, flags) = (command.range(), command.u8(1));
        let is_complete = block.len() == self.parameter_bytes(command);
        let is_zero = is_complete && block.iter().all(|byte| *byte == 0);
        // A count of zero, which would mean all remaining blocks, is excluded by the block limits page.
        if !is_zero
            || flags & (flag::PROTECTION | flag::ANCHOR) != 0
            || range.count == 0
            || range.count > self.limits.max_zero_blocks
        {
            return Err(Sense::INVALID_FIELD);
        }
        let unmap = flags & flag::UNMAP != 0 && self.unmap_granularity.is_some();
        Ok(self.check_range(range)?.map_or(DiskAction::DONE, |blocks| DiskAction::Zero { blocks, unmap }))
    }

    fn unmap(&self, command: Command, parameters: &[u8]) -> Result<DiskAction, Sense> {
        self.check_writable()?;
        if self.unmap_granularity.is_none() {
            return Err(Sense::UNKNOWN_COMMAND);
        }
        // The list's fields are decoded like those of a CDB.
        let parameter_list = Command(parameters);
        let ranges_bytes = usize::from(parameter_list.u16(2));
        match (usize::from(command.u16(UNMAP_LIST_LENGTH_OFFSET)), ranges_bytes) {
            (0, _) | (UNMAP_HEADER_BYTES.., 0) => return Ok(DiskAction::DONE),
            // The block limits page allows only one range.
            (UNMAP_PARAMETER_BYTES.., UNMAP_DESCRIPTOR_BYTES) if parameters.len() == UNMAP_PARAMETER_BYTES => {}
            _ => return Err(Sense::INVALID_PARAMETER),
        }
        let range = Range { first: parameter_list.u64(8), count: parameter_list.u32(16) };
        if range.count > self.limits.max_unmap_blocks {
            return Err(Sense::INVALID_PARAMETER);
        }
        Ok(self.check_range(range)?.map_or(DiskAction::DONE, DiskAction::Unmap))
    }
}
