//! The bounded output queue of one stream reader.

use std::time::Duration;

use bytes::Bytes;
use hostd_api::Problem;
use hostd_api::event::BOOKMARK_INTERVAL_MS;
use hostd_api::problem::Code;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Writes that can be queued for one reader.
const MAX_QUEUED_WRITES: usize = 64;

/// The timing of a stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamTimeouts {
    /// The bookmark interval. It is shorter than the documented one, so that bookmarks arrive in time.
    pub bookmark_interval: Duration,
    /// A full buffer may stay full this long.
    pub stall_timeout: Duration,
}

impl Default for StreamTimeouts {
    fn default() -> StreamTimeouts {
        StreamTimeouts {
            bookmark_interval: Duration::from_millis(BOOKMARK_INTERVAL_MS * 4 / 5),
            stall_timeout: Duration::from_secs(10),
        }
    }
}

/// The sending half of the queue. One extra slot is reserved for the final frame.
pub struct Sender {
    frames: mpsc::Sender<Bytes>,
    final_slot: mpsc::OwnedPermit<Bytes>,
}

/// Why a frame was not sent.
pub enum FrameSendError {
    /// The reader disconnected.
    Disconnected,
    /// This host is stopping.
    ShuttingDown,
    TooSlow(Problem),
}

pub fn channel() -> (Sender, mpsc::Receiver<Bytes>) {
    channel_with_capacity(MAX_QUEUED_WRITES)
}

pub fn channel_with_capacity(writes: usize) -> (Sender, mpsc::Receiver<Bytes>) {
    let (sender, receiver) = mpsc::channel(writes + 1);
    let final_slot = sender.clone().try_reserve_owned();
    let final_slot = final_slot.unwrap_or_else(|_| unreachable!("a new channel has capacity for one frame"));
    (Sender { frames: sender, final_slot }, receiver)
}

impl Sender {
    pub async fn send(
        &self,
        bytes: Bytes,
        stall_timeout: Duration,
        cancel: &CancellationToken,
    ) -> Result<(), FrameSendError> {
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(FrameSendError::ShuttingDown),
            sent = self.frames.send_timeout(bytes, stall_timeout) => match sent {
                Ok(()) => Ok(()),
                Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(FrameSendError::Disconnected),
                Err(mpsc::error::SendTimeoutError::Timeout(_)) => {
                    let stalled_s = stall_timeout.as_secs();
                    let writes = self.frames.max_capacity() - 1;
                    let message = format!("the client read nothing for {stalled_s} s while {writes} writes were queued");
                    Err(FrameSendError::TooSlow(Problem::new(Code::Overflow, message)))
                }
            },
        }
    }

    /// Waits until the reader disconnects.
    pub async fn closed(&self) {
        self.frames.closed().await;
    }

    /// Sends the final frame, which always fits.
    pub fn send_final(self, bytes: Bytes) {
        drop(self.final_slot.send(bytes));
    }
}

pub fn shutdown_problem() -> Problem {
    Problem::new(Code::ShuttingDown, "this host is shutting down").action("resume on another host")
}
