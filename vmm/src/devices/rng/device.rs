//! The [`VirtioDevice`] implementation of the entropy device.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::RngError;
use super::engine::{Engine, Entropy, HostEntropy};
use super::metrics::RngMetrics;
use crate::cpu::gate::RunGate;
use crate::state::Version;
use crate::virtio::device::{DeviceError, QueuePosition, decode_state, encode_state};
use crate::virtio::worker::{DeviceEngine, Worker};
use crate::virtio::{Activation, DeviceKind, VirtioDevice};

const VIRTIO_ID_RNG: u16 = 4;

const NAME: &str = "rng";
/// Part of the machine type.
const QUEUE_SIZES: &[u16] = &[64];

/// A virtio entropy device.
pub struct Rng {
    worker: Worker<Engine>,
    metrics: Arc<RngMetrics>,
}

/// The saved state, which is only a version because the device holds no entropy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRng {
    pub version: Version<1>,
}

impl Rng {
    /// Creates a device that uses the host's entropy. Requests are served only while `gate` is open.
    pub fn open(gate: Arc<RunGate>) -> Result<Arc<Self>, RngError> {
        Self::with_entropy(Box::new(HostEntropy), gate)
    }

    pub fn with_entropy(entropy: Box<dyn Entropy>, gate: Arc<RunGate>) -> Result<Arc<Self>, RngError> {
        let metrics = Arc::new(RngMetrics::default());
        let engine = Engine::new(entropy, Arc::clone(&metrics));
        let worker = Worker::start(NAME, gate, engine).map_err(RngError)?;
        Ok(Arc::new(Self { worker, metrics }))
    }

    pub fn metrics(&self) -> Arc<RngMetrics> {
        Arc::clone(&self.metrics)
    }
}

impl VirtioDevice for Rng {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: VIRTIO_ID_RNG, class: [0x00, 0xff, 0x00], name: NAME }
    }

    fn features(&self) -> u64 {
        0
    }

    fn queue_sizes(&self) -> &'static [u16] {
        QUEUE_SIZES
    }

    fn activate(&self, activation: Activation) -> Result<(), DeviceError> {
        self.worker.update_and_wake(|engine| engine.activate(activation));
        Ok(())
    }

    fn begin_reset(&self) {
        self.worker.update_and_wake(|engine| drop(engine.stop()));
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(self.worker.inspect(|engine| engine.position().into_iter().collect()))
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        encode_state(NAME, &SavedRng { version: Version })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        decode_state(NAME, saved).map(|SavedRng { .. }| ())
    }
}
