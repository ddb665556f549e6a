//! Registered LUNs. No VM starts, and none has a LUN with a target, so the host opens no device and logs in nowhere.

use serde_json::json;

use crate::site::TestDir;

const WWID: &str = "36001405aabbccdd";

#[test]
fn a_lun_is_registered_attached_and_deleted() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok(&format!("vm create db --firmware bios --disk id=data,path=lun:{WWID}"));
    let unregistered = host.json("lun list")["items"][0].take();
    assert_eq!((&unregistered["is_registered"], &unregistered["vms"]), (&json!(false), &json!(["db"])));
    host.rejects(&format!("lun delete {WWID}"), "not registered");

    host.ok(&format!("lun create data --wwid {WWID}"));
    host.rejects(&format!("lun create again --wwid {WWID}"), "is registered as data");
    host.rejects("lun set data", "no change specified");
    host.ok("lun set data --rename db-data --description tablespaces");
    let lun = host.json(&format!("lun show {WWID}"))["item"].take();
    assert_eq!((&lun["id"], &lun["name"]), (&unregistered["id"], &json!("db-data")));
    assert!(host.ok("lun list").contains("tablespaces"));

    host.rejects("lun delete db-data", "it is attached to VM db");
    host.ok("vm delete db");
    host.ok("lun delete db-data");
    assert_eq!(host.json("lun list")["items"], json!([]));
}

#[test]
fn the_chap_password_of_a_lun_is_never_shown() {
    let (dir, file) = (TestDir::new(), tempfile::NamedTempFile::new().unwrap());
    let host = dir.site("n1");
    std::fs::write(file.path(), "chap-s3cret-word\n").unwrap();
    let create = format!("lun create data --wwid {WWID} --iscsi 192.0.2.7");
    host.rejects(&create, "specify --iscsi and --target");
    host.ok(&format!("{create} --target iqn.a --user lab --password-file {}", file.path().display()));
    host.ok("lun set data --iscsi 192.0.2.8 --iscsi 192.0.2.9:3261");
    let iscsi = json!({"portal": "192.0.2.8:3260,192.0.2.9:3261", "target": "iqn.a", "user": "lab"});
    assert_eq!(host.json("lun show data")["item"]["iscsi"], iscsi);
    let events = format!("events --entity lun/{}", host.json("lun show data")["item"]["id"].as_str().unwrap());
    for command in ["lun show data", &events] {
        let output = host.ok(command);
        assert!(output.contains("data") && !output.contains("s3cret"), "{output}");
    }
    host.ok("lun set data --no-iscsi");
    assert_eq!(host.json("lun show data")["item"]["iscsi"], json!(null));
}
