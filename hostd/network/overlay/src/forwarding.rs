//! Static forwarding entries: neighbors, and the forwarding databases of bridges and VXLAN devices. Nothing is learned.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use pnet_base::MacAddr;
use rtnetlink::packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_REPLACE};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress as Address, NeighbourAttribute as Attribute, NeighbourFlags as Flags, NeighbourMessage,
    NeighbourState,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use crate::error::{OperationContext, Result, ignore_errnos};
use crate::links::Links;

/// `device` is an interface index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ForwardingEntry {
    /// A VXLAN device sends frames for `mac` to `remote`. The zero address and multicast addresses can have several.
    Tunnel {
        device: u32,
        mac: MacAddr,
        remote: SocketAddr,
    },
    /// A bridge sends frames for `mac` to its port `device`.
    Port {
        device: u32,
        mac: MacAddr,
    },
    Neighbor {
        device: u32,
        ip: Ipv4Addr,
        mac: MacAddr,
    },
}

/// Adds before it removes, so that an entry that changes is replaced without a gap.
pub(crate) fn apply(
    links: &mut Links,
    added: &BTreeSet<ForwardingEntry>,
    removed: &BTreeSet<ForwardingEntry>,
) -> Result {
    let new_entries: Vec<&ForwardingEntry> = added.difference(removed).collect();
    for entry in &new_entries {
        let allows_several_remotes =
            matches!(entry, ForwardingEntry::Tunnel { mac, .. } if mac.is_zero() || mac.is_multicast());
        let flags = NLM_F_CREATE | if allows_several_remotes { NLM_F_APPEND } else { NLM_F_REPLACE };
        // A tap disappears with its VMM, at any time.
        let result = links.0.request(Message::NewNeighbour(entry.message()), flags).map(drop);
        ignore_errnos(&[libc::ENODEV], result).with_operation(format!("add {entry:?}"))?;
    }
    let replaced_keys: BTreeSet<ForwardingEntry> = new_entries.iter().filter_map(|entry| entry.key()).collect();
    for entry in removed.difference(added).filter(|entry| entry.key().is_none_or(|key| !replaced_keys.contains(&key))) {
        let result = links.0.request(Message::DelNeighbour(entry.message()), 0).map(drop);
        ignore_errnos(&[libc::ENODEV, libc::ENOENT], result).with_operation(format!("delete {entry:?}"))?;
    }
    Ok(())
}

/// Makes the namespace's static entries equal to `wanted`. `ports` has the UDP port of each VXLAN device, which the
/// kernel omits from entries that use it.
pub(crate) fn synchronize(
    links: &mut Links,
    desired_entries: &BTreeSet<ForwardingEntry>,
    udp_port_by_device: &BTreeMap<u32, u16>,
) -> Result {
    let current_entries = dump(links, udp_port_by_device).with_operation("read the forwarding entries")?;
    apply(links, desired_entries, &current_entries)
}

fn dump(links: &mut Links, udp_port_by_device: &BTreeMap<u32, u16>) -> io::Result<BTreeSet<ForwardingEntry>> {
    let mut entries = BTreeSet::new();
    for family in [AddressFamily::Bridge, AddressFamily::Inet] {
        let mut request = NeighbourMessage::default();
        request.header.family = family;
        for response in links.0.dump(Message::GetNeighbour(request))? {
            if let Message::NewNeighbour(message) = response {
                entries.extend(ForwardingEntry::parse(message, udp_port_by_device));
            }
        }
    }
    Ok(entries)
}

impl ForwardingEntry {
    /// The part that identifies the entry in the kernel. `None` if several entries can share it.
    fn key(&self) -> Option<ForwardingEntry> {
        match *self {
            ForwardingEntry::Tunnel { mac, .. } if mac.is_zero() || mac.is_multicast() => None,
            ForwardingEntry::Tunnel { device, mac, .. } => {
                Some(ForwardingEntry::Tunnel { device, mac, remote: ([0; 4], 0).into() })
            }
            ForwardingEntry::Port { mac, .. } => Some(ForwardingEntry::Port { device: 0, mac }),
            ForwardingEntry::Neighbor { device, ip, .. } => {
                Some(ForwardingEntry::Neighbor { device, ip, mac: MacAddr::zero() })
            }
        }
    }

    fn message(&self) -> NeighbourMessage {
        let mut message = NeighbourMessage::default();
        let (ForwardingEntry::Tunnel { device, mac, .. }
        | ForwardingEntry::Port { device, mac }
        | ForwardingEntry::Neighbor { device, mac, .. }) = *self;
        message.header.ifindex = device;
        message.attributes.push(Attribute::LinkLayerAddress(mac.octets().to_vec()));
        let header = &mut message.header;
        (header.family, header.state, header.flags) = match *self {
            ForwardingEntry::Tunnel { remote, .. } => {
                let address = match remote.ip() {
                    IpAddr::V4(ip) => Address::Inet(ip),
                    IpAddr::V6(ip) => Address::Inet6(ip),
                };
                message.attributes.extend([Attribute::Destination(address), Attribute::Port(remote.port())]);
                (AddressFamily::Bridge, NeighbourState::Permanent, Flags::Own)
            }
            // For a bridge, `NoArp` means static, and `Permanent` an address of the bridge itself.
            ForwardingEntry::Port { .. } => (AddressFamily::Bridge, NeighbourState::NoArp, Flags::Controller),
            ForwardingEntry::Neighbor { ip, .. } => {
                message.attributes.push(Attribute::Destination(Address::Inet(ip)));
                (AddressFamily::Inet, NeighbourState::Permanent, Flags::empty())
            }
        };
        message
    }

    /// `None` for the entries that the kernel manages.
    fn parse(message: NeighbourMessage, udp_port_by_device: &BTreeMap<u32, u16>) -> Option<ForwardingEntry> {
        let (header, device) = (&message.header, message.header.ifindex);
        let (mut mac, mut ip, mut port) = (None, None, udp_port_by_device.get(&device).copied());
        for attribute in &message.attributes {
            match attribute {
                Attribute::LinkLayerAddress(bytes) => mac = <[u8; 6]>::try_from(&bytes[..]).ok().map(MacAddr::from),
                Attribute::Destination(Address::Inet(address)) => ip = Some(IpAddr::from(*address)),
                Attribute::Destination(Address::Inet6(address)) => ip = Some(IpAddr::from(*address)),
                Attribute::Port(value) => port = Some(*value),
                _ => {}
            }
        }
        match (header.family, header.state, ip) {
            (AddressFamily::Inet, NeighbourState::Permanent, Some(IpAddr::V4(ip))) => {
                Some(ForwardingEntry::Neighbor { device, ip, mac: mac? })
            }
            (AddressFamily::Bridge, _, Some(ip)) => {
                Some(ForwardingEntry::Tunnel { device, mac: mac?, remote: (ip, port?).into() })
            }
            (AddressFamily::Bridge, NeighbourState::NoArp, None) => Some(ForwardingEntry::Port { device, mac: mac? }),
            _ => None,
        }
    }
}
