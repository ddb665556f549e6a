//! Starts the port's commands as requests for the engine, and completes them. Runs on the disk thread.
//!
//! NCQ commands run concurrently, and any other command runs alone. A failure is reported only after the other running
//! commands have ended, so that the driver's error recovery finds no request in flight.

use std::collections::BTreeMap;

use super::SLOTS;
use super::ata::{Action, CommandFis, PAGE_BYTES, error, trim_extents};
use super::port::{DIAGNOSTIC_PASSED, Port, SIGNATURE};
use super::table::CommandTable;
use crate::devices::ahci::fis::{self, FIS_BYTES, Fields, place, status};
use crate::devices::ahci::port::interrupt;
use crate::devices::ahci::request::BusFault;
use crate::devices::block::config::Geometry;
use crate::devices::block::request::{self, Operation, Reply, Request, Status};
use crate::virtio::Segments;

/// The Set Device Bits FIS, which completes NCQ commands: its type, its offset in the received FIS area, and its
/// interrupt status bit.
const DEVICE_BITS_FIS: u8 = 0xa1;
const DEVICE_BITS_OFFSET: u64 = 0x58;
const DEVICE_BITS_INTERRUPT: u32 = 1 << 3;
/// The interrupt flag in the second byte of a FIS.
const FIS_INTERRUPT: u8 = 1 << 6;

/// The commands in progress. This is not saved: the destination starts them again, including a failed one.
#[derive(Default)]
pub struct Commands {
    running: BTreeMap<u8, Running>,
    /// The next request of a running TRIM command.
    follow_up: Option<Request>,
    /// The first failure that has not been reported yet.
    failure: Option<(u8, CommandFis, Failure)>,
}

impl Commands {
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }
}

struct Running {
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
    Request { head: slot.into(), operation, data, reply: Reply::Status(Segments::default()) }
}

/// Builds a register FIS with the LBA, device and count fields of the command.
fn response(command: &CommandFis, status: u8, error: u8) -> [u8; FIS_BYTES] {
    let mut fis = fis::registers(status, error, SIGNATURE);
    fis[4..11].copy_from_slice(&command.0[4..11]);
    fis[12..14].copy_from_slice(&command.0[12..14]);
    fis
}

impl Port {
    /// The slot whose command is next: a queued one that must start again, or else an issued one in round-robin order.
    pub fn next_slot(&self) -> Option<u8> {
        let (queued, first) = (self.registers.queued, u32::from(self.registers.slot));
        let running: u32 = self.commands.running.keys().map(|slot| 1 << slot).sum();
        if !self.can_execute() || self.commands.failure.is_some() || running & !queued != 0 {
            return None;
        }
        let waiting = if queued & !running != 0 { queued & !running } else { self.registers.issued & !queued };
        (waiting != 0).then(|| (waiting.rotate_right(first).trailing_zeros() + first) as u8 % SLOTS)
    }

    /// Executes commands until one needs the disk, and returns its request.
    pub fn next_request(&mut self, disk: &Geometry) -> Option<Request> {
        if let Some(request) = self.commands.follow_up.take() {
            return Some(request);
        }
        // The loop terminates: each iteration completes or fails a command, and the driver cannot issue one meanwhile.
        while let Some(slot) = self.next_slot() {
            let Ok(table) = CommandTable::fetch(&self.memory, self.registers.command_list, slot) else {
                self.fail(slot, CommandFis::default(), Failure::Bus);
                break;
            };
            if !table.fis.is_queued() && !self.commands.is_idle() {
                break;
            }
            match self.start(slot, table, disk) {
                Ok(None) => {}
                Ok(Some(request)) => return Some(request),
                Err(failure) => self.fail(slot, table.fis, failure),
            }
        }
        None
    }

    fn is_queued(&self, slot: u8) -> bool {
        self.registers.queued & 1 << slot != 0
    }

    /// Returns the command's first request, or `None` if it has completed without one.
    fn start(&mut self, slot: u8, table: CommandTable, disk: &Geometry) -> Result<Option<Request>, Failure> {
        match (table.fis.is_queued(), self.is_queued(slot)) {
            (true, false) => self.enqueue(slot, &table.fis),
            (true, true) => {}
            (false, false) => self.registers.slot = slot,
            // The driver has overwritten a command that was still queued.
            (false, true) => return Err(ABORTED),
        }
        let action = table.fis.decode(slot, &self.drive).map_err(Failure::Drive)?;
        let (mut remaining, data) = self.execute(&table, action, disk)?;
        let Some(operation) = remaining.pop() else {
            self.succeed(slot, &table, action);
            return Ok(None);
        };
        self.commands.running.insert(slot, Running { table, action, remaining });
        Ok(Some(request_for(slot, operation, data)))
    }

    /// Accepts an NCQ command, which clears its bit in `PxCI` without an interrupt.
    fn enqueue(&mut self, slot: u8, command: &CommandFis) {
        let mut fis = response(command, status::IDLE, 0);
        fis[1] &= !FIS_INTERRUPT;
        self.receive(place::REGISTERS, &fis);
        self.registers.queued |= 1 << slot;
        self.retire(slot, 0);
    }

    /// Executes the part of a command that needs no disk I/O. Returns the disk operations and their data buffers.
    fn execute(
        &mut self,
        table: &CommandTable,
        action: Action,
        disk: &Geometry,
    ) -> Result<(Vec<Operation>, Segments), Failure> {
        let memory = &self.memory;
        let buffers = |len: u64| -> Result<Segments, Failure> { table.buffers(memory, len)?.ok_or(ABORTED) };
        let send = |page: [u8; PAGE_BYTES]| -> Result<Vec<Operation>, Failure> {
            buffers(PAGE_BYTES as u64)?.write(memory, &page).then(Vec::new).ok_or(Failure::Bus)
        };
        let operations = match action {
            Action::Read { extent, .. } => {
                return Ok((vec![Operation::Read { offset: extent.offset }], buffers(extent.len)?));
            }
            Action::Write { extent, is_fua } => {
                let durable = is_fua || !self.drive.has_write_cache;
                return Ok((vec![Operation::Write { offset: extent.offset, durable }], buffers(extent.len)?));
            }
            Action::Flush => vec![Operation::Flush],
            Action::Trim { list_bytes } => {
                let mut list = vec![0; list_bytes];
                if !buffers(list_bytes as u64)?.read(memory, &mut list) {
                    return Err(Failure::Bus);
                }
                // TRIM is advisory, so a range that the storage cannot discard is skipped.
                let extents = trim_extents(&list, &self.drive).map_err(Failure::Drive)?;
                extents.iter().filter_map(|extent| request::discard(disk, extent.offset, extent.len).ok()).collect()
            }
            Action::Identify => send(self.drive.identify(disk.discard_bytes.is_some()))?,
            Action::ReadLog { address } => send(self.drive.read_log(address).ok_or(ABORTED)?)?,
            Action::SetWriteCache { is_enabled } => {
                self.drive.has_write_cache = is_enabled;
                // The driver sends no more flushes, so earlier writes must become durable now.
                if is_enabled { Vec::new() } else { vec![Operation::Flush] }
            }
            Action::SetMultiple { sectors } => {
                self.drive.multiple = sectors;
                Vec::new()
            }
            Action::CheckPowerMode | Action::Diagnose | Action::SoftReset { .. } | Action::Nothing => Vec::new(),
        };
        Ok((operations, Segments::default()))
    }

    /// Handles the end of the request of `slot`. Does nothing if its command was canceled.
    pub fn complete(&mut self, slot: u8, status: Status) {
        let Some(mut running) = self.commands.running.remove(&slot) else {
            return;
        };
        match (status, running.action) {
            (Status::Ok, _) | (Status::Unsupported, Action::Trim { .. }) => match running.remaining.pop() {
                Some(operation) => {
                    self.commands.follow_up = Some(request_for(slot, operation, Segments::default()));
                    self.commands.running.insert(slot, running);
                }
                None => self.succeed(slot, &running.table, running.action),
            },
            (_, Action::Read { .. }) => self.fail(slot, running.table.fis, Failure::Drive(error::UNCORRECTABLE)),
            _ => self.fail(slot, running.table.fis, ABORTED),
        }
        self.report_failure();
    }

    fn succeed(&mut self, slot: u8, table: &CommandTable, action: Action) {
        const POWER_MODE_ACTIVE: Fields = Fields { count: 0xff, lba: [0; 3] };
        if self.is_queued(slot) {
            self.registers.queued &= !(1 << slot);
            self.registers.active &= !(1 << slot);
            return self.send_device_bits(status::IDLE, 0, 1 << slot);
        }
        let (bytes, is_pio_read) = match action {
            Action::Read { extent, is_pio } => (extent.len as u32, is_pio),
            Action::Write { extent, .. } => (extent.len as u32, false),
            Action::Trim { list_bytes } => (list_bytes as u32, false),
            Action::Identify | Action::ReadLog { .. } => (PAGE_BYTES as u32, true),
            _ => (0, false),
        };
        table.report(&self.memory, bytes);
        self.retire(slot, if matches!(action, Action::Diagnose) { DIAGNOSTIC_PASSED } else { 0 });
        let fis = match action {
            // A control FIS has no response.
            Action::SoftReset { is_asserted: true } => return,
            Action::SoftReset { is_asserted: false } => return self.reset_drive(),
            // The setup FIS of the last data block completes a PIO read.
            _ if is_pio_read => {
                self.receive(place::PIO_SETUP, &fis::pio_setup(PAGE_BYTES as u16));
                return self.interrupt(interrupt::PIO_SETUP);
            }
            Action::Diagnose => fis::registers(status::IDLE, DIAGNOSTIC_PASSED, SIGNATURE),
            Action::CheckPowerMode => fis::registers(status::IDLE, 0, POWER_MODE_ACTIVE),
            _ => response(&table.fis, status::IDLE, 0),
        };
        self.receive(place::REGISTERS, &fis);
        self.interrupt(interrupt::REGISTERS);
    }

    /// Clears a slot's bit in `PxCI`, and moves on to the next slot.
    fn retire(&mut self, slot: u8, error: u8) {
        let registers = &mut self.registers;
        registers.issued &= !(1 << slot);
        (registers.slot, registers.status, registers.error) = ((slot + 1) % SLOTS, status::IDLE, error);
    }

    fn send_device_bits(&mut self, status: u8, error: u8, completed: u32) {
        let fis = [[DEVICE_BITS_FIS, FIS_INTERRUPT, status, error], completed.to_le_bytes()];
        self.receive(DEVICE_BITS_OFFSET, fis.as_flattened());
        (self.registers.status, self.registers.error) = (status, error);
        self.interrupt(DEVICE_BITS_INTERRUPT);
    }

    /// Only the first failure is reported. Later ones keep their bit in `PxSACT`, so the driver retries them.
    fn fail(&mut self, slot: u8, command: CommandFis, failure: Failure) {
        self.commands.failure.get_or_insert((slot, command, failure));
        self.report_failure();
    }

    /// Halts the port for a pending failure, once no command is running. The driver must then stop the port.
    fn report_failure(&mut self) {
        let is_idle = self.commands.is_idle();
        let Some((slot, command, failure)) = self.commands.failure.take_if(|_| is_idle) else {
            return;
        };
        (self.registers.slot, self.registers.is_halted) = (slot, true);
        let Failure::Drive(error) = failure else {
            return self.interrupt(interrupt::BUS_FAULT);
        };
        let mut fis = response(&command, status::FAILED, error);
        if self.is_queued(slot) {
            // The log entry has the layout of a register FIS, with the tag in place of the type.
            fis[..2].copy_from_slice(&[slot, 0]);
            self.drive.ncq_error = Some(fis);
            self.send_device_bits(status::FAILED, error, 0);
        } else {
            self.receive(place::REGISTERS, &fis);
            (self.registers.status, self.registers.error) = (status::FAILED, error);
            // SeaBIOS before 1.16.3 waits for this interrupt even after an error.
            self.interrupt(interrupt::REGISTERS);
        }
        self.interrupt(interrupt::TASK_FILE_ERROR);
    }
}
