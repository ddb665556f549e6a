//! Starts the port's commands as requests for the engine, and completes them. Runs on the disk thread.
//!
//! NCQ commands run concurrently, and any other command runs alone. A failure is reported only after the other running
//! commands have ended, so that the driver's error recovery finds no request in flight.

use std::collections::BTreeMap;

use super::ata::{Action, PAGE_BYTES, error, trim_extents};
use super::drive::Drive;
use crate::devices::ahci::drive_type::DriveType;
use crate::devices::ahci::fis::{self, DIAGNOSTIC_PASSED, FIS_BYTES, TaskFileFields, place, status};
use crate::devices::ahci::port::{Port, interrupt};
use crate::devices::ahci::request::{BusFault, CommandFis, CommandTable};
use crate::devices::block::config::Geometry;
use crate::devices::block::request::{self, Operation, Reply, Request, Status};
use crate::memory::GuestMemory;
use crate::virtio::Segments;

const FIS_LBA_AND_DEVICE: std::ops::Range<usize> = 4..11;
const FIS_SECTOR_COUNT: std::ops::Range<usize> = 12..14;

/// The Set Device Bits FIS, which completes NCQ commands: its type, its offset in the received FIS area, and its
/// interrupt status bit.
const DEVICE_BITS_FIS: u8 = 0xa1;
const DEVICE_BITS_OFFSET: u64 = 0x58;
const DEVICE_BITS_INTERRUPT: u32 = 1 << 3;

/// The disk drive type.
pub struct AtaDisk {
    pub drive: Drive,
    commands: Commands,
}

impl AtaDisk {
    pub fn new(drive: Drive) -> Self {
        Self { drive, commands: Commands::default() }
    }
}

impl DriveType for AtaDisk {
    const SIGNATURE: TaskFileFields = TaskFileFields { count: 1, lba: [1, 0, 0] };
    const HAS_NCQ: bool = true;
    const HAS_MULTI_BLOCK_PIO: bool = true;
    const NEEDS_BUS_MASTER: bool = true;
    const HAS_ROUND_ROBIN_SLOTS: bool = true;
    const LATCHES_BUSY: bool = false;
    const COMRESET_ENDS_ONLY_AT_ZERO: bool = false;
    const SIGNATURE_HAS_CURRENT_STATUS: bool = false;

    fn begin_cancel(&mut self) -> bool {
        !std::mem::take(&mut self.commands).is_idle()
    }

    fn reset(&mut self) {
        self.drive.ncq_error = None;
    }
}

/// The commands in progress. This is not saved: the destination starts them again, including a failed one.
#[derive(Default)]
struct Commands {
    running: BTreeMap<u8, RunningCommand>,
    /// The next request of a running TRIM command.
    follow_up: Option<Request>,
    /// The first failure that has not been reported yet.
    failure: Option<(u8, CommandFis, Failure)>,
}

impl Commands {
    fn is_idle(&self) -> bool {
        self.running.is_empty()
    }
}

struct RunningCommand {
    table: CommandTable,
    action: Action,
    /// The operations that follow the current one.
    remaining: Vec<Operation>,
}

#[derive(Debug, Clone, Copy)]
enum Failure {
    /// The drive rejects the command with this error register.
    Drive(u8),
    /// The command refers to an address outside guest memory.
    Bus,
}

impl From<BusFault> for Failure {
    fn from(_: BusFault) -> Self {
        Self::Bus
    }
}

const ABORTED: Failure = Failure::Drive(error::ABORTED);

/// The engine returns the status by slot, so the request has no buffer for it.
fn request_for(slot: u8, operation: Operation, data: Segments) -> Request {
    Request { head: slot.into(), operation, data, reply: Reply::BlkStatus(Segments::default()) }
}

/// Builds a register FIS with the LBA, device and count fields of the command.
fn response_fis(command: &CommandFis, status: u8, error: u8) -> [u8; FIS_BYTES] {
    let mut fis = fis::registers(status, error, AtaDisk::SIGNATURE);
    fis[FIS_LBA_AND_DEVICE].copy_from_slice(&command.0[FIS_LBA_AND_DEVICE]);
    fis[FIS_SECTOR_COUNT].copy_from_slice(&command.0[FIS_SECTOR_COUNT]);
    fis
}

impl Port<AtaDisk> {
    /// Whether the disk thread must run.
    pub(super) fn needs_disk_thread(&self) -> bool {
        self.is_canceling() || self.next_slot().is_some()
    }

    /// Whether the engine has requests of running or canceled commands.
    pub(super) fn has_requests(&self) -> bool {
        self.is_canceling() || !self.device.commands.is_idle()
    }

    /// The slot whose command is next: a queued one that must start again, or else an issued one in round-robin order.
    fn next_slot(&self) -> Option<u8> {
        let queued = self.accepted_ncq_slots;
        let running_mask: u32 = self.device.commands.running.keys().map(|slot| 1 << slot).sum();
        if self.device.commands.failure.is_some() || running_mask & !queued != 0 {
            return None;
        }
        let waiting_mask =
            if queued & !running_mask != 0 { queued & !running_mask } else { self.registers.issued & !queued };
        self.select_slot(waiting_mask)
    }

    /// Executes commands until one needs the disk, and returns its request.
    pub(super) fn next_request(&mut self, memory: &GuestMemory, disk: &Geometry) -> Option<Request> {
        if let Some(request) = self.device.commands.follow_up.take() {
            return Some(request);
        }
        // The loop terminates: each iteration completes or fails a command, and the driver cannot issue one meanwhile.
        while let Some(slot) = self.next_slot() {
            let Ok(table) = CommandTable::fetch(memory, self.registers.command_list, slot) else {
                self.fail(memory, slot, CommandFis::default(), Failure::Bus);
                break;
            };
            if !table.fis.is_queued() && !self.device.commands.is_idle() {
                break;
            }
            match self.start(memory, slot, table, disk) {
                Ok(None) => {}
                Ok(Some(request)) => return Some(request),
                Err(failure) => self.fail(memory, slot, table.fis, failure),
            }
        }
        None
    }

    fn is_queued(&self, slot: u8) -> bool {
        self.accepted_ncq_slots & 1 << slot != 0
    }

    /// Returns the command's first request, or `None` if it has completed without one.
    fn start(
        &mut self,
        memory: &GuestMemory,
        slot: u8,
        table: CommandTable,
        disk: &Geometry,
    ) -> Result<Option<Request>, Failure> {
        match (table.fis.is_queued(), self.is_queued(slot)) {
            (true, false) => self.enqueue(memory, slot, &table.fis),
            (true, true) => {}
            (false, false) => self.registers.slot = slot,
            // The driver has overwritten a command that was still queued.
            (false, true) => return Err(ABORTED),
        }
        let action = table.fis.decode(slot, &self.device.drive).map_err(Failure::Drive)?;
        let (mut remaining, data) = self.execute(memory, &table, action, disk)?;
        let Some(operation) = remaining.pop() else {
            self.succeed(memory, slot, &table, action);
            return Ok(None);
        };
        self.device.commands.running.insert(slot, RunningCommand { table, action, remaining });
        Ok(Some(request_for(slot, operation, data)))
    }

    /// Accepts an NCQ command, which clears its bit in `PxCI` without an interrupt.
    fn enqueue(&mut self, memory: &GuestMemory, slot: u8, command: &CommandFis) {
        let mut fis = response_fis(command, status::IDLE, 0);
        fis[1] &= !fis::INTERRUPT_BIT;
        self.post_fis(memory, place::REGISTERS, &fis);
        self.accepted_ncq_slots |= 1 << slot;
        self.retire(slot);
        self.set_task_file(status::IDLE, 0);
    }

    /// Executes the part of a command that needs no disk I/O. Returns the disk operations and their data buffers.
    fn execute(
        &mut self,
        memory: &GuestMemory,
        table: &CommandTable,
        action: Action,
        disk: &Geometry,
    ) -> Result<(Vec<Operation>, Segments), Failure> {
        let buffers = |len: u64| -> Result<Segments, Failure> { table.buffers(memory, len)?.ok_or(ABORTED) };
        let send_page = |page: [u8; PAGE_BYTES]| -> Result<Vec<Operation>, Failure> {
            buffers(PAGE_BYTES as u64)?.write(memory, &page).then(Vec::new).ok_or(Failure::Bus)
        };
        let operations = match action {
            Action::Read { extent, .. } => {
                return Ok((vec![Operation::Read { offset: extent.offset }], buffers(extent.len)?));
            }
            Action::Write { extent, is_fua } => {
                let durable = is_fua || !self.device.drive.has_write_cache;
                return Ok((vec![Operation::Write { offset: extent.offset, durable }], buffers(extent.len)?));
            }
            Action::Flush => vec![Operation::Flush],
            Action::Trim { list_bytes } => {
                let mut range_list = vec![0; list_bytes];
                if !buffers(list_bytes as u64)?.read(memory, &mut range_list) {
                    return Err(Failure::Bus);
                }
                // TRIM is advisory, so a range that the storage cannot discard is skipped.
                let extents = trim_extents(&range_list, &self.device.drive).map_err(Failure::Drive)?;
                extents.iter().filter_map(|extent| request::discard(disk, extent.offset, extent.len).ok()).collect()
            }
            Action::Identify => send_page(self.device.drive.identify(disk.discard_granularity_bytes.is_some()))?,
            Action::ReadLog { address } => send_page(self.device.drive.read_log(address).ok_or(ABORTED)?)?,
            Action::SetWriteCache { is_enabled } => {
                self.device.drive.has_write_cache = is_enabled;
                // The driver sends no more flushes, so earlier writes must become durable now.
                if is_enabled { Vec::new() } else { vec![Operation::Flush] }
            }
            Action::SetMultiple { sectors } => {
                self.device.drive.sectors_per_drq_block = sectors;
                Vec::new()
            }
            Action::CheckPowerMode | Action::Diagnose | Action::SoftReset { .. } | Action::Nothing => Vec::new(),
        };
        Ok((operations, Segments::default()))
    }

    /// Handles the end of the request of `slot`. Does nothing if its command was canceled.
    pub(super) fn complete(&mut self, memory: &GuestMemory, slot: u8, status: Status) {
        let Some(mut running) = self.device.commands.running.remove(&slot) else {
            return;
        };
        match (status, running.action) {
            (Status::Ok, _) | (Status::Unsupported, Action::Trim { .. }) => match running.remaining.pop() {
                Some(operation) => {
                    self.device.commands.follow_up = Some(request_for(slot, operation, Segments::default()));
                    self.device.commands.running.insert(slot, running);
                }
                None => self.succeed(memory, slot, &running.table, running.action),
            },
            (_, Action::Read { .. }) => {
                self.fail(memory, slot, running.table.fis, Failure::Drive(error::UNCORRECTABLE))
            }
            _ => self.fail(memory, slot, running.table.fis, ABORTED),
        }
        self.report_failure(memory);
    }

    fn succeed(&mut self, memory: &GuestMemory, slot: u8, table: &CommandTable, action: Action) {
        if self.is_queued(slot) {
            self.accepted_ncq_slots &= !(1 << slot);
            self.sata_active &= !(1 << slot);
            return self.send_device_bits(memory, status::IDLE, 0, 1 << slot);
        }
        let (bytes, is_pio_read) = match action {
            Action::Read { extent, is_pio } => (extent.len as u32, is_pio),
            Action::Write { extent, .. } => (extent.len as u32, false),
            Action::Trim { list_bytes } => (list_bytes as u32, false),
            Action::Identify | Action::ReadLog { .. } => (PAGE_BYTES as u32, true),
            _ => (0, false),
        };
        // The header was read from this address, so it is guest memory.
        let _ = table.write_transfer_count(memory, bytes);
        self.retire(slot);
        let fis = match action {
            // A control FIS has no response.
            Action::SoftReset { is_asserted: true } => return self.set_task_file(status::IDLE, 0),
            Action::SoftReset { is_asserted: false } => return self.finish_reset(memory),
            _ if is_pio_read => return self.send_pio_setup(memory, PAGE_BYTES as u16),
            Action::Diagnose => fis::registers(status::IDLE, DIAGNOSTIC_PASSED, AtaDisk::SIGNATURE),
            Action::CheckPowerMode => fis::registers(status::IDLE, 0, TaskFileFields::POWER_MODE_ACTIVE),
            _ => response_fis(&table.fis, status::IDLE, 0),
        };
        self.send_registers(memory, fis);
    }

    fn send_device_bits(&mut self, memory: &GuestMemory, status: u8, error: u8, completed: u32) {
        let fis = [[DEVICE_BITS_FIS, fis::INTERRUPT_BIT, status, error], completed.to_le_bytes()];
        self.post_fis(memory, DEVICE_BITS_OFFSET, fis.as_flattened());
        self.set_task_file(status, error);
        self.raise_interrupt(DEVICE_BITS_INTERRUPT);
    }

    /// Only the first failure is reported. Later ones keep their bit in `PxSACT`, so the driver retries them.
    fn fail(&mut self, memory: &GuestMemory, slot: u8, command: CommandFis, failure: Failure) {
        self.device.commands.failure.get_or_insert((slot, command, failure));
        self.report_failure(memory);
    }

    /// Halts the port for a pending failure, once no command is running. The driver must then stop the port.
    fn report_failure(&mut self, memory: &GuestMemory) {
        let is_idle = self.device.commands.is_idle();
        let Some((slot, command, failure)) = self.device.commands.failure.take_if(|_| is_idle) else {
            return;
        };
        self.registers.slot = slot;
        let Failure::Drive(error) = failure else {
            return self.halt(interrupt::BUS_FAULT);
        };
        let mut fis = response_fis(&command, status::FAILED, error);
        if self.is_queued(slot) {
            // The log entry has the layout of a register FIS, with the tag in place of the type.
            fis[..2].copy_from_slice(&[slot, 0]);
            self.device.drive.ncq_error = Some(fis);
            self.send_device_bits(memory, status::FAILED, error, 0);
            self.halt(interrupt::TASK_FILE_ERROR);
        } else {
            self.send_registers(memory, fis);
        }
    }
}
