//! Pauses a guest on a disk I/O error, and retries the failed requests when it is resumed. Also pauses it while its
//! reset of a disk waits for storage.
//!
//! This is one stop reason at the run gate, besides the lease and a requested pause. All must be cleared before a vCPU
//! runs.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vmm_control::DiskFault;

use crate::cpu::gate::{RunGate, StopReason};
use crate::devices::block::{BlockHandle, DiskFaults};
use crate::sync::locked;

/// Shorter waits are normal on healthy storage, and are not reported as a pause.
const RESET_REPORT_DELAY: Duration = Duration::from_secs(1);

/// Called from a disk's thread; must not block.
pub type IoErrorPauseListener = Box<dyn Fn() + Send + Sync>;

pub struct IoErrorPause {
    gate: Arc<RunGate>,
    causes: Mutex<PauseCauses>,
    listener: IoErrorPauseListener,
}

#[derive(Default)]
struct PauseCauses {
    /// The first error since the guest last ran.
    fault: Option<DiskFault>,
    /// The disks whose reset waits for storage, and since when, oldest first.
    pending_resets: Vec<(String, Instant)>,
}

impl IoErrorPause {
    pub fn new(gate: Arc<RunGate>, listener: IoErrorPauseListener) -> Arc<Self> {
        Arc::new(Self { gate, causes: Mutex::default(), listener })
    }

    /// The error that paused the guest, if any.
    pub fn fault(&self) -> Option<DiskFault> {
        self.fault_at(Instant::now())
    }

    fn fault_at(&self, now: Instant) -> Option<DiskFault> {
        let causes = locked(&self.causes);
        causes.fault.clone().or_else(|| {
            let (disk, _) = causes.pending_resets.first().filter(|(_, since)| *since + RESET_REPORT_DELAY <= now)?;
            let message = "reset by the guest: the storage does not respond".to_owned();
            Some(DiskFault { disk: disk.clone(), message, no_space: false })
        })
    }

    /// Changes the gate under the lock, so that a concurrent resume either sees a new cause or precedes it.
    fn update(&self, change: impl FnOnce(&mut PauseCauses)) {
        let mut causes = locked(&self.causes);
        change(&mut causes);
        if causes.fault.is_none() && causes.pending_resets.is_empty() {
            self.gate.open(StopReason::IoError);
        } else {
            self.gate.close(StopReason::IoError);
        }
    }

    /// Resumes the guest, then retries the failed requests, which pause it again if they fail. In the opposite order an
    /// immediate failure would be lost.
    pub fn resume(&self, disks: &[Arc<BlockHandle>]) {
        self.clear_fault();
        for disk in disks {
            disk.retry();
        }
    }

    /// Clears the error, as when the machine is replaced. Only its disk can end the wait of a reset.
    pub fn clear_fault(&self) {
        self.update(|causes| causes.fault = None);
    }
}

impl DiskFaults for IoErrorPause {
    fn report_stop(&self, fault: DiskFault) {
        self.update(|causes| _ = causes.fault.get_or_insert(fault));
        (self.listener)();
    }

    fn set_reset_waiting(&self, disk: &str, is_waiting: bool) {
        self.update(|causes| {
            if is_waiting {
                causes.pending_resets.push((disk.to_owned(), Instant::now()));
            } else if let Some(index) = causes.pending_resets.iter().position(|(name, _)| name == disk) {
                causes.pending_resets.remove(index);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn fault(disk: &str) -> DiskFault {
        DiskFault { disk: disk.into(), message: "write of 512 bytes at 0".into(), no_space: false }
    }

    #[test]
    fn waiting_resets_and_an_error_pause_the_guest_independently() {
        let (gate, start) = (RunGate::new(), Instant::now());
        let stop = IoErrorPause::new(gate.clone(), Box::new(|| ()));
        stop.set_reset_waiting("sda", true);
        stop.set_reset_waiting("sdb", true);
        stop.resume(&[]);
        stop.set_reset_waiting("sda", false);
        assert_eq!((gate.is_open(), stop.fault_at(start)), (false, None));
        assert_eq!(stop.fault_at(Instant::now() + RESET_REPORT_DELAY).unwrap().disk, "sdb");
        stop.report_stop(fault("vda"));
        stop.set_reset_waiting("sdb", false);
        assert!(!gate.is_open());
        stop.resume(&[]);
        assert!(gate.is_open());
    }

    #[test]
    fn an_error_and_the_lease_both_have_to_let_the_guest_run() {
        let gate = RunGate::new();
        let notifications = Arc::new(AtomicUsize::new(0));
        let stop = IoErrorPause::new(gate.clone(), {
            let notifications = notifications.clone();
            Box::new(move || {
                notifications.fetch_add(1, Ordering::SeqCst);
            })
        });
        gate.close(StopReason::Lease);
        stop.report_stop(fault("vda"));
        stop.report_stop(fault("vdb"));
        assert_eq!(stop.fault().unwrap().disk, "vda", "the first error is reported");
        assert_eq!(notifications.load(Ordering::SeqCst), 2);

        gate.open(StopReason::Lease);
        assert!(gate.is_closed_for(StopReason::IoError) && !gate.is_open());
        gate.close(StopReason::Lease);
        stop.resume(&[]);
        assert!(!gate.is_closed_for(StopReason::IoError) && !gate.is_open());
        assert_eq!(stop.fault(), None);
        gate.open(StopReason::Lease);
        assert!(gate.is_open());
    }
}
