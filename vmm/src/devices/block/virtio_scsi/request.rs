//! Parses a chain as a SCSI command, which the [disk](crate::devices::scsi::disk) turns into a storage request or an
//! immediate response.
//!
//! ```text
//! from the driver   LUN (8 bytes), id (8), attributes (3), CDB (32), then data-out
//! to the driver     response (108 bytes), then data-in
//! ```

use virtio_bindings::virtio_scsi::VIRTIO_SCSI_CDB_DEFAULT_SIZE;

use super::response::{Outcome, RESPONSE_BYTES, Response};
use super::{addresses_disk, scsi_disk};
use crate::devices::block::config::{Geometry, ScsiIdentity};
use crate::devices::block::request::{DriverResponse, Operation, ParsedRequest, Reply, Request, Status, discard};
use crate::devices::scsi::disk::{Disk, DiskAction, report_unit_attention};
use crate::devices::scsi::identity::Vendor;
use crate::devices::scsi::{self, Blocks, Command, Sense};
use crate::memory::GuestMemory;
use crate::virtio::chain::ChainError;
use crate::virtio::{Chain, Segments};

pub(super) const CDB_OFFSET: usize = 19;
pub(super) const HEADER_BYTES: usize = CDB_OFFSET + VIRTIO_SCSI_CDB_DEFAULT_SIZE as usize;

/// Parses one virtio-scsi chain.
pub fn parse(chain: Chain, memory: &GuestMemory, disk: &Geometry) -> Result<ParsedRequest, ChainError> {
    parse_with_identity(chain, memory, disk, &ScsiIdentity::default(), &mut false)
}

/// Like [`parse`], for a disk that reports `identity`. `capacity_changed` is a pending unit attention, which is cleared
/// by the command that reports it.
pub(crate) fn parse_with_identity(
    mut chain: Chain,
    memory: &GuestMemory,
    disk: &Geometry,
    identity: &ScsiIdentity,
    capacity_changed: &mut bool,
) -> Result<ParsedRequest, ChainError> {
    let head = chain.head;
    let too_short = |what| ChainError::TooShort { head, what };
    let header_segments = chain.readable.take_front(HEADER_BYTES as u64).ok_or(too_short("no request header"))?;
    let response_segments = chain.writable.take_front(RESPONSE_BYTES as u64).ok_or(too_short("no response"))?;
    let mut header = [0; HEADER_BYTES];
    if !header_segments.read(memory, &mut header) {
        return Err(ChainError::Copy { head });
    }
    let mut buffers = Buffers { to_device: chain.readable, to_driver: chain.writable };
    let data_in_bytes = buffers.to_driver.len();
    let (lun, command) = (&header[..8], Command(&header[CDB_OFFSET..]));
    let outcome = match addresses_disk(lun) {
        true => execute(command, &mut buffers, memory, disk, identity, capacity_changed),
        false => Err(Outcome::BadTarget),
    };
    let residual = buffers.unused_bytes();
    Ok(match outcome {
        Ok((operation, data)) => ParsedRequest::Disk(Request {
            head,
            operation,
            data,
            reply: Reply::ScsiResponse { segments: response_segments, residual },
        }),
        Err(outcome) => {
            let status = if outcome == Outcome::Good { Status::Ok } else { Status::Unsupported };
            let written_bytes = (data_in_bytes - buffers.to_driver.len()) as u32;
            ParsedRequest::Immediate(DriverResponse {
                head,
                status,
                segments: response_segments,
                bytes: Response { outcome, residual }.bytes(),
                written_bytes,
            })
        }
    })
}

/// Builds the response for a chain that is returned unexecuted.
pub fn reset_response(mut chain: Chain) -> Result<DriverResponse, ChainError> {
    let head = chain.head;
    let response_segments = chain.writable.take_front(RESPONSE_BYTES as u64);
    let response_segments = response_segments.ok_or(ChainError::TooShort { head, what: "no response" })?;
    let response = Response { outcome: Outcome::Reset, residual: 0 }.bytes();
    Ok(DriverResponse {
        head,
        status: Status::Unsupported,
        segments: response_segments,
        bytes: response,
        written_bytes: 0,
    })
}

/// The data-out and data-in buffers. A command removes the part that it uses.
struct Buffers {
    to_device: Segments,
    to_driver: Segments,
}

impl Buffers {
    /// Reads up to `wanted` bytes of data-out. `None` if guest memory cannot be read.
    fn take_parameters(&mut self, max_len: usize, memory: &GuestMemory) -> Option<Vec<u8>> {
        let len = self.to_device.len().min(max_len as u64);
        let mut parameters = vec![0; len as usize];
        self.to_device.take_front(len)?.read(memory, &mut parameters).then_some(parameters)
    }

    /// The number of unused bytes.
    fn unused_bytes(&self) -> u32 {
        u32::try_from(self.to_device.len() + self.to_driver.len()).unwrap_or(u32::MAX)
    }
}

/// Returns the storage operation and its data buffers, or the outcome of a command that needs no I/O.
fn execute(
    command: Command,
    buffers: &mut Buffers,
    memory: &GuestMemory,
    disk: &Geometry,
    identity: &ScsiIdentity,
    capacity_changed: &mut bool,
) -> Result<(Operation, Segments), Outcome> {
    if !buffers.to_device.is_empty() && !buffers.to_driver.is_empty() {
        // Bidirectional requests are not offered.
        return Err(Outcome::Failure);
    }
    let place = |blocks: Blocks| {
        let block_bytes = u64::from(disk.block_bytes);
        (blocks.first * block_bytes, u64::from(blocks.count) * block_bytes)
    };
    let (vendor, target) = match identity {
        ScsiIdentity::Quorate | ScsiIdentity::Passthrough => (Vendor::Quorate, scsi_disk(disk)),
        ScsiIdentity::Qemu { serial } => (Vendor::Qemu, Disk { serial: serial.as_bytes(), ..scsi_disk(disk) }),
    };
    let parameters = buffers.take_parameters(target.parameter_bytes(command), memory).ok_or(Outcome::Failure)?;
    let attention = capacity_changed.then(|| report_unit_attention(Sense::CAPACITY_CHANGED, command)).flatten();
    *capacity_changed &= attention.is_none();
    match attention.map_or_else(|| target.execute_as(vendor, command, &parameters), DiskAction::Respond) {
        DiskAction::Respond(scsi::CommandResponse::Data(data)) => {
            let place = buffers.to_driver.take_front(data.len() as u64).ok_or(Outcome::Overrun)?;
            Err(if place.write(memory, &data) { Outcome::Good } else { Outcome::Failure })
        }
        DiskAction::Respond(scsi::CommandResponse::Sense(sense)) => Err(Outcome::CheckCondition(sense)),
        DiskAction::Respond(scsi::CommandResponse::Read(blocks)) => {
            let (offset, len) = place(blocks);
            let data = buffers.to_driver.take_front(len).ok_or(Outcome::Overrun)?;
            Ok((Operation::Read { offset }, data))
        }
        DiskAction::Write { blocks, durable } => {
            let (offset, len) = place(blocks);
            let data = buffers.to_device.take_front(len).ok_or(Outcome::Overrun)?;
            Ok((Operation::Write { offset, durable }, data))
        }
        DiskAction::Flush => Ok((Operation::Flush, Segments::default())),
        DiskAction::Unmap(blocks) => {
            let (offset, len) = place(blocks);
            match discard(disk, offset, len) {
                Ok(operation) => Ok((operation, Segments::default())),
                Err(Status::Ok) => Err(Outcome::Good),
                Err(_) => Err(Outcome::CheckCondition(Sense::UNKNOWN_COMMAND)),
            }
        }
        DiskAction::Zero { blocks, unmap } => {
            let (offset, len) = place(blocks);
            Ok((Operation::Zero { offset, len, unmap }, Segments::default()))
        }
    }
}
