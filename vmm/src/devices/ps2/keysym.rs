//! Maps keysyms to the keys of a US keyboard, with Shift as needed, for viewers that do not send scan codes.

use super::keyboard::{Keyboard, SHIFT_KEYS};
use crate::vnc::input::Scancode;

/// Rows of printable keys: the first key's scan code, then the characters without and with Shift.
const PRINTABLE_KEYS: [(u8, &[u8], &[u8]); 5] = [
    (0x02, b"1234567890-=", b"!@#$%^&*()_+"),
    (0x10, b"qwertyuiop[]", b"QWERTYUIOP{}"),
    (0x1e, b"asdfghjkl;'`", b"ASDFGHJKL:\"~"),
    (0x2b, b"\\zxcvbnm,./", b"|ZXCVBNM<>?"),
    (0x39, b" ", b" "),
];

/// Non-printable keys, by their numbers in `keysymdef.h`.
const SPECIAL_KEYS: [(u32, u8); 63] = [
    (0xff08, 0x0e), // BackSpace
    (0xff09, 0x0f), // Tab
    (0xfe20, 0x0f), // ISO_Left_Tab
    (0xff0d, 0x1c), // Return
    (0xff13, 0xc6), // Pause
    (0xff14, 0x46), // Scroll_Lock
    (0xff15, 0x54), // Sys_Req
    (0xff1b, 0x01), // Escape
    (0xff50, 0xc7), // Home
    (0xff51, 0xcb), // Left
    (0xff52, 0xc8), // Up
    (0xff53, 0xcd), // Right
    (0xff54, 0xd0), // Down
    (0xff55, 0xc9), // Page_Up
    (0xff56, 0xd1), // Page_Down
    (0xff57, 0xcf), // End
    (0xff61, 0x54), // Print
    (0xff63, 0xd2), // Insert
    (0xff67, 0xdd), // Menu
    (0xff6b, 0xc6), // Break
    (0xff7f, 0x45), // Num_Lock
    (0xff8d, 0x9c), // KP_Enter
    (0xff95, 0x47), // KP_Home
    (0xff96, 0x4b), // KP_Left
    (0xff97, 0x48), // KP_Up
    (0xff98, 0x4d), // KP_Right
    (0xff99, 0x50), // KP_Down
    (0xff9a, 0x49), // KP_Page_Up
    (0xff9b, 0x51), // KP_Page_Down
    (0xff9c, 0x4f), // KP_End
    (0xff9d, 0x4c), // KP_Begin
    (0xff9e, 0x52), // KP_Insert
    (0xff9f, 0x53), // KP_Delete
    (0xffaa, 0x37), // KP_Multiply
    (0xffab, 0x4e), // KP_Add
    (0xffac, 0x53), // KP_Separator
    (0xffad, 0x4a), // KP_Subtract
    (0xffae, 0x53), // KP_Decimal
    (0xffaf, 0xb5), // KP_Divide
    (0xffb0, 0x52), // KP_0
    (0xffb1, 0x4f),
    (0xffb2, 0x50),
    (0xffb3, 0x51),
    (0xffb4, 0x4b),
    (0xffb5, 0x4c),
    (0xffb6, 0x4d),
    (0xffb7, 0x47),
    (0xffb8, 0x48),
    (0xffb9, 0x49), // KP_9
    (0xffc8, 0x57), // F11
    (0xffc9, 0x58), // F12
    (0xffe1, 0x2a), // Shift_L
    (0xffe2, 0x36), // Shift_R
    (0xffe3, 0x1d), // Control_L
    (0xffe4, 0x9d), // Control_R
    (0xffe5, 0x3a), // Caps_Lock
    (0xffe9, 0x38), // Alt_L
    (0xffea, 0xb8), // Alt_R
    (0xfe03, 0xb8), // ISO_Level3_Shift
    (0xff7e, 0xb8), // Mode_switch
    (0xffeb, 0xdb), // Super_L
    (0xffec, 0xdc), // Super_R
    (0xffff, 0xd3), // Delete
];
/// F1 to F10 are consecutive as both keysyms and scan codes.
const F1: (u32, u8) = (0xffbe, 0x3b);
const F10: u32 = 0xffc7;

/// Returns the key and, for a printable one, whether it needs Shift.
fn key_for(keysym: u32) -> Option<(Scancode, Option<bool>)> {
    let (f1_keysym, f1_scancode) = F1;
    if (f1_keysym..=F10).contains(&keysym) {
        return Some((Scancode(f1_scancode + (keysym - f1_keysym) as u8), None));
    }
    if let Some((_, code)) = SPECIAL_KEYS.iter().find(|(number, _)| *number == keysym) {
        return Some((Scancode(*code), None));
    }
    // The first 127 keysyms are ASCII.
    let ascii = u8::try_from(keysym).ok()?;
    PRINTABLE_KEYS.iter().find_map(|(first_scancode, unshifted, shifted)| {
        let find = |row: &[u8]| {
            row.iter().position(|byte| *byte == ascii).map(|column| Scancode(first_scancode + column as u8))
        };
        find(unshifted).map(|key| (key, Some(false))).or_else(|| find(shifted).map(|key| (key, Some(true))))
    })
}

/// Presses or releases the key for `keysym`. If the viewer's layout leaves Shift in a different state than a US
/// keyboard needs, Shift is toggled around the key press.
pub fn send_keysym(keyboard: &mut Keyboard, keysym: u32, down: bool) {
    let Some((key, needs_shift)) = key_for(keysym) else {
        return;
    };
    let Some(needs_shift) = needs_shift.filter(|_| down) else {
        return keyboard.key(key, down);
    };
    let is_letter = u8::try_from(keysym).is_ok_and(|ascii| ascii.is_ascii_alphabetic());
    let needs_shift = needs_shift ^ (is_letter && keyboard.leds().caps);
    let pressed_shifts: Vec<Scancode> = SHIFT_KEYS.into_iter().filter(|shift| keyboard.is_pressed(*shift)).collect();
    let shift_changes = match (needs_shift, pressed_shifts.is_empty()) {
        (true, true) => vec![(SHIFT_KEYS[0], true)],
        (false, false) => pressed_shifts.into_iter().map(|shift| (shift, false)).collect(),
        _ => Vec::new(),
    };
    for (shift, down) in &shift_changes {
        keyboard.key(*shift, *down);
    }
    keyboard.key(key, true);
    for (shift, down) in shift_changes {
        keyboard.key(shift, !down);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::ps2::scancode::Translator;

    const SHIFT_L: u32 = 0xffe1;

    fn typed(keys: &[(u32, bool)], caps: bool) -> Vec<u8> {
        let mut keyboard = Keyboard::default();
        if caps {
            [0xed, 4].into_iter().for_each(|byte| keyboard.write(byte));
            while keyboard.next_byte().is_some() {}
        }
        for (keysym, down) in keys {
            send_keysym(&mut keyboard, *keysym, *down);
        }
        let mut translator = Translator::default();
        std::iter::from_fn(|| keyboard.next_byte()).filter_map(|byte| translator.translate(byte)).collect()
    }

    #[test]
    fn every_character_of_ascii_has_a_key() {
        for ascii in b' '..=b'~' {
            assert!(key_for(ascii.into()).is_some(), "{}", ascii as char);
        }
        assert_eq!(key_for('ä'.into()), None);
        assert_eq!(key_for(0xffc0), Some((Scancode(0x3d), None)), "F3");
    }

    #[test]
    fn shift_is_pressed_where_a_us_keyboard_needs_it() {
        assert_eq!(typed(&[('a'.into(), true), ('a'.into(), false)], false), [0x1e, 0x9e]);
        assert_eq!(typed(&[('A'.into(), true)], false), [0x2a, 0x1e, 0xaa]);
        assert_eq!(typed(&[(SHIFT_L, true), ('A'.into(), true)], false), [0x2a, 0x1e]);
        // On a German keyboard the slash is above the seven.
        assert_eq!(typed(&[(SHIFT_L, true), ('/'.into(), true)], false), [0x2a, 0xaa, 0x35, 0x2a]);
    }

    #[test]
    fn caps_lock_is_the_guests() {
        assert_eq!(typed(&[('A'.into(), true)], true), [0x1e]);
        assert_eq!(typed(&[('1'.into(), true)], true), [0x02]);
    }
}
