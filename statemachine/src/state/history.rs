//! The histories of a site. A recovery may lose the end of the log, whose seqs are then used again for other batches.
//! So each recovery begins a history with an id of its own, and what must not repeat is derived from that id.

use super::{Site, State};
use crate::ids::{self, Seq, SiteId};

/// From this level on, recoveries are listed in [`State::timelines`]. Cursors issued after an earlier recovery stay
/// valid.
pub(crate) const FEATURE_LEVEL: u32 = 12;

impl Site {
    /// The site's own id until its first recovery.
    pub(crate) fn timeline_id(&self) -> SiteId {
        if self.generation == 0 { self.id } else { ids::timeline_id(self.id, self.recovered_at, self.ca) }
    }
}

impl State {
    /// What the ids of new VMs and storage objects are derived from, together with a seq.
    pub fn timeline_id(&self) -> SiteId {
        self.site.as_ref().map_or_else(SiteId::default, Site::timeline_id)
    }
}

/// The id of the history that has batch `seq`, given those that began with a recovery in ascending order.
pub fn timeline_at(site: SiteId, timelines: &[(Seq, SiteId)], seq: Seq) -> SiteId {
    timelines.iter().rfind(|(first_seq, _)| *first_seq <= seq).map_or(site, |(_, id)| *id)
}
