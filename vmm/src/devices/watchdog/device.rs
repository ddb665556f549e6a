//! The watchdog as a PCI function, and the thread that waits for its timer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::WatchdogError;
use super::timer::{CONFIG_WRITABLE, LOCK_WRITABLE, SavedTimer, Timer};
use crate::cpu::gate::RunGate;
use crate::event_notifier::EventNotifier;
use crate::incident::WatchdogSink;
use crate::pci::config_space::{ConfigSpace, Identity, SavedConfigSpace};
use crate::pci::{Bar, BarKind, BarRange, PciError, PciFunction};
use crate::sandbox::ThreadRole;
use crate::state::Version;
use crate::sync::locked;

const VENDOR_INTEL: u16 = 0x8086;
const DEVICE_I6300ESB: u16 = 0x25ab;

const IDENTITY: Identity = Identity {
    vendor: VENDOR_INTEL,
    device: DEVICE_I6300ESB,
    revision: 0,
    // A system peripheral.
    class: [0x08, 0x80, 0x00],
    subsystem: Some((0x1af4, 0x1100)),
};
const BAR_BYTES: u64 = 16;
/// Registers of configuration space.
const CONFIG_REGISTER: u16 = 0x60;
const LOCK_REGISTER: u16 = 0x68;

/// The PCI function.
pub struct Watchdog {
    shared: Arc<Shared>,
}

/// The handle that stops the watchdog's thread.
pub struct WatchdogHandle {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    inner: Mutex<Inner>,
    gate: Arc<RunGate>,
    wake: Arc<EventNotifier>,
    sink: Arc<dyn WatchdogSink>,
    /// Lets the next machine's watchdog report to its driver that the watchdog caused the last restart.
    has_fired: Arc<AtomicBool>,
}

struct Inner {
    space: ConfigSpace,
    timer: Timer,
    is_stopped: bool,
}

/// The function as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedWatchdog {
    pub version: Version<1>,
    pub config: SavedConfigSpace,
    pub timer: SavedTimer,
}

impl Watchdog {
    /// `has_fired` outlives the machine. The timer runs while `gate` is open.
    pub fn open(
        gate: Arc<RunGate>,
        sink: Arc<dyn WatchdogSink>,
        has_fired: Arc<AtomicBool>,
    ) -> Result<(Arc<Self>, Arc<WatchdogHandle>), WatchdogError> {
        let mut space = ConfigSpace::endpoint(IDENTITY);
        space.add_bar(Bar { index: 0, kind: BarKind::Memory32, size: BAR_BYTES });
        space.set_writable_u16(CONFIG_REGISTER, CONFIG_WRITABLE);
        space.set_writable_u16(LOCK_REGISTER, u16::from(LOCK_WRITABLE));
        let timer = Timer::new(has_fired.load(Ordering::SeqCst));
        let wake = Arc::new(EventNotifier::new().map_err(WatchdogError)?);
        gate.notify_when_open(&wake);
        let shared = Arc::new(Shared {
            inner: Mutex::new(Inner { space, timer, is_stopped: false }),
            gate,
            wake,
            sink,
            has_fired,
        });
        let thread_shared = Arc::clone(&shared);
        let thread = ThreadRole::Watchdog.spawn("", move || thread_shared.run()).map_err(WatchdogError)?;
        let handle = WatchdogHandle { shared: Arc::clone(&shared), thread: Mutex::new(Some(thread)) };
        Ok((Arc::new(Self { shared }), Arc::new(handle)))
    }
}

impl WatchdogHandle {
    /// Stops the thread. The watchdog cannot fire afterwards, so it cannot restart the next machine.
    pub fn stop(&self) {
        locked(&self.shared.inner).is_stopped = true;
        self.shared.wake.notify();
        if let Some(thread) = locked(&self.thread).take()
            && thread.join().is_err()
        {
            tracing::error!("the watchdog's thread panicked");
        }
    }
}

impl Drop for WatchdogHandle {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Inner {
    /// Copies the timer's effective register values to the configuration space.
    fn sync_registers(&mut self) {
        self.space.set_u16(CONFIG_REGISTER, self.timer.config());
        self.space.set_u16(LOCK_REGISTER, u16::from(self.timer.lock()));
    }
}

impl Shared {
    fn run(&self) {
        loop {
            let deadline = {
                let inner = locked(&self.inner);
                if inner.is_stopped {
                    return;
                }
                inner.timer.stage_deadline()
            };
            // No time passes while the guest is paused; the gate notifies when it resumes.
            let wait = deadline.filter(|_| self.gate.is_open()).map(|end| end.saturating_sub(self.gate.run_time()));
            self.wake.wait(wait);
            self.advance_and_apply(|_, _| ());
        }
    }

    /// Advances the timer to the guest's current run time, then accesses the registers.
    fn advance_and_apply<R>(&self, action: impl FnOnce(&mut Inner, Duration) -> R) -> R {
        let mut inner = locked(&self.inner);
        let old_deadline = inner.timer.stage_deadline();
        let now = self.gate.run_time();
        let has_expired = !inner.is_stopped && inner.timer.advance(now);
        if has_expired {
            self.has_fired.store(true, Ordering::SeqCst);
        }
        let result = action(&mut inner, now);
        let deadline_changed = inner.timer.stage_deadline() != old_deadline;
        drop(inner);
        if has_expired {
            self.sink.expired();
        }
        if deadline_changed {
            self.wake.notify();
        }
        result
    }
}

impl PciFunction for Watchdog {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        locked(&self.shared.inner).space.read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        self.shared.advance_and_apply(|inner, now| {
            inner.space.write(register, data);
            inner.timer.write_config(inner.space.u16(CONFIG_REGISTER));
            inner.timer.write_lock(inner.space.u8(LOCK_REGISTER), now);
            inner.sync_registers();
        });
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        locked(&self.shared.inner).space.decoded_bars()
    }

    fn bar_read(&self, _bar: u8, offset: u64, data: &mut [u8]) {
        self.shared.advance_and_apply(|inner, _| inner.timer.read(offset, data));
    }

    fn bar_write(&self, _bar: u8, offset: u64, data: &[u8]) {
        self.shared.advance_and_apply(|inner, now| {
            inner.timer.write(offset, data, now);
            // The driver clears the flag once it has seen it.
            self.shared.has_fired.store(inner.timer.timed_out(), Ordering::SeqCst);
        });
    }

    fn reset(&self) {
        self.shared.advance_and_apply(|inner, _| {
            inner.space.reset();
            inner.timer.reset();
        });
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        let saved = self.shared.advance_and_apply(|inner, now| SavedWatchdog {
            version: Version,
            config: inner.space.save(),
            timer: inner.timer.save(now),
        });
        serde_json::to_value(saved)
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let saved: SavedWatchdog = serde_json::from_value(saved)?;
        self.shared.advance_and_apply(|inner, now| {
            let timer = Timer::restore(&saved.timer, now).map_err(|error| PciError::Device(error.to_string()))?;
            inner.space.restore(&saved.config)?;
            inner.timer = timer;
            self.shared.has_fired.store(inner.timer.timed_out(), Ordering::SeqCst);
            inner.sync_registers();
            Ok(())
        })
    }
}
