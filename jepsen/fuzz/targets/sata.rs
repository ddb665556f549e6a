//! Fuzzes a SATA disk with a hostile driver and failing storage: arbitrary commands, register writes, resets and
//! migrations. The `block` target covers the layer below the commands.
#![no_main]

use libfuzzer_sys::fuzz_target;
use vmm::devices::block::exercise_sata;

fuzz_target!(|data: &[u8]| exercise_sata(data));
