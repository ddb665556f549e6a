//! The xHCI controller's registers and the effects of writing them. All work is bounded, and none blocks.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::context::{Endpoint, SlotState};
use super::event::{Interrupter, set_half};
use super::host_command::PassthroughSlot;
use super::port::{EMPTY_PORT, PORTS, PassthroughPort, Port, TABLET_PORT};
use super::registers::{Register, decode, operational};
use super::ring::{MAX_TRBS, Ring, TrbBudget};
use super::trb::{CompletionCode, Fault, Trb, kind};
use super::{SLOTS, XhciError};
use crate::devices::usb::Tablet;
use crate::memory::GuestMemory;
use crate::vnc::input::PointerEvent;

const PORT_ID_SHIFT: u32 = 24;
const SLOT_ID_SHIFT: u32 = 24;

const FRAME_INDEX_MASK: u32 = 0x3fff;
const POINTER_LOW_MASK: u32 = !0x3f;

/// Bits of the command register.
mod command {
    pub(crate) const RUN: u32 = 1 << 0;
    pub(crate) const RESET: u32 = 1 << 1;
    pub(crate) const INTERRUPTS: u32 = 1 << 2;
    pub(crate) const SAVE: u32 = 1 << 8;
    pub(crate) const RESTORE: u32 = 1 << 9;
    /// Run, interrupts, and two bits that are only stored for the driver.
    pub(crate) const STORED_BITS: u32 = 0xc0d;
}

/// Bits of the status register.
mod status {
    pub(crate) const HALTED: u32 = 1 << 0;
    pub(crate) const EVENT: u32 = 1 << 3;
    pub(crate) const PORT_CHANGED: u32 = 1 << 4;
    pub(crate) const SAVE_RESTORE_ERROR: u32 = 1 << 10;
    pub(crate) const CONTROLLER_ERROR: u32 = 1 << 12;
    /// The write-1-to-clear bits.
    pub(crate) const WRITE_1_TO_CLEAR: u32 = EVENT | PORT_CHANGED | SAVE_RESTORE_ERROR;
    pub(crate) const ALL: u32 = WRITE_1_TO_CLEAR | CONTROLLER_ERROR;
}

/// Bits of the command ring's register.
const STOP_OR_ABORT: u32 = 3 << 1;
const COMMAND_RING_RUNNING: u32 = 1 << 3;
/// The most events that one command or control transfer generates.
const MAX_EVENTS_PER_OPERATION: u32 = 3;

/// A slot that the driver has enabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Slot {
    pub state: SlotState,
    /// The address of the output contexts. Unset until the device is addressed.
    #[serde(rename = "contexts")]
    pub context_address: u64,
    pub control: Endpoint,
    #[serde(rename = "reports")]
    pub report_endpoint: Endpoint,
    /// Set for a host device, which does not use the two endpoints above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "host")]
    pub passthrough: Option<PassthroughSlot>,
}

/// The controller with its device. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Controller {
    command: u32,
    /// The event bits of the status register.
    #[serde(rename = "events")]
    status: u32,
    notifications: u32,
    #[serde(rename = "commands")]
    pub(super) command_ring: Ring,
    #[serde(rename = "commands_run")]
    is_command_ring_running: bool,
    /// The driver has requested a command ring stop, whose event has not been posted yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "commands_end")]
    is_stop_requested: bool,
    /// The driver has rung the command doorbell. The commands may already be done.
    has_commands: bool,
    /// The address of the device context base address array.
    #[serde(rename = "contexts")]
    pub(super) dcbaa_pointer: u64,
    configure: u32,
    frame: u32,
    interrupter: Interrupter,
    #[serde(rename = "port")]
    pub(super) tablet_port: Port,
    pub(super) slots: BTreeMap<u8, Slot>,
    /// The slot that last addressed the tablet. The tablet responds to no other.
    #[serde(rename = "owner")]
    pub(super) tablet_slot: Option<u8>,
    pub(super) tablet: Tablet,
    /// By root port number. Empty before version 3 of the machine types.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "host_ports")]
    pub(super) passthrough_ports: BTreeMap<u8, PassthroughPort>,
    /// The events of one transfer that did not fit into the event ring. All other work waits for them.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) deferred_events: VecDeque<Trb>,
}

impl Default for Controller {
    fn default() -> Self {
        Self::with_tablet(Tablet::default())
    }
}

impl Controller {
    fn with_tablet(tablet: Tablet) -> Self {
        Self {
            command: 0,
            status: 0,
            notifications: 0,
            command_ring: Ring::default(),
            is_command_ring_running: false,
            is_stop_requested: false,
            has_commands: false,
            dcbaa_pointer: 0,
            configure: 0,
            frame: 0,
            interrupter: Interrupter::default(),
            tablet_port: Port::default(),
            slots: BTreeMap::new(),
            tablet_slot: None,
            tablet,
            passthrough_ports: BTreeMap::new(),
            deferred_events: VecDeque::new(),
        }
    }

    fn reset(&mut self) {
        self.tablet.reset();
        let tablet = std::mem::take(&mut self.tablet);
        self.reset_with(tablet);
    }

    pub(super) fn reset_with(&mut self, tablet: Tablet) {
        self.passthrough_ports.values_mut().for_each(PassthroughPort::reset);
        *self = Self { passthrough_ports: std::mem::take(&mut self.passthrough_ports), ..Self::with_tablet(tablet) };
    }

    fn register(&self, offset: u64) -> Register {
        decode(offset, PORTS + self.passthrough_ports.len() as u8)
    }

    pub(super) fn is_running(&self) -> bool {
        self.command & command::RUN != 0
    }

    // -- registers

    pub fn read(&mut self, offset: u64) -> u32 {
        match self.register(offset) {
            Register::Capability(value) => value,
            Register::Operational(relative) => self.read_operational(relative),
            Register::Port(TABLET_PORT) => self.tablet_port.read(),
            Register::Port(number) => self.passthrough_ports.get(&number).map_or(EMPTY_PORT, PassthroughPort::read),
            // Only isochronous transfers use the frame index, and there are none, so it just has to advance.
            Register::FrameIndex => {
                self.frame = (self.frame + 1) & FRAME_INDEX_MASK;
                self.frame
            }
            Register::Interrupter(relative) => self.interrupter.read(relative),
            Register::Doorbell(_) | Register::Nothing => 0,
        }
    }

    fn read_operational(&self, offset: u64) -> u32 {
        match offset {
            operational::COMMAND => self.command,
            operational::STATUS => self.status | if self.is_running() { 0 } else { status::HALTED },
            // 4 KiB.
            operational::PAGE_SIZE => 1,
            operational::NOTIFICATIONS => self.notifications,
            operational::COMMAND_RING if self.is_command_ring_running => COMMAND_RING_RUNNING,
            operational::CONTEXTS => self.dcbaa_pointer as u32,
            operational::CONTEXTS_HIGH => (self.dcbaa_pointer >> 32) as u32,
            operational::CONFIGURE => self.configure,
            _ => 0,
        }
    }

    pub fn write(&mut self, offset: u64, value: u32, memory: &GuestMemory) {
        match self.register(offset) {
            Register::Operational(register_offset) => self.write_operational(register_offset, value),
            Register::Port(TABLET_PORT) => {
                if self.tablet_port.write(value) {
                    self.tablet.reset();
                }
                // Changes on a halted controller are not reported later, because Linux before 5.19 loses an interrupt
                // that arrives while it starts the controller.
                self.tablet_port.has_pending_event &= self.is_running();
            }
            Register::Port(number) if self.passthrough_ports.contains_key(&number) => {
                self.write_passthrough_port(number, value)
            }
            Register::Interrupter(register_offset) => self.interrupter.write(register_offset, value),
            Register::Doorbell(slot) => {
                let doorbell_result = self.ring_doorbell(slot, value as u8, memory);
                self.halt_on_fault(doorbell_result);
            }
            Register::Port(_) | Register::Capability(_) | Register::FrameIndex | Register::Nothing => return,
        }
        self.process(memory);
    }

    fn write_operational(&mut self, offset: u64, value: u32) {
        match offset {
            operational::COMMAND => self.write_command(value),
            operational::STATUS => self.status &= !(value & status::WRITE_1_TO_CLEAR),
            operational::NOTIFICATIONS => self.notifications = value & 0xffff,
            operational::COMMAND_RING if self.is_command_ring_running && value & STOP_OR_ABORT != 0 => {
                self.is_stop_requested = true
            }
            operational::COMMAND_RING if !self.is_command_ring_running => {
                set_half(&mut self.command_ring.next, false, value & POINTER_LOW_MASK);
                self.command_ring.cycle = value & 1 != 0;
            }
            operational::COMMAND_RING_HIGH if !self.is_command_ring_running => {
                set_half(&mut self.command_ring.next, true, value)
            }
            operational::CONTEXTS => set_half(&mut self.dcbaa_pointer, false, value & POINTER_LOW_MASK),
            operational::CONTEXTS_HIGH => set_half(&mut self.dcbaa_pointer, true, value),
            operational::CONFIGURE => self.configure = value & 0xff,
            _ => {}
        }
    }

    fn write_command(&mut self, value: u32) {
        if value & command::RESET != 0 {
            return self.reset();
        }
        // No state is saved for system sleep. A driver that sees the restore error reinitializes.
        if value & command::SAVE != 0 {
            self.status &= !status::SAVE_RESTORE_ERROR;
        }
        if value & command::RESTORE != 0 {
            self.status |= status::SAVE_RESTORE_ERROR;
        }
        self.command = value & command::STORED_BITS;
        if self.status & status::CONTROLLER_ERROR != 0 {
            self.command &= !command::RUN;
        }
        if !self.is_running() {
            self.stop_command_ring();
        }
    }

    fn stop_command_ring(&mut self) {
        (self.is_command_ring_running, self.is_stop_requested, self.has_commands) = (false, false, false);
    }

    fn ring_doorbell(&mut self, slot: u8, target: u8, memory: &GuestMemory) -> Result<(), Fault> {
        match (self.is_running(), self.slots.get_mut(&slot)) {
            (true, Some(slot)) => slot.ring_doorbell(target, memory),
            (true, None) if slot == 0 => {
                (self.is_command_ring_running, self.has_commands) = (true, true);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    // -- work

    /// Processes all pending work and posts its events.
    pub fn process(&mut self, memory: &GuestMemory) {
        if self.is_running() {
            let result = self.try_process(memory);
            self.halt_on_fault(result);
        }
    }

    fn halt_on_fault(&mut self, result: Result<(), Fault>) {
        if let Err(fault) = result {
            tracing::warn!(%fault, "the guest driver caused a USB controller error; the controller needs a reset");
            self.status |= status::CONTROLLER_ERROR;
            self.command &= !command::RUN;
        }
    }

    fn try_process(&mut self, memory: &GuestMemory) -> Result<(), Fault> {
        let mut budget = TrbBudget::default();
        if !self.deferred_events.is_empty() && !self.flush_events(memory)? {
            return Ok(());
        }
        let host_ports = self.passthrough_ports.iter_mut().map(|(number, port)| (*number, &mut port.status));
        for (number, port) in [(TABLET_PORT, &mut self.tablet_port)].into_iter().chain(host_ports) {
            if port.has_pending_event && self.interrupter.has_space(1, memory)? {
                port.has_pending_event = false;
                self.status |= status::PORT_CHANGED | status::EVENT;
                let (port, code) = (u64::from(number) << PORT_ID_SHIFT, CompletionCode::Success.status());
                self.interrupter.post_event(Trb::new(kind::PORT_STATUS_CHANGE, port, code, 0), memory)?;
            }
        }
        self.finish_passthrough_transfers(memory)?;
        if self.is_stop_requested && self.interrupter.has_space(1, memory)? {
            self.stop_command_ring();
            self.post_event(completion(CompletionCode::CommandRingStopped, self.command_ring.next, 0), memory)?;
        }
        while self.has_commands
            && !self.is_stop_requested
            && self.interrupter.has_space(MAX_EVENTS_PER_OPERATION, memory)?
        {
            let Some((trb_address, trb)) = self.command_ring.next_trb(memory, &mut budget)? else {
                self.has_commands = false;
                break;
            };
            if !self.try_prepare_command(trb) {
                self.command_ring.next = trb_address;
                break;
            }
            let (code, slot) = self.execute(trb, memory, &mut budget)?;
            self.post_event(completion(code, trb_address, slot), memory)?;
        }
        for slot in 1..=SLOTS {
            while self.interrupter.has_space(MAX_EVENTS_PER_OPERATION, memory)?
                && self.process_transfer(slot, memory, &mut budget)?
            {}
        }
        self.start_passthrough_transfers(memory)
    }

    /// Posts the deferred events. Returns whether the ring has space for another one.
    pub(super) fn flush_events(&mut self, memory: &GuestMemory) -> Result<bool, Fault> {
        while self.interrupter.has_space(1, memory)? {
            let Some(event) = self.deferred_events.pop_front() else { return Ok(true) };
            self.post_event(event, memory)?;
        }
        Ok(false)
    }

    pub(super) fn post_event(&mut self, event: Trb, memory: &GuestMemory) -> Result<(), Fault> {
        self.status |= status::EVENT;
        self.interrupter.post_event(event, memory)
    }

    /// Whether an interrupt must be sent now.
    pub fn take_interrupt(&mut self) -> bool {
        let is_due = self.command & command::INTERRUPTS != 0 && self.interrupter.take_interrupt();
        // Without this bit, drivers assume that the interrupt is another device's.
        self.status |= if is_due { status::EVENT } else { 0 };
        is_due
    }

    /// The level of INTx, for a driver that does not use MSI.
    pub(super) fn is_interrupting(&self) -> bool {
        self.command & command::INTERRUPTS != 0 && self.interrupter.is_interrupting()
    }

    /// Sets the event interrupt bit, on a rising edge of INTx.
    pub(super) fn flag_interrupt(&mut self) {
        self.status |= status::EVENT;
    }

    /// The number of slots that the driver has configured.
    pub(super) fn enabled_slot_count(&self) -> u8 {
        (self.configure as u8).min(SLOTS)
    }

    // -- the viewer's side

    /// Whether the guest's driver is polling the tablet.
    pub fn is_tablet_polled(&self) -> bool {
        let is_on = self.is_running() && self.tablet_port.is_enabled && self.tablet.is_configured();
        let slot = self.tablet_slot.filter(|_| is_on).and_then(|owner| self.slots.get(&owner));
        slot.is_some_and(|slot| slot.report_endpoint.is_active())
    }

    /// Queues a viewer's pointer event, which [`Self::go_on`] delivers.
    pub fn pointer(&mut self, event: PointerEvent) {
        self.tablet.pointer(event);
    }

    // -- save and restore

    /// Validates an untrusted saved state.
    pub fn checked(mut self) -> Result<Self, XhciError> {
        let interrupter = self.interrupter.validated().ok_or(XhciError::EventRing)?;
        if self.deferred_events.len() > MAX_TRBS as usize {
            return Err(XhciError::EventRing);
        }
        for tablet_port in self.passthrough_ports.values_mut() {
            tablet_port.status = tablet_port.status.clone().sanitized();
        }
        let has_valid_pipes = self.slots.values().flat_map(|slot| &slot.passthrough).all(PassthroughSlot::is_valid);
        if !has_valid_pipes || self.slots.keys().any(|slot| !(1..=SLOTS).contains(slot)) {
            return Err(XhciError::Slots);
        }
        let (command, status) = (self.command & command::STORED_BITS, self.status & status::ALL);
        let (tablet_port, tablet) = (self.tablet_port.sanitized(), self.tablet.validated()?);
        let frame = self.frame & FRAME_INDEX_MASK;
        Ok(Self { command, status, frame, interrupter, tablet_port, tablet, ..self })
    }

    /// Called after a restore. Raises any interrupt that the driver may be waiting for.
    pub fn resume_after_restore(&mut self) {
        self.interrupter.resume();
    }
}

fn completion(code: CompletionCode, command: u64, slot: u8) -> Trb {
    Trb::new(kind::COMMAND_COMPLETION, command, code.status(), u32::from(slot) << SLOT_ID_SHIFT)
}
