//! The current scene and the recent frames that led to it. No I/O.

use std::collections::VecDeque;

use bytes::Bytes;
use hostd_api::rows::{RowInputs, Rows, SSE_ROWS};
use serde::Serialize;

use crate::stream::frame;

/// Bytes of frames kept for subscribers that lag slightly. One that lags further gets a single combined diff.
const KEPT_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub struct LatestRows {
    pub scene: RowInputs,
    /// The number of changes so far.
    pub number: u64,
    /// The most recent changes. The last one is change `number`.
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl LatestRows {
    pub fn of(scene: RowInputs) -> LatestRows {
        LatestRows { scene, number: 0, frames: VecDeque::new(), bytes: 0 }
    }

    /// Advances to `scene`. Returns whether any row changed.
    pub fn go_on(&mut self, scene: RowInputs) -> bool {
        let rows = Rows::between(&self.scene, &scene);
        self.scene = scene;
        let Some(rows) = rows else { return false };
        let frame = rows_frame(&rows);
        self.number += 1;
        self.bytes += frame.len();
        self.frames.push_back(frame);
        while self.bytes > KEPT_BYTES
            && let Some(oldest) = self.frames.pop_front()
        {
            self.bytes -= oldest.len();
        }
        true
    }

    /// The frames that update a subscriber that has the rows of `scene` and the changes up to `number`.
    pub fn since(&self, number: u64, scene: &RowInputs) -> Vec<Bytes> {
        let behind = usize::try_from(self.number.saturating_sub(number)).unwrap_or(usize::MAX);
        match self.frames.len().checked_sub(behind) {
            Some(skip) => self.frames.iter().skip(skip).cloned().collect(),
            None => Rows::between(scene, &self.scene).iter().map(rows_frame).collect(),
        }
    }
}

pub(crate) fn rows_frame(rows: &Rows) -> Bytes {
    frame_of(SSE_ROWS, rows)
}

/// A frame without an id, because a new connection always starts with all rows.
pub(crate) fn frame_of(name: &str, data: &impl Serialize) -> Bytes {
    frame::frame(name, None, data)
}
