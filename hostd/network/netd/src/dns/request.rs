//! Decodes a query and encodes the response to it.

use hickory_proto::op::{Edns, Header, Message, Metadata, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

use super::Transport;

const OPT_RECORD_TYPE: u8 = 41;
const DNSSEC_OK_FLAG: u8 = 0x80;

const MIN_UDP_BYTES: u16 = 512;
/// The EDNS size that avoids fragmentation on any path (DNS Flag Day 2020).
const MAX_UDP_BYTES: u16 = 1232;

pub(crate) struct Request {
    pub(super) header: Header,
    /// `None` unless the message has exactly one well-formed question.
    pub(super) question: Option<Query>,
    pub(super) edns: Option<EdnsHeader>,
}

#[derive(Clone, Copy)]
pub(super) struct EdnsHeader {
    udp_bytes: u16,
    pub(super) version: u8,
    dnssec_ok: bool,
}

impl Request {
    /// Returns `None` if there is no valid header. Record data is not decoded, so no guest input reaches those parsers.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, question, rest) = split_message(bytes)?;
        let counts = header.counts;
        let additionals_follow = question.is_some() && counts.answers == 0 && counts.authorities == 0;
        // RFC 6891, section 6.1.2: the root name, type 41, and then the fixed fields.
        let edns = match *rest {
            [0, 0, OPT_RECORD_TYPE, high, low, _, version, flags, _, _, _, ..]
                if additionals_follow && counts.additionals > 0 =>
            {
                Some(EdnsHeader {
                    udp_bytes: u16::from_be_bytes([high, low]),
                    version,
                    dnssec_ok: flags & DNSSEC_OK_FLAG != 0,
                })
            }
            _ => None,
        };
        Some(Self { header, question, edns })
    }

    /// Returns a response without records.
    pub(super) fn response(&self, code: ResponseCode) -> Message {
        let mut response = Message::error_msg(self.header.id, self.header.op_code, code);
        response.metadata = Metadata::response_from_request(&self.header);
        response.metadata.response_code = code;
        // Set even without NAT, because glibc and Go treat an empty response without AA and RA as a lame referral.
        response.metadata.recursion_available = true;
        response.queries.extend(self.question.clone());
        response.edns = self.edns.map(|request_edns| {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_BYTES).set_dnssec_ok(request_edns.dnssec_ok);
            edns
        });
        response
    }

    /// Encodes `response`. If it is too large for the client, the TC flag replaces its records (RFC 2181, section 9).
    pub(super) fn encode(&self, response: &Message, transport: Transport) -> Option<Vec<u8>> {
        let max_bytes = match transport {
            Transport::Udp => self.edns.map_or(0, |edns| edns.udp_bytes).clamp(MIN_UDP_BYTES, MAX_UDP_BYTES),
            Transport::Tcp => u16::MAX,
        };
        let untruncated = response.to_vec().ok().filter(|bytes| bytes.len() <= usize::from(max_bytes));
        untruncated.or_else(|| response.truncate().to_vec().ok())
    }
}

/// Splits a message into its header, its only question, and the bytes after them.
pub(super) fn split_message(bytes: &[u8]) -> Option<(Header, Option<Query>, &[u8])> {
    let mut decoder = BinDecoder::new(bytes);
    let header = Header::read(&mut decoder).ok()?;
    let question = if header.counts.queries == 1 { Query::read(&mut decoder).ok() } else { None };
    Some((header, question, bytes.get(decoder.index()..)?))
}
