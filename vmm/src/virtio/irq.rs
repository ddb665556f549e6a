//! Transport state that device threads access: the ISR, MSI-X vectors, the INTx line, and pending status updates.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard};

use super::device::VirtioInterrupt;
use super::registers::NO_VECTOR;
use crate::pci::intx::Pin;
use crate::pci::msix::Msix;
use crate::sync::locked;

const ISR_QUEUE: u8 = 1;
const ISR_CONFIG: u8 = 2;

/// Interrupts of one function.
pub(super) struct Irq {
    isr: AtomicU8,
    pub(super) needs_reset: AtomicBool,
    pub(super) config_changes: AtomicU8,
    vectors: Mutex<Vectors>,
    /// Asserted while the ISR is non-zero and MSI-X is disabled.
    pin: Option<Pin>,
}

pub(super) struct Vectors {
    pub(super) msix: Msix,
    pub(super) config: u16,
    pub(super) queues: Vec<u16>,
    /// The driver has disabled INTx.
    pub(super) intx_disabled: bool,
}

impl Irq {
    pub(crate) fn new(msix: Msix, queues: usize, pin: Option<Pin>) -> Self {
        Self {
            isr: AtomicU8::new(0),
            needs_reset: AtomicBool::new(false),
            config_changes: AtomicU8::new(0),
            vectors: Mutex::new(Vectors {
                msix,
                config: NO_VECTOR,
                queues: vec![NO_VECTOR; queues],
                intx_disabled: false,
            }),
            pin,
        }
    }

    pub(crate) fn vectors(&self) -> MutexGuard<'_, Vectors> {
        locked(&self.vectors)
    }

    pub(crate) fn isr(&self) -> u8 {
        self.isr.load(Ordering::Acquire)
    }

    /// Reads and clears the ISR, which acknowledges the interrupt.
    pub(crate) fn take_isr(&self) -> u8 {
        let isr = self.isr.swap(0, Ordering::AcqRel);
        self.update_line(&self.vectors());
        isr
    }

    pub(crate) fn set_isr(&self, isr: u8) {
        self.isr.store(isr, Ordering::Release);
        self.update_line(&self.vectors());
    }

    /// Clears the ISR and the needs-reset flag.
    pub(crate) fn reset(&self) {
        self.needs_reset.store(false, Ordering::Release);
        self.set_isr(0);
    }

    /// Changes the driver's settings and updates the INTx line.
    pub(crate) fn update_vectors<T>(&self, change: impl FnOnce(&mut Vectors) -> T) -> T {
        let mut vectors = self.vectors();
        let result = change(&mut vectors);
        self.update_line(&vectors);
        result
    }

    /// Sets the INTx level again after a restore.
    pub(crate) fn resync_intx(&self) {
        if let Some(pin) = &self.pin {
            pin.resync();
        }
    }

    /// Called with the vectors locked, so the last caller sees all updates.
    fn update_line(&self, vectors: &Vectors) {
        if let Some(pin) = &self.pin {
            pin.set_asserted(self.isr() != 0 && !vectors.msix.enabled() && !vectors.intx_disabled);
        }
    }
}

impl VirtioInterrupt for Irq {
    fn queue_used(&self, index: u16) {
        self.isr.fetch_or(ISR_QUEUE, Ordering::AcqRel);
        self.update_vectors(|vectors| {
            let vector = vectors.queues.get(usize::from(index)).copied();
            vectors.msix.trigger(vector.unwrap_or(NO_VECTOR));
        });
    }

    fn config_changed(&self) {
        self.config_changes.fetch_add(1, Ordering::AcqRel);
        self.isr.fetch_or(ISR_CONFIG, Ordering::AcqRel);
        self.update_vectors(|vectors| vectors.msix.trigger(vectors.config));
    }

    fn needs_reset(&self) {
        self.needs_reset.store(true, Ordering::Release);
        self.config_changed();
    }
}
