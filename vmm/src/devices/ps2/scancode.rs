//! Scan codes. A keyboard sends set 2, and the controller translates it to set 1, which the original PC keyboard used.

use crate::vnc::input::Scancode;

const SET_2_F7: u8 = 0x83;
const SET_2_SYSTEM_REQUEST: u8 = 0x84;
const EXTENDED_KEY_BIT: u8 = 0x80;

/// The prefix for keys that the original PC did not have.
pub const EXTENDED: u8 = 0xe0;
/// The set 2 prefix for a key release.
pub const RELEASED: u8 = 0xf0;
/// The set 1 bit for a key release.
const RELEASED_BIT: u8 = 0x80;
/// Pause sends this whole sequence when pressed, and nothing when released.
const PAUSE: [u8; 8] = [0xe1, 0x14, 0x77, 0xe1, RELEASED, 0x14, RELEASED, 0x77];
const PAUSE_SET_1: [u8; 6] = [0xe1, 0x1d, 0x45, 0xe1, 0x9d, 0xc5];
/// The maximum length of a release sequence.
pub const MAX_RELEASE_BYTES: usize = 3;

/// Translates the lower half of set 2 to set 1, like the controller ROM of every PC.
const SET_1: [u8; 128] = [
    0xff, 0x43, 0x41, 0x3f, 0x3d, 0x3b, 0x3c, 0x58, 0x64, 0x44, 0x42, 0x40, 0x3e, 0x0f, 0x29, 0x59, //
    0x65, 0x38, 0x2a, 0x70, 0x1d, 0x10, 0x02, 0x5a, 0x66, 0x71, 0x2c, 0x1f, 0x1e, 0x11, 0x03, 0x5b, //
    0x67, 0x2e, 0x2d, 0x20, 0x12, 0x05, 0x04, 0x5c, 0x68, 0x39, 0x2f, 0x21, 0x14, 0x13, 0x06, 0x5d, //
    0x69, 0x31, 0x30, 0x23, 0x22, 0x15, 0x07, 0x5e, 0x6a, 0x72, 0x32, 0x24, 0x16, 0x08, 0x09, 0x5f, //
    0x6b, 0x33, 0x25, 0x17, 0x18, 0x0b, 0x0a, 0x60, 0x6c, 0x34, 0x35, 0x26, 0x27, 0x19, 0x0c, 0x61, //
    0x6d, 0x73, 0x28, 0x74, 0x1a, 0x0d, 0x62, 0x6e, 0x3a, 0x36, 0x1c, 0x1b, 0x75, 0x2b, 0x63, 0x76, //
    0x55, 0x56, 0x77, 0x78, 0x79, 0x7a, 0x0e, 0x7b, 0x7c, 0x4f, 0x7d, 0x4b, 0x47, 0x7e, 0x7f, 0x6f, //
    0x52, 0x53, 0x50, 0x4c, 0x4d, 0x48, 0x01, 0x45, 0x57, 0x4e, 0x51, 0x4a, 0x37, 0x49, 0x46, 0x54,
];
const SET_2: [u8; 128] = build_set_2_table();

/// Also handles the keys in the upper half of set 2: F7 and Alt+Print.
const fn to_set_1(code: u8) -> u8 {
    match code {
        0x00..=0x7f => SET_1[code as usize],
        SET_2_F7 => 0x41,
        SET_2_SYSTEM_REQUEST => 0x54,
        _ => code,
    }
}

const fn build_set_2_table() -> [u8; 128] {
    let mut set_2 = [0; 128];
    // The upper half overrides two codes of the lower half that mean the same but that no keyboard sends.
    let mut code = 1;
    while code <= SET_2_SYSTEM_REQUEST {
        let key = to_set_1(code);
        if key < 0x80 {
            set_2[key as usize] = code;
        }
        code += 1;
    }
    set_2
}

/// The set that the guest has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ScancodeSet {
    One,
    Two,
}

/// Returns the byte sequence for a key press or release.
pub fn encode_key(set: ScancodeSet, key: Scancode, down: bool) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MAX_RELEASE_BYTES);
    if key.0 & EXTENDED_KEY_BIT != 0 {
        bytes.push(EXTENDED);
    }
    let code = key.0 & !EXTENDED_KEY_BIT;
    match set {
        ScancodeSet::One => bytes.push(if down { code } else { code | RELEASED_BIT }),
        ScancodeSet::Two => {
            if !down {
                bytes.push(RELEASED);
            }
            bytes.push(SET_2[usize::from(code)]);
        }
    }
    bytes
}

/// Returns the byte sequence for Pause.
pub fn pause_sequence(set: ScancodeSet) -> &'static [u8] {
    match set {
        ScancodeSet::One => &PAUSE_SET_1,
        ScancodeSet::Two => &PAUSE,
    }
}

/// The controller's translation, byte by byte.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Translator {
    /// The next code is a key release.
    released: bool,
}

impl Translator {
    /// Returns `None` for the release prefix.
    pub fn translate(&mut self, byte: u8) -> Option<u8> {
        if byte == RELEASED {
            self.released = true;
            return None;
        }
        let released = std::mem::take(&mut self.released);
        Some(to_set_1(byte) | if released { RELEASED_BIT } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through_the_controller(bytes: &[u8]) -> Vec<u8> {
        let mut translator = Translator::default();
        bytes.iter().filter_map(|byte| translator.translate(*byte)).collect()
    }

    #[test]
    fn every_key_arrives_as_it_was_pressed() {
        for code in (0x01..=0xff).filter(|code| *code != 0x80) {
            for down in [true, false] {
                let key = Scancode(code);
                let seen = through_the_controller(&encode_key(ScancodeSet::Two, key, down));
                assert_eq!(seen, encode_key(ScancodeSet::One, key, down), "{code:#x}");
                assert!(encode_key(ScancodeSet::Two, key, down).len() <= MAX_RELEASE_BYTES);
            }
        }
        assert_eq!(through_the_controller(&PAUSE), PAUSE_SET_1);
    }

    #[test]
    fn keys_have_the_documented_codes() {
        for (key, codes) in [(0x1e, vec![0x1c]), (0x41, vec![0x83]), (0x9d, vec![0xe0, 0x14]), (0x54, vec![0x84])] {
            assert_eq!(encode_key(ScancodeSet::Two, Scancode(key), true), codes);
        }
        assert_eq!(encode_key(ScancodeSet::Two, Scancode(0xd3), false), [0xe0, 0xf0, 0x71]);
        // Command responses are translated too. This one is the keyboard ID.
        assert_eq!(through_the_controller(&[0xfa, 0xab, 0x83]), [0xfa, 0xab, 0x41]);
    }
}
