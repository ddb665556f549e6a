//! Moves frames to one reader. Nothing is dropped silently: a reader that is too slow for too long is told so, with the
//! cursor of the last frame that it gets.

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

use super::outlet::{self, Patience, Sender, Unsent};
use super::reader::{Framed, Reader};
use super::rendered::{Rendered, RenderedBatch};
use super::source::{Source, SourceError};
use super::{frame, start};
use crate::metrics::Metrics;

/// Events go out together up to so many bytes: a write costs more than what is in it.
const WRITE_BYTES: usize = 16 << 10;
/// While events come without a pause they are gathered for so long. One that comes after a pause does not wait.
const GATHER: Duration = Duration::from_millis(5);
/// Batches that are read from the store at once.
const READ_BATCHES: usize = 64;

pub struct Pump<S> {
    pub reader: Reader,
    pub source: Arc<Rendered<S>>,
    /// `from=state`: what is sent first. The reader begins behind its head.
    pub snapshot: Option<Arc<Fold>>,
    pub follow: bool,
    pub patience: Patience,
    pub cancel: CancellationToken,
    pub metrics: Arc<Metrics>,
    /// Asked at each bookmark: a revoked token ends its streams.
    pub allowed: Box<dyn Fn() -> Result<(), Problem> + Send + Sync>,
}

/// Why a stream ends.
enum Ending {
    /// The reader went away.
    Gone,
    /// `follow=false`, and its head is reached.
    Reached,
    Closed(Problem),
}

impl<S: Source> Pump<S> {
    /// Runs until the reader goes away, is too slow, or is not served any more.
    pub async fn run(mut self, sender: Sender) {
        let mut delivered = match self.snapshot {
            Some(_) => None,
            None => Some(self.reader.cursor()),
        };
        let ending = match self.pump(&sender, &mut delivered).await {
            Ok(never) => match never {},
            Err(ending) => ending,
        };
        match ending {
            Ending::Gone => {}
            Ending::Reached => sender.end(frame::mark(SSE_END, self.reader.cursor())),
            Ending::Closed(mut problem) => {
                // A trimmed cursor keeps its own: going on where the reader stands is what is impossible.
                if problem.cursor.is_none() {
                    problem.cursor = delivered;
                }
                sender.end(frame::closed(problem.clone(), problem.cursor));
            }
        }
    }

    /// `delivered` is where the reader stands once it has read everything that was sent to it.
    async fn pump(
        &mut self,
        frames: &Sender,
        delivered: &mut Option<Cursor>,
    ) -> Result<std::convert::Infallible, Ending> {
        let mut head = self.source.watch_head();
        let goal = *head.borrow();
        if let Some(fold) = self.snapshot.take() {
            for bytes in self.reader.snapshot(&fold) {
                self.send(frames, bytes).await?;
            }
            self.mark(frames, SSE_SYNCED, delivered).await?;
        }
        let mut marked = Instant::now();
        loop {
            head.mark_unchanged();
            let (batches, read) = (self.read().await?, Instant::now());
            let passing: Vec<Framed> = batches.iter().flat_map(|batch| self.reader.take(batch)).collect();
            for together in together(&passing) {
                self.send(frames, joined(together)).await?;
                self.metrics.events_delivered.inc_by(together.len() as u64);
                *delivered = together.last().map(|framed| framed.cursor).or(*delivered);
            }
            if marked.elapsed() >= self.patience.bookmark {
                (self.allowed)().map_err(Ending::Closed)?;
                self.mark(frames, SSE_BOOKMARK, delivered).await?;
                marked = Instant::now();
            }
            if self.reader.cursor().seq >= *head.borrow() {
                if !self.follow && self.reader.cursor().seq >= goal {
                    return Err(Ending::Reached);
                }
                self.wait(frames, &mut head, marked).await?;
            } else if batches.len() > 1 {
                // It is behind.
                continue;
            }
            tokio::time::sleep_until(read + GATHER).await;
        }
    }

    async fn read(&mut self) -> Result<Vec<Arc<RenderedBatch>>, Ending> {
        if self.cancel.is_cancelled() {
            return Err(stopping());
        }
        match self.source.read(self.reader.read_after(), READ_BATCHES).await {
            // A cursor at the last event of the newest batch reads that batch again, and finds nothing in it.
            Ok(batches) => Ok(batches),
            Err(SourceError::Trimmed { oldest }) => Err(Ending::Closed(start::trimmed(
                self.source.cursor_after(Seq(oldest.0.saturating_sub(1))).site,
                oldest,
            ))),
            Err(SourceError::Broken(why)) => {
                tracing::error!(why, "the event store cannot be read");
                Err(Ending::Closed(
                    Problem::new(Code::Internal, "the event store of this host cannot be read")
                        .action("go on at another host"),
                ))
            }
        }
    }

    /// Until there is news, a bookmark is due, or nobody listens any more.
    async fn wait(&self, frames: &Sender, head: &mut watch::Receiver<Seq>, marked: Instant) -> Result<(), Ending> {
        tokio::select! {
            changed = head.changed() => changed.map_err(|_| stopping()),
            () = tokio::time::sleep_until(marked + self.patience.bookmark) => Ok(()),
            () = frames.closed() => Err(Ending::Gone),
            () = self.cancel.cancelled() => Err(stopping()),
        }
    }

    async fn mark(&self, frames: &Sender, name: &str, delivered: &mut Option<Cursor>) -> Result<(), Ending> {
        let cursor = self.reader.cursor();
        self.send(frames, frame::mark(name, cursor)).await?;
        *delivered = Some(cursor);
        Ok(())
    }

    async fn send(&self, frames: &Sender, bytes: Bytes) -> Result<(), Ending> {
        frames.send(bytes, self.patience.stall, &self.cancel).await.map_err(|unsent| match unsent {
            Unsent::Gone => Ending::Gone,
            Unsent::Stopping => stopping(),
            Unsent::TooSlow(problem) => {
                self.metrics.events_overflows.inc();
                Ending::Closed(problem.action("go on after the `cursor` of this answer; nothing is lost"))
            }
        })
    }
}

/// What goes out in one write each.
fn together(passing: &[Framed]) -> impl Iterator<Item = &[Framed]> {
    let mut bytes = 0;
    passing.chunk_by(move |before, _| {
        bytes += before.bytes.len();
        let has_room = bytes < WRITE_BYTES;
        if !has_room {
            bytes = 0;
        }
        has_room
    })
}

/// A single one is that of all readers.
fn joined(together: &[Framed]) -> Bytes {
    match together {
        [only] => only.bytes.clone(),
        many => many.iter().flat_map(|framed| framed.bytes.iter().copied()).collect(),
    }
}

fn stopping() -> Ending {
    Ending::Closed(outlet::stopping())
}
