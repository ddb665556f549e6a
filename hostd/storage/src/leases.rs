//! Guest leases on a shared domain: the epochs of all permits, stored in the domain's [metadata](crate::metadata) and
//! protected by its fencing token. They reach a host that is partitioned from the other hosts but still has the
//! storage. They can stop a guest, but never prove that one has stopped.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::{Epoch, Fold, Seq};

/// A position in a site's log. Includes the recovery count, because a recovery reuses seqs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    #[serde(rename = "recovery")]
    pub site_generation: u32,
    pub seq: Seq,
}

impl LogPosition {
    pub fn from_fold(fold: &Fold) -> LogPosition {
        LogPosition { site_generation: fold.state.site.as_ref().map_or(0, |site| site.generation), seq: fold.head.seq }
    }
}

/// The default revokes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    pub as_of: LogPosition,
    /// Includes guests on other domains: a reader may not know that its guest's disk has moved.
    pub active_epochs: BTreeSet<Epoch>,
}

impl Leases {
    pub fn from_fold(fold: &Fold) -> Leases {
        let active_epochs = fold.state.vms.values().filter_map(|vm| Some(vm.permit?.epoch)).collect();
        Leases { as_of: LogPosition::from_fold(fold), active_epochs }
    }

    /// Whether a permit that was valid at `known` is revoked. A host that missed a recovery was removed from the site
    /// by it.
    pub fn is_revoked(&self, epoch: Epoch, known_position: LogPosition) -> bool {
        self.as_of > known_position
            && (self.as_of.site_generation > known_position.site_generation || !self.active_epochs.contains(&epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_record_revokes_a_lease() {
        let at = |site_generation, seq| LogPosition { site_generation, seq: Seq(seq) };
        let leases = Leases { as_of: at(1, 50), active_epochs: [Epoch(20)].into() };
        assert!(leases.is_revoked(Epoch(30), at(1, 40)));
        assert!(!leases.is_revoked(Epoch(20), at(1, 40)));
        assert!(!leases.is_revoked(Epoch(55), at(1, 60)), "the record is behind");
        assert!(!leases.is_revoked(Epoch(30), at(2, 40)), "the record is from before a recovery");
        assert!(leases.is_revoked(Epoch(20), at(0, 90)), "the epoch may now belong to another guest");
    }
}
