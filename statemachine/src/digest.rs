//! An incremental hash of the whole state, equal on every host at equal seq (invariant E2).
//!
//! [`DigestMap`] is an ordered persistent map that keeps the sum, modulo 2^256, of the hashes of its
//! entries (a multiset hash). Changing one entity costs one hash, and no list of "touched" entities
//! can be wrong. The sum is recomputed in full at each snapshot and compared.

mod key;

use std::any::Any;
use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::{self, DiffItem};
use imbl::shared_ptr::DefaultSharedPtr;
use serde::{Deserialize, Serialize};

use self::key::{DynLookupKey, ErasedKey, lookup_key};
pub use self::key::{KeyPrefix, MapKey};
use crate::codec;

/// 256 bits, little-endian limbs; addition is modulo 2^256.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Digest([u64; 4]);

impl Digest {
    /// Hash of one value under a domain name.
    pub fn of<T: Serialize>(domain: &str, value: &T) -> Digest {
        Digest::of_encoded(domain, &codec::encode(value))
    }

    fn of_encoded(domain: &str, encoded: &[u8]) -> Digest {
        let mut hasher = blake3::Hasher::new();
        hasher.update(domain.as_bytes());
        hasher.update(&[0]);
        hasher.update(encoded);
        let bytes = hasher.finalize();
        let mut limbs = [0; 4];
        for (limb, chunk) in limbs.iter_mut().zip(bytes.as_bytes().as_chunks().0) {
            *limb = u64::from_le_bytes(*chunk);
        }
        Digest(limbs)
    }

    /// Adds an element to the multiset.
    pub fn add(&mut self, other: Digest) {
        let mut carry = false;
        for (limb, addend) in self.0.iter_mut().zip(other.0) {
            let (sum, first_carry) = limb.overflowing_add(addend);
            let (sum, second_carry) = sum.overflowing_add(u64::from(carry));
            *limb = sum;
            carry = first_carry | second_carry;
        }
    }

    /// Removes an element that was added before.
    pub fn remove(&mut self, other: Digest) {
        let mut borrow = false;
        for (limb, subtrahend) in self.0.iter_mut().zip(other.0) {
            let (difference, first_borrow) = limb.overflowing_sub(subtrahend);
            let (difference, second_borrow) = difference.overflowing_sub(u64::from(borrow));
            *limb = difference;
            borrow = first_borrow | second_borrow;
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for limb in self.0.iter().rev() {
            write!(f, "{limb:016x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self})")
    }
}

/// A key and its entity, with the hash and length of their canonical encoding.
struct Hashed<P: ?Sized> {
    digest: EntryDigest,
    pair: P,
}

/// A key and its entity without their types.
#[derive(Clone)]
struct Entry(Arc<Hashed<dyn Any + Send + Sync>>);

const WRONG_TYPE_MESSAGE: &str = "a map holds only keys and values of its own types";

impl Entry {
    fn pair<K: MapKey, V: MapValue>(&self) -> &(K, V) {
        self.0.pair.downcast_ref().expect(WRONG_TYPE_MESSAGE)
    }

    /// Copies the pair first if another map shares it.
    fn make_mut<K: MapKey, V: MapValue>(&mut self) -> (&mut (K, V), &mut EntryDigest) {
        if Arc::strong_count(&self.0) > 1 {
            self.0 = Arc::new(Hashed { digest: self.0.digest, pair: self.pair::<K, V>().clone() });
        }
        let hashed = self.unshared();
        (hashed.pair.downcast_mut().expect(WRONG_TYPE_MESSAGE), &mut hashed.digest)
    }

    #[inline(never)]
    fn unshared(&mut self) -> &mut Hashed<dyn Any + Send + Sync> {
        Arc::get_mut(&mut self.0).expect("no weak reference exists")
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.0.digest == other.0.digest
    }
}

/// What a [`DigestMap`] can hold.
pub trait MapValue: Clone + Serialize + Send + Sync + 'static {}

impl<V: Clone + Serialize + Send + Sync + 'static> MapValue for V {}

/// The hash and length of an encoded entry.
#[derive(Debug, Clone, Copy, PartialEq)]
struct EntryDigest {
    hash: Digest,
    bytes: u32,
}

impl EntryDigest {
    #[inline(never)]
    fn of(domain: &str, encoded: Vec<u8>) -> EntryDigest {
        EntryDigest { hash: Digest::of_encoded(domain, &encoded), bytes: encoded.len() as u32 }
    }
}

/// The part of a [`DigestMap`] that is compiled once, and not for each map of the state (ADR 0032).
#[derive(Clone)]
struct ErasedMap {
    hash_domain: &'static str,
    entries: OrdMap<ErasedKey, Entry>,
    total_digest: Digest,
    bytes: u64,
}

impl ErasedMap {
    #[inline(never)]
    fn new(hash_domain: &'static str) -> ErasedMap {
        ErasedMap { hash_domain, entries: OrdMap::new(), total_digest: Digest::default(), bytes: 0 }
    }

    fn get(&self, key: &DynLookupKey<'_>) -> Option<&Entry> {
        // Most maps are empty on most sites, because they belong to features that are not in use.
        if self.entries.is_empty() { None } else { self.entries.get(key) }
    }

    fn get_mut(&mut self, key: &DynLookupKey<'_>) -> Option<&mut Entry> {
        self.entries.get_mut(key)
    }

    fn iter_from(&self, first: &DynLookupKey<'_>) -> ordmap::RangedIter<'_, ErasedKey, Entry, DefaultSharedPtr> {
        self.entries.range::<_, DynLookupKey<'_>>((Bound::Included(first), Bound::Unbounded))
    }

    fn iter_mapped<T: 'static>(
        &self,
        convert: Box<dyn Fn(&Entry) -> T + Send>,
    ) -> Box<dyn Iterator<Item = T> + Send + '_> {
        Box::new(self.entries.values().map(convert))
    }

    fn insert(&mut self, key: ErasedKey, entry: Entry) {
        self.add_to_totals(entry.0.digest);
        if let Some(old) = self.entries.insert(key, entry) {
            self.subtract_from_totals(old.0.digest);
        }
    }

    fn remove(&mut self, key: &DynLookupKey<'_>) -> Option<Entry> {
        let old = self.entries.remove(key)?;
        self.subtract_from_totals(old.0.digest);
        Some(old)
    }

    fn remove_all(&mut self, keys: Vec<ErasedKey>) {
        for key in keys {
            if let Some(old) = self.entries.remove(&key) {
                self.subtract_from_totals(old.0.digest);
            }
        }
    }

    fn add_to_totals(&mut self, encoding: EntryDigest) {
        self.total_digest.add(encoding.hash);
        self.bytes += u64::from(encoding.bytes);
    }

    fn subtract_from_totals(&mut self, encoding: EntryDigest) {
        self.total_digest.remove(encoding.hash);
        self.bytes -= u64::from(encoding.bytes);
    }

    fn recompute(&self, encode: fn(&Entry) -> Vec<u8>) -> Digest {
        let mut sum = Digest::default();
        for entry in self.entries.values() {
            sum.add(Digest::of_encoded(self.hash_domain, &encode(entry)));
        }
        sum
    }
}

/// Restores the types of entries. `Iterator::map` would add two generic functions to every search and fold.
struct TypedIter<I, K, V> {
    entries: I,
    entry_type: PhantomData<(K, V)>,
}

impl<'a, I: Iterator<Item = (&'a ErasedKey, &'a Entry)>, K: MapKey, V: MapValue> Iterator for TypedIter<I, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let (_, entry) = self.entries.next()?;
        let (key, value) = entry.pair();
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entries.size_hint()
    }
}

impl<'a, I, K: MapKey, V: MapValue> DoubleEndedIterator for TypedIter<I, K, V>
where
    I: DoubleEndedIterator<Item = (&'a ErasedKey, &'a Entry)>,
{
    fn next_back(&mut self) -> Option<Self::Item> {
        let (_, entry) = self.entries.next_back()?;
        let (key, value) = entry.pair();
        Some((key, value))
    }
}

/// Ordered persistent map (O(1) clone) whose [`Digest`] is always current.
///
/// Changing a shared map copies each node on the path to the entry, with all its neighbors. So entries use `Arc`.
#[derive(Clone)]
pub struct DigestMap<K, V> {
    erased: ErasedMap,
    entry_type: PhantomData<(K, V)>,
}

impl<K: MapKey + fmt::Debug, V: MapValue + fmt::Debug> fmt::Debug for DigestMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Compares the values too, so that a test of a round trip notices a field that the encoding omits.
impl<K: MapKey, V: MapValue + PartialEq> PartialEq for DigestMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.erased, &other.erased);
        (ours.hash_domain, ours.total_digest, ours.bytes) == (theirs.hash_domain, theirs.total_digest, theirs.bytes)
            && (ours.entries.ptr_eq(&theirs.entries) || self.iter().eq(other.iter()))
    }
}

impl<K: MapKey, V: MapValue> DigestMap<K, V> {
    /// An empty map; `domain` keeps equal encodings of different kinds apart.
    pub fn new(hash_domain: &'static str) -> Self {
        DigestMap { erased: ErasedMap::new(hash_domain), entry_type: PhantomData }
    }

    pub fn get<Q>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Ord + KeyPrefix + ?Sized,
    {
        Some(&self.erased.get(&lookup_key::<K, Q>(key))?.pair::<K, V>().1)
    }

    pub fn contains(&self, key: &K) -> bool {
        self.erased.get(&lookup_key::<K, K>(key)).is_some()
    }

    pub fn len(&self) -> usize {
        self.erased.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.erased.entries.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        TypedIter { entries: self.erased.entries.iter(), entry_type: PhantomData::<(K, V)> }
    }

    /// Iterates from `first` on, whether or not that key exists.
    pub fn iter_from(&self, first: K) -> impl Iterator<Item = (&K, &V)> {
        TypedIter { entries: self.erased.iter_from(&lookup_key::<K, K>(&first)), entry_type: PhantomData::<(K, V)> }
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Converts a copy of each entry. Unlike `iter().map(convert)`, this needs no iterator type for each map.
    #[inline(never)]
    pub(crate) fn iter_cloned<T: 'static>(
        &self,
        convert: impl Fn(K, V) -> T + Send + 'static,
    ) -> Box<dyn Iterator<Item = T> + Send + '_> {
        self.erased.iter_mapped(Box::new(move |entry| {
            let (key, value) = entry.pair::<K, V>().clone();
            convert(key, value)
        }))
    }

    /// The keys whose encoded entries differ from those of a later map. Shared nodes are skipped.
    pub fn changed<'a>(&'a self, later: &'a DigestMap<K, V>) -> impl Iterator<Item = &'a K> {
        self.erased.entries.diff(&later.erased.entries).map(|difference| {
            let (DiffItem::Add(_, entry) | DiffItem::Remove(_, entry) | DiffItem::Update { new: (_, entry), .. }) =
                difference;
            &entry.pair::<K, V>().0
        })
    }

    // Inlining would repeat the encoding in `evolve` and in the restore of a snapshot.
    #[inline(never)]
    pub fn insert(&mut self, key: K, value: V) {
        let pair = (key, value);
        let digest = EntryDigest::of(self.erased.hash_domain, codec::encode(&pair));
        self.erased.insert(ErasedKey::of(&pair.0), Entry(Arc::new(Hashed { digest, pair })));
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        Some(self.erased.remove(&lookup_key::<K, K>(key))?.pair::<K, V>().1.clone())
    }

    /// Retains the entries for which `keep` returns true.
    pub fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        let mut removed_keys = Vec::new();
        for (erased_key, entry) in &self.erased.entries {
            let (key, value) = entry.pair();
            if !keep(key, value) {
                removed_keys.push(erased_key.clone());
            }
        }
        self.erased.remove_all(removed_keys);
    }

    /// Changes one entity in place; an absent key is left absent (`evolve` is total).
    pub fn update(&mut self, key: &K, change: impl FnOnce(&mut V)) {
        let hash_domain = self.erased.hash_domain;
        let Some(entry) = self.erased.get_mut(&lookup_key::<K, K>(key)) else { return };
        let (pair, stored) = entry.make_mut::<K, V>();
        change(&mut pair.1);
        let encoding = EntryDigest::of(hash_domain, codec::encode(&*pair));
        let old = std::mem::replace(stored, encoding);
        self.erased.subtract_from_totals(old);
        self.erased.add_to_totals(encoding);
    }

    /// The encoded size of all entries.
    pub fn bytes(&self) -> u64 {
        self.erased.bytes
    }

    /// The incrementally maintained digest.
    pub fn digest(&self) -> Digest {
        self.erased.total_digest
    }

    /// Recomputes the digest from every entry. Differs from [`Self::digest`] only if memory is corrupt.
    pub fn recompute(&self) -> Digest {
        self.erased.recompute(|entry| codec::encode(entry.pair::<K, V>()))
    }

    /// Entries in key order, as they are written to a snapshot.
    pub fn to_entries(&self) -> Vec<(K, V)> {
        self.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// The map that [`Self::to_entries`] described.
    pub fn from_entries(domain: &'static str, entries: Vec<(K, V)>) -> Self {
        let mut map = DigestMap::new(domain);
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}
