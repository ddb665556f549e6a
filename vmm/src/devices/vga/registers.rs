//! The registers of an IBM VGA at ports 0x3C0 to 0x3DF.
//!
//! This module stores them and interprets only the palette; [`planes`](super::planes), [`raster`](super::raster),
//! [`text`](super::text) and [`bitmap`](super::bitmap) interpret the rest. Linear modes need only the palette and the
//! blanking bit. Pure.

use serde::{Deserialize, Serialize};

/// Offsets from 0x3C0.
mod port {
    pub(crate) const ATTRIBUTE: u16 = 0x00;
    pub(crate) const ATTRIBUTE_READ: u16 = 0x01;
    pub(crate) const MISC_WRITE: u16 = 0x02;
    pub(crate) const SEQUENCER_INDEX: u16 = 0x04;
    pub(crate) const SEQUENCER: u16 = 0x05;
    pub(crate) const PALETTE_MASK: u16 = 0x06;
    pub(crate) const PALETTE_READ_INDEX: u16 = 0x07;
    pub(crate) const PALETTE_WRITE_INDEX: u16 = 0x08;
    pub(crate) const PALETTE: u16 = 0x09;
    pub(crate) const FEATURE_READ: u16 = 0x0a;
    pub(crate) const MISC_READ: u16 = 0x0c;
    pub(crate) const GRAPHICS_INDEX: u16 = 0x0e;
    pub(crate) const GRAPHICS: u16 = 0x0f;
    pub(crate) const CRT_INDEX: u16 = 0x14;
    pub(crate) const CRT: u16 = 0x15;
    pub(crate) const STATUS: u16 = 0x1a;
}

pub mod sequencer {
    //! Registers behind the sequencer's index, and bits in them.
    pub const RESET: u8 = 0;
    /// Neither sequencer reset is asserted.
    pub const RUNNING: u8 = 3;
    pub const CLOCKING: u8 = 1;
    pub const EIGHT_DOTS: u8 = 1;
    pub const HALF_SPEED: u8 = 1 << 3;
    pub const SCREEN_OFF: u8 = 1 << 5;
    pub const MAP_MASK: u8 = 2;
    pub const FONTS: u8 = 3;
    pub const MEMORY_MODE: u8 = 4;
    pub const CHAIN_FOUR: u8 = 1 << 3;
}

pub mod graphics {
    //! Registers behind the graphics controller's index, and bits in them.
    pub const SET_RESET: u8 = 0;
    /// Enable set/reset: the planes that get the color instead of the CPU's data.
    pub const ENABLE_SET_RESET: u8 = 1;
    pub const COMPARED_COLOUR: u8 = 2;
    /// Also selects the function that combines written data with the latches.
    pub const ROTATION: u8 = 3;
    pub const READ_PLANE: u8 = 4;
    /// The write mode, in the lowest two bits, and others.
    pub const MODE: u8 = 5;
    pub const COMPARE: u8 = 1 << 3;
    pub const ODD_EVEN: u8 = 1 << 4;
    pub const SHIFT_INTERLEAVE: u8 = 1 << 5;
    pub const SHIFT_256: u8 = 1 << 6;
    pub const MISCELLANEOUS: u8 = 6;
    pub const IS_BITMAP: u8 = 1;
    pub const COMPARED_PLANES: u8 = 7;
    pub const BIT_MASK: u8 = 8;
}

pub mod crt {
    //! Registers behind the CRT controller's index, and bits in them.
    pub const LAST_COLUMN: u8 = 0x01;
    /// The high bits of other registers.
    pub const OVERFLOW: u8 = 0x07;
    /// The last line of a row.
    pub const MAX_SCAN_LINE: u8 = 0x09;
    pub const DOUBLED: u8 = 1 << 7;
    pub const CURSOR_FIRST: u8 = 0x0a;
    pub const CURSOR_OFF: u8 = 1 << 5;
    pub const CURSOR_LAST: u8 = 0x0b;
    /// Two registers each, the higher byte first.
    pub const START: u8 = 0x0c;
    pub const CURSOR: u8 = 0x0e;
    pub const LAST_LINE: u8 = 0x12;
    pub const STRIDE: u8 = 0x13;
    pub const MODE: u8 = 0x17;
    pub const LINE_COMPARE: u8 = 0x18;
}

pub mod attribute {
    //! The attribute controller's indexed registers and their bits. The first sixteen are colors.
    pub const MODE: u8 = 0x10;
    pub const LINE_GRAPHICS: u8 = 1 << 2;
    pub const BLINK: u8 = 1 << 3;
    /// The color select register supplies four bits of a color index instead of two.
    pub const FOUR_HIGH_BITS: u8 = 1 << 7;
    pub const PLANE_ENABLE: u8 = 0x12;
    pub const HIGH_BITS: u8 = 0x14;
}

/// In the attribute index: the display, not the CPU, uses the palette. If clear, the display is blank.
const PALETTE_ON: u8 = 0x20;
/// Status bits: horizontal or vertical retrace.
const RETRACE: u8 = 0x09;
const PALETTE_BYTES: usize = 3 * 256;

/// `COUNT` registers behind an index. Other indexes read as zero and ignore writes, because drivers probe them to detect
/// SVGA chipsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IndexedRegisters<const COUNT: u8> {
    index: u8,
    values: [u8; 32],
}

impl<const COUNT: u8> IndexedRegisters<COUNT> {
    fn get(&self, register: u8) -> u8 {
        if register < COUNT { self.values[usize::from(register)] } else { 0 }
    }

    fn set(&mut self, register: u8, value: u8) {
        if register < COUNT {
            self.values[usize::from(register)] = value;
        }
    }
}

/// The registers. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VgaRegisters {
    attribute: IndexedRegisters<0x15>,
    /// The next write to the attribute port is a value, not an index.
    attribute_value_next: bool,
    misc: u8,
    feature: u8,
    /// Toggles on each read, so that a driver waiting for a retrace sees one.
    status: u8,
    sequencer: IndexedRegisters<5>,
    graphics: IndexedRegisters<9>,
    crt: IndexedRegisters<0x19>,
    palette: Palette,
    /// The bytes of all [planes](super::planes) from the CPU's last read.
    pub latches: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Palette {
    mask: u8,
    /// The index of the next component in `colours`.
    read_at: u16,
    write_at: u16,
    #[serde(rename = "reads")]
    is_read_mode: bool,
    /// Red, green and blue of each colour.
    colours: Vec<u8>,
}

impl Default for VgaRegisters {
    fn default() -> Self {
        Self {
            attribute: IndexedRegisters::default(),
            attribute_value_next: false,
            misc: 0,
            feature: 0,
            status: 0,
            sequencer: IndexedRegisters::default(),
            graphics: IndexedRegisters::default(),
            crt: IndexedRegisters::default(),
            palette: Palette {
                mask: 0xff,
                read_at: 0,
                write_at: 0,
                is_read_mode: false,
                colours: vec![0; PALETTE_BYTES],
            },
            latches: 0,
        }
    }
}

/// A saved palette of the wrong size.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the saved palette has {found} bytes, not {PALETTE_BYTES}")]
pub struct InvalidPalette {
    found: usize,
}

impl VgaRegisters {
    /// Validates an untrusted saved state.
    pub fn validated(mut self) -> Result<Self, InvalidPalette> {
        if self.palette.colours.len() != PALETTE_BYTES {
            return Err(InvalidPalette { found: self.palette.colours.len() });
        }
        self.palette.read_at %= PALETTE_BYTES as u16;
        self.palette.write_at %= PALETTE_BYTES as u16;
        Ok(self)
    }

    pub fn sequencer(&self, register: u8) -> u8 {
        self.sequencer.get(register)
    }

    pub fn graphics(&self, register: u8) -> u8 {
        self.graphics.get(register)
    }

    pub fn crt(&self, register: u8) -> u8 {
        self.crt.get(register)
    }

    /// A value in two registers.
    pub fn crt_pair(&self, register: u8) -> u16 {
        u16::from_be_bytes([self.crt(register), self.crt(register + 1)])
    }

    pub fn attribute(&self, register: u8) -> u8 {
        self.attribute.get(register)
    }

    /// The 16 colors of text and four-plane modes, as 0x00RRGGBB.
    pub fn sixteen_colours(&self) -> [u32; 16] {
        let high_bits = self.attribute(attribute::HIGH_BITS);
        let has_four_high_bits = self.attribute(attribute::MODE) & attribute::FOUR_HIGH_BITS != 0;
        std::array::from_fn(|number| {
            let palette_entry = self.attribute(number as u8 & self.attribute(attribute::PLANE_ENABLE) & 0xf);
            let index = if has_four_high_bits {
                high_bits << 4 | palette_entry & 0xf
            } else {
                (high_bits & 0xc) << 4 | palette_entry & 0x3f
            };
            self.colour(index, false)
        })
    }

    /// Whether the display is not blanked.
    pub fn is_display_enabled(&self) -> bool {
        self.attribute.index & PALETTE_ON != 0
    }

    /// A palette color as 0x00RRGGBB. Its components have 6 bits, or 8 if `wide`.
    pub fn colour(&self, index: u8, wide: bool) -> u32 {
        let offset = usize::from(index & self.palette.mask) * 3;
        self.palette.colours[offset..offset + 3].iter().fold(0, |colour, component| {
            let component = if wide { *component } else { component << 2 | (component >> 4 & 3) };
            colour << 8 | u32::from(component)
        })
    }

    pub fn read(&mut self, port_offset: u16) -> u8 {
        match port_offset {
            port::ATTRIBUTE => self.attribute.index,
            port::ATTRIBUTE_READ => self.attribute.get(self.attribute.index & !PALETTE_ON),
            port::SEQUENCER_INDEX => self.sequencer.index,
            port::SEQUENCER => self.sequencer.get(self.sequencer.index),
            port::PALETTE_MASK => self.palette.mask,
            port::PALETTE_READ_INDEX => u8::from(self.palette.is_read_mode) * 3,
            port::PALETTE_WRITE_INDEX => (self.palette.write_at / 3) as u8,
            port::PALETTE => {
                let component = self.palette.colours[usize::from(self.palette.read_at)];
                self.palette.read_at = (self.palette.read_at + 1) % PALETTE_BYTES as u16;
                component
            }
            port::FEATURE_READ => self.feature,
            port::MISC_READ => self.misc,
            port::GRAPHICS_INDEX => self.graphics.index,
            port::GRAPHICS => self.graphics.get(self.graphics.index),
            port::CRT_INDEX => self.crt.index,
            port::CRT => self.crt.get(self.crt.index),
            port::STATUS => {
                self.attribute_value_next = false;
                self.status ^= RETRACE;
                self.status
            }
            _ => 0,
        }
    }

    /// Returns whether a colour of the palette may have changed.
    pub fn write(&mut self, port_offset: u16, value: u8) -> bool {
        match port_offset {
            port::ATTRIBUTE => {
                if self.attribute_value_next {
                    self.attribute.set(self.attribute.index & !PALETTE_ON, value);
                } else {
                    self.attribute.index = value & 0x3f;
                }
                self.attribute_value_next = !self.attribute_value_next;
            }
            port::MISC_WRITE => self.misc = value,
            port::SEQUENCER_INDEX => self.sequencer.index = value,
            port::SEQUENCER => self.sequencer.set(self.sequencer.index, value),
            port::PALETTE_MASK => {
                self.palette.mask = value;
                return true;
            }
            port::PALETTE_READ_INDEX => {
                self.palette.read_at = u16::from(value) * 3;
                self.palette.is_read_mode = true;
            }
            port::PALETTE_WRITE_INDEX => {
                self.palette.write_at = u16::from(value) * 3;
                self.palette.is_read_mode = false;
            }
            port::PALETTE => {
                self.palette.colours[usize::from(self.palette.write_at)] = value;
                self.palette.write_at = (self.palette.write_at + 1) % PALETTE_BYTES as u16;
                return true;
            }
            port::GRAPHICS_INDEX => self.graphics.index = value,
            port::GRAPHICS => self.graphics.set(self.graphics.index, value),
            port::CRT_INDEX => self.crt.index = value,
            port::CRT => self.crt.set(self.crt.index, value),
            port::STATUS => self.feature = value,
            _ => {}
        }
        false
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Writes to registers behind an index, whose port is 0x3C0 + `port`.
    pub fn program(vga: &mut VgaRegisters, port: u16, values: &[(u8, u8)]) {
        for (register, value) in values {
            vga.write(port, *register);
            vga.write(port + 1, *value);
        }
    }

    /// Registers of the sequencer and the graphics controller.
    pub fn with(sequencer: &[(u8, u8)], graphics: &[(u8, u8)]) -> VgaRegisters {
        let mut vga = VgaRegisters::default();
        program(&mut vga, port::SEQUENCER_INDEX, sequencer);
        program(&mut vga, port::GRAPHICS_INDEX, graphics);
        vga
    }

    /// Sets the attribute controller's mode, and colors that [`number`] can distinguish.
    pub fn set_colours(vga: &mut VgaRegisters, mode: u8) {
        vga.read(port::STATUS);
        for (register, value) in
            (0..16).map(|n| (n, n)).chain([(attribute::MODE, mode), (attribute::PLANE_ENABLE, 0xf)])
        {
            vga.write(port::ATTRIBUTE, register);
            vga.write(port::ATTRIBUTE, value);
        }
        vga.write(port::ATTRIBUTE, PALETTE_ON);
        vga.write(port::PALETTE_WRITE_INDEX, 0);
        for number in 0..=255 {
            [0, number >> 4, number & 0xf].into_iter().for_each(|part| _ = vga.write(port::PALETTE, part));
        }
    }

    pub fn number(colour: u32) -> u32 {
        colour >> 6 & 0xf0 | colour >> 2 & 0xf
    }

    #[test]
    fn the_attribute_port_takes_index_and_value_in_turn() {
        let mut vga = VgaRegisters::default();
        assert!(!vga.is_display_enabled());
        vga.write(port::ATTRIBUTE, 0x03);
        vga.write(port::ATTRIBUTE, 0x77);
        assert_eq!(vga.read(port::ATTRIBUTE_READ), 0x77);
        vga.write(port::ATTRIBUTE, 0x20);
        assert!(vga.is_display_enabled());
        // Reading the status resets the index/value flip-flop.
        vga.read(port::STATUS);
        vga.write(port::ATTRIBUTE, 0x00);
        assert!(!vga.is_display_enabled());
    }

    #[test]
    fn probes_for_svga_chipsets_find_no_register_and_change_none() {
        let mut vga = VgaRegisters::default();
        // Tseng, Cirrus, Paradise and S3.
        for (index_port, register) in
            [(port::ATTRIBUTE, 0x16), (port::SEQUENCER_INDEX, 6), (port::GRAPHICS_INDEX, 0x0f), (port::CRT_INDEX, 0x38)]
        {
            vga.write(index_port, register);
            vga.write(index_port + u16::from(index_port != port::ATTRIBUTE), 0x12);
            assert_eq!(vga.read(index_port + 1), 0, "register {register:#x}");
        }
        assert_eq!(vga.crt(crt::LINE_COMPARE), 0);
    }

    #[test]
    fn a_palette_is_written_in_one_go_and_read_back() {
        let mut vga = VgaRegisters::default();
        vga.write(port::PALETTE_WRITE_INDEX, 255);
        for part in [0x3f, 0x20, 0x00, 1, 2, 3] {
            assert!(vga.write(port::PALETTE, part));
        }
        assert_eq!(vga.colour(255, false), 0xff_82_00);
        assert_eq!(vga.colour(0, true), 0x01_02_03);
        vga.write(port::PALETTE_READ_INDEX, 255);
        assert_eq!([(); 4].map(|()| vga.read(port::PALETTE)), [0x3f, 0x20, 0x00, 1]);
    }

    #[test]
    fn a_driver_that_waits_for_a_retrace_sees_one() {
        let mut vga = VgaRegisters::default();
        let retrace_bits = [(); 2].map(|()| vga.read(port::STATUS) & 8);
        assert!(retrace_bits.contains(&0) && retrace_bits.contains(&8));
    }

    #[test]
    fn every_port_takes_every_value_and_a_saved_state_is_checked() {
        let mut vga = VgaRegisters::default();
        for value in 0..=255 {
            for offset in 0..0x20 {
                vga.write(offset, value);
                vga.read(offset);
            }
        }
        let saved = serde_json::to_string(&vga).unwrap();
        assert_eq!(serde_json::from_str::<VgaRegisters>(&saved).unwrap().validated().unwrap(), vga);
        vga.palette.colours.pop();
        assert_eq!(vga.validated(), Err(InvalidPalette { found: 767 }));
    }
}
