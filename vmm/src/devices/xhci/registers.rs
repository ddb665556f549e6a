//! The register layout and the constant capability registers (xHCI 1.1, 5), from which drivers read all other offsets.

use super::SLOTS;
use super::port::{PORTS, TABLET_PORT};

const CAPLENGTH_HCIVERSION: u64 = 0x00;
const HCSPARAMS1: u64 = 0x04;
const HCCPARAMS1: u64 = 0x10;
const DBOFF: u64 = 0x14;
const RTSOFF: u64 = 0x18;
const USB2_PROTOCOL: u64 = 0x20;
const USB3_PROTOCOL: u64 = 0x30;
const USB2_NAME: u64 = 0x24;
const USB3_NAME: u64 = 0x34;
const USB2_PORT_RANGE: u64 = 0x28;
const USB3_PORT_RANGE: u64 = 0x38;
const ONE_INTERRUPTER: u32 = 1 << 8;
const NEXT_PROTOCOL_IN_4_DWORDS: u32 = 4 << 8;
const MAJOR_REVISION_2: u32 = 2 << 24;
const MAJOR_REVISION_3: u32 = 3 << 24;

/// A decoded register address. Offsets are relative to the first register of their group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Register {
    /// A capability register, with its value.
    Capability(u32),
    Operational(u64),
    /// Ports are counted from 1.
    Port(u8),
    FrameIndex,
    Interrupter(u64),
    /// The doorbell of a slot, or of the command ring (0).
    Doorbell(u8),
    Nothing,
}

const OPERATIONAL: u64 = 0x40;
const FIRST_PORT: u64 = OPERATIONAL + 0x400;
const PORT_BYTES: u64 = 0x10;
const RUNTIME: u64 = 0x1000;
const INTERRUPTER: u64 = RUNTIME + 0x20;
const END_OF_INTERRUPTER: u64 = INTERRUPTER + 0x20;
const DOORBELLS: u64 = 0x2000;
const END_OF_DOORBELLS: u64 = DOORBELLS + 4 * (SLOTS as u64 + 1);
/// The size of the whole register space.
pub const BAR_BYTES: u64 = 0x4000;

/// Operational registers.
pub mod operational {
    pub const COMMAND: u64 = 0x00;
    pub const STATUS: u64 = 0x04;
    pub const PAGE_SIZE: u64 = 0x08;
    pub const NOTIFICATIONS: u64 = 0x14;
    pub const COMMAND_RING: u64 = 0x18;
    pub const COMMAND_RING_HIGH: u64 = 0x1c;
    pub const CONTEXTS: u64 = 0x30;
    pub const CONTEXTS_HIGH: u64 = 0x34;
    pub const CONFIGURE: u64 = 0x38;
}

/// `offset` is a multiple of four.
pub fn register(offset: u64) -> Register {
    decode(offset, PORTS)
}

/// Like [`register`], for a controller with this many root ports.
pub(super) fn decode(offset: u64, ports: u8) -> Register {
    let end_of_ports = FIRST_PORT + u64::from(ports) * PORT_BYTES;
    match offset {
        0..OPERATIONAL => Register::Capability(capability(offset, ports)),
        OPERATIONAL..FIRST_PORT => Register::Operational(offset - OPERATIONAL),
        FIRST_PORT..RUNTIME if offset < end_of_ports && offset.is_multiple_of(PORT_BYTES) => {
            Register::Port(((offset - FIRST_PORT) / PORT_BYTES) as u8 + 1)
        }
        RUNTIME => Register::FrameIndex,
        INTERRUPTER..END_OF_INTERRUPTER => Register::Interrupter(offset - INTERRUPTER),
        DOORBELLS..END_OF_DOORBELLS => Register::Doorbell(((offset - DOORBELLS) / 4) as u8),
        _ => Register::Nothing,
    }
}

const VERSION_1_0: u32 = 0x0100;
const PROTOCOLS_OFFSET: u32 = 0x20;
const PROTOCOL_ID: u32 = 2;
const USB: u32 = u32::from_le_bytes(*b"USB ");

/// 32-byte contexts, a single event ring segment, no scratchpad buffers, and ports that are always powered.
fn capability(offset: u64, port_count: u8) -> u32 {
    const ADDRESSES_OF_64_BITS: u32 = 1;
    let port_range = |first: u8| u32::from(first) | u32::from(port_count / 2) << 8;
    match offset {
        CAPLENGTH_HCIVERSION => OPERATIONAL as u32 | VERSION_1_0 << 16,
        // One interrupter.
        HCSPARAMS1 => u32::from(SLOTS) | ONE_INTERRUPTER | u32::from(port_count) << 24,
        HCCPARAMS1 => ADDRESSES_OF_64_BITS | (PROTOCOLS_OFFSET / 4) << 16,
        DBOFF => DOORBELLS as u32,
        RTSOFF => RUNTIME as u32,
        // The USB 2 ports, then the USB 3 ports.
        USB2_PROTOCOL => PROTOCOL_ID | NEXT_PROTOCOL_IN_4_DWORDS | MAJOR_REVISION_2,
        USB3_PROTOCOL => PROTOCOL_ID | MAJOR_REVISION_3,
        USB2_NAME | USB3_NAME => USB,
        USB2_PORT_RANGE => port_range(TABLET_PORT),
        USB3_PORT_RANGE => port_range(TABLET_PORT + port_count / 2),
        _ => 0,
    }
}
