//! The boot timer: a guest's init writes one byte to a port, and the time since process start is recorded. This is
//! Firecracker's definition of boot time, so the figures are comparable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::bus::PioDevice;

/// The only byte that stops the timer, so that a port probe does not.
pub const BOOT_COMPLETE: u8 = 123;

/// The measured boot time, shared with the code that reports it.
#[derive(Debug)]
pub struct BootTime {
    started: Instant,
    /// Microseconds plus one; 0 until the guest has written.
    boot_us_plus_one: AtomicU64,
}

impl BootTime {
    /// Counts from `started`, the start of the process.
    pub fn new(started: Instant) -> Arc<Self> {
        Arc::new(Self { started, boot_us_plus_one: AtomicU64::new(0) })
    }

    /// From the start of the process to the first write.
    pub fn microseconds(&self) -> Option<u64> {
        self.boot_us_plus_one.load(Ordering::Relaxed).checked_sub(1)
    }

    fn mark_booted(&self) {
        let encoded_us = self.started.elapsed().as_micros() as u64 + 1;
        let first_store = self.boot_us_plus_one.compare_exchange(0, encoded_us, Ordering::Relaxed, Ordering::Relaxed);
        if first_store.is_ok() {
            tracing::info!(boot_time_us = encoded_us - 1, "the guest has booted");
        }
    }
}

pub struct BootTimerPort(pub Arc<BootTime>);

impl PioDevice for BootTimerPort {
    fn read(&mut self, _port_offset: u16, data: &mut [u8]) {
        data.fill(0);
    }

    fn write(&mut self, _port_offset: u16, data: &[u8]) {
        if data == [BOOT_COMPLETE] {
            self.0.mark_booted();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_magic_byte_counts() {
        let time = BootTime::new(Instant::now());
        let mut port = BootTimerPort(time.clone());
        port.write(0, &[1]);
        assert_eq!(time.microseconds(), None);
        port.write(0, &[BOOT_COMPLETE]);
        let first = time.microseconds();
        assert!(first.is_some());
        port.write(0, &[BOOT_COMPLETE]);
        assert_eq!(time.microseconds(), first);
    }
}
