//! The event ring and its interrupter (xHCI 1.1, 4.9.4 and 4.17).
//!
//! No event is lost: the controller defers work that would post one while the ring is full
//! ([`Interrupter::has_space`]), and continues when the driver has consumed some.

use serde::{Deserialize, Serialize};

use super::trb::{Fault, TRB_BYTES, Trb, load};
use crate::memory::GuestMemory;

/// Register offsets within the interrupter.
mod register {
    pub(crate) const MANAGEMENT: u64 = 0x00;
    pub(crate) const MODERATION: u64 = 0x04;
    pub(crate) const TABLE_ENTRIES: u64 = 0x08;
    pub(crate) const TABLE: u64 = 0x10;
    pub(crate) const TABLE_HIGH: u64 = 0x14;
    pub(crate) const DEQUEUE: u64 = 0x18;
    pub(crate) const DEQUEUE_HIGH: u64 = 0x1c;
}

const IS_PENDING: u32 = 1 << 0;
const IS_ENABLED: u32 = 1 << 1;
/// Event handler busy, in the dequeue pointer register.
const IS_BUSY: u32 = 1 << 3;
const DEFAULT_MODERATION: u32 = 4000;
/// The limits on the number of ring entries (6.5).
const MIN_ENTRIES: u32 = 16;
const MAX_ENTRIES: u32 = 4096;

/// The ring's location and enqueue position, read when the first event is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EventRingPosition {
    base: u64,
    entries: u32,
    /// The entry to write next.
    next: u32,
    cycle: bool,
}

impl EventRingPosition {
    fn address(&self, entry: u32) -> u64 {
        self.base.wrapping_add(u64::from(entry) * TRB_BYTES)
    }
}

/// The interrupter. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interrupter {
    is_enabled: bool,
    is_pending: bool,
    /// Only stored for the driver, because human input is slower than any moderation limit.
    moderation: u32,
    table_entries: u32,
    table: u64,
    dequeue: u64,
    /// An interrupt was sent, and the driver has not yet reported that it has handled the events.
    is_busy: bool,
    #[serde(rename = "place")]
    position: Option<EventRingPosition>,
}

impl Default for Interrupter {
    fn default() -> Self {
        Self {
            is_enabled: false,
            is_pending: false,
            moderation: DEFAULT_MODERATION,
            table_entries: 0,
            table: 0,
            dequeue: 0,
            is_busy: false,
            position: None,
        }
    }
}

pub fn set_half(address: &mut u64, is_high: bool, value: u32) {
    let shift = if is_high { 32 } else { 0 };
    *address = *address & !(u64::from(u32::MAX) << shift) | u64::from(value) << shift;
}

impl Interrupter {
    pub fn read(&self, register: u64) -> u32 {
        match register {
            register::MANAGEMENT => u32::from(self.is_pending) | if self.is_enabled { IS_ENABLED } else { 0 },
            register::MODERATION => self.moderation,
            register::TABLE_ENTRIES => self.table_entries,
            register::TABLE => self.table as u32,
            register::TABLE_HIGH => (self.table >> 32) as u32,
            register::DEQUEUE => self.dequeue as u32 | if self.is_busy { IS_BUSY } else { 0 },
            register::DEQUEUE_HIGH => (self.dequeue >> 32) as u32,
            _ => 0,
        }
    }

    pub fn write(&mut self, register: u64, value: u32) {
        match register {
            register::MANAGEMENT => {
                self.is_enabled = value & IS_ENABLED != 0;
                self.is_pending &= value & IS_PENDING == 0;
            }
            register::MODERATION => self.moderation = value,
            register::TABLE_ENTRIES => self.table_entries = value & 0xffff,
            register::TABLE | register::TABLE_HIGH => {
                let is_high = register == register::TABLE_HIGH;
                set_half(&mut self.table, is_high, if is_high { value } else { value & !0x3f });
                self.position = None;
            }
            register::DEQUEUE => {
                set_half(&mut self.dequeue, false, value & !0xf);
                if value & IS_BUSY != 0 {
                    self.is_busy = false;
                    self.retrigger();
                }
            }
            register::DEQUEUE_HIGH => set_half(&mut self.dequeue, true, value),
            _ => {}
        }
    }

    /// Interrupts again if there are unread events, which may have arrived just after the driver checked.
    fn retrigger(&mut self) {
        if self.position.is_some_and(|position| position.address(position.next) != self.dequeue) {
            self.interrupt();
        }
    }

    fn interrupt(&mut self) {
        self.is_pending |= !std::mem::replace(&mut self.is_busy, true);
    }

    /// Whether an interrupt must be sent now. Sending an MSI clears the pending flag.
    pub fn take_interrupt(&mut self) -> bool {
        self.is_enabled && std::mem::take(&mut self.is_pending)
    }

    /// The level of INTx, which stays asserted until the driver clears the pending flag (4.17.3).
    pub(super) fn is_interrupting(&self) -> bool {
        self.is_enabled && self.is_pending
    }

    /// Whether the ring has space for this many events.
    pub fn has_space(&mut self, event_count: u32, memory: &GuestMemory) -> Result<bool, Fault> {
        let position = match self.position {
            Some(position) => position,
            None if self.table_entries == 0 => return Ok(false),
            None => *self.position.insert(self.read_segment(memory)?),
        };
        let unread = self.dequeue.wrapping_sub(position.base) / TRB_BYTES;
        // A dequeue pointer outside the ring means that the driver is not ready yet.
        let Some(dequeue_index) = u32::try_from(unread).ok().filter(|unread| *unread < position.entries) else {
            return Ok(false);
        };
        let unread = (position.next + position.entries - dequeue_index) % position.entries;
        Ok(unread + event_count < position.entries)
    }

    fn read_segment(&self, memory: &GuestMemory) -> Result<EventRingPosition, Fault> {
        let [a, b, c, d, e, f, g, h, entries @ ..] = load::<12>(memory, self.table)?;
        let entries = u32::from_le_bytes(entries) & 0xffff;
        if !(MIN_ENTRIES..=MAX_ENTRIES).contains(&entries) {
            return Err(Fault::EventRing(entries));
        }
        Ok(EventRingPosition {
            base: u64::from_le_bytes([a, b, c, d, e, f, g, h]) & !0x3f,
            entries,
            next: 0,
            cycle: true,
        })
    }

    /// Posts an event. The caller has checked for space.
    pub fn post_event(&mut self, event: Trb, memory: &GuestMemory) -> Result<(), Fault> {
        let Some(position) = &mut self.position else { return Ok(()) };
        event.store(memory, position.address(position.next), position.cycle)?;
        position.next = (position.next + 1) % position.entries;
        position.cycle ^= position.next == 0;
        self.interrupt();
        Ok(())
    }

    /// Called after a restore. An interrupt in transit was lost, so it is raised again.
    pub fn resume(&mut self) {
        self.is_busy = false;
        self.retrigger();
    }

    /// Validates an untrusted saved state. `None` if the ring is invalid.
    pub fn validated(self) -> Option<Self> {
        let is_valid = |position: EventRingPosition| {
            (MIN_ENTRIES..=MAX_ENTRIES).contains(&position.entries) && position.next < position.entries
        };
        self.position.is_none_or(is_valid).then_some(self)
    }
}
