//! USB devices of the host that are passed to the guest (docs/design/usb.md).
//!
//! - [`ports`]: the attached devices. They outlive a machine, and end with the lease.
//! - [`link`]: the non-blocking mailbox between the controller and a device's thread.
//! - [`session`]: the work of that thread, including the requests that must not reach a device unchanged.
//! - [`usbfs`]: the kernel's interface.

#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code))]
pub(crate) mod fake;
pub(crate) mod link;
pub(crate) mod ports;
pub(crate) mod session;
pub(crate) mod usbfs;

#[cfg(test)]
mod tests;

use std::io;

use crate::event_notifier::EventNotifier;

/// The direction bit of an endpoint address and of a request type.
pub(crate) const DIRECTION_IN: u8 = 0x80;

/// The values are xHCI's default speed IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    Full = 1,
    Low = 2,
    High = 3,
    Super = 4,
}

/// The content of one URB. It owns its buffer, so a device never accesses guest memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transfer {
    /// The endpoint's context index. A pipe has one transfer at a time.
    pub pipe: u8,
    /// The endpoint's number, with the direction of the data.
    pub endpoint_address: u8,
    /// Set for a control transfer.
    pub setup: Option<[u8; 8]>,
    pub buffer: Vec<u8>,
}

impl Transfer {
    pub(crate) fn is_in(&self) -> bool {
        self.endpoint_address & DIRECTION_IN != 0
    }

    pub(crate) fn finish(self, status: TransferStatus, length: usize) -> TransferResult {
        TransferResult { status, length: length.min(self.buffer.len()), transfer: self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferStatus {
    Completed,
    Canceled,
    Stalled,
    /// The device sent more than the buffer holds.
    Babble,
    Failed,
}

#[derive(Debug)]
pub(crate) struct TransferResult {
    pub transfer: Transfer,
    pub status: TransferStatus,
    /// The bytes that were transferred, also before an error. At most the buffer's length.
    pub length: usize,
}

/// A standard request that changes state which the host's kernel also tracks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateChange {
    Configuration(u8),
    Interface { number: u8, alternate: u8 },
    ClearHalt(u8),
}

/// A physical device. Every method may block. An error means that the device is lost.
pub(crate) trait PassthroughDevice: Send + 'static {
    /// Takes the device from the host's drivers.
    fn claim(&mut self) -> io::Result<Speed>;

    /// Starts a transfer. Returns its result if it was rejected.
    fn submit(&mut self, transfer: Transfer) -> io::Result<Option<TransferResult>>;

    /// Ends a pipe's transfer before it returns. The result still has to be reaped.
    fn discard(&mut self, pipe: u8);

    fn reap(&mut self) -> io::Result<Option<TransferResult>>;

    fn change_state(&mut self, change: StateChange) -> io::Result<TransferStatus>;

    fn reset(&mut self) -> io::Result<()>;

    /// Waits for a result or a notification, which it clears.
    fn wait(&mut self, wake: &EventNotifier) -> io::Result<()>;

    /// Returns the device to the host's drivers.
    fn release(&mut self);
}
