//! Shared code of the fuzz targets: inputs as lists of tagged pieces, a small test site, and corpus samples.
//!
//! Checksums and chain hashes reject random bytes early, so the targets compute valid ones to reach the code behind
//! them. Each target also uses the raw input, to test the checksum itself.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

#[cfg(feature = "vmm")]
pub mod disk;
pub mod fields;
#[cfg(feature = "vmm")]
pub mod guest;
#[cfg(feature = "parsers")]
pub mod import;
#[cfg(feature = "hosts")]
pub mod log;
#[cfg(feature = "vmm")]
pub mod machine;
pub mod pieces;
#[cfg(feature = "vmm")]
pub mod qcow2;
#[cfg(feature = "vmm")]
pub mod recorder;
#[cfg(feature = "vmm")]
pub mod saved;
#[cfg(feature = "hosts")]
pub mod site;
#[cfg(feature = "vmm")]
pub mod states;
pub mod text;

pub use self::fields::Fields;
pub use self::pieces::{Pieces, joined};

use std::path::{Path, PathBuf};

#[cfg(feature = "hosts")]
use statemachine::codec::{self, RecordKind};

/// Wraps a payload in a record, truncating it to the maximum size.
#[cfg(feature = "hosts")]
pub fn sealed(kind: RecordKind, payload: &[u8]) -> Vec<u8> {
    codec::frame_record(kind, &payload[..payload.len().min(codec::MAX_PAYLOAD)])
}

/// The payload of a valid record.
#[cfg(feature = "hosts")]
pub fn payload(record: &[u8]) -> &[u8] {
    &record[codec::HEADER_LEN..]
}

/// Writes samples to libFuzzer's corpus directory, so that fuzzing starts from valid input and a format change leaves
/// no stale files. Writes nothing when reproducing a single input.
pub fn write_samples(samples: &[Vec<u8>]) {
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

/// Like [`write_samples`], but fails for a sample that the parser no longer accepts, which would cost coverage
/// unnoticed.
pub fn write_accepted_samples(samples: &[impl AsRef<[u8]>], is_accepted: fn(&[u8]) -> bool) {
    let samples: Vec<_> = samples.iter().map(|sample| sample.as_ref().to_vec()).collect();
    write_samples(&samples);
    for (number, sample) in samples.iter().enumerate() {
        assert!(is_accepted(sample), "the parser rejects sample {number}; update the sample");
    }
}
