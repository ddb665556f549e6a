//! A transfer descriptor (TD) for a host device: its buffers and its events. The stages of a control transfer count as
//! one TD.

use std::ops::Range;

use vm_memory::{Bytes, GuestAddress};

use super::ring::{AddressedTrb, Ring, TrbBudget};
use super::transfer::{Pipe, transfer_event};
use super::trb::{CompletionCode, Fault, Trb, flag, kind, store};
use crate::devices::usb::Setup;
use crate::devices::usb::host::DIRECTION_IN;
use crate::memory::GuestMemory;

/// The TRB holds up to eight bytes of data instead of an address.
const IMMEDIATE: u32 = 1 << 6;
const EVENT_LENGTH_MASK: u32 = 0xff_ffff;

#[derive(Clone, Copy)]
pub(super) enum TdKind {
    /// Only No Op and Event Data TRBs.
    Empty,
    /// Bulk or interrupt.
    Normal,
    Control([u8; 8]),
    Invalid,
}

pub(super) struct TransferDescriptor {
    pub kind: TdKind,
    pipe: Pipe,
    /// At least one, and at most a work budget.
    trbs: Vec<AddressedTrb>,
}

impl TransferDescriptor {
    /// Returns the next TD, if the driver has submitted all of it.
    pub(crate) fn read(
        ring: &mut Ring,
        pipe: Pipe,
        is_control: bool,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<Self>, Fault> {
        let trbs = match is_control {
            true => ring.control_stages(memory, budget)?.map(|stages| stages.concat()),
            false => ring.next_chain(memory, budget)?,
        };
        let Some(trbs) = trbs else { return Ok(None) };
        let mut kinds: Vec<_> = trbs.iter().map(|(_, trb)| trb.kind()).collect();
        kinds.retain(|it| !matches!(*it, kind::NO_OP | kind::EVENT_DATA));
        kinds.dedup();
        let kind = match (is_control, &kinds[..]) {
            (_, []) => TdKind::Empty,
            (false, [kind::NORMAL]) => TdKind::Normal,
            (true, [.., kind::STATUS_STAGE]) if trbs[0].1.kind() == kind::SETUP_STAGE => {
                TdKind::Control(trbs[0].1.parameter.to_le_bytes())
            }
            _ => TdKind::Invalid,
        };
        let td = Self { kind, pipe, trbs };
        Ok(Some(if td.has_valid_buffers() { td } else { Self { kind: TdKind::Invalid, ..td } }))
    }

    fn has_valid_buffers(&self) -> bool {
        let mut immediate = self.buffers().filter(|(trb, _)| trb.has(IMMEDIATE));
        immediate.all(|(_, bytes)| bytes <= 8 && !self.is_in())
            && !matches!(self.kind, TdKind::Control(setup) if u32::from(Setup::from(setup).length) > self.bytes())
    }

    /// The position of the first TRB, past any Link TRB before it.
    pub(crate) fn start(&self) -> Ring {
        let (trb_address, trb) = self.trbs[0];
        Ring { next: trb_address, cycle: trb.has(flag::CYCLE) }
    }

    pub(crate) fn is_in(&self) -> bool {
        match self.kind {
            TdKind::Control([request_type, ..]) => request_type & DIRECTION_IN != 0,
            _ => {
                let (_, endpoint_id) = self.pipe;
                endpoint_id & 1 != 0
            }
        }
    }

    fn buffers(&self) -> impl Iterator<Item = (Trb, u32)> {
        self.trbs.iter().filter_map(|(_, trb)| Some((*trb, trb.buffer_bytes()?)))
    }

    pub(crate) fn bytes(&self) -> u32 {
        self.buffers().map(|(_, bytes)| bytes).sum()
    }

    /// Splits `length` bytes at `offset` by TRB. Yields the offset in its buffer, and the range within `length`.
    fn segments(&self, offset: u32, length: usize) -> impl Iterator<Item = (Trb, u32, Range<usize>)> {
        let (mut to_skip, mut start) = (offset, 0);
        self.buffers().filter_map(move |(trb, bytes)| {
            let skipped = to_skip.min(bytes);
            let range = start..length.min(start + (bytes - skipped) as usize);
            (to_skip, start) = (to_skip - skipped, range.end);
            (!range.is_empty()).then_some((trb, skipped, range))
        })
    }

    pub(crate) fn gather(&self, offset: u32, data: &mut [u8], memory: &GuestMemory) -> Result<(), Fault> {
        for (trb, skipped, range) in self.segments(offset, data.len()) {
            if trb.has(IMMEDIATE) {
                let bytes = trb.parameter.to_le_bytes().into_iter().skip(skipped as usize);
                data[range].iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
            } else {
                let address = trb.parameter.wrapping_add(skipped.into());
                memory
                    .read_slice(&mut data[range], GuestAddress(address))
                    .map_err(|_| Fault::InvalidAddress(address))?;
            }
        }
        Ok(())
    }

    pub(crate) fn scatter(&self, offset: u32, data: &[u8], memory: &GuestMemory) -> Result<(), Fault> {
        self.segments(offset, data.len()).try_for_each(|(trb, skipped, range)| {
            store(memory, trb.parameter.wrapping_add(skipped.into()), &data[range])
        })
    }

    /// The events of a TD that ended without an error. A short packet is reported once by address, and once by the next
    /// Event Data TRB (4.10.1.1).
    pub(crate) fn completion_events(&self, transferred: u32) -> Vec<Trb> {
        let mut events = Vec::new();
        let (mut remaining_bytes, mut accumulated) = (transferred, 0);
        let (mut is_short, mut reported_address, mut reported_data) = (false, false, false);
        for (trb_address, trb) in &self.trbs {
            if trb.kind() == kind::STATUS_STAGE {
                (accumulated, is_short, reported_address, reported_data) = (0, false, false, false);
            }
            let capacity = trb.buffer_bytes().unwrap_or_default();
            let trb_bytes = capacity.min(remaining_bytes);
            (remaining_bytes, accumulated) = (remaining_bytes - trb_bytes, accumulated + trb_bytes);
            is_short |= trb_bytes < capacity;
            let code = if is_short { CompletionCode::ShortPacket } else { CompletionCode::Success };
            if trb.kind() == kind::EVENT_DATA {
                let length = std::mem::take(&mut accumulated) & EVENT_LENGTH_MASK;
                if trb.has(flag::INTERRUPT) && !reported_data {
                    let event = transfer_event(self.pipe, code, trb.parameter, length);
                    events.push(Trb { control: event.control | flag::EVENT_DATA, ..event });
                    (reported_address, reported_data) = (is_short, is_short);
                }
            } else if !reported_address && (trb.has(flag::INTERRUPT) || is_short && trb.has(flag::SHORT)) {
                events.push(transfer_event(self.pipe, code, *trb_address, capacity - trb_bytes));
                reported_address = is_short;
            }
        }
        events
    }

    /// The event of a TD that was halted or stopped, at the TRB that was in progress.
    pub(crate) fn error_event(&self, code: CompletionCode, transferred: u32) -> Trb {
        let (mut remaining_bytes, mut position) = (transferred, (self.trbs[0].0, 0));
        for (trb_address, trb) in &self.trbs {
            let status_stage = (trb.kind() == kind::STATUS_STAGE).then_some(0);
            let Some(capacity) = trb.buffer_bytes().or(status_stage) else { continue };
            position = (*trb_address, capacity.saturating_sub(remaining_bytes));
            let Some(rest) = remaining_bytes.checked_sub(capacity) else { break };
            remaining_bytes = rest;
        }
        let (trb_address, residual_bytes) = position;
        transfer_event(self.pipe, code, trb_address, residual_bytes)
    }
}
