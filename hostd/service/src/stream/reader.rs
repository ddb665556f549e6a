//! One reader's position and filter: selects frames from rendered batches and advances the cursor. No I/O.

use bytes::Bytes;
use hostd_api::Cursor;
use hostd_api::describe::NameHistory;
use hostd_api::event::{EventFilter, StateItem};
use statemachine::{Fold, Seq};

use super::frame;
use super::project_filter::ProjectFilter;
use super::rendered::{RenderedBatch, RenderedEvent};

pub struct Reader {
    /// Everything up to here was framed, or did not pass the filter.
    cursor: Cursor,
    filter: EventFilter,
    projects: Option<ProjectFilter>,
    /// Set if events get a description.
    names: Option<NameHistory>,
}

/// A frame, and the reader's position after it.
pub struct PositionedFrame {
    pub bytes: Bytes,
    pub cursor: Cursor,
}

impl Reader {
    pub fn new(after: Cursor, filter: EventFilter) -> Reader {
        Reader { cursor: after, filter, projects: None, names: None }
    }

    pub(crate) fn with_project_filter(self, projects: Option<ProjectFilter>) -> Reader {
        Reader { projects, ..self }
    }

    pub(crate) fn with_names(self, names: Option<NameHistory>) -> Reader {
        Reader { names, ..self }
    }

    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// The seq after which to read the log. A cursor inside a batch needs that batch again.
    pub fn last_complete_seq(&self) -> Seq {
        match self.cursor.position {
            Cursor::WHOLE_BATCH => self.cursor.seq,
            _ => Seq(self.cursor.seq.0.saturating_sub(1)),
        }
    }

    /// The frames of a batch that pass the filter. The cursor advances past the batch in any case.
    pub fn consume_batch(&mut self, batch: &RenderedBatch) -> Vec<PositionedFrame> {
        if let Some(names) = &mut self.names {
            batch.events.iter().for_each(|event| names.record(&event.view));
        }
        let frame_of = |event: &RenderedEvent| match &self.names {
            Some(names) => frame::described_event(&event.view, names),
            None => event.frame.clone(),
        };
        let unread = batch.events.iter().filter(|event| self.cursor.precedes(event.view.seq, event.view.position));
        let project_positions = self.projects.as_ref().map(|projects| projects.visible_positions(batch));
        let unread = unread.filter(|event| {
            project_positions.as_ref().is_none_or(|project_positions| project_positions.contains(&event.view.position))
        });
        let matching = unread.filter(|event| self.filter.matches(&event.view));
        let frames =
            matching.map(|event| PositionedFrame { bytes: frame_of(event), cursor: event.view.cursor }).collect();
        if batch.seq >= self.cursor.seq {
            let timeline = batch.events.first().map_or(self.cursor.site, |event| event.view.cursor.site);
            self.cursor = Cursor::after_batch(timeline, batch.seq);
        }
        frames
    }

    /// Items of the state that pass, for `from=state`.
    pub fn snapshot_frames<'a>(&'a self, fold: &'a Fold) -> impl Iterator<Item = Bytes> + 'a {
        let items = StateItem::all(&fold.state, fold.head.seq);
        let items =
            items.filter(move |item| self.projects.as_ref().is_none_or(|it| it.matches_state_item(&fold.state, item)));
        items.filter(|item| self.filter.matches_state(item)).map(|item| frame::state(&item))
    }
}
