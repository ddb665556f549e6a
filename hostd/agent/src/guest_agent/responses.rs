//! Parses and sanitizes guest agent responses, so that a guest can neither exhaust memory nor inject terminal control
//! sequences.
//!
//! The types follow QEMU's `qga/qapi-schema.json`. Fields that are not listed here are skipped.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::net::IpAddr;

use ipnet::IpNet;
use pnet_base::MacAddr;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use statemachine::state::{GuestFacts, GuestFilesystem, GuestInterface, GuestOs, is_interface_address};

/// The raw lists include entries that sanitizing drops.
const RAW_LIMIT_FACTOR: usize = 4;

/// Maximum length of a guest's error message.
pub const MAX_ERROR_BYTES: usize = 256;
/// Maximum number of commands read from `guest-info`. QEMU's agent has fewer than a hundred.
const MAX_COMMANDS: usize = 512;

/// The first `N` items of a list; the others are skipped without being built.
#[derive(Debug, PartialEq, Eq)]
pub struct TruncatedList<T, const N: usize>(pub Vec<T>);

impl<T, const N: usize> Default for TruncatedList<T, N> {
    fn default() -> Self {
        TruncatedList(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const N: usize> Deserialize<'de> for TruncatedList<T, N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Items<T, const N: usize>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Items<T, N> {
            type Value = TruncatedList<T, N>;

            fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
                formatter.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
                let mut kept_items = Vec::new();
                while kept_items.len() < N {
                    match items.next_element()? {
                        Some(item) => kept_items.push(item),
                        None => return Ok(TruncatedList(kept_items)),
                    }
                }
                while items.next_element::<IgnoredAny>()?.is_some() {}
                Ok(TruncatedList(kept_items))
            }
        }

        deserializer.deserialize_seq(Items(PhantomData))
    }
}

/// Sanitizes a guest's text for display: no invisible characters, and at most `limit` bytes. `None` if nothing is left.
pub fn sanitize_text(raw: &str, limit: usize) -> Option<String> {
    let mut sanitized = String::new();
    for c in raw.trim().chars().filter(|c| GuestFacts::is_printable(*c)) {
        if sanitized.len() + c.len_utf8() > limit {
            break;
        }
        sanitized.push(c);
    }
    // Truncating or filtering may leave trailing whitespace, and sanitizing must be idempotent.
    let len = sanitized.trim_end().len();
    sanitized.truncate(len);
    (!sanitized.trim_start().is_empty()).then_some(sanitized)
}

fn sanitize_optional_text(raw: Option<String>, limit: usize) -> Option<String> {
    raw.and_then(|raw| sanitize_text(&raw, limit))
}

/// `guest-info`.
#[derive(Debug, Deserialize)]
pub struct RawInfo {
    #[serde(default)]
    pub version: String,
    #[serde(default)]
    pub supported_commands: TruncatedList<RawCommand, MAX_COMMANDS>,
}

#[derive(Debug, Deserialize)]
pub struct RawCommand {
    pub name: String,
    #[serde(default = "yes")]
    pub enabled: bool,
}

fn yes() -> bool {
    true
}

/// `guest-get-host-name`.
#[derive(Debug, Deserialize)]
pub struct RawHostName {
    #[serde(rename = "host-name")]
    host_name: String,
}

impl RawHostName {
    pub fn sanitize(self) -> Option<String> {
        sanitize_text(&self.host_name, GuestFacts::MAX_HOSTNAME_BYTES)
    }
}

/// `guest-get-osinfo`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RawOs {
    id: Option<String>,
    version_id: Option<String>,
    pretty_name: Option<String>,
    kernel_release: Option<String>,
}

impl RawOs {
    pub fn sanitize(self) -> GuestOs {
        let clean = |raw| sanitize_optional_text(raw, GuestFacts::MAX_OS_TEXT_BYTES);
        GuestOs {
            id: clean(self.id),
            version_id: clean(self.version_id),
            pretty_name: clean(self.pretty_name),
            kernel: clean(self.kernel_release),
        }
    }
}

/// `guest-network-get-interfaces`. More are read than are kept, because some are filtered out.
pub type RawInterfaces = TruncatedList<RawInterface, { RAW_LIMIT_FACTOR * GuestFacts::MAX_INTERFACES }>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RawInterface {
    name: String,
    hardware_address: Option<String>,
    #[serde(default)]
    ip_addresses: TruncatedList<RawAddress, { RAW_LIMIT_FACTOR * GuestFacts::MAX_ADDRESSES }>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RawAddress {
    ip_address: String,
    prefix: u64,
}

impl RawAddress {
    fn sanitize(&self) -> Option<IpNet> {
        let ip: IpAddr = self.ip_address.parse().ok()?;
        let address = IpNet::new(ip, u8::try_from(self.prefix).ok()?).ok()?;
        is_interface_address(&address).then_some(address)
    }
}

/// Keeps the first interfaces in the guest's order, in which NICs precede transient container bridges and veths.
pub fn sanitize_interfaces(raw: RawInterfaces) -> BTreeSet<GuestInterface> {
    let mut names = BTreeSet::new();
    let interfaces = raw.0.into_iter().filter_map(|raw| {
        let name = sanitize_text(&raw.name, GuestFacts::MAX_INTERFACE_NAME_BYTES)?;
        let mac = raw.hardware_address.and_then(|mac| mac.parse::<MacAddr>().ok()).filter(|mac| !mac.is_zero());
        let addresses = raw.ip_addresses.0.iter().filter_map(RawAddress::sanitize);
        let addresses: BTreeSet<IpNet> = addresses.take(GuestFacts::MAX_ADDRESSES).collect();
        // The loopback has neither.
        let has_address = mac.is_some() || !addresses.is_empty();
        (has_address && names.insert(name.clone())).then_some(GuestInterface { name, mac, addresses })
    });
    interfaces.take(GuestFacts::MAX_INTERFACES).collect()
}

/// `guest-get-fsinfo`.
pub type RawFilesystems = TruncatedList<RawFilesystem, { RAW_LIMIT_FACTOR * GuestFacts::MAX_FILESYSTEMS }>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RawFilesystem {
    mountpoint: String,
    #[serde(rename = "type")]
    kind: String,
    used_bytes: Option<u64>,
    total_bytes: Option<u64>,
}

/// The usage of a file system. This is a sample and never enters the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilesystemUsage {
    pub mountpoint: String,
    pub used_bytes: u64,
    pub total_bytes: u64,
}

pub fn sanitize_filesystems(raw: RawFilesystems) -> (BTreeSet<GuestFilesystem>, Vec<FilesystemUsage>) {
    let mut mountpoints = BTreeSet::new();
    let (mut filesystems, mut usages) = (BTreeSet::new(), Vec::new());
    for raw in raw.0 {
        let mountpoint = sanitize_text(&raw.mountpoint, GuestFacts::MAX_MOUNTPOINT_BYTES);
        let kind = sanitize_text(&raw.kind, GuestFacts::MAX_FILESYSTEM_KIND_BYTES);
        let (Some(mountpoint), Some(kind)) = (mountpoint, kind) else { continue };
        if filesystems.len() == GuestFacts::MAX_FILESYSTEMS || !mountpoints.insert(mountpoint.clone()) {
            continue;
        }
        if let (Some(used_bytes), Some(total_bytes)) = (raw.used_bytes, raw.total_bytes) {
            usages.push(FilesystemUsage { mountpoint: mountpoint.clone(), used_bytes, total_bytes });
        }
        filesystems.insert(GuestFilesystem { mountpoint, kind, total_bytes: raw.total_bytes });
    }
    (filesystems, usages)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn invisible_characters_are_removed() {
        assert_eq!(sanitize_text(" web-1\n", 100).as_deref(), Some("web-1"));
        assert_eq!(sanitize_text("\u{1b}[2Jweb\u{202e}1\0", 100).as_deref(), Some("[2Jweb1"));
        assert_eq!(sanitize_text("höhe", 2).as_deref(), Some("h"), "cut between characters");
        assert_eq!(sanitize_text("ab cd", 3).as_deref(), Some("ab"));
        assert_eq!(sanitize_text("\u{7}\n \u{200b}", 100), None);
    }

    #[test]
    fn only_the_first_items_of_a_long_list_are_kept() {
        let list = format!("[{}1]", "1,".repeat(100_000));
        assert_eq!(serde_json::from_str::<TruncatedList<u8, 3>>(&list).unwrap().0, [1, 1, 1]);
        assert_eq!(serde_json::from_str::<TruncatedList<u8, 3>>("[1,2]").unwrap().0, [1, 2]);
        assert!(serde_json::from_str::<TruncatedList<u8, 3>>("{}").is_err());
        let deep = format!("[1,2,3,{}{}]", "[".repeat(1_000_000), "]".repeat(1_000_000));
        assert_eq!(
            serde_json::from_str::<TruncatedList<u8, 3>>(&deep).unwrap().0,
            [1, 2, 3],
            "skipped without a stack"
        );
    }

    #[test]
    fn interfaces_are_what_carries_traffic() {
        let raw = json!([
            {"name": "lo", "hardware-address": "00:00:00:00:00:00",
             "ip-addresses": [{"ip-address": "127.0.0.1", "ip-address-type": "ipv4", "prefix": 8}]},
            {"name": "eth0", "hardware-address": "52:54:00:01:02:03", "statistics": {"rx-bytes": 5},
             "ip-addresses": [
                {"ip-address": "fe80::1", "ip-address-type": "ipv6", "prefix": 64},
                {"ip-address": "10.0.0.5", "ip-address-type": "ipv4", "prefix": 24},
                {"ip-address": "10.0.0.6", "ip-address-type": "ipv4", "prefix": 99},
                {"ip-address": "10.0.0.7\n", "ip-address-type": "ipv4", "prefix": 24},
                {"ip-address": "224.0.0.1", "ip-address-type": "ipv4", "prefix": 24},
             ]},
            {"name": "eth0", "hardware-address": "52:54:00:01:02:04"},
            {"name": "wg0", "hardware-address": "nonsense", "ip-addresses": [{"ip-address": "10.9.0.1", "prefix": 32}]},
            {"name": "\u{7}", "hardware-address": "52:54:00:01:02:05"},
        ]);
        let interfaces = sanitize_interfaces(serde_json::from_value(raw).unwrap());
        let seen: Vec<_> =
            interfaces.iter().map(|i| (&*i.name, i.mac.map(|m| m.to_string()), i.addresses.len())).collect();
        assert_eq!(seen, [("eth0", Some("52:54:00:01:02:03".to_owned()), 2), ("wg0", None, 1)]);
    }

    #[test]
    fn a_mountpoint_is_listed_once_and_its_usage_separately() {
        let raw = json!([
            {"name": "sda1", "mountpoint": "/", "type": "ext4", "used-bytes": 5, "total-bytes": 10, "disk": []},
            {"name": "sda2", "mountpoint": "/", "type": "xfs", "disk": []},
            {"name": "sr0", "mountpoint": "/mnt", "type": "iso9660", "disk": [{"bus-type": "ide"}]},
            {"name": "bad", "mountpoint": "", "type": "ext4", "disk": []},
        ]);
        let (filesystems, uses) = sanitize_filesystems(serde_json::from_value(raw).unwrap());
        let seen: Vec<_> = filesystems.iter().map(|f| (&*f.mountpoint, &*f.kind, f.total_bytes)).collect();
        assert_eq!(seen, [("/", "ext4", Some(10)), ("/mnt", "iso9660", None)]);
        assert_eq!(uses, [FilesystemUsage { mountpoint: "/".into(), used_bytes: 5, total_bytes: 10 }]);
    }

    proptest! {
        /// Whatever a guest sends, the sanitized facts are valid for the log.
        #[test]
        fn what_is_kept_is_within_bounds(
            name in any::<String>(),
            texts in prop::collection::vec(("[a-z\\x00-\\x1f\u{202e} ]{0,300}", any::<[u8; 4]>(), 0u64..140), 0..80),
        ) {
            let interfaces: Vec<_> = texts.iter().enumerate().map(|(i, (text, ip, prefix))| json!({
                "name": format!("{text}{i}"), "hardware-address": "52:54:00:01:02:03",
                "ip-addresses": texts.iter().take(i).map(|_| json!({
                    "ip-address": std::net::Ipv4Addr::from(*ip).to_string(), "prefix": prefix,
                })).collect::<Vec<_>>(),
            })).collect();
            let filesystems: Vec<_> = texts.iter().map(|(text, _, total)| json!({
                "mountpoint": text, "type": text, "total-bytes": total,
            })).collect();
            let raw_name: RawHostName = serde_json::from_value(json!({"host-name": name})).unwrap();
            let raw_os: RawOs = serde_json::from_value(json!({"id": name, "pretty-name": name})).unwrap();
            let facts = GuestFacts {
                hostname: raw_name.sanitize(),
                os: Some(raw_os.sanitize()),
                interfaces: sanitize_interfaces(serde_json::from_value(interfaces.into()).unwrap()),
                filesystems: sanitize_filesystems(serde_json::from_value(filesystems.into()).unwrap()).0,
            };
            prop_assert!(facts.check().is_ok(), "{:?}", facts.check());
        }
    }
}
