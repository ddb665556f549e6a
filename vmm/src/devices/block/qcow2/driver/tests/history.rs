//! The model: which values a sector may have, given when each request began and ended.

use super::simulated_disk::SECTOR;

/// A point in the order of events.
pub(crate) type Time = usize;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Update {
    /// See [`content`].
    pub value: u32,
    pub began: Time,
    pub ended: Option<Time>,
    /// False for a discard and for a failed request, which may leave older data.
    pub is_certain: bool,
    pub is_durable: bool,
}

/// The content of a sector, which differs for each sector and each value. The value 0 is all zeros.
pub(crate) fn content(value: u32, sector: usize) -> Vec<u8> {
    let word = if value == 0 { 0 } else { u64::from(value) << 32 | sector as u64 };
    word.to_le_bytes().repeat(SECTOR / 8)
}

pub(crate) struct History {
    pub updates: Vec<Update>,
    /// By sector, the indexes of its updates.
    by_sector: Vec<Vec<usize>>,
    initial: Vec<u8>,
}

impl History {
    pub(crate) fn new(initial: Vec<u8>) -> Self {
        Self { updates: Vec::new(), by_sector: vec![Vec::new(); initial.len() / SECTOR], initial }
    }

    pub(crate) fn begin(&mut self, sectors: std::ops::Range<usize>, update: Update) -> usize {
        self.by_sector[sectors].iter_mut().for_each(|updates| updates.push(self.updates.len()));
        self.updates.push(update);
        self.updates.len() - 1
    }

    /// Returns the first sector that holds something else than the latest update for which `is_binding` is true, or an
    /// update that overlapped or followed it.
    pub(crate) fn first_wrong(
        &self,
        first: usize,
        found: &[u8],
        is_binding: impl Fn(&Update) -> bool,
    ) -> Option<usize> {
        let is_right = |sector: usize, found: &[u8]| {
            let updates = || self.by_sector[sector].iter().map(|index| &self.updates[*index]);
            let binding = updates().filter(|update| update.is_certain && is_binding(update));
            let since = binding.map(|update| update.began).max();
            let mut current = updates().filter(|update| update.ended.is_none_or(|ended| Some(ended) > since));
            since.is_none() && found == &self.initial[sector * SECTOR..][..SECTOR]
                || current.any(|update| found == content(update.value, sector))
        };
        (first..).zip(found.chunks(SECTOR)).find(|(sector, found)| !is_right(*sector, found)).map(|(sector, _)| sector)
    }
}
