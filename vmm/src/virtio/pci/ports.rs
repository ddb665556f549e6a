//! The legacy (pre-1.0) interface of a transitional function: its PCI IDs and its I/O port registers.

use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use super::{FIRST_DEVICE_ID, Inner, VENDOR, VirtioPci};
use crate::pci::config_space::Identity;
use crate::sync::locked;
use crate::virtio::DeviceKind;
use crate::virtio::registers::{legacy_field, status};

const VIRTIO_ID_NET: u16 = 1;
const VIRTIO_ID_BLOCK: u16 = 2;
const VIRTIO_ID_BALLOON: u16 = 5;
const VIRTIO_ID_CONSOLE: u16 = 3;
const VIRTIO_ID_SCSI: u16 = 8;
const VIRTIO_ID_RNG: u16 = 4;

/// How long a vCPU waits for the reset of a legacy driver, which does not poll. A disk that needs longer has paused the
/// guest by then.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);
const RESET_POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Legacy drivers identify a device by its subsystem ID (virtio 1.2, 4.1.2.3).
pub(super) fn identity(kind: DeviceKind) -> Identity {
    const TRANSITIONAL_DEVICE_IDS: [(u16, u16); 6] = [
        (VIRTIO_ID_NET, 0x1000),
        (VIRTIO_ID_BLOCK, 0x1001),
        (VIRTIO_ID_BALLOON, 0x1002),
        (VIRTIO_ID_CONSOLE, 0x1003),
        (VIRTIO_ID_SCSI, 0x1004),
        (VIRTIO_ID_RNG, 0x1005),
    ];
    let device = TRANSITIONAL_DEVICE_IDS
        .iter()
        .find(|(id, _)| *id == kind.id)
        .map_or(FIRST_DEVICE_ID + kind.id, |(_, device)| *device);
    Identity { device, revision: 0, subsystem: Some((VENDOR, kind.id)), ..super::identity(kind) }
}

impl VirtioPci {
    /// Offset of the device-specific registers in the legacy ports.
    fn legacy_config_offset(&self) -> u64 {
        match self.irq.vectors().msix.enabled() {
            true => legacy_field::DEVICE_BEHIND_VECTORS,
            false => legacy_field::DEVICE,
        }
    }

    pub(super) fn read_ports(&self, inner: &mut Inner, offset: u64, data: &mut [u8]) {
        if let Some(config_offset) = offset.checked_sub(self.legacy_config_offset()) {
            return self.device.read_config(config_offset, data);
        }
        self.poll_reset(inner);
        self.apply_device_events(inner);
        let value = match (offset, inner.status_before_reset) {
            (legacy_field::ISR, _) => self.irq.take_isr().into(),
            (legacy_field::STATUS, Some(old_status)) => (old_status & !status::FEATURES_OK).max(1).into(),
            _ => inner.registers.read_legacy(offset),
        };
        data.fill(0);
        data.iter_mut().zip(value.to_le_bytes()).for_each(|(byte, value)| *byte = value);
    }

    pub(super) fn write_ports(&self, inner: &mut Inner, offset: u64, data: &[u8]) {
        if let Some(config_offset) = offset.checked_sub(self.legacy_config_offset()) {
            return self.device.write_config(config_offset, data);
        }
        self.poll_reset(inner);
        if inner.status_before_reset.is_some() {
            return;
        }
        let value = data.iter().take(4).rev().fold(0, |value, byte| value << 8 | u32::from(*byte));
        match offset {
            legacy_field::NOTIFY => {
                if self.device.activates_on_notification(value as u16, inner.registers.features()) {
                    let effect = inner.registers.begin_legacy();
                    self.apply_effect(inner, effect);
                }
                self.doorbells.ring(value as usize);
            }
            _ => {
                let effect = inner.registers.write_legacy(offset, value);
                self.apply_effect(inner, effect);
            }
        }
    }

    /// Waits until the device stops accessing guest memory, because a legacy driver reuses it immediately.
    pub(super) fn wait_for_reset<'a>(&'a self, mut inner: MutexGuard<'a, Inner>) {
        let deadline = Instant::now() + RESET_TIMEOUT;
        while inner.status_before_reset.is_some() {
            if Instant::now() > deadline {
                tracing::warn!(
                    device = self.device.kind().name,
                    "the guest reset a device whose storage does not respond; the guest is paused until it does"
                );
                return;
            }
            drop(inner);
            std::thread::sleep(RESET_POLL_INTERVAL);
            inner = locked(&self.inner);
            self.poll_reset(&mut inner);
        }
    }
}
