//! Single-vector MSI (PCI 3.0, 6.8.1). The message address and data are in configuration space.

use std::sync::Arc;

use crate::interrupt::{InterruptError, MsiSink, MsiVectors};
use crate::pci::config_space::{ConfigError, ConfigSpace};

const CAPABILITY_ID: u8 = 0x05;
/// Register offsets from the start of the capability.
const CONTROL: u16 = 2;
const ADDRESS: u16 = 4;
const ADDRESS_HIGH: u16 = 8;
const DATA: u16 = 12;
const BODY_BYTES: usize = 12;

const ENABLE: u16 = 1 << 0;
const ADDRESS_HAS_64_BITS: u16 = 1 << 7;

pub struct Msi {
    /// Device name for log messages.
    name: &'static str,
    vectors: Arc<dyn MsiVectors>,
    capability: u16,
    message: Message,
}

/// The MSI message as programmed by the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Message {
    address: u64,
    data: u32,
    is_enabled: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum MsiError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Interrupt(#[from] InterruptError),
}

impl Msi {
    /// Adds the capability. `name` is for the log.
    pub fn new(space: &mut ConfigSpace, sink: &dyn MsiSink, name: &'static str) -> Result<Self, MsiError> {
        let capability = space.add_capability(CAPABILITY_ID, &[0; BODY_BYTES])?;
        space.init_u16(capability + CONTROL, ADDRESS_HAS_64_BITS);
        space.set_writable_u16(capability + CONTROL, ENABLE);
        space.set_writable_u32(capability + ADDRESS, !3);
        space.set_writable_u32(capability + ADDRESS_HIGH, u32::MAX);
        space.set_writable_u16(capability + DATA, u16::MAX);
        Ok(Self { name, vectors: sink.allocate(1)?, capability, message: Message::default() })
    }

    /// Updates the interrupt route after a configuration space write.
    pub fn sync_with_config(&mut self, space: &ConfigSpace) {
        let register = |offset: u16| space.u32(self.capability + offset);
        let message = Message {
            address: u64::from(register(ADDRESS)) | u64::from(register(ADDRESS_HIGH)) << 32,
            data: u32::from(space.u16(self.capability + DATA)),
            is_enabled: space.u16(self.capability + CONTROL) & ENABLE != 0,
        };
        if message == self.message {
            return;
        }
        self.message = message;
        if let Err(error) = self.vectors.configure(0, message.address, message.data, !message.is_enabled) {
            tracing::warn!(device = self.name, %error, "cannot route an MSI vector");
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.message.is_enabled
    }

    pub fn trigger(&self) {
        if self.message.is_enabled
            && let Err(error) = self.vectors.trigger(0)
        {
            tracing::warn!(device = self.name, %error, "cannot deliver an MSI interrupt");
        }
    }
}
