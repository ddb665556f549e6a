//! The binary encoding of everything that is stored or sent (ADR 0003).
//!
//! Values are `bincode` 2 in its standard configuration, wrapped in a *record*:
//!
//! ```text
//! magic "Qr" | version u8 | kind u8 | length u32 LE | crc32c u32 LE | payload
//! ```
//!
//! The checksum covers version, kind, length and payload. Decoding is bounded, rejects trailing bytes and never panics
//! on any input.

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// First bytes of every record.
pub const MAGIC: [u8; 2] = *b"Qr";
/// Version of the record header itself.
pub const RECORD_VERSION: u8 = 1;
/// Bytes before the payload.
pub const HEADER_LEN: usize = 12;
const VERSION_OFFSET: usize = 2;
const KIND_OFFSET: usize = 3;
const LENGTH_OFFSET: usize = 4;
const CHECKSUM_OFFSET: usize = 8;
/// The largest payload of any record: 16 MiB. Bulk data is transferred outside records.
pub const MAX_PAYLOAD: usize = 16 << 20;

/// What a record holds. Append-only: a number is never given a second meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    Batch = 1,
    RaftEntry = 2,
    RaftMeta = 3,
    SegmentHeader = 4,
    SegmentSeal = 5,
    SnapshotManifest = 6,
    SnapshotState = 7,
    PeerRequest = 8,
    PeerResponse = 9,
    WalHeader = 10,
    RaftAppend = 11,
    RaftAppendAck = 12,
    StateHead = 13,
    StateEntry = 14,
}

#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum CodecError {
    #[error("record is truncated: {actual_len} of {expected_len} bytes")]
    Truncated { actual_len: usize, expected_len: usize },
    #[error("record does not begin with the magic bytes of a Quorate record")]
    BadMagic,
    #[error("record version {0} is unknown to this build; upgrade this host")]
    UnknownVersion(u8),
    #[error("record is of kind {found}, expected {expected}")]
    WrongKind { expected: u8, found: u8 },
    #[error("record of {len} bytes exceeds the limit of {limit}")]
    TooLong { len: usize, limit: usize },
    #[error("record checksum does not match: the data is corrupt")]
    BadChecksum,
    #[error("cannot decode value: {0}")]
    BadValue(String),
    #[error("{0} bytes left over after the value")]
    TrailingBytes(usize),
    #[error("event kind {kind} version {version} is unknown to this build; upgrade this host")]
    UnknownEvent { kind: u16, version: u8 },
}

const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<MAX_PAYLOAD>,
> = bincode::config::standard().with_limit::<MAX_PAYLOAD>();

/// Encodes a value. Quorate's types contain no map with non-string keys, no untagged enum and no unsized sequence, so
/// encoding into memory cannot fail.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // Most commands, batches and entities fit, and growing a buffer from zero costs more than encoding them.
    let mut encoded = Vec::with_capacity(1024);
    bincode::serde::encode_into_std_write(value, &mut encoded, bincode::config::standard())
        .expect("plain values always encode into memory");
    encoded
}

/// Decodes a value, rejecting trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    if bytes.len() > MAX_PAYLOAD {
        return Err(CodecError::TooLong { len: bytes.len(), limit: MAX_PAYLOAD });
    }
    match bincode::serde::decode_from_slice(bytes, CONFIG) {
        Ok((value, consumed)) if consumed == bytes.len() => Ok(value),
        Ok((_, consumed)) => Err(CodecError::TrailingBytes(bytes.len() - consumed)),
        Err(error) => Err(bad_value(error)),
    }
}

// Not a closure in `decode`, which would be compiled for each of hundreds of types.
#[cold]
fn bad_value(error: bincode::error::DecodeError) -> CodecError {
    CodecError::BadValue(error.to_string())
}

/// Wraps a payload into a record.
pub fn frame_record(kind: RecordKind, payload: &[u8]) -> Vec<u8> {
    debug_assert!(payload.len() <= MAX_PAYLOAD, "callers limit the payload size");
    let mut record = Vec::with_capacity(HEADER_LEN + payload.len());
    record.extend_from_slice(&MAGIC);
    record.push(RECORD_VERSION);
    record.push(kind as u8);
    record.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    record.extend_from_slice(&checksum(&record[VERSION_OFFSET..CHECKSUM_OFFSET], payload).to_le_bytes());
    record.extend_from_slice(payload);
    record
}

/// Encodes a value and wraps it.
pub fn encode_record<T: Serialize>(kind: RecordKind, value: &T) -> Vec<u8> {
    frame_record(kind, &encode(value))
}

/// Parses the record at the start of `bytes`. Returns its payload and the record's total length.
pub fn unframe_prefix(kind: RecordKind, bytes: &[u8], limit: usize) -> Result<(&[u8], usize), CodecError> {
    let Some(header) = bytes.get(..HEADER_LEN) else {
        return Err(CodecError::Truncated { actual_len: bytes.len(), expected_len: HEADER_LEN });
    };
    if header[..VERSION_OFFSET] != MAGIC {
        return Err(CodecError::BadMagic);
    }
    if header[VERSION_OFFSET] != RECORD_VERSION {
        return Err(CodecError::UnknownVersion(header[VERSION_OFFSET]));
    }
    if header[KIND_OFFSET] != kind as u8 {
        return Err(CodecError::WrongKind { expected: kind as u8, found: header[KIND_OFFSET] });
    }
    let len = u32::from_le_bytes(std::array::from_fn(|index| header[LENGTH_OFFSET + index])) as usize;
    if len > limit.min(MAX_PAYLOAD) {
        return Err(CodecError::TooLong { len, limit: limit.min(MAX_PAYLOAD) });
    }
    let record_len = HEADER_LEN + len;
    let Some(payload) = bytes.get(HEADER_LEN..record_len) else {
        return Err(CodecError::Truncated { actual_len: bytes.len(), expected_len: record_len });
    };
    let stored_checksum = u32::from_le_bytes(std::array::from_fn(|index| header[CHECKSUM_OFFSET + index]));
    if stored_checksum != checksum(&header[VERSION_OFFSET..CHECKSUM_OFFSET], payload) {
        return Err(CodecError::BadChecksum);
    }
    Ok((payload, record_len))
}

/// Parses a record that must fill `bytes` exactly.
pub fn unframe_record(kind: RecordKind, bytes: &[u8], limit: usize) -> Result<&[u8], CodecError> {
    let (payload, consumed) = unframe_prefix(kind, bytes, limit)?;
    match bytes.len() - consumed {
        0 => Ok(payload),
        trailing => Err(CodecError::TrailingBytes(trailing)),
    }
}

/// Parses and decodes a record that must fill `bytes` exactly.
pub fn decode_record<T: DeserializeOwned>(kind: RecordKind, bytes: &[u8], limit: usize) -> Result<T, CodecError> {
    decode(unframe_record(kind, bytes, limit)?)
}

fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(header), payload)
}
