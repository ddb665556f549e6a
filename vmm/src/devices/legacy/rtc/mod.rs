//! The CMOS clock (MC146818 at 0x70/0x71) and its 114 bytes of memory.
//!
//! The clock shows the host's time plus an offset, which comes from the VM definition until the guest sets the clock.
//! The offset survives a machine reset and migration, and is lost when the VM shuts down.
//!
//! On machines with firmware the clock raises IRQ 8: [`events`] computes when, and [`timer`] waits for it. A directly
//! booted kernel gets no interrupts and no events.

mod calendar;
mod events;
pub mod timer;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use self::calendar::{DateTime, SECONDS_PER_DAY};
use self::events::{CRYSTAL_HZ, EVENT_FLAGS, EventSettings, Events, RtcInstant};
use crate::bus::PioDevice;
use crate::event_notifier::EventNotifier;
use crate::interrupt::IrqLine;

/// The register that holds the century, which the FADT repeats.
pub const CENTURY: u8 = 0x32;
pub const PORT: u16 = 0x70;
pub const PORTS: u64 = 2;

const SECONDS: u8 = 0x00;
const SECONDS_ALARM: u8 = 0x01;
const MINUTES: u8 = 0x02;
const MINUTES_ALARM: u8 = 0x03;
const HOURS: u8 = 0x04;
const HOURS_ALARM: u8 = 0x05;
const WEEKDAY: u8 = 0x06;
const DAY: u8 = 0x07;
const MONTH: u8 = 0x08;
const YEAR: u8 = 0x09;
const STATUS_A: u8 = 0x0a;
const STATUS_B: u8 = 0x0b;
const STATUS_C: u8 = 0x0c;
const STATUS_D: u8 = 0x0d;
/// 32.768 kHz divider, 1024 Hz rate, as a BIOS sets it.
const A_DEFAULT: u8 = 0x26;
/// Update in progress: set `UPDATE_CYCLES` crystal cycles (244 µs) before the time changes.
const A_UPDATING: u8 = 1 << 7;
const UPDATE_CYCLES: i64 = 8;
const B_24_HOURS: u8 = 1 << 1;
const B_BINARY: u8 = 1 << 2;
/// While set, the clock is stopped and may be written.
const B_SET: u8 = 1 << 7;
/// The battery is good.
const D_VALID: u8 = 1 << 7;
const HOUR_PM_BIT: u8 = 1 << 7;
const INDEX_MASK: u8 = 0x7f;
/// Alarm values from this one up match any hour, minute or second.
const ALARM_WILDCARD: u8 = 0xc0;

/// The maximum offset from the host's clock. The calendar has four digits for the year.
const MAX_OFFSET_SECONDS: u64 = 10_000 * 366 * SECONDS_PER_DAY as u64;

const MEMORY_BYTES: usize = 128;
/// The CMOS offset of the RAM size above 16 MiB: two bytes, in units of 64 KiB.
const RAM_ABOVE_16_MIB: usize = 0x34;

/// The saved state of [`RealTimeClock`]. After a restore, the clock shows the new host's time with the same offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedRealTimeClock {
    /// How far the guest's clock is ahead of the host's.
    offset_seconds: i64,
    /// The time while the clock is stopped (status B, SET).
    #[serde(rename = "held")]
    frozen_time: Option<DateTime>,
    index: u8,
    status_a: u8,
    status_b: u8,
    /// [`MEMORY_BYTES`].
    memory: Vec<u8>,
    /// The unread events of register C. Omitted if zero, so that an older VMM can read the state.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[serde(rename = "happened")]
    pending_flags: u8,
}

fn is_zero(value: &u8) -> bool {
    *value == 0
}

/// A saved clock state that no guest could have produced.
#[derive(Debug, thiserror::Error)]
#[error("invalid saved CMOS clock state: {0}")]
pub struct InvalidRtcState(&'static str);

/// The source of the host's time, in nanoseconds since 1970.
type HostTime = Box<dyn Fn() -> i64 + Send>;

pub struct RealTimeClock {
    host_time: HostTime,
    state: SavedRealTimeClock,
    /// `None` if this machine's clock raises no interrupts.
    interrupts: Option<Interrupts>,
    /// Wakes the thread that waits for the next interrupt.
    timer: Option<Arc<EventNotifier>>,
}

struct Interrupts {
    line: Arc<dyn IrqLine>,
    /// Set from an interrupt until the guest reads register C.
    is_asserted: bool,
    events: Events,
}

impl Default for RealTimeClock {
    fn default() -> Self {
        Self::with_offset(0)
    }
}

impl RealTimeClock {
    /// Creates a clock that is `offset_seconds` ahead of UTC.
    pub fn with_offset(offset_seconds: i64) -> Self {
        let host_time = || {
            let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
            match SystemTime::now().duration_since(UNIX_EPOCH) {
                Ok(since_epoch) => nanos(since_epoch),
                Err(before_epoch) => -nanos(before_epoch.duration()),
            }
        };
        Self::with_host_time(Box::new(host_time), offset_seconds)
    }

    fn with_host_time(host_time: HostTime, offset_seconds: i64) -> Self {
        let state = SavedRealTimeClock {
            offset_seconds,
            frozen_time: None,
            index: 0,
            status_a: A_DEFAULT,
            status_b: B_24_HOURS,
            memory: vec![0; MEMORY_BYTES],
            pending_flags: 0,
        };
        Self { host_time, state, interrupts: None, timer: None }
    }

    /// Resets the clock, keeping its time and memory. `line` is the new machine's interrupt line.
    pub fn reset(&mut self, line: Option<Arc<dyn IrqLine>>) {
        let SavedRealTimeClock { offset_seconds, memory, .. } = self.state.clone();
        let (frozen_time, index, status_a, status_b, event_flags) = (None, 0, A_DEFAULT, B_24_HOURS, 0);
        self.state = SavedRealTimeClock {
            offset_seconds,
            frozen_time,
            index,
            status_a,
            status_b,
            memory,
            pending_flags: event_flags,
        };
        let events = Events::new(self.current_instant(), 0);
        self.interrupts = line.map(|line| Interrupts { line, is_asserted: false, events });
    }

    /// Stores the end of RAM below 4 GiB for firmware, as a BIOS did. UEFI's SMRAM driver reads it only from here.
    pub fn set_ram_end(&mut self, end: u64) {
        let above_16_mib = end.saturating_sub(16 << 20) >> 16;
        self.state.memory[RAM_ABOVE_16_MIB..][..2].copy_from_slice(&(above_16_mib as u16).to_le_bytes());
    }

    pub fn save(&self) -> SavedRealTimeClock {
        let event_flags =
            self.interrupts.as_ref().map_or(self.state.pending_flags, |interrupts| interrupts.events.pending_flags());
        SavedRealTimeClock { pending_flags: event_flags, ..self.state.clone() }
    }

    pub fn restore(&mut self, saved: SavedRealTimeClock) -> Result<(), InvalidRtcState> {
        if saved.offset_seconds.unsigned_abs() > MAX_OFFSET_SECONDS {
            return Err(InvalidRtcState("the offset from the host's time exceeds 10,000 years"));
        }
        if saved.frozen_time.is_some_and(|time| !time.is_valid()) {
            return Err(InvalidRtcState("the date is invalid"));
        }
        if saved.memory.len() != MEMORY_BYTES {
            return Err(InvalidRtcState("the CMOS memory has the wrong size"));
        }
        let event_flags = saved.pending_flags & EVENT_FLAGS;
        self.state = SavedRealTimeClock { index: saved.index & INDEX_MASK, pending_flags: event_flags, ..saved };
        let events = Events::new(self.current_instant(), event_flags);
        if let Some(interrupts) = &mut self.interrupts {
            (interrupts.events, interrupts.is_asserted) = (events, false);
        }
        // A pending interrupt is raised again.
        self.update_interrupt();
        Ok(())
    }

    /// Raises the interrupt if an enabled event has occurred. Returns the time until the next possible one, or `None`
    /// if there can be none before the guest accesses the clock.
    fn update_interrupt(&mut self) -> Option<Duration> {
        let (now, settings) = (self.current_instant(), self.settings());
        let Interrupts { line, is_asserted, events } = self.interrupts.as_mut()?;
        events.advance(now, &settings);
        let was_asserted = std::mem::replace(is_asserted, events.is_interrupting(&settings));
        if *is_asserted
            && !was_asserted
            && let Err(error) = line.trigger()
        {
            tracing::error!(%error, "cannot raise the CMOS clock interrupt");
        }
        events.next_delay(now, &settings)
    }

    /// Raises the interrupt if it is due, and wakes the timer thread for the next one.
    fn rearm(&mut self) {
        if self.update_interrupt().is_some()
            && let Some(timer) = &self.timer
        {
            timer.notify();
        }
    }

    fn current_instant(&self) -> RtcInstant {
        let cycle = i128::from((self.host_time)()) * i128::from(CRYSTAL_HZ) / 1_000_000_000;
        let cycle = i64::try_from(cycle).unwrap_or(i64::MAX);
        let second = match self.state.frozen_time {
            Some(time) => time.to_unix(),
            None => cycle.div_euclid(CRYSTAL_HZ) + self.state.offset_seconds,
        };
        RtcInstant { cycle, second }
    }

    fn settings(&self) -> EventSettings {
        let alarm = |index: u8| Some(self.state.memory[usize::from(index)]).filter(|value| *value < ALARM_WILDCARD);
        EventSettings {
            status_a: self.state.status_a,
            enabled_interrupts: self.state.status_b & EVENT_FLAGS,
            alarm: [
                alarm(HOURS_ALARM).map(|hour| self.decode_hour(hour)),
                alarm(MINUTES_ALARM).map(|minute| self.decode(minute)),
                alarm(SECONDS_ALARM).map(|second| self.decode(second)),
            ],
        }
    }

    /// Whether to report an update in progress, at the end of each second. Only a clock with interrupts does.
    fn is_updating(&self) -> bool {
        let remaining_cycles = CRYSTAL_HZ - self.current_instant().cycle.rem_euclid(CRYSTAL_HZ);
        self.interrupts.is_some() && self.state.frozen_time.is_none() && remaining_cycles <= UPDATE_CYCLES
    }

    fn host_seconds(&self) -> i64 {
        (self.host_time)().div_euclid(1_000_000_000)
    }

    fn now(&self) -> DateTime {
        self.state.frozen_time.unwrap_or_else(|| DateTime::from_unix(self.host_seconds() + self.state.offset_seconds))
    }

    /// Encodes a number as BCD, unless the guest selected binary.
    fn encode(&self, value: u8) -> u8 {
        if self.state.status_b & B_BINARY != 0 { value } else { ((value / 10) << 4) | (value % 10) }
    }

    fn decode(&self, value: u8) -> u8 {
        if self.state.status_b & B_BINARY != 0 {
            value
        } else {
            (value >> 4).wrapping_mul(10).wrapping_add(value & 0xf)
        }
    }

    fn encode_hour(&self, hour: u8) -> u8 {
        if self.state.status_b & B_24_HOURS != 0 {
            return self.encode(hour);
        }
        let hour_12 = if hour.is_multiple_of(12) { 12 } else { hour % 12 };
        self.encode(hour_12) | if hour >= 12 { HOUR_PM_BIT } else { 0 }
    }

    fn decode_hour(&self, value: u8) -> u8 {
        if self.state.status_b & B_24_HOURS != 0 {
            return self.decode(value);
        }
        let hour_12 = self.decode(value & !HOUR_PM_BIT) % 12;
        if value & HOUR_PM_BIT != 0 { hour_12 + 12 } else { hour_12 }
    }

    fn read_register(&mut self, index: u8) -> u8 {
        let now = self.now();
        match index {
            SECONDS => self.encode(now.second),
            MINUTES => self.encode(now.minute),
            HOURS => self.encode_hour(now.hour),
            WEEKDAY => now.weekday(),
            DAY => self.encode(now.day),
            MONTH => self.encode(now.month),
            YEAR => self.encode(now.year.rem_euclid(100) as u8),
            CENTURY => self.encode((now.year / 100).clamp(0, 99) as u8),
            STATUS_A if self.is_updating() => self.state.status_a | A_UPDATING,
            STATUS_A => self.state.status_a,
            STATUS_B => self.state.status_b,
            STATUS_C => self.take_events(),
            STATUS_D => D_VALID,
            other => self.state.memory[usize::from(other & INDEX_MASK)],
        }
    }

    /// Reads and clears register C, which allows the next interrupt.
    fn take_events(&mut self) -> u8 {
        self.update_interrupt();
        let settings = self.settings();
        let Some(interrupts) = &mut self.interrupts else { return 0 };
        interrupts.is_asserted = false;
        let event_flags = interrupts.events.take(&settings);
        self.rearm();
        event_flags
    }

    fn write_register(&mut self, index: u8, value: u8) {
        // Process the events so far with the old settings.
        self.update_interrupt();
        self.change_register(index, value);
        let now = self.current_instant();
        if let Some(interrupts) = &mut self.interrupts {
            interrupts.events.resume_from(now);
        }
        self.rearm();
    }

    fn change_register(&mut self, index: u8, value: u8) {
        match index {
            SECONDS | MINUTES | HOURS | DAY | MONTH | YEAR | CENTURY => {
                self.write_time(index, value);
            }
            STATUS_A => self.state.status_a = value & !A_UPDATING,
            STATUS_B => self.write_status_b(value),
            WEEKDAY | STATUS_C | STATUS_D => {}
            other => self.state.memory[usize::from(other & INDEX_MASK)] = value,
        }
    }

    fn write_time(&mut self, index: u8, value: u8) {
        let mut time = self.now();
        let number = self.decode(value);
        match index {
            SECONDS => time.second = number.min(59),
            MINUTES => time.minute = number.min(59),
            HOURS => time.hour = self.decode_hour(value).min(23),
            DAY => time.day = number.clamp(1, 31),
            MONTH => time.month = number.clamp(1, 12),
            YEAR => time.year = time.year / 100 * 100 + i64::from(number.min(99)),
            _ => time.year = i64::from(number.min(99)) * 100 + time.year % 100,
        }
        self.set(time);
    }

    fn set(&mut self, time: DateTime) {
        if self.state.frozen_time.is_some() {
            self.state.frozen_time = Some(time);
        } else {
            self.state.offset_seconds = time.to_unix() - self.host_seconds();
        }
    }

    fn write_status_b(&mut self, value: u8) {
        let is_stopped = value & B_SET != 0;
        if is_stopped && self.state.frozen_time.is_none() {
            self.state.frozen_time = Some(self.now());
        }
        self.state.status_b = value;
        if !is_stopped && let Some(time) = self.state.frozen_time.take() {
            self.set(time);
        }
    }
}

impl PioDevice for RealTimeClock {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        data.fill(0xff);
        if let (1, [byte]) = (port_offset, data) {
            *byte = self.read_register(self.state.index);
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        match (port_offset, data) {
            // Bit 7 masks NMIs on a PC; there are none to mask.
            (0, [index]) => self.state.index = index & INDEX_MASK,
            (1, [value]) => self.write_register(self.state.index, *value),
            _ => {}
        }
    }
}
