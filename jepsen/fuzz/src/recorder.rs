//! A virtio device that only checks its transport: activation must follow a completed reset, and queues must lie in
//! guest memory.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use virtio_queue::QueueT;
use vmm::virtio::device::{DeviceError, QueuePosition};
use vmm::virtio::{Activation, DeviceKind, VirtioDevice, VirtioInterrupt};

const QUEUE_SIZES: &[u16] = &[64, 16];
const FEATURES: u64 = 1 << 3 | 1 << 40;

#[derive(Default)]
pub struct MockVirtioDevice {
    state: Mutex<MockDeviceState>,
}

#[derive(Default)]
struct MockDeviceState {
    active: Option<Activation>,
    /// Requests of the previous driver are still in flight in the kernel.
    holds_memory: bool,
    hold_at_reset: bool,
    /// The driver's last write to the device configuration.
    mark: u64,
}

impl MockVirtioDevice {
    fn state(&self) -> MutexGuard<'_, MockDeviceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_active(&self) -> bool {
        self.state().active.is_some()
    }

    /// Makes the next reset last until [`finish_reset`](Self::finish_reset).
    pub fn hold_at_reset(&self, hold: bool) {
        self.state().hold_at_reset = hold;
    }

    pub fn release(&self) {
        self.state().holds_memory = false;
    }

    pub fn interrupt(&self) -> Option<Arc<dyn VirtioInterrupt>> {
        self.state().active.as_ref().map(|active| Arc::clone(&active.interrupt))
    }
}

impl VirtioDevice for MockVirtioDevice {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: 3, class: [7, 0x80, 0], name: "recorder" }
    }
    fn features(&self) -> u64 {
        FEATURES
    }
    fn queue_sizes(&self) -> &'static [u16] {
        QUEUE_SIZES
    }
    fn read_config(&self, offset: u64, data: &mut [u8]) {
        assert!(offset < 0x1000, "device configuration is a page");
        data.fill(offset as u8);
    }
    fn write_config(&self, offset: u64, data: &[u8]) {
        assert!(offset < 0x1000, "device configuration is a page");
        self.state().mark = data.iter().fold(offset, |mark, byte| mark << 8 | u64::from(*byte));
    }
    fn activate(&self, activation: Activation) -> Result<(), DeviceError> {
        let mut state = self.state();
        assert!(
            state.active.is_none() && !state.holds_memory,
            "a device is activated only when inactive and fully reset"
        );
        assert_eq!(activation.queues.len(), QUEUE_SIZES.len());
        for (active, max_size) in activation.queues.iter().zip(QUEUE_SIZES) {
            let Some(active) = active else { continue };
            assert!(active.queue.is_valid(&activation.memory) && active.queue.size() <= *max_size);
        }
        state.active = Some(activation);
        Ok(())
    }
    fn begin_reset(&self) {
        let mut state = self.state();
        assert!(state.active.take().is_some(), "only an active device is reset");
        state.holds_memory = state.hold_at_reset;
    }
    fn is_reset(&self) -> bool {
        !self.state().holds_memory
    }
    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        let position = |active: &Option<vmm::virtio::ActiveQueue>| {
            active.as_ref().map_or(QueuePosition::default(), |active| QueuePosition {
                next_avail: active.queue.next_avail(),
                next_used: active.queue.next_used(),
            })
        };
        Ok(self.state().active.iter().flat_map(|active| active.queues.iter().map(position)).collect())
    }
    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        Ok(serde_json::json!({ "mark": self.state().mark }))
    }
    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let missing_mark = || "it has no mark".to_owned();
        let mark = saved["mark"]
            .as_u64()
            .ok_or_else(|| DeviceError::IncompatibleState { device: "recorder", detail: missing_mark() })?;
        self.state().mark = mark;
        Ok(())
    }
}
