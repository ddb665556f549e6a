//! Shared code of the fuzz targets: inputs as lists of tagged pieces, a small test site, and corpus samples.
//!
//! Checksums and chain hashes reject random bytes early, so the targets compute valid ones to reach the code behind
//! them. Each target also uses the raw input, to test the checksum itself.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod disk;
pub mod fields;
pub mod guest;
#[cfg(feature = "hosts")]
pub mod log;
pub mod machine;
pub mod pieces;
pub mod qcow2;
pub mod recorder;
pub mod saved;
#[cfg(feature = "hosts")]
pub mod site;
pub mod states;

pub use self::fields::Fields;
pub use self::pieces::{Pieces, joined};

use std::path::{Path, PathBuf};

use statemachine::codec::{self, RecordKind};

/// Wraps a payload in a record, truncating it to the maximum size.
pub fn sealed(kind: RecordKind, payload: &[u8]) -> Vec<u8> {
    codec::seal(kind, &payload[..payload.len().min(codec::MAX_PAYLOAD)])
}

/// The payload of a valid record.
pub fn payload(record: &[u8]) -> &[u8] {
    &record[codec::HEADER_LEN..]
}

/// Writes samples to libFuzzer's corpus directory, so that fuzzing starts from valid input and a format change leaves
/// no stale files. Writes nothing when reproducing a single input.
pub fn keep_samples(samples: &[Vec<u8>]) {
    let arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with('-'));
    let Some(corpus) = arguments.map(PathBuf::from).find(|path| path.is_dir()) else { return };
    for (number, sample) in samples.iter().enumerate() {
        write_sample(&corpus, number, sample);
    }
}

fn write_sample(corpus: &Path, number: usize, sample: &[u8]) {
    let path = corpus.join(format!("sample-{number:02}"));
    std::fs::write(&path, sample).unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}
