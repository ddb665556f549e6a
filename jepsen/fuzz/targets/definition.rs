//! Fuzzes the import of the definitions of libvirt, Proxmox VE, VMware (.vmx) and KubeVirt.
#![no_main]

use fuzz::import::check;
use fuzz::write_accepted_samples;
use libfuzzer_sys::fuzz_target;

const SAMPLES: [&str; 4] = [
    include_str!("../seeds/libvirt.xml"),
    include_str!("../seeds/proxmox.conf"),
    include_str!("../seeds/vmware.vmx"),
    include_str!("../seeds/kubevirt.yaml"),
];

fuzz::mutate_text!();

fuzz_target!(init: write_accepted_samples(&SAMPLES, check), |data: &[u8]| {
    check(data);
});
