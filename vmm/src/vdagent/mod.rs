//! The host side of the guest's `spice-vdagent`, which shares the clipboard and resizes the desktop.
//!
//! ```text
//! agent <-> virtio port <-> VdagentChannel (wire, bridge) <-> vnc::hub <-> vnc::cut_text <-> viewer
//! ```
//!
//! [`wire`] frames messages, and [`bridge`] is the protocol as a pure state machine. Clipboard text may be a password,
//! so no type that holds it implements `Debug`.

mod bridge;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod exercise;
#[cfg(test)]
pub(crate) mod tests;
mod wire;

use std::io;
use std::sync::{Arc, Mutex};

pub(crate) use self::bridge::ClipboardBridge;
use crate::console_hub::{ConsoleSink, ConsoleSource};
use crate::event_notifier::EventNotifier;
use crate::sync::locked;

/// The longest clipboard text in either direction. TigerVNC has the same default limit.
pub(crate) const MAX_TEXT_BYTES: usize = 256 << 10;

/// Why clipboard data was not passed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClipboardError {
    #[error("the text exceeds {MAX_TEXT_BYTES} bytes")]
    TooLong,
    #[error("the message is malformed")]
    Malformed,
    #[error("the agent does not read the responses to its requests")]
    TooManyRequests,
}

/// Decodes UTF-8 that may end with NUL, and converts its line endings to LF.
pub(crate) fn decode_text(bytes: &[u8]) -> Result<Arc<str>, ClipboardError> {
    let bytes = bytes.strip_suffix(b"\0").unwrap_or(bytes);
    if bytes.len() > MAX_TEXT_BYTES {
        return Err(ClipboardError::TooLong);
    }
    let text = std::str::from_utf8(bytes).map_err(|_| ClipboardError::Malformed)?;
    Ok(text.replace("\r\n", "\n").into())
}

/// Shares a [`ClipboardBridge`] between the console's thread and the viewers' threads. It persists across resets.
pub(crate) struct VdagentChannel {
    bridge: Mutex<ClipboardBridge>,
    device_notifier: Arc<EventNotifier>,
}

impl VdagentChannel {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { bridge: Mutex::default(), device_notifier: Arc::new(EventNotifier::new()?) }))
    }

    /// Accesses the bridge without waking the device.
    pub(crate) fn with<R>(&self, access: impl FnOnce(&mut ClipboardBridge) -> R) -> R {
        access(&mut locked(&self.bridge))
    }

    /// Changes the bridge and wakes the device, which sends the resulting messages.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut ClipboardBridge) -> R) -> R {
        let result = self.with(change);
        self.wake_device();
        result
    }

    pub(crate) fn wake_device(&self) {
        self.device_notifier.notify();
    }
}

impl ConsoleSink for VdagentChannel {
    fn write(&self, bytes: &[u8]) {
        // The device reads the responses in the same pass.
        self.with(|bridge| bridge.receive(bytes));
    }
}

impl ConsoleSource for VdagentChannel {
    fn read(&self, buffer: &mut [u8]) -> usize {
        self.with(|bridge| bridge.read(buffer))
    }

    fn notifier(&self) -> &Arc<EventNotifier> {
        &self.device_notifier
    }
}
