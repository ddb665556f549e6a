//! Test seeds, and helpers that read the FAT disk.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::net::Ipv4Addr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use fatfs::{FileSystem, FsOptions};
use pnet_base::MacAddr;
use seed::{Addresses, Interface, Seed, SeedLayout, User};
use serde_json::Value;

pub(crate) const MAC: MacAddr = MacAddr(0x52, 0x54, 0, 1, 2, 3);
pub(crate) const OTHER_MAC: MacAddr = MacAddr(0x52, 0x54, 0, 1, 2, 4);

/// A public key of this type and content, in the format of a `.pub` file.
pub(crate) fn key_of(kind: &str, content: &[u8], comment: &str) -> String {
    let string = |bytes: &[u8]| [&u32::try_from(bytes.len()).expect("short").to_be_bytes()[..], bytes].concat();
    let blob = [string(kind.as_bytes()), string(content)].concat();
    let space = if comment.is_empty() { "" } else { " " };
    format!("{kind} {}{space}{comment}", BASE64.encode(blob))
}

pub(crate) fn key(comment: &str) -> String {
    key_of("ssh-ed25519", &[7; 32], comment)
}

/// The minimal seed: a hostname and an ID.
pub(crate) fn minimal() -> Seed {
    Seed { instance_id: "i-1".to_owned(), host_name: "web1".to_owned(), ..Seed::default() }
}

/// A seed with a user, two NICs and user data.
pub(crate) fn full() -> Seed {
    let parsed = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("an address")).collect();
    Seed {
        instance_id: "6b1f3f0e-4a35-4b7a-9a51-0d5cf7f4c1aa".to_owned(),
        host_name: "web1.example.org".to_owned(),
        user: Some(User { name: "alice".to_owned(), ssh_keys: vec![key("alice@desk"), key("")], sudo: true }),
        network: vec![
            Interface {
                mac: MAC,
                addresses: Addresses::Static(
                    ["10.77.9.5/24", "fd00::5/64"].iter().map(|text| text.parse().expect("a network")).collect(),
                ),
                gateway4: Some(Ipv4Addr::new(10, 77, 9, 1)),
                gateway6: Some("fe80::1".parse().expect("an address")),
                dns: parsed(&["10.77.9.2", "fd00::2"]),
                dhcp6: false,
                slaac: false,
            },
            Interface::new(OTHER_MAC, Addresses::Dhcp),
        ],
        user_data: Some("#cloud-config\npackages: [nginx]\n".to_owned()),
        ..Seed::default()
    }
}

pub(crate) fn with_user_data(text: &str) -> Seed {
    Seed { user_data: Some(text.to_owned()), ..minimal() }
}

/// A seed with one NIC, modified by `change`.
pub(crate) fn with_nic(change: impl FnOnce(&mut Interface)) -> Seed {
    let mut interface = full().network.swap_remove(0);
    change(&mut interface);
    Seed { network: vec![interface], ..minimal() }
}

pub(crate) fn image(seed: &Seed) -> Vec<u8> {
    seed.image(SeedLayout::Original).expect("a seed without fault")
}

/// All files of the disk.
pub(crate) fn files(image: &[u8]) -> BTreeMap<String, String> {
    let disk = FileSystem::new(Cursor::new(image.to_vec()), FsOptions::new()).expect("a FAT file system");
    let root = disk.root_dir();
    root.iter()
        .map(|entry| {
            let entry = entry.expect("an entry");
            let mut text = String::new();
            entry.to_file().read_to_string(&mut text).expect("a file of text");
            (entry.file_name(), text)
        })
        .collect()
}

/// Parses a generated file as JSON, skipping a `#cloud-config` line.
pub(crate) fn json(files: &BTreeMap<String, String>, name: &str) -> Value {
    let text = &files[name];
    let text = text.strip_prefix("#cloud-config\n").unwrap_or(text);
    serde_json::from_str(text).expect("JSON")
}
