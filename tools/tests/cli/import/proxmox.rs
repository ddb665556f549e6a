//! Configuration files of Proxmox VE.

use serde_json::json;

use super::{Shown, rejects, show};

const BASE: &str = "name: a\nmemory: 512\nvirtio0: local-lvm:vm-101-disk-0,size=8G\n";

#[track_caller]
fn import(settings: &str) -> Shown {
    show("101.conf", format!("{BASE}{settings}"), &["--images", "/vm"])
}

#[test]
fn a_typical_vm_is_imported_and_not_started() {
    let shown = import(
        "boot: order=scsi1;ide2;net0\r\ncores: 2\r\nsockets: 2\r\nide2: none,media=cdrom\r\nonboot: 1\r\n\
         net0: virtio=BC:24:11:2A:3B:4C,bridge=vmbr0\r\nscsi1: dir:101/vm-101-disk-1.qcow2,serial=S1\r\n\
         scsihw: virtio-scsi-single\r\nsmbios1: uuid=6a6f0000-0000-4000-8000-000000000001,base64=1,serial=QS0x\r\n\
         \r\n[before-update]\r\nmemory: 1024\r\n",
    );
    shown.reports(&["snapshot before-update"]).has(json!({
        "vcpus": 4, "memory_mib": 512, "virtio_transitional": true, "boot_order": ["scsi1", "CD1", "net0"],
        "smbios": { "uuid": "6a6f0000-0000-4000-8000-000000000001", "serial": "A-1" },
        "disks": [{ "id": "scsi1", "bus": "scsi", "serial": "S1" }, { "id": "virtio0", "serial": null }],
        "nics": [{ "bridge": "vmbr0", "mac": "bc:24:11:2a:3b:4c", "slot": 18 }],
    }));
    shown.copies(&[
        "qemu-img convert -p -f qcow2 -O qcow2 \"$(pvesm path dir:101/vm-101-disk-1.qcow2)\" /vm/a-scsi1.qcow2",
        "qemu-img convert -p -f raw -O qcow2 \"$(pvesm path local-lvm:vm-101-disk-0)\" /vm/a-virtio0.qcow2",
    ]);
    assert_eq!(shown.0["run_strategy"], "Manual");
    assert!(shown.0["next_steps"].as_str().unwrap().ends_with("quorate vm set a --run-strategy always"));
}

#[test]
fn a_nic_that_would_reach_more_is_left_out() {
    let nics: String = (0..)
        .zip(["firewall=1", "link_down=1", "trunks=10;20", "tag=100", "firewall=0"])
        .map(|(number, option)| format!("net{number}: e1000-82545em=BC:24:11:00:00:0{number},bridge=br0,{option}\n"))
        .collect();
    import(&format!("{nics}net5: virtio=BC:24:11:00:00:05\n"))
        .has(json!({ "nics": [{ "id": "net4", "mac": "bc:24:11:00:00:04", "slot": 22, "model": "e1000e" }] }))
        .reports(&["net0", "firewall"])
        .reports(&["net1", "disconnected"])
        .reports(&["net2", "10;20"])
        .reports(&["net3", "VLAN tag 100"])
        .reports(&["net4", "e1000-82545em", "becomes e1000e"])
        .reports(&["net5", "NAT"]);
}

#[test]
fn each_socket_becomes_a_numa_node_with_a_notice_about_overcommit() {
    import("numa: 1\nsockets: 2\n").has(json!({ "numa_nodes": 2 })).reports(&["memory overcommit", "--numa-nodes 0"]);
}

#[test]
fn a_path_keeps_its_format() {
    let config = "virtio0: /vm/a,format=qcow2\nvirtio1: /vm/b.qcow2\nvirtio2: /dev/sdb\n";
    show("101.conf", config, &[])
        .has(json!({ "disks": [{ "format": "qcow2" }, { "format": "qcow2" }, { "format": "raw" }] }));
}

#[test]
fn tuning_is_imported_or_reported() {
    import("cpu: host,flags=+aes\ncores: 8\nvcpus: 2\nhugepages: 2\nhostpci0: 01:00\nvirtio1: a:b,iops=50,mbps_rd=10,shared=1\n")
        .has(json!({
            "vcpus": 2, "pages": "2MiB", "cpu": { "model": "host" },
            "disks": [{}, { "rate_limit": { "iops": 50 }, "shareable": false }],
        }))
        .reports(&["+aes"])
        .reports(&["hostpci0: 01:00"])
        .reports(&["virtio1", "mbps_rd"])
        .reports(&["virtio1", "shared"]);
    let disks: String = (1..8).map(|number| format!("virtio{number}: a:{number}\n")).collect();
    import(&disks).has(json!({ "virtio_transitional": null })).reports(&["legacy IDs"]);
}

#[test]
fn uefi_keeps_variables_of_the_current_type() {
    let uefi = "bios: ovmf\nostype: win11\nefidisk0: a:b,efitype=4m,pre-enrolled-keys=1\ntpmstate0: a:c,version=v2.0\n";
    import(uefi).has(json!({
        "machine": "q-uefi-3", "secure_boot": true, "tpm": true, "uefi_variables": "/vm/a-virtio0.qcow2.efivars",
        "os": "windows", "clock_offset_minutes": 120,
    }));
    import(&uefi.replace("efitype=4m,", "")).has(json!({ "uefi_variables": null })).reports(&["BOOTX64.EFI"]);
}

#[test]
fn unknown_values_of_essential_settings_are_rejected() {
    for (setting, expected) in [
        ("bios: OVMF", "not seabios or ovmf"),
        ("arch: aarch64", "aarch64"),
        ("cores: two", "not a number"),
        ("memory: 2,048", "single number"),
        ("net0: virtio=BC:24:11:00:00:01,bridge=br0,link_down=maybe", "link_down"),
        ("rootfs: a:b", "container"),
    ] {
        rejects("101.conf", format!("{BASE}{setting}\n"), &[], expected);
    }
}

#[test]
fn disks_keep_their_order_and_their_names_in_the_guest() {
    for boot in ["boot: order=scsi1", "boot: c\nbootdisk: scsi1"] {
        import(&format!("{boot}\nscsihw: virtio-scsi-pci\nscsi0: a:b,backup=0\nscsi1: a:c\n"))
            .has(json!({ "boot_order": ["scsi1"], "disks": [
                { "id": "scsi0", "serial": "drive-scsi0" }, { "id": "scsi1", "serial": "drive-scsi1" }, { "id": "virtio0" },
            ] }))
            .reports(&["scsi0", "backup=0"]);
    }
    show("101.conf", format!("{BASE}ide0: a:b\n"), &["--images", "/vm", "--virtio"])
        .reports(&["device name of disk virtio0"]);
}

#[test]
fn the_advice_applies_after_the_vm_is_created() {
    let shown = import("net0: virtio=BC:24:11:00:00:05\n");
    shown.reports(&["--attach net0=BRIDGE", "quorate vm delete a"]);
    let steps = shown.0["next_steps"].as_str().unwrap();
    assert!(steps.contains("quorate disk adopt a") && !steps.contains("--upload"), "{steps}");
    rejects("101.conf", BASE, &["--bridge", "typo=br0"], "which has no networks");
}

#[test]
fn a_nic_that_is_left_out_has_one_notice_and_with_unique_no_mac_address() {
    let config = format!("{BASE}machine: q35\nnet0: e1000=BC:24:11:00:00:05,bridge=br0,tag=5\n");
    show("101.conf", &config, &["--unique"])
        .reports(&["vm hotplug a --nic id=net0,bridge=BRIDGE,model=e1000e"])
        .omits("mac=")
        .omits("PCI bus")
        .omits("the model of");
    show("101.conf", &config, &["--bridge", "br0.5=br5"]).reports(&["PCI bus", "net0"]).reports(&["the model of"]);
}

#[test]
fn the_boot_loader_advice_fits_the_guest() {
    import("bios: ovmf\nostype: win11\n").reports(&["BOOTX64.EFI", "bcdboot"]).omits("grub-install");
    import("bios: ovmf\nostype: l26\n").reports(&["BOOTX64.EFI", "grub-install"]).omits("bcdboot");
}

#[test]
fn the_next_steps_name_the_directories_that_hosts_must_allow() {
    let cases: [(&[&str], &str); 2] =
        [(&[], "/dev/sdb, /var/lib/quorate/images"), (&["--images", "/srv/typo"], "/srv/typo")];
    for (options, places) in cases {
        let shown = show("101.conf", format!("{BASE}virtio1: /dev/sdb\n"), options);
        let first_step = shown.0["next_steps"].as_str().unwrap().lines().next().unwrap();
        assert!(
            first_step.contains("allowed_paths") && first_step.contains(&format!("covers {places} ")),
            "{first_step}"
        );
    }
}

#[test]
fn the_minimum_memory_becomes_the_guaranteed_memory() {
    import("").has(json!({ "guaranteed_memory_mib": null }));
    import("balloon: 256\n").has(json!({ "guaranteed_memory_mib": 256 })).omits("balloon");
    import("balloon: 0\n").has(json!({ "guaranteed_memory_mib": 512 })).omits("balloon");
    import("balloon: 32\n").has(json!({ "guaranteed_memory_mib": 64 })).reports(&["from 32 to 64 MiB"]);
    import("balloon: 1024\n").has(json!({ "guaranteed_memory_mib": 512 })).reports(&["from 1024 to 512 MiB"]);
}
