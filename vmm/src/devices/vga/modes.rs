//! The mode registers (Bochs VBE DISPI), which select the displayed part of the framebuffer and its pixel format.
//!
//! Pure. A guest may write any value: a mode that exceeds the framebuffer is clamped as in QEMU, and drivers read back
//! the result.

use serde::{Deserialize, Serialize};

use super::FRAMEBUFFER_BYTES;
use super::display::PixelFormat;

pub mod index {
    //! The registers.
    pub const ID: u16 = 0;
    pub const WIDTH: u16 = 1;
    pub const HEIGHT: u16 = 2;
    pub const DEPTH: u16 = 3;
    pub const ENABLE: u16 = 4;
    pub const BANK: u16 = 5;
    pub const VIRTUAL_WIDTH: u16 = 6;
    pub const VIRTUAL_HEIGHT: u16 = 7;
    pub const X: u16 = 8;
    pub const Y: u16 = 9;
    /// The framebuffer size, in units of 64 KiB.
    pub const MEMORY: u16 = 10;
}

pub mod enable {
    //! Bits of the register ENABLE.
    pub const ON: u16 = 0x01;
    /// Width, height and depth read as their maximums.
    pub const CAPABILITIES: u16 = 0x02;
    /// Palette components have 8 bits instead of 6.
    pub const WIDE_PALETTE: u16 = 0x20;
    pub const LINEAR: u16 = 0x40;
    /// Enabling a mode does not clear the memory.
    pub const KEEP_MEMORY: u16 = 0x80;
}

/// The newest interface, with a register for the size of the memory.
const NEWEST_ID: u16 = 0xb0c5;
const OLDEST_ID: u16 = 0xb0c0;
const MAX_WIDTH: u16 = 16_000;
const MAX_HEIGHT: u16 = 12_000;
const MAX_DEPTH: u16 = 32;
const REGISTER_COUNT: usize = 10;

/// The part of the framebuffer that is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scanout {
    pub width: u16,
    pub height: u16,
    /// From one line to the next, in bytes.
    pub stride: u32,
    /// The byte offset of the first pixel.
    pub offset: u32,
    pub format: PixelFormat,
}

/// The registers. This is also the saved state, in which every value is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VbeRegisters {
    /// The last value written to the index port.
    #[serde(rename = "chosen")]
    selected: u16,
    values: [u16; REGISTER_COUNT],
}

impl Default for VbeRegisters {
    fn default() -> Self {
        let mut values = [0; REGISTER_COUNT];
        values[usize::from(index::ID)] = NEWEST_ID;
        Self { selected: 0, values }
    }
}

impl VbeRegisters {
    pub fn select(&mut self, register: u16) {
        self.selected = register;
    }

    pub fn selected(&self) -> u16 {
        self.selected
    }

    pub fn read(&self, register: u16) -> u16 {
        let reports_limits = self.get(index::ENABLE) & enable::CAPABILITIES != 0;
        match register {
            index::WIDTH if reports_limits => MAX_WIDTH,
            index::HEIGHT if reports_limits => MAX_HEIGHT,
            index::DEPTH if reports_limits => MAX_DEPTH,
            index::MEMORY => (FRAMEBUFFER_BYTES >> 16) as u16,
            _ => self.get(register),
        }
    }

    /// Returns how many bytes at the start of the framebuffer must be cleared.
    pub fn write(&mut self, register: u16, value: u16) -> Option<usize> {
        match register {
            index::ID if !(OLDEST_ID..=NEWEST_ID).contains(&value) => {}
            index::ENABLE => return self.enable(value),
            index::VIRTUAL_HEIGHT | index::MEMORY.. => {}
            _ => {
                self.set(register, value);
                self.clamp_to_framebuffer();
            }
        }
        None
    }

    fn enable(&mut self, value: u16) -> Option<usize> {
        let turns_on = !self.is_on() && value & enable::ON != 0;
        self.set(index::ENABLE, value);
        if !turns_on {
            return None;
        }
        for register in [index::VIRTUAL_WIDTH, index::X, index::Y] {
            self.set(register, 0);
        }
        self.clamp_to_framebuffer();
        let window = self.scanout().filter(|_| value & enable::KEEP_MEMORY == 0)?;
        Some(usize::from(window.height) * window.stride as usize)
    }

    pub fn has_8_bit_dac(&self) -> bool {
        self.get(index::ENABLE) & enable::WIDE_PALETTE != 0
    }

    /// The framebuffer offset of the CPU's 64 KiB window.
    pub fn bank_offset(&self) -> usize {
        usize::from(self.get(index::BANK)) << 16
    }

    /// The displayed region, if a mode is enabled.
    pub fn scanout(&self) -> Option<Scanout> {
        if !self.is_on() {
            return None;
        }
        let format = PixelFormat::from_depth(self.get(index::DEPTH))?;
        let stride = self.stride(format);
        Some(Scanout {
            width: self.get(index::WIDTH),
            height: self.get(index::HEIGHT),
            stride,
            offset: self.offset(format, stride),
            format,
        })
    }

    /// Clamps the registers of an untrusted saved state.
    pub fn clamped_to_framebuffer(mut self) -> Self {
        self.clamp_to_framebuffer();
        self
    }

    fn is_on(&self) -> bool {
        self.get(index::ENABLE) & enable::ON != 0
    }

    fn get(&self, register: u16) -> u16 {
        self.values.get(usize::from(register)).copied().unwrap_or(0)
    }

    fn set(&mut self, register: u16, value: u16) {
        if let Some(slot) = self.values.get_mut(usize::from(register)) {
            *slot = value;
        }
    }

    fn stride(&self, format: PixelFormat) -> u32 {
        u32::from(self.get(index::VIRTUAL_WIDTH)) * format.bytes() as u32
    }

    fn offset(&self, format: PixelFormat, stride: u32) -> u32 {
        u32::from(self.get(index::X)) * format.bytes() as u32 + u32::from(self.get(index::Y)) * stride
    }

    /// Clamps an enabled mode so that its image lies within the framebuffer.
    fn clamp_to_framebuffer(&mut self) {
        if !self.is_on() {
            return;
        }
        let format = PixelFormat::from_depth(self.get(index::DEPTH)).unwrap_or_else(|| {
            self.set(index::DEPTH, 8);
            PixelFormat::Indexed8
        });
        let width = self.get(index::WIDTH).clamp(1, MAX_WIDTH);
        self.set(index::WIDTH, width);
        self.set(index::VIRTUAL_WIDTH, self.get(index::VIRTUAL_WIDTH).clamp(width, MAX_WIDTH));
        let stride = self.stride(format);
        let max_lines = (FRAMEBUFFER_BYTES as u32 / stride).min(u32::from(u16::MAX)) as u16;
        let height = self.get(index::HEIGHT).clamp(1, max_lines.min(MAX_HEIGHT));
        self.set(index::HEIGHT, height);
        self.set(index::VIRTUAL_HEIGHT, max_lines);
        self.set(index::X, self.get(index::X).min(MAX_WIDTH));
        self.set(index::Y, self.get(index::Y).min(MAX_HEIGHT));
        for register in [index::Y, index::X] {
            let end = u64::from(self.offset(format, stride)) + u64::from(height) * u64::from(stride);
            if end > FRAMEBUFFER_BYTES as u64 {
                self.set(register, 0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn on(width: u16, height: u16, depth: u16) -> VbeRegisters {
        let mut modes = VbeRegisters::default();
        for (register, value) in [(index::WIDTH, width), (index::HEIGHT, height), (index::DEPTH, depth)] {
            assert_eq!(modes.write(register, value), None);
        }
        assert_eq!(modes.scanout(), None);
        modes.write(index::ENABLE, enable::ON | enable::LINEAR).expect("turning on makes the screen black");
        modes
    }

    #[test]
    fn a_driver_learns_the_limits() {
        let mut modes = on(1024, 768, 32);
        assert_eq!((modes.read(index::ID), modes.read(index::MEMORY)), (0xb0c5, 256));
        modes.write(index::ENABLE, enable::CAPABILITIES);
        assert_eq!((modes.read(index::WIDTH), modes.read(index::HEIGHT), modes.read(index::DEPTH)), (16000, 12000, 32));
        modes.write(index::ID, 0xb0c0);
        modes.write(index::ID, 0x1234);
        assert_eq!(modes.read(index::ID), 0xb0c0);
        assert_eq!(modes.read(77), 0);
    }

    #[test]
    fn a_page_flip_moves_the_window() {
        let mut modes = on(1280, 800, 32);
        assert_eq!(modes.read(index::VIRTUAL_HEIGHT), 3276);
        modes.write(index::Y, 800);
        let window = modes.scanout().unwrap();
        assert_eq!((window.offset, window.stride), (800 * 5120, 5120));
        modes.write(index::VIRTUAL_WIDTH, 2048);
        assert_eq!(modes.scanout().unwrap().stride, 8192);
        // An image at this offset would exceed the framebuffer.
        modes.write(index::Y, 1900);
        assert_eq!(modes.scanout().unwrap().offset, 0);
    }

    #[test]
    fn enabling_a_mode_clears_it_unless_keep_memory_is_set() {
        let mut modes = on(640, 480, 16);
        assert_eq!(modes.write(index::ENABLE, enable::ON), None, "the mode is already enabled");
        modes.write(index::ENABLE, 0);
        assert_eq!(modes.write(index::ENABLE, enable::ON | enable::KEEP_MEMORY), None);
        modes.write(index::ENABLE, 0);
        assert_eq!(modes.write(index::ENABLE, enable::ON), Some(640 * 480 * 2));
    }

    proptest! {
        /// For any writes in any order, the image lies within the framebuffer.
        #[test]
        fn no_mode_exceeds_the_framebuffer(
            writes in prop::collection::vec(
                (0u16..12, prop_oneof![any::<u16>(), 0u16..64, Just(0xffff), Just(1), 1000u16..13000]), 0..60)
        ) {
            let mut modes = VbeRegisters::default();
            for (register, value) in writes {
                if let Some(cleared) = modes.write(register, value) {
                    prop_assert!(cleared <= FRAMEBUFFER_BYTES);
                }
                if let Some(window) = modes.scanout() {
                    let line = u64::from(window.width) * window.format.bytes() as u64;
                    prop_assert!(window.width > 0 && window.height > 0 && line <= u64::from(window.stride));
                    let end = u64::from(window.offset) + u64::from(window.height) * u64::from(window.stride);
                    prop_assert!(end <= FRAMEBUFFER_BYTES as u64, "{:?}", window);
                }
                prop_assert_eq!(modes.clone().clamped_to_framebuffer(), modes.clone());
            }
        }
    }
}
