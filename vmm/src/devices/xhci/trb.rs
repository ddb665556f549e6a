//! Transfer request blocks (TRBs), the entries of all rings (xHCI 1.1, 6.4), and the controller's guest memory access.

use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use vm_memory::{Bytes, GuestAddress};

use crate::memory::GuestMemory;

const COMPLETION_CODE_SHIFT: u32 = 24;
const SLOT_ID_SHIFT: u32 = 24;
const ENDPOINT_ID_SHIFT: u32 = 16;
const ENDPOINT_ID_MASK: u32 = 0x1f;

const STATUS_OFFSET: u64 = 8;
const CONTROL_OFFSET: u64 = 12;
const TYPE_SHIFT: u32 = 10;
const TYPE_MASK: u32 = 0x3f;
const TRANSFER_LENGTH_MASK: u32 = 0x1_ffff;

pub const TRB_BYTES: u64 = 16;

/// An error that stops the controller until the driver resets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("address {0:#x} is outside guest memory")]
    InvalidAddress(u64),
    #[error("a ring loops without end")]
    TooManyTrbs,
    #[error("invalid event ring size of {0} entries")]
    EventRing(u32),
}

/// Address arithmetic may wrap; the result is validated like any other address.
pub fn load<const N: usize>(memory: &GuestMemory, address: u64) -> Result<[u8; N], Fault> {
    let mut bytes = [0; N];
    memory.read_slice(&mut bytes, GuestAddress(address)).map_err(|_| Fault::InvalidAddress(address))?;
    Ok(bytes)
}

pub fn store(memory: &GuestMemory, address: u64, bytes: &[u8]) -> Result<(), Fault> {
    memory.write_slice(bytes, GuestAddress(address)).map_err(|_| Fault::InvalidAddress(address))
}

/// TRB types (table 6-91).
pub mod kind {
    pub const NORMAL: u32 = 1;
    pub const SETUP_STAGE: u32 = 2;
    pub const DATA_STAGE: u32 = 3;
    pub const STATUS_STAGE: u32 = 4;
    pub const LINK: u32 = 6;
    pub const EVENT_DATA: u32 = 7;
    pub const NO_OP: u32 = 8;

    pub const ENABLE_SLOT: u32 = 9;
    pub const DISABLE_SLOT: u32 = 10;
    pub const ADDRESS_DEVICE: u32 = 11;
    pub const CONFIGURE_ENDPOINT: u32 = 12;
    pub const EVALUATE_CONTEXT: u32 = 13;
    pub const RESET_ENDPOINT: u32 = 14;
    pub const STOP_ENDPOINT: u32 = 15;
    pub const SET_DEQUEUE: u32 = 16;
    pub const RESET_DEVICE: u32 = 17;
    pub const NO_OP_COMMAND: u32 = 23;

    pub const TRANSFER_EVENT: u32 = 32;
    pub const COMMAND_COMPLETION: u32 = 33;
    pub const PORT_STATUS_CHANGE: u32 = 34;
}

/// Bits of the control word. The meaning of some depends on the TRB type.
pub mod flag {
    pub const CYCLE: u32 = 1 << 0;
    /// Link TRB: toggle the cycle state.
    pub const TOGGLE: u32 = 1 << 1;
    /// Post an event on a short packet.
    pub const SHORT: u32 = 1 << 2;
    /// Event TRB: it holds the driver's event data instead of an address.
    pub const EVENT_DATA: u32 = 1 << 2;
    pub const CHAIN: u32 = 1 << 4;
    pub const INTERRUPT: u32 = 1 << 5;
    /// Address Device: do not send SET_ADDRESS to the device.
    pub const BLOCK_SET_ADDRESS: u32 = 1 << 9;
    /// Configure Endpoint: drop all endpoints.
    pub const DECONFIGURE: u32 = 1 << 9;
}

/// Completion codes (table 6-90).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum CompletionCode {
    Success = 1,
    Babble = 3,
    TransactionError = 4,
    TrbError = 5,
    Stall = 6,
    BandwidthError = 8,
    NoSlots = 9,
    SlotNotEnabled = 11,
    EndpointNotEnabled = 12,
    ShortPacket = 13,
    ParameterError = 17,
    ContextState = 19,
    CommandRingStopped = 24,
    Stopped = 26,
}

impl CompletionCode {
    /// The code in the status word of an event.
    pub(super) fn status(self) -> u32 {
        (self as u32) << COMPLETION_CODE_SHIFT
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trb {
    pub parameter: u64,
    pub status: u32,
    pub control: u32,
}

impl Trb {
    pub const fn new(kind: u32, parameter: u64, status: u32, control: u32) -> Self {
        Self { parameter, status, control: kind << TYPE_SHIFT | control }
    }

    /// Loads the TRB at `address`, if its cycle bit shows that the driver has submitted it.
    pub fn load(memory: &GuestMemory, address: u64, cycle: bool) -> Result<Option<Self>, Fault> {
        // The driver writes that word last.
        let control_address = GuestAddress(address.wrapping_add(CONTROL_OFFSET));
        let control: u32 =
            memory.load(control_address, Ordering::Acquire).map_err(|_| Fault::InvalidAddress(address))?;
        let control = u32::from_le(control);
        if (control & flag::CYCLE != 0) != cycle {
            return Ok(None);
        }
        let [a, b, c, d, e, f, g, h, status @ ..] = load::<12>(memory, address)?;
        let parameter = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        Ok(Some(Self { parameter, status: u32::from_le_bytes(status), control }))
    }

    /// Writes the TRB and passes it to the driver.
    pub fn store(self, memory: &GuestMemory, address: u64, cycle: bool) -> Result<(), Fault> {
        store(memory, address, &self.parameter.to_le_bytes())?;
        store(memory, address.wrapping_add(STATUS_OFFSET), &self.status.to_le_bytes())?;
        let control = (self.control & !flag::CYCLE | u32::from(cycle)).to_le();
        let control_address = GuestAddress(address.wrapping_add(CONTROL_OFFSET));
        memory.store(control, control_address, Ordering::Release).map_err(|_| Fault::InvalidAddress(address))
    }

    pub fn kind(self) -> u32 {
        self.control >> TYPE_SHIFT & TYPE_MASK
    }

    pub fn has(self, flag: u32) -> bool {
        self.control & flag != 0
    }

    /// A command's slot.
    pub fn slot(self) -> u8 {
        (self.control >> SLOT_ID_SHIFT) as u8
    }

    /// A command's endpoint, as a context index.
    pub fn endpoint(self) -> u8 {
        (self.control >> ENDPOINT_ID_SHIFT & ENDPOINT_ID_MASK) as u8
    }

    /// The length of the TRB's data buffer. Only Normal and Data Stage TRBs have one.
    pub fn buffer_bytes(self) -> Option<u32> {
        matches!(self.kind(), kind::NORMAL | kind::DATA_STAGE).then_some(self.status & TRANSFER_LENGTH_MASK)
    }
}
