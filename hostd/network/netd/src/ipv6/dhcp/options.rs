//! The option format of DHCPv6 (RFC 8415, section 21).
//!
//! The option decoders of dhcproto 0.15 are not used, because they subtract from option lengths without a check.

pub(super) const CLIENT_ID: u16 = 1;
pub(super) const SERVER_ID: u16 = 2;
pub(super) const IA_NA: u16 = 3;
pub(super) const IA_TA: u16 = 4;
pub(super) const IA_ADDRESS: u16 = 5;
pub(super) const PREFERENCE: u16 = 7;
const STATUS_CODE: u16 = 13;
pub(super) const RAPID_COMMIT: u16 = 14;
pub(super) const IA_PD: u16 = 25;
pub(super) const IA_PREFIX: u16 = 26;

#[derive(Clone, Copy)]
pub(super) enum Status {
    Success = 0,
    NoAddrsAvail = 2,
    NoBinding = 3,
    NotOnLink = 4,
    UseMulticast = 5,
    NoPrefixAvail = 6,
}

impl Status {
    pub(super) fn encode(self) -> Vec<u8> {
        encode(STATUS_CODE, &[&(self as u16).to_be_bytes()])
    }
}

/// Returns the code and the data of each option, or `None` if the last one is incomplete.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<(u16, &[u8])>> {
    let mut options = Vec::new();
    while !bytes.is_empty() {
        let (code, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (data, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        options.push((u16::from_be_bytes(*code), data));
        bytes = rest;
    }
    Some(options)
}

/// The length cannot overflow in a reply that is sent, because `MAX_REPLY_BYTES` is far lower.
pub(super) fn encode(code: u16, fields: &[&[u8]]) -> Vec<u8> {
    let data = fields.concat();
    [&code.to_be_bytes()[..], &(data.len() as u16).to_be_bytes(), &data].concat()
}
