//! The PS/2 keyboard: turns key events into scan codes and responds to commands.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::scancode::{MAX_RELEASE_BYTES, ScancodeSet, encode_key, pause_sequence};
use super::{InvalidPs2State, reply};
use crate::vnc::input::{Leds, Scancode};

const LED_SCROLL_LOCK: u8 = 1;
const LED_NUM_LOCK: u8 = 2;
const LED_CAPS_LOCK: u8 = 4;

/// The scan code buffer size. A user types only a few keys before a busy guest reads them, but automated input sends
/// more.
pub const QUEUE_BYTES: usize = 256;
const MAX_REPLY_BYTES: usize = 16;
/// A keyboard of the AT or later.
const IDENTITY: [u8; 2] = [0xab, 0x83];

/// Special keys, by the codes that viewers send and by those on the wire.
const SYSTEM_REQUEST: Scancode = Scancode(0x54);
const PRINT_SCREEN: Scancode = Scancode(0xb7);
const PAUSE: Scancode = Scancode(0xc6);
const ALT_KEYS: [Scancode; 2] = [Scancode(0x38), Scancode(0xb8)];
const CONTROL_KEYS: [Scancode; 2] = [Scancode(0x1d), Scancode(0x9d)];
pub const SHIFT_KEYS: [Scancode; 2] = [Scancode(0x2a), Scancode(0x36)];

mod command {
    pub(crate) const SET_LEDS: u8 = 0xed;
    pub(crate) const ECHO: u8 = 0xee;
    pub(crate) const SCAN_CODE_SET: u8 = 0xf0;
    pub(crate) const IDENTIFY: u8 = 0xf2;
    pub(crate) const SET_RATE: u8 = 0xf3;
    pub(crate) const ENABLE: u8 = 0xf4;
    pub(crate) const DISABLE: u8 = 0xf5;
    pub(crate) const SET_DEFAULTS: u8 = 0xf6;
    /// The commands that set the repeat mode of all keys, which only set 3 uses.
    pub(crate) const FIRST_OF_ALL_KEYS: u8 = 0xf7;
    pub(crate) const LAST_OF_ALL_KEYS: u8 = 0xfa;
    pub(crate) const RESEND: u8 = 0xfe;
    pub(crate) const RESET: u8 = 0xff;
}

/// The keyboard. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyboard {
    #[serde(rename = "scans")]
    is_scanning: bool,
    set: ScancodeSet,
    leds: Leds,
    /// The command whose second byte comes next.
    #[serde(rename = "unfinished")]
    pending_command: Option<u8>,
    last_sent: u8,
    replies: VecDeque<u8>,
    codes: VecDeque<u8>,
    /// Keys whose press has been sent or queued.
    held: BTreeSet<Scancode>,
}

impl Default for Keyboard {
    fn default() -> Self {
        Self {
            is_scanning: true,
            set: ScancodeSet::Two,
            leds: Leds::default(),
            pending_command: None,
            last_sent: 0,
            replies: VecDeque::new(),
            codes: VecDeque::new(),
            held: BTreeSet::new(),
        }
    }
}

impl Keyboard {
    pub fn leds(&self) -> Leds {
        self.leds
    }

    pub fn is_pressed(&self, key: Scancode) -> bool {
        self.held.contains(&key)
    }

    /// Handles a key press, repeat or release. If the guest does not read, presses are dropped, but never the release
    /// of a queued press: space for those is reserved.
    pub fn key(&mut self, key: Scancode, down: bool) {
        if down { self.press(key) } else { self.release(key) }
    }

    fn press(&mut self, key: Scancode) {
        if matches!(key.0 & 0x7f, 0x00 | 0x60 | 0x61) {
            // No keyboard has these codes, and the guest would mistake their release for a prefix byte.
            return;
        }
        let is_any_down = |keys: [Scancode; 2]| keys.iter().any(|key| self.is_pressed(*key));
        let key = if key == SYSTEM_REQUEST && !is_any_down(ALT_KEYS) { PRINT_SCREEN } else { key };
        let is_pause = key == PAUSE && !is_any_down(CONTROL_KEYS);
        let bytes = if is_pause { pause_sequence(self.set).to_vec() } else { encode_key(self.set, key, true) };
        let release_reserve = MAX_RELEASE_BYTES * (self.held.len() + 1);
        if !self.is_scanning || self.codes.len() + bytes.len() + release_reserve > QUEUE_BYTES {
            return;
        }
        self.codes.extend(bytes);
        if !is_pause {
            self.held.insert(key);
        }
    }

    fn release(&mut self, key: Scancode) {
        let key = if key == SYSTEM_REQUEST && !self.is_pressed(key) { PRINT_SCREEN } else { key };
        if self.held.remove(&key) && self.is_scanning {
            self.codes.extend(encode_key(self.set, key, false));
        }
    }

    /// Releases all keys, because the viewer that held them is gone.
    pub fn release_all(&mut self) {
        for key in std::mem::take(&mut self.held) {
            if self.is_scanning {
                self.codes.extend(encode_key(self.set, key, false));
            }
        }
    }

    /// Returns the next byte for the guest.
    pub fn next_byte(&mut self) -> Option<u8> {
        let byte = self.replies.pop_front().or_else(|| self.codes.pop_front())?;
        self.last_sent = byte;
        Some(byte)
    }

    /// A byte from the guest.
    pub fn write(&mut self, byte: u8) {
        let pending_command = self.pending_command.take();
        match pending_command.filter(|_| byte < command::SET_LEDS) {
            Some(command) => self.finish_command(command, byte),
            None => self.begin_command(byte),
        }
    }

    fn begin_command(&mut self, byte: u8) {
        match byte {
            command::ECHO => self.reply(&[command::ECHO]),
            command::SET_LEDS | command::SCAN_CODE_SET | command::SET_RATE => {
                self.pending_command = Some(byte);
                self.reply(&[reply::ACK]);
            }
            command::IDENTIFY => self.reply(&[reply::ACK, IDENTITY[0], IDENTITY[1]]),
            command::ENABLE => {
                self.is_scanning = true;
                self.reply(&[reply::ACK]);
            }
            command::DISABLE | command::SET_DEFAULTS => {
                *self = Self { is_scanning: byte == command::SET_DEFAULTS, ..Self::default() };
                self.reply(&[reply::ACK]);
            }
            command::FIRST_OF_ALL_KEYS..=command::LAST_OF_ALL_KEYS => self.reply(&[reply::ACK]),
            command::RESEND => self.reply(&[self.last_sent]),
            command::RESET => {
                *self = Self::default();
                self.reply(&[reply::ACK, reply::SELF_TEST_PASSED]);
            }
            _ => self.reply(&[reply::RESEND]),
        }
    }

    fn finish_command(&mut self, command: u8, value: u8) {
        match (command, value) {
            (command::SET_LEDS, _) => {
                self.leds = Leds {
                    scroll: value & LED_SCROLL_LOCK != 0,
                    num: value & LED_NUM_LOCK != 0,
                    caps: value & LED_CAPS_LOCK != 0,
                };
            }
            (command::SCAN_CODE_SET, 0) => {
                let set = if self.set == ScancodeSet::One { 1 } else { 2 };
                return self.reply(&[reply::ACK, set]);
            }
            (command::SCAN_CODE_SET, 1) => self.set = ScancodeSet::One,
            (command::SCAN_CODE_SET, 2) => self.set = ScancodeSet::Two,
            // Drivers that request set 3 fall back to set 2.
            (command::SCAN_CODE_SET, _) => return self.reply(&[reply::RESEND]),
            _ => {}
        }
        self.reply(&[reply::ACK]);
    }

    /// Responses have priority over scan codes, because the driver waits for them. They are dropped if the buffer is
    /// full.
    fn reply(&mut self, bytes: &[u8]) {
        if self.replies.len() + bytes.len() <= MAX_REPLY_BYTES {
            self.replies.extend(bytes);
        }
    }

    /// Validates an untrusted saved state.
    pub fn validated(self) -> Result<Self, InvalidPs2State> {
        let queued_bytes = self.codes.len() + MAX_RELEASE_BYTES * self.held.len();
        if queued_bytes > QUEUE_BYTES || self.replies.len() > MAX_REPLY_BYTES {
            return Err(InvalidPs2State { found: queued_bytes.max(self.replies.len()) });
        }
        Ok(self)
    }
}
