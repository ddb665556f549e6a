//! The format of a channel: records of guest pages, then an end record. Integers are little-endian.
//!
//! ```text
//! head    kind u32 | pages u32 | guest address u64
//! pages   head | contents
//! zeros   head
//! zstd    head | length u32 | xxh64 u64 of the contents | zstd frame, shorter than the contents
//! end     head with no pages and address 0
//! ```
//!
//! TLS detects corruption, loss and reordering, so a record has no checksum or sequence number. The checksum of
//! compressed pages protects the guest from a bug in the codec. libzstd compresses, but only safe Rust decodes a peer's
//! frames (ADR 47).

use std::io::{BufRead, Write};

use ruzstd::decoding::FrameDecoder;
use vm_memory::{GuestAddress, GuestMemoryBackend};
use vmm_control::channel::Compression;
use xxhash_rust::xxh64::xxh64;
use zstd::zstd_safe::CCtx;

use super::ChannelFailure;
use crate::memory::GuestMemory;
use crate::saved::frame::PAGE_BYTES;
use crate::saved::memory::{put_pages, put_zeros};

/// Maximum of pages per record: 256 KiB, so that the sender's copy stays in the CPU's cache.
pub(super) const MAX_RECORD_PAGES: u64 = 64;
/// Bounds the memory that a zstd frame can make the decoder allocate.
const MAX_WINDOW_BYTES: u64 = 1 << 20;
/// The negative levels store literals as they are, which the decoder needs to outrun a 1 Gbit/s link.
const ZSTD_LEVEL: i32 = -1;
const HEAD_BYTES: usize = 16;
const ZSTD_HEAD_BYTES: usize = 12;

const RECORD_PAGES: u32 = 1;
const RECORD_ZEROS: u32 = 2;
const RECORD_ZSTD: u32 = 3;
const RECORD_END: u32 = 4;

/// Writes records. Each method returns the number of bytes that it wrote.
pub(super) struct RecordWriter<W> {
    out: W,
    compressor: Option<CCtx<'static>>,
    compressed: Vec<u8>,
}

impl<W: Write> RecordWriter<W> {
    pub(crate) fn new(out: W, compression: Compression) -> Self {
        Self { out, compressor: (compression == Compression::Zstd).then(CCtx::create), compressed: Vec::new() }
    }

    /// Writes at most [`MAX_RECORD_PAGES`] whole pages.
    pub(crate) fn pages(&mut self, address: u64, data: &[u8]) -> Result<u64, ChannelFailure> {
        let pages = data.len() as u64 / PAGE_BYTES;
        if let Some(compressor) = &mut self.compressor {
            self.compressed.clear();
            self.compressed.reserve(zstd::zstd_safe::compress_bound(data.len()));
            let frame_bytes = compressor.compress(&mut self.compressed, data, ZSTD_LEVEL);
            if frame_bytes.is_ok_and(|bytes| bytes + ZSTD_HEAD_BYTES < data.len()) {
                let (length, checksum) = ((self.compressed.len() as u32).to_le_bytes(), xxh64(data, 0).to_le_bytes());
                return write(
                    &mut self.out,
                    &[&head(RECORD_ZSTD, pages, address), &length, &checksum, &self.compressed],
                );
            }
        }
        write(&mut self.out, &[&head(RECORD_PAGES, pages, address), data])
    }

    pub(crate) fn zeros(&mut self, address: u64, pages: u64) -> Result<u64, ChannelFailure> {
        write(&mut self.out, &[&head(RECORD_ZEROS, pages, address)])
    }

    pub(crate) fn end(&mut self) -> Result<u64, ChannelFailure> {
        write(&mut self.out, &[&head(RECORD_END, 0, 0)])
    }

    pub(crate) fn flush(&mut self) -> Result<(), ChannelFailure> {
        Ok(self.out.flush()?)
    }
}

fn head(kind: u32, pages: u64, address: u64) -> [u8; HEAD_BYTES] {
    (u128::from(kind) | u128::from(pages as u32) << 32 | u128::from(address) << 64).to_le_bytes()
}

fn write(out: &mut impl Write, parts: &[&[u8]]) -> Result<u64, ChannelFailure> {
    parts.iter().try_for_each(|part| out.write_all(part))?;
    Ok(parts.iter().map(|part| part.len() as u64).sum())
}

fn read<const N: usize>(input: &mut impl BufRead) -> Result<[u8; N], ChannelFailure> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Writes the records of an untrusted peer to guest memory, up to the end record. `count` receives the size of each.
pub fn read_all(
    input: &mut impl BufRead,
    memory: &GuestMemory,
    mut on_bytes: impl FnMut(u64),
) -> Result<(), ChannelFailure> {
    let mut decompressor = None;
    loop {
        let head = u128::from_le_bytes(read(input)?);
        let (kind, pages, address) = (head as u32, (head >> 32) as u32, (head >> 64) as u64);
        let bytes = pages as usize * PAGE_BYTES as usize;
        let is_ram = (1..=MAX_RECORD_PAGES).contains(&pages.into())
            && address.is_multiple_of(PAGE_BYTES)
            && memory.get_slice(GuestAddress(address), bytes).is_ok();
        let body_bytes = match kind {
            RECORD_PAGES if is_ram => read_pages(input, memory, address, bytes).map(|()| bytes)?,
            RECORD_ZEROS if is_ram => put_zeros(memory, address, pages.into()).map(|()| 0)?,
            RECORD_ZSTD if is_ram => {
                decompressor.get_or_insert_with(Decompressor::new).read(input, memory, address, bytes)?
            }
            RECORD_END if (pages, address) == (0, 0) => 0,
            _ => return Err(ChannelFailure::Record { kind, pages, address }),
        };
        on_bytes((HEAD_BYTES + body_bytes) as u64);
        if kind == RECORD_END {
            return Ok(());
        }
    }
}

/// Copies from the reader's own buffer, which saves one copy of all memory.
fn read_pages(
    input: &mut impl BufRead,
    memory: &GuestMemory,
    address: u64,
    bytes: usize,
) -> Result<(), ChannelFailure> {
    let mut copied = 0;
    while copied < bytes {
        let available = input.fill_buf()?;
        let chunk_len = available.len().min(bytes - copied);
        if chunk_len == 0 {
            return Err(ChannelFailure::Closed);
        }
        put_pages(memory, address + copied as u64, &available[..chunk_len])?;
        input.consume(chunk_len);
        copied += chunk_len;
    }
    Ok(())
}

struct Decompressor {
    decoder: FrameDecoder,
    frame: Vec<u8>,
    pages: Vec<u8>,
}

impl Decompressor {
    fn new() -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(MAX_WINDOW_BYTES);
        Self { decoder, frame: Vec::new(), pages: Vec::new() }
    }

    /// Reads the body of a zstd record for `bytes` of memory, and returns the size of that body.
    fn read(
        &mut self,
        input: &mut impl BufRead,
        memory: &GuestMemory,
        address: u64,
        bytes: usize,
    ) -> Result<usize, ChannelFailure> {
        let (length, checksum) = (u32::from_le_bytes(read(input)?) as usize, u64::from_le_bytes(read(input)?));
        if length >= bytes {
            return Err(ChannelFailure::Compressed { address });
        }
        self.frame.resize(length, 0);
        input.read_exact(&mut self.frame)?;
        self.pages.resize(bytes, 0);
        let decoded = self.decoder.decode_all(&self.frame, &mut self.pages);
        if decoded.ok() != Some(bytes) || xxh64(&self.pages, 0) != checksum {
            return Err(ChannelFailure::Compressed { address });
        }
        put_pages(memory, address, &self.pages)?;
        Ok(ZSTD_HEAD_BYTES + length)
    }
}
