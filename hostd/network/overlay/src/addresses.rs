//! The addresses that Quorate moves between hosts, in the kernel.

use std::collections::BTreeSet;

use ipnet::IpNet;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use rtnetlink::packet_route::address::{
    AddressAttribute as Attribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressProtocol,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use crate::error::{OperationContext, Result, ignore_errnos};
use crate::links::Links;

/// Marks these addresses, so that a later process finds them. `ip -details address` shows it as `proto`.
const CLAIM_PROTOCOL: AddressProtocol = AddressProtocol::Other(0x71);
/// A second marker, because Linux before 5.18, such as Oracle's UEK 7, silently discards the protocol.
const CLAIM_METRIC: u32 = 7443;

impl Links {
    /// All addresses, each with the index of its interface and with whether [`Links::add_claimed_address`] has added
    /// it.
    pub(crate) fn addresses(&mut self) -> Result<Vec<(u32, IpNet, bool)>> {
        let responses =
            self.0.dump(Message::GetAddress(AddressMessage::default())).with_operation("list the addresses")?;
        let parse = |response| {
            let Message::NewAddress(AddressMessage { header, attributes, .. }) = response else { return None };
            let ip = attributes.iter().find_map(|it| if let Attribute::Address(ip) = it { Some(*ip) } else { None })?;
            let is_claimed = claim_markers().iter().any(|marker| attributes.contains(marker));
            Some((header.index, IpNet::new(ip, header.prefix_len).ok()?, is_claimed))
        };
        Ok(responses.into_iter().filter_map(parse).collect())
    }

    pub(crate) fn claimed_addresses(&mut self) -> Result<BTreeSet<(u32, IpNet)>> {
        let claimed = self.addresses()?.into_iter().filter(|(.., is_claimed)| *is_claimed);
        Ok(claimed.map(|(device, address, _)| (device, address)).collect())
    }

    /// Adds an address that the kernel removes after `seconds`, or renews it. An IPv6 address is deprecated, so that the
    /// host's own connections do not use it.
    pub(crate) fn add_claimed_address(&mut self, device: u32, address: IpNet, lifetime_s: u32) -> Result {
        let (mut message, mut lifetimes, is_ipv4) =
            (address_message(device, address), AddressCacheInfo::default(), address.addr().is_ipv4());
        (lifetimes.ifa_valid, lifetimes.ifa_preferred) = (lifetime_s, if is_ipv4 { lifetime_s } else { 0 });
        message.attributes.extend(claim_markers().into_iter().chain([Attribute::CacheInfo(lifetimes)]));
        message
            .attributes
            .extend((!is_ipv4).then_some(Attribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute)));
        let result = self.0.request(Message::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE);
        result.map(drop).with_operation(format!("add address {address}"))
    }

    pub(crate) fn delete_address(&mut self, device: u32, address: IpNet) -> Result {
        let result = self.0.request(Message::DelAddress(address_message(device, address)), 0).map(drop);
        ignore_errnos(&[libc::EADDRNOTAVAIL, libc::ENODEV], result).with_operation(format!("delete address {address}"))
    }
}

fn claim_markers() -> [Attribute; 2] {
    [Attribute::Protocol(CLAIM_PROTOCOL), Attribute::RoutePriority(CLAIM_METRIC)]
}

fn address_message(device: u32, address: IpNet) -> AddressMessage {
    let (mut message, ip) = (AddressMessage::default(), address.addr());
    message.header.family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    (message.header.index, message.header.prefix_len) = (device, address.prefix_len());
    message.attributes = vec![Attribute::Local(ip), Attribute::Address(ip)];
    message
}
