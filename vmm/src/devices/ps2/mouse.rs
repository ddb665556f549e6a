//! The PS/2 mouse: turns pointer events into packets and responds to commands.
//!
//! Viewers send absolute positions, but a PS/2 mouse reports relative motion. Guest pointer acceleration makes the
//! conversion inexact, so a pointer that reaches an edge moves on beyond it, which realigns both pointers.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{InvalidPs2State, reply};
use crate::vnc::input::{Buttons, PointerEvent};

const BUTTON_LEFT: u8 = 1;
const BUTTON_RIGHT: u8 = 2;
const BUTTON_MIDDLE: u8 = 4;
const BUTTON_MASK: u8 = 7;

const PACKET_ALWAYS_ONE: u8 = 0x08;
const PACKET_X_SIGN: u8 = 0x10;
const PACKET_Y_SIGN: u8 = 0x20;
const MAX_WHEEL_DELTA: i32 = 7;

/// Maximum queued motions, one per button change.
const MAX_QUEUED_MOTIONS: usize = 32;
const MAX_REPLY_BYTES: usize = 16;
/// The maximum distance per packet and axis.
const MAX_PACKET_DELTA: i32 = 255;
/// Larger than any display width.
const MAX_DISTANCE: i32 = 1 << 15;
/// The sample rate sequence with which a driver probes for a wheel.
const WHEEL_RATE_SEQUENCE: [u8; 3] = [200, 100, 80];
const PLAIN_MOUSE: u8 = 0;
const WHEEL_MOUSE: u8 = 3;

mod command {
    pub(crate) const SCALE_1: u8 = 0xe6;
    pub(crate) const SCALE_2: u8 = 0xe7;
    pub(crate) const SET_RESOLUTION: u8 = 0xe8;
    pub(crate) const STATUS: u8 = 0xe9;
    pub(crate) const STREAM_MODE: u8 = 0xea;
    pub(crate) const READ_DATA: u8 = 0xeb;
    pub(crate) const LEAVE_ECHO: u8 = 0xec;
    pub(crate) const ECHO_MODE: u8 = 0xee;
    pub(crate) const REMOTE_MODE: u8 = 0xf0;
    pub(crate) const IDENTIFY: u8 = 0xf2;
    pub(crate) const SET_RATE: u8 = 0xf3;
    pub(crate) const ENABLE: u8 = 0xf4;
    pub(crate) const DISABLE: u8 = 0xf5;
    pub(crate) const SET_DEFAULTS: u8 = 0xf6;
    pub(crate) const RESEND: u8 = 0xfe;
    pub(crate) const RESET: u8 = 0xff;
}

/// Relative motion with constant buttons. Down, right and a wheel turn towards the user are positive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Motion {
    x: i32,
    y: i32,
    wheel: i32,
    /// Left, right, middle: bits of a packet.
    buttons: u8,
}

impl Motion {
    fn clamped(self) -> Self {
        Self {
            x: self.x.clamp(-MAX_DISTANCE, MAX_DISTANCE),
            y: self.y.clamp(-MAX_DISTANCE, MAX_DISTANCE),
            wheel: self.wheel.clamp(-MAX_PACKET_DELTA, MAX_PACKET_DELTA),
            buttons: self.buttons & BUTTON_MASK,
        }
    }
}

/// The mouse. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mouse {
    #[serde(rename = "reports")]
    is_reporting: bool,
    /// Remote mode: reports only when polled.
    #[serde(rename = "remote")]
    is_remote_mode: bool,
    #[serde(rename = "echoes")]
    is_echo_mode: bool,
    scale_2: bool,
    resolution: u8,
    rate: u8,
    last_rates: [u8; 3],
    identity: u8,
    #[serde(rename = "unfinished")]
    pending_command: Option<u8>,
    last_sent: u8,
    /// Responses, and packets that the guest has started to read.
    #[serde(rename = "sending")]
    output_queue: VecDeque<u8>,
    motions: VecDeque<Motion>,
    /// The last reported buttons.
    buttons: u8,
    /// The viewer's last pointer position and pressed buttons.
    pointer: Option<(u16, u16)>,
    pressed: u8,
}

impl Default for Mouse {
    fn default() -> Self {
        Self {
            is_reporting: false,
            is_remote_mode: false,
            is_echo_mode: false,
            scale_2: false,
            resolution: 2,
            rate: 100,
            last_rates: [0; 3],
            identity: PLAIN_MOUSE,
            pending_command: None,
            last_sent: 0,
            output_queue: VecDeque::new(),
            motions: VecDeque::new(),
            buttons: 0,
            pointer: None,
            pressed: 0,
        }
    }
}

/// From `old` to `new` on a line of `len` pixels, and beyond its end when that is reached.
fn distance(old: u16, new: u16, screen_len: u16) -> i32 {
    let edge_overshoot = match new {
        _ if new == old => 0,
        0 => -i32::from(screen_len),
        _ if new >= screen_len.saturating_sub(1) => i32::from(screen_len),
        _ => 0,
    };
    i32::from(new) - i32::from(old) + edge_overshoot
}

impl Mouse {
    /// Handles a viewer's pointer event.
    pub fn pointer(&mut self, event: PointerEvent) {
        let (old_x, old_y) = self.pointer.replace((event.x, event.y)).unwrap_or((event.x, event.y));
        let Buttons(buttons_down) = event.buttons;
        let newly_pressed = Buttons(buttons_down & !std::mem::replace(&mut self.pressed, buttons_down));
        let bit = |button: u8, bit: u8| if event.buttons.has(button) { bit } else { 0 };
        self.queue_motion(Motion {
            x: distance(old_x, event.x, event.width),
            y: distance(old_y, event.y, event.height),
            wheel: i32::from(newly_pressed.has(Buttons::WHEEL_DOWN)) - i32::from(newly_pressed.has(Buttons::WHEEL_UP)),
            buttons: bit(Buttons::LEFT, BUTTON_LEFT)
                | bit(Buttons::RIGHT, BUTTON_RIGHT)
                | bit(Buttons::MIDDLE, BUTTON_MIDDLE),
        });
    }

    /// Releases all buttons, because the viewer is gone.
    pub fn release_all(&mut self) {
        self.pressed = 0;
        self.queue_motion(Motion::default());
    }

    fn queue_motion(&mut self, motion: Motion) {
        if !self.is_reporting {
            return;
        }
        let is_full = self.motions.len() >= MAX_QUEUED_MOTIONS;
        match self.motions.back_mut() {
            // If the queue is full, intermediate clicks are lost, but the final state is kept.
            Some(last) if last.buttons == motion.buttons || is_full => {
                let (x, y, wheel) = (last.x + motion.x, last.y + motion.y, last.wheel + motion.wheel);
                *last = Motion { x, y, wheel, buttons: motion.buttons }.clamped();
            }
            None if motion == (Motion { buttons: self.buttons, ..Motion::default() }) => {}
            _ => self.motions.push_back(motion.clamped()),
        }
    }

    /// Returns the next byte for the guest.
    pub fn next_byte(&mut self) -> Option<u8> {
        if self.output_queue.is_empty() && self.is_reporting && !self.is_remote_mode && !self.motions.is_empty() {
            self.send_packet();
        }
        let byte = self.output_queue.pop_front()?;
        self.last_sent = byte;
        Some(byte)
    }

    fn send_packet(&mut self) {
        let mut motion = self.motions.pop_front().unwrap_or(Motion { buttons: self.buttons, ..Motion::default() });
        let (x, y) =
            (motion.x.clamp(-MAX_PACKET_DELTA, MAX_PACKET_DELTA), motion.y.clamp(-MAX_PACKET_DELTA, MAX_PACKET_DELTA));
        // The wheel has four bits and a sign; drivers read eight.
        let wheel = motion.wheel.clamp(-MAX_WHEEL_DELTA, MAX_WHEEL_DELTA);
        self.buttons = motion.buttons;
        // In a packet up is positive.
        let sign = |value: i32, bit: u8| if value < 0 { bit } else { 0 };
        self.output_queue.extend([
            PACKET_ALWAYS_ONE | motion.buttons | sign(x, PACKET_X_SIGN) | sign(-y, PACKET_Y_SIGN),
            x as u8,
            (-y) as u8,
        ]);
        if self.identity == WHEEL_MOUSE {
            self.output_queue.push_back(wheel as u8);
        }
        motion.x -= x;
        motion.y -= y;
        motion.wheel -= wheel;
        if (motion.x, motion.y, motion.wheel) != (0, 0, 0) {
            self.motions.push_front(motion);
        }
    }

    /// A byte from the guest.
    pub fn write(&mut self, byte: u8) {
        if self.is_echo_mode && !matches!(byte, command::LEAVE_ECHO | command::RESET) {
            return self.reply(&[byte]);
        }
        match self.pending_command.take() {
            Some(command::SET_RATE) => self.set_rate(byte),
            Some(_) => self.resolution = byte & 3,
            None => return self.begin_command(byte),
        }
        self.reply(&[reply::ACK]);
    }

    fn set_rate(&mut self, rate: u8) {
        self.rate = rate;
        self.last_rates = [self.last_rates[1], self.last_rates[2], rate];
        if self.last_rates == WHEEL_RATE_SEQUENCE {
            self.identity = WHEEL_MOUSE;
        }
    }

    fn begin_command(&mut self, byte: u8) {
        // A driver that sends a command discards unread bytes.
        self.output_queue.clear();
        match byte {
            command::SCALE_1 | command::SCALE_2 => self.scale_2 = byte == command::SCALE_2,
            command::SET_RESOLUTION | command::SET_RATE => self.pending_command = Some(byte),
            command::STATUS => return self.reply(&[reply::ACK, self.status(), self.resolution, self.rate]),
            command::STREAM_MODE | command::REMOTE_MODE => self.is_remote_mode = byte == command::REMOTE_MODE,
            command::READ_DATA => {
                self.reply(&[reply::ACK]);
                return self.send_packet();
            }
            command::LEAVE_ECHO | command::ECHO_MODE => self.is_echo_mode = byte == command::ECHO_MODE,
            command::IDENTIFY => return self.reply(&[reply::ACK, self.identity]),
            command::ENABLE | command::DISABLE => {
                self.is_reporting = byte == command::ENABLE;
                self.motions.clear();
            }
            command::SET_DEFAULTS => *self = Self { identity: self.identity, ..self.after_reset() },
            command::RESEND => return self.reply(&[self.last_sent]),
            command::RESET => {
                *self = self.after_reset();
                return self.reply(&[reply::ACK, reply::SELF_TEST_PASSED, PLAIN_MOUSE]);
            }
            _ => return self.reply(&[reply::RESEND]),
        }
        self.reply(&[reply::ACK]);
    }

    /// The power-on state, keeping the viewer's pointer state.
    fn after_reset(&self) -> Self {
        Self { pointer: self.pointer, pressed: self.pressed, ..Self::default() }
    }

    fn status(&self) -> u8 {
        // The status byte has the left and right buttons swapped.
        let buttons = (self.buttons & BUTTON_LEFT) << 2
            | (self.buttons & BUTTON_RIGHT) >> 1
            | (self.buttons & BUTTON_MIDDLE) >> 1;
        u8::from(self.is_remote_mode) << 6 | u8::from(self.is_reporting) << 5 | u8::from(self.scale_2) << 4 | buttons
    }

    fn reply(&mut self, bytes: &[u8]) {
        if self.output_queue.len() + bytes.len() <= MAX_REPLY_BYTES {
            self.output_queue.extend(bytes);
        }
    }

    /// Validates an untrusted saved state.
    pub fn validated(mut self) -> Result<Self, InvalidPs2State> {
        // A response may be followed by a packet.
        if self.output_queue.len() > MAX_REPLY_BYTES + 4 || self.motions.len() > MAX_QUEUED_MOTIONS + 1 {
            return Err(InvalidPs2State { found: self.output_queue.len().max(self.motions.len()) });
        }
        for motion in &mut self.motions {
            *motion = motion.clamped();
        }
        self.buttons &= BUTTON_MASK;
        Ok(self)
    }
}
