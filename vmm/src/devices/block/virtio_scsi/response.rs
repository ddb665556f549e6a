//! Encodes the response to a virtio-scsi request (virtio 1.2, 5.6.6.1).

use virtio_bindings::virtio_scsi::{
    VIRTIO_SCSI_S_BAD_TARGET, VIRTIO_SCSI_S_FAILURE, VIRTIO_SCSI_S_OK, VIRTIO_SCSI_S_OVERRUN, VIRTIO_SCSI_S_RESET,
    VIRTIO_SCSI_SENSE_DEFAULT_SIZE,
};

use crate::devices::block::request::{Operation, Status};
use crate::devices::scsi::Sense;

const STATUS_OFFSET: usize = 10;
const RESPONSE_OFFSET: usize = 11;

/// The size of the fields before the sense data.
const FIELDS_BYTES: usize = 12;
pub const RESPONSE_BYTES: usize = FIELDS_BYTES + VIRTIO_SCSI_SENSE_DEFAULT_SIZE as usize;

const GOOD: u8 = 0;
/// Status of a command that has sense data.
const CHECK_CONDITION: u8 = 2;
const RESERVATION_CONFLICT: u8 = 0x18;

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The command succeeded.
    Good,
    /// The command failed, with this sense data.
    CheckCondition(Sense),
    /// The command transfers more data than the driver's buffers hold.
    Overrun,
    /// The command was not started before a reset. The driver resubmits it.
    Reset,
    /// There is no such disk.
    BadTarget,
    /// The driver used a feature that was not negotiated.
    Failure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response {
    pub outcome: Outcome,
    /// Bytes of the driver's buffers that were neither read nor written.
    pub residual: u32,
}

impl Response {
    /// The response to a request that reached the storage.
    pub fn from_status(operation: Operation, status: Status, residual: u32) -> Self {
        let outcome = match (status, operation) {
            (Status::Ok, _) => Outcome::Good,
            (Status::IoError, Operation::Read { .. }) => Outcome::CheckCondition(Sense::UNREADABLE),
            (Status::IoError, _) => Outcome::CheckCondition(Sense::UNWRITABLE),
            // The driver stops using this command.
            (Status::Unsupported, _) => Outcome::CheckCondition(Sense::UNKNOWN_COMMAND),
        };
        Self { outcome, residual }
    }

    pub fn bytes(self) -> Vec<u8> {
        let (response, sense) = match self.outcome {
            Outcome::Good => (VIRTIO_SCSI_S_OK, None),
            Outcome::CheckCondition(sense) => (VIRTIO_SCSI_S_OK, Some(sense)),
            Outcome::Overrun => (VIRTIO_SCSI_S_OVERRUN, None),
            Outcome::Reset => (VIRTIO_SCSI_S_RESET, None),
            Outcome::BadTarget => (VIRTIO_SCSI_S_BAD_TARGET, None),
            Outcome::Failure => (VIRTIO_SCSI_S_FAILURE, None),
        };
        match sense {
            Some(sense) => encode(response, CHECK_CONDITION, &sense.bytes(), self.residual),
            None => encode(response, GOOD, &[], self.residual),
        }
    }
}

pub(in crate::devices::block) fn reservation_conflict(residual: u32) -> Vec<u8> {
    encode(VIRTIO_SCSI_S_OK, RESERVATION_CONFLICT, &[], residual)
}

/// `sense` must fit into the sense buffer.
pub(super) fn encode(response: u32, status: u8, sense: &[u8], residual: u32) -> Vec<u8> {
    let mut bytes = vec![0; RESPONSE_BYTES];
    bytes[0] = sense.len() as u8;
    bytes[4..8].copy_from_slice(&residual.to_le_bytes());
    (bytes[STATUS_OFFSET], bytes[RESPONSE_OFFSET]) = (status, response as u8);
    bytes[FIELDS_BYTES..][..sense.len()].copy_from_slice(sense);
    bytes
}
