//! Files as people save them, and the YAML that `--show` prints.

use std::io::Write;

use super::ovf::{disk, envelope, system};
use super::{rejects, run, show};

#[test]
fn a_file_that_is_no_definition_is_rejected_with_the_cause() {
    for (name, content, expected) in [
        ("a.xml", "", "it is empty"),
        ("a.ova", "", "it is empty"),
        ("a.conf", " \n", "it is empty"),
        ("a.conf", "# only a comment\n", "no hardware settings"),
        ("a.conf", "hello", "not a Proxmox VE setting"),
        ("a.xml", "<domain><name>a</name>", "damaged"),
        ("a.xml", "<network/>", "neither a <domain>"),
        ("a.raw", "\u{1}\0\0\0\0", "quorate disk upload"),
        ("a.xml", "<domain><name>a</name></domain>", "<memory>; correct the file"),
    ] {
        rejects(name, content, &[], expected);
    }
}

#[test]
fn a_legacy_encoding_is_used_if_declared_and_else_rejected() {
    let latin1 = |text: String| text.chars().map(|c| c as u8).collect::<Vec<u8>>();
    let text = envelope(&system("Büro", &disk("sys"), ""));
    assert_eq!(
        show("a.ovf", latin1(format!("<?xml version='1.0' encoding='ISO-8859-1'?>{text}")), &[]).0["name"],
        "Büro"
    );
    rejects("a.ovf", latin1(text), &[], "is not UTF-8");
}

#[test]
fn a_compressed_or_truncated_ova_is_called_so() {
    let mut archive = tar::Builder::new(Vec::new());
    let text = envelope(&system("a", &disk("sys"), ""));
    for (name, content) in [("a.ovf", text.as_bytes()), ("sys.vmdk", &[1; 4096])] {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content).unwrap();
    }
    let whole = archive.into_inner().unwrap();
    assert_eq!(show("a.tar", &whole, &[]).lines("copy_commands")[0], "tar -xf a.tar -C .");
    for bytes in [700, whole.len() - 2000] {
        rejects("a.ova", &whole[..bytes], &[], "the archive is truncated");
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&whole).unwrap();
    rejects("a.ova", gzip.finish().unwrap(), &[], "compressed with gzip");
}

#[test]
fn yaml_quotes_what_older_parsers_take_for_numbers_and_booleans() {
    let quoted = ["no", "On", "y", "1e3", "1_000", "0b1_0", "0x_1f", "010", "-1:30", "1_0.5", "2027-01-31", "<<"];
    let plain = ["none", "1st", "6a6f0000-0000-4000-8000-000000000001"];
    let disks =
        (0..).zip(quoted.iter().chain(&plain)).map(|(number, text)| format!("scsi{number}: a:b,serial={text}\n"));
    let config = disks.collect::<String>() + "net0: virtio=52:54:00:00:00:01,bridge=br0\n";
    let yaml = String::from_utf8(run("101.conf", config, &[]).stdout).unwrap();
    let expected = quoted.map(|text| format!("'{text}'")).into_iter().chain(plain.map(str::to_owned));
    let found = yaml.lines().filter_map(|line| line.trim().strip_prefix("serial: "));
    assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    assert!(yaml.contains("mac: '52:54:00:00:00:01'\n"), "{yaml}");
}

/// A terminal would show another command than the one that the shell runs.
#[test]
fn control_characters_do_not_reach_the_terminal() {
    rejects("101.conf", "virtio0: a:b\u{9b}2K\n", &[], "control character");
    let text = envelope(&system("a", &disk("sys"), "")).replace("sys.vmdk", "https://example.com/a&#13;b");
    show("a.ovf", text, &[]).reports(&["https://example.com/a b"]);
}

#[test]
fn a_file_outside_the_package_is_reported_or_rejected() {
    let export = |spec: serde_json::Value| {
        let section = format!("<Definition xmlns='urn:quorate:ovf:1'>{{\"name\":\"a\",\"spec\":{spec}}}</Definition>");
        envelope(&system("a", &disk("sys"), &section))
    };
    for text in [
        envelope(&system("a", &disk("sys"), "")).replace("sys.vmdk", "a/../../secret"),
        export(serde_json::json!({ "disks": [{ "id": "root", "path": "../secret" }] })),
        export(serde_json::json!({ "uefi_variables": "../secret" })),
    ] {
        show("a.ovf", &text, &[]).reports(&["../secret", "outside its directory"]);
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, "a.ovf", text.as_bytes()).unwrap();
        rejects("a.ova", archive.into_inner().unwrap(), &[], "outside the archive");
    }
    let long_id = export(serde_json::json!({ "disks": [{ "id": "a".repeat(70), "path": "disk1.vmdk" }] }));
    rejects("a.ovf", long_id, &[], "not a valid disk ID");
}
