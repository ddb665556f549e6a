//! The leases of guests on a shared domain: the epochs of all permits, as a part of its [records](crate::records) and so under their token. They
//! reach a host that has lost the other hosts and still has the storage. They can end a guest, and are never evidence that one has ended.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::{Epoch, Fold, Seq};

/// A place in a site's history. A recovery gives seqs a second time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub recovery: u32,
    pub seq: Seq,
}

impl Position {
    pub fn of(fold: &Fold) -> Position {
        Position { recovery: fold.state.site.as_ref().map_or(0, |site| site.generation), seq: fold.head.seq }
    }
}

/// The default revokes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    pub as_of: Position,
    /// Also of guests on other domains: a reader may not know that its guest's disk has moved.
    pub epochs: BTreeSet<Epoch>,
}

impl Leases {
    pub fn of(fold: &Fold) -> Leases {
        let epochs = fold.state.vms.values().filter_map(|vm| Some(vm.permit?.epoch)).collect();
        Leases { as_of: Position::of(fold), epochs }
    }

    /// A permit that held at `known` is over. Whoever has missed a recovery was taken out of the site by it.
    pub fn revoke(&self, epoch: Epoch, known: Position) -> bool {
        self.as_of > known && (self.as_of.recovery > known.recovery || !self.epochs.contains(&epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_knowledge_revokes_a_lease() {
        let at = |recovery, seq| Position { recovery, seq: Seq(seq) };
        let leases = Leases { as_of: at(1, 50), epochs: [Epoch(20)].into() };
        assert!(leases.revoke(Epoch(30), at(1, 40)));
        assert!(!leases.revoke(Epoch(20), at(1, 40)));
        assert!(!leases.revoke(Epoch(55), at(1, 60)), "the record is behind");
        assert!(!leases.revoke(Epoch(30), at(2, 40)), "the record is from before a recovery");
        assert!(leases.revoke(Epoch(20), at(0, 90)), "that epoch may be another guest's now");
    }
}
