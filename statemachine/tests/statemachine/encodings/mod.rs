//! Golden bytes of every snapshot entry, command and event, and of every variant nested in them.
//!
//! bincode encodes variants and fields by position, so a reordering compiles, passes every round trip, and breaks stored snapshots and
//! rolling upgrades. `tests/encodings/` pins the positions:
//!
//! - `entries.tsv`, `commands.tsv`, `requests.tsv`, `events.tsv`: variant, feature level, bytes, and the value as JSON.
//! - `layout.txt`: the number of each variant and the field order of each struct, which also covers fields whose sample values are equal.
//!
//! After adding a variant, `QUORATE_WRITE_GOLDEN=1 cargo nextest run -p statemachine encodings::` appends its lines. It never changes a line.

mod released;
mod sampler;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::codec::{self, CodecError};
use statemachine::command::Request;
use statemachine::state::{State, StateEntry};
use statemachine::{Command, Event};

use self::sampler::{Explorer, Sample};
use crate::golden::{hex, unhex};

/// A type that hosts store or exchange.
trait Pinned: Serialize + DeserializeOwned {
    const FILE: &str;

    fn level(&self) -> Option<u32> {
        None
    }

    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes)
    }

    fn line(&self, name: &str) -> String {
        let level = self.level().map_or("-".to_owned(), |level| level.to_string());
        let json = serde_json::to_string(self).unwrap_or_else(|error| panic!("{name} as JSON: {error}"));
        format!("{name}\t{level}\t{}\t{json}", hex(&self.to_bytes()))
    }
}

impl Pinned for StateEntry {
    const FILE: &str = "entries.tsv";
}

impl Pinned for Command {
    const FILE: &str = "commands.tsv";

    fn level(&self) -> Option<u32> {
        Some(self.feature_level())
    }
}

impl Pinned for Request {
    const FILE: &str = "requests.tsv";
}

impl Pinned for Event {
    const FILE: &str = "events.tsv";

    fn level(&self) -> Option<u32> {
        Some(self.feature_level())
    }

    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&self.encode())
    }

    fn from_bytes(bytes: &[u8]) -> Result<Event, CodecError> {
        Event::decode(&codec::decode(bytes)?)
    }
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/encodings").join(file)
}

fn lines(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("read {file}: {error}"));
    text.lines().map(str::to_owned).collect()
}

fn column(line: &str, index: usize) -> &str {
    line.split('\t').nth(index).unwrap_or_default()
}

fn decode<T: Pinned>(line: &str) -> T {
    T::from_bytes(&unhex(column(line, 2)))
        .unwrap_or_else(|error| panic!("{}: the golden bytes of {} do not decode: {error}", T::FILE, column(line, 0)))
}

/// Fails unless each of `wanted` has a line with the same first column in `file`.
fn require_lines(file: &str, wanted: impl IntoIterator<Item = String>) {
    let pinned = lines(file);
    let pinned: BTreeSet<&str> = pinned.iter().map(|line| column(line, 0)).collect();
    let missing: Vec<String> = wanted.into_iter().filter(|line| !pinned.contains(column(line, 0))).collect();
    if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() {
        let mut output = std::fs::File::options().append(true).open(path(file)).expect("a writable source tree");
        missing.iter().for_each(|line| writeln!(output, "{line}").expect("a writable source tree"));
        return;
    }
    let names: Vec<&str> = missing.iter().map(|line| column(line, 0)).collect();
    assert!(names.is_empty(), "{file} lacks {names:#?}; if they are new, run this test with QUORATE_WRITE_GOLDEN=1");
}

fn require_samples<T: Pinned>(explorer: &mut Explorer) {
    let samples: Vec<Sample<T>> = explorer.samples();
    let mut names = BTreeSet::new();
    for Sample { name, .. } in &samples {
        assert!(names.insert(name), "two enums have a variant {name}; give one a `#[serde(rename)]`");
    }
    require_lines(T::FILE, samples.iter().map(|sample| sample.value.line(&sample.name)));
}

#[test]
fn every_variant_has_golden_bytes_and_keeps_its_position() {
    let mut explorer = Explorer::default();
    require_samples::<StateEntry>(&mut explorer);
    require_samples::<Command>(&mut explorer);
    require_samples::<Request>(&mut explorer);
    require_samples::<Event>(&mut explorer);

    // An event is stored under its kind number, not under its position in the enum.
    explorer.layout.retain(|line| !line.starts_with("Event::"));
    let changed: Vec<String> = lines("layout.txt").into_iter().filter(|line| !explorer.layout.contains(line)).collect();
    assert!(changed.is_empty(), "these stored layouts were changed or removed; restore them: {changed:#?}");
    require_lines("layout.txt", explorer.layout);
}

fn check_golden_lines<T: Pinned>() {
    for line in lines(T::FILE) {
        assert_eq!(decode::<T>(&line).line(column(&line, 0)), line, "{}: level, bytes or meaning changed", T::FILE);
    }
}

#[test]
fn golden_snapshot_entries_keep_their_bytes_and_meaning() {
    check_golden_lines::<StateEntry>();
}

#[test]
fn golden_commands_keep_their_bytes_meaning_and_level() {
    check_golden_lines::<Command>();
    check_golden_lines::<Request>();
}

#[test]
fn golden_events_keep_their_bytes_meaning_and_level() {
    check_golden_lines::<Event>();
}

/// The digest also depends on the name of each map, which the bytes of an entry do not contain.
#[test]
fn the_digest_of_the_entries_of_release_6b0a5d2_is_unchanged() {
    let entries = lines(StateEntry::FILE);
    let mut state = State::default();
    let released = entries.iter().filter(|line| line.starts_with("StateEntry::")).take(56);
    released.for_each(|line| state.restore(decode(line)));
    assert_eq!(state.entries().count(), 56);
    assert_eq!(state.digest().to_string(), "099fece40bd3634dd377da05c68266aff4dd87b6f632d9a90e3c486765697879");
}

/// The top-level variants of `T` that contain a spec, a disk or a NIC.
fn carriers<T: DeserializeOwned>(enums: &[&str]) -> Vec<String> {
    let is_carrier = |sample: &Sample<T>| {
        enums.iter().any(|name| sample.name.split("::").next() == Some(name))
            && ["DiskBytes", "Nic"].iter().any(|name| sample.structs.contains(name))
    };
    Explorer::default().samples().into_iter().filter(is_carrier).map(|sample| sample.name).collect()
}

/// Specs, disks and NICs grow by tagged fields, so whatever contains one must take its feature level from that content.
#[test]
fn only_these_commands_and_events_contain_a_spec_a_disk_or_a_nic() {
    let next_step = "make `feature_level` of the new variant include the level of its content, then list it here";
    let commands = [
        "Command::VmDefine",
        "Command::VmChange",
        "Command::VmSchedule",
        "Described::Template",
        "Described::Vm",
        "Described::Snapshot",
        "StorageCommand::VmClone",
        "InventoryCommand::VmClone",
    ];
    let enums = ["Command", "StorageCommand", "StorageReport", "Described", "InventoryCommand"];
    assert_eq!(carriers::<Command>(&enums), commands, "{next_step}");
    let events =
        ["VmDefined", "VmSpecChanged", "VmDesiredDevices", "SnapshotDefined", "TemplateDefined", "ReplicaChanged"];
    assert_eq!(carriers::<Event>(&["Event"]), events.map(|name| format!("Event::{name}")), "{next_step}");
}
