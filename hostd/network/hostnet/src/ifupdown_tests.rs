use super::*;

const FILE: &[u8] = b"# Caf\xe9\r\nauto lo eno1 \\\n  eno2\niface lo inet loopback\n\nallow-hotplug eno1\niface eno1 inet static\n\
    \taddress 192.0.2.11/24\n\t# the uplink\n\tpost-up ethtool -K eno1 \\\n\t\ttso off\niface eno1:0 inet static\n\
    iface eno10 inet dhcp\niface br5 inet manual\n  bridge_ports eno1.5\niface eno1.5 inet manual\niface eno1 inet6 auto";

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn file(bytes: &[u8]) -> InterfacesFile {
    InterfacesFile::new("interfaces".into(), bytes)
}

#[test]
fn only_the_named_interfaces_are_disabled() {
    let disabled = file(FILE).with_interfaces_disabled(&names(&["eno1"]));
    let text = String::from_utf8_lossy(&disabled);
    let active: Vec<&str> =
        text.lines().filter(|line| !line.trim_start().starts_with('#') && !line.is_empty()).collect();
    let expected = [
        "auto lo eno2",
        "iface lo inet loopback",
        "iface eno1:0 inet static",
        "iface eno10 inet dhcp",
        "iface br5 inet manual",
        "  bridge_ports eno1.5",
        "iface eno1.5 inet manual",
    ];
    assert_eq!(active, expected);
}

#[test]
fn a_file_is_restored_byte_for_byte_and_keeps_later_additions() {
    for taken in [&["eno1"][..], &["eno1", "eno2"], &["lo", "eno1", "eno2", "br5"]] {
        let disabled = file(FILE).with_interfaces_disabled(&names(taken));
        assert_eq!(file(&disabled).with_interfaces_disabled(&names(taken)), disabled);
        let edited = [b"auto eno7\n", &disabled[..]].concat();
        assert_eq!(file(&edited).with_interfaces_disabled(&names(&[])), [b"auto eno7\n", FILE].concat());
    }
}

#[test]
fn stanzas_that_build_on_an_interface_are_affected_and_hooks_are_named_without_values() {
    let affected = affected_stanzas(&[file(FILE)], &names(&["eno1"]));
    let found: Vec<_> =
        affected.iter().map(|it| format!("{} {} {:?}", it.name, it.location, it.unknown_options)).collect();
    let expected = [
        r#"eno1 interfaces:7 ["post-up"]"#,
        "eno1:0 interfaces:12 []",
        "br5 interfaces:14 []",
        "eno1.5 interfaces:16 []",
        "eno1 interfaces:17 []",
    ];
    assert_eq!(found, expected);
}

#[test]
fn included_files_are_found_once_and_an_unknown_pattern_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| files::write(&directory.path().join(name), text.as_bytes()).unwrap();
    write("interfaces", "source a/*.cfg\nsource-directory b\nsource interfaces\nsource missing/*\n");
    ["a/one.cfg", "a/one.cfg~", "a/.two.cfg", "b/three", "b/four.bak"].into_iter().for_each(|name| write(name, "#"));
    let read = || read_from(&directory.path().join("interfaces"));
    let found: Vec<String> = read().unwrap().iter().map(|file| file_name(&file.path)).collect();
    assert_eq!(found, ["interfaces", "one.cfg", "three"]);
    for pattern in ["*/x", "a/eth[01]", "a/*.*"] {
        write("interfaces", &format!("\nsource {pattern}"));
        assert!(read().unwrap_err().to_string().contains(&format!("interfaces:2 includes {pattern}")));
    }
}
