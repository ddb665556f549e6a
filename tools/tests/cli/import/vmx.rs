//! VMware's `.vmx` files.

use serde_json::json;

use super::{rejects, show};

const VM: &str = r#".encoding = "UTF-8"
virtualHW.version = "19"
displayName = "app |221|22"
guestOS = "rhel9-64"
numvcpus = "4"
cpuid.coresPerSocket = "2"
MemSize = "4096"
firmware = "efi"
uuid.bios = "56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e"
scsi0.present = "TRUE"
scsi0.virtualDev = "pvscsi"
scsi0:10.present = "TRUE"
scsi0:10.fileName = "data.vmdk"
scsi0:2.present = "TRUE"
scsi0:2.fileName = "app 1.vmdk"
scsi0:3.present = "FALSE"
scsi0:3.fileName = "old.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.networkName = "VM Network"
ethernet0.addressType = "vpx"
ethernet0.generatedAddress = "00:50:56:00:00:01"
ethernet1.present = "TRUE"
ethernet1.networkName = "VM Network"
ethernet1.startConnected = "FALSE"
bios.bootOrder = "ethernet0,hdd"
"#;

#[test]
fn a_vm_on_a_datastore_is_imported() {
    show("app.vmx", VM, &["--images", "/vm", "--bridge", "VM Network=br0"])
        .has(json!({
            "machine": "q-uefi-3", "vcpus": 4, "memory_mib": 4096, "cpu": { "topology": { "sockets": 2, "cores": 2 } },
            "nics": [{ "bridge": "br0", "mac": "00:50:56:00:00:01" }], "boot_order": ["net0", "scsi0-2"],
        }))
        .reports(&["scsi0-2", "pvscsi"])
        .reports(&["net1", "disconnected"])
        .copies(&[
            "qemu-img convert -p -f vmdk -O qcow2 './app 1.vmdk' /vm/app--1-scsi0-2.qcow2",
            "qemu-img convert -p -f vmdk -O qcow2 ./data.vmdk /vm/app--1-scsi0-10.qcow2",
        ]);
}

#[test]
fn the_uuid_has_the_byte_order_that_the_guest_saw() {
    let (swapped, plain) = ("02014d56-0403-0605-0708-090a0b0c0d0e", "564d0102-0304-0506-0708-090a0b0c0d0e");
    let old = VM.replace("\"19\"", "\"11\"");
    for (text, uuid) in [(VM, swapped), (&old, plain), (&old.replace("rhel9-64", "windows9-64"), swapped)] {
        let serial = "VMware-56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e";
        show("app.vmx", text, &[]).has(json!({ "smbios": { "uuid": uuid, "serial": serial } }));
    }
}

#[test]
fn a_second_disk_that_boots_stays_second() {
    for text in [VM.to_owned(), VM.replace("bios.bootOrder", "#")] {
        let shown = show("app.vmx", format!("{text}bios.hddOrder = \"scsi0:10\"\n"), &[]);
        shown.has(json!({ "disks": [{ "id": "scsi0-2" }, { "id": "scsi0-10" }] }));
        let order = shown.0["spec"]["boot_order"].to_string();
        assert!(order.contains("scsi0-10") && !order.contains("scsi0-2"), "{order}");
    }
}

#[test]
fn the_declared_encoding_is_used_or_named() {
    // `iconv -t CP949` encodes the two Korean syllables so.
    let file = |encoding: &str| {
        let start = format!(".encoding = \"{encoding}\"\r\nmemSize = \"64\"\r\ndisplayName = \"");
        [start.as_bytes(), b"\xc8\xb8\xb0\xe8\"\r\n".as_slice()].concat()
    };
    for encoding in ["windows-949", "windows-949-2000"] {
        assert_eq!(show("a.vmx", file(encoding), &[]).0["name"], "회계");
    }
    rejects("a.vmx", file("IBM850"), &[], "iconv -f IBM850 -t UTF-8");
    rejects("a.vmx", file("UTF-8"), &[], "iconv -f CODEPAGE -t UTF-8");
}

#[test]
fn a_bridged_nic_of_workstation_is_left_out_until_it_is_mapped() {
    let text = VM.replace("ethernet0.networkName = \"VM Network\"", "ethernet0.connectionType = \"bridged\"");
    show("a.vmx", &text, &[]).reports(&["net0", "left out", "was bridged"]).omits("not on a host bridge");
    show("a.vmx", &text, &["--bridge", "bridged=br0"]).has(json!({ "nics": [{ "bridge": "br0" }] }));
}
