//! The keys of a [`DigestMap`](super::DigestMap) without their type, so that `imbl` is instantiated once (ADR 0032).

use std::any::Any;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::net::Ipv4Addr;
use std::sync::Arc;

use equivalent::{Comparable, Equivalent};
use uuid::Uuid;

use super::{MapValue, WRONG_TYPE_MESSAGE};

/// The leading bits of a key. They decide most comparisons without a virtual call.
///
/// The defaults are correct for any type, but leave every comparison to a virtual call.
pub trait KeyPrefix {
    /// If this is at most 128, that many high bits of the prefix identify the key, and the other bits are zero.
    const WIDTH: u32 = u32::MAX;

    /// Must agree with `Ord` and `Borrow`: a greater key never has a smaller prefix.
    fn key_prefix(&self) -> u128 {
        0
    }
}

/// What a [`DigestMap`](super::DigestMap) can be indexed by.
pub trait MapKey: Ord + KeyPrefix + MapValue {}

impl<K: Ord + KeyPrefix + MapValue> MapKey for K {}

macro_rules! fixed_width_keys {
    ($($type:ty: $width:literal, |$key:ident| $number:expr;)*) => {$(
        impl KeyPrefix for $type {
            const WIDTH: u32 = $width;

            fn key_prefix(&self) -> u128 {
                let $key = self;
                u128::from($number) << (u128::BITS - $width)
            }
        }
    )*};
}

fixed_width_keys! {
    u32: 32, |key| *key;
    u64: 64, |key| *key;
    Ipv4Addr: 32, |key| key.to_bits();
    Uuid: 128, |key| key.as_u128();
    guest::VmId: 128, |key| key.0.as_u128();
}

impl KeyPrefix for i32 {}

impl KeyPrefix for [u8] {
    fn key_prefix(&self) -> u128 {
        let mut padded = [0; 16];
        let len = self.len().min(padded.len());
        padded[..len].copy_from_slice(&self[..len]);
        u128::from_be_bytes(padded)
    }
}

impl KeyPrefix for str {
    fn key_prefix(&self) -> u128 {
        self.as_bytes().key_prefix()
    }
}

impl KeyPrefix for String {
    fn key_prefix(&self) -> u128 {
        self.as_bytes().key_prefix()
    }
}

impl<A: KeyPrefix, B: KeyPrefix> KeyPrefix for (A, B) {
    const WIDTH: u32 = A::WIDTH.saturating_add(B::WIDTH);

    fn key_prefix(&self) -> u128 {
        self.0.key_prefix() | self.1.key_prefix().unbounded_shr(A::WIDTH)
    }
}

impl<A: KeyPrefix, B, C> KeyPrefix for (A, B, C) {
    fn key_prefix(&self) -> u128 {
        self.0.key_prefix()
    }
}

trait DynOrd: Any + Send + Sync {
    fn dyn_cmp(&self, other: &dyn Any) -> Ordering;
}

impl<K: MapKey> DynOrd for K {
    fn dyn_cmp(&self, other: &dyn Any) -> Ordering {
        self.cmp(other.downcast_ref().expect(WRONG_TYPE_MESSAGE))
    }
}

/// Sorts as the key that it was made from.
#[derive(Clone)]
pub(super) struct ErasedKey {
    prefix: u128,
    /// `None` if the prefix identifies the key.
    full: Option<Arc<dyn DynOrd>>,
}

impl ErasedKey {
    pub(super) fn of<K: MapKey>(key: &K) -> ErasedKey {
        let full = if const { K::WIDTH > u128::BITS } { Some(Arc::new(key.clone()) as Arc<dyn DynOrd>) } else { None };
        ErasedKey { prefix: key.key_prefix(), full }
    }

    fn cmp_full(&self, other: &ErasedKey) -> Option<Ordering> {
        Some(self.full.as_deref()?.dyn_cmp(other.full.as_deref()?))
    }
}

impl Ord for ErasedKey {
    fn cmp(&self, other: &ErasedKey) -> Ordering {
        let order = self.prefix.cmp(&other.prefix).then_with(|| self.cmp_full(other).unwrap_or(Ordering::Equal));
        debug_assert!(self.cmp_full(other).is_none_or(|full| full == order), "`key_prefix` must agree with `Ord`");
        order
    }
}

impl PartialOrd for ErasedKey {
    fn partial_cmp(&self, other: &ErasedKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ErasedKey {
    fn eq(&self, other: &ErasedKey) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ErasedKey {}

/// A borrowed [`ErasedKey`], so that a lookup does not allocate.
pub(super) struct LookupKey<F: ?Sized> {
    prefix: u128,
    cmp_full: F,
}

pub(super) type DynLookupKey<'a> = LookupKey<dyn Fn(&dyn Any) -> Ordering + 'a>;

pub(super) fn lookup_key<K, Q>(key: &Q) -> LookupKey<impl Fn(&dyn Any) -> Ordering>
where
    K: Borrow<Q> + 'static,
    Q: Ord + KeyPrefix + ?Sized,
{
    let cmp_full = move |stored: &dyn Any| key.cmp(stored.downcast_ref::<K>().expect(WRONG_TYPE_MESSAGE).borrow());
    LookupKey { prefix: key.key_prefix(), cmp_full }
}

impl Comparable<ErasedKey> for DynLookupKey<'_> {
    #[inline]
    fn compare(&self, stored: &ErasedKey) -> Ordering {
        match (self.prefix.cmp(&stored.prefix), &stored.full) {
            (Ordering::Equal, Some(full)) => (self.cmp_full)(&**full),
            (order, _) => order,
        }
    }
}

impl Equivalent<ErasedKey> for DynLookupKey<'_> {
    fn equivalent(&self, stored: &ErasedKey) -> bool {
        self.compare(stored).is_eq()
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::ids::{DiskId, HostId, JobId, ProjectId, VmId};
    use crate::project::OwnedObject;

    fn assert_order_is_kept<K: MapKey + Debug>(keys: impl IntoIterator<Item = K>) {
        let keys = Vec::from_iter(keys);
        for (left, right) in pairs(&keys, &keys) {
            let stored = ErasedKey::of(&right);
            let lookup: &DynLookupKey<'_> = &lookup_key::<K, K>(&left);
            assert_eq!(ErasedKey::of(&left).cmp(&stored), left.cmp(&right), "{left:?} and {right:?}");
            assert_eq!(lookup.compare(&stored), left.cmp(&right), "{left:?} and {right:?}");
        }
    }

    fn pairs<A: Clone, B: Clone>(first: &[A], second: &[B]) -> Vec<(A, B)> {
        first.iter().flat_map(|a| second.iter().map(|b| (a.clone(), b.clone()))).collect()
    }

    #[test]
    fn erased_keys_sort_as_their_originals() {
        let uuids = [0, 1, 256, 1 << 64, 1 << 127, u128::MAX - 1, u128::MAX].map(Uuid::from_u128);
        let (vms, hosts) = (uuids.map(VmId), [0, 1, 256, u64::MAX].map(HostId));
        let names = ["", "\0", "a", "a\0", "ab", "b", "é", "sixteen-bytes-id", "sixteen-bytes-id1"].map(String::from);
        let addresses = [0, 1, 256, u32::MAX].map(Ipv4Addr::from_bits);
        let others = [OwnedObject::SecurityGroup("web".to_owned()), OwnedObject::Job(JobId(0))];
        let disks = uuids.map(|id| OwnedObject::Disk(DiskId(id)));
        let objects = [&vms.map(OwnedObject::Vm)[..], &disks, &others].concat();

        assert_order_is_kept(vms);
        assert_order_is_kept(hosts);
        assert_order_is_kept(pairs(&[0, 1, u32::MAX], &addresses));
        assert_order_is_kept(pairs(&hosts, &vms));
        assert_order_is_kept(pairs(&hosts, &names));
        assert_order_is_kept(pairs(&vms, &names));
        assert_order_is_kept(pairs(&names, &[-1, 0, 1]));
        assert_order_is_kept(pairs(&[ProjectId(1), ProjectId(2)], &objects));
        assert_order_is_kept(names);
        assert_order_is_kept(objects);
    }
}
