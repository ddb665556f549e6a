//! Encodes the events that the device sends on the event queue (virtio 1.2, 5.6.6.3).

use virtio_bindings::virtio_scsi::VIRTIO_SCSI_T_PARAM_CHANGE;

use crate::devices::scsi::Sense;
use crate::memory::GuestMemory;
use crate::virtio::Chain;
use crate::virtio::chain::ChainError;

/// event, LUN, reason
pub(super) const EVENT_BYTES: u32 = 16;
/// LUN 0 of target 0, without flat space addressing, because Linux would read that flag as part of the number.
const DISK_LUN: [u8; 8] = [1, 0, 0, 0, 0, 0, 0, 0];

/// Writes the event that makes the driver read the capacity again. Returns the number of bytes written.
pub(in crate::devices::block) fn write_capacity_change(chain: &Chain, memory: &GuestMemory) -> Result<u32, ChainError> {
    let Sense { code, qualifier, .. } = Sense::CAPACITY_CHANGED;
    let event = [&VIRTIO_SCSI_T_PARAM_CHANGE.to_le_bytes()[..], &DISK_LUN, &[code, qualifier, 0, 0]].concat();
    if !chain.writable.write(memory, &event) {
        return Err(ChainError::TooShort { head: chain.head, what: "no space for the event" });
    }
    Ok(EVENT_BYTES)
}
