//! The controller's locked register state, and the thread that executes the issued commands.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Drives;
use super::execution::PIECE_BYTES;
use super::hba::Hba;
use super::port::Port;
use crate::lease::quiesce::{DiskGate, Pass};
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigSpace, command, register};
use crate::pci::intx::Pin;
use crate::pci::msi::Msi;
use crate::sync::locked;

/// How often waiting commands poll the gate. vCPU threads close and open the gate, which sends no notification.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Controller {
    pub(super) drives: Drives,
    gate: Arc<DiskGate>,
    inner: Mutex<Inner>,
    work: Condvar,
}

pub(super) struct Inner {
    pub space: ConfigSpace,
    pub hba: Hba,
    /// `None` after shutdown. A read can hang indefinitely on failed storage while its thread holds the controller, so
    /// the guest's resources must be released separately.
    guest: Option<Guest>,
    /// The port that was served last.
    last: usize,
}

/// The guest resources that the controller holds.
struct Guest {
    memory: GuestMemory,
    msi: Msi,
    pin: Option<Pin>,
}

impl Controller {
    pub fn new(
        drives: Drives,
        memory: GuestMemory,
        gate: Arc<DiskGate>,
        space: ConfigSpace,
        (msi, pin): (Msi, Option<Pin>),
    ) -> Self {
        let hba = Hba::new(drives.each_ref().map(Option::is_some));
        let inner = Mutex::new(Inner { space, hba, guest: Some(Guest { memory, msi, pin }), last: 0 });
        Self { drives, gate, inner, work: Condvar::new() }
    }

    pub(super) fn with_state<R>(&self, read: impl FnOnce(&Inner) -> R) -> R {
        read(&locked(&self.inner))
    }

    /// Modifies the registers, then updates the interrupt and wakes the thread if there is work.
    pub(super) fn with_state_mut<R>(&self, action: impl FnOnce(&mut Inner) -> R) -> R {
        let mut inner = locked(&self.inner);
        let result = action(&mut inner);
        inner.update_interrupt();
        if inner.hba.next_with_work(0).is_some() {
            self.work.notify_one();
        }
        result
    }

    /// Stops executing commands and releases guest memory. Does not wait for a read in progress.
    pub fn end(&self) {
        let guest = locked(&self.inner).guest.take();
        self.work.notify_all();
        drop(guest);
    }

    /// The thread's main loop.
    pub fn run(&self) {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Some((port, pass)) = self.wait_for_work() {
            self.step(port, &mut buffer, pass);
        }
    }

    /// Returns the next port with work, or `None` after shutdown.
    fn wait_for_work(&self) -> Option<(usize, Pass<'_>)> {
        let mut inner = locked(&self.inner);
        while inner.guest.is_some() {
            let timeout = match inner.hba.next_with_work(inner.last) {
                None => None,
                Some(port) => match self.gate.try_enter() {
                    None => Some(GATE_POLL_INTERVAL),
                    Some(pass) => {
                        inner.last = port;
                        return Some((port, pass));
                    }
                },
            };
            inner = self.wait(inner, timeout);
        }
        None
    }

    fn wait<'a>(&self, inner: MutexGuard<'a, Inner>, timeout: Option<Duration>) -> MutexGuard<'a, Inner> {
        match timeout {
            None => self.work.wait(inner).unwrap_or_else(PoisonError::into_inner),
            Some(time) => self.work.wait_timeout(inner, time).unwrap_or_else(PoisonError::into_inner).0,
        }
    }

    /// Waits for the gate to open. `None` after shutdown.
    fn reenter_gate(&self) -> Option<Pass<'_>> {
        let mut inner = locked(&self.inner);
        while inner.guest.is_some() {
            if let Some(pass) = self.gate.try_enter() {
                return Some(pass);
            }
            inner = self.wait(inner, Some(GATE_POLL_INTERVAL));
        }
        None
    }

    /// Executes a command, or reads one chunk for it. The pass is dropped during the read, which does not access the
    /// guest, so that hung storage cannot delay lease expiry or a save.
    fn step(&self, number: usize, buffer: &mut [u8], pass: Pass<'_>) {
        let Some(drive) = &self.drives[number] else {
            return;
        };
        if let Some(piece) = self.with_port(number, |port, memory| port.advance(memory, drive)).flatten() {
            let bytes = &mut buffer[..piece.len];
            drop(pass);
            let read = piece.medium.read(piece.offset, bytes).map(|()| &*bytes);
            let Some(_pass) = self.reenter_gate() else { return };
            self.with_port(number, |port, memory| port.take(memory, drive, &piece, read));
        }
        drive.close_ejected();
    }

    /// `None` after shutdown.
    fn with_port<R>(&self, number: usize, action: impl FnOnce(&mut Port, &GuestMemory) -> R) -> Option<R> {
        let mut inner = locked(&self.inner);
        let Inner { hba, guest: Some(guest), .. } = &mut *inner else { return None };
        let result = action(hba.ports[number].as_mut()?, &guest.memory);
        inner.update_interrupt();
        Some(result)
    }

    /// Runs one step on the calling thread. Returns false if no step is possible now.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn step_here(&self) -> bool {
        let port = {
            let mut inner = locked(&self.inner);
            let port = inner.hba.next_with_work(inner.last);
            inner.last = port.unwrap_or(inner.last);
            port
        };
        let Some((port, pass)) = port.zip(self.gate.try_enter()) else {
            return false;
        };
        self.step(port, &mut vec![0; PIECE_BYTES], pass);
        true
    }
}

impl Inner {
    /// Handles a register write by the driver.
    pub fn write(&mut self, offset: u64, value: u32) {
        if let Some(guest) = &self.guest {
            self.hba.write(offset, value, &guest.memory);
        }
    }

    /// Updates the MSI state after a configuration space change.
    pub fn follow_space(&mut self) {
        if let Some(guest) = &mut self.guest {
            guest.msi.follow(&self.space);
        }
    }

    fn update_interrupt(&mut self) {
        let needs_interrupt = self.hba.take_news();
        let Some(guest) = &self.guest else { return };
        if needs_interrupt {
            guest.msi.trigger();
        }
        if let Some(pin) = &guest.pin {
            let is_off = self.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
            pin.hold(self.hba.is_interrupting() && !guest.msi.is_enabled() && !is_off);
        }
    }

    /// Reasserts the INTx level after a restore.
    pub fn resync_intx(&self) {
        if let Some(pin) = self.guest.as_ref().and_then(|guest| guest.pin.as_ref()) {
            pin.resync();
        }
    }
}
