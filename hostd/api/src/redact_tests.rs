//! No secret of the golden values in `statemachine/tests/encodings` reaches a client.
//!
//! Those values are generated from the types, and cover every entry and event. In them each `Sealed` is `SECRET` and each `secret_hash` is
//! 32 bytes of 0xa5, so a secret in a new variant is found here even if its row declares no secrets.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use statemachine::batch::Head;
use statemachine::command::Actor;
use statemachine::redact::Redact;
use statemachine::state::StateEntry;
use statemachine::{Batch, Event, Fold, HostId, Seq, SiteId, Stamp, State, codec};

use crate::diff::DiffView;
use crate::event::{EventView, StateItem};
use crate::rows::{RowInputs, Rows};
use crate::snapshot::Entries;

const SECRETS: [&[u8]; 2] = [b"SECRET", &[0xa5; 32]];

/// The name and the bytes of each line.
fn golden(file: &str) -> Vec<(String, Vec<u8>)> {
    let path = format!("{}/../../statemachine/tests/encodings/{file}", env!("CARGO_MANIFEST_DIR"));
    let parse = |line: &str| {
        let columns: Vec<&str> = line.split('\t').collect();
        (columns[0].to_owned(), data_encoding::HEXLOWER.decode(columns[2].as_bytes()).unwrap())
    };
    std::fs::read_to_string(path).unwrap().lines().map(parse).collect()
}

fn has_secret(bytes: &[u8]) -> bool {
    SECRETS.iter().any(|secret| bytes.windows(secret.len()).any(|window| window == *secret))
}

/// Searches for each secret as text, hexadecimal, base64 and a list of numbers.
fn assert_no_secret_in_json(name: &str, value: &impl Serialize) {
    let json = serde_json::to_string(value).unwrap();
    assert!(!has_secret(json.as_bytes()), "{name}: {json}");
    for secret in SECRETS {
        let hex = data_encoding::HEXLOWER.encode(secret);
        for form in [hex, STANDARD.encode(secret), serde_json::to_string(secret).unwrap()] {
            assert!(!json.contains(&form), "{name}: {json}");
        }
    }
}

#[test]
fn a_state_snapshot_loses_its_secrets_and_nothing_else() {
    let mut with_secret = 0;
    for (name, bytes) in golden("entries.tsv") {
        let entry: StateEntry = codec::decode(&bytes).unwrap();
        let is_withheld = matches!(entry, StateEntry::Remembered(..));
        let has_import_progress = matches!(entry, StateEntry::VmImport(..));
        let has_document = has_document(&entry);
        let mut state = State::default();
        state.restore(entry);
        let sent: Vec<Vec<u8>> = Entries::of(&state).0.iter().map(|text| STANDARD.decode(text).unwrap()).collect();
        assert_eq!(sent.len(), usize::from(!is_withheld), "{name}");
        for sent in sent {
            assert!(!has_secret(&sent), "{name} leaks a secret");
            match has_import_progress {
                true => assert!(sent.len() < bytes.len(), "{name} keeps the importer's data"),
                false => assert!(has_secret(&bytes) || has_document || sent == bytes, "{name} was changed"),
            }
        }
        with_secret += usize::from(has_secret(&bytes));
    }
    assert!(with_secret >= 6, "the golden entries no longer contain the secrets that this test searches for");
}

/// Whether the value has user data or an unattend file, at any depth, that is not masked.
fn has_document(value: &impl std::fmt::Debug) -> bool {
    let text = format!("{value:?}");
    let is_unmasked = |rest: &str| !rest.starts_with('"') && !rest.starts_with("******\"");
    ["user_data: Some(\"", "unattend: \""].iter().any(|field| text.split(field).skip(1).any(is_unmasked))
}

#[test]
fn no_entry_or_event_keeps_user_data_or_an_unattend_file() {
    let mut with_document = [0, 0];
    for (name, bytes) in golden("entries.tsv") {
        let entry: StateEntry = codec::decode(&bytes).unwrap();
        with_document[0] += usize::from(has_document(&entry));
        assert!(!has_document(&entry.redacted()), "{name}");
    }
    for (name, bytes) in golden("events.tsv") {
        let event = Event::decode(&codec::decode(&bytes).unwrap()).unwrap();
        with_document[1] += usize::from(has_document(&event));
        assert!(!has_document(&event.redacted()), "{name}");
    }
    assert!(with_document[0] > 0 && with_document[1] > 0, "the golden values no longer contain documents");
}

#[test]
fn the_event_stream_has_no_secret() {
    let mut with_secret = 0;
    for (name, bytes) in golden("events.tsv") {
        let event = Event::decode(&codec::decode(&bytes).unwrap()).unwrap();
        assert!(!has_secret(&event.clone().redacted().encode().payload), "{name} keeps a secret");
        let batch = Batch {
            previous: Head::default(),
            stamp: Stamp::default(),
            actor: Actor::JoiningHost,
            origin: HostId(1),
            idempotency: None,
            created: None,
            events: vec![event],
        };
        assert_no_secret_in_json(&name, &EventView::of_batch(SiteId::default(), &batch));
        with_secret += usize::from(has_secret(&bytes));
    }
    assert!(with_secret >= 7, "the golden events no longer contain the secrets that this test searches for");
}

#[test]
fn rows_state_items_and_differences_have_no_secret() {
    let mut fold = Fold::default();
    golden("entries.tsv").iter().for_each(|(_, bytes)| fold.state.restore(codec::decode(bytes).unwrap()));
    // The views of a host include its fence devices only if both have the same key.
    let devices = fold.state.fence_devices.values().next().unwrap().clone();
    let hosts: Vec<HostId> = fold.state.hosts.iter().map(|(id, _)| *id).collect();
    hosts.into_iter().for_each(|host| fold.state.fence_devices.insert(host, devices.clone()));

    assert_no_secret_in_json("state items", &StateItem::all(&fold.state, Seq(1)).collect::<Vec<_>>());
    assert_no_secret_in_json("differences", &DiffView::of(&Fold::default(), &fold));
    let scene = RowInputs { fold: Arc::new(fold), ..RowInputs::default() };
    assert_no_secret_in_json("rows", &Rows::snapshot_chunks(&scene).collect::<Vec<_>>());
}

#[test]
fn a_credential_that_an_earlier_release_stored_as_an_option_is_hidden() {
    let options = [("community", "private"), ("hexadecimal-kg", "00ff"), ("ip", "192.0.2.1")];
    let mut device = statemachine::state::FenceDevice {
        name: "pdu".to_owned(),
        agent: "fence_apc_snmp".to_owned(),
        options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        secrets: [].into(),
        order: 1,
    };
    device.redact();
    assert_eq!(device.options.into_values().collect::<Vec<_>>(), ["192.0.2.1"]);
    assert_eq!(device.secrets.into_keys().collect::<Vec<_>>(), ["community", "hexadecimal-kg"]);
}
