//! The legacy VGA memory window: 128 KiB below 1 MiB that are not RAM.
//!
//! Each access causes a VM exit. That is cheap for writing text, but a BIOS that scrolls byte by byte causes 7,760
//! exits per line. Linux scrolls with the registers.

use std::sync::Arc;

use vm_memory::VolatileMemory;

use super::device::Vga;
use super::display::{Registers, Shared};
use super::planes;
use crate::bus::MmioDevice;
use crate::sync::locked;

/// The size of the framebuffer bank that the window shows in a linear mode.
const BANK_BYTES: u64 = 64 << 10;

/// The device for [`LEGACY_WINDOW`](super::LEGACY_WINDOW).
pub struct LegacyWindow(Arc<Shared>);

impl Vga {
    pub fn legacy_window(&self) -> LegacyWindow {
        LegacyWindow(self.display().shared)
    }
}

impl MmioDevice for LegacyWindow {
    fn read(&mut self, offset: u64, data: &mut [u8]) {
        let mut registers = locked(&self.0.registers);
        if registers.vbe.scanout().is_some() {
            return self.read_bank(&registers, offset, data);
        }
        for (window_offset, byte) in (offset as u32..).zip(data) {
            *byte = match planes::locate(&registers.vga, window_offset) {
                Some(location) => {
                    registers.vga.latches = self.0.read_word(location.address);
                    planes::read(&registers.vga, location, registers.vga.latches)
                }
                None => 0xff,
            };
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        let mut registers = locked(&self.0.registers);
        if registers.vbe.scanout().is_some() {
            return self.write_bank(&mut registers, offset, data);
        }
        let mut has_changed = false;
        for (window_offset, byte) in (offset as u32..).zip(data) {
            if let Some(location) = planes::locate(&registers.vga, window_offset) {
                let old_word = self.0.read_word(location.address);
                let new_word = planes::write(&registers.vga, location, *byte, registers.vga.latches, old_word);
                if new_word != old_word {
                    self.0.write(usize::from(location.address) * size_of::<u32>(), &new_word.to_le_bytes());
                    has_changed = true;
                }
            }
        }
        if has_changed {
            registers.redraw();
        }
    }
}

/// In a linear mode the window starts with one framebuffer bank, for systems that cannot access the BAR.
impl LegacyWindow {
    fn read_bank(&self, registers: &Registers, offset: u64, data: &mut [u8]) {
        let framebuffer_offset = registers.vbe.bank_offset() + offset as usize;
        match self.0.memory.get_slice(framebuffer_offset, data.len()) {
            Ok(memory) if offset < BANK_BYTES => _ = memory.copy_to(data),
            _ => data.fill(0xff),
        }
    }

    fn write_bank(&self, registers: &mut Registers, offset: u64, data: &[u8]) {
        if offset < BANK_BYTES {
            self.0.write(registers.vbe.bank_offset() + offset as usize, data);
            registers.redraw();
        }
    }
}
