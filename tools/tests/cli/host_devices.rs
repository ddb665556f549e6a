//! Device mappings. No VM starts, so no device of the test machine is touched.

use serde_json::json;

use crate::site::TestDir;

#[test]
fn a_device_mapping_is_granted_requested_and_deleted() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("project create shop");
    host.ok("device-mapping create stick --device n1,usb-port=99-1");
    host.ok("device-mapping set stick --add-device n1,usb-port=99-2 --remove-device n1,usb-port=99-1 --grant shop");
    let mapping = host.json("device-mapping show stick")["item"].take();
    assert_eq!(mapping["devices"][0]["selector"], json!({"usb_port": "99-2"}));
    assert_eq!((&mapping["projects"], &mapping["free"]), (&json!(["shop"]), &json!(0)));
    assert!(host.ok("device-mapping show stick").contains("the host does not report such a device"));
    assert!(host.json("host devices n1")["item"]["pci"].is_array());

    host.ok("vm create web --machine q-bios-3 --size 1MiB --usb-device stick,id=key");
    let requested = host.json("vm show web")["item"]["spec"]["usb_devices"].take();
    assert_eq!(requested, json!([{"id": "key", "mapping": "stick", "slot": 1}]));
    assert_eq!(host.command("device-mapping delete stick").output().unwrap().status.code(), Some(1));
    host.ok("vm set web --usb-device none");
    host.ok("device-mapping delete stick");
    assert_eq!(host.json("device-mapping list")["items"], json!([]));
}
