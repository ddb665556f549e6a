//! The current scene and the recent frames that led to it. No I/O.

use std::collections::VecDeque;

use bytes::Bytes;
use hostd_api::rows::{RowInputs, Rows, SSE_ROWS};
use serde::Serialize;

use crate::stream::frame;

/// Bytes of frames kept for subscribers that lag slightly. One that lags further gets a single combined diff.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub struct LatestRows {
    pub inputs: RowInputs,
    /// The number of changes so far.
    pub generation: u64,
    /// The most recent changes. The last one is change `number`.
    frames: VecDeque<Bytes>,
    buffered_bytes: usize,
}

impl LatestRows {
    pub fn new(inputs: RowInputs) -> LatestRows {
        LatestRows { inputs, generation: 0, frames: VecDeque::new(), buffered_bytes: 0 }
    }

    /// Advances to `scene`. Returns whether any row changed.
    pub fn update(&mut self, inputs: RowInputs) -> bool {
        let rows = Rows::diff(&self.inputs, &inputs);
        self.inputs = inputs;
        let Some(rows) = rows else { return false };
        let frame = rows_frame(&rows);
        self.generation += 1;
        self.buffered_bytes += frame.len();
        self.frames.push_back(frame);
        while self.buffered_bytes > MAX_BUFFERED_BYTES
            && let Some(oldest) = self.frames.pop_front()
        {
            self.buffered_bytes -= oldest.len();
        }
        true
    }

    /// The frames that update a subscriber that has the rows of `scene` and the changes up to `number`.
    pub fn frames_since(&self, generation: u64, inputs: &RowInputs) -> Vec<Bytes> {
        let missed_frames = usize::try_from(self.generation.saturating_sub(generation)).unwrap_or(usize::MAX);
        match self.frames.len().checked_sub(missed_frames) {
            Some(skip) => self.frames.iter().skip(skip).cloned().collect(),
            None => Rows::diff(inputs, &self.inputs).iter().map(rows_frame).collect(),
        }
    }
}

pub(crate) fn rows_frame(rows: &Rows) -> Bytes {
    sse_frame(SSE_ROWS, rows)
}

/// A frame without an id, because a new connection always starts with all rows.
pub(crate) fn sse_frame(name: &str, data: &impl Serialize) -> Bytes {
    frame::frame(name, None, data)
}
