//! The locked controller of the CD-ROM drives, and the thread that executes the issued commands.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::execution::{AtapiCdrom, CHUNK_BYTES};
use super::function::{AhciFunction, GuestResources};
use super::hba::Hba;
use super::port::Port;
use super::{Drives, Medium, SLOTS};
use crate::lease::quiesce::{DiskGate, SubmitGuard};
use crate::memory::GuestMemory;
use crate::pci::config_space::ConfigSpace;
use crate::pci::intx::Pin;
use crate::pci::msi::Msi;
use crate::sync::locked;

/// How often waiting commands poll the gate. vCPU threads close and open the gate, which sends no notification.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(10);

type CdromFunction = AhciFunction<AtapiCdrom>;

pub struct Controller {
    pub(super) drives: Drives,
    gate: Arc<DiskGate>,
    function: Mutex<CdromFunction>,
    work_available: Condvar,
    /// The port that was served last.
    last_port: AtomicUsize,
    /// The thread is reading a medium, whose storage may hang.
    is_reading: AtomicBool,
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
        let function = Mutex::new(AhciFunction::new(space, hba, GuestResources { memory, msi, pin }));
        let (work_available, last_port, is_reading) = Default::default();
        Self { drives, gate, function, work_available, last_port, is_reading }
    }

    pub(super) fn with_state<R>(&self, read: impl FnOnce(&CdromFunction) -> R) -> R {
        read(&locked(&self.function))
    }

    /// Modifies the registers, then updates the interrupt and wakes the thread if there is work.
    pub(super) fn with_state_mut<R>(&self, action: impl FnOnce(&mut CdromFunction) -> R) -> R {
        let mut function = locked(&self.function);
        let result = action(&mut function);
        if self.is_reading.load(Ordering::SeqCst) {
            self.execute_until_read(&mut function);
        }
        function.update_interrupt();
        if function.hba.next_with_work(0).is_some() {
            self.work_available.notify_one();
        }
        result
    }

    /// Executes the commands that need no storage on the caller's thread. A driver whose read has timed out resets the
    /// port, and removes the drive unless it then responds.
    fn execute_until_read(&self, function: &mut CdromFunction) {
        let Some(_guard) = self.gate.try_enter() else { return };
        for (port_number, drive) in self.drives.iter().enumerate() {
            let Some(drive) = drive else { continue };
            function.with_port(port_number, |port, memory| {
                for _ in 0..SLOTS {
                    if !port.has_work() || port.advance(memory, drive).is_some() {
                        break;
                    }
                }
            });
        }
    }

    /// Stops executing commands and releases guest memory. Does not wait for a read in progress.
    pub fn shut_down(&self) {
        let guest = locked(&self.function).detach();
        self.work_available.notify_all();
        drop(guest);
    }

    /// The thread's main loop.
    pub fn run(&self) {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Some((port, guard)) = self.wait_for_work() {
            self.step(port, &mut buffer, guard, Medium::read);
        }
    }

    fn next_port(&self, function: &CdromFunction) -> Option<usize> {
        function.hba.next_with_work(self.last_port.load(Ordering::Relaxed))
    }

    /// Returns the next port with work, or `None` after shutdown.
    fn wait_for_work(&self) -> Option<(usize, SubmitGuard<'_>)> {
        let mut function = locked(&self.function);
        while function.is_attached() {
            let timeout = match self.next_port(&function) {
                None => None,
                Some(port) => match self.gate.try_enter() {
                    None => Some(GATE_POLL_INTERVAL),
                    Some(guard) => return Some((port, guard)),
                },
            };
            function = self.wait(function, timeout);
        }
        None
    }

    fn wait<'a>(
        &self,
        function: MutexGuard<'a, CdromFunction>,
        timeout: Option<Duration>,
    ) -> MutexGuard<'a, CdromFunction> {
        match timeout {
            None => self.work_available.wait(function).unwrap_or_else(PoisonError::into_inner),
            Some(duration) => {
                self.work_available.wait_timeout(function, duration).unwrap_or_else(PoisonError::into_inner).0
            }
        }
    }

    /// Waits for the gate to open. `None` after shutdown.
    fn reenter_gate(&self) -> Option<SubmitGuard<'_>> {
        let mut function = locked(&self.function);
        while function.is_attached() {
            if let Some(guard) = self.gate.try_enter() {
                return Some(guard);
            }
            function = self.wait(function, Some(GATE_POLL_INTERVAL));
        }
        None
    }

    /// Executes a command, or reads one chunk for it. The pass is dropped during the read, which does not access the
    /// guest, so that hung storage cannot delay lease expiry or a save.
    fn step(
        &self,
        port_number: usize,
        buffer: &mut [u8],
        guard: SubmitGuard<'_>,
        read: impl FnOnce(&Medium, u64, &mut [u8]) -> io::Result<()>,
    ) {
        self.last_port.store(port_number, Ordering::Relaxed);
        let Some(drive) = &self.drives[port_number] else {
            return;
        };
        if let Some(chunk) = self.with_port(port_number, |port, memory| port.advance(memory, drive)).flatten() {
            let bytes = &mut buffer[..chunk.len];
            drop(guard);
            self.is_reading.store(true, Ordering::SeqCst);
            let read = read(&chunk.medium, chunk.offset, bytes).map(|()| &*bytes);
            self.is_reading.store(false, Ordering::SeqCst);
            let Some(_guard) = self.reenter_gate() else { return };
            self.with_port(port_number, |port, memory| port.complete_chunk(memory, drive, &chunk, read));
        }
        self.drives.iter().flatten().for_each(|drive| drive.close_ejected());
    }

    /// `None` after shutdown.
    fn with_port<R>(&self, port_number: usize, action: impl FnOnce(&mut Port, &GuestMemory) -> R) -> Option<R> {
        let mut function = locked(&self.function);
        let result = function.with_port(port_number, action);
        function.update_interrupt();
        result
    }

    /// Runs one step on the calling thread. Returns false if no step is possible now.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn step_inline(&self) -> bool {
        self.step_inline_with(Medium::read)
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn step_inline_with(&self, read: impl FnOnce(&Medium, u64, &mut [u8]) -> io::Result<()>) -> bool {
        let port = self.with_state(|function| self.next_port(function));
        let Some((port, guard)) = port.zip(self.gate.try_enter()) else {
            return false;
        };
        self.step(port, &mut vec![0; CHUNK_BYTES], guard, read);
        true
    }
}
