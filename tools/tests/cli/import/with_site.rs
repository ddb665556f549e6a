//! `quorate import` against a running hostd.

use std::fs;

use serde_json::json;

use super::ovf::{disk, envelope, item, system};
use crate::site::{TestDir, until};

const UUID: &str = "6a6f0000-0000-4000-8000-000000000001";

#[test]
fn omitted_devices_and_next_steps_are_printed_in_every_output_mode() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let config =
        format!("name: web1\nmemory: 64\nhostpci0: 0000:01:00\nscsi0: local-lvm:vm-101-disk-0\nsmbios1: uuid={UUID}\n");
    fs::write(dir.path("101.conf"), config).unwrap();
    fs::write(dir.path("shown.json"), host.ok("import 101.conf --images ~/images --name first --show -o json"))
        .unwrap();
    host.ok("vm create --file shown.json");
    assert_eq!(host.json("vm show first")["item"]["spec"]["smbios"]["uuid"], UUID);
    for options in ["--dry-run", "--name as-table", "--name as-json -o json", "--name as-yaml -o yaml"] {
        let stderr = host.warnings(&format!("import 101.conf --images ~/images {options}"));
        for expected in ["hostpci0", "VM first has it", "qemu-img convert", "quorate vm start"] {
            assert!(stderr.contains(expected), "{options}: no {expected:?} in: {stderr}");
        }
    }
    let result = host.json("import 101.conf --images ~/images");
    assert!(result["seq"].is_u64() && result["id"].is_string(), "{result}");
    assert!(
        result["not_imported"].to_string().contains("hostpci0") && result["copy_commands"][0].is_string(),
        "{result}"
    );
    host.rejects("import 101.conf --bridge vmbr0=br0 --bridge vmbr0=br1", "vmbr0 is given twice");
    assert_eq!(host.names("vm"), ["as-json", "as-table", "as-yaml", "first", "web1"]);

    fs::write(dir.path("102.conf"), "name: pxe\nboot: order=net0\nnet0: virtio=02:00:00:00:00:01,bridge=br0\n")
        .unwrap();
    assert!(host.warnings("import 102.conf").contains("it has no disk, so it gets an empty CD-ROM drive"));
    let yaml = host.ok("vm show pxe -o yaml");
    assert!(yaml.contains("mac: '02:00:00:00:00:01'\n"), "{yaml}");
    assert_eq!(host.json("vm show pxe")["item"]["spec"]["boot_order"], json!(["net0"]));
}

#[test]
fn chunked_and_empty_disks_are_uploaded_or_copied_by_the_printed_commands() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("qemu-img convert -f raw -O vmdk -o subformat=streamOptimized writer.raw sys.vmdk; gzip sys.vmdk
        split -n 3 -d -a 9 sys.vmdk.gz sys.vmdk.gz.; rm sys.vmdk.gz; sha256sum --tag sys.vmdk.gz.* >a.mf");
    let hardware = [disk("sys"), disk("logs"), item(10, &["Connection=VM_Network_of_the_office"])].concat();
    let chunked = "'sys.vmdk.gz' ovf:compression='gzip' ovf:chunkSize='100'";
    fs::write(dir.path("a.ovf"), envelope(&system("a", &hardware, "")).replace("'sys.vmdk'", chunked)).unwrap();
    host.rejects("import a.ovf --upload", "add --bridge VM_Network_of_the_office=BRIDGE");

    let (import, expected) =
        ("import a.ovf --bridge VM_Network_of_the_office=br0", fs::read(dir.path("writer.raw")).unwrap());
    host.ok(&format!("{import} --upload"));
    assert!(host.content("a-disk1") == expected && host.content("a-disk2") == vec![0; 3 << 20]);
    for command in host.json(&format!("{import} --images ~/images --show"))["copy_commands"].as_array().unwrap() {
        dir.sh(command.as_str().unwrap());
    }
    dir.sh("qemu-img compare -f qcow2 -F raw images/a-disk1.qcow2 writer.raw; rm sys.vmdk.gz.000000002");
    host.rejects(&format!("{import} --upload --name b"), "sys.vmdk.gz.000000002");
}

#[test]
fn an_export_keeps_the_identity_and_the_firmware_state_without_upload_too() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create win --size 1MiB --tpm --secure-boot --vcpus 2 --topology 2x1x1 --clock-offset +05:30");
    host.ok("vm set win --max-vcpus 8 --max-memory 1GiB --clipboard true");
    let id = host.json("vm show win")["item"]["id"].take();
    host.ok("vm export win win.ova");
    let shown = super::Shown(host.json("import win.ova --images /vm --show"));
    shown.has(json!({
        "tpm": true, "secure_boot": true, "clock_offset_minutes": 330, "cpu": { "topology": { "sockets": 2 } },
        "smbios": { "uuid": id, "serial": id }, "uefi_variables": "/vm/win.efivars",
        "machine": "q-uefi-3", "max_vcpus": 8, "max_memory_mib": 1024, "clipboard": true,
    }));
    shown.copies(&[
        "tar -xf win.ova -C .",
        "qemu-img convert -p -f vmdk -O qcow2 ./disk1.vmdk /vm/win-root.qcow2",
        "qemu-img convert -p -f raw -O raw ./efivars.raw /vm/win.efivars",
    ]);
}

#[test]
fn a_backup_is_restored_next_to_its_original_with_unique() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let mac = "02:00:00:00:00:07";
    fs::write(dir.path("init.yaml"), "#cloud-config\ntimezone: UTC\n").unwrap();
    host.ok(&format!(
        "vm create two --size 1MiB --firmware bios --user-data init.yaml --nic id=lan,bridge=br0,mac={mac}"
    ));
    let id = host.json("vm show two")["item"]["id"].as_str().unwrap().to_owned();
    host.ok("vm export two two.ova");
    assert!(host.json("import two.ova --show")["next_steps"].as_str().unwrap().contains("--upload"));
    host.rejects("import two.ova --upload --name two2", "add --unique");
    let stderr = host.warnings("import two.ova --upload --name two2 --unique");
    assert!(stderr.contains(mac) && stderr.contains(&id) && !stderr.contains("disk adopt"), "{stderr}");
    assert!(stderr.contains("cloud-init instance ID"), "{stderr}");
    let spec = host.json("vm show two2")["item"]["spec"].to_string();
    assert!(spec.contains("br0") && !spec.contains(mac) && !spec.contains(&id), "{spec}");

    // The default serial number is the VM's ID, also if the UUID is another one.
    host.ok("vm set two --smbios uuid=6a6f0000-0000-4000-8000-000000000001");
    host.rejects("vm export two missing/three.ova", "cannot create files in missing");
    host.ok("vm export two three.ova");
    let stderr = host.warnings("import three.ova --upload --name three --unique");
    assert!(stderr.contains(&format!("its SMBIOS serial number {id}")), "{stderr}");
    assert!(!host.json("vm show three")["item"]["spec"].to_string().contains(&id));
}

#[test]
fn an_import_does_not_write_the_files_of_another_vm() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let write_domain = |os: &str, sharing: &str| {
        let disk = format!("<disk><source file='/srv/db.raw'/><target dev='vda' bus='virtio'/>{sharing}</disk>");
        let text = format!("<domain><name>db1</name><memory>65536</memory>{os}<devices>{disk}</devices></domain>");
        fs::write(dir.path("db.xml"), text).unwrap();
    };
    let uefi = "<os firmware='efi'><nvram>/nvram/db.fd</nvram></os>";
    write_domain(uefi, "");
    host.ok("import db.xml");
    host.rejects("import db.xml --name db2 --unique", "/srv/db.raw is in use by VM db1");
    host.rejects("import db.xml --name db2 --unique --images vm", "--images must be an absolute path");
    host.ok("import db.xml --name db2 --unique --images /vm");
    host.ok("vm set db2 --rename db2-old");
    host.rejects("import db.xml --name db2 --images /vm", "/vm/db2-vda.qcow2 is in use by VM db2-old");
    // A copy command overwrites its target, even if the guest only reads it.
    write_domain("", "<readonly/>");
    host.rejects("import db.xml --name db2 --images /vm", "/vm/db2-vda.qcow2 is in use by VM db2-old");
    host.ok("import db.xml --name reader");

    host.ok("vm delete db1");
    host.ok("vm delete reader");
    write_domain("", "<shareable/>");
    host.ok("import db.xml --name node1");
    host.ok("import db.xml --name node2");
    host.ok("vm create other --disk id=root,path=/srv/other.raw --uefi-variables /vm/db3-vda.qcow2.efivars");
    write_domain(uefi, "");
    host.rejects("import db.xml --name db3 --images /vm", "efivars is in use by VM other");
}

#[test]
fn an_import_does_not_copy_over_a_hard_link() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    fs::write(dir.path("101.conf"), "name: db\nscsi0: local-lvm:vm-101-disk-0\n").unwrap();
    fs::create_dir(dir.path("old")).unwrap();
    fs::write(dir.path("volume"), "data").unwrap();
    fs::hard_link(dir.path("volume"), dir.path("old/db-scsi0.qcow2")).unwrap();
    let import = format!("import 101.conf --images {}", dir.path("old").display());
    host.rejects(&import, "db-scsi0.qcow2, which is a hard link");
    fs::remove_file(dir.path("old/db-scsi0.qcow2")).unwrap();
    host.ok(&import);
}

#[test]
fn a_bridge_that_no_host_has_is_reported() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    fs::write(dir.path("101.conf"), "net0: virtio=02:00:00:00:00:01,bridge=br0,tag=100\n").unwrap();
    let import = || host.warnings("import 101.conf --bridge br0.100=no-such-br --dry-run");
    until("the host has reported its interfaces", || import().contains("no host has reported a bridge no-such-br"));
    let stderr = import();
    assert!(stderr.contains("not imported or changed:\n  NIC net0 is an untagged port"), "{stderr}");
}
