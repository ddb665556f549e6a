//! A cache of the newest batches as frames, rendered once for all readers on this host.
//!
//! Readers near the head share the frames that the first of them rendered. A reader of old batches renders them itself
//! and does not cache them. The cache is bounded in bytes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use hostd_api::Cursor;
use hostd_api::event::EventView;
use statemachine::state::history::timeline_at;
use statemachine::{Batch, Seq, SiteId};
use tokio::sync::watch;

use super::frame;
use super::names::NameCache;
use super::source::{Source, SourceError};

/// Bytes of frames that are kept. A reader this far behind the head reads the store.
const CACHE_MAX_BYTES: usize = 4 << 20;
/// A reader at most this many batches behind the head adds its frames to the cache.
const CACHE_MAX_BATCHES: u64 = 1024;

/// One event: the view for filters, and the frame to send.
pub struct RenderedEvent {
    pub view: EventView,
    pub frame: Bytes,
}

pub struct RenderedBatch {
    pub seq: Seq,
    pub events: Vec<RenderedEvent>,
}

impl RenderedBatch {
    fn render(site: SiteId, batch: &Batch) -> RenderedBatch {
        let views = EventView::of_batch(site, batch).into_iter();
        let events = views.map(|view| RenderedEvent { frame: frame::event(&view), view }).collect();
        RenderedBatch { seq: batch.seq(), events }
    }

    fn size_bytes(&self) -> usize {
        self.events.iter().map(|event| event.frame.len()).sum()
    }
}

/// A log, and the frames of its newest batches.
pub struct RenderedLog<S> {
    site: SiteId,
    /// The histories that recoveries began, each with its first seq.
    histories: Box<dyn Fn() -> Vec<(Seq, SiteId)> + Send + Sync>,
    source: S,
    cache: Mutex<BatchCache>,
    /// Ensures that only one reader renders the batches that all are waiting for.
    render_lock: tokio::sync::Mutex<()>,
    pub(crate) names: NameCache,
}

/// Consecutive batches.
#[derive(Default)]
struct BatchCache {
    batches: VecDeque<Arc<RenderedBatch>>,
    size_bytes: usize,
}

impl<S: Source> RenderedLog<S> {
    pub fn new(site: SiteId, source: S) -> RenderedLog<S> {
        let timelines = Box::new(Vec::new);
        RenderedLog {
            site,
            histories: timelines,
            source,
            cache: Mutex::default(),
            render_lock: tokio::sync::Mutex::default(),
            names: NameCache::default(),
        }
    }

    pub(crate) fn with_timelines(self, histories: impl Fn() -> Vec<(Seq, SiteId)> + Send + Sync + 'static) -> Self {
        RenderedLog { histories: Box::new(histories), ..self }
    }

    pub(super) fn histories(&self) -> Vec<(Seq, SiteId)> {
        (self.histories)()
    }

    pub(crate) fn cursor_after(&self, seq: Seq) -> Cursor {
        Cursor::after_batch(timeline_at(self.site, &self.histories(), seq), seq)
    }

    pub fn oldest(&self) -> Seq {
        self.source.oldest()
    }

    pub fn head(&self) -> Seq {
        self.source.head()
    }

    pub fn watch_head(&self) -> watch::Receiver<Seq> {
        self.source.watch_head()
    }

    /// As [`Source::read`].
    pub async fn read(&self, after: Seq, limit: usize) -> Result<Vec<Arc<RenderedBatch>>, SourceError> {
        let head = self.source.head();
        if after >= head {
            return Ok(Vec::new());
        }
        if let Some(batches) = self.lock_cache().batches_after(after, limit) {
            return Ok(batches);
        }
        if head.0 - after.0 > CACHE_MAX_BATCHES {
            return self.read_and_render(after, limit).await;
        }
        let _rendering = self.render_lock.lock().await;
        // Another reader may have rendered the batches while this one waited.
        if let Some(batches) = self.lock_cache().batches_after(after, limit) {
            return Ok(batches);
        }
        let batches = self.read_and_render(after, limit).await?;
        self.lock_cache().append(&batches);
        Ok(batches)
    }

    async fn read_and_render(&self, after: Seq, limit: usize) -> Result<Vec<Arc<RenderedBatch>>, SourceError> {
        let batches = self.source.read(after, limit).await?;
        let timelines = self.histories();
        let render = |batch: &Batch| RenderedBatch::render(timeline_at(self.site, &timelines, batch.seq()), batch);
        Ok(batches.iter().map(render).map(Arc::new).collect())
    }

    fn lock_cache(&self) -> std::sync::MutexGuard<'_, BatchCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BatchCache {
    /// `None` on a cache miss.
    fn batches_after(&self, after: Seq, limit: usize) -> Option<Vec<Arc<RenderedBatch>>> {
        let first = self.batches.front()?.seq;
        let skip = usize::try_from(after.next().0.checked_sub(first.0)?).ok()?;
        let batches: Vec<_> = self.batches.iter().skip(skip).take(limit).cloned().collect();
        (!batches.is_empty()).then_some(batches)
    }

    /// Appends batches. Newer batches that are not contiguous with the cache replace it.
    fn append(&mut self, batches: &[Arc<RenderedBatch>]) {
        let Some(first) = batches.first() else { return };
        match self.batches.back() {
            Some(last) if first.seq <= last.seq => return,
            Some(last) if first.seq != last.seq.next() => *self = BatchCache::default(),
            _ => {}
        }
        self.size_bytes += batches.iter().map(|batch| batch.size_bytes()).sum::<usize>();
        self.batches.extend(batches.iter().cloned());
        while self.size_bytes > CACHE_MAX_BYTES
            && let Some(oldest) = self.batches.pop_front()
        {
            self.size_bytes -= oldest.size_bytes();
        }
    }
}
