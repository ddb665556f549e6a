//! Pauses a guest on a disk I/O error, and retries the failed requests when it is resumed.
//!
//! This is one stop reason at the run gate, besides the lease and a requested pause. All must be cleared before a vCPU
//! runs.

use std::sync::{Arc, Mutex};

use vmm_control::DiskFault;

use crate::cpu::gate::{RunGate, StopReason};
use crate::devices::block::{BlockHandle, DiskFaults};
use crate::sync::locked;

/// Called from a disk's thread; must not block.
pub type IoStopListener = Box<dyn Fn() + Send + Sync>;

pub struct IoStop {
    gate: Arc<RunGate>,
    /// The first error since the guest last ran.
    fault: Mutex<Option<DiskFault>>,
    listener: IoStopListener,
}

impl IoStop {
    pub fn new(gate: Arc<RunGate>, listener: IoStopListener) -> Arc<Self> {
        Arc::new(Self { gate, fault: Mutex::default(), listener })
    }

    /// The error that paused the guest, if any.
    pub fn fault(&self) -> Option<DiskFault> {
        locked(&self.fault).clone()
    }

    /// Resumes the guest, then retries the failed requests, which pause it again if they fail. In the opposite order an
    /// immediate failure would be lost.
    pub fn resume(&self, disks: &[Arc<BlockHandle>]) {
        self.forget();
        for disk in disks {
            disk.retry();
        }
    }

    /// Clears the error and its stop reason, as when the machine is replaced.
    pub fn forget(&self) {
        let mut fault = locked(&self.fault);
        *fault = None;
        self.gate.open(StopReason::IoError);
    }
}

impl DiskFaults for IoStop {
    fn stopped(&self, fault: DiskFault) {
        {
            let mut first = locked(&self.fault);
            first.get_or_insert(fault);
            // Close the gate under the lock, so that a concurrent resume either sees this error or precedes it.
            self.gate.shut(StopReason::IoError);
        }
        (self.listener)();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn fault(disk: &str) -> DiskFault {
        DiskFault { disk: disk.into(), what: "write of 512 bytes at 0".into(), no_space: false }
    }

    #[test]
    fn an_error_and_the_lease_both_have_to_let_the_guest_run() {
        let gate = RunGate::new();
        let notifications = Arc::new(AtomicUsize::new(0));
        let stop = IoStop::new(gate.clone(), {
            let notifications = notifications.clone();
            Box::new(move || {
                notifications.fetch_add(1, Ordering::SeqCst);
            })
        });
        gate.shut(StopReason::Lease);
        stop.stopped(fault("vda"));
        stop.stopped(fault("vdb"));
        assert_eq!(stop.fault().unwrap().disk, "vda", "the first error is reported");
        assert_eq!(notifications.load(Ordering::SeqCst), 2);

        gate.open(StopReason::Lease);
        assert!(gate.holds(StopReason::IoError) && !gate.is_open());
        gate.shut(StopReason::Lease);
        stop.resume(&[]);
        assert!(!gate.holds(StopReason::IoError) && !gate.is_open());
        assert_eq!(stop.fault(), None);
        gate.open(StopReason::Lease);
        assert!(gate.is_open());
    }
}
