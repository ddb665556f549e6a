//! Fuzzes the import of OVF envelopes: those of VMware, VirtualBox and oVirt, and Quorate's own.
#![no_main]

use fuzz::import::check;
use fuzz::write_accepted_samples;
use libfuzzer_sys::fuzz_target;

const SAMPLES: [&str; 4] = [
    include_str!("../seeds/vmware.ovf"),
    include_str!("../seeds/virtualbox.ovf"),
    include_str!("../seeds/ovirt.ovf"),
    include_str!("../seeds/quorate.ovf"),
];

fuzz::mutate_text!();

fuzz_target!(init: write_accepted_samples(&SAMPLES, check), |data: &[u8]| {
    check(data);
});
