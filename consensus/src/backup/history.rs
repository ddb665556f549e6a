//! Each restore or recovery begins a history of a higher generation. That supersedes the histories that had ended by
//! then. One that continued belongs to a site that was still running, and only a user knows which of the two is real.

use std::collections::BTreeMap;
use std::fmt;

use statemachine::{Seq, SiteId, State};

use super::catalog::Catalog;

/// The part of a site's log that a repository has under one history id. Times are log times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeline {
    pub id: SiteId,
    pub generation: u32,
    /// The time of the restore or recovery. Without a marker, as in release 0.3, that of the oldest file.
    pub start_ms: u64,
    pub end_ms: u64,
    pub last_seq: Seq,
}

/// An empty file with the time of a history's first batch. The first upload is later, by the duration of the hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StartMarker {
    pub timeline: SiteId,
    pub at_ms: u64,
}

impl StartMarker {
    pub(crate) fn parse(name: &str) -> Option<StartMarker> {
        let (timeline, at_ms) = name.strip_prefix("start.")?.split_once('.')?;
        Some(StartMarker { timeline: SiteId(timeline.parse().ok()?), at_ms: at_ms.parse().ok()? })
    }
}

impl fmt::Display for StartMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "start.{}.{}", self.timeline, self.at_ms)
    }
}

impl Catalog {
    /// In the order of their generations.
    pub fn timelines(&self, site: SiteId) -> Vec<Timeline> {
        let mut timelines = BTreeMap::new();
        for file in self.0.iter().filter(|file| file.site == site) {
            let (id, generation, end_ms, last_seq) = (file.timeline, file.generation, file.at_ms, file.last_seq);
            let start_ms = self.start_ms(id).unwrap_or(end_ms);
            let timeline =
                timelines.entry((generation, id)).or_insert(Timeline { id, generation, start_ms, end_ms, last_seq });
            (timeline.end_ms, timeline.last_seq) = (end_ms, last_seq);
        }
        timelines.into_values().collect()
    }

    pub(super) fn start_ms(&self, timeline: SiteId) -> Option<u64> {
        self.1.iter().find(|marker| marker.timeline == timeline).map(|marker| marker.at_ms)
    }

    /// The histories that no other has superseded. More than one are a conflict.
    pub fn open_timelines(&self, site: SiteId) -> Vec<Timeline> {
        let timelines = self.timelines(site);
        let is_open =
            |old: &Timeline| timelines.iter().all(|new| new.generation <= old.generation || new.start_ms < old.end_ms);
        timelines.iter().copied().filter(is_open).collect()
    }

    /// The histories that a restore could take in place of that of a running site.
    pub fn conflicting_timelines(&self, state: &State) -> Vec<Timeline> {
        let (local_timeline, generation) = (state.timeline_id(), state.site.as_ref().map_or(0, |site| site.generation));
        // A repository that no longer gets the log keeps the site's former histories open.
        let is_stored = self.0.iter().any(|file| file.timeline == local_timeline);
        let mut conflicts = self.open_timelines(state.site_id());
        conflicts.retain(|it| it.id != local_timeline && (is_stored || it.generation >= generation));
        conflicts
    }

    /// Without the files of other histories.
    pub fn retain_timeline(mut self, timeline: SiteId) -> Catalog {
        self.0.retain(|file| file.timeline == timeline);
        self
    }
}
