//! The ids with which a backup names its project and its cluster.

use statemachine::state::history::timeline_at;
use statemachine::{Seq, State};

/// Such an id is a seq, which another site, or this one after a recovery, may give to another tenant. The prefix of
/// its history makes it unique.
pub fn global_id(state: &State, id: u64) -> String {
    let timelines: Vec<_> = state.timelines.iter().map(|(first, timeline)| (*first, *timeline)).collect();
    format!("{}.{id}", timeline_at(state.site_id(), &timelines, Seq(id)))
}
