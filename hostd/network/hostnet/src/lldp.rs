//! Parses LLDP frames (IEEE 802.1AB), and keeps the neighbors of one NIC until they expire. No I/O.
//!
//! Any device on the link can send a frame, so each text and the number of neighbors have a limit.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use statemachine::network::{LldpNeighbor, PhysicalNetwork};

const IEEE_802_1_OUI: [u8; 3] = [0x00, 0x80, 0xc2];
const PORT_VLAN_ID_SUBTYPE: u8 = 1;
/// A TLV header has 7 bits of type and 9 bits of length.
const TLV_TYPE_SHIFT: u8 = 1;
const TLV_LENGTH_HIGH_MASK: u8 = 1;

const MAC_BYTES: usize = 6;
const CHASSIS_ID_MAC_SUBTYPE: u8 = 4;
const PORT_ID_MAC_SUBTYPE: u8 = 3;
const ADDRESS_FAMILY_IPV4: u8 = 1;
const ADDRESS_FAMILY_IPV6: u8 = 2;

pub(crate) const ETHER_TYPE: u16 = 0x88cc;
/// No bridge forwards frames to this address, so they cannot come from a guest. LLDP's other addresses can.
pub(crate) const NEAREST_BRIDGE_MAC: [u8; 6] = [0x01, 0x80, 0xc2, 0, 0, 0x0e];
const MAX_NEIGHBORS: usize = 4;
const MAX_TEXT_CHARS: usize = 128;

const END_OF_LLDPDU: u8 = 0;
const CHASSIS_ID: u8 = 1;
const PORT_ID: u8 = 2;
const TIME_TO_LIVE: u8 = 3;
const PORT_DESCRIPTION: u8 = 4;
const SYSTEM_NAME: u8 = 5;
const MANAGEMENT_ADDRESS: u8 = 8;
const ORGANIZATION_SPECIFIC: u8 = 127;

/// The neighbors of one NIC with their expiry, in the order of their last frames.
#[derive(Debug, Default)]
pub(crate) struct NeighborTable {
    entries: Vec<(LldpNeighbor, Instant)>,
}

impl NeighborTable {
    /// Ignores a malformed frame, as the standard requires.
    pub(crate) fn receive(&mut self, frame: &[u8], now: Instant) {
        let Some((neighbor, time_to_live)) = parse(frame) else { return };
        let is_same = |it: &LldpNeighbor| it.chassis_id == neighbor.chassis_id && it.port_id == neighbor.port_id;
        self.entries.retain(|(existing, expiry)| *expiry > now && !is_same(existing));
        // A neighbor that shuts down sends 0.
        if time_to_live.is_zero() {
            return;
        }
        // Dropping the new one would let a sender with a long time to live hide the switch for 18 hours.
        if self.entries.len() == MAX_NEIGHBORS {
            self.entries.remove(0);
        }
        self.entries.push((neighbor, now + time_to_live));
    }

    pub(crate) fn neighbors(&self, interface: &str, now: Instant) -> impl Iterator<Item = LldpNeighbor> {
        let unexpired = self.entries.iter().filter(move |(_, expiry)| *expiry > now);
        unexpired.map(move |(neighbor, _)| LldpNeighbor { interface: interface.to_owned(), ..neighbor.clone() })
    }
}

fn parse(frame: &[u8]) -> Option<(LldpNeighbor, Duration)> {
    let payload = frame.strip_prefix(&NEAREST_BRIDGE_MAC)?.get(MAC_BYTES..)?.strip_prefix(&ETHER_TYPE.to_be_bytes())?;
    let fields = parse_tlvs(payload)?;
    let [(CHASSIS_ID, chassis), (PORT_ID, port), (TIME_TO_LIVE, seconds), optional_fields @ ..] = &fields[..] else {
        return None;
    };
    let values_of_type =
        |tlv_type: u8| optional_fields.iter().filter(move |(kind, _)| *kind == tlv_type).map(|(_, value)| *value);
    let neighbor = LldpNeighbor {
        interface: String::new(),
        chassis_id: parse_identifier(chassis, CHASSIS_ID_MAC_SUBTYPE)?,
        port_id: parse_identifier(port, PORT_ID_MAC_SUBTYPE)?,
        system_name: values_of_type(SYSTEM_NAME).find_map(sanitized_text),
        port_description: values_of_type(PORT_DESCRIPTION).find_map(sanitized_text),
        management_address: values_of_type(MANAGEMENT_ADDRESS).find_map(|value| {
            let (length, rest) = value.split_first()?;
            parse_network_address(rest.get(..usize::from(*length))?)
        }),
        vlan: values_of_type(ORGANIZATION_SPECIFIC).find_map(|value| match *value {
            // The port VLAN ID of IEEE 802.1.
            [a, b, c, PORT_VLAN_ID_SUBTYPE, high, low] if [a, b, c] == IEEE_802_1_OUI => {
                Some(u16::from_be_bytes([high, low])).filter(|id| PhysicalNetwork::VLANS.contains(id))
            }
            _ => None,
        }),
    };
    Some((neighbor, Duration::from_secs(u16::from_be_bytes(*seconds.first_chunk()?).into())))
}

/// The type and the value of each TLV. `None` if one exceeds the frame.
fn parse_tlvs(mut payload: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut fields = Vec::new();
    while let [high, low, rest @ ..] = payload
        && high >> TLV_TYPE_SHIFT != END_OF_LLDPDU
    {
        let (value, rest) =
            rest.split_at_checked(usize::from(u16::from_be_bytes([high & TLV_LENGTH_HIGH_MASK, *low])))?;
        fields.push((high >> TLV_TYPE_SHIFT, value));
        payload = rest;
    }
    Some(fields)
}

/// In chassis and port IDs alike, the subtype of a network address follows that of a MAC address.
fn parse_identifier(value: &[u8], mac_subtype: u8) -> Option<String> {
    let (subtype, id) = value.split_first().filter(|(_, id)| !id.is_empty())?;
    let hex = || id.iter().take(MAX_TEXT_CHARS / 3).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":");
    let readable = match *subtype {
        subtype if subtype == mac_subtype => None,
        subtype if subtype == mac_subtype + 1 => parse_network_address(id).map(|address| address.to_string()),
        // A locally assigned ID can be binary.
        _ => sanitized_text(id).filter(|text| !text.contains(char::REPLACEMENT_CHARACTER)),
    };
    Some(readable.unwrap_or_else(hex))
}

/// An address after its IANA family number.
fn parse_network_address(value: &[u8]) -> Option<IpAddr> {
    match value.split_first()? {
        (&ADDRESS_FAMILY_IPV4, address) => <[u8; 4]>::try_from(address).ok().map(IpAddr::from),
        (&ADDRESS_FAMILY_IPV6, address) => <[u8; 16]>::try_from(address).ok().map(IpAddr::from),
        _ => None,
    }
}

/// One line without terminal escapes, bidirectional controls and invisible letters. `None` if it is empty.
fn sanitized_text(value: &[u8]) -> Option<String> {
    let sanitize = |character: char| match character {
        _ if character.is_whitespace() || character == '\0' => ' ',
        '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' => char::REPLACEMENT_CHARACTER,
        _ if character.is_ascii_graphic() || character.is_alphanumeric() => character,
        _ => char::REPLACEMENT_CHARACTER,
    };
    let line: String = String::from_utf8_lossy(value).chars().map(sanitize).collect();
    let line = line.trim();
    match line.chars().count() {
        0 => None,
        1..=MAX_TEXT_CHARS => Some(line.to_owned()),
        _ => Some(line.chars().take(MAX_TEXT_CHARS - 3).chain("...".chars()).collect()),
    }
}

#[cfg(test)]
#[path = "lldp_tests.rs"]
pub(crate) mod tests;
