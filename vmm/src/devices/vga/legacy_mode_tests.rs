//! Tests the legacy modes with the access sequences of SeaBIOS, and with random accesses. No KVM.

use std::sync::Arc;

use proptest::prelude::*;

use super::modes::{enable, index};
use super::tests::Places;
use super::*;
use crate::bus::{MmioDevice, PioDevice};
use crate::pci::PciFunction;

/// The offset of the text buffer in the window.
pub const TEXT: u64 = 0x1_8000;

pub struct Bios(pub Arc<Vga>);

impl Bios {
    fn new() -> Self {
        Self(Vga::new(Vga::allocate_framebuffer().unwrap(), Arc::new(Places::default())).unwrap())
    }

    fn out(&self, port: u16, value: u8) {
        self.0.vga_ports().write(port - 0x3c0, &[value]);
    }

    fn program(&self, port: u16, values: &[(u8, u8)]) {
        for (register, value) in values {
            self.out(port, *register);
            self.out(port + 1, *value);
        }
    }

    pub fn store(&self, offset: u64, bytes: &[u8]) {
        self.0.legacy_window().write(offset, bytes);
    }

    fn load<const N: usize>(&self, offset: u64) -> [u8; N] {
        let mut bytes = [0; N];
        self.0.legacy_window().read(offset, &mut bytes);
        bytes
    }

    /// Sixteen colours, of which 7 is the only one that is not black.
    fn set_colours(&self) {
        self.0.vga_ports().read(0x1a, &mut [0]);
        for (register, value) in (0..16).map(|colour| (colour, colour)).chain([(0x10, 0x0c), (0x12, 0x0f)]) {
            self.out(0x3c0, register);
            self.out(0x3c0, value);
        }
        self.out(0x3c8, 7);
        (0..3).for_each(|_| self.out(0x3c9, 0x3f));
        self.out(0x3c0, 0x20);
    }

    /// Text of 80 by 25, with a font in which all characters but the space are blocks.
    pub fn set_text_mode(&self) {
        self.program(0x3c4, &[(0, 3), (1, 0), (2, 4), (3, 0), (4, 7)]);
        self.program(0x3ce, &[(5, 0), (6, 4), (8, 0xff)]);
        for character in (0..=255).filter(|character| *character != b' ') {
            self.store(u64::from(character) * 32, &[0xff; 16]);
        }
        self.program(0x3c4, &[(2, 3), (4, 2)]);
        self.program(0x3ce, &[(5, 0x10), (6, 0x0e)]);
        let crt = [(0x01, 0x4f), (0x07, 0x1f), (0x09, 0x4f), (0x0a, 0x20), (0x12, 0x8f), (0x13, 0x28), (0x18, 0xff)];
        self.program(0x3d4, &crt);
        self.set_colours();
        self.store(TEXT, &b" \x07".repeat(2000));
    }

    fn line(&self, y: usize) -> Vec<u32> {
        let (display, mode) = (self.0.display(), self.0.display().mode());
        let mut pixels = vec![0; usize::from(mode.width)];
        display.read(&mode, 0, y, &mut pixels);
        pixels
    }
}

#[test]
fn text_is_shown_where_it_is_written() {
    let bios = Bios::new();
    assert!(!bios.0.display().mode().is_enabled);
    bios.set_text_mode();
    let mode = bios.0.display().mode();
    assert_eq!((mode.width, mode.height, mode.is_enabled), (720, 400, true));
    assert_eq!(bios.line(20), [0; 720]);
    bios.store(TEXT + 2 * (80 + 3), b"Q");
    let line = bios.line(20);
    assert_eq!((line[26], &line[27..35], line[35]), (0, &[0xff_ffff; 8][..], 0));
    assert_eq!(bios.load(TEXT + 2 * (80 + 3)), *b"Q\x07 \x07");
}

#[test]
fn unchanged_text_keeps_the_generation() {
    let bios = Bios::new();
    bios.set_text_mode();
    let generation = || bios.0.display().mode().generation;
    let before = generation();
    bios.store(TEXT, b" \x07");
    bios.load::<4>(TEXT);
    bios.out(0x3d4, 0x0c);
    assert_eq!(generation(), before);
    bios.store(TEXT, b"Q");
    assert!(generation() > before);
}

#[test]
fn a_sixteen_color_image_is_drawn_through_the_latches() {
    let bios = Bios::new();
    bios.program(0x3c4, &[(0, 3), (1, 1), (2, 0xf), (4, 6)]);
    bios.program(0x3ce, &[(5, 0), (6, 5), (7, 0xf), (8, 0xff)]);
    bios.program(
        0x3d4,
        &[(0x01, 0x4f), (0x07, 0x3e), (0x09, 0x40), (0x12, 0xdf), (0x13, 0x28), (0x17, 0xe3), (0x18, 0xff)],
    );
    bios.set_colours();
    let mode = bios.0.display().mode();
    assert_eq!((mode.width, mode.height), (640, 480));
    // Sets one pixel to color 7 as a driver does: the other pixels of its byte come from the latches.
    bios.program(0x3ce, &[(0, 7), (1, 0xf), (8, 0x20)]);
    bios.load::<1>(80);
    bios.store(80, &[0]);
    assert_eq!(bios.line(1)[..4], [0, 0, 0xff_ffff, 0]);
    // A copy of eight pixels at once.
    bios.program(0x3ce, &[(5, 1)]);
    bios.load::<1>(80);
    bios.store(161, &[0]);
    assert_eq!(bios.line(2)[8..12], [0, 0, 0xff_ffff, 0]);
}

#[test]
fn a_linear_mode_can_be_reached_bank_by_bank() {
    let bios = Bios::new();
    let mut ports = bios.0.vbe_ports();
    for (register, value) in
        [(index::WIDTH, 640), (index::HEIGHT, 480), (index::DEPTH, 32), (index::ENABLE, enable::ON), (index::BANK, 2)]
    {
        ports.write(0, &register.to_le_bytes());
        ports.write(1, &value.to_le_bytes());
    }
    bios.out(0x3c0, 0x20);
    let before = bios.0.display().mode().generation;
    // 128 KiB are 51 lines and 128 pixels.
    bios.store(0, &[1, 2, 3, 0]);
    assert_eq!(bios.line(51)[128], 0x03_0201);
    assert!(bios.0.display().mode().generation > before);
    assert_eq!((bios.load(0), bios.load(0x1_0000)), ([1, 2, 3], [0xff]));
    ports.write(0, &index::BANK.to_le_bytes());
    ports.write(1, &[0xff; 2]);
    bios.store(0, &[1]);
    assert_eq!(bios.load(0), [0xff], "there is no such bank");
}

#[derive(Debug, Clone)]
enum Access {
    Port(u16, u8),
    Memory(u64, Vec<u8>),
}

fn access() -> impl Strategy<Value = Access> {
    prop_oneof![
        (0x3c0u16..0x3e0, any::<u8>()).prop_map(|(port, value)| Access::Port(port, value)),
        (0u64..0x2_0000, prop::collection::vec(any::<u8>(), 1..9)).prop_map(|(at, bytes)| Access::Memory(at, bytes)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// After any guest accesses, the whole image can be read and the state can be restored.
    #[test]
    fn hostile_text_leaves_a_readable_image(is_lit: bool, accesses in prop::collection::vec(access(), 0..100)) {
        let bios = Bios::new();
        bios.set_text_mode();
        for access in accesses {
            match access {
                Access::Port(port, value) => bios.out(port, value),
                Access::Memory(at, bytes) => {
                    bios.store(at, &bytes);
                    bios.load::<8>(at);
                }
            }
        }
        if is_lit {
            bios.program(0x3c4, &[(0, 3), (1, 0)]);
            bios.0.vga_ports().read(0x1a, &mut [0]);
            bios.out(0x3c0, 0x20);
        }
        let mode = bios.0.display().mode();
        prop_assert!(mode.width > 0 && mode.height > 0);
        for y in [0, usize::from(mode.height) - 1] {
            prop_assert_eq!(bios.line(y).len(), usize::from(mode.width));
        }
        let other = Bios::new();
        other.0.restore(bios.0.save().unwrap()).unwrap();
        let there = other.0.display().mode();
        prop_assert_eq!((there.is_enabled, there.source), (mode.is_enabled, mode.source));
    }
}
