//! How `vm create` and `vm set` choose the machine type.

use crate::site::TestDir;

#[test]
fn new_vms_get_version_3_and_a_firmware_change_keeps_the_version() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let machine = |vm: &str| host.json(&format!("vm show {vm}"))["item"]["spec"]["machine"].clone();
    host.ok("vm create new --memory 64MiB --disk id=root,path=~/images/new.raw");
    assert_eq!(machine("new"), "q-uefi-3");
    host.ok("vm set new --firmware bios");
    assert_eq!(machine("new"), "q-bios-3");

    host.ok("vm create old --memory 64MiB --machine q-uefi-1 --disk id=root,path=~/images/old.raw");
    host.ok("vm set old --firmware bios");
    assert_eq!(machine("old"), "q-bios-1");
    host.rejects("vm set old --vcpus 65", "--machine q-bios-2");
    host.ok("vm set old --machine q-bios-2 --firmware bios --vcpus 65");
    assert_eq!(machine("old"), "q-bios-2");
    host.rejects("vm set old --machine q-bios-2 --firmware uefi", "has other firmware");
    host.rejects("vm set old --max-vcpus 128", "--machine q-bios-3");
    host.ok("vm set old --firmware uefi");
    assert_eq!(machine("old"), "q-uefi-2");
}

#[test]
fn a_change_to_uefi_reports_the_loss_of_transitional_devices() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create old --memory 64MiB --firmware bios --virtio-transitional --disk id=root,path=~/images/a.raw");
    let undo = "vm set old --firmware bios --virtio-transitional true";
    assert!(host.warnings("vm set old --firmware uefi").contains(&format!("`quorate {undo}`")));
    host.ok(undo);
    assert_eq!(host.json("vm show old")["item"]["spec"]["virtio_transitional"], true);
}
