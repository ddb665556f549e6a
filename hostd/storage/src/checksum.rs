//! Checksums of a disk's guest-visible data, read from the storage with direct I/O.

use std::ops::Range;

use aws_lc_rs::digest;
use data_encoding::HEXLOWER;

use crate::disk_io::ChainReader;
use crate::volumes::Layer;
use crate::{Result, direct};

const CHUNK_BYTES: u64 = 4 << 20;
/// The data that is read between two calls of `proceed`.
const CANCEL_CHECK_INTERVAL_BYTES: u64 = 64 << 20;
/// ovirt-imageio shortens BLAKE2b to this.
const BLAKE2B_BYTES: usize = 32;
const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Blake2b,
    Sha1,
    Sha256,
}

enum Hasher {
    Blake2b(blake2b_simd::State),
    Sha(digest::Context),
}

impl Algorithm {
    pub fn parse(name: &str) -> Option<Algorithm> {
        match name {
            "blake2b" => Some(Algorithm::Blake2b),
            "sha1" => Some(Algorithm::Sha1),
            "sha256" => Some(Algorithm::Sha256),
            _ => None,
        }
    }

    fn hasher(self) -> Hasher {
        match self {
            Algorithm::Blake2b => Hasher::Blake2b(blake2b_simd::Params::new().hash_length(BLAKE2B_BYTES).to_state()),
            Algorithm::Sha1 => Hasher::Sha(digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY)),
            Algorithm::Sha256 => Hasher::Sha(digest::Context::new(&digest::SHA256)),
        }
    }

    fn digest(self, data: &[u8]) -> Vec<u8> {
        let mut hasher = self.hasher();
        hasher.update(data);
        hasher.finish()
    }
}

impl Hasher {
    fn update(&mut self, data: &[u8]) {
        match self {
            Hasher::Blake2b(state) => {
                state.update(data);
            }
            Hasher::Sha(context) => context.update(data),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Hasher::Blake2b(state) => state.finalize().as_bytes().to_vec(),
            Hasher::Sha(context) => context.finish().as_ref().to_vec(),
        }
    }
}

/// Reads through a [`ChainReader`], and stops when `proceed` fails.
struct CancellableReader<'a> {
    reader: ChainReader,
    check_canceled: &'a mut dyn FnMut() -> Result,
    bytes_since_check: u64,
}

impl CancellableReader<'_> {
    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> Result {
        self.bytes_since_check += buffer.len() as u64;
        if self.bytes_since_check >= CANCEL_CHECK_INTERVAL_BYTES {
            self.bytes_since_check = 0;
            (self.check_canceled)()?;
        }
        self.reader.read_at(offset, buffer)
    }
}

/// The SHA-256 of the concatenated `ranges`, in hexadecimal. Only the parts of the disk with a range are mapped, so
/// ranges should ascend.
pub fn hash_ranges(
    chain: &[Layer],
    size_bytes: u64,
    ranges: &[Range<u64>],
    check_canceled: &mut dyn FnMut() -> Result,
) -> Result<String> {
    let mut reader = CancellableReader {
        reader: ChainReader::open_without_scan(chain, size_bytes)?,
        check_canceled,
        bytes_since_check: 0,
    };
    let (mut hasher, mut memory) = (Algorithm::Sha256.hasher(), Vec::new());
    let buffer = direct::aligned_buffer(&mut memory, CHUNK_BYTES as usize);
    for range in ranges {
        for offset in range.clone().step_by(CHUNK_BYTES as usize) {
            let chunk = &mut buffer[..CHUNK_BYTES.min(range.end - offset) as usize];
            reader.read_at(offset, chunk)?;
            hasher.update(chunk);
        }
    }
    Ok(HEXLOWER.encode(&hasher.finish()))
}

/// The checksum of ovirt-imageio for the first `length` bytes, in hexadecimal: the digest of the digests of all blocks.
pub fn hash_blocks(
    chain: &[Layer],
    length: u64,
    algorithm: Algorithm,
    block_bytes: u64,
    check_canceled: &mut dyn FnMut() -> Result,
) -> Result<String> {
    let mut reader = ChainReader::open(chain, length.next_multiple_of(SECTOR_BYTES), 0)?;
    let mut data_ranges = std::mem::take(&mut reader.data_ranges).into_iter().peekable();
    let mut reader = CancellableReader { reader, check_canceled, bytes_since_check: 0 };
    let (zeros, mut memory) = (vec![0; block_bytes as usize], Vec::new());
    let buffer = direct::aligned_buffer(&mut memory, zeros.len());
    let (mut hasher, zero_digest) = (algorithm.hasher(), algorithm.digest(&zeros));
    for offset in (0..length).step_by(zeros.len()) {
        let block = &mut buffer[..block_bytes.min(length - offset) as usize];
        while data_ranges.next_if(|range| range.end <= offset).is_some() {}
        let is_hole =
            block.len() == zeros.len() && data_ranges.peek().is_none_or(|range| range.start >= offset + block_bytes);
        if !is_hole {
            reader.read_at(offset, block)?;
        }
        match is_hole || *block == zeros[..] {
            true => hasher.update(&zero_digest),
            false => hasher.update(&algorithm.digest(block)),
        }
    }
    Ok(HEXLOWER.encode(&hasher.finish()))
}
