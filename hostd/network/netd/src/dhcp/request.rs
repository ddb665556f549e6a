//! Decodes the fields of a DHCP request that the server uses.
//!
//! The option decoders of dhcproto 0.15 are never called. They assert or underflow on the lengths of options 80, 81, 94
//! and 151 to 155, and stop at the first option that they cannot decode, such as a host name that is not UTF-8.

use std::net::Ipv4Addr;

use dhcproto::v4::{Flags, HType, MessageType, Opcode, OptionCode, borrowed};
use pnet_base::MacAddr;

const MAC_BYTES: u8 = 6;
const ARCHITECTURE_X86_BIOS: [u8; 2] = [0, 0];

/// UEFI HTTP boot takes a URL only from a reply that repeats this vendor class.
pub(super) const HTTP_BOOT_CLASS: &[u8] = b"HTTPClient";

pub(super) struct Request {
    pub(super) kind: MessageType,
    pub(super) xid: u32,
    pub(super) flags: Flags,
    pub(super) mac: MacAddr,
    pub(super) ciaddr: Option<Ipv4Addr>,
    pub(super) requested_ip: Option<Ipv4Addr>,
    pub(super) server_id: Option<Ipv4Addr>,
    pub(super) client_id: Option<Vec<u8>>,
    /// Whether the first client architecture (RFC 4578) is another than x86 BIOS.
    pub(super) is_uefi: bool,
    /// Whether the vendor class is that of UEFI HTTP boot.
    pub(super) is_http_boot: bool,
}

impl Request {
    /// Returns `None` for anything but a well-formed DHCP request that came directly from an Ethernet NIC.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let message = borrowed::Message::new(bytes).ok()?;
        // `chaddr()` slices by `hlen` without a bounds check, so `hlen` is checked first.
        let is_ethernet = message.htype() == HType::Eth && message.hlen() == MAC_BYTES;
        if message.opcode() != Opcode::BootRequest || !is_ethernet || !message.giaddr().is_unspecified() {
            return None;
        }
        let (mut kind, mut requested_ip, mut server_id, mut client_id) = (None, None, None, None);
        let (mut is_uefi, mut is_http_boot) = (false, false);
        for option in message.opts() {
            let address = || <[u8; 4]>::try_from(option.data()).ok().map(Ipv4Addr::from);
            match (option.code(), option.data()) {
                (OptionCode::MessageType, &[code]) => kind = Some(code.into()),
                (OptionCode::RequestedIpAddress, _) => requested_ip = Some(address()?),
                (OptionCode::ServerIdentifier, _) => server_id = Some(address()?),
                (OptionCode::ClientIdentifier, id) => client_id = Some(id.to_vec()),
                (OptionCode::ClientSystemArchitecture, &[high, low, ..]) => {
                    is_uefi = [high, low] != ARCHITECTURE_X86_BIOS
                }
                (OptionCode::ClassIdentifier, class) => is_http_boot = class.starts_with(HTTP_BOOT_CLASS),
                _ => {}
            }
        }
        let is_set = |address: &Ipv4Addr| !address.is_unspecified();
        Some(Self {
            kind: kind?,
            xid: message.xid(),
            flags: message.flags(),
            mac: <[u8; 6]>::try_from(message.chaddr()).ok()?.into(),
            ciaddr: Some(message.ciaddr()).filter(is_set),
            requested_ip: requested_ip.filter(is_set),
            server_id: server_id.filter(is_set),
            client_id,
            is_uefi,
            is_http_boot,
        })
    }
}
