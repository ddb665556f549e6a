//! The tablet's transfers: requests on the default pipe, and reports (xHCI 1.1, 4.11).

use super::context::{CONTROL_ENDPOINT, Endpoint, EndpointState, REPORT_ENDPOINT};
use super::controller::Controller;
use super::ring::{AddressedTrb, TrbBudget};
use super::trb::{CompletionCode, Fault, Trb, flag, kind, store};
use crate::devices::usb::{Setup, Stall};
use crate::memory::GuestMemory;

const SLOT_ID_SHIFT: u32 = 24;
const ENDPOINT_ID_SHIFT: u32 = 16;

/// Slot and endpoint.
pub(super) type Pipe = (u8, u8);

impl Controller {
    /// Executes one transfer of a slot. Returns false if none is ready.
    pub(super) fn process_transfer(
        &mut self,
        slot: u8,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<bool, Fault> {
        Ok(self.process_control_transfer(slot, memory, budget)?
            || self.process_report_transfer(slot, memory, budget)?)
    }

    /// A control request starts only when all its stages are submitted.
    fn process_control_transfer(
        &mut self,
        slot: u8,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<bool, Fault> {
        let pipe = (slot, CONTROL_ENDPOINT);
        let Some(control) = self.endpoint(pipe).filter(|control| control.is_active()) else {
            return Ok(false);
        };
        let mut ring = control.ring;
        let Some(stages) = ring.control_stages(memory, budget)? else {
            control.is_doorbell_pending = false;
            return Ok(false);
        };
        control.ring = ring;
        match &stages[..] {
            // A request that the driver has canceled.
            [stage] if stage[0].1.kind() == kind::NO_OP => self.complete_chain(pipe, stage, 0, memory)?,
            [setup, data @ .., status] if status[0].1.kind() == kind::STATUS_STAGE => {
                match self.control_request(slot, setup[0].1) {
                    Ok(response) => {
                        self.complete_chain(pipe, setup, 0, memory)?;
                        for data in data {
                            let written_bytes = fill(data, &response, memory)?;
                            self.complete_chain(pipe, data, written_bytes, memory)?;
                        }
                        self.complete_chain(pipe, status, 0, memory)?;
                    }
                    Err(error) => self.halt(pipe, error, data.first().unwrap_or(status), memory)?,
                }
            }
            stages => self.halt(pipe, CompletionCode::TrbError, &stages[0], memory)?,
        }
        Ok(true)
    }

    fn control_request(&mut self, slot: u8, setup: Trb) -> Result<Vec<u8>, CompletionCode> {
        if self.tablet_slot != Some(slot) || !self.tablet_port.is_enabled {
            return Err(CompletionCode::TransactionError);
        }
        let setup = Setup::from(setup.parameter.to_le_bytes());
        let mut response = self.tablet.control(setup).map_err(|Stall| CompletionCode::Stall)?;
        response.truncate(setup.length.into());
        Ok(response)
    }

    /// Delivers a report if the driver has queued a transfer for it.
    fn process_report_transfer(
        &mut self,
        slot: u8,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<bool, Fault> {
        let is_polled = self.tablet_slot == Some(slot) && self.is_tablet_polled() && self.tablet.has_report();
        let pipe = (slot, REPORT_ENDPOINT);
        let Some(reports) = self.endpoint(pipe).filter(|_| is_polled) else {
            return Ok(false);
        };
        let mut ring = reports.ring;
        let Some(chain) = ring.next_chain(memory, budget)? else {
            return Ok(false);
        };
        reports.ring = ring;
        match chain[0].1.kind() {
            kind::NO_OP => self.complete_chain(pipe, &chain, 0, memory)?,
            kind::NORMAL => {
                let report = self.tablet.take_report().unwrap_or_default();
                let written_bytes = fill(&chain, &report, memory)?;
                self.complete_chain(pipe, &chain, written_bytes, memory)?;
            }
            _ => self.halt(pipe, CompletionCode::TrbError, &chain, memory)?,
        }
        Ok(true)
    }

    fn endpoint(&mut self, (slot, endpoint): Pipe) -> Option<&mut Endpoint> {
        self.slots.get_mut(&slot).filter(|slot| slot.passthrough.is_none())?.endpoint(endpoint)
    }

    /// Halts the endpoint until the driver resets it.
    fn halt(
        &mut self,
        pipe: Pipe,
        error: CompletionCode,
        chain: &[AddressedTrb],
        memory: &GuestMemory,
    ) -> Result<(), Fault> {
        let (slot_id, endpoint_id) = pipe;
        if let Some(slot) = self.slots.get_mut(&slot_id) {
            slot.update_endpoint(endpoint_id, memory, |endpoint| {
                (endpoint.state, endpoint.is_doorbell_pending) = (EndpointState::Halted, false);
                error
            })?;
        }
        let (trb_address, trb) = chain[0];
        self.post_transfer_event(pipe, error, trb_address, trb.buffer_bytes().unwrap_or_default(), memory)
    }

    /// Posts the completion of a chain, at the first TRB that requests an event. `put` is the number of bytes
    /// transferred.
    fn complete_chain(
        &mut self,
        pipe: Pipe,
        chain: &[AddressedTrb],
        written_bytes: u32,
        memory: &GuestMemory,
    ) -> Result<(), Fault> {
        let (mut remaining_bytes, mut is_short) = (written_bytes, false);
        for (trb_address, trb) in chain {
            let capacity = trb.buffer_bytes().unwrap_or_default();
            let trb_bytes = capacity.min(remaining_bytes);
            remaining_bytes -= trb_bytes;
            is_short |= trb_bytes < capacity;
            let needs_event = trb.has(flag::INTERRUPT) || is_short && trb.has(flag::SHORT);
            if !needs_event {
                continue;
            }
            let code = if is_short { CompletionCode::ShortPacket } else { CompletionCode::Success };
            if trb.kind() != kind::EVENT_DATA {
                return self.post_transfer_event(pipe, code, *trb_address, capacity - trb_bytes, memory);
            }
            let event = transfer_event(pipe, code, trb.parameter, written_bytes);
            return self.post_event(Trb { control: event.control | flag::EVENT_DATA, ..event }, memory);
        }
        Ok(())
    }

    /// `left` is the number of unused bytes in the TRB's buffer.
    pub(super) fn post_transfer_event(
        &mut self,
        pipe: Pipe,
        code: CompletionCode,
        trb_address: u64,
        residual_bytes: u32,
        memory: &GuestMemory,
    ) -> Result<(), Fault> {
        self.post_event(transfer_event(pipe, code, trb_address, residual_bytes), memory)
    }
}

pub(super) fn transfer_event((slot, endpoint): Pipe, code: CompletionCode, parameter: u64, bytes: u32) -> Trb {
    let target = u32::from(slot) << SLOT_ID_SHIFT | u32::from(endpoint) << ENDPOINT_ID_SHIFT;
    Trb::new(kind::TRANSFER_EVENT, parameter, code.status() | bytes, target)
}

/// Copies data into a chain's buffers. Returns how many bytes fit.
fn fill(chain: &[AddressedTrb], data: &[u8], memory: &GuestMemory) -> Result<u32, Fault> {
    let mut rest = data;
    for (_, trb) in chain {
        let capacity = trb.buffer_bytes().unwrap_or_default() as usize;
        let (chunk, remainder) = rest.split_at(rest.len().min(capacity));
        if !chunk.is_empty() {
            store(memory, trb.parameter, chunk)?;
        }
        rest = remainder;
    }
    Ok((data.len() - rest.len()) as u32)
}
