//! Tests keyboard and mouse with the command sequences of firmware and OS drivers, and with random input. No KVM.

use std::sync::Arc;

use proptest::prelude::*;

use super::device::{CommandPort, DataPort};
use super::keyboard::{Keyboard, QUEUE_BYTES};
use super::*;
use crate::bus::PioDevice;
use crate::devices::legacy::PowerRequest;
use crate::devices::legacy::testing::RecordedRequests;
use crate::interrupt::fake::FakeLine;
use crate::vnc::input::{Buttons, Input, Key, Leds, PointerEvent, Scancode};

const FULL: u8 = 0x01;
const TESTED: u8 = 0x04;
const FROM_MOUSE: u8 = 0x20;

struct Pc {
    ps2: Arc<Ps2>,
    data: DataPort,
    command: CommandPort,
    keyboard_line: Arc<FakeLine>,
    mouse_line: Arc<FakeLine>,
    requests: Arc<RecordedRequests>,
}

impl Pc {
    fn new() -> Self {
        let (keyboard_line, mouse_line) = (Arc::new(FakeLine::default()), Arc::new(FakeLine::default()));
        let requests = RecordedRequests::new();
        let ps2 = Ps2::new(keyboard_line.clone(), mouse_line.clone(), requests.clone());
        Self { data: ps2.data_port(), command: ps2.command_port(), ps2, keyboard_line, mouse_line, requests }
    }

    fn status(&mut self) -> u8 {
        let mut byte = [0];
        self.command.read(0, &mut byte);
        byte[0]
    }

    fn read(&mut self) -> u8 {
        let mut byte = [0];
        self.data.read(0, &mut byte);
        byte[0]
    }

    /// Reads all pending bytes. Bytes from the mouse have 0x100 added.
    fn drain(&mut self) -> Vec<u16> {
        let mut seen = Vec::new();
        loop {
            let status = self.status();
            if status & FULL == 0 {
                return seen;
            }
            seen.push(u16::from(self.read()) | u16::from(status & FROM_MOUSE) << 3);
        }
    }

    fn command(&mut self, command: u8, parameter: Option<u8>) -> Vec<u16> {
        self.command.write(0, &[command]);
        if let Some(parameter) = parameter {
            self.data.write(0, &[parameter]);
        }
        self.drain()
    }

    fn keyboard(&mut self, bytes: &[u8]) -> Vec<u16> {
        let mut seen = Vec::new();
        for byte in bytes {
            self.data.write(0, &[*byte]);
            seen.extend(self.drain());
        }
        seen
    }

    fn mouse(&mut self, bytes: &[u8]) -> Vec<u16> {
        bytes.iter().flat_map(|byte| self.command(0xd4, Some(*byte))).collect()
    }

    fn press(&self, code: u8, down: bool) {
        self.ps2.key(Key::Scancode(Scancode(code)), down);
    }

    fn point(&self, x: u16, y: u16, buttons: u8) {
        self.ps2.pointer(PointerEvent { x, y, width: 1280, height: 800, buttons: Buttons(buttons) });
    }
}

fn from_mouse(bytes: &[u8]) -> Vec<u16> {
    bytes.iter().map(|byte| u16::from(*byte) | 0x100).collect()
}

#[test]
fn linux_finds_the_controller_and_its_mouse_port() {
    let mut pc = Pc::new();
    assert_eq!(pc.command(0x20, None), [0x43]);
    assert_eq!((pc.status() & TESTED, pc.command(0xaa, None)), (0, vec![0x55]));
    assert_eq!(pc.status() & TESTED, TESTED);
    // The controller loops a byte back as if from the mouse, with its interrupt. There is no multiplexer.
    for byte in [0x5a, 0xf0, 0x56, 0xa4] {
        assert_eq!(pc.command(0xd3, Some(byte)), from_mouse(&[byte]));
    }
    assert_eq!(pc.mouse_line.pulses(), 4);
    pc.command(0xa7, None);
    assert_eq!(pc.command(0x20, None), [0x67]);
    pc.command(0xa8, None);
    assert_eq!(pc.command(0x20, None), [0x47]);
    assert_eq!(pc.command(0xa9, None), [0]);
    pc.command(0x60, Some(0x74));
    assert_eq!(pc.command(0x20, None), [0x74]);
}

#[test]
fn linux_sets_up_the_keyboard_and_receives_keys() {
    let mut pc = Pc::new();
    // Identity, LEDs, rate, scan codes; translated on the way.
    assert_eq!(pc.keyboard(&[0xf2]), [0xfa, 0xab, 0x41]);
    assert_eq!(pc.keyboard(&[0xed, 0x02, 0xf3, 0x00, 0xf4]), [0xfa; 5]);
    assert_eq!(pc.ps2.leds(), Leds { num: true, ..Leds::default() });
    assert_eq!(pc.keyboard(&[0xf0, 0x03]), [0xfa, 0xfe], "there is no set 3");
    let before = pc.keyboard_line.pulses();
    pc.press(0x1e, true);
    pc.press(0x1e, false);
    pc.press(0xc8, true);
    assert_eq!(pc.drain(), [0x1e, 0x9e, 0xe0, 0x48]);
    assert_eq!(pc.keyboard_line.pulses() - before, 4, "one for each byte");
    assert_eq!(pc.keyboard(&[0xff]), [0xfa, 0xaa]);
    assert_eq!(pc.ps2.leds(), Leds::default());
}

#[test]
fn firmware_can_read_untranslated_set_two() {
    let mut pc = Pc::new();
    pc.command(0x60, Some(0x05));
    assert_eq!(pc.keyboard(&[0xf5, 0xf0, 0x02, 0xf4]), [0xfa; 4]);
    assert_eq!(pc.keyboard(&[0xf0, 0x00]), [0xfa, 0xfa, 2]);
    pc.press(0x1e, true);
    pc.press(0x1e, false);
    assert_eq!(pc.drain(), [0x1c, 0xf0, 0x1c]);
}

#[test]
fn print_and_pause_are_two_keys_each() {
    let mut pc = Pc::new();
    for down in [true, false] {
        pc.press(0x54, down);
        pc.press(0xc6, down);
    }
    assert_eq!(pc.drain(), [0xe0, 0x37, 0xe1, 0x1d, 0x45, 0xe1, 0x9d, 0xc5, 0xe0, 0xb7]);
    for (modifier, key, codes) in [(0x38, 0x54, vec![0x54, 0xd4]), (0x1d, 0xc6, vec![0xe0, 0x46, 0xe0, 0xc6])] {
        pc.press(modifier, true);
        pc.drain();
        pc.press(key, true);
        pc.press(key, false);
        assert_eq!(pc.drain(), codes);
        pc.press(modifier, false);
        pc.drain();
    }
}

#[test]
fn a_pending_key_interrupts_when_interrupts_are_enabled() {
    let mut pc = Pc::new();
    pc.command(0x60, Some(0x44));
    pc.press(0x1e, true);
    assert_eq!(pc.keyboard_line.pulses(), 0);
    pc.command.write(0, &[0x60]);
    pc.data.write(0, &[0x45]);
    assert_eq!(pc.keyboard_line.pulses(), 1);
    // With the keyboard disabled, the key stays queued in it.
    assert_eq!(pc.drain(), [0x1e]);
    pc.command(0xad, None);
    pc.press(0x1f, true);
    assert!(pc.drain().is_empty());
    assert_eq!(pc.command(0xae, None), [0x1f]);
}

#[test]
fn the_mouse_reports_its_wheel_when_probed() {
    let mut pc = Pc::new();
    assert_eq!(pc.mouse(&[0xff]), from_mouse(&[0xfa, 0xaa, 0x00]));
    assert_eq!(pc.mouse(&[0xf2]), from_mouse(&[0xfa, 0x00]));
    pc.mouse(&[0xf3, 200, 0xf3, 100, 0xf3, 80]);
    assert_eq!(pc.mouse(&[0xf2]), from_mouse(&[0xfa, 0x03]));
    pc.point(100, 100, 0);
    assert!(pc.drain().is_empty(), "not turned on");
    assert_eq!(pc.mouse(&[0xf4]), from_mouse(&[0xfa]));
    let before = pc.mouse_line.pulses();
    pc.point(110, 95, Buttons::LEFT);
    assert_eq!(pc.drain(), from_mouse(&[0x09, 10, 5, 0]));
    assert_eq!(pc.mouse_line.pulses() - before, 4);
    pc.point(108, 98, Buttons::WHEEL_UP);
    pc.point(108, 98, 0);
    assert_eq!(pc.drain(), from_mouse(&[0x38, 0xfe, 0xfd, 0xff]));
    assert_eq!(pc.mouse(&[0xe9]), from_mouse(&[0xfa, 0x20, 2, 80]));
}

#[test]
fn a_pointer_at_the_edge_pushes_on_beyond_it() {
    let mut pc = Pc::new();
    pc.mouse(&[0xf4]);
    pc.point(300, 10, 0);
    pc.point(0, 10, 0);
    let packets = pc.drain();
    let moved: i32 = packets.chunks(3).map(|packet| i32::from(packet[1] as u8) - 256).sum();
    assert_eq!(moved, -300 - 1280);
    pc.point(0, 12, 0);
    assert_eq!(pc.drain(), from_mouse(&[0x28, 0, 0xfe]));
}

#[test]
fn clicks_arrive_in_order_while_the_guest_is_busy() {
    let mut pc = Pc::new();
    pc.mouse(&[0xf4]);
    pc.point(50, 50, 0);
    pc.point(51, 50, 1);
    pc.point(52, 50, 1);
    pc.point(53, 50, 0);
    assert_eq!(pc.drain(), from_mouse(&[0x09, 1, 0, 0x09, 1, 0, 0x08, 1, 0]));
    for n in 0..250 {
        pc.point(50, 50, n % 2);
    }
    pc.point(50, 50, 0);
    let packets = pc.drain();
    assert!(packets.len() <= 40 * 3, "{}", packets.len());
    assert_eq!(packets[packets.len() - 3..], from_mouse(&[0x08, 0, 0]), "released in the end");
}

#[test]
fn the_controller_resets_the_machine_and_a20_stays_enabled() {
    let mut pc = Pc::new();
    pc.command(0xd1, Some(0xdd));
    pc.command(0xd1, Some(0x00));
    assert_eq!(pc.command(0xd0, None), [0x03]);
    pc.command(0xff, None);
    assert_eq!(pc.requests.take(), []);
    pc.command(0xfe, None);
    assert_eq!(pc.requests.take(), [PowerRequest::Reset]);
}

#[test]
fn restore_keeps_unread_bytes_and_raises_their_interrupt() {
    let mut old = Pc::new();
    old.mouse(&[0xf4]);
    old.keyboard(&[0xed, 4]);
    old.press(0x2a, true);
    old.press(0x1e, true);
    old.point(5, 5, 1);
    let saved = serde_json::to_string(&old.ps2.save()).unwrap();
    let mut new = Pc::new();
    new.ps2.restore(serde_json::from_str(&saved).unwrap()).unwrap();
    assert_eq!(new.keyboard_line.pulses(), 1);
    assert!(new.ps2.leds().caps);
    // The viewer that held two keys and a button on the source cannot release them here.
    assert_eq!(new.drain(), [0x2a, 0x1e, 0x9e, 0xaa, 0x109, 0x100, 0x100, 0x108, 0x100, 0x100]);

    // A key whose press the guest has already read.
    let (mut old, mut new) = (Pc::new(), Pc::new());
    old.press(0x2a, true);
    assert_eq!(old.drain(), [0x2a]);
    new.ps2.restore(old.ps2.save()).unwrap();
    assert_eq!((new.keyboard_line.pulses(), new.drain()), (1, vec![0xaa]));

    let mut saved: serde_json::Value = serde_json::from_str(&saved).unwrap();
    saved["controller"]["keyboard"]["codes"] = vec![0; 1000].into();
    let overfull = serde_json::from_value(saved).unwrap();
    assert!(new.ps2.restore(overfull).is_err());
}

proptest! {
    /// For any input and read pattern, no released key stays pressed and the buffer stays bounded.
    #[test]
    fn no_key_sticks(steps in prop::collection::vec((1u8..=0xff, any::<bool>(), 0usize..6), 0..600)) {
        let mut keyboard = Keyboard::default();
        let mut seen = Vec::new();
        for (code, down, reads) in &steps {
            keyboard.key(Scancode(*code), *down);
            seen.extend((0..*reads).map_while(|_| keyboard.next_byte()));
            prop_assert!(keyboard.clone().validated().is_ok());
        }
        for code in 1..=0xff {
            keyboard.key(Scancode(code), false);
        }
        let rest: Vec<u8> = std::iter::from_fn(|| keyboard.next_byte()).collect();
        prop_assert!(rest.len() <= QUEUE_BYTES);
        seen.extend(rest);
        // Decodes the bytes as the guest would.
        let mut translator = scancode::Translator::default();
        let mut held = std::collections::BTreeSet::new();
        let mut prefix = 0;
        for byte in seen.into_iter().filter_map(|byte| translator.translate(byte)) {
            if matches!(byte, 0xe0 | 0xe1) {
                prefix = byte;
                continue;
            }
            let key = (prefix, byte & 0x7f);
            if byte & 0x80 == 0 { held.insert(key); } else { held.remove(&key); }
            prefix = 0;
        }
        prop_assert_eq!(held, std::collections::BTreeSet::new());
    }

    /// For any guest and viewer input, the state can be restored.
    #[test]
    fn hostile_guests_break_nothing(steps in prop::collection::vec((0u8..6, any::<u8>(), any::<u16>()), 0..400)) {
        let mut pc = Pc::new();
        pc.mouse(&[0xf4]);
        for (what, byte, at) in steps {
            match what {
                0 => pc.data.write(0, &[byte]),
                1 => pc.command.write(0, &[byte]),
                2 => pc.press(byte, at & 1 == 0),
                3 => pc.point(at, at.rotate_left(5), byte),
                4 => pc.ps2.key(Key::Keysym(u32::from(at)), byte & 1 == 0),
                _ => _ = pc.read(),
            }
        }
        let new = Pc::new();
        prop_assert!(new.ps2.restore(pc.ps2.save()).is_ok());
        // Once the held keys are released, another restore changes nothing.
        let (saved, next) = (new.ps2.save(), Pc::new());
        prop_assert!(next.ps2.restore(saved.clone()).is_ok());
        prop_assert_eq!(next.ps2.save(), saved);
    }
}
