//! Decodes and validates the fields of a DHCPv6 request that the server uses.

use std::net::Ipv6Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv6Net;

use super::options::{self, CLIENT_ID, IA_ADDRESS, IA_NA, IA_PD, IA_PREFIX, IA_TA, RAPID_COMMIT, SERVER_ID};

const IA_TA_HEADER_BYTES: usize = 4;
const IA_HEADER_BYTES: usize = 12;
const PREFIX_LENGTH_OFFSET: usize = 8;
const PREFIX_OFFSET: usize = 9;

/// RFC 8415, section 11.1.
const DUID_BYTES: RangeInclusive<usize> = 3..=130;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageKind {
    Solicit,
    Request,
    Confirm,
    Renew,
    Rebind,
    Release,
    Decline,
    InformationRequest,
}

pub(super) struct Request<'a> {
    pub(super) kind: MessageKind,
    pub(super) transaction_id: [u8; 3],
    pub(super) is_unicast: bool,
    pub(super) client_id: Option<&'a [u8]>,
    server_id: Option<&'a [u8]>,
    pub(super) rapid_commit: bool,
    pub(super) associations: Vec<IdentityAssociation>,
}

/// An identity association (IA) with the leases that the client has or wants.
pub(super) struct IdentityAssociation {
    /// `IA_NA`, `IA_TA` or `IA_PD`.
    pub(super) code: u16,
    pub(super) id: [u8; 4],
    pub(super) addresses: Vec<Ipv6Addr>,
    pub(super) prefixes: Vec<Ipv6Net>,
}

impl<'a> Request<'a> {
    /// Returns `None` for anything but a well-formed message that came directly from a client.
    pub(super) fn decode(bytes: &'a [u8], is_unicast: bool) -> Option<Self> {
        let (&[kind, transaction_id @ ..], rest) = bytes.split_first_chunk::<4>()?;
        let kind = match kind {
            1 => MessageKind::Solicit,
            3 => MessageKind::Request,
            4 => MessageKind::Confirm,
            5 => MessageKind::Renew,
            6 => MessageKind::Rebind,
            8 => MessageKind::Release,
            9 => MessageKind::Decline,
            11 => MessageKind::InformationRequest,
            _ => return None,
        };
        let (mut client_id, mut server_id, mut rapid_commit, mut associations) = (None, None, false, Vec::new());
        for (code, data) in options::decode(rest)? {
            match code {
                CLIENT_ID if !DUID_BYTES.contains(&data.len()) => return None,
                CLIENT_ID => client_id = Some(data),
                SERVER_ID => server_id = Some(data),
                RAPID_COMMIT => rapid_commit = true,
                IA_NA | IA_TA | IA_PD => associations.push(IdentityAssociation::decode(code, data)?),
                _ => {}
            }
        }
        Some(Self { kind, transaction_id, is_unicast, client_id, server_id, rapid_commit, associations })
    }

    /// Implements RFC 8415, section 16.
    pub(super) fn is_valid_for(&self, server_id: &[u8]) -> bool {
        match self.kind {
            MessageKind::Solicit | MessageKind::Confirm | MessageKind::Rebind => {
                !self.is_unicast && self.client_id.is_some() && self.server_id.is_none()
            }
            MessageKind::Request | MessageKind::Renew | MessageKind::Release | MessageKind::Decline => {
                self.client_id.is_some() && self.server_id == Some(server_id)
            }
            MessageKind::InformationRequest => {
                !self.is_unicast && self.associations.is_empty() && self.server_id.is_none_or(|id| id == server_id)
            }
        }
    }
}

impl IdentityAssociation {
    fn decode(code: u16, data: &[u8]) -> Option<Self> {
        let mut association = Self { code, id: *data.first_chunk()?, addresses: Vec::new(), prefixes: Vec::new() };
        // IA_TA has no T1 and T2.
        for (option, data) in
            options::decode(data.get(if code == IA_TA { IA_TA_HEADER_BYTES } else { IA_HEADER_BYTES }..)?)?
        {
            let address_at = |offset: usize| Some(Ipv6Addr::from(*data.get(offset..)?.first_chunk::<16>()?));
            match (code, option) {
                (IA_NA | IA_TA, IA_ADDRESS) => association.addresses.push(address_at(0)?),
                (IA_PD, IA_PREFIX) => association
                    .prefixes
                    .push(Ipv6Net::new(address_at(PREFIX_OFFSET)?, *data.get(PREFIX_LENGTH_OFFSET)?).ok()?),
                _ => {}
            }
        }
        // The unspecified address is not a lease. It only carries a hint, such as the length of a prefix.
        association.addresses.retain(|address| !address.is_unspecified());
        association.prefixes.retain(|prefix| !prefix.addr().is_unspecified());
        Some(association)
    }
}
