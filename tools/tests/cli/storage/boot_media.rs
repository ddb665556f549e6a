//! Run once and unattend files, from the command line to the VMM's configuration.

use std::fs;

use serde_json::{Value, json};

use super::guests::GUEST;
use crate::site::TestDir;

fn vmm_config(dir: &TestDir) -> Value {
    serde_json::from_str(&dir.sh("cat n1/run/vm/*/config.json")).unwrap()
}

#[test]
fn run_once_lasts_for_one_run_with_kvm_with_seabios() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("xorriso -as mkisofs -quiet -o rescue.iso writer.o");
    host.ok("disk upload rescue.iso --name rescue.iso");
    host.ok(&format!("vm create db --size 1MiB {GUEST}"));
    let definition = host.json("vm show db")["item"]["spec"].take();

    host.when_idle("vm start db --cdrom disk:rescue.iso --boot-order CD1,root --wait");
    let config = vmm_config(&dir);
    assert_eq!(config["boot_order"], json!(["CD1", "root"]));
    let medium = config["cdroms"][0]["medium"]["path"].as_str().unwrap();
    assert!(fs::read(medium).unwrap().starts_with(&fs::read(dir.path("rescue.iso")).unwrap()));
    let shown = host.ok("vm show db");
    assert!(shown.contains("boot order CD1, root; CD1 disk:rescue.iso") && !shown.contains("pending"), "{shown}");
    assert_eq!(host.json("vm show db")["item"]["spec"], definition);

    host.ok("vm stop db --power-off --wait");
    host.ok("vm start db --wait");
    let config = vmm_config(&dir);
    assert_eq!((&config["boot_order"][0], &config["cdroms"][0]), (&Value::Null, &Value::Null));
    assert!(!host.ok("vm show db").contains("run once"));
    host.ok("vm stop db --power-off --wait");
}

#[test]
fn an_unattend_file_in_utf16_reaches_the_guest_on_a_cdrom_with_kvm_with_seabios() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let xml = |encoding: &str, newline: &str| {
        format!(
            "<?xml version=\"1.0\" encoding=\"{encoding}\"?>{newline}<unattend><Password>비밀</Password></unattend>"
        )
    };
    let saved = format!("\u{feff}{}", xml("utf-16", "\r\n"));
    fs::write(dir.path("answers.xml"), saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    dir.sh("echo '<domain/>' >other.xml; : >empty.xml");
    host.ok(&format!("vm create win --size 1MiB {GUEST} --cdrom none --unattend answers.xml"));
    host.rejects("vm set win --unattend other.xml", "its root element is <domain>");
    host.rejects("vm set win --unattend empty.xml", "it is empty");
    let shown = host.ok("vm show win");
    assert!(shown.contains("unattend file") && !shown.contains("비밀"), "{shown}");

    host.when_idle("vm start win --wait");
    let config = vmm_config(&dir);
    assert_eq!(json!([config["cdroms"][0]["id"], config["cdroms"][1]["id"]]), json!(["CD1", "UNATTEND"]));
    let medium = config["cdroms"][1]["medium"]["path"].as_str().unwrap();
    dir.sh(&format!("xorriso -osirrox on -indev {medium} -extract /Autounattend.xml read.xml"));
    assert_eq!(fs::read_to_string(dir.path("read.xml")).unwrap(), xml("utf-8", "\n"));

    host.ok("vm stop win --power-off --wait");
    host.ok("vm set win --no-unattend");
    assert_eq!(host.json("vm show win")["item"]["spec"].get("unattend"), None);
}
