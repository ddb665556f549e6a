//! The display at one moment: the guest's screen, or a blank one between two machines.

use std::sync::Arc;

use super::input::Leds;
use super::tiles::Area;
use crate::devices::vga::{Display, Mode};

#[derive(Clone)]
pub struct DisplaySnapshot {
    name: Arc<str>,
    /// The generation of the machine that is shown.
    machine_generation: u64,
    display: Option<Display>,
    mode: Mode,
    leds: Leds,
}

impl DisplaySnapshot {
    /// `machine` must differ for each machine, so that the previous machine's image is not mistaken for this one's.
    pub fn new(name: Arc<str>, machine_generation: u64, display_and_leds: Option<(Display, Leds)>) -> Self {
        let (display, leds) = display_and_leds.unzip();
        let mode = display.as_ref().map_or(Mode::BLANK, Display::mode);
        Self { name, machine_generation, display, mode, leds: leds.unwrap_or_default() }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn mode(&self) -> &Mode {
        &self.mode
    }

    pub fn leds(&self) -> Leds {
        self.leds
    }

    pub fn size(&self) -> (u16, u16) {
        (self.mode.width, self.mode.height)
    }

    /// While this value is unchanged, only pages that the guest wrote have changed.
    pub fn revision(&self) -> (u64, u64) {
        (self.machine_generation, self.mode.generation)
    }

    /// Reads an area line by line as 0x00RRGGBB. Pixels outside the display are black.
    pub fn read(&self, area: Area, pixels: &mut Vec<u32>) {
        pixels.clear();
        pixels.resize(area.width * area.height, 0);
        if let Some(display) = self.display.as_ref().filter(|_| self.mode.is_enabled) {
            for (line, pixels) in pixels.chunks_mut(area.width).enumerate() {
                display.read(&self.mode, area.x, area.y + line, pixels);
            }
        }
    }
}
