//! Transfers of host devices (xHCI 1.1, 4.10 and 4.11).
//!
//! A transfer descriptor (TD) stays at the head of its ring until it has ended, and is sent in parts, one at a time. It
//! is read again for each result, so a pipe stores only a byte count. A driver that changes a running TD corrupts only
//! its own data.

use serde::{Deserialize, Serialize};

use super::context::{Endpoint, EndpointState};
use super::controller::Controller;
use super::ring::{Ring, TrbBudget};
use super::td::{TdKind, TransferDescriptor};
use super::transfer::Pipe;
use super::trb::{CompletionCode, Fault, Trb};
use crate::devices::usb::Setup;
use crate::devices::usb::host::link::DeviceLink;
use crate::devices::usb::host::{DIRECTION_IN, Transfer, TransferResult, TransferStatus};
use crate::memory::GuestMemory;

/// The largest part of a TD. All usbfs users of a host share 16 MiB by default.
const MAX_PART_BYTES: usize = 128 << 10;

/// An endpoint of a host device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PassthroughPipe {
    pub endpoint: Endpoint,
    is_control: bool,
    max_packet: u16,
    /// The bytes of the first TD that were transferred.
    transferred: u32,
    /// The first TD cannot be retried. After an error, the host's controller has reset its data toggle, so a retry
    /// could lose a packet unnoticed.
    has_failed: bool,
}

impl PassthroughPipe {
    pub(crate) fn new(endpoint: Endpoint, is_control: bool, max_packet: u16) -> Self {
        Self { endpoint, is_control, max_packet, transferred: 0, has_failed: false }
    }

    pub(crate) fn fail(&mut self) {
        self.has_failed = true;
    }

    /// Called when the dequeue pointer moves.
    pub(crate) fn clear_progress(&mut self) {
        (self.transferred, self.has_failed) = (0, false);
    }

    fn packet_bytes(&self) -> usize {
        self.max_packet.max(1).into()
    }

    /// The first TD, and the position after it.
    fn peek_td(
        &self,
        pipe: Pipe,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<(TransferDescriptor, Ring)>, Fault> {
        let mut ring = self.endpoint.ring;
        Ok(TransferDescriptor::read(&mut ring, pipe, self.is_control, memory, budget)?.map(|td| (td, ring)))
    }

    /// The event that reports the progress of a stopped TD to the driver.
    pub(crate) fn stopped_event(
        &self,
        pipe: Pipe,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<Trb>, Fault> {
        Ok(self.peek_td(pipe, memory, budget)?.map(|(td, _)| td.error_event(CompletionCode::Stopped, self.transferred)))
    }

    fn complete(&mut self, td: &TransferDescriptor, next_position: Ring) -> Vec<Trb> {
        self.endpoint.ring = next_position;
        td.completion_events(std::mem::take(&mut self.transferred))
    }

    fn halt(&mut self, td: &TransferDescriptor, code: CompletionCode) -> Vec<Trb> {
        (self.endpoint.state, self.endpoint.is_doorbell_pending) = (EndpointState::Halted, false);
        vec![td.error_event(code, self.transferred)]
    }

    /// Submits the next part of the first TD. Returns its events instead if it ends without the device.
    fn start(
        &mut self,
        pipe: Pipe,
        device: Option<&DeviceLink>,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<Vec<Trb>>, Fault> {
        let Some((td, next_position)) = self.peek_td(pipe, memory, budget)? else {
            self.endpoint.is_doorbell_pending = false;
            return Ok(None);
        };
        // Linux rewinds to a Link TRB that it finds in the context of a halted endpoint, and so repeats the TD.
        self.endpoint.ring = td.start();
        let (setup, length) = match td.kind {
            TdKind::Empty => return Ok(Some(self.complete(&td, next_position))),
            TdKind::Invalid => return Ok(Some(self.halt(&td, CompletionCode::TrbError))),
            TdKind::Control(setup) => {
                self.clear_progress();
                (Some(setup), Setup::from(setup).length.into())
            }
            TdKind::Normal => {
                // A part that ended within a packet would end the transfer for the device.
                let limit = MAX_PART_BYTES - MAX_PART_BYTES % self.packet_bytes();
                (None, limit.min(td.bytes().saturating_sub(self.transferred) as usize))
            }
        };
        let Some(device) = device.filter(|_| !self.has_failed) else {
            return Ok(Some(self.halt(&td, CompletionCode::TransactionError)));
        };
        let (_, endpoint_id) = pipe;
        let endpoint_address = endpoint_id >> 1 | if td.is_in() { DIRECTION_IN } else { 0 };
        let mut transfer = Transfer { pipe: endpoint_id, endpoint_address, setup, buffer: vec![0; length] };
        if !td.is_in() {
            td.gather(self.transferred, &mut transfer.buffer, memory)?;
        }
        device.submit(transfer);
        Ok(None)
    }

    /// Applies the result of a part. Returns the events, if the TD has ended.
    fn finish(&mut self, pipe: Pipe, result: TransferResult, memory: &GuestMemory) -> Result<Vec<Trb>, Fault> {
        let TransferResult { transfer, status, length } = result;
        let Some((td, next_position)) = self.peek_td(pipe, memory, &mut TrbBudget::default())? else {
            return Ok(Vec::new());
        };
        if transfer.is_in() {
            td.scatter(self.transferred, &transfer.buffer[..length], memory)?;
        }
        self.transferred = self.transferred.saturating_add(length as u32);
        let is_full = self.transferred >= td.bytes();
        let has_ended = match status {
            TransferStatus::Completed => self.is_control || is_full || length < transfer.buffer.len(),
            // The last packet can arrive during the cancellation.
            TransferStatus::Canceled => {
                let is_short = transfer.is_in() && !length.is_multiple_of(self.packet_bytes());
                !self.is_control && length > 0 && (is_full || is_short)
            }
            TransferStatus::Stalled => return Ok(self.halt(&td, CompletionCode::Stall)),
            TransferStatus::Babble => return Ok(self.halt(&td, CompletionCode::Babble)),
            TransferStatus::Failed => {
                self.fail();
                return Ok(self.halt(&td, CompletionCode::TransactionError));
            }
        };
        Ok(if has_ended { self.complete(&td, next_position) } else { Vec::new() })
    }
}

impl Controller {
    /// Applies the devices' results.
    pub(super) fn finish_passthrough_transfers(&mut self, memory: &GuestMemory) -> Result<(), Fault> {
        for pipe @ (_, endpoint_id) in self.active_passthrough_pipes() {
            self.step_passthrough_pipe(pipe, memory, |state, device| {
                let result = device.and_then(|device| device.take_result(endpoint_id));
                result.map(|result| state.finish(pipe, result, memory)).transpose()
            })?;
        }
        Ok(())
    }

    /// Gives each idle pipe its next transfer.
    pub(super) fn start_passthrough_transfers(&mut self, memory: &GuestMemory) -> Result<(), Fault> {
        for pipe @ (_, endpoint_id) in self.active_passthrough_pipes() {
            let mut budget = TrbBudget::default();
            while self.step_passthrough_pipe(pipe, memory, |state, device| match device {
                Some(device) if !device.is_idle(endpoint_id) => Ok(None),
                _ => state.start(pipe, device, memory, &mut budget),
            })? {}
        }
        Ok(())
    }

    fn active_passthrough_pipes(&self) -> Vec<Pipe> {
        let mut active = Vec::new();
        for (slot_id, slot) in &self.slots {
            let pipes =
                slot.passthrough.iter().flat_map(|host| &host.pipes).filter(|(_, pipe)| pipe.endpoint.is_active());
            active.extend(pipes.map(|(endpoint, _)| (*slot_id, *endpoint)));
        }
        active
    }

    /// Runs `step` if the event ring has space, and posts its events. Returns whether the pipe can take another step.
    fn step_passthrough_pipe(
        &mut self,
        (slot, endpoint_id): Pipe,
        memory: &GuestMemory,
        step: impl FnOnce(&mut PassthroughPipe, Option<&DeviceLink>) -> Result<Option<Vec<Trb>>, Fault>,
    ) -> Result<bool, Fault> {
        let has_space = self.flush_events(memory)?;
        let Some(slot) = self.slots.get_mut(&slot).filter(|_| has_space) else { return Ok(false) };
        let (output, device) =
            (slot.output_contexts(memory), slot.passthrough.as_ref().and_then(|host| host.device.clone()));
        let Some(pipe) = slot.passthrough_pipe(endpoint_id) else { return Ok(false) };
        let Some(events) = step(pipe, device.as_deref())? else { return Ok(false) };
        output.write_endpoint_state(endpoint_id, &pipe.endpoint)?;
        let is_active = pipe.endpoint.is_active();
        self.deferred_events.extend(events);
        Ok(self.flush_events(memory)? && is_active)
    }
}
