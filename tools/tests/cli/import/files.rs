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
    rejects("a.ovf", latin1(text), &[], "legacy code page");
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
    let output = run("101.conf", "name: no\nvirtio0: a:b\nnet0: virtio=52:54:00:00:00:01,bridge=br0\n", &[]);
    let yaml = String::from_utf8(output.stdout).unwrap();
    assert!(yaml.starts_with("name: \"no\"\n") && yaml.contains("mac: \"52:54:00:00:00:01\"\n"), "{yaml}");
}
