//! Keyboard and pointer events, as viewers send them and as input devices receive them.

use serde::{Deserialize, Serialize};

const EXTENDED_KEY_BIT: u8 = 0x80;

/// A physical key: a set 1 scan code, with the high bit standing for the 0xE0 prefix. The guest's keyboard layout
/// interprets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Scancode(pub u8);

impl Scancode {
    /// Parses a viewer's key code: one byte, or the prefix in the next higher byte.
    pub fn from_viewer(code: u32) -> Option<Self> {
        match code {
            0x01..=0xff if code != 0x80 => Some(Self(code as u8)),
            0xe001..=0xe07f => Some(Self(code as u8 | EXTENDED_KEY_BIT)),
            _ => None,
        }
    }
}

/// A key on a viewer's keyboard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    Scancode(Scancode),
    /// An X11 keysym, from viewers that do not send scan codes.
    Keysym(u32),
}

/// A viewer's pointer position and button state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PointerEvent {
    pub x: u16,
    pub y: u16,
    /// The size of the display that the position refers to.
    pub width: u16,
    pub height: u16,
    pub buttons: Buttons,
}

/// The RFB button mask. A wheel step is a button press.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Buttons(pub u8);

impl Buttons {
    pub const LEFT: u8 = 1;
    pub const MIDDLE: u8 = 2;
    pub const RIGHT: u8 = 4;
    pub const WHEEL_UP: u8 = 8;
    pub const WHEEL_DOWN: u8 = 16;

    pub fn has(self, button: u8) -> bool {
        self.0 & button != 0
    }
}

/// The keyboard LEDs, which the guest controls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leds {
    pub scroll: bool,
    pub num: bool,
    pub caps: bool,
}

/// A guest's keyboard and pointer. Never blocks; events that the guest does not consume in time are dropped.
pub trait Input: Send + Sync {
    fn key(&self, key: Key, down: bool);
    fn pointer(&self, event: PointerEvent);
    fn leds(&self) -> Leds;
}
