//! The watchdog's registers and its two stages. Pure: the caller passes in the time.
//!
//! ```text
//! configuration space                        memory, 16 bytes
//! 0x60 word: bit 5 output off                0x00 timer 1, 20 bits    0x04 timer 2, 20 bits
//!            bit 2 1 MHz rather than 1 kHz   0x0c word: bit 8 reload, bit 9 timed out
//!            bits 1:0 interrupt of stage 1
//! 0x68 byte: bit 2 free running, bit 1 on, bit 0 locked
//! ```
//!
//! A write to the memory registers takes effect only after the unlock sequence 0x80, 0x86 at 0x0c. After a start or
//! reload, timer 1 counts down, then timer 2, and then the output fires; the VM's configuration determines the action.
//! The timer then stops until the driver reloads it, so it fires once per hang.
//!
//! The stage 1 interrupt is not connected; Linux disables it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Offsets of the memory registers.
pub const TIMER_1: u64 = 0x00;
pub const TIMER_2: u64 = 0x04;
pub const RELOAD: u64 = 0x0c;

const CONFIG_OUTPUT_OFF: u16 = 1 << 5;
const CONFIG_MEGAHERTZ: u16 = 1 << 2;
const CONFIG_INTERRUPT: u16 = 0b11;
pub const CONFIG_WRITABLE: u16 = CONFIG_OUTPUT_OFF | CONFIG_MEGAHERTZ | CONFIG_INTERRUPT;

const LOCK_FREE_RUNNING: u8 = 1 << 2;
const LOCK_ON: u8 = 1 << 1;
const LOCK_LOCKED: u8 = 1 << 0;
pub const LOCK_WRITABLE: u8 = LOCK_FREE_RUNNING | LOCK_ON | LOCK_LOCKED;

const RELOAD_NOW: u32 = 1 << 8;
const TIMED_OUT: u32 = 1 << 9;
const UNLOCK_FIRST: u32 = 0x80;
const UNLOCK_SECOND: u32 = 0x86;

const PRELOAD_MAX: u32 = 0xf_ffff;
/// The timers count this clock, divided by 2^15 (about 1 kHz) or 2^5 (about 1 MHz).
const PCI_CLOCK_HZ: u128 = 33_000_000;
const KILOHERTZ_SHIFT: u32 = 15;
const MEGAHERTZ_SHIFT: u32 = 5;

/// The progress of the unlock sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum UnlockSequence {
    Locked,
    First,
    /// The next write takes effect.
    Open,
}

/// Which timer counts, and when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Countdown {
    Stopped,
    FirstStage { deadline: Duration },
    SecondStage { deadline: Duration },
}

/// The state machine. `now` is measured from any fixed origin and advances only while the guest runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timer {
    config: u16,
    lock: u8,
    preload: [u32; 2],
    unlock: UnlockSequence,
    /// The machine was restarted by this timer, or would have been. Survives a reset.
    timed_out: bool,
    countdown: Countdown,
}

/// The saved state of a [`Timer`], with the remaining time instead of the deadline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTimer {
    config: u16,
    lock: u8,
    preload: [u32; 2],
    unlock: UnlockSequence,
    timed_out: bool,
    counting: SavedCounting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "stage", rename_all = "snake_case")]
enum SavedCounting {
    Stopped,
    First { left_ns: u64 },
    Second { left_ns: u64 },
}

/// An invalid saved timer state.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("invalid saved watchdog state: {0}")]
pub struct InvalidTimerState(&'static str);

impl Timer {
    /// The power-on state. `timed_out` is the flag from the previous machine's watchdog.
    pub fn new(timed_out: bool) -> Self {
        Self {
            config: 0,
            lock: 0,
            preload: [PRELOAD_MAX; 2],
            unlock: UnlockSequence::Locked,
            timed_out,
            countdown: Countdown::Stopped,
        }
    }

    pub fn reset(&mut self) {
        *self = Self::new(self.timed_out);
    }

    /// Whether the watchdog has fired and the driver has not cleared the flag.
    pub fn timed_out(&self) -> bool {
        self.timed_out
    }

    /// Register 0x60 of configuration space.
    pub fn config(&self) -> u16 {
        self.config
    }

    pub fn write_config(&mut self, value: u16) {
        self.config = value & CONFIG_WRITABLE;
    }

    /// Register 0x68 of configuration space.
    pub fn lock(&self) -> u8 {
        self.lock
    }

    /// Changes nothing once the register is locked.
    pub fn write_lock(&mut self, value: u8, now: Duration) {
        if self.lock & LOCK_LOCKED != 0 {
            return;
        }
        let was_on = self.is_on();
        self.lock = value & LOCK_WRITABLE;
        match (was_on, self.is_on()) {
            (false, true) => self.restart(now),
            (_, false) => self.countdown = Countdown::Stopped,
            (true, true) => {}
        }
    }

    fn is_on(&self) -> bool {
        self.lock & LOCK_ON != 0
    }

    /// A load from the memory registers. Locks them, as any access but the next step of unlocking does.
    pub fn read(&mut self, offset: u64, data: &mut [u8]) {
        self.unlock = UnlockSequence::Locked;
        let value = match (offset, data.len()) {
            (TIMER_1, 4) => self.preload[0],
            (TIMER_2, 4) => self.preload[1],
            (RELOAD, 2 | 4) if self.timed_out => TIMED_OUT,
            _ => 0,
        };
        data.fill(0);
        for (byte, value) in data.iter_mut().zip(value.to_le_bytes()) {
            *byte = value;
        }
    }

    /// A store to the memory registers.
    pub fn write(&mut self, offset: u64, data: &[u8], now: Duration) {
        let unlock = std::mem::replace(&mut self.unlock, UnlockSequence::Locked);
        let value = match *data {
            [a, b] => u32::from(u16::from_le_bytes([a, b])),
            [a, b, c, d] => u32::from_le_bytes([a, b, c, d]),
            _ => return,
        };
        match (offset, unlock) {
            (RELOAD, _) if value == UNLOCK_FIRST => self.unlock = UnlockSequence::First,
            (RELOAD, UnlockSequence::First) if value == UNLOCK_SECOND => self.unlock = UnlockSequence::Open,
            (RELOAD, UnlockSequence::Open) => {
                if value & TIMED_OUT != 0 {
                    self.timed_out = false;
                }
                if value & RELOAD_NOW != 0 && self.is_on() {
                    self.restart(now);
                }
            }
            (TIMER_1, UnlockSequence::Open) if data.len() == 4 => self.preload[0] = value & PRELOAD_MAX,
            (TIMER_2, UnlockSequence::Open) if data.len() == 4 => self.preload[1] = value & PRELOAD_MAX,
            _ => {}
        }
    }

    /// Free-running mode skips the first stage.
    fn restart(&mut self, now: Duration) {
        self.countdown = if self.lock & LOCK_FREE_RUNNING != 0 {
            Countdown::SecondStage { deadline: now + self.period(1) }
        } else {
            Countdown::FirstStage { deadline: now + self.period(0) }
        };
    }

    fn period(&self, stage: usize) -> Duration {
        let shift = if self.config & CONFIG_MEGAHERTZ != 0 { MEGAHERTZ_SHIFT } else { KILOHERTZ_SHIFT };
        period(self.preload[stage], shift)
    }

    /// When [`advance`](Self::advance) is to be called next.
    pub fn stage_deadline(&self) -> Option<Duration> {
        match self.countdown {
            Countdown::Stopped => None,
            Countdown::FirstStage { deadline } | Countdown::SecondStage { deadline } => Some(deadline),
        }
    }

    /// Advances the time. Returns true if the output fires because the guest has not reloaded the watchdog.
    pub fn advance(&mut self, now: Duration) -> bool {
        if let Countdown::FirstStage { deadline } = self.countdown
            && deadline <= now
        {
            // The second stage starts at the first stage's deadline, not at `now`.
            self.countdown = Countdown::SecondStage { deadline: deadline + self.period(1) };
        }
        match self.countdown {
            Countdown::SecondStage { deadline } if deadline <= now => {
                self.countdown = Countdown::Stopped;
                let should_fire = self.config & CONFIG_OUTPUT_OFF == 0;
                self.timed_out |= should_fire;
                should_fire
            }
            _ => false,
        }
    }

    pub fn save(&self, now: Duration) -> SavedTimer {
        let left_ns = |deadline: Duration| u64::try_from(deadline.saturating_sub(now).as_nanos()).unwrap_or(u64::MAX);
        SavedTimer {
            config: self.config,
            lock: self.lock,
            preload: self.preload,
            unlock: self.unlock,
            timed_out: self.timed_out,
            counting: match self.countdown {
                Countdown::Stopped => SavedCounting::Stopped,
                Countdown::FirstStage { deadline } => SavedCounting::First { left_ns: left_ns(deadline) },
                Countdown::SecondStage { deadline } => SavedCounting::Second { left_ns: left_ns(deadline) },
            },
        }
    }

    /// Restores a timer that resumes at `now` with the saved remaining time.
    pub fn restore(saved: &SavedTimer, now: Duration) -> Result<Self, InvalidTimerState> {
        if saved.config & !CONFIG_WRITABLE != 0 || saved.lock & !LOCK_WRITABLE != 0 {
            return Err(InvalidTimerState("reserved bits are set"));
        }
        if saved.preload.iter().any(|preload| *preload > PRELOAD_MAX) {
            return Err(InvalidTimerState("a preload value exceeds its register"));
        }
        let deadline = |left_ns: u64| {
            let remaining = Duration::from_nanos(left_ns);
            let is_in_range = remaining <= period(PRELOAD_MAX, KILOHERTZ_SHIFT);
            is_in_range
                .then_some(now + remaining)
                .ok_or(InvalidTimerState("the remaining time exceeds the maximum period"))
        };
        let countdown = match saved.counting {
            SavedCounting::Stopped => Countdown::Stopped,
            SavedCounting::First { left_ns } => Countdown::FirstStage { deadline: deadline(left_ns)? },
            SavedCounting::Second { left_ns } => Countdown::SecondStage { deadline: deadline(left_ns)? },
        };
        if saved.lock & LOCK_ON == 0 && countdown != Countdown::Stopped {
            return Err(InvalidTimerState("the timer is running while it is disabled"));
        }
        let SavedTimer { config, lock, preload, unlock, timed_out, .. } = *saved;
        Ok(Self { config, lock, preload, unlock, timed_out, countdown })
    }
}

fn period(preload: u32, shift: u32) -> Duration {
    let clocks = u128::from(preload) << shift;
    // At most 2^35 clocks, which is a quarter of an hour.
    Duration::from_nanos((clocks * 1_000_000_000 / PCI_CLOCK_HZ) as u64)
}
