//! What the disk must contain: a byte array, and the sectors that a discard has left undecided.

use std::ops::Range;
use std::sync::LazyLock;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const SECTOR: usize = 512;

/// Compressible to about half its size. The length is a prime, so that no two sectors of a disk are equal.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut noise = vec![0; 65_537];
    StdRng::seed_from_u64(0).fill_bytes(&mut noise);
    noise.iter().map(|byte| byte & 0x0f | 0x40).collect()
});

/// Data for a write. Each sector starts with `tag` and its own offset, so that misplaced data shows its origin.
pub(super) fn pattern(tag: usize, range: Range<usize>) -> Vec<u8> {
    let mut data = Vec::with_capacity(range.len());
    for offset in range.step_by(SECTOR) {
        let label = format!("#{tag} at {offset:#x};");
        data.extend_from_slice(label.as_bytes());
        data.extend_from_slice(&NOISE[(offset + tag) % (NOISE.len() - SECTOR)..][..SECTOR - label.len()]);
    }
    data
}

pub(super) struct Content {
    bytes: Vec<u8>,
    /// A discarded sector reads as before or as zeros. The first read decides, until the next change.
    discarded: Vec<bool>,
}

impl Content {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        Self { discarded: vec![false; bytes.len() / SECTOR], bytes }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Valid only if every discarded sector has been read since.
    pub(super) fn bytes(&self) -> &[u8] {
        assert!(!self.discarded.contains(&true), "a discarded sector has not been read");
        &self.bytes
    }

    pub(super) fn grow(&mut self, len: usize) {
        self.bytes.extend_from_slice(&vec![0; len - self.bytes.len()]);
        self.discarded.resize(len / SECTOR, false);
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        self.bytes[offset..][..data.len()].copy_from_slice(data);
        self.discarded[offset / SECTOR..][..data.len() / SECTOR].fill(false);
    }

    pub(super) fn discard(&mut self, range: Range<usize>) {
        self.discarded[range.start / SECTOR..range.end / SECTOR].fill(true);
    }

    /// Compares the result of a read. The error describes the wrong sectors.
    pub(super) fn check(&mut self, offset: usize, data: &[u8]) -> Result<(), String> {
        let mut wrong = Vec::new();
        for (at, found) in (offset..).step_by(SECTOR).zip(data.chunks(SECTOR)) {
            let expected = &mut self.bytes[at..at + SECTOR];
            if std::mem::take(&mut self.discarded[at / SECTOR]) && found == [0; SECTOR] {
                expected.fill(0);
            }
            if found != expected {
                wrong.push(at);
            }
        }
        let (Some(&first), Some(last)) = (wrong.first(), wrong.last()) else { return Ok(()) };
        let (found, expected) = (describe(&data[first - offset..]), describe(&self.bytes[first..]));
        let (count, end) = (wrong.len(), last + SECTOR);
        Err(format!("{count} wrong sectors in {first:#x}..{end:#x}; the first has {found}, expected {expected}"))
    }
}

fn describe(data: &[u8]) -> String {
    if data[..SECTOR] == [0; SECTOR] { "zeros".to_owned() } else { format!("\"{}\"", data[..24].escape_ascii()) }
}
