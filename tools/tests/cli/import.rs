//! `quorate import` against a running hostd.

use std::fs;

use crate::site::TestDir;

const PROXMOX_VM: &str = "name: web1\nmemory: 64\nhostpci0: 0000:01:00\nscsi0: local-lvm:vm-101-disk-0,size=8G\n";

#[test]
fn omitted_devices_and_next_steps_are_printed_in_every_output_mode() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    fs::write(dir.path("101.conf"), PROXMOX_VM).unwrap();
    for options in ["--dry-run", "--name as-table", "--name as-json -o json", "--name as-yaml -o yaml"] {
        let output = host.command(&format!("import 101.conf --images ~/images {options}")).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{options}: {stderr}");
        for expected in ["hostpci0", "on the machine that has its disks", "qemu-img convert", "quorate vm start"] {
            assert!(stderr.contains(expected), "{options}: no {expected:?} in: {stderr}");
        }
    }
    host.rejects("import 101.conf --bridge vmbr0=br0 --bridge vmbr0=br1", "vmbr0 is given twice");
    assert_eq!(host.names("vm"), ["as-json", "as-table", "as-yaml"]);
}
