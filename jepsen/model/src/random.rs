//! Random choices that stay the same when a script is shortened.

use std::cell::Cell;

use statemachine::state::Fingerprint;

pub(crate) struct Random(Cell<u64>);

fn hash(number: u64, text: &str) -> u64 {
    let Fingerprint(bytes) = Fingerprint::compute(&[&number.to_le_bytes(), text.as_bytes()].concat());
    u64::from_le_bytes(*bytes.first_chunk().expect("a hash has 32 bytes"))
}

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(Cell::new(seed))
    }

    pub(crate) fn next_u64(&self) -> u64 {
        self.0.set(hash(self.0.get(), ""));
        self.0.get()
    }

    pub(crate) fn next_below(&self, limit: u64) -> u64 {
        self.next_u64() % limit
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.next_below(count) == 0
    }

    pub(crate) fn next_bool(&self) -> bool {
        self.one_in(2)
    }

    pub(crate) fn maybe<T>(&self, value: T) -> Option<T> {
        self.next_bool().then_some(value)
    }

    pub(crate) fn pick<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        let index = self.next_below(items.len().max(1) as u64);
        items.into_iter().nth(index as usize)
    }

    /// Rendezvous hashing: the choice depends neither on ids, which are seqs, nor on the items that are not chosen.
    pub(crate) fn pick_named<'a, T>(&self, items: impl Iterator<Item = (&'a String, T)>) -> Option<T> {
        let salt = self.next_u64();
        items.max_by_key(|(name, _)| hash(salt, name)).map(|(_, item)| item)
    }

    pub(crate) fn random_name(&self, prefix: &str) -> String {
        format!("{prefix}{:08x}", self.next_u64() as u32)
    }

    pub(crate) fn uuid(&self) -> uuid::Uuid {
        uuid::Uuid::from_u64_pair(self.next_u64(), self.next_u64())
    }

    pub(crate) fn secret(&self) -> [u8; 32] {
        Fingerprint::compute(&self.next_u64().to_le_bytes()).0
    }
}
