//! The lease thread: drains and closes a guest's disks when the lease expires, and reopens them when it is renewed.
//!
//! It does nothing else that could block it, such as logging to disk or socket I/O. Closing or reopening a disk may
//! hang on dead storage; the guest then stays paused and is not reported as quiesced, and the host watchdog takes over.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};

use super::quiesce::Quiesce;
use super::{Lease, LeaseChange, Phase};
use crate::cpu::gate::StopReason;
use crate::devices::legacy::PowerRequest;
use crate::event_notifier::readable;
use crate::sandbox::ThreadRole;
use crate::sys::raise_priority;

/// hostd allows 5 s from the deadline; the first attempt leaves a margin of 1 s.
const FIRST_DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for parking the vCPUs, which normally takes microseconds after the kick.
const PARK_TIMEOUT: Duration = Duration::from_secs(2);
/// Poll interval while waiting for a submission that started before the gate closed.
const SUBMITTER_POLL_INTERVAL: Duration = Duration::from_millis(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Starts the thread. It exits after [`Lease::end`].
pub fn start(lease: Arc<Lease>) -> std::io::Result<JoinHandle<()>> {
    ThreadRole::Lease.spawn("", move || {
        if let Err(error) = raise_priority() {
            tracing::debug!(%error, "cannot give the lease thread real-time priority");
        }
        run(&lease);
    })
}

fn run(lease: &Lease) {
    let mut attempts = 0;
    loop {
        let (phase, ended) = {
            let state = lease.state();
            (state.phase, state.ended)
        };
        if ended {
            return;
        }
        match phase {
            Phase::Valid if lease.is_past_deadline() => {
                attempts = 0;
                lease.expire();
            }
            Phase::Valid | Phase::Quiesced => wait(lease, PollTimeout::NONE),
            Phase::Expired => {
                let drain_timeout = if attempts == 0 { FIRST_DRAIN_TIMEOUT } else { RETRY_DRAIN_TIMEOUT };
                if !lease.try_quiesce(Instant::now() + drain_timeout, attempts == 0) {
                    attempts += 1;
                    let retry_timeout = PollTimeout::try_from(RETRY_DELAY).unwrap_or(PollTimeout::MAX);
                    wait(lease, retry_timeout);
                }
            }
            Phase::Resuming => {
                attempts = 0;
                if !lease.try_resume() {
                    wait(lease, PollTimeout::NONE);
                }
            }
        }
    }
}

/// Waits for a wake-up, the deadline or the timeout.
fn wait(lease: &Lease, timeout: PollTimeout) {
    let mut fds = [readable(&lease.wake), readable(&lease.timer)];
    // An interrupted wait is harmless: the loop rechecks the state.
    let _ = poll(&mut fds, timeout);
    lease.wake.clear();
    // A timer that fired stays readable until it is read or armed again.
    let _ = rustix::io::read(&lease.timer, &mut [0; 8]);
}

impl Lease {
    /// Makes one attempt to quiesce the disks. Returns false if it must be retried.
    fn try_quiesce(&self, deadline: Instant, is_first_attempt: bool) -> bool {
        let (disks, generation) = {
            let state = self.state();
            (state.disks.clone(), state.disks_generation)
        };
        if let Err(why) = self.drain(&disks, deadline) {
            self.counters.drain_failures.add(1);
            if is_first_attempt {
                tracing::error!(why, "lease expired, but the disks are not quiesced: I/O is still in flight");
            }
            return self.phase() != Phase::Expired;
        }
        for disk in &disks {
            disk.close();
        }
        {
            let mut state = self.state();
            if state.phase != Phase::Expired || state.disks_generation != generation {
                // The lease was renewed or the machine was replaced meanwhile; let the loop recheck.
                return true;
            }
            state.phase = Phase::Quiesced;
        }
        (self.listener)(LeaseChange::Quiesced);
        true
    }

    fn drain(&self, disks: &[Arc<dyn Quiesce>], deadline: Instant) -> Result<(), String> {
        // Before the wait, so that a hung vCPU cannot delay it, and after it, so that no vCPU can undo it.
        self.stop_dma()?;
        if !self.gate.wait_parked(deadline.min(Instant::now() + PARK_TIMEOUT)) {
            return Err("a vCPU has not stopped".to_owned());
        }
        self.stop_dma()?;
        while self.disk_gate.submitters() > 0 {
            if Instant::now() >= deadline {
                return Err("a thread is hung in an I/O submission".to_owned());
            }
            std::thread::sleep(SUBMITTER_POLL_INTERVAL);
        }
        for disk in disks {
            disk.drain_at_expiry(deadline).map_err(|e| e.to_string())?;
        }
        Ok(())
    }

    fn stop_dma(&self) -> Result<(), String> {
        let result = self.dma.get().map_or(Ok(()), |(passthrough, _)| passthrough.stop_dma());
        result.map_err(|error| format!("cannot stop the DMA of the PCI devices: {error}"))
    }

    /// A device may have dropped transfers without reporting an error, so the guest must not run another instruction.
    fn reset_if_dma_was_stopped(&self) {
        if let Some((_, power)) = self.dma.get().filter(|(passthrough, _)| passthrough.is_dma_stopped()) {
            tracing::warn!("lease renewed; resetting the guest, because the expiry interrupted its PCI devices");
            power.request(PowerRequest::Reset);
        }
    }

    /// Reopens the disks and resumes the guest. If a disk fails to open, all are closed again and the next renewal
    /// retries. Returns false if it must wait for files or for the lease to expire.
    fn try_resume(&self) -> bool {
        let disks = self.state().disks.clone();
        let disks_without_files: Vec<_> = disks.iter().filter(|disk| !disk.has_file()).collect();
        if !disks_without_files.is_empty() {
            disks_without_files.iter().for_each(|disk| disk.request_file());
            let mut state = self.state();
            let has_expired_again = self.is_past_deadline() && state.phase == Phase::Resuming;
            if has_expired_again {
                state.phase = Phase::Expired;
            }
            return has_expired_again;
        }
        for disk in &disks {
            if let Err(error) = disk.reopen() {
                tracing::error!(%error, "lease renewed, but a disk cannot be reopened; the guest stays paused");
                let mut state = self.state();
                if state.phase == Phase::Resuming {
                    // The next quiesce attempt closes the disks that did open.
                    state.phase = Phase::Expired;
                }
                return true;
            }
        }
        {
            let mut state = self.state();
            if state.phase != Phase::Resuming {
                return true;
            }
            if self.is_past_deadline() {
                state.phase = Phase::Expired;
                return true;
            }
            state.phase = Phase::Valid;
            self.disk_gate.open();
            self.reset_if_dma_was_stopped();
            self.gate.open(StopReason::Lease);
        }
        self.counters.resumed.add(1);
        (self.listener)(LeaseChange::Resumed);
        true
    }
}
