//! `DigestMap::changed` drives network programming, the warehouse and the portal, which never see a change that it omits.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use statemachine::digest::DigestMap;

/// A map of the even keys below `2 * len`, so that every position has a free key.
fn even_keys(len: u64) -> DigestMap<u64, u64> {
    DigestMap::from_entries("test", (0..len).map(|n| (2 * n, 0)).collect())
}

#[test]
fn a_single_change_is_reported_at_every_position() {
    let before = even_keys(300);
    for key in 0..600 {
        let mut after = before.clone();
        after.insert(key, 1);
        assert_eq!(before.changed(&after).collect::<Vec<_>>(), [&key]);
        assert_eq!(after.changed(&before).collect::<Vec<_>>(), [&key]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(41), ..ProptestConfig::default() })]

    #[test]
    fn the_changed_keys_are_those_whose_lookups_differ(
        len in 0..600u64,
        edits in prop::collection::vec((0..1200u64, prop::option::of(0..2u64)), 0..8),
    ) {
        let before = even_keys(len);
        let mut after = before.clone();
        for &(key, value) in &edits {
            match value {
                Some(value) => after.insert(key, value),
                None => drop(after.remove(&key)),
            }
        }
        let differing: BTreeSet<_> =
            edits.iter().map(|(key, _)| key).filter(|key| before.get(*key) != after.get(*key)).collect();
        prop_assert_eq!(before.changed(&after).collect::<Vec<_>>(), Vec::from_iter(differing));
    }
}
