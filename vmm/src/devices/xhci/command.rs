//! Commands, by which the driver enables slots and endpoints (xHCI 1.1, 4.6).

use super::context::{CONTROL_ENDPOINT, Contexts, Endpoint, EndpointState, REPORT_ENDPOINT, SLOT, SlotState};
use super::controller::{Controller, Slot};
use super::host_transfer::PassthroughPipe;
use super::port::TABLET_PORT;
use super::ring::{Ring, TrbBudget};
use super::trb::{CompletionCode, Fault, Trb, flag, kind, load};
use crate::memory::GuestMemory;

const CONTEXT_POINTER_RESERVED_BITS: u64 = 0x3f;

type CommandResult = Result<CompletionCode, Fault>;
/// A completion code with its slot.
type SlotResult = Result<(CompletionCode, u8), Fault>;

/// The add and drop flags of the slot context, the default pipe and the report endpoint.
const FLAG_SLOT: u32 = 1 << SLOT;
const FLAG_CONTROL: u32 = 1 << CONTROL_ENDPOINT;
const FLAG_REPORTS: u32 = 1 << REPORT_ENDPOINT;

impl Controller {
    /// Executes a command. Returns its completion code and slot.
    pub(super) fn execute(&mut self, trb: Trb, memory: &GuestMemory, budget: &mut TrbBudget) -> SlotResult {
        let slot_id = trb.slot();
        match trb.kind() {
            kind::NO_OP_COMMAND => return Ok((CompletionCode::Success, 0)),
            kind::ENABLE_SLOT => return Ok(self.enable_slot()),
            kind::DISABLE_SLOT if self.slots.contains_key(&slot_id) => {
                self.disable_slot(slot_id, memory)?;
                return Ok((CompletionCode::Success, slot_id));
            }
            _ => {}
        }
        let Some(slot) = self.slots.get_mut(&slot_id) else {
            return Ok((CompletionCode::SlotNotEnabled, slot_id));
        };
        let code = match trb.kind() {
            kind::ADDRESS_DEVICE => self.address_device(slot_id, trb, memory)?,
            kind::CONFIGURE_ENDPOINT if slot.passthrough.is_some() => {
                return Ok((slot.configure_passthrough(trb, memory)?, slot_id));
            }
            kind::CONFIGURE_ENDPOINT => slot.configure(trb, memory)?,
            kind::EVALUATE_CONTEXT => slot.evaluate(trb, memory)?,
            kind::RESET_DEVICE => slot.reset(memory)?,
            kind::RESET_ENDPOINT => slot.update_endpoint(trb.endpoint(), memory, |endpoint| endpoint.reset())?,
            kind::SET_DEQUEUE => slot.set_dequeue(trb, memory)?,
            kind::STOP_ENDPOINT => self.stop_endpoint(slot_id, trb.endpoint(), memory, budget)?,
            _ => CompletionCode::TrbError,
        };
        Ok((code, slot_id))
    }

    fn enable_slot(&mut self) -> (CompletionCode, u8) {
        let Some(slot_id) = (1..=self.enabled_slot_count()).find(|slot_id| !self.slots.contains_key(slot_id)) else {
            return (CompletionCode::NoSlots, 0);
        };
        self.slots.insert(slot_id, Slot::default());
        (CompletionCode::Success, slot_id)
    }

    fn remove_slot(&mut self, slot_id: u8) -> Option<Slot> {
        let mut slot = self.slots.remove(&slot_id)?;
        if let Some(passthrough) = &mut slot.passthrough {
            passthrough.release_device();
        }
        Some(slot)
    }

    fn disable_slot(&mut self, slot_id: u8, memory: &GuestMemory) -> Result<(), Fault> {
        match self.remove_slot(slot_id) {
            Some(slot) if slot.state != SlotState::Disabled => {
                slot.output_contexts(memory).write_slot_state(SlotState::Disabled, 0)
            }
            _ => Ok(()),
        }
    }

    fn address_device(&mut self, slot_id: u8, trb: Trb, memory: &GuestMemory) -> CommandResult {
        let (_, input) = Contexts::input(memory, trb.parameter)?;
        let port = input.root_port()?;
        let passthrough = port.and_then(|port| self.address_passthrough_device(port));
        if passthrough.is_none() && (port != Some(TABLET_PORT) || !self.tablet_port.is_enabled) {
            return Ok(CompletionCode::TransactionError);
        }
        let dcbaa_entry = self.dcbaa_pointer.wrapping_add(u64::from(slot_id) * 8);
        let context_address = u64::from_le_bytes(load(memory, dcbaa_entry)?) & !CONTEXT_POINTER_RESERVED_BITS;
        let sets_address = !trb.has(flag::BLOCK_SET_ADDRESS);
        let mut slot = Slot {
            state: if sets_address { SlotState::Addressed } else { SlotState::Default },
            context_address,
            control: Endpoint {
                state: EndpointState::Running,
                ring: input.ring(CONTROL_ENDPOINT)?,
                is_doorbell_pending: false,
            },
            report_endpoint: Endpoint::default(),
            passthrough,
        };
        let output = slot.output_contexts(memory);
        output.copy(&input, SLOT)?;
        output.copy(&input, CONTROL_ENDPOINT)?;
        output.write_endpoint_state(CONTROL_ENDPOINT, &slot.control)?;
        // Any address works, because no packet carries it.
        output.write_slot_state(slot.state, if sets_address { slot_id } else { 0 })?;
        match &mut slot.passthrough {
            Some(passthrough) => {
                _ = passthrough
                    .pipes
                    .insert(CONTROL_ENDPOINT, PassthroughPipe::new(std::mem::take(&mut slot.control), true, 0))
            }
            None => self.tablet_slot = Some(slot_id),
        }
        self.remove_slot(slot_id);
        self.slots.insert(slot_id, slot);
        Ok(CompletionCode::Success)
    }

    /// Stops an endpoint. A waiting transfer gets a Stopped event and stays in the ring.
    fn stop_endpoint(
        &mut self,
        slot_id: u8,
        endpoint: u8,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> CommandResult {
        let Some(slot) = self.slots.get_mut(&slot_id) else { return Ok(CompletionCode::SlotNotEnabled) };
        let mut pending_ring = None;
        let code = slot.update_endpoint(endpoint, memory, |endpoint| {
            if endpoint.state != EndpointState::Running {
                return CompletionCode::ContextState;
            }
            pending_ring = endpoint.is_doorbell_pending.then_some(endpoint.ring);
            (endpoint.state, endpoint.is_doorbell_pending) = (EndpointState::Stopped, false);
            CompletionCode::Success
        })?;
        if let Some(pipe) = slot.passthrough_pipe(endpoint).filter(|_| pending_ring.is_some()) {
            if let Some(event) = pipe.stopped_event((slot_id, endpoint), memory, budget)? {
                self.post_event(event, memory)?;
            }
            return Ok(code);
        }
        let next = pending_ring.map(|mut ring: Ring| ring.next_trb(memory, budget)).transpose()?.flatten();
        if let Some((trb_address, trb)) = next {
            let residual_bytes = trb.buffer_bytes().unwrap_or_default();
            self.post_transfer_event(
                (slot_id, endpoint),
                CompletionCode::Stopped,
                trb_address,
                residual_bytes,
                memory,
            )?;
        }
        Ok(code)
    }
}

impl Default for Slot {
    fn default() -> Self {
        let (control, report_endpoint) = (Endpoint::default(), Endpoint::default());
        Self { state: SlotState::Disabled, context_address: 0, control, report_endpoint, passthrough: None }
    }
}

impl Slot {
    pub(super) fn output_contexts<'a>(&self, memory: &'a GuestMemory) -> Contexts<'a> {
        Contexts::output(memory, self.context_address)
    }

    /// Returns an endpoint if the driver has enabled it.
    pub(super) fn endpoint(&mut self, endpoint_id: u8) -> Option<&mut Endpoint> {
        let endpoint = match endpoint_id {
            _ if self.passthrough.is_some() => &mut self.passthrough_pipe(endpoint_id)?.endpoint,
            CONTROL_ENDPOINT => &mut self.control,
            REPORT_ENDPOINT => &mut self.report_endpoint,
            _ => return None,
        };
        (endpoint.state != EndpointState::Disabled).then_some(endpoint)
    }

    /// Modifies an endpoint and writes its new state to the output context.
    pub(super) fn update_endpoint(
        &mut self,
        endpoint_id: u8,
        memory: &GuestMemory,
        change: impl FnOnce(&mut Endpoint) -> CompletionCode,
    ) -> CommandResult {
        let output = self.output_contexts(memory);
        let Some(endpoint) = self.endpoint(endpoint_id) else {
            return Ok(CompletionCode::EndpointNotEnabled);
        };
        let code = change(endpoint);
        output.write_endpoint_state(endpoint_id, endpoint)?;
        Ok(code)
    }

    /// Handles an endpoint's doorbell.
    pub(super) fn ring_doorbell(&mut self, endpoint_id: u8, memory: &GuestMemory) -> Result<(), Fault> {
        let Some(endpoint) = self.endpoint(endpoint_id) else { return Ok(()) };
        // Linux rings all endpoints when a port resumes, even if no report transfer is queued.
        let mut ring = endpoint.ring;
        let is_rung = endpoint_id == CONTROL_ENDPOINT || ring.next_trb(memory, &mut TrbBudget::default())?.is_some();
        match endpoint.state {
            EndpointState::Running => endpoint.is_doorbell_pending |= is_rung,
            EndpointState::Stopped => {
                (endpoint.state, endpoint.is_doorbell_pending) = (EndpointState::Running, is_rung);
                let endpoint = *endpoint;
                self.output_contexts(memory).write_endpoint_state(endpoint_id, &endpoint)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn set_dequeue(&mut self, trb: Trb, memory: &GuestMemory) -> CommandResult {
        let code =
            self.update_endpoint(trb.endpoint(), memory, |endpoint| endpoint.set_dequeue_pointer(trb.parameter))?;
        if let Some(pipe) = self.passthrough_pipe(trb.endpoint()).filter(|_| code == CompletionCode::Success) {
            pipe.clear_progress();
        }
        Ok(code)
    }

    fn configure(&mut self, trb: Trb, memory: &GuestMemory) -> CommandResult {
        if !matches!(self.state, SlotState::Addressed | SlotState::Configured) {
            return Ok(CompletionCode::ContextState);
        }
        let output = self.output_contexts(memory);
        let ([drop_flags, add_flags], input) = match trb.has(flag::DECONFIGURE) {
            true => ([FLAG_REPORTS, 0], output),
            false => Contexts::input(memory, trb.parameter)?,
        };
        if add_flags & !(FLAG_SLOT | FLAG_CONTROL | FLAG_REPORTS) != 0 {
            // The tablet has no such endpoint.
            return Ok(CompletionCode::TrbError);
        }
        if drop_flags & FLAG_REPORTS != 0 {
            self.report_endpoint = Endpoint::default();
        }
        if add_flags & FLAG_REPORTS != 0 {
            output.copy(&input, REPORT_ENDPOINT)?;
            self.report_endpoint = Endpoint {
                state: EndpointState::Running,
                ring: input.ring(REPORT_ENDPOINT)?,
                is_doorbell_pending: false,
            };
        }
        if add_flags & FLAG_SLOT != 0 {
            output.copy_context_entries(&input)?;
        }
        let has_reports = self.report_endpoint.state != EndpointState::Disabled;
        self.state = if has_reports { SlotState::Configured } else { SlotState::Addressed };
        output.write_endpoint_state(REPORT_ENDPOINT, &self.report_endpoint)?;
        output.write_slot_state(self.state, trb.slot())?;
        Ok(CompletionCode::Success)
    }

    fn evaluate(&mut self, trb: Trb, memory: &GuestMemory) -> CommandResult {
        if self.state == SlotState::Disabled {
            return Ok(CompletionCode::ContextState);
        }
        let ([_, add_flags], input) = Contexts::input(memory, trb.parameter)?;
        for context_index in [SLOT, CONTROL_ENDPOINT] {
            if add_flags & 1 << context_index != 0 {
                self.output_contexts(memory).evaluate(&input, context_index)?;
            }
        }
        Ok(CompletionCode::Success)
    }

    /// Handles Reset Device.
    fn reset(&mut self, memory: &GuestMemory) -> CommandResult {
        if self.state == SlotState::Disabled {
            return Ok(CompletionCode::ContextState);
        }
        (self.state, self.report_endpoint) = (SlotState::Default, Endpoint::default());
        let output = self.output_contexts(memory);
        match &mut self.passthrough {
            Some(passthrough) => passthrough.drop_pipes(u32::MAX, &output)?,
            None => output.write_endpoint_state(REPORT_ENDPOINT, &self.report_endpoint)?,
        }
        output.write_slot_state(self.state, 0)?;
        Ok(CompletionCode::Success)
    }
}

impl Endpoint {
    fn reset(&mut self) -> CompletionCode {
        if self.state != EndpointState::Halted {
            return CompletionCode::ContextState;
        }
        self.state = EndpointState::Stopped;
        CompletionCode::Success
    }

    fn set_dequeue_pointer(&mut self, pointer: u64) -> CompletionCode {
        if self.state != EndpointState::Stopped {
            return CompletionCode::ContextState;
        }
        self.ring = Ring::from_pointer(pointer);
        CompletionCode::Success
    }
}
