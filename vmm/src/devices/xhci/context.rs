//! The device and endpoint contexts that driver and controller exchange in guest memory (xHCI 1.1, 6.2). The controller
//! reads a command's input contexts and writes the output contexts, but never takes its own state from them.

use serde::{Deserialize, Serialize};

use super::ring::Ring;
use super::trb::{Fault, load, store};
use crate::memory::GuestMemory;

const TYPE_CONTROL: u32 = 4;
const MAX_STREAMS_SHIFT: u32 = 10;
const ENDPOINT_TYPE_SHIFT: u32 = 3;
const SLOT_STATE_SHIFT: u32 = 27;
const INPUT_RESERVED_BITS: u64 = 0xf;

const CONTEXT_BYTES: u64 = 32;
const CONTEXT_WORDS: usize = 8;

type Context = [u32; CONTEXT_WORDS];

/// Context indexes of the endpoints. Index 0 is the slot context.
pub const SLOT: u8 = 0;
pub const CONTROL_ENDPOINT: u8 = 1;
/// Endpoint 1, in.
pub const REPORT_ENDPOINT: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotState {
    /// Also Enabled, which has the same value.
    Disabled = 0,
    Default = 1,
    Addressed = 2,
    Configured = 3,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointState {
    #[default]
    Disabled = 0,
    Running = 1,
    Halted = 2,
    Stopped = 3,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    pub state: EndpointState,
    pub ring: Ring,
    /// The driver has rung the doorbell. The transfer may already be consumed.
    #[serde(rename = "is_rung")]
    pub is_doorbell_pending: bool,
}

impl Endpoint {
    pub fn is_active(&self) -> bool {
        self.state == EndpointState::Running && self.is_doorbell_pending
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransferType {
    Control,
    BulkOrInterrupt,
    Isochronous,
    /// An invalid type, or streams.
    Unsupported,
}

/// A device's contexts, starting with the slot context.
#[derive(Clone, Copy)]
pub struct Contexts<'a> {
    memory: &'a GuestMemory,
    base: u64,
}

impl<'a> Contexts<'a> {
    /// The output contexts, which the controller writes.
    pub fn output(memory: &'a GuestMemory, base: u64) -> Self {
        Self { memory, base }
    }

    /// Returns a command's drop and add flags and the input contexts that follow them.
    pub fn input(memory: &'a GuestMemory, base: u64) -> Result<([u32; 2], Self), Fault> {
        let base = base & !INPUT_RESERVED_BITS;
        let [a, b, c, d, e, f, g, h] = load(memory, base)?;
        let flags = [[a, b, c, d], [e, f, g, h]].map(u32::from_le_bytes);
        Ok((flags, Self { memory, base: base.wrapping_add(CONTEXT_BYTES) }))
    }

    fn address(&self, context_index: u8) -> u64 {
        self.base.wrapping_add(u64::from(context_index) * CONTEXT_BYTES)
    }

    fn get(&self, context_index: u8) -> Result<Context, Fault> {
        let bytes: [u8; CONTEXT_BYTES as usize] = load(self.memory, self.address(context_index))?;
        let mut words = [0; CONTEXT_WORDS];
        for (word, bytes) in words.iter_mut().zip(bytes.as_chunks().0) {
            *word = u32::from_le_bytes(*bytes);
        }
        Ok(words)
    }

    fn put(&self, context_index: u8, words: Context) -> Result<(), Fault> {
        store(self.memory, self.address(context_index), words.map(u32::to_le_bytes).as_flattened())
    }

    fn update(&self, context_index: u8, change: impl FnOnce(&mut Context)) -> Result<(), Fault> {
        let mut words = self.get(context_index)?;
        change(&mut words);
        self.put(context_index, words)
    }

    /// The port that leads to the device; `None` for one behind a hub.
    pub fn root_port(&self) -> Result<Option<u8>, Fault> {
        const ROUTE_STRING_MASK: u32 = 0xf_ffff;
        let [route, port, ..] = self.get(SLOT)?;
        Ok((route & ROUTE_STRING_MASK == 0).then_some((port >> 16) as u8))
    }

    /// The start of an endpoint's ring.
    pub fn ring(&self, context_index: u8) -> Result<Ring, Fault> {
        let [_, _, low, high, ..] = self.get(context_index)?;
        Ok(Ring::from_pointer(u64::from(low) | u64::from(high) << 32))
    }

    /// An endpoint's transfer type and maximum packet size.
    pub(super) fn transfer_type(&self, context_index: u8) -> Result<(TransferType, u16), Fault> {
        let [first, second, ..] = self.get(context_index)?;
        let (streams, endpoint_type) = (first >> MAX_STREAMS_SHIFT & 0x1f, second >> ENDPOINT_TYPE_SHIFT & 7);
        let transfer_type = match (streams, endpoint_type) {
            (0, TYPE_CONTROL) => TransferType::Control,
            (0, 2 | 3 | 6 | 7) => TransferType::BulkOrInterrupt,
            (0, 1 | 5) => TransferType::Isochronous,
            _ => TransferType::Unsupported,
        };
        Ok((transfer_type, (second >> 16) as u16))
    }

    /// Copies a context unchanged.
    pub fn copy(&self, source: &Self, context_index: u8) -> Result<(), Fault> {
        self.put(context_index, source.get(context_index)?)
    }

    /// Copies the number of context entries.
    pub fn copy_context_entries(&self, source: &Self) -> Result<(), Fault> {
        const CONTEXT_ENTRIES_MASK: u32 = 0x1f << 27;
        let [count, ..] = source.get(SLOT)?;
        self.update(SLOT, |slot| slot[0] = slot[0] & !CONTEXT_ENTRIES_MASK | count & CONTEXT_ENTRIES_MASK)
    }

    /// Copies the fields that Evaluate Context may change: the slot's exit latency and the default pipe's packet size.
    pub fn evaluate(&self, source: &Self, context_index: u8) -> Result<(), Fault> {
        const SLOT_FIELDS_MASK: u32 = 0xffff;
        let mask = if context_index == SLOT { SLOT_FIELDS_MASK } else { !SLOT_FIELDS_MASK };
        let [_, new_word, ..] = source.get(context_index)?;
        self.update(context_index, |context| context[1] = context[1] & !mask | new_word & mask)
    }

    pub fn write_slot_state(&self, state: SlotState, address: u8) -> Result<(), Fault> {
        self.update(SLOT, |slot| slot[3] = (state as u32) << SLOT_STATE_SHIFT | u32::from(address))
    }

    pub fn write_endpoint_state(&self, context_index: u8, endpoint: &Endpoint) -> Result<(), Fault> {
        const STATE: u32 = 7;
        let pointer = endpoint.ring.pointer();
        self.update(context_index, |context| {
            context[0] = context[0] & !STATE | endpoint.state as u32;
            (context[2], context[3]) = (pointer as u32, (pointer >> 32) as u32);
        })
    }
}
