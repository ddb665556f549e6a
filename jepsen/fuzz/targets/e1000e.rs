//! Fuzzes the e1000e NIC with arbitrary register writes, descriptors, frames, link changes and migrations.
#![no_main]

use fuzz::{Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::net::{e1000e_sample, exercise_e1000e};

fuzz::mutate_pieces!();

fuzz_target!(
    init: write_samples(&[joined(e1000e_sample().iter().map(|(tag, body)| (*tag, &body[..])))]),
    |input: &[u8]| exercise_e1000e(Pieces(input))
);
