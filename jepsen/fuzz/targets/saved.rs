//! Fuzzes the device states of a saved guest. Each state is either rejected with an error, or restored and saved again
//! unchanged.
//!
//! The input mutates values in the states of a fixture, and bytes of the enclosing file.
#![no_main]

use std::collections::BTreeMap;
use std::sync::OnceLock;

use fuzz::machine::Machine;
use fuzz::saved::{change, fixture, frame, here, layout, preamble};
use fuzz::{Fields, Pieces, joined, states, write_samples};
use libfuzzer_sys::fuzz_target;
use serde_json::Value;
use vmm::pci::PciFunction;
use vmm::saved::header::Header;
use vmm::saved::payload::{Payload, PayloadKind};
use vmm::saved::stream::{Item, SaveStreamReader};

const DRIVER_FEATURE_SELECT: u64 = 8;
const DRIVER_FEATURE: u64 = 12;
const DEVICE_STATUS: u64 = 20;
const QUEUE_ENABLE: u64 = 28;
const QUEUE_DESC: u64 = 32;
const QUEUE_DRIVER: u64 = 40;
const QUEUE_DEVICE: u64 = 48;
const STATUS_AFTER_DRIVER: u8 = 3;
const STATUS_AFTER_FEATURES_OK: u8 = 11;
const STATUS_AFTER_DRIVER_OK: u8 = 15;
const HEADER_FRAME: u32 = 1;
const STATE_FRAME: u32 = 4;
const END_FRAME: u32 = 5;

/// A value of a state: which state, which value, how it changes.
const CHANGE: u8 = 0;
/// The file ends here.
const TRUNCATE: u8 = 1;
/// Bytes of the file: where, which.
const OVERWRITE: u8 = 2;
const TAG_COUNT: u8 = 3;

/// What can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Component {
    Header,
    Payload(PayloadKind),
    Disk,
    Nic,
    Console,
    Watchdog,
    Balloon,
}

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let (all, mut changed, mut damage) = (subjects(), BTreeMap::new(), Vec::new());
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        if tag % TAG_COUNT == CHANGE {
            let (subject, state) = &all[usize::from(fields.u8()) % all.len()];
            change(changed.entry(*subject).or_insert_with(|| state.clone()), fields);
        } else {
            damage.push((tag % TAG_COUNT, body));
        }
    }
    for (subject, state) in &changed {
        restore(*subject, state);
    }
    if !damage.is_empty() {
        read_saved_guest(&damaged_file(&changed, &damage));
    }
});

/// The valid initial state of every subject.
fn subjects() -> &'static [(Component, Value)] {
    static SUBJECTS: OnceLock<Vec<(Component, Value)>> = OnceLock::new();
    SUBJECTS.get_or_init(|| {
        let header = serde_json::to_value(&fixture().header).expect("a header is JSON");
        let mut subjects = vec![(Component::Header, header)];
        let non_pci_payloads = fixture().payloads.iter().filter(|payload| payload.kind != PayloadKind::Pci);
        subjects.extend(non_pci_payloads.map(|payload| (Component::Payload(payload.kind), payload.data.clone())));
        let machine = Machine::new(&[0, 1]);
        for slot in [0, fuzz::machine::FIXED_SLOT] {
            start_driver(&*machine.functions[&slot]);
        }
        let pci = serde_json::to_value(machine.save()).expect("a state is JSON");
        subjects.extend([
            (Component::Payload(PayloadKind::Pci), pci),
            (Component::Disk, states::disk()),
            (Component::Nic, states::nic()),
            (Component::Console, states::console()),
            (Component::Watchdog, states::watchdog_state()),
            (Component::Balloon, states::balloon()),
        ]);
        for (subject, state) in &subjects {
            assert!(restore(*subject, state), "{subject:?} is what it was saved as");
        }
        subjects
    })
}

/// Negotiates features and sets up one queue.
fn start_driver(function: &dyn PciFunction) {
    let write = |offset: u64, bytes: &[u8]| function.bar_write(0, offset, bytes);
    write(DEVICE_STATUS, &[STATUS_AFTER_DRIVER]);
    write(DRIVER_FEATURE_SELECT, &1u32.to_le_bytes());
    write(DRIVER_FEATURE, &1u32.to_le_bytes());
    write(DEVICE_STATUS, &[STATUS_AFTER_FEATURES_OK]);
    for (field, part) in [(QUEUE_DESC, 0x1000u64), (QUEUE_DRIVER, 0x2000), (QUEUE_DEVICE, 0x3000)] {
        write(field, &part.to_le_bytes());
    }
    write(QUEUE_ENABLE, &1u16.to_le_bytes());
    write(DEVICE_STATUS, &[STATUS_AFTER_DRIVER_OK]);
}

/// Returns true if the state is accepted.
fn restore(subject: Component, state: &Value) -> bool {
    match subject {
        Component::Header => {
            let Ok(header) = Header::decode(state.to_string().as_bytes()) else { return false };
            assert_eq!(
                Header::decode(&header.encode()).ok().as_ref(),
                Some(&header),
                "a header survives being written"
            );
            header.check(&here()).is_ok()
        }
        Component::Payload(PayloadKind::Pci) => pci(state),
        Component::Payload(kind) => states::payload(kind, state),
        Component::Disk => states::restore_disk(state),
        Component::Nic => states::restore_nic(state),
        Component::Console => states::restore_console(state),
        Component::Watchdog => states::restore_watchdog(state),
        Component::Balloon => states::restore_balloon(state),
    }
}

fn pci(state: &Value) -> bool {
    let Ok(saved) = serde_json::from_value(state.clone()) else { return false };
    let Ok(mut machine) = Machine::new(&[0, 1]).restore_copy(saved) else { return false };
    machine.check();
    let saved = machine.save();
    let restored = machine.restore_copy(saved.clone()).expect("a saved state can be restored");
    assert_eq!(restored.save(), saved, "a restored state is saved unchanged");
    true
}

/// Builds the file with the mutated states, then corrupts its bytes.
fn damaged_file(changed_states: &BTreeMap<Component, Value>, damage: &[(u8, &[u8])]) -> Vec<u8> {
    let header = changed_states.get(&Component::Header).map(|header| header.to_string().into_bytes());
    let mut file = preamble();
    file.extend(frame(HEADER_FRAME, 0, &header.unwrap_or_else(|| fixture().header.encode())));
    let mut sequence = 1;
    for payload in &fixture().payloads {
        let data = changed_states.get(&Component::Payload(payload.kind)).unwrap_or(&payload.data).clone();
        let payload = Payload { data, ..payload.clone() };
        file.extend(frame(STATE_FRAME, sequence, &serde_json::to_vec(&payload).expect("a state is JSON")));
        sequence += 1;
    }
    file.extend(frame(END_FRAME, sequence, &[0; 16]));
    for (tag, body) in damage {
        let mut fields = Fields(body);
        let offset = usize::try_from(fields.u32()).unwrap_or(usize::MAX) % file.len().max(1);
        if *tag == TRUNCATE {
            file.truncate(offset);
        } else {
            for (byte, new_byte) in file.iter_mut().skip(offset).zip(fields.rest()) {
                *byte = *new_byte;
            }
        }
    }
    file
}

/// Reads a file to its end, if it has one.
fn read_saved_guest(file: &[u8]) -> Option<()> {
    let (header, mut reader) = SaveStreamReader::start(file).ok()?;
    header.check(&here()).ok()?;
    reader.accept(&layout(&header));
    loop {
        match reader.next_item().ok()? {
            Item::State(payload) => drop(states::payload(payload.kind, &payload.data)),
            Item::End => break,
            Item::Pages { .. } | Item::Zeros { .. } => {}
        }
    }
    reader.check_no_trailing_data().ok()
}

fn samples() -> Vec<Vec<u8>> {
    let all_subjects = subjects();
    // One mutation per sample, because a state with several rarely decodes and so never reaches its device.
    let sample = |subject: u8, mutation: u8| joined([(CHANGE, &[subject, mutation * 7, 0, mutation, 1, 0, 3][..])]);
    let mut samples: Vec<Vec<u8>> = (0..all_subjects.len() as u8)
        .flat_map(|subject| (0..12).map(move |mutation| sample(subject, mutation)))
        .collect();
    samples.push(joined([(TRUNCATE, &[0, 1, 0, 0][..])]));
    samples.push(joined([(OVERWRITE, &[30, 0, 0, 0, 7, 7][..])]));
    samples.push(joined([(CHANGE, &[2, 1, 0, 4, 9][..]), (OVERWRITE, &[0, 0, 0, 0][..])]));
    samples
}
