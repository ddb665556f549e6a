//! Sends frames to one reader. Nothing is dropped silently: a reader that stalls for too long gets an error with the
//! cursor of its last frame.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hostd_api::event::{SSE_BOOKMARK, SSE_END, SSE_SYNCED};
use hostd_api::problem::Code;
use hostd_api::{Cursor, Problem};
use statemachine::{Fold, Seq};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::outlet::{self, FrameSendError, Sender, StreamTimeouts};
use super::reader::{PositionedFrame, Reader};
use super::rendered::{RenderedBatch, RenderedLog};
use super::source::{Source, SourceError};
use super::{frame, start};
use crate::metrics::Metrics;

/// Events are combined into writes of about this size, because the overhead of a write exceeds the cost of its content.
const MAX_WRITE_BYTES: usize = 16 << 10;
/// Events that arrive in quick succession are collected for this long. The first event after an idle period waits only
/// for [`fan_out_delay`].
const COALESCE_INTERVAL: Duration = Duration::from_millis(5);
/// Less than one write to a reader takes, so that the delay stays below the duration of the writes that it can save.
const DELAY_PER_READER: Duration = Duration::from_micros(6);
/// With fewer readers, the delay would be below the timer's resolution.
const FAN_OUT_DELAY_MIN_READERS: u32 = 128;
/// Batches that are read from the store at once.
const BATCHES_PER_READ: usize = 64;

pub struct EventPump<S> {
    pub reader: Reader,
    pub source: Arc<RenderedLog<S>>,
    /// For `from=state`: the state to send first. Events start after its head.
    pub snapshot: Option<Arc<Fold>>,
    pub follow: bool,
    pub timeouts: StreamTimeouts,
    pub cancel: CancellationToken,
    pub metrics: Arc<Metrics>,
    /// Checked at each bookmark, and for the reason of a cancellation.
    pub check_access: Box<dyn Fn() -> Result<(), Problem> + Send + Sync>,
}

/// Why a stream ends.
enum StreamEnd {
    /// The reader disconnected.
    Disconnected,
    /// `follow=false`, and its head is reached.
    ReachedHead,
    Closed(Problem),
}

impl<S: Source> EventPump<S> {
    /// Runs until the reader disconnects, is too slow or loses access, or the host stops.
    pub async fn run(mut self, sender: Sender) {
        let mut delivered = match self.snapshot {
            Some(_) => None,
            None => Some(self.reader.cursor()),
        };
        let stream_end = match self.pump(&sender, &mut delivered).await {
            Ok(never) => match never {},
            Err(stream_end) => stream_end,
        };
        match stream_end {
            StreamEnd::Disconnected => {}
            StreamEnd::ReachedHead => sender.send_final(frame::position_marker(SSE_END, self.reader.cursor())),
            StreamEnd::Closed(mut problem) => {
                // A revocation also cancels the stream.
                if self.cancel.is_cancelled() {
                    problem = (self.check_access)().err().unwrap_or(problem);
                }
                // A trim error keeps its own cursor, because the reader cannot resume at its current position.
                if problem.cursor.is_none() {
                    problem.cursor = delivered;
                }
                sender.send_final(frame::closed(problem.clone(), problem.cursor));
            }
        }
    }

    /// `delivered` is the reader's position once it has read everything that was sent to it.
    async fn pump(
        &mut self,
        frames: &Sender,
        delivered: &mut Option<Cursor>,
    ) -> Result<std::convert::Infallible, StreamEnd> {
        let mut head = self.source.watch_head();
        let initial_head = *head.borrow();
        if let Some(fold) = self.snapshot.take() {
            for bytes in self.reader.snapshot_frames(&fold) {
                self.send(frames, bytes).await?;
            }
            self.send_marker(frames, SSE_SYNCED, delivered).await?;
        }
        let mut last_bookmark_at = Instant::now();
        loop {
            head.mark_unchanged();
            let (batches, read_at) = (self.read().await?, Instant::now());
            let matching_frames: Vec<PositionedFrame> =
                batches.iter().flat_map(|batch| self.reader.consume_batch(batch)).collect();
            for frame_group in group_into_writes(&matching_frames) {
                self.send(frames, concat_frames(frame_group)).await?;
                self.metrics.events_delivered.inc_by(frame_group.len() as u64);
                *delivered = frame_group.last().map(|last_frame| last_frame.cursor).or(*delivered);
            }
            if last_bookmark_at.elapsed() >= self.timeouts.bookmark_interval {
                (self.check_access)().map_err(StreamEnd::Closed)?;
                self.send_marker(frames, SSE_BOOKMARK, delivered).await?;
                last_bookmark_at = Instant::now();
            }
            if self.reader.cursor().seq >= *head.borrow() {
                if !self.follow && self.reader.cursor().seq >= initial_head {
                    return Err(StreamEnd::ReachedHead);
                }
                self.wait_for_events(frames, &mut head, last_bookmark_at).await?;
                if let Some(delay) = fan_out_delay(self.metrics.events_subscribers.get()) {
                    tokio::time::sleep(delay).await;
                }
            } else if batches.len() > 1 {
                // The reader is behind, so continue without a delay.
                continue;
            }
            tokio::time::sleep_until(read_at + COALESCE_INTERVAL).await;
        }
    }

    async fn read(&mut self) -> Result<Vec<Arc<RenderedBatch>>, StreamEnd> {
        if self.cancel.is_cancelled() {
            return Err(shutdown_end());
        }
        match self.source.read(self.reader.last_complete_seq(), BATCHES_PER_READ).await {
            // A cursor at the last event of the newest batch reads that batch again, and finds nothing in it.
            Ok(batches) => Ok(batches),
            Err(SourceError::Trimmed { oldest }) => Err(StreamEnd::Closed(start::cursor_trimmed_problem(
                self.source.cursor_after(Seq(oldest.0.saturating_sub(1))).site,
                oldest,
            ))),
            Err(SourceError::ReadFailed(why)) => {
                tracing::error!(why, "the event store cannot be read");
                Err(StreamEnd::Closed(
                    Problem::new(Code::Internal, "the event store of this host cannot be read")
                        .action("resume on another host"),
                ))
            }
        }
    }

    /// Waits until there are new events, a bookmark is due, or the stream ends.
    async fn wait_for_events(
        &self,
        frames: &Sender,
        head: &mut watch::Receiver<Seq>,
        last_bookmark_at: Instant,
    ) -> Result<(), StreamEnd> {
        tokio::select! {
            changed = head.changed() => changed.map_err(|_| shutdown_end()),
            () = tokio::time::sleep_until(last_bookmark_at + self.timeouts.bookmark_interval) => Ok(()),
            () = frames.closed() => Err(StreamEnd::Disconnected),
            () = self.cancel.cancelled() => Err(shutdown_end()),
        }
    }

    async fn send_marker(&self, frames: &Sender, name: &str, delivered: &mut Option<Cursor>) -> Result<(), StreamEnd> {
        let cursor = self.reader.cursor();
        self.send(frames, frame::position_marker(name, cursor)).await?;
        *delivered = Some(cursor);
        Ok(())
    }

    async fn send(&self, frames: &Sender, bytes: Bytes) -> Result<(), StreamEnd> {
        frames.send(bytes, self.timeouts.stall_timeout, &self.cancel).await.map_err(|error| match error {
            FrameSendError::Disconnected => StreamEnd::Disconnected,
            FrameSendError::ShuttingDown => shutdown_end(),
            FrameSendError::TooSlow(problem) => {
                self.metrics.events_overflows.inc();
                StreamEnd::Closed(problem.action("resume after the `cursor` of this response; nothing is lost"))
            }
        })
    }
}

/// Writing an event to many readers delays the commits that follow it, and each of those needs as many writes again.
/// Waiting a moment lets concurrent commits share one write.
fn fan_out_delay(readers: i64) -> Option<Duration> {
    let readers = u32::try_from(readers).ok().filter(|readers| *readers >= FAN_OUT_DELAY_MIN_READERS)?;
    Some((DELAY_PER_READER * readers).min(COALESCE_INTERVAL))
}

/// Groups frames into writes.
fn group_into_writes(frames: &[PositionedFrame]) -> impl Iterator<Item = &[PositionedFrame]> {
    let mut bytes = 0;
    frames.chunk_by(move |previous, _| {
        bytes += previous.bytes.len();
        let fits = bytes < MAX_WRITE_BYTES;
        if !fits {
            bytes = 0;
        }
        fits
    })
}

/// Concatenates frames. A single frame is shared with other readers rather than copied.
fn concat_frames(frames: &[PositionedFrame]) -> Bytes {
    match frames {
        [single] => single.bytes.clone(),
        several => several.iter().map(|positioned| &positioned.bytes[..]).collect::<Vec<_>>().concat().into(),
    }
}

fn shutdown_end() -> StreamEnd {
    StreamEnd::Closed(outlet::shutdown_problem())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_readers_delay_an_event_and_the_delay_is_bounded() {
        let delays = [0, 127, 500, 100_000].map(|readers| fan_out_delay(readers).map(|delay| delay.as_millis()));
        assert_eq!(delays, [None, None, Some(3), Some(5)]);
    }
}
