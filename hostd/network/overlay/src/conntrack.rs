//! Deletes entries of the kernel's connection tracking. An entry keeps its translation when the rules change, for as
//! long as packets refresh it.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute as Attribute, ConntrackMessage, IPTuple, ProtoTuple, Protocol, Tuple,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};
use statemachine::network::IpProtocol;

use crate::error::{OperationContext, Result, ignore_errnos};
use crate::netlink::{LegacyCodecAdapter, Netlink};

/// A TCP connection or a UDP flow over IPv4.
pub(crate) struct Flow {
    pub(crate) protocol: IpProtocol,
    /// Its destination, before and after the translation.
    pub(crate) original_destination: SocketAddrV4,
    pub(crate) translated_destination: SocketAddrV4,
    /// Its source address, before and after the translation.
    pub(crate) client: Ipv4Addr,
    pub(crate) translated_source: Ipv4Addr,
}

/// Acts on the calling thread's namespace.
pub(crate) fn delete(is_stale: impl Fn(&Flow) -> bool) -> Result {
    let message = |inner| {
        LegacyCodecAdapter(NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0), inner))
    };
    let mut netlink = Netlink::open(libc::NETLINK_NETFILTER).with_operation("open a netlink socket")?;
    for LegacyCodecAdapter(entry) in
        netlink.dump(message(ConntrackMessage::Get(Vec::new()))).with_operation("list the tracked connections")?
    {
        let NetfilterMessageInner::Conntrack(ConntrackMessage::New(mut attributes)) = entry.inner else { continue };
        if parse(&attributes).is_some_and(|flow| is_stale(&flow)) {
            // The tuple must remain: a request without one flushes the table.
            attributes.retain(|attribute| matches!(attribute, Attribute::CtaTupleOrig(_)));
            let result = netlink.request(message(ConntrackMessage::Delete(attributes)), 0).map(drop);
            ignore_errnos(&[libc::ENOENT], result).with_operation("delete a tracked connection")?;
        }
    }
    Ok(())
}

fn parse(attributes: &[Attribute]) -> Option<Flow> {
    let (mut original, mut reply) = (None, None);
    for attribute in attributes {
        match attribute {
            Attribute::CtaTupleOrig(tuple) => original = parse_tuple(tuple),
            Attribute::CtaTupleReply(tuple) => reply = parse_tuple(tuple),
            _ => {}
        }
    }
    let ((protocol, [client, original_destination]), (_, [translated_destination, translated_source])) =
        (original?, reply?);
    Some(Flow {
        protocol,
        original_destination,
        translated_destination,
        client: *client.ip(),
        translated_source: *translated_source.ip(),
    })
}

/// The protocol, the source and the destination.
fn parse_tuple(tuple: &[Tuple]) -> Option<(IpProtocol, [SocketAddrV4; 2])> {
    let (mut protocol, mut endpoints) = (None, [SocketAddrV4::new(0.into(), 0); 2]);
    for part in tuple {
        match part {
            Tuple::Ip(addresses) => addresses.iter().for_each(|address| match address {
                IPTuple::SourceAddress(IpAddr::V4(ip)) => endpoints[0].set_ip(*ip),
                IPTuple::DestinationAddress(IpAddr::V4(ip)) => endpoints[1].set_ip(*ip),
                _ => {}
            }),
            Tuple::Proto(fields) => fields.iter().for_each(|field| match field {
                ProtoTuple::Protocol(Protocol::Tcp) => protocol = Some(IpProtocol::Tcp),
                ProtoTuple::Protocol(Protocol::Udp) => protocol = Some(IpProtocol::Udp),
                ProtoTuple::SourcePort(port) => endpoints[0].set_port(*port),
                ProtoTuple::DestinationPort(port) => endpoints[1].set_port(*port),
                _ => {}
            }),
            _ => {}
        }
    }
    Some((protocol?, endpoints))
}
