//! Task management: drivers abort slow requests or reset the disk (virtio 1.2, 5.6.6.2).
//!
//! Requests in flight cannot be canceled reliably, so nothing is aborted. The [engine](crate::devices::block::engine)
//! waits for them to complete, returns the unstarted ones, and then responds. By then, every request that the driver
//! referred to has ended.

use virtio_bindings::virtio_scsi::{
    VIRTIO_SCSI_S_BAD_TARGET, VIRTIO_SCSI_S_FUNCTION_REJECTED, VIRTIO_SCSI_S_OK, VIRTIO_SCSI_T_AN_QUERY,
    VIRTIO_SCSI_T_AN_SUBSCRIBE, VIRTIO_SCSI_T_TMF, VIRTIO_SCSI_T_TMF_CLEAR_ACA, VIRTIO_SCSI_T_TMF_QUERY_TASK_SET,
};

use super::addresses_disk;
use crate::memory::GuestMemory;
use crate::virtio::Chain;
use crate::virtio::chain::ChainError;

const TYPE_OFFSET: usize = 0;
const TMF_SUBTYPE_OFFSET: usize = 4;
const TMF_LUN: std::ops::Range<usize> = 8..16;
const EVENT_LUN: std::ops::Range<usize> = 4..12;

/// type, function, LUN, request id
const TMF_REQUEST_BYTES: usize = 24;
/// type, LUN, events
const EVENT_REQUEST_BYTES: usize = 16;

/// Handles one chain of the control queue while no request is in progress. Returns the number of bytes written.
pub fn handle_request(chain: &Chain, memory: &GuestMemory) -> Result<u32, ChainError> {
    let head = chain.head;
    let mut request = [0; TMF_REQUEST_BYTES];
    let len = chain.readable.len().min(TMF_REQUEST_BYTES as u64) as usize;
    if !chain.readable.read(memory, &mut request[..len]) {
        return Err(ChainError::Copy { head });
    }
    let u32_at = |at: usize| u32::from_le_bytes([request[at], request[at + 1], request[at + 2], request[at + 3]]);
    let response = match u32_at(TYPE_OFFSET) {
        VIRTIO_SCSI_T_TMF if len == TMF_REQUEST_BYTES => {
            vec![task_management_status(u32_at(TMF_SUBTYPE_OFFSET), &request[TMF_LUN]) as u8]
        }
        // The device supports none of the requested events.
        VIRTIO_SCSI_T_AN_QUERY | VIRTIO_SCSI_T_AN_SUBSCRIBE if len >= EVENT_REQUEST_BYTES => {
            let response =
                if addresses_disk(&request[EVENT_LUN]) { VIRTIO_SCSI_S_OK } else { VIRTIO_SCSI_S_BAD_TARGET };
            vec![0, 0, 0, 0, response as u8]
        }
        _ => return Err(ChainError::TooShort { head, what: "no valid task management request" }),
    };
    if !chain.writable.write(memory, &response) {
        return Err(ChainError::TooShort { head, what: "no space for the response" });
    }
    Ok(response.len() as u32)
}

fn task_management_status(function: u32, lun: &[u8]) -> u32 {
    match function {
        _ if !addresses_disk(lun) => VIRTIO_SCSI_S_BAD_TARGET,
        // An ACA condition never occurs.
        VIRTIO_SCSI_T_TMF_CLEAR_ACA => VIRTIO_SCSI_S_FUNCTION_REJECTED,
        // FUNCTION COMPLETE. For a query, this means that no such request exists.
        0..=VIRTIO_SCSI_T_TMF_QUERY_TASK_SET => VIRTIO_SCSI_S_OK,
        _ => VIRTIO_SCSI_S_FUNCTION_REJECTED,
    }
}
