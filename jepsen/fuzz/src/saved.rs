//! Helpers for saved guests: a parsed fixture, frames with valid checksums, and mutation of single values in a device
//! state.

use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use vmm::machine::layout::Layout;
use vmm::saved::frame::FrameWriter;
use vmm::saved::header::{Destination, Header};
use vmm::saved::payload::Payload;
use vmm::saved::stream::{Item, SaveStreamReader};

use crate::fields::Fields;

const SET_UNSIGNED: u8 = 4;
const SET_SIGNED: u8 = 5;
const SET_POWER_OF_TWO: u8 = 6;
const SET_LOW_BITS: u8 = 7;
const RESIZE_ARRAY: u8 = 8;
const COPY_ELEMENT: u8 = 9;
const REMOVE_KEY: u8 = 10;
const PATCH_BASE64: u8 = 11;
const SET_BOOL: u8 = 12;
const SET_NULL: u8 = 13;
const SET_STRING: u8 = 14;
const MUTATION_COUNT: u8 = 16;

/// Smaller than any real guest, so that all memory can be compared.
pub const MEMORY_BYTES: u64 = 256 << 10;
const PAGES_FRAME_KIND: u32 = 6;

/// The fixture of the VMM's tests, which has every device.
static FIXTURE_FILE: &[u8] = include_bytes!("../../../vmm/tests/fixtures/saved/format-1.saved");

pub struct Fixture {
    /// The fixture's header, with reduced memory.
    pub header: Header,
    pub payloads: Vec<Payload>,
}

pub fn fixture() -> &'static Fixture {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    FIXTURE.get_or_init(|| {
        let (mut header, mut reader) = SaveStreamReader::start(FIXTURE_FILE).expect("a saved guest");
        reader.accept(&layout(&header));
        let mut payloads = Vec::new();
        loop {
            match reader.next_item().expect("a saved guest") {
                Item::State(payload) => payloads.push(payload),
                Item::End => break,
                _ => {}
            }
        }
        header.shape.memory_bytes = MEMORY_BYTES;
        header.shape.max_memory_bytes = MEMORY_BYTES;
        Fixture { header, payloads }
    })
}

pub fn layout(header: &Header) -> Layout {
    Layout::new(header.shape.memory_bytes, header.shape.max_memory_bytes)
}

/// A host on which the fixture's guest can run.
pub fn here() -> Destination {
    let Header { shape, host, cpuid, tsc_khz, .. } = fixture().header.clone();
    Destination { shape, host, cpuid, tsc_khz, scales_tsc: false }
}

/// The first bytes of a stream.
pub fn preamble() -> Vec<u8> {
    FrameWriter::new(Vec::new()).expect("memory takes it").into_inner()
}

/// A frame of any kind and body, with a valid checksum.
pub fn frame(kind: u32, sequence: u32, body: &[u8]) -> Vec<u8> {
    frame_with_payload(kind, sequence, body, &[])
}

/// A page frame with valid checksums.
pub fn pages_frame(sequence: u32, run: [u64; 2], pages: &[u8]) -> Vec<u8> {
    let checksum = xxhash_rust::xxh64::xxh64(pages, 0);
    let head: Vec<u8> = [run[0], run[1], checksum].into_iter().flat_map(u64::to_le_bytes).collect();
    frame_with_payload(PAGES_FRAME_KIND, sequence, &head, pages)
}

/// The frame checksum covers `body`, but not `rest`.
fn frame_with_payload(kind: u32, sequence: u32, body: &[u8], rest: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend(kind.to_le_bytes());
    frame.extend(sequence.to_le_bytes());
    frame.extend(((body.len() + rest.len()) as u32).to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&frame), body);
    frame.extend(checksum.to_le_bytes());
    frame.extend(body);
    frame.extend(rest);
    frame
}

/// Mutates one value at any depth of a state. The input selects the value, the mutation and the new value.
pub fn change(state: &mut Value, mut fields: Fields) {
    let number = fields.u16();
    let mutation = fields.u8();
    let candidate_count = count(state, mutation).max(1);
    let mut index = usize::from(number) % candidate_count;
    if let Some(value) = nth_candidate(state, mutation, &mut index) {
        mutate_value(value, mutation, fields);
    }
}

/// Whether the mutation applies to this value. Without this filter, arrays would rarely be picked among their elements.
fn accepts_mutation(value: &Value, mutation: u8) -> bool {
    match mutation % MUTATION_COUNT {
        0..SET_UNSIGNED => value.is_number() || value.is_string(),
        RESIZE_ARRAY | COPY_ELEMENT => value.is_array(),
        REMOVE_KEY => value.is_object(),
        PATCH_BASE64 => value.is_string(),
        _ => true,
    }
}

/// Counts the values, recursively, to which the mutation applies.
fn count(value: &Value, mutation: u8) -> usize {
    let inner: usize = match value {
        Value::Array(values) => values.iter().map(|value| count(value, mutation)).sum(),
        Value::Object(values) => values.values().map(|value| count(value, mutation)).sum(),
        _ => 0,
    };
    inner + usize::from(accepts_mutation(value, mutation))
}

fn nth_candidate<'a>(value: &'a mut Value, mutation: u8, remaining: &mut usize) -> Option<&'a mut Value> {
    if accepts_mutation(value, mutation) {
        if *remaining == 0 {
            return Some(value);
        }
        *remaining -= 1;
    }
    match value {
        Value::Array(values) => values.iter_mut().find_map(|value| nth_candidate(value, mutation, remaining)),
        Value::Object(values) => values.values_mut().find_map(|value| nth_candidate(value, mutation, remaining)),
        _ => None,
    }
}

fn mutate_value(value: &mut Value, mutation: u8, mut fields: Fields) {
    match (mutation % MUTATION_COUNT, &mut *value) {
        // A nearby number; the arms below produce boundary values.
        (0..SET_UNSIGNED, Value::Number(number)) => {
            let delta = i64::from(fields.u8() as i8);
            *value = number.as_i64().map_or(Value::from(delta), |number| Value::from(number.wrapping_add(delta)));
        }
        (SET_UNSIGNED, _) => *value = Value::from(fields.u64()),
        (SET_SIGNED, _) => *value = Value::from(fields.u64() as i64),
        (SET_POWER_OF_TWO, _) => *value = Value::from(1u64 << (fields.u8() % 64)),
        (SET_LOW_BITS, _) => *value = Value::from(u64::MAX >> (fields.u8() % 64)),
        (RESIZE_ARRAY, Value::Array(values)) => {
            let count = usize::from(fields.u16()).min(4096);
            let last = values.last().cloned().unwrap_or(Value::from(0));
            values.resize(count, last);
        }
        (COPY_ELEMENT, Value::Array(values)) if !values.is_empty() => {
            let (from, to) = (usize::from(fields.u8()) % values.len(), usize::from(fields.u8()) % values.len());
            values[to] = values[from].clone();
        }
        (REMOVE_KEY, Value::Object(values)) => {
            let key = values.keys().nth(usize::from(fields.u8()) % values.len().max(1)).cloned();
            key.map(|key| values.remove(&key));
        }
        // Base64 data: overwrite some of the bytes.
        (0..SET_BOOL, Value::String(text)) => {
            let mut bytes = STANDARD.decode(&*text).unwrap_or_default();
            let at = usize::from(fields.u16());
            for (byte, new_byte) in bytes.iter_mut().skip(at).zip(fields.rest()) {
                *byte = *new_byte;
            }
            *text = STANDARD.encode(bytes);
        }
        (SET_BOOL, _) => *value = Value::Bool(fields.u8() & 1 != 0),
        (SET_NULL, _) => *value = Value::Null,
        (SET_STRING, _) => *value = Value::from(String::from_utf8_lossy(fields.rest()).into_owned()),
        _ => {
            if let Ok(parsed) = serde_json::from_slice(fields.rest()) {
                *value = parsed;
            }
        }
    }
}
