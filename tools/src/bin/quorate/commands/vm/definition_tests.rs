//! Tests of reading VM definitions, SSH keys and user data.

use std::io::Write;

use statemachine::state::{CpuModel, RunStrategy};

use super::*;

const CLEAN: &str =
    "name: web1\nrun_strategy: Manual\nspec:\n  vcpus: 2\n  kernel: /srv/vmlinuz\n  highly_available: true\n";

fn file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn read_definition(bytes: &[u8]) -> Result<VmCreate, String> {
    from_file(file(bytes).path(), None).map_err(|error| error.to_string())
}

#[test]
fn definition_is_parsed_leniently() {
    let clean = read_definition(CLEAN.as_bytes()).unwrap();
    assert_eq!((clean.run_strategy, clean.spec.vcpus), (RunStrategy::Manual, Some(2)));
    let utf16: Vec<u8> = format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_definition(&utf16).unwrap(), clean);
    for (from, to) in [
        ("name", "\u{feff}name"),
        ("Manual", "MANUAL"),
        ("Manual", "manual"),
        ("vcpus: 2", "vcpus: \"2\""),
        ("true", "yes"),
        ("true", "\"True\""),
        ("\n", "\r\n"),
        ("web1", "web1 # J\u{fc}rgen's"),
    ] {
        assert_eq!(read_definition(CLEAN.replace(from, to).as_bytes()).as_ref(), Ok(&clean), "{from:?} as {to:?}");
    }
    let other =
        "{\"name\": \"a\", \"spec\": {\"cpu\": {\"model\": \"X86-64-V3\"}, \"first_boot\": {\"dns\": \"192.0.2.53\"}}}";
    let other = read_definition(other.as_bytes()).unwrap().spec;
    assert_eq!(other.cpu.unwrap().model, CpuModel::V3);
    assert_eq!(other.first_boot.unwrap().dns, ["192.0.2.53"]);
}

#[test]
fn errors_name_the_field_or_line() {
    let latin1 = [CLEAN.as_bytes(), b"  cmdline: J\xfcrgen\n"].concat();
    let comment = [CLEAN.as_bytes(), b"# J\xfcrgen's\n"].concat();
    let changed = |from: &str, to: &str| CLEAN.replace(from, to).into_bytes();
    for (bytes, expected) in [
        (changed("  vcpus", "\tvcpus"), "line 4 column 1"),
        (format!("```yaml\n{CLEAN}```\n").into_bytes(), "cannot start any token"),
        ("[".repeat(200_000).into_bytes(), "more than 128 levels"),
        (comment, "line 7 is not UTF-8"),
        (latin1, "line 7 is not UTF-8"),
        (changed("vcpus", "cpus"), "spec.cpus: unknown field `cpus`"),
        (changed("vcpus: 2", "vcpus: two"), "spec.vcpus: "),
        (changed("web1", "42"), "name: YAML reads this as a number"),
        (b"".to_vec(), "name: NAME"),
        (b"\x1f\x8b\x08\0".to_vec(), "line 1 has a NUL byte"),
    ] {
        let error = read_definition(&bytes).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn name_argument_supplies_a_missing_name() {
    let nameless = file(CLEAN.replace("name: web1\n", "").as_bytes());
    assert_eq!(from_file(nameless.path(), Some("db1")).unwrap().name, "db1");
    assert!(from_file(nameless.path(), None).unwrap_err().to_string().contains("name"));
}

#[test]
fn misplaced_user_data_is_not_quoted() {
    let error = read_definition(format!("{CLEAN}  first_boot: 'password: hunter2'\n").as_bytes()).unwrap_err();
    assert!(error.contains("first_boot") && !error.contains("hunter2"), "{error}");
}

#[test]
fn keys_are_lines_or_files_with_them() {
    let key = "ssh-ed25519 AAAA jürgen@büro";
    let saved = file(format!("\u{feff}{key}\r\n").as_bytes());
    assert_eq!(read_ssh_key(key).unwrap(), key);
    assert_eq!(read_ssh_key(saved.path().to_str().unwrap()).unwrap().trim(), key);
    let error = read_ssh_key("/no/such/id.pub").unwrap_err().to_string();
    assert!(error.contains("ssh-ed25519 AAAA") && error.contains("No such file"), "{error}");
}

#[test]
fn user_data_is_decompressed_and_cloud_config_is_validated() {
    let mut packed = std::process::Command::new("gzip")
        .arg("-c")
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    packed.stdin.take().unwrap().write_all(b"#cloud-config\na: 1\n").unwrap();
    let packed = packed.wait_with_output().unwrap().stdout;
    assert_eq!(read_user_data(file(&packed).path()).unwrap(), "#cloud-config\na: 1\n");
    for good in [
        "#cloud-config\na: !x [1, {b: c}]\na: 2\n",
        "#!/bin/sh\n\techo: a: b\n",
        "## template: jinja\n#cloud-config\na: {{ b }}\n",
    ] {
        assert_eq!(read_user_data(file(good.as_bytes()).path()).unwrap(), good);
    }
    for (wrong, expected) in
        [("#cloud-config\na:\n\tb: 1\n", "line 3 column 1"), ("#cloud-config\na: b: c\n", "line 2")]
    {
        let error = read_user_data(file(wrong.as_bytes()).path()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_empty_ssh_key_file_is_rejected() {
    let error = read_ssh_key("/dev/null").unwrap_err().to_string();
    assert!(error.contains("/dev/null is empty"), "{error}");
}
