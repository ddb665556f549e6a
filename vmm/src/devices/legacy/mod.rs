//! The pre-PCI PC devices that a stock kernel and firmware expect: COM1, the CMOS clock, the reset ports, ACPI's fixed
//! registers, pvpanic and the VM generation ID. Also two Quorate ports: the boot timer and a debug console.
//!
//! Each is a register file behind [`PioDevice`](crate::bus::PioDevice). None may block, because a vCPU waits for it.

pub mod boot_timer;
pub mod debug_port;
pub(crate) mod hotplug;
pub mod pm;
pub mod pvpanic;
pub mod reset;
pub mod rtc;
pub mod serial;
pub mod vmgenid;

/// A guest's request to change the machine's power state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerRequest {
    /// Restart, as after pressing the reset button.
    Reset,
    /// ACPI S5.
    PowerOff,
}

/// Accepts a request and returns immediately. The requesting vCPU stops before its next instruction.
pub trait PowerControl: Send + Sync {
    fn request(&self, request: PowerRequest);
}

#[cfg(test)]
pub(crate) mod testing {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Records the guest's power requests.
    #[derive(Default)]
    pub(crate) struct RecordedRequests(pub Mutex<Vec<PowerRequest>>);

    impl RecordedRequests {
        pub(crate) fn new() -> Arc<Self> {
            Arc::new(Self::default())
        }

        pub(crate) fn take(&self) -> Vec<PowerRequest> {
            std::mem::take(&mut self.0.lock().unwrap())
        }
    }

    impl PowerControl for RecordedRequests {
        fn request(&self, request: PowerRequest) {
            self.0.lock().unwrap().push(request);
        }
    }
}
