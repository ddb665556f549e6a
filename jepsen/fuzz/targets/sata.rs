//! Fuzzes a SATA disk with a hostile driver and failing storage: arbitrary commands, register writes, resets and
//! migrations. The `block` target covers the layer below the commands.
#![no_main]

use fuzz::write_samples;
use libfuzzer_sys::fuzz_target;
use vmm::devices::block::exercise_sata;

/// A writable disk with 512-byte sectors that reports errors.
const DISK_CONFIG: u8 = 5;
const RUN_ENGINE: [u8; 12] = [31; 12];

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| exercise_sata(data));

/// Each opcode on the last four sectors of the disk, which random commands rarely reach.
fn samples() -> Vec<Vec<u8>> {
    let command = |opcode: u8| [0, 0, opcode, 3, 254, 255, 8, 0, 0, 0, 2, 0];
    (0..16).map(|opcode| [&[DISK_CONFIG][..], &command(opcode), &RUN_ENGINE].concat()).collect()
}
