//! The clients, Rust programs and packages of earlier releases, with today's code.

use std::process::Command;

use serde_json::{Value, json};

use crate::site::{Host, TestDir};

/// A macro, because rustfmt does not follow it into the frozen files.
macro_rules! frozen_programs {
    ($($release:ident: $path:literal,)*) => {
        $(
            #[allow(dead_code, deprecated, clippy::all)]
            #[path = $path]
            mod $release;
        )*

        #[test]
        fn the_rust_program_of_each_release_still_works() {
            let dir = TestDir::new();
            let host = dir.site("n1");
            $($release::run(&host.socket(), &dir.path("images/vmlinuz")).expect($path);)*
            assert_eq!(host.names("vm").len(), [$($path),*].len());
        }
    };
}

frozen_programs! {
    release_0_1: "../../../jepsen/compat/1ef92bf/rust/main.rs",
    release_0_2: "../../../jepsen/compat/6b0a5d2/rust/main.rs",
    release_0_3: "../../../jepsen/compat/c2c3de69/rust/main.rs",
}

const CREATE: &str = "vm create web --memory 128MiB --guaranteed-memory 64MiB --cpu x86-64-v4 \
                      --disk id=root,path=~/images/web.raw,bus=sata --nic id=eth0,bridge=br0,model=e1000e";

/// A copy of curl with the `User-Agent` that releases 0.1 to 0.3 share, and with `strings` in its executable.
fn mock_client(dir: &TestDir, name: &str, strings: &str) -> String {
    dir.sh(&format!("cp \"$(command -v curl)\" {name}; echo '{strings}' >>{name}"));
    format!("./{name} -A quorate/0.1.0")
}

fn request(dir: &TestDir, host: &Host, client: &str, path: &str) -> Value {
    let line = format!("{client} -sS --unix-socket {:?} 'http://hostd/v1/{path}'", host.socket());
    serde_json::from_str(&dir.sh(&line)).unwrap()
}

#[test]
fn each_client_gets_the_values_of_its_release() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok(CREATE);
    let first = json!(["q-direct-1", "x86-64-v3", null, null, null]);
    let second = json!(["q-uefi-1", "x86-64-v3.4", "scsi", null, null]);
    let third = json!(["q-uefi-2", "x86-64-v4", "sata", "e1000e", 64]);
    let actual = json!(["q-uefi-3", "x86-64-v4", "sata", "e1000e", 64]);
    let pointers = ["/machine", "/cpu/model", "/disks/0/bus", "/nics/0/model", "/guaranteed_memory_mib"];
    let settings = |vm: &Value| json!(pointers.map(|pointer| vm["spec"].pointer(pointer)));
    for (client, query, expected) in [
        (mock_client(&dir, "second", "struct VmView q-uefi-1"), "", &second),
        (mock_client(&dir, "first", "struct VmView"), "", &first),
        (mock_client(&dir, "third", "struct VmView q-uefi-1 q-uefi-2"), "", &third),
        (mock_client(&dir, "proxy", ""), "", &third),
        ("./first -A quorate/0.4.0-dev".to_owned(), "", &actual),
        ("curl".to_owned(), "", &actual),
        ("curl".to_owned(), "?client_release=0.1", &first),
        ("curl".to_owned(), "?client_release=0.2&min_seq=1", &second),
    ] {
        let get = |path| request(&dir, &host, &client, &format!("{path}{query}"));
        assert_eq!(settings(&get("vms")["items"][0]), *expected, "{client} {query}");
        assert_eq!(settings(&get("vms/web")["item"]), *expected, "{client} {query}");
        assert_eq!(get("disks")["items"], host.json("disk list")["items"], "{client} {query}");
    }
    assert_eq!(settings(&host.json("vm show web")["item"]), actual);
    assert_eq!(request(&dir, &host, "curl", "vms?client_release=old")["status"], 400);
}

#[test]
fn an_older_client_cannot_write_converted_values_back() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok(CREATE);
    let mut expected = host.json("vm show web")["item"]["spec"].take();
    let client = mock_client(&dir, "second", "struct VmView q-uefi-1");
    let shown = request(&dir, &host, &client, "vms/web")["item"]["spec"].take();
    let patch = |spec| request(&dir, &host, &format!("{client} -X PATCH -d '{}'", json!({ "spec": spec })), "vms/web");
    for field in ["machine", "cpu", "disks", "nics"] {
        let response = patch(json!({ field: shown[field] })).to_string();
        assert!(response.contains(&format!("cannot replace `{field}` of VM web")), "{field}: {response}");
    }
    patch(json!({"memory_mib": 256, "migration": shown["migration"]}));
    expected["memory_mib"] = 256.into();
    assert_eq!(host.json("vm show web")["item"]["spec"], expected);
}

#[test]
fn development_packages_sort_between_the_releases() {
    let version = |cargo_version: &str, commit_time: &str| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../hostd/packaging/version");
        let output = Command::new(script).args([cargo_version, commit_time]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let ascending = [
        // The packages of releases 0.2 and 0.3 have the version 0.1.0.
        "0.1.0+20261231.235959".to_owned(),
        version("0.4.0-dev", ""),
        version("0.4.0-dev", "1798761599"),
        version("0.4.0-dev", "1798761600"),
        "0.4.0".to_owned(),
        version("0.4.0", "1798761601"),
        version("0.5.0-dev", "1798761602"),
    ];
    for pair in ascending.windows(2) {
        let status = Command::new("dpkg").args(["--compare-versions", &pair[0], "lt", &pair[1]]).status().unwrap();
        assert!(status.success(), "{pair:?}");
    }
}
