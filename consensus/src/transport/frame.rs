//! Framing of bounded, checksummed records on a byte stream.
//!
//! A request is one `PeerRequest` record (`channel u16 LE | kind u16 LE | timeout_ms u32 LE | body`), and its response
//! one `PeerResponse` (`status u8 | body`; status 0 = served, 1 = rejected with a message). A stream starts with a
//! request whose body is empty, followed by `RaftAppend` records in one direction and `RaftAppendAck` records in the
//! other.

use bytes::Bytes;
use statemachine::HostId;
use statemachine::codec::{self, CodecError, HEADER_LEN, RecordKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{Channel, RequestRejection, TransportError};
use common::causes::error_chain;

const RECORD_LENGTH_OFFSET: usize = 4;

/// The largest message body: the largest record minus the request header.
pub const MAX_BODY: usize = codec::MAX_PAYLOAD - REQUEST_HEAD_BYTES;
const REQUEST_HEAD_BYTES: usize = 8;
const STATUS_SERVED: u8 = 0;
const STATUS_REJECTED: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestFrame {
    pub channel: Channel,
    pub timeout_ms: u32,
    pub body: Bytes,
}

impl RequestFrame {
    pub fn encode(&self) -> Vec<u8> {
        let (channel, kind) = self.channel.to_wire();
        let mut payload = Vec::with_capacity(REQUEST_HEAD_BYTES + self.body.len());
        payload.extend_from_slice(&channel.to_le_bytes());
        payload.extend_from_slice(&kind.to_le_bytes());
        payload.extend_from_slice(&self.timeout_ms.to_le_bytes());
        payload.extend_from_slice(&self.body);
        payload
    }

    pub fn decode(payload: Bytes) -> Result<RequestFrame, CodecError> {
        let Some(head) = payload.first_chunk::<REQUEST_HEAD_BYTES>() else {
            return Err(CodecError::Truncated { actual_len: payload.len(), expected_len: REQUEST_HEAD_BYTES });
        };
        let number = u16::from_le_bytes([head[0], head[1]]);
        let kind = u16::from_le_bytes([head[2], head[3]]);
        let channel = Channel::from_wire(number, kind)
            .ok_or_else(|| CodecError::BadValue(format!("request channel {number} is unknown to this build")))?;
        let timeout_ms = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        Ok(RequestFrame { channel, timeout_ms, body: payload.slice(REQUEST_HEAD_BYTES..) })
    }
}

pub fn encode_response(response: &Result<Bytes, RequestRejection>) -> Vec<u8> {
    let (status, body) = match response {
        Ok(body) => (STATUS_SERVED, body.as_ref()),
        Err(rejection) => (STATUS_REJECTED, rejection.why.as_bytes()),
    };
    let mut payload = Vec::with_capacity(1 + body.len());
    payload.push(status);
    payload.extend_from_slice(body);
    payload
}

pub fn decode_response(host: HostId, payload: Bytes) -> Result<Bytes, TransportError> {
    match payload.first() {
        Some(&STATUS_SERVED) => Ok(payload.slice(1..)),
        Some(&STATUS_REJECTED) => {
            Err(TransportError::Rejected { host, why: String::from_utf8_lossy(&payload[1..]).into_owned() })
        }
        Some(status) => {
            let source = CodecError::BadValue(format!("response status {status} is unknown to this build"));
            Err(TransportError::BadRecord { host, source })
        }
        None => {
            Err(TransportError::BadRecord { host, source: CodecError::Truncated { actual_len: 0, expected_len: 1 } })
        }
    }
}

/// Writes one record.
pub async fn write_record<W: AsyncWrite + Unpin>(
    host: HostId,
    stream: &mut W,
    kind: RecordKind,
    payload: &[u8],
) -> Result<(), TransportError> {
    if payload.len() > codec::MAX_PAYLOAD {
        return Err(TransportError::TooLong { len: payload.len(), limit: codec::MAX_PAYLOAD });
    }
    let record = codec::frame_record(kind, payload);
    stream.write_all(&record).await.map_err(|error| TransportError::Closed { host, why: error_chain(&error) })
}

/// Reads one record's payload. `None` at a clean end between records.
pub async fn read_record<R: AsyncRead + Unpin>(
    host: HostId,
    stream: &mut R,
    kind: RecordKind,
) -> Result<Option<Bytes>, TransportError> {
    let closed_error = |error: std::io::Error| TransportError::Closed { host, why: error_chain(&error) };
    let bad_record = |source| TransportError::BadRecord { host, source };
    let mut header = [0; HEADER_LEN];
    let first_read_bytes = stream.read(&mut header).await.map_err(closed_error)?;
    if first_read_bytes == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut header[first_read_bytes..]).await.map_err(closed_error)?;
    let len = u32::from_le_bytes(std::array::from_fn(|index| header[RECORD_LENGTH_OFFSET + index])) as usize;
    // Check the untrusted length before allocating.
    if len > codec::MAX_PAYLOAD {
        return Err(bad_record(CodecError::TooLong { len, limit: codec::MAX_PAYLOAD }));
    }
    let mut record = Vec::with_capacity(HEADER_LEN + len);
    record.extend_from_slice(&header);
    record.resize(HEADER_LEN + len, 0);
    stream.read_exact(&mut record[HEADER_LEN..]).await.map_err(closed_error)?;
    codec::unframe_record(kind, &record, codec::MAX_PAYLOAD).map_err(bad_record)?;
    Ok(Some(Bytes::from(record).slice(HEADER_LEN..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: HostId = HostId(4);

    #[tokio::test]
    async fn records_arrive_whole_and_in_order_and_the_end_is_seen() {
        let (mut near, mut far) = tokio::io::duplex(16);
        let writer = tokio::spawn(async move {
            for payload in [&b"one"[..], b"", b"a longer one than the pipe holds at once"] {
                write_record(HOST, &mut near, RecordKind::RaftAppend, payload).await.unwrap();
            }
        });
        for expected in ["one", "", "a longer one than the pipe holds at once"] {
            let payload = read_record(HOST, &mut far, RecordKind::RaftAppend).await.unwrap().unwrap();
            assert_eq!(payload, expected);
        }
        writer.await.unwrap();
        assert_eq!(read_record(HOST, &mut far, RecordKind::RaftAppend).await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_corrupt_or_oversized_record_is_rejected() {
        let mut damaged = codec::frame_record(RecordKind::RaftAppend, b"payload");
        damaged[HEADER_LEN] ^= 1;
        let error = read_record(HOST, &mut damaged.as_slice(), RecordKind::RaftAppend).await.unwrap_err();
        assert_eq!(error, TransportError::BadRecord { host: HOST, source: CodecError::BadChecksum });

        let mut oversized = codec::frame_record(RecordKind::RaftAppend, b"payload");
        oversized[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        let error = read_record(HOST, &mut oversized.as_slice(), RecordKind::RaftAppend).await.unwrap_err();
        assert!(matches!(error, TransportError::BadRecord { source: CodecError::TooLong { .. }, .. }));
    }

    #[test]
    fn a_request_and_both_responses_round_trip() {
        let request = RequestFrame { channel: Channel::Propose, timeout_ms: 900, body: Bytes::from_static(b"x") };
        assert_eq!(RequestFrame::decode(request.encode().into()).unwrap(), request);
        assert!(RequestFrame::decode(Bytes::from_static(b"short")).is_err());

        let served = encode_response(&Ok(Bytes::from_static(b"yes")));
        assert_eq!(decode_response(HOST, served.into()).unwrap(), "yes");
        let rejected = encode_response(&Err(RequestRejection::new("removed")));
        let error = decode_response(HOST, rejected.into()).unwrap_err();
        assert_eq!(error, TransportError::Rejected { host: HOST, why: "removed".into() });
        assert!(decode_response(HOST, Bytes::new()).is_err());
    }
}
