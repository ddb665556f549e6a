//! Fuzzes the xHCI ports for host devices with arbitrary TRBs, commands, device responses, hot plug and migrations.
#![no_main]

use fuzz::{Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::xhci::exercise::{exercise, sample};

fuzz::mutate_pieces!();

fuzz_target!(
    init: write_samples(&[joined(sample().iter().map(|(tag, body)| (*tag, &body[..])))]),
    |input: &[u8]| exercise(Pieces(input))
);
