//! The commands of a passthrough disk that hostd sends to the LUN. hostd validates them, because it does not trust the
//! VMM.

use virtio_bindings::virtio_scsi::VIRTIO_SCSI_S_OK;
use vmm_control::scsi::{CDB_BYTES, MAX_PARAMETER_BYTES, ScsiResponse};

use super::addresses_disk;
use super::request::{CDB_OFFSET, HEADER_BYTES};
use super::response::{Outcome, RESPONSE_BYTES, Response, encode};
use crate::devices::block::request::{DriverResponse, Status};
use crate::devices::scsi::Command;
use crate::devices::scsi::command::opcode;
use crate::memory::GuestMemory;
use crate::virtio::{Chain, Segments};

const VPD_SERIAL_NUMBER: u8 = 0x80;
const VPD_DEVICE_ID: u8 = 0x83;

const PERSISTENT_RESERVE_IN: u8 = 0x5e;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;

pub(in crate::devices::block) struct ForwardedCommand {
    /// The request for hostd.
    pub(in crate::devices::block) message: Vec<u8>,
    head: u16,
    response_segments: Segments,
    data_in: Segments,
    /// The bytes of data-out that are not part of the message.
    unused_bytes: u64,
}

/// The other VPD pages describe the limits of the emulated disk, which executes the data commands.
fn is_forwarded(command: Command) -> bool {
    match command.opcode() {
        opcode::INQUIRY => command.u8(1) & 1 == 0 || matches!(command.u8(2), VPD_SERIAL_NUMBER | VPD_DEVICE_ID),
        code => matches!(code, PERSISTENT_RESERVE_IN | PERSISTENT_RESERVE_OUT),
    }
}

impl ForwardedCommand {
    /// `None` for a chain that the emulated disk executes or rejects.
    pub(in crate::devices::block) fn parse(chain: &Chain, memory: &GuestMemory) -> Option<Self> {
        let mut header = [0; HEADER_BYTES];
        let has_header = chain.readable.len() >= HEADER_BYTES as u64 && chain.readable.read(memory, &mut header);
        if !has_header || !addresses_disk(&header) || !is_forwarded(Command(&header[CDB_OFFSET..])) {
            return None;
        }
        let Chain { head, readable: mut data_out, writable: mut data_in } = chain.clone();
        data_out.take_front(HEADER_BYTES as u64)?;
        let response_segments = data_in.take_front(RESPONSE_BYTES as u64)?;
        if !data_out.is_empty() && !data_in.is_empty() {
            return None;
        }
        let mut parameters = vec![0; data_out.len().min(MAX_PARAMETER_BYTES as u64) as usize];
        data_out.take_front(parameters.len() as u64)?.read(memory, &mut parameters).then_some(())?;
        let message = [&header[CDB_OFFSET..][..CDB_BYTES], &parameters[..]].concat();
        Some(Self { message, head, response_segments, data_in, unused_bytes: data_out.len() })
    }

    /// Copies the LUN's data to the guest.
    pub(in crate::devices::block) fn complete(mut self, result: ScsiResponse, memory: &GuestMemory) -> DriverResponse {
        let Some(buffers) = self.data_in.take_front(result.data.len() as u64) else {
            return self.fail(Outcome::Overrun);
        };
        if !buffers.write(memory, result.data) {
            return self.fail(Outcome::Failure);
        }
        let response_bytes = encode(VIRTIO_SCSI_S_OK, result.status, result.sense, self.residual());
        let written_bytes = result.data.len() as u32;
        DriverResponse {
            head: self.head,
            status: Status::Ok,
            segments: self.response_segments,
            bytes: response_bytes,
            written_bytes,
        }
    }

    pub(in crate::devices::block) fn fail(self, outcome: Outcome) -> DriverResponse {
        let response_bytes = Response { outcome, residual: self.residual() }.bytes();
        DriverResponse {
            head: self.head,
            status: Status::Unsupported,
            segments: self.response_segments,
            bytes: response_bytes,
            written_bytes: 0,
        }
    }

    fn residual(&self) -> u32 {
        u32::try_from(self.unused_bytes + self.data_in.len()).unwrap_or(u32::MAX)
    }
}
