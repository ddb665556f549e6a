//! Legacy PCI interrupt lines (INTx), for drivers without MSI support.
//!
//! Lines are shared: a line is asserted while any function asserts it. Every function uses pin A, and a bridge forwards
//! its device's pin as its own. The line therefore depends only on the device number on bus 0, and ACPI declares the
//! same mapping ([`gsi_of`]).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::interrupt::LevelLine;
use crate::sync::locked;

/// Encoding of pin A in configuration space.
pub const PIN_A: u8 = 1;
/// I/O APIC lines reserved for PCI.
const FIRST_GSI: u32 = 16;
const LINE_COUNT: u8 = 8;

/// The line of a function on bus 0, and of the device behind it.
pub fn gsi_of(device: u8) -> u32 {
    FIRST_GSI + u32::from(device % LINE_COUNT)
}

/// All lines of a machine.
pub struct IntxLines(Vec<Arc<Line>>);

struct Line {
    level: Arc<dyn LevelLine>,
    /// The number of pins that assert the line.
    asserted_pins: Mutex<u32>,
}

impl IntxLines {
    /// `line` connects to a line of the interrupt controllers.
    pub fn new(line: impl Fn(u32) -> Arc<dyn LevelLine>) -> Self {
        Self(
            (0..LINE_COUNT)
                .map(|n| Arc::new(Line { level: line(gsi_of(n)), asserted_pins: Mutex::default() }))
                .collect(),
        )
    }

    /// The pin of a function on bus 0, or of the device behind it.
    pub fn pin(&self, device: u8) -> Pin {
        Pin { line: Arc::clone(&self.0[usize::from(device % LINE_COUNT)]), is_asserted: AtomicBool::new(false) }
    }
}

/// A function's connection to its line. Dropping it deasserts the pin.
pub struct Pin {
    line: Arc<Line>,
    is_asserted: AtomicBool,
}

impl Pin {
    /// Asserts or deasserts the pin.
    pub fn set_asserted(&self, is_asserted: bool) {
        // Functions that use MSI call this for every interrupt, and must not contend for the shared line.
        if self.is_asserted.load(Ordering::Acquire) == is_asserted {
            return;
        }
        let mut asserted_pins = locked(&self.line.asserted_pins);
        let previous_asserted_pins = *asserted_pins;
        *asserted_pins = previous_asserted_pins + u32::from(is_asserted)
            - u32::from(self.is_asserted.swap(is_asserted, Ordering::AcqRel));
        if (previous_asserted_pins == 0) != (*asserted_pins == 0) {
            self.line.set_level(*asserted_pins);
        }
    }

    /// Sets the line's level again, because the interrupt controllers of a restored guest have the source's level.
    pub fn resync(&self) {
        self.line.set_level(*locked(&self.line.asserted_pins));
    }
}

impl Line {
    fn set_level(&self, asserted_pins: u32) {
        if let Err(error) = self.level.set(asserted_pins != 0) {
            tracing::warn!(%error, "cannot deliver a PCI INTx interrupt");
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.set_asserted(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interrupt::fake::FakeLine;

    #[test]
    fn line_is_asserted_until_the_last_function_deasserts() {
        let wires: Vec<Arc<FakeLine>> = (0..LINE_COUNT).map(|_| Arc::default()).collect();
        let lines = IntxLines::new(|gsi| wires[(gsi - FIRST_GSI) as usize].clone());
        let held = || wires.iter().map(|wire| wire.asserted()).collect::<Vec<_>>();
        let only = |n: usize| (0..wires.len()).map(|at| at == n).collect::<Vec<_>>();
        let (first, other, second) = (lines.pin(3), lines.pin(4), lines.pin(3));
        first.set_asserted(true);
        second.set_asserted(true);
        first.set_asserted(false);
        assert_eq!(held(), only(3));
        drop(second);
        other.set_asserted(true);
        assert_eq!(held(), only(4));
    }
}
