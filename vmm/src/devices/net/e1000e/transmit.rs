//! Takes frames from a transmit ring, from legacy, context and data descriptors.
//!
//! A frame is taken only when all of its descriptors are in the ring, so no partial frame has to be saved.

use vm_memory::{Bytes, GuestAddress};

use super::controller::Controller;
use super::filter::{TAG_BYTES, TYPE_OFFSET};
use super::interrupts::{TXDW, TXQ, TXQE};
use super::offload::{self, ContextsByKind, MIN_PADDED_FRAME_BYTES, OffloadContext};
use super::registers::*;
use super::ring::{DmaError, Entry, Ring, addresses};
use super::statistics;
use crate::devices::net::config::{MAX_FRAME_BYTES, MIN_FRAME_BYTES};
use crate::devices::net::header::FrameHeader;
use crate::memory::GuestMemory;

const COMMAND_OFFSET: usize = 11;
const OPTIONS_OFFSET: usize = 13;
const LEGACY_CSS_OFFSET: usize = 13;
const LEGACY_CSO_OFFSET: usize = 10;
const TYPE_AND_LENGTH_OFFSET: usize = 10;
const VLAN_LOW_OFFSET: usize = 14;
const VLAN_HIGH_OFFSET: usize = 15;

/// Bounds the work for one frame. Drivers use at most about 64.
const MAX_DESCRIPTORS: u32 = 256;

const COMMAND_EOP: u8 = 1 << 0;
/// IC (insert checksum) in a legacy descriptor, TSE (segmentation) in the others.
const COMMAND_IC_OR_TSE: u8 = 1 << 2;
const COMMAND_RS: u8 = 1 << 3;
const COMMAND_DEXT: u8 = 1 << 5;
const COMMAND_VLE: u8 = 1 << 6;
const OPTION_IXSM: u8 = 1 << 0;
const OPTION_TXSM: u8 = 1 << 1;
const STATUS_OFFSET: usize = 12;
const STATUS_DD: u8 = 1 << 0;
const IVAR_EVERY_WRITE_BACK: u32 = 1 << 31;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransmitItem {
    /// The ring holds no complete frame.
    Nothing,
    /// An offload context for later frames.
    Context,
    /// A frame, with its header for the tap.
    Frame(FrameHeader),
    /// A frame with an invalid length, buffer or offload request.
    Invalid,
}

struct Descriptor(Entry);

impl Descriptor {
    fn has(&self, command: u8) -> bool {
        self.0[COMMAND_OFFSET] & command != 0
    }

    fn is_context(&self) -> bool {
        self.has(COMMAND_DEXT) && self.0[TYPE_AND_LENGTH_OFFSET] >> 4 == 0
    }

    fn buffer_bytes(&self) -> usize {
        let high = if self.has(COMMAND_DEXT) { self.0[TYPE_AND_LENGTH_OFFSET] & 0xf } else { 0 };
        u32::from_le_bytes([self.0[8], self.0[9], high, 0]) as usize
    }
}

/// Copies the next frame of `queue` to `frame` and completes its descriptors.
pub(crate) fn take_next_item(
    controller: &mut Controller,
    memory: &GuestMemory,
    queue: usize,
    frame: &mut Vec<u8>,
) -> Result<TransmitItem, DmaError> {
    let Controller { registers, interrupts, contexts, contexts_by_kind, .. } = controller;
    let mut ring = Ring::new(registers, TX_RINGS[queue]);
    let descriptors = if registers.has(TCTL, TCTL_EN) { next_descriptors(&ring, memory)? } else { Vec::new() };
    if descriptors.is_empty() {
        return Ok(TransmitItem::Nothing);
    }
    let (latest_context, by_kind) = (&mut contexts[queue], &mut contexts_by_kind[queue]);
    for descriptor in descriptors.iter().filter(|descriptor| descriptor.is_context()) {
        *latest_context = OffloadContext::decode(&descriptor.0);
        let kind_context =
            if descriptor.has(COMMAND_IC_OR_TSE) { &mut by_kind.segmentation } else { &mut by_kind.checksum };
        *kind_context = Some(*latest_context);
    }
    let data_descriptors: Vec<&Descriptor> = descriptors.iter().filter(|descriptor| !descriptor.is_context()).collect();
    let item = if data_descriptors.is_empty() {
        TransmitItem::Context
    } else {
        assemble_frame(registers, *latest_context, by_kind, memory, &data_descriptors, frame)
            .map_or(TransmitItem::Invalid, TransmitItem::Frame)
    };
    for (nth, descriptor) in (0..).zip(&descriptors) {
        if descriptor.has(COMMAND_RS) || registers.has(IVAR, IVAR_EVERY_WRITE_BACK) {
            ring.complete(memory, nth, STATUS_OFFSET, STATUS_DD)?;
            interrupts.raise(TXDW | TXQ[queue]);
        }
    }
    ring.advance(registers, descriptors.len() as u32);
    if ring.available() == 0 {
        interrupts.raise(TXQE);
    }
    if let TransmitItem::Frame(header) = item {
        count_transmitted(registers, &header, frame);
    }
    Ok(item)
}

/// Reads a context descriptor, or the descriptors of one frame. Returns none if the frame is incomplete.
fn next_descriptors(ring: &Ring, memory: &GuestMemory) -> Result<Vec<Descriptor>, DmaError> {
    let mut descriptors = Vec::new();
    for nth in 0..ring.available() {
        let descriptor = Descriptor(ring.read(memory, nth)?);
        let is_last = if descriptor.is_context() { nth == 0 } else { descriptor.has(COMMAND_EOP) };
        descriptors.push(descriptor);
        if is_last || nth + 1 == MAX_DESCRIPTORS {
            return Ok(descriptors);
        }
    }
    Ok(Vec::new())
}

/// Gathers a frame and applies its offloads. Returns `None` if it is invalid.
fn assemble_frame(
    registers: &Registers,
    latest_context: OffloadContext,
    by_kind: &ContextsByKind,
    memory: &GuestMemory,
    data_descriptors: &[&Descriptor],
    frame: &mut Vec<u8>,
) -> Option<FrameHeader> {
    let (first, last) = (data_descriptors.first()?, data_descriptors.last()?);
    let bytes: usize = data_descriptors.iter().map(|descriptor| descriptor.buffer_bytes()).sum();
    if !last.has(COMMAND_EOP) || !(MIN_FRAME_BYTES..=MAX_FRAME_BYTES).contains(&bytes) {
        return None;
    }
    frame.clear();
    for descriptor in data_descriptors.iter().filter(|descriptor| descriptor.buffer_bytes() > 0) {
        let start = frame.len();
        frame.resize(start + descriptor.buffer_bytes(), 0);
        memory.read_slice(&mut frame[start..], GuestAddress(addresses(&descriptor.0)[0])).ok()?;
    }
    let mut header = FrameHeader::default();
    if !first.has(COMMAND_DEXT) {
        if last.has(COMMAND_IC_OR_TSE) {
            offload::insert_checksum(frame, last.0[LEGACY_CSS_OFFSET], last.0[LEGACY_CSO_OFFSET], 0)?;
        }
    } else if first.has(COMMAND_IC_OR_TSE) {
        header = by_kind.segmentation.unwrap_or(latest_context).prepare_segmentation(frame)?;
    } else {
        // A driver that assumes a single context may also use a segmentation context for small TCP segments.
        let context = by_kind.checksum.filter(|_| !latest_context.matches_tcp(frame)).unwrap_or(latest_context);
        if first.0[OPTIONS_OFFSET] & OPTION_IXSM != 0 {
            context.insert_ip_checksum(frame);
        }
        if first.0[OPTIONS_OFFSET] & OPTION_TXSM != 0 {
            context.insert_transport_checksum(frame)?;
        }
    }
    let vlan_descriptor = data_descriptors.iter().rfind(|descriptor| descriptor.has(COMMAND_VLE));
    if let Some(vlan_descriptor) = vlan_descriptor.filter(|_| registers.has(CTRL, CTRL_VME)) {
        let [high, low] = (registers.get(VET) as u16).to_be_bytes();
        frame.splice(
            TYPE_OFFSET..TYPE_OFFSET,
            [high, low, vlan_descriptor.0[VLAN_HIGH_OFFSET], vlan_descriptor.0[VLAN_LOW_OFFSET]],
        );
        if header.is_segmented() {
            header.header_len += TAG_BYTES as u16;
            header.checksum_start += TAG_BYTES as u16;
        }
    }
    if registers.has(TCTL, TCTL_PSP) && frame.len() < MIN_PADDED_FRAME_BYTES {
        frame.resize(MIN_PADDED_FRAME_BYTES, 0);
    }
    Some(header)
}

/// Counts the frames that a real NIC would put on the wire.
fn count_transmitted(registers: &mut Registers, header: &FrameHeader, frame: &[u8]) {
    let header_bytes = usize::from(header.header_len);
    let mut frames = 1;
    if header.is_segmented() {
        frames = (frame.len() - header_bytes).div_ceil(header.gso_size.into()).max(1);
        statistics::count_segmentation(registers);
    }
    statistics::TRANSMITTED.count(registers, frame, frames, frame.len() + (frames - 1) * header_bytes);
}
