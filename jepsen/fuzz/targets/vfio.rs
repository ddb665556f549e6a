//! Fuzzes PCI passthrough with arbitrary devices, configuration and BAR accesses, interrupts and lease expiries.
#![no_main]

use fuzz::{Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::{exercise_vfio, vfio_sample};

fuzz::mutate_pieces!();

fuzz_target!(
    init: write_samples(&[joined(vfio_sample().iter().map(|(tag, body)| (*tag, &body[..])))]),
    |input: &[u8]| exercise_vfio(Pieces(input))
);
