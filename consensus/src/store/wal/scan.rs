//! Scans a segment at start, and distinguishes a torn tail from corruption. Pure: bytes in, records out.

use memchr::memmem;
use statemachine::codec::{self, CodecError, HEADER_LEN, MAGIC, RecordKind};

use super::record::{self, SegmentHeader, WAL_FORMAT, WalRecord};

/// The maximum length of a header record.
const MAX_SEGMENT_HEADER_LEN: usize = 64;

/// Why a segment cannot be trusted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WalCorruption {
    #[error("its header is unreadable: {0}")]
    Header(CodecError),
    #[error("its layout version {0} is unknown to this build; upgrade this host")]
    Format(u16),
    #[error("the record at byte {offset} is unreadable ({why}) and acknowledged records follow it")]
    CorruptRecord { offset: usize, why: CodecError },
    #[error("the record at byte {offset} is intact but cannot be decoded ({why}); upgrade this host")]
    UndecodableRecord { offset: usize, why: CodecError },
}

/// How the records of a segment end.
#[derive(Debug, PartialEq, Eq)]
pub struct ScanEnd {
    /// First byte after the last good record.
    pub end: usize,
    /// An incomplete write follows, which must be zeroed.
    pub is_torn: bool,
}

/// Reads the header record, and returns it with its length.
pub fn parse_header(bytes: &[u8]) -> Result<(SegmentHeader, usize), WalCorruption> {
    let (payload, record_bytes) =
        codec::unframe_prefix(RecordKind::WalHeader, bytes, MAX_SEGMENT_HEADER_LEN).map_err(WalCorruption::Header)?;
    let header: SegmentHeader = codec::decode(payload).map_err(WalCorruption::Header)?;
    match header.format {
        WAL_FORMAT => Ok((header, record_bytes)),
        format => Err(WalCorruption::Format(format)),
    }
}

/// Visits every record after the header with its offset and length.
///
/// An invalid record ends the log, unless a valid record of a later group follows. That group was written only after
/// everything before it was durable, so acknowledged data is lost.
pub fn scan_records<E>(
    bytes: &[u8],
    start: usize,
    mut visit: impl FnMut(usize, usize, WalRecord) -> Result<(), E>,
) -> Result<Result<ScanEnd, WalCorruption>, E> {
    let mut offset = start;
    while bytes.len() - offset >= HEADER_LEN {
        match record::decode_prefix(&bytes[offset..]) {
            Ok((_, record, record_bytes)) => {
                visit(offset, record_bytes, record)?;
                offset += record_bytes;
            }
            Err(why) => {
                if record::group_start_of(&bytes[offset..]).is_some() {
                    return Ok(Err(WalCorruption::UndecodableRecord { offset, why }));
                }
                return Ok(classify_tail(bytes, offset, why));
            }
        }
    }
    Ok(Ok(ScanEnd { end: offset, is_torn: !is_zero(&bytes[offset..]) }))
}

fn classify_tail(bytes: &[u8], offset: usize, why: CodecError) -> Result<ScanEnd, WalCorruption> {
    let tail = &bytes[offset..];
    // The normal case: megabytes of preallocated zeros follow the last record.
    if is_zero(tail) {
        return Ok(ScanEnd { end: offset, is_torn: false });
    }
    for magic_offset in memmem::find_iter(tail, &MAGIC) {
        if let Some(group_start) = record::group_start_of(&tail[magic_offset..])
            && group_start as usize > offset
        {
            return Err(WalCorruption::CorruptRecord { offset, why });
        }
    }
    Ok(ScanEnd { end: offset, is_torn: true })
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| *chunk == ZEROS[..chunk.len()])
}
