//! The body of `/v1/disks/{disk}/frames`: content as consecutive frames, in which zeros take no space.
//!
//! ```text
//!  0  u64  offset in the image or disk; each frame starts where the previous one ends
//!  8  u64  length
//! 16  u32  kind: 0 for zeros, 1 for data
//! 20  u32  CRC-32C of the 20 bytes above and the data
//! 24       for kind 1, `length` bytes of data: at most 4 MiB
//! ```
//!
//! Numbers are big-endian. The receiver verifies a frame before it writes it. The frames of an overwrite ascend,
//! but may leave gaps.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

const OFFSET_FIELD: Range<usize> = 0..8;
const LENGTH_FIELD: Range<usize> = 8..16;
const KIND_FIELD: Range<usize> = 16..CHECKSUM_OFFSET;
const KIND_ZEROS: u64 = 0;
const KIND_DATA: u64 = 1;

pub const DATA_MAX_BYTES: usize = 4 << 20;
/// Shorter runs of zeros are sent as data, to keep writes large. This is also the size of a qcow2 cluster.
pub const ZERO_BLOCK_BYTES: usize = 64 << 10;
/// What `O_DIRECT` requires of addresses, offsets and lengths.
pub const ALIGNMENT: usize = 4096;
/// The alignment of the frames of an overwrite.
pub const SECTOR_BYTES: u64 = 512;

const HEADER_BYTES: usize = 24;
const CHECKSUM_OFFSET: usize = 20;
static ZERO_BLOCK: [u8; ZERO_BLOCK_BYTES] = [0; ZERO_BLOCK_BYTES];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    Zeros(Range<u64>),
    Data { offset: u64, data: Bytes },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the frame at offset {0} has a wrong offset, length or kind")]
    Header(u64),
    #[error("the frame at offset {0} does not match its checksum, so it was damaged in transit")]
    Checksum(u64),
}

impl Frame {
    pub fn range(&self) -> Range<u64> {
        match self {
            Frame::Zeros(range) => range.clone(),
            Frame::Data { offset, data } => *offset..offset + data.len() as u64,
        }
    }

    /// Splits `data`, of at most [`DATA_MAX_BYTES`], into runs of zeros and runs of data.
    pub fn split(offset: u64, data: &Bytes) -> Vec<Frame> {
        let is_zero: Vec<_> = data.chunks(ZERO_BLOCK_BYTES).map(|block| *block == ZERO_BLOCK[..block.len()]).collect();
        let mut end = 0;
        let frames = is_zero.chunk_by(PartialEq::eq).map(|run| {
            let start = end;
            end = data.len().min(start + run.len() * ZERO_BLOCK_BYTES);
            match run[0] {
                true => Frame::Zeros(offset + start as u64..offset + end as u64),
                false => Frame::Data { offset: offset + start as u64, data: data.slice(start..end) },
            }
        });
        frames.collect()
    }

    /// The header, and the data if there is any.
    pub fn encode(self) -> impl Iterator<Item = Bytes> {
        let Range { start, end } = self.range();
        let data = if let Frame::Data { data, .. } = self { Some(data) } else { None };
        let kind = u32::from(data.is_some());
        let mut header = [&start.to_be_bytes()[..], &(end - start).to_be_bytes(), &kind.to_be_bytes()].concat();
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&header), data.as_deref().unwrap_or_default());
        header.extend(checksum.to_be_bytes());
        [header.into()].into_iter().chain(data)
    }
}

/// Aligned buffers for one transfer. They are reused, because faulting in new memory costs more than copying into it.
#[derive(Debug, Clone, Default)]
pub struct BufferPool(Arc<Mutex<Vec<Vec<u8>>>>);

/// Returns to its pool when dropped.
#[derive(Debug)]
pub struct Buffer {
    memory: Vec<u8>,
    range: Range<usize>,
    pool: BufferPool,
}

impl BufferPool {
    /// `len` is at most [`DATA_MAX_BYTES`]. The content is arbitrary.
    pub fn take(&self, len: usize) -> Buffer {
        let recycled = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let memory = recycled.unwrap_or_else(|| vec![0; DATA_MAX_BYTES + ALIGNMENT]);
        let start = memory.as_ptr().align_offset(ALIGNMENT);
        Buffer { memory, range: start..start + len, pool: self.clone() }
    }
}

impl Buffer {
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.range.clone()]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.range.clone()]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool.0.lock().unwrap_or_else(PoisonError::into_inner).push(std::mem::take(&mut self.memory));
    }
}

/// Turns a body, in chunks of any size, into frames whose data is aligned in memory.
#[derive(Debug)]
pub struct Decoder {
    pool: BufferPool,
    /// Where the frame that is being read starts.
    offset: u64,
    is_unframed: bool,
    allows_gaps: bool,
    header: Vec<u8>,
    /// With the number of bytes that have arrived.
    partial_data: Option<(Buffer, usize)>,
    checksum: u32,
}

impl Decoder {
    pub fn new(offset: u64) -> Decoder {
        let (pool, header) = (BufferPool::default(), Vec::new());
        Decoder { pool, offset, is_unframed: false, allows_gaps: false, header, partial_data: None, checksum: 0 }
    }

    /// For frames that ascend, but need not be consecutive.
    pub fn with_gaps() -> Decoder {
        Decoder { allows_gaps: true, ..Decoder::new(0) }
    }

    /// Whether a body that ends here is truncated.
    pub fn is_within_frame(&self) -> bool {
        !self.header.is_empty()
    }

    /// For a body that is the content itself, without headers and checksums.
    pub fn unframed(offset: u64) -> Decoder {
        Decoder { is_unframed: true, ..Decoder::new(offset) }
    }

    /// Appends the frames that `chunk` completes. Those before an error are valid.
    pub fn push(&mut self, mut chunk: &[u8], frames: &mut Vec<Frame>) -> Result<(), FrameError> {
        while !chunk.is_empty() {
            let consumed_bytes = match &mut self.partial_data {
                Some((buffer, filled)) => {
                    let len = chunk.len().min(buffer.range.len() - *filled);
                    buffer.as_mut()[*filled..*filled + len].copy_from_slice(&chunk[..len]);
                    *filled += len;
                    if !self.is_unframed {
                        self.checksum = crc32c::crc32c_append(self.checksum, &chunk[..len]);
                    }
                    if *filled == buffer.range.len() {
                        self.finish_data(frames)?;
                    }
                    len
                }
                None if self.is_unframed => {
                    // After an odd offset, the next frame is aligned again.
                    self.partial_data = Some((self.pool.take(DATA_MAX_BYTES - self.offset as usize % ALIGNMENT), 0));
                    0
                }
                None => {
                    let len = chunk.len().min(HEADER_BYTES - self.header.len());
                    self.header.extend_from_slice(&chunk[..len]);
                    if self.header.len() == HEADER_BYTES {
                        self.finish_header(frames)?;
                    }
                    len
                }
            };
            chunk = &chunk[consumed_bytes..];
        }
        Ok(())
    }

    /// Appends what has arrived of a plain body. A part of a frame cannot be verified, and stays.
    pub fn flush(&mut self, frames: &mut Vec<Frame>) {
        if let Some((buffer, filled)) = self.partial_data.take_if(|_| self.is_unframed) {
            frames.extend(Frame::split(self.offset, &buffer.freeze().slice(..filled)));
            self.offset += filled as u64;
        }
    }

    fn header_field(&self, range: Range<usize>) -> u64 {
        self.header[range].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    fn finish_header(&mut self, frames: &mut Vec<Frame>) -> Result<(), FrameError> {
        let (offset, len, kind) =
            (self.header_field(OFFSET_FIELD), self.header_field(LENGTH_FIELD), self.header_field(KIND_FIELD));
        self.checksum = crc32c::crc32c(&self.header[..CHECKSUM_OFFSET]);
        if self.allows_gaps {
            self.offset = self.offset.max(offset);
        }
        match (kind, offset.checked_add(len).filter(|_| offset == self.offset && len > 0)) {
            (KIND_ZEROS, Some(end)) => frames.push(self.verify_frame(Frame::Zeros(offset..end))?),
            (KIND_DATA, Some(_)) if len <= DATA_MAX_BYTES as u64 => {
                self.partial_data = Some((self.pool.take(len as usize), 0))
            }
            _ => return Err(FrameError::Header(self.offset)),
        }
        Ok(())
    }

    fn finish_data(&mut self, frames: &mut Vec<Frame>) -> Result<(), FrameError> {
        self.flush(frames);
        if let Some((buffer, _)) = self.partial_data.take() {
            frames.push(self.verify_frame(Frame::Data { offset: self.offset, data: buffer.freeze() })?);
        }
        Ok(())
    }

    fn verify_frame(&mut self, frame: Frame) -> Result<Frame, FrameError> {
        if self.header_field(CHECKSUM_OFFSET..HEADER_BYTES) != u64::from(self.checksum) {
            return Err(FrameError::Checksum(self.offset));
        }
        self.header.clear();
        self.offset = frame.range().end;
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(mut decoder: Decoder, body: &[u8], chunk_bytes: usize) -> (Vec<Frame>, Result<(), FrameError>) {
        let mut frames = Vec::new();
        let result = body.chunks(chunk_bytes).try_for_each(|chunk| decoder.push(chunk, &mut frames));
        decoder.flush(&mut frames);
        (frames, result)
    }

    fn sample() -> (Vec<Frame>, Vec<u8>) {
        let frames = vec![Frame::Zeros(5..1 << 40), Frame::Data { offset: 1 << 40, data: "abc".into() }];
        (frames.clone(), frames.into_iter().flat_map(Frame::encode).flatten().collect())
    }

    #[test]
    fn frames_are_decoded_from_chunks_of_any_size() {
        let (frames, body) = sample();
        for chunk_bytes in 1..=body.len() {
            assert_eq!(decode(Decoder::new(5), &body, chunk_bytes), (frames.clone(), Ok(())));
        }
    }

    #[test]
    fn no_flipped_bit_and_no_truncation_gives_a_wrong_frame() {
        let (frames, body) = sample();
        for bit in 0..body.len() * 8 {
            let mut damaged = body.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            for body in [&damaged[..], &body[..bit / 8]] {
                let intact = usize::from(bit / 8 >= HEADER_BYTES);
                assert_eq!(decode(Decoder::new(5), body, 7).0, frames[..intact], "bit {bit}");
            }
        }
        assert_eq!(decode(Decoder::new(4), &body, 7).1, Err(FrameError::Header(4)));
    }

    #[test]
    fn frames_with_gaps_must_ascend() {
        let frames = [Frame::Zeros(512..1024), Frame::Zeros(4096..8192), Frame::Zeros(7680..8704)];
        let body: Vec<u8> = frames.clone().into_iter().flat_map(Frame::encode).flatten().collect();
        assert_eq!(decode(Decoder::with_gaps(), &body, 7), (frames[..2].to_vec(), Err(FrameError::Header(8192))));
    }

    #[test]
    fn a_plain_body_is_split_at_whole_blocks_of_zeros() {
        let block = ZERO_BLOCK_BYTES;
        let body = [vec![0; block - 1], vec![1], vec![0; 2 * block], vec![2; 9]].concat();
        let expected = vec![
            Frame::Data { offset: 0, data: body[..block].to_vec().into() },
            Frame::Zeros(block as u64..3 * block as u64),
            Frame::Data { offset: 3 * block as u64, data: vec![2; 9].into() },
        ];
        assert!(decode(Decoder::unframed(0), &body, 1000) == (expected, Ok(())));
    }
}
