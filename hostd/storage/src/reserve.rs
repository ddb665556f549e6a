//! The space below a domain's critical threshold is reserved for running guests, which are paused when they get none.
//! A job is rejected if its measured size does not fit above the reserve, and stopped when the rest no longer does.

use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use statemachine::State;
use statemachine::storage::{DomainId, MIB, VolumeId, format_size};

use crate::error::reject;
use crate::store::Store;
use crate::volumes::Volumes;
use crate::{Error, PathContext, Result};

const LOW_SPACE_BYTES: u64 = 4 * MARGIN_BYTES;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOW_SPACE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How far above the reserve a job stops that cannot finish: more than it writes until its qemu-img is killed.
const MARGIN_BYTES: u64 = 256 * MIB;
const STAT_BLOCK_BYTES: u64 = 512;

pub struct SpaceReserve {
    store: Arc<Store>,
    domain_name: String,
    reserved_bytes: u64,
    free_bytes: u64,
}

impl SpaceReserve {
    /// Measures the domain's free space now.
    pub fn measure(volumes: &Volumes, state: &State, id: DomainId) -> Result<SpaceReserve> {
        let (store, domain) = (volumes.store(id)?, state.domains.get(&id).ok_or(Error::Interrupted)?);
        let space = store.space()?.or_else(|| state.domain_space(id)).ok_or(Error::Interrupted)?;
        Ok(SpaceReserve {
            store,
            domain_name: domain.name.clone(),
            reserved_bytes: domain.critical_threshold_bytes(space),
            free_bytes: space.free_bytes,
        })
    }

    /// Keeps measuring while a job adds `needed` bytes to `volume`, until the result is dropped. A thread does that,
    /// because `statfs` hangs with its file server and the caller must remain able to kill qemu-img.
    pub(crate) fn monitor(self, volume: VolumeId, needed_bytes: u64) -> Result<SpaceMonitor> {
        let file = self.store.volume_file(volume).ok_or(Error::Interrupted)?;
        let (store, reserved_bytes, path) = (self.store.clone(), self.reserved_bytes, file.clone());
        let allocated = move || path.metadata().map_or(0, |it| it.blocks() * STAT_BLOCK_BYTES);
        let (initially_allocated, latest_sample) = (allocated(), Arc::new(Mutex::new((self.free_bytes, needed_bytes))));
        let weak_latest = Arc::downgrade(&latest_sample);
        let poll = move || {
            while let Some(latest_sample) = weak_latest.upgrade() {
                let mut interval = POLL_INTERVAL;
                // A domain that fails here also fails the job's own I/O.
                if let Ok(Some(space)) = store.space() {
                    let remaining = needed_bytes.saturating_sub(allocated().saturating_sub(initially_allocated));
                    *latest_sample.lock().unwrap_or_else(PoisonError::into_inner) = (space.free_bytes, remaining);
                    if space.free_bytes < reserved_bytes.saturating_add(LOW_SPACE_BYTES) {
                        interval = LOW_SPACE_POLL_INTERVAL;
                    }
                }
                std::thread::sleep(interval);
            }
        };
        std::thread::Builder::new().name("free-space".to_owned()).spawn(poll).io_context("monitor", &file)?;
        Ok(SpaceMonitor { reserve: self, free_and_remaining_bytes: latest_sample })
    }

    /// Fails unless `bytes` more fit above the reserve.
    pub fn check(&self, bytes: u64) -> Result {
        match self.free_bytes >= self.reserved_bytes.saturating_add(bytes) {
            true => Ok(()),
            false => self.reject(self.free_bytes, bytes),
        }
    }

    fn reject(&self, free_bytes: u64, bytes: u64) -> Result {
        let (name, needed) = (&self.domain_name, if bytes == 0 { "more space".to_owned() } else { format_size(bytes) });
        reject(format!(
            "the job needs {needed}, but storage domain {name} has {} free and reserves {} for running guests; \
             delete disks, add space, or run `quorate storage set {name} --critical SIZE`",
            format_size(free_bytes),
            format_size(self.reserved_bytes),
        ))
    }
}

pub(crate) struct SpaceMonitor {
    reserve: SpaceReserve,
    /// The domain's free bytes, and the bytes that the job has yet to write.
    free_and_remaining_bytes: Arc<Mutex<(u64, u64)>>,
}

impl SpaceMonitor {
    /// Counts only half of the remaining bytes, because some file systems update a file's block count late.
    pub(crate) fn check(&self) -> Result {
        let (free_bytes, remaining) = *self.free_and_remaining_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        match free_bytes >= self.reserve.reserved_bytes.saturating_add(MARGIN_BYTES.min(remaining / 2)) {
            true => Ok(()),
            false => self.reserve.reject(free_bytes, 0),
        }
    }
}
