//! Fuzzes untrusted qcow2 images, which must either work or be rejected with an error.
//!
//! The input mutates a small valid image piece by piece, then runs I/O on it.
#![no_main]

use fuzz::qcow2::{self, CLUSTER, put};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::block::qcow2::exercise::{Step, exercise, open_bytes};

/// Overwrites bytes: offset, data.
const BYTES: u8 = 0;
/// An 8-byte table entry: position, flags, target cluster.
const ENTRY: u8 = 1;
/// A refcount: cluster, value.
const REFCOUNT: u8 = 2;
/// Sets the file length.
const LENGTH: u8 = 3;
/// Replaces the whole file.
const FILE: u8 = 4;
/// A request: kind, offset, length, byte.
const STEP: u8 = 5;
const TAG_COUNT: u8 = 6;

const MAX_FILE_BYTES: usize = 1 << 16;
const MAX_STEPS: usize = 32;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let (mut image, mut steps) = (qcow2::image(), Vec::new());
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        match tag % TAG_COUNT {
            BYTES => {
                let at = usize::from(fields.u16());
                put(&mut image, at, fields.rest());
            }
            ENTRY => {
                let at = usize::from(fields.u16()) * 8;
                let (flags, cluster) = (u64::from(fields.u8()), u64::from(fields.u16()));
                let (far, low) = (fields.u8() % 56, u64::from(fields.u8()));
                let entry = flags << 56 | (cluster * CLUSTER as u64) << far | low;
                put(&mut image, at, &entry.to_be_bytes());
            }
            REFCOUNT => {
                let at = 2 * CLUSTER + usize::from(fields.u8()) * 2;
                put(&mut image, at, &fields.u16().to_be_bytes());
            }
            LENGTH => image.resize(usize::from(fields.u16()).min(MAX_FILE_BYTES), 0),
            FILE => image = fields.bytes(MAX_FILE_BYTES).to_vec(),
            _ if steps.len() < MAX_STEPS => steps.push(step(fields)),
            _ => {}
        }
    }
    let before = open_bytes(&image).map(|image| image.bytes()).ok();
    let done = exercise(&image, &steps);
    assert_eq!(done.is_ok(), before.is_some(), "an image opens each time, or never");
});

fn step(mut fields: Fields) -> Step {
    let (kind, offset, len, byte) = (fields.u8(), u64::from(fields.u16()), u32::from(fields.u16()), fields.u8());
    match kind % 6 {
        0 | 1 => Step::Read { offset, len },
        2 => Step::Write { offset, len, byte },
        3 => Step::Zero { offset, len, unmap: byte & 1 != 0 },
        4 => Step::Discard { offset, len },
        _ => Step::Flush,
    }
}

fn samples() -> Vec<Vec<u8>> {
    let step = |kind: u8, offset: u16, len: u16| {
        let mut body = vec![kind];
        body.extend(offset.to_le_bytes());
        body.extend(len.to_le_bytes());
        body.push(7);
        (STEP, body)
    };
    let steps: Vec<_> =
        (0..6).flat_map(|kind| [step(kind, 0, 1024), step(kind, 8192, 512), step(kind, 512, 4096)]).collect();
    let sample_with = |prefix: &[(u8, Vec<u8>)]| {
        let pieces: Vec<_> = prefix.iter().chain(&steps).collect();
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    let entry = |at: u16, flags: u8, cluster: u8| (ENTRY, [&at.to_le_bytes()[..], &[flags, cluster, 0, 0, 0]].concat());
    let l2 = (4 * CLUSTER / 8) as u16;
    vec![
        sample_with(&[]),
        sample_with(&[(LENGTH, 8192u16.to_le_bytes().to_vec())]),
        // Data in two more places, one of them compressed, one of zeros.
        sample_with(&[
            entry(l2 + 1, 0x80, 5),
            entry(l2 + 2, 0x40, 5),
            (ENTRY, vec![(l2 + 3) as u8, 0, 0x80, 5, 0, 0, 1]),
        ]),
        sample_with(&[(BYTES, [&24u16.to_le_bytes()[..], &(1u64 << 30).to_be_bytes()].concat())]),
        joined([(FILE, qcow2::image().as_slice()), (STEP, &[2, 0, 0, 0, 4, 9])]),
    ]
}
