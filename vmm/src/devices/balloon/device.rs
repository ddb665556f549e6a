//! The balloon's [`VirtioDevice`] implementation, and the handle through which hostd controls it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use vmm_control::balloon::BalloonCounters;

use super::BalloonError;
use super::config::{FEATURE_REPORTING, FEATURES, PAGE_BYTES, QUEUE_SIZES, Registers};
use super::engine::{Engine, LastStats};
use super::metrics::BalloonMetrics;
use super::ram::ReclaimableRam;
use super::state::SavedBalloon;
use crate::cpu::gate::RunGate;
use crate::sync::locked;
use crate::virtio::device::{DeviceError, QueuePosition, decode_state, encode_state};
use crate::virtio::worker::{DeviceEngine, Worker};
use crate::virtio::{Activation, DeviceKind, VirtioDevice, VirtioInterrupt};

const VIRTIO_ID_BALLOON: u16 = 5;

const NAME: &str = "balloon";

/// A virtio balloon device.
pub struct Balloon {
    worker: Worker<Engine>,
    features: u64,
    shared: Arc<Shared>,
}

/// The handle for setting the target and reading the counters.
pub struct BalloonHandle {
    shared: Arc<Shared>,
}

/// State shared by the device and its handle. Access never waits for the device thread.
struct Shared {
    memory_bytes: AtomicU64,
    registers: Registers,
    interrupt: Mutex<Option<Arc<dyn VirtioInterrupt>>>,
    metrics: Arc<BalloonMetrics>,
    stats: Arc<LastStats>,
    /// Slightly later than the thread's own start time, which is precise enough for the ages shown to users.
    started: Instant,
}

impl Balloon {
    /// Creates the balloon for a guest with the RAM ranges `ram` and `memory_bytes` in total. Memory is reclaimed only
    /// while `gate` is open.
    pub fn open(
        ram: ReclaimableRam,
        memory_bytes: u64,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<BalloonHandle>), BalloonError> {
        let metrics = Arc::new(BalloonMetrics::default());
        let stats = Arc::new(LastStats::default());
        let features = if ram.is_pinned() { FEATURES & !FEATURE_REPORTING } else { FEATURES };
        let engine = Engine::new(ram, Arc::clone(&metrics), Arc::clone(&stats));
        let worker = Worker::start(NAME, gate, engine).map_err(BalloonError)?;
        let shared = Arc::new(Shared {
            memory_bytes: memory_bytes.into(),
            registers: Registers::default(),
            interrupt: Mutex::default(),
            metrics,
            stats,
            started: Instant::now(),
        });
        Ok((Arc::new(Self { worker, features, shared: Arc::clone(&shared) }), Arc::new(BalloonHandle { shared })))
    }
}

impl BalloonHandle {
    /// Accounts for hot-plugged memory. The balloon keeps its size.
    pub(crate) fn set_memory_bytes(&self, bytes: u64) {
        self.shared.memory_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Sets the guest's target memory size, rounded to a page. `check_target` has validated the value.
    pub fn set_target(&self, bytes: u64) {
        let shared = &self.shared;
        let pages = shared.memory_bytes.load(Ordering::Relaxed).saturating_sub(bytes) / PAGE_BYTES;
        let pages = u32::try_from(pages).unwrap_or(u32::MAX);
        if shared.registers.swap_target_pages(pages) != pages
            && let Some(driver) = &*locked(&shared.interrupt)
        {
            driver.config_changed();
        }
    }

    pub fn counters(&self) -> BalloonCounters {
        let Shared { memory_bytes, registers, metrics, .. } = &*self.shared;
        let memory_bytes = memory_bytes.load(Ordering::Relaxed);
        let memory_minus_pages = |pages: u32| memory_bytes.saturating_sub(u64::from(pages) * PAGE_BYTES);
        let stats = *locked(&self.shared.stats);
        let age = |reported_at| self.shared.started.elapsed().saturating_sub(reported_at).as_millis() as u64;
        BalloonCounters {
            target_bytes: memory_minus_pages(registers.target_pages()),
            actual_bytes: memory_minus_pages(registers.actual_pages()),
            inflated_pages: metrics.inflated_pages.get(),
            deflated_pages: metrics.deflated_pages.get(),
            refused_pages: metrics.rejected_pages.get(),
            reported_bytes: metrics.reported_bytes.get(),
            discard_failures: metrics.discard_failures.get(),
            driver_errors: metrics.driver_errors.get(),
            guest: stats.map(|(stats, _)| stats),
            guest_age_ms: stats.map(|(_, reported_at)| age(reported_at)),
        }
    }
}

impl VirtioDevice for Balloon {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: VIRTIO_ID_BALLOON, class: [0x00, 0xff, 0x00], name: NAME }
    }

    fn features(&self) -> u64 {
        self.features
    }

    fn queue_sizes(&self) -> &'static [u16] {
        QUEUE_SIZES
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        self.shared.registers.read(offset, data);
    }

    fn write_config(&self, offset: u64, data: &[u8]) {
        self.shared.registers.write(offset, data);
    }

    fn activate(&self, activation: Activation) -> Result<(), DeviceError> {
        *locked(&self.shared.interrupt) = Some(Arc::clone(&activation.interrupt));
        self.worker.update_and_wake(|engine| engine.activate(activation));
        Ok(())
    }

    fn begin_reset(&self) {
        *locked(&self.shared.interrupt) = None;
        self.worker.update_and_wake(|engine| drop(engine.stop()));
        // Without a driver the balloon is empty.
        self.shared.registers.set_actual_pages(0);
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(self.worker.inspect(Engine::positions))
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        encode_state(NAME, &SavedBalloon::from_registers(&self.shared.registers))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let saved: SavedBalloon = decode_state(NAME, saved)?;
        saved.check(self.shared.memory_bytes.load(Ordering::Relaxed) / PAGE_BYTES)?;
        self.shared.registers.swap_target_pages(saved.target_pages);
        self.shared.registers.set_actual_pages(saved.actual_pages);
        Ok(())
    }
}
