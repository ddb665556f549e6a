//! The interface between the virtio transport and a device.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use virtio_queue::Queue;
use vmm_sys_util::eventfd::EventFd;

use crate::memory::GuestMemory;

/// A device's identity as the driver sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceKind {
    /// Virtio device id (virtio 1.2, chapter 5): 2 block, 3 console.
    pub id: u16,
    /// PCI base class, subclass, programming interface.
    pub class: [u8; 3],
    /// For logs and metrics.
    pub name: &'static str,
}

/// Why a device failed a transport operation.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("the {device} device's thread has exited")]
    ThreadGone { device: &'static str },
    #[error("the {device} device's thread does not respond")]
    NoResponse { device: &'static str },
    #[error("the {device} device has requests in flight; drain it before saving its state")]
    Busy { device: &'static str },
    #[error("the saved state of the {device} device is incompatible: {detail}")]
    IncompatibleState { device: &'static str, detail: String },
    #[error("the saved state of the {device} device cannot be read or written")]
    Encoding {
        device: &'static str,
        #[source]
        source: serde_json::Error,
    },
    #[error("the {device} device cannot duplicate a doorbell")]
    Doorbell {
        device: &'static str,
        #[source]
        source: std::io::Error,
    },
}

/// Encodes a device's state for [`VirtioDevice::save`].
pub fn encode_state(device: &'static str, state: &impl Serialize) -> Result<serde_json::Value, DeviceError> {
    serde_json::to_value(state).map_err(|source| DeviceError::Encoding { device, source })
}

/// Decodes a device's state for [`VirtioDevice::restore`].
pub fn decode_state<T: DeserializeOwned>(device: &'static str, saved: serde_json::Value) -> Result<T, DeviceError> {
    serde_json::from_value(saved).map_err(|source| DeviceError::Encoding { device, source })
}

/// The device's ring indexes: the part of a queue's state that the transport does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueuePosition {
    pub next_avail: u16,
    pub next_used: u16,
}

/// A queue that the driver enabled.
#[derive(Debug)]
pub struct ActiveQueue {
    pub queue: Queue,
    /// Readable when the driver put something into the ring.
    pub kick: EventFd,
}

/// The resources that a device receives at DRIVER_OK.
pub struct Activation {
    pub memory: GuestMemory,
    /// Negotiated.
    pub features: u64,
    /// By queue index; `None` for a queue that the driver left out.
    pub queues: Vec<Option<ActiveQueue>>,
    pub interrupt: Arc<dyn VirtioInterrupt>,
}

/// Interrupts from a device to its driver. Called from any thread.
pub trait VirtioInterrupt: Send + Sync {
    /// Buffers of a queue were used.
    fn queue_used(&self, index: u16);
    /// Device configuration changed.
    fn config_changed(&self);
    /// The driver violated the protocol, and the device needs a reset.
    fn needs_reset(&self);
}

/// A device behind the transport. Its methods are called on vCPU threads and never wait for I/O.
pub trait VirtioDevice: Send + Sync {
    fn kind(&self) -> DeviceKind;

    /// Device features. The transport adds its own.
    fn features(&self) -> u64;

    /// Features that earlier releases offered. A restored guest keeps them, but a guest that boots is not offered them.
    fn retired_features(&self) -> u64 {
        0
    }

    /// Size of each queue. Their number and sizes belong to the machine type and never change.
    fn queue_sizes(&self) -> &'static [u16];

    /// Reads device configuration. Unimplemented fields read as zero.
    fn read_config(&self, _offset: u64, data: &mut [u8]) {
        data.fill(0);
    }

    fn write_config(&self, _offset: u64, _data: &[u8]) {}

    /// Whether a legacy driver's notification of this queue activates the device before DRIVER_OK. Queues that the
    /// driver sets up after the activation are not served.
    fn activates_on_notification(&self, _queue: u16, _features: u64) -> bool {
        true
    }

    /// The driver is ready: start to serve the queues.
    fn activate(&self, activation: Activation) -> Result<(), DeviceError>;

    /// Stops serving the queues. The reset is complete when [`is_reset`](Self::is_reset) returns true. Until then,
    /// requests in the kernel may write to guest memory, so the driver must not reuse it.
    fn begin_reset(&self);

    fn is_reset(&self) -> bool {
        true
    }

    /// The queue positions. The device must be quiesced.
    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError>;

    /// The device's versioned state, excluding its queues.
    fn save(&self) -> Result<serde_json::Value, DeviceError>;
    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError>;
}
