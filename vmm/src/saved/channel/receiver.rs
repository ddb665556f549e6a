//! The destination's end of the channels: one thread each, which writes the received pages to guest memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::tls::TlsStream;
use super::workers::{POLL_INTERVAL, Workers};
use super::{Channel, ChannelError, ChannelFailure, record};
use crate::memory::GuestMemory;
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// The source connects all channels before it starts the main stream, so only the local hostd is awaited.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when every channel has delivered its end record. `step` is called periodically and at the end, with the
/// bytes received. Its error cancels the transfer. No thread writes to `memory` after this function has returned.
pub fn receive<E: From<ChannelError>>(
    channels: Vec<Channel>,
    memory: &GuestMemory,
    mut on_progress: impl FnMut(u64) -> Result<(), E>,
) -> Result<(), E> {
    let received = Arc::new(AtomicU64::new(0));
    let mut workers = Workers::new();
    for channel in channels {
        let (memory, received) = (memory.clone(), Arc::clone(&received));
        workers.spawn(ThreadRole::Receiver, channel, move |channel, _| {
            let mut input = TlsStream::connect(channel).map_err(ChannelFailure::Handshake)?;
            record::read_all(&mut input, &memory, |bytes| {
                received.fetch_add(bytes, Ordering::Relaxed);
            })
        })?;
    }
    workers.wait(|| {
        let bytes = received.load(Ordering::Relaxed);
        on_progress(bytes).map(|()| bytes)
    })
}

/// The channels that hostd has passed, until the main stream announces how many there are.
#[derive(Default)]
pub(in crate::saved) struct PendingChannels {
    channels: Mutex<BTreeMap<u16, Channel>>,
    added: Condvar,
}

impl PendingChannels {
    /// A duplicate number means that the source has retried, so the newer channel wins.
    pub(crate) fn add(&self, number: u16, channel: Channel) {
        locked(&self.channels).insert(number, channel);
        self.added.notify_all();
    }

    /// Waits for the channels `0..of`. `check` can end the wait.
    pub(crate) fn take<E: From<ChannelError>>(
        &self,
        count: u16,
        mut check_cancellation: impl FnMut() -> Result<(), E>,
    ) -> Result<Vec<Channel>, E> {
        let started = Instant::now();
        let mut channels = locked(&self.channels);
        while let Some(number) = (0..count).find(|number| !channels.contains_key(number)) {
            check_cancellation()?;
            if started.elapsed() > ARRIVAL_TIMEOUT {
                return Err(ChannelError::Missing { number, count }.into());
            }
            channels = self.added.wait_timeout(channels, POLL_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(std::mem::take(&mut *channels).into_values().take(count.into()).collect())
    }

    /// Closes the channels that the main stream did not use.
    pub(crate) fn clear(&self) {
        locked(&self.channels).clear();
    }
}
