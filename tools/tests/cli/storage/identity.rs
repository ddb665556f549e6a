//! SMBIOS data, boot order and disk serials, from the command line to the VMM's configuration.

use serde_json::{Value, json};

use super::guests::GUEST;
use crate::site::TestDir;

const UUID: &str = "0c1f6d52-8f0e-4b7a-9d55-3a6e1b2c4d5e";
const SERIAL: &str = "7d0b1c3e-2a4f-4c6d-8e9f-0a1b2c3d4e5f";

#[test]
fn the_vmm_gets_the_uuid_boot_order_and_disk_serial_with_kvm_with_seabios() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("storage add one --shared ~/one");
    host.when_idle("disk create data --size 1MiB");
    let disk = format!("--disk id=data,path=disk:data,bus=scsi,serial={SERIAL}");
    host.ok(&format!("vm create db --size 1MiB {GUEST} {disk} --cdrom none --boot-order root --smbios uuid={UUID}"));
    host.rejects("vm set db --boot-order CD2", "its devices are: root, data, CD1");
    host.ok("vm set db --boot-order CD1,data --smbios serial=S-42,manufacturer=Acme,,Inc.");
    let shown = host.ok("vm show db").split_whitespace().collect::<Vec<_>>().join(" ").replace(':', "");
    for line in ["boot order CD1, data", &format!("smbios uuid {UUID}"), &format!("serial {SERIAL}")] {
        assert!(shown.contains(line), "{line:?} is not in {shown}");
    }

    host.when_idle("vm start db --wait");
    let config: Value = serde_json::from_str(&dir.sh("cat n1/run/vm/*/config.json")).unwrap();
    let identity = &config["identity"];
    assert_eq!(identity["uuid"], UUID);
    assert_eq!(json!([identity["serial"], identity["system"]["manufacturer"]]), json!(["S-42", "Acme,Inc."]));
    assert_eq!(config["boot_order"], json!(["CD1", "data"]));
    let serials =
        [0, 1].map(|index| json!([config["disks"][index]["serial"], config["disks"][index]["qemu_identity"]]));
    assert_eq!(serials, [json!(["root", null]), json!([SERIAL, true])]);

    host.ok("vm stop db --power-off --wait");
    host.ok("vm set db --no-boot-order --smbios uuid=,serial=,manufacturer=");
    let spec = &host.json("vm show db")["item"]["spec"];
    assert_eq!((spec.get("boot_order"), spec.get("smbios")), (None, None));
}
