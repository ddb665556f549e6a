//! Stores a frame in the receive ring, in the legacy, extended or packet split descriptor format.

use vm_memory::{Bytes, GuestAddress};

use super::controller::Controller;
use super::filter::{self, TAG_BYTES, TYPE_OFFSET};
use super::interrupts::{RXDMT0, RXQ0, RXT0};
use super::offload::MIN_PADDED_FRAME_BYTES;
use super::registers::*;
use super::ring::{DmaError, ENTRY_BYTES, Ring, addresses};
use super::statistics;
use crate::memory::GuestMemory;

const RCTL_FLXBUF_SHIFT: u32 = 27;
const RCTL_BSIZE_SHIFT: u32 = 16;
const RCTL_RDMTS_SHIFT: u32 = 8;
const LEGACY_LENGTH_OFFSET: usize = 8;
const LEGACY_STATUS_OFFSET: usize = 12;
const EXTENDED_STATUS_OFFSET: usize = 8;

/// Frame size limits without the CRC, with and without RCTL.LPE. Linux's buffers are no larger than the standard limit,
/// although it declares 2048 bytes.
pub(crate) const MAX_JUMBO_FRAME_BYTES: usize = 16380;
const MAX_STANDARD_BYTES: usize = 1518;

const STATUS_DD: u8 = 1 << 0;
const STATUS_EOP: u8 = 1 << 1;
const STATUS_VP: u8 = 1 << 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReceiveOutcome {
    Stored,
    /// The receiver is disabled, or its filters reject the frame.
    Filtered,
    /// The frame is too long for the driver's settings.
    TooLong,
    /// The frame can be stored when the driver adds buffers.
    AwaitsBuffers,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DescriptorFormat {
    Legacy,
    Extended,
    /// Linux uses this for jumbo frames. The buffers are filled in order, and headers are not reported as split.
    Split,
}

impl DescriptorFormat {
    fn from_registers(registers: &Registers) -> Self {
        if registers.has(RCTL, RCTL_DTYP_SPLIT) {
            Self::Split
        } else if registers.has(RFCTL, RFCTL_EXSTEN) {
            Self::Extended
        } else {
            Self::Legacy
        }
    }

    /// Ring entries per descriptor.
    fn entries(self) -> u32 {
        if self == Self::Split { 2 } else { 1 }
    }

    /// The sizes of a descriptor's buffers, in bytes.
    fn buffer_sizes(self, registers: &Registers) -> [usize; 4] {
        if self == Self::Split {
            let [first, a, b, c] = registers.get(PSRCTL).to_le_bytes().map(usize::from);
            return [(first & 0x7f) << 7, (a & 0x3f) << 10, (b & 0x3f) << 10, (c & 0x3f) << 10];
        }
        let control = registers.get(RCTL);
        let size = match (control >> RCTL_FLXBUF_SHIFT & 0xf, control >> RCTL_BSIZE_SHIFT & 3) {
            (0, code @ 1..) if control & RCTL_BSEX != 0 => 32768 >> code,
            (0, code) => 2048 >> code,
            (flexible_kib, _) => (flexible_kib as usize) << 10,
        };
        [size, 0, 0, 0]
    }
}

/// Stores a frame from the network, which has no CRC.
pub(crate) fn receive(
    controller: &mut Controller,
    memory: &GuestMemory,
    frame: &[u8],
) -> Result<ReceiveOutcome, DmaError> {
    let registers = &mut controller.registers;
    if !registers.has(RCTL, RCTL_EN) || !filter::accepts(registers, frame) {
        return Ok(ReceiveOutcome::Filtered);
    }
    if frame.len() > if registers.has(RCTL, RCTL_LPE) { MAX_JUMBO_FRAME_BYTES } else { MAX_STANDARD_BYTES } {
        statistics::count_oversize(registers);
        return Ok(ReceiveOutcome::TooLong);
    }
    let (bytes, tag) = prepare_frame(registers, frame);
    let (format, mut ring) = (DescriptorFormat::from_registers(registers), Ring::new(registers, RX_RING));
    let buffer_sizes = format.buffer_sizes(registers);
    let capacity: usize = buffer_sizes.iter().sum();
    if capacity == 0 || ring.available() == 0 {
        return Ok(ReceiveOutcome::AwaitsBuffers);
    }
    let needed_entries = bytes.len().div_ceil(capacity) as u32 * format.entries();
    if needed_entries >= ring.entries() {
        // Waiting would block all later frames, because the ring can never hold this one.
        return Ok(ReceiveOutcome::TooLong);
    }
    if needed_entries > ring.available() {
        return Ok(ReceiveOutcome::AwaitsBuffers);
    }
    let mut parts = bytes.chunks(capacity).peekable();
    while let Some(part) = parts.next() {
        let status = match (parts.peek(), tag) {
            (Some(_), _) => STATUS_DD,
            (None, None) => STATUS_DD | STATUS_EOP,
            (None, Some(_)) => STATUS_DD | STATUS_EOP | STATUS_VP,
        };
        let lengths = fill_buffers(&ring, memory, format, buffer_sizes, part)?;
        write_back(&ring, memory, format, lengths, status, tag.unwrap_or(0))?;
        ring.advance(registers, format.entries());
    }
    statistics::RECEIVED.count(registers, frame, 1, frame.len().max(MIN_PADDED_FRAME_BYTES));
    // RCTL.RDMTS selects a half, a quarter or an eighth of the ring.
    let is_below_threshold = ring.available() <= ring.entries() >> (1 + (registers.get(RCTL) >> RCTL_RDMTS_SHIFT & 3));
    controller.interrupts.raise(RXT0 | RXQ0 | if is_below_threshold { RXDMT0 } else { 0 });
    Ok(ReceiveOutcome::Stored)
}

/// The bytes for the driver's buffers, and the VLAN tag if it was stripped.
fn prepare_frame(registers: &Registers, frame: &[u8]) -> (Vec<u8>, Option<u16>) {
    let mut bytes = frame.to_vec();
    // A sender on a real network pads its frames, but the host kernel does not.
    bytes.resize(frame.len().max(MIN_PADDED_FRAME_BYTES), 0);
    if !registers.has(RCTL, RCTL_SECRC) {
        let mut crc = flate2::Crc::new();
        crc.update(&bytes);
        bytes.extend(crc.sum().to_le_bytes());
    }
    let tag = filter::vlan_tag(registers, frame).filter(|_| registers.has(CTRL, CTRL_VME));
    if tag.is_some() {
        bytes.drain(TYPE_OFFSET..TYPE_OFFSET + TAG_BYTES);
    }
    (bytes, tag)
}

/// Copies `bytes` to the buffers of the descriptor at the head. Returns the number of bytes in each.
fn fill_buffers(
    ring: &Ring,
    memory: &GuestMemory,
    format: DescriptorFormat,
    sizes: [usize; 4],
    mut bytes: &[u8],
) -> Result<[u16; 4], DmaError> {
    let [a, b] = addresses(&ring.read(memory, 0)?);
    let [c, d] = if format == DescriptorFormat::Split { addresses(&ring.read(memory, 1)?) } else { [0; 2] };
    let mut lengths = [0; 4];
    for ((address, size), length) in [a, b, c, d].into_iter().zip(sizes).zip(&mut lengths) {
        let (part, rest) = bytes.split_at(size.min(bytes.len()));
        // A null address means that there is no buffer. As in QEMU, its part of the frame is discarded.
        if !part.is_empty() && address != 0 {
            memory.write_slice(part, GuestAddress(address)).map_err(|_| DmaError)?;
            *length = part.len() as u16;
        }
        bytes = rest;
    }
    Ok(lengths)
}

/// Completes the descriptor at the head. It reports no checksum and no RSS hash, so the guest computes them.
fn write_back(
    ring: &Ring,
    memory: &GuestMemory,
    format: DescriptorFormat,
    [length, a, b, c]: [u16; 4],
    status: u8,
    tag: u16,
) -> Result<(), DmaError> {
    let encode = |words: [u16; ENTRY_BYTES / 2]| words.map(u16::to_le_bytes);
    if format == DescriptorFormat::Legacy {
        // The buffer address in the first half stays, and drivers reuse it.
        ring.write(memory, 0, LEGACY_LENGTH_OFFSET, [length, 0, 0, tag].map(u16::to_le_bytes).as_flattened())?;
        return ring.complete(memory, 0, LEGACY_STATUS_OFFSET, status);
    }
    if format == DescriptorFormat::Split {
        ring.write(memory, 1, 0, encode([0, a, b, c, 0, 0, 0, 0]).as_flattened())?;
    }
    ring.write(memory, 0, 0, encode([0, 0, 0, 0, 0, 0, length, tag]).as_flattened())?;
    ring.complete(memory, 0, EXTENDED_STATUS_OFFSET, status)
}
