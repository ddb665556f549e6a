//! The bytes of a seed must never change, because the target of a migration rebuilds the disk under a running guest. If
//! a change to this crate or to the FAT crate fails a test here, guests would see their disk change. The old format
//! must then be kept for running guests.

use crate::world::*;
use seed::{Seed, SeedLayout};

fn digest(seed: &Seed) -> String {
    blake3::hash(&image(seed)).to_hex().to_string()
}

#[test]
fn the_bytes_of_a_seed_never_change() {
    let digests = [minimal(), full(), with_user_data("#!/bin/sh\necho hello\n")].map(|seed| digest(&seed));
    assert_eq!(
        digests,
        [
            "6ddce862efdca101579f415bbc785a1e8fe5ebabda1c8a1c9fe9618647326333",
            "a1c87fa50cdf46d7511ed85da44e86397c80ac79ea2add40d6e811f345657588",
            "3b516cbcc9d455af19270935cec3ba506f41f03fd6bf0b209c857454755b7878",
        ]
    );
}

#[test]
fn the_bytes_of_a_seed_with_named_nics_never_change() {
    let disk = full().image(SeedLayout::NamedNics).expect("a seed without fault");
    assert_eq!(
        blake3::hash(&disk).to_hex().as_str(),
        "e8b5c8ace592552b34bb8c785dec5199a4447e1b1c8f29b570f9d6dc1965b889"
    );
}

#[test]
fn another_seed_is_another_disk() {
    let other = Seed { instance_id: "i-2".to_owned(), ..minimal() };
    assert_ne!(digest(&other), digest(&minimal()));
}
