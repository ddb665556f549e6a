//! A test disk without a disk thread. The test runs the engine step by step on a simulated clock, so that no result
//! depends on timing.

use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use vmm_control::RateLimit;

use super::config::{Geometry, MAX_CHAIN_BUFFERS, QUEUE_SIZE};
use super::engine::{Engine, ServeOutcome};
use super::tests::{NO_STATUS, config};
use super::worker::{BlockingIo, Work, Workers};
use super::{BlockConfig, BlockMetrics};
use crate::lease::quiesce::DiskGate;
use crate::sync::locked;
use crate::virtio::testing::{Buffer, FakeDriver, activated};

const DISK_BYTES: u64 = 32 << 20;

/// A file that records the size of each transfer. Like one on NFS, it cannot zero a range.
struct RecordingFile {
    file: File,
    sizes: Arc<Mutex<Vec<u64>>>,
    /// The first transfer ends as if a drain had canceled it.
    cancels_first: bool,
}

impl BlockingIo for RecordingFile {
    fn name(&self) -> &'static str {
        "recording"
    }

    fn perform(&self, work: &Work) -> i64 {
        if matches!(work, Work::Zero { .. }) {
            return -i64::from(libc::EOPNOTSUPP);
        }
        let mut sizes = locked(&self.sizes);
        if let Work::Read { buffers, .. } | Work::Write { buffers, .. } = work {
            sizes.push(buffers.0.iter().map(|buffer| buffer.iov_len as u64).sum());
        }
        if self.cancels_first && sizes.len() == 1 { -i64::from(libc::ECANCELED) } else { self.file.perform(work) }
    }
}

pub(super) struct EngineFixture {
    pub(super) driver: FakeDriver,
    pub(super) engine: Engine,
    pub(super) gate: Arc<DiskGate>,
    pub(super) metrics: Arc<BlockMetrics>,
    pub(super) file: File,
    /// The simulated clock.
    pub(super) now: Duration,
    sizes: Arc<Mutex<Vec<u64>>>,
}

impl EngineFixture {
    pub(super) fn new(rate_limit: Option<RateLimit>) -> Self {
        let file = tempfile::tempfile().unwrap();
        file.set_len(DISK_BYTES).unwrap();
        let config = BlockConfig { rate_limit, ..config("unused".as_ref()) };
        let (gate, metrics) = (DiskGate::new(), Arc::default());
        let geometry = Geometry::new(&config, DISK_BYTES);
        let mut engine = Engine::new(&config, geometry, Arc::clone(&gate), Arc::clone(&metrics));
        let (driver, mut activation) = activated(0, &[QUEUE_SIZE]);
        engine.activate(activation.take(0, MAX_CHAIN_BUFFERS).unwrap().0, None, false);
        let mut fixture = Self { driver, engine, gate, metrics, file, now: Duration::ZERO, sizes: Arc::default() };
        fixture.open(false);
        fixture
    }

    fn open(&mut self, cancels_first: bool) {
        let (file, sizes) = (self.file.try_clone().unwrap(), Arc::clone(&self.sizes));
        self.engine.open(Box::new(Workers::new(RecordingFile { file, sizes, cancels_first }).unwrap()), Some(512));
    }

    pub(super) fn cancel_first_transfer(&mut self) {
        self.open(true);
    }

    /// Closes the gate, drains the disk and closes its file.
    pub(super) fn expire_lease(&mut self) {
        self.gate.close();
        self.engine.begin_lease_drain();
        assert!(self.engine.completed_drain().is_some() && self.engine.try_close(), "the disk is not drained");
    }

    pub(super) fn renew_lease(&mut self) {
        self.open(false);
        self.gate.open();
    }

    /// The size of each transfer that has reached the storage.
    pub(super) fn transfer_sizes(&self) -> Vec<u64> {
        locked(&self.sizes).clone()
    }

    /// Submits a request for sector 0. Returns the address of its status.
    pub(super) fn submit(&mut self, kind: u32, data: &[Buffer]) -> u64 {
        let header = Buffer::Out(self.driver.buffer(&u128::from(kind).to_le_bytes()), 16);
        let status_address = self.driver.buffer(&[NO_STATUS]);
        self.driver.submit_indirect(0, &[&[header], data, &[Buffer::In(status_address, 1)]].concat());
        status_address
    }

    pub(super) fn status(&self, status_address: u64) -> u8 {
        self.driver.bytes(status_address, 1)[0]
    }

    /// Lets the engine submit one batch, and processes all of its completions.
    pub(super) fn step(&mut self) -> ServeOutcome {
        let outcome = self.engine.serve(self.now).unwrap();
        self.driver.wait("the I/O in flight", |_| {
            self.engine.reap(self.now).unwrap();
            self.engine.in_flight() == 0
        });
        outcome
    }

    /// Runs the engine until a request completes, and returns its status. The clock skips the rate limit's delays.
    pub(super) fn complete(&mut self, status_address: u64) -> u8 {
        for _ in 0..100 {
            let outcome = self.step();
            if self.status(status_address) != NO_STATUS {
                return self.status(status_address);
            }
            if let ServeOutcome::Throttled(delay) = outcome {
                self.now += delay;
            }
        }
        panic!("the request does not complete");
    }
}
