//! The order in which anonymous connections or requests are evicted. Every operation takes logarithmic time, because
//! a flood causes one for each connection.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::ledger::EntryId;

#[derive(Debug, Default, PartialEq)]
pub(super) struct EvictionQueue {
    addresses: BTreeMap<EntryId, IpAddr>,
    by_address: BTreeMap<IpAddr, BTreeSet<EntryId>>,
    /// For each address, its number of entries and the oldest of them.
    ranking: BTreeSet<(Reverse<usize>, EntryId)>,
}

impl EvictionQueue {
    pub(super) fn count(&self) -> usize {
        self.addresses.len()
    }

    pub(super) fn insert(&mut self, id: EntryId, address: IpAddr) {
        self.addresses.insert(id, address);
        self.update(address, |entries| entries.insert(id));
    }

    pub(super) fn remove(&mut self, id: EntryId) {
        if let Some(address) = self.addresses.remove(&id) {
            self.update(address, |entries| entries.remove(&id));
        }
    }

    /// Above `limit` entries, removes the oldest of the address that has most.
    pub(super) fn evict(&mut self, limit: u32) -> Option<EntryId> {
        let &(_, id) = self.ranking.first().filter(|_| self.count() > limit as usize)?;
        self.remove(id);
        Some(id)
    }

    /// Removes the oldest entry of `address`, if it has more than `limit`.
    pub(super) fn evict_from(&mut self, address: IpAddr, limit: u32) -> Option<EntryId> {
        let id = *self.by_address.get(&address).filter(|entries| entries.len() > limit as usize)?.first()?;
        self.remove(id);
        Some(id)
    }

    fn update(&mut self, address: IpAddr, change: impl FnOnce(&mut BTreeSet<EntryId>) -> bool) {
        let mut entries = self.by_address.remove(&address).unwrap_or_default();
        if let Some(&oldest) = entries.first() {
            self.ranking.remove(&(Reverse(entries.len()), oldest));
        }
        change(&mut entries);
        if let Some(&oldest) = entries.first() {
            self.ranking.insert((Reverse(entries.len()), oldest));
            self.by_address.insert(address, entries);
        }
    }
}
