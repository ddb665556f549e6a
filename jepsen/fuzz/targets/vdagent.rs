//! Fuzzes the clipboard with a hostile `spice-vdagent` and a hostile VNC client, across migrations. The `console`
//! target covers the virtio ports below it.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| vmm::exercise_vdagent(data));
