//! A storage simulation: the real rules, with a model of hosts, guests and the contents of domains.
//!
//! Users submit random operations while guests write. Hosts stall at any moment, are fenced, and later finish their
//! work without checking the log. After each step, every disk and snapshot must have the contents that [`oracle`]
//! expects. `QUORATE_SEEDS` sets the number of runs.

mod ceph;
pub(crate) mod encryption;
mod image_sources;
mod luns;
mod medium;
mod migration;
mod moves;
mod oracle;
mod overwrite;
mod recovery;
pub(crate) mod reservations;
mod resize;
mod rules;
mod site;
mod snapshot_disks;
mod sparsify;

use std::collections::BTreeMap;

use statemachine::mutant::{self, Mutant};

/// A result whose error describes the violation.
type Checked<T = ()> = Result<T, String>;

#[test]
fn no_disk_and_no_job_is_lost_whenever_hosts_stop_and_wake() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(50, |seeds| seeds.parse().expect("a number"));
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    // 133: a host wakes and changes a header of a disk that was to be moved meanwhile.
    for seed in (0..seeds).chain([133]) {
        let events = moves::run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        events.into_iter().for_each(|name| *seen.entry(name).or_default() += 1);
    }
    for name in ["JobEnded", "AttemptFenced", "StaleWriteRefused", "SnapshotRestored", "TemplateRemoved"] {
        println!("{name}: {}", seen[name]);
        assert!(seen[name] as u64 > seeds / 2, "{name} is too rare");
    }
}

#[test]
fn overwrites_in_place_and_overlays_on_snapshots_lose_nothing() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(5, |seeds| seeds.parse().expect("a number"));
    let run = |seed| moves::run_with_disk_operations(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let overwrites = (0..seeds).flat_map(run).filter(|name| *name == "DiskOverwriteBegan").count();
    assert!(overwrites as u64 > seeds, "overwrites are too rare");
}

#[test]
fn each_mutant_is_caught() {
    for broken in Mutant::STORAGE_MUTANTS {
        mutant::switch_on(Some(broken));
        let caught = (0..150).find_map(|seed| Some((seed, moves::run(seed).err()?)));
        let (seed, why) = caught.unwrap_or_else(|| panic!("{broken:?} survives"));
        mutant::switch_on(None);
        assert_eq!(moves::run(seed).err(), None, "seed {seed} fails without {broken:?} too");
        println!("{broken:?}: seed {seed}: {why}");
    }
}
