//! Computes the reply to a valid DHCPv6 request (RFC 8415, section 18.3).

use std::net::Ipv6Addr;

use ipnet::Ipv6Net;

use super::options::{
    self, CLIENT_ID, IA_ADDRESS, IA_NA, IA_PD, IA_PREFIX, IA_TA, PREFERENCE, RAPID_COMMIT, SERVER_ID, Status,
};
use super::request::{IdentityAssociation, MessageKind, Request};
use crate::dhcp::{LEASE_SECONDS, REBINDING_SECONDS, RENEWAL_SECONDS};

const NO_TIMERS: [u32; 2] = [0, 0];
const ZERO_LIFETIMES: [u8; 8] = [0; 8];

const ADVERTISE: u8 = 2;
const REPLY: u8 = 7;

/// Returns `None` if the request gets no reply.
pub(super) fn encode(request: &Request<'_>, server_id: &[u8], assigned: Ipv6Addr, subnet: Ipv6Net) -> Option<Vec<u8>> {
    let is_advertise = request.kind == MessageKind::Solicit && !request.rapid_commit;
    let mut reply = vec![if is_advertise { ADVERTISE } else { REPLY }];
    reply.extend(request.transaction_id);
    reply.extend(options::encode(SERVER_ID, &[server_id]));
    reply.extend(request.client_id.into_iter().flat_map(|id| options::encode(CLIENT_ID, &[id])));
    match request.kind {
        _ if request.is_unicast => return Some([reply, Status::UseMulticast.encode()].concat()),
        MessageKind::Confirm => return Some([reply, confirm_status(request, assigned)?.encode()].concat()),
        // With the highest preference, the client does not wait for other servers.
        MessageKind::Solicit if is_advertise => reply.extend(options::encode(PREFERENCE, &[&[u8::MAX]])),
        MessageKind::Solicit => reply.extend(options::encode(RAPID_COMMIT, &[])),
        MessageKind::Release | MessageKind::Decline => reply.extend(Status::Success.encode()),
        MessageKind::Request | MessageKind::Renew | MessageKind::Rebind | MessageKind::InformationRequest => {}
    }

    // The address stays in the IA_NA that has it, and otherwise goes to the first one.
    let candidates = request.associations.iter().enumerate().filter(|(_, ia)| ia.code == IA_NA);
    let assigned_ia_index =
        candidates.min_by_key(|(_, ia)| !ia.addresses.contains(&assigned)).map(|(position, _)| position);
    for (position, ia) in request.associations.iter().enumerate() {
        let address = (assigned_ia_index == Some(position)).then_some(assigned);
        reply.extend(match request.kind {
            MessageKind::Release | MessageKind::Decline if address.is_some() => continue,
            MessageKind::Release | MessageKind::Decline => {
                encode_association(ia, NO_TIMERS, &[&Status::NoBinding.encode()])
            }
            MessageKind::Request if !ia.addresses.iter().all(|address| subnet.contains(address)) => {
                encode_association(ia, NO_TIMERS, &[&Status::NotOnLink.encode()])
            }
            MessageKind::Renew | MessageKind::Rebind => encode_assignment(ia, address, &revoked_leases(ia, address)),
            _ => encode_assignment(ia, address, &[]),
        });
    }
    Some(reply)
}

/// Another address of the subnet also gets NotOnLink. Otherwise a cloned VM would keep the address of its original
/// until it renews the lease.
fn confirm_status(request: &Request<'_>, assigned: Ipv6Addr) -> Option<Status> {
    let mut addresses = request.associations.iter().flat_map(|ia| &ia.addresses).peekable();
    addresses.peek()?;
    Some(if addresses.all(|&address| address == assigned) { Status::Success } else { Status::NotOnLink })
}

/// Encodes `ia` with `address`, or with the status that no lease is available.
fn encode_assignment(ia: &IdentityAssociation, address: Option<Ipv6Addr>, revoked: &[u8]) -> Vec<u8> {
    let Some(address) = address else {
        let status = if ia.code == IA_PD { Status::NoPrefixAvail } else { Status::NoAddrsAvail };
        return encode_association(ia, NO_TIMERS, &[revoked, &status.encode()]);
    };
    encode_association(ia, [RENEWAL_SECONDS, REBINDING_SECONDS], &[&address_option(address, LEASE_SECONDS), revoked])
}

/// Encodes all leases of `ia` except `kept` with lifetimes of 0.
fn revoked_leases(ia: &IdentityAssociation, retained_address: Option<Ipv6Addr>) -> Vec<u8> {
    let addresses = ia.addresses.iter().filter(|&&address| Some(address) != retained_address);
    let prefix_option = |prefix: &Ipv6Net| {
        options::encode(IA_PREFIX, &[&ZERO_LIFETIMES, &[prefix.prefix_len()], &prefix.addr().octets()])
    };
    addresses
        .flat_map(|&address| address_option(address, 0))
        .chain(ia.prefixes.iter().flat_map(prefix_option))
        .collect()
}

fn address_option(address: Ipv6Addr, lifetime: u32) -> Vec<u8> {
    options::encode(IA_ADDRESS, &[&address.octets(), &lifetime.to_be_bytes(), &lifetime.to_be_bytes()])
}

/// `timers` are T1 and T2, which IA_TA does not have.
fn encode_association(ia: &IdentityAssociation, timers: [u32; 2], content: &[&[u8]]) -> Vec<u8> {
    let timers = timers.map(u32::to_be_bytes);
    let timers = if ia.code == IA_TA { &[] } else { timers.as_flattened() };
    options::encode(ia.code, &[&ia.id, timers, &content.concat()])
}
