//! What `vm set` and `vm hotunplug` keep of a VM's devices, and what they report.

use serde_json::{Value, json};

use crate::site::{Host, TestDir};

const MAC: &str = "00:50:56:00:00:01";

/// A site with a VM that has the settings of an import.
fn imported_vm(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    host.ok("disk create erp-sata0 --size 1MiB");
    host.ok(&format!(
        "vm create erp --firmware bios --cdrom none --boot-order CD1,net0,sata0 \
         --disk id=sata0,path=disk:erp-sata0,bus=sata,slot=5,serial=S1,discard=ignore,iops=100 \
         --nic id=net0,bridge=br0,mac={MAC},model=e1000e,slot=6"
    ));
    host
}

/// The serial number and slot of the first disk, then the MAC address and slot of the first NIC.
fn identity(host: &Host) -> Value {
    let spec = host.json("vm show erp")["item"]["spec"].take();
    let (disk, nic) = (&spec["disks"][0], &spec["nics"][0]);
    json!([disk["serial"], disk["slot"], nic["mac"], nic["slot"]])
}

#[track_caller]
fn assert_prints(host: &Host, line: &str, expected: &[&str]) {
    let warnings = host.warnings(line);
    for text in expected {
        assert!(warnings.contains(text), "{line}: no {text:?} in\n{warnings}");
    }
}

#[test]
fn a_redefined_device_keeps_its_identity_and_reports_reset_options() {
    let dir = TestDir::new();
    let host = imported_vm(&dir);
    let set = "vm set erp --disk id=sata0,path=disk:erp-sata0,bus=virtio --nic id=net0,bridge=br0,model=virtio";
    for (line, verb) in [(format!("--dry-run {set}"), "would no longer have"), (set.to_owned(), "no longer has")] {
        let disk = format!("disk sata0 of VM erp {verb} bus=sata,discard=ignore,iops=100\n");
        assert_prints(&host, &line, &[&disk, &format!("NIC net0 of VM erp {verb} model=e1000e\n")]);
        assert_eq!(identity(&host), json!(["S1", 5, MAC, 6]));
    }
    assert!(!host.warnings(set).contains("no longer"));

    let explicit = "--disk id=sata0,path=disk:erp-sata0,serial=S2 --nic id=net0,bridge=br0,mac=00:50:56:00:00:02";
    host.ok(&format!("vm set erp {explicit},slot=23"));
    assert_eq!(identity(&host), json!(["S2", 5, "00:50:56:00:00:02", 23]));
}

#[test]
fn an_identity_that_no_longer_fits_is_reset_and_reported() {
    let dir = TestDir::new();
    let host = imported_vm(&dir);
    let moved = format!("vm set erp --nic id=net0,bridge=br0 --nic id=net1,bridge=br0,mac={MAC},slot=6");
    assert_prints(&host, &moved, &[&format!("NIC net0 of VM erp no longer has mac={MAC},model=e1000e,slot=6\n")]);
    assert_prints(&host, "vm set erp --disk id=sata0,path=/other", &["iops=100,serial=S1\n"]);
    assert_eq!(identity(&host), json!([null, 5, null, null]));

    // The cloud-init disk takes slot 16, and a version 1 machine type ends at slot 23.
    host.ok("vm set erp --machine q-bios-2 --disk id=sata0,path=/other,slot=16 --nic id=net0,bridge=br0,slot=40");
    let line = "vm set erp --machine q-bios-1 --hostname erp --disk id=sata0,path=/other --nic id=net0,bridge=br0";
    assert_prints(&host, line, &["no longer has slot=16\n", "no longer has slot=40\n"]);
}

#[test]
fn removing_a_device_prints_its_options_and_the_new_boot_order() {
    let dir = TestDir::new();
    let host = imported_vm(&dir);
    assert_prints(&host, "--dry-run vm set erp --no-nics", &["the boot order of VM erp would be CD1, sata0\n"]);
    let options = format!("NIC net0 of VM erp had mac={MAC},model=e1000e,slot=6;");
    assert_prints(
        &host,
        "vm hotunplug erp net0 --no-wait",
        &[&options, "the boot order of VM erp is now CD1, sata0\n"],
    );
    host.ok("vm hotplug erp --disk id=data,path=/data --no-wait");
    assert_prints(&host, "disk detach erp-sata0 erp", &["serial=S1", "the boot order of VM erp is now CD1\n"]);
    assert_prints(&host, "vm set erp --no-cdroms", &["the boot order of VM erp is now the default"]);
    assert_eq!(host.warnings("vm hotunplug erp data --no-wait"), "");
}
