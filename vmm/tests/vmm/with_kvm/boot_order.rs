//! The explicit boot order, judged by what stock SeaBIOS boots.

use std::os::fd::AsRawFd;

use serde_json::json;

use super::firmware::{BIOS, disk, iso, machine};
use crate::support::tap::tap;
use crate::support::{TestVm, wait_for};

/// Real-mode code that prints `<NAME>` to COM1 and halts.
fn boot_code(name: &str) -> Vec<u8> {
    // cli; mov dx, 0x3f8. With interrupts enabled, the BIOS would flush its own output in between.
    const START: [u8; 4] = [0xfa, 0xba, 0xf8, 0x03];
    const HALT_FOREVER: [u8; 3] = [0xf4, 0xeb, 0xfd];
    // mov al, BYTE; out dx, al
    let print = format!("<{name}>").into_bytes().into_iter().flat_map(|byte| [0xb0, byte, 0xee]);
    START.into_iter().chain(print).chain(HALT_FOREVER).collect()
}

/// An option ROM whose boot entry vector runs `code` (BIOS Boot Specification 1.01, appendix A).
fn option_rom(code: &[u8]) -> Vec<u8> {
    const PNP_HEADER: usize = 0x20;
    const CODE: usize = 0x40;
    let mut rom = vec![0; 512];
    // The signature, the size in sectors, and `retf` as the initialization.
    rom[..4].copy_from_slice(&[0x55, 0xaa, 1, 0xcb]);
    rom[0x1a] = PNP_HEADER as u8;
    rom[PNP_HEADER..][..6].copy_from_slice(b"$PnP\x01\x02");
    rom[PNP_HEADER + 0x1a] = CODE as u8;
    rom[CODE..][..code.len()].copy_from_slice(code);
    rom[511] = rom.iter().fold(0u8, |sum, byte| sum.wrapping_sub(*byte));
    rom
}

/// Every device except the drive `CD1` is bootable.
fn guest(boot_order: &[&str]) -> TestVm {
    let mut vm = machine(&[]);
    let disks = [("root", "virtio"), ("data", "virtio"), ("sda", "scsi")].map(|(id, bus)| {
        std::fs::write(vm.path(id), disk(&boot_code(id))).unwrap();
        // SeaBIOS requests the geometry page from a SCSI disk of the vendor QEMU, and must handle the error.
        json!({"id": id, "path": vm.path(id), "bus": bus, "qemu_identity": bus == "scsi"})
    });
    std::fs::write(vm.path("iso"), iso(&boot_code("CD2"))).unwrap();
    let cdroms = json!([{"id": "CD1"}, {"id": "CD2", "medium": {"name": "rescue.iso", "path": vm.path("iso")}}]);
    // Without the VGA BIOS, which is slow on a software KVM.
    vm.set("firmware", json!({"code": BIOS}));
    vm.set("disks", json!(disks)).set("cdroms", cdroms).set("boot_order", json!(boot_order));
    vm
}

/// The device that was booted, or `nothing`.
fn booted(vm: &TestVm) -> &'static str {
    wait_for("the firmware to finish", || {
        let console = vm.console();
        let device =
            ["root", "data", "sda", "sata", "CD2", "lan"].into_iter().find(|id| console.contains(&format!("<{id}>")));
        device.or(vm.log().contains("No bootable device").then_some("nothing"))
    })
}

#[test]
fn a_rescue_iso_boots_before_a_bootable_disk_with_seabios() {
    assert_eq!(booted(guest(&["CD1", "CD2", "root"]).start()), "CD2");
}

#[test]
fn a_scsi_disk_boots_before_the_first_disk_with_seabios() {
    assert_eq!(booted(guest(&["unplugged", "sda", "root"]).start()), "sda");
}

#[test]
fn a_sata_disk_boots_before_the_first_disk_with_seabios() {
    let mut vm = guest(&["sata", "root"]);
    std::fs::write(vm.path("sata"), disk(&boot_code("sata"))).unwrap();
    // The first disk is on SATA too, so only the boot order path distinguishes them.
    let disks = ["root", "sata"].map(|id| json!({"id": id, "path": vm.path(id), "bus": "sata"}));
    assert_eq!(booted(vm.set("disks", json!(disks)).start()), "sata");
}

#[test]
fn the_default_order_applies_once_all_listed_devices_are_unplugged_with_seabios() {
    assert_eq!(booted(guest(&["unplugged"]).start()), "root");
}

#[test]
fn a_transitional_nic_boots_before_a_bootable_disk_with_seabios_with_tun() {
    let (mut vm, tap) = (guest(&["lan", "root"]), tap());
    std::fs::write(vm.path("rom"), option_rom(&boot_code("lan"))).unwrap();
    vm.set("firmware", json!({"code": BIOS, "network_boot": vm.path("rom")}));
    vm.set("nics", json!([{"id": "lan", "mac": "52:54:00:00:00:01"}])).set("virtio_transitional", json!(true));
    assert_eq!(booted(vm.add_args(&["--tap-fd", &format!("lan={}", tap.as_raw_fd())]).start()), "lan");
}

#[test]
fn an_e1000e_nic_boots_from_its_own_rom_with_seabios_with_tun() {
    let (mut vm, tap) = (guest(&["lan", "root"]), tap());
    std::fs::write(vm.path("rom"), option_rom(&boot_code("data"))).unwrap();
    std::fs::write(vm.path("pxe-e1000e.rom"), option_rom(&boot_code("lan"))).unwrap();
    vm.set("firmware", json!({"code": BIOS, "network_boot": vm.path("rom")}));
    vm.set("nics", json!([{"id": "lan", "mac": "52:54:00:00:00:01", "model": "e1000e"}]));
    assert_eq!(booted(vm.add_args(&["--tap-fd", &format!("lan={}", tap.as_raw_fd())]).start()), "lan");
}

#[test]
fn unlisted_devices_are_not_booted_with_seabios() {
    assert_eq!(booted(guest(&["CD1"]).start()), "nothing");
}
