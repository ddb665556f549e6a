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
        if registers.modes.window().is_some() {
            return self.read_bank(&registers, offset, data);
        }
        for (at, byte) in (offset as u32..).zip(data) {
            *byte = match planes::locate(&registers.vga, at) {
                Some(place) => {
                    registers.vga.latches = self.0.word(place.address);
                    planes::read(&registers.vga, place, registers.vga.latches)
                }
                None => 0xff,
            };
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        let mut registers = locked(&self.0.registers);
        if registers.modes.window().is_some() {
            return self.write_bank(&mut registers, offset, data);
        }
        let mut is_new = false;
        for (at, byte) in (offset as u32..).zip(data) {
            if let Some(place) = planes::locate(&registers.vga, at) {
                let old = self.0.word(place.address);
                let new = planes::write(&registers.vga, place, *byte, registers.vga.latches, old);
                if new != old {
                    self.0.write(usize::from(place.address) * size_of::<u32>(), &new.to_le_bytes());
                    is_new = true;
                }
            }
        }
        if is_new {
            registers.redraw();
        }
    }
}

/// In a linear mode the window starts with one framebuffer bank, for systems that cannot access the BAR.
impl LegacyWindow {
    fn read_bank(&self, registers: &Registers, offset: u64, data: &mut [u8]) {
        let place = registers.modes.bank() + offset as usize;
        match self.0.memory.get_slice(place, data.len()) {
            Ok(memory) if offset < BANK_BYTES => _ = memory.copy_to(data),
            _ => data.fill(0xff),
        }
    }

    fn write_bank(&self, registers: &mut Registers, offset: u64, data: &[u8]) {
        if offset < BANK_BYTES {
            self.0.write(registers.modes.bank() + offset as usize, data);
            registers.redraw();
        }
    }
}
