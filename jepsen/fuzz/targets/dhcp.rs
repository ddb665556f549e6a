//! Fuzzes netd's address assignment. The input is read both as a DHCP message and as an Ethernet frame with a DHCPv6
//! message or a router solicitation. The NIC 52:54:00:00:00:N has the address 10.1.16.N.
#![no_main]

use std::net::Ipv6Addr;

use fuzz::write_accepted_samples;
use libfuzzer_sys::fuzz_target;
use netd::fuzzing;

const ETHERNET_HEADER_BYTES: usize = 14;
const IPV6_MIN_MTU: usize = 1280;
const BOOTP_MIN_BYTES: usize = 300;
const SOURCE_MAC: std::ops::Range<usize> = 6..12;
const PAYLOAD_LENGTH: std::ops::Range<usize> = 18..20;

const XID: std::ops::Range<usize> = 4..8;
const YIADDR: std::ops::Range<usize> = 16..20;
const CHADDR: std::ops::Range<usize> = 28..34;
const NEXT_HEADER_OFFSET: usize = 20;
const OPTION_IA_NA: u8 = 3;
const OPTION_IAADDR: u8 = 5;

const NIC_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 4];
const UDP: u8 = 17;
const ICMPV6: u8 = 58;
/// The Ethernet and IPv6 headers.
const HEADER_BYTES: usize = 54;

fuzz_target!(init: write_accepted_samples(&samples(), check), |data: &[u8]| {
    check(data);
});

fn check(data: &[u8]) -> bool {
    check_ipv4(data) | check_ipv6(data) | check_ipv6(&with_correct_lengths(data))
}

fn check_ipv4(request: &[u8]) -> bool {
    let Some((reply, destination)) = fuzzing::dhcp(request) else { return false };
    assert!(request[28..33] == NIC_MAC[..5] && (2..=6).contains(&request[33]), "only a known NIC gets a reply");
    let nic_address = [10, 1, 16, request[33]];
    assert!([nic_address, [255; 4]].contains(&destination.ip().octets()), "no other guest is addressed");
    assert!(reply[YIADDR] == nic_address || reply[YIADDR] == [0; 4], "a NIC gets only its own address");
    assert_eq!((&reply[XID], &reply[CHADDR]), (&request[XID], &request[CHADDR]), "xid and chaddr are echoed");
    assert!((BOOTP_MIN_BYTES..=request.len() + 128).contains(&reply.len()), "the reply has {} bytes", reply.len());
    assert_eq!(fuzzing::dhcp(&reply), None, "two servers cannot loop");
    true
}

fn check_ipv6(frame: &[u8]) -> bool {
    let Some(response) = fuzzing::ipv6(frame) else { return false };
    assert!(frame[6..11] == NIC_MAC[..5] && (2..=6).contains(&frame[11]), "only a known NIC gets a response");
    assert_eq!(response[..6], frame[SOURCE_MAC], "the response goes to the sender");
    assert!(response.len() <= ETHERNET_HEADER_BYTES + IPV6_MIN_MTU, "{} bytes exceed the minimum MTU", response.len());
    if response[NEXT_HEADER_OFFSET] == UDP {
        // IA_NA, and its IA Address options (RFC 8415, sections 21.4 and 21.6).
        let associations = options(&response[HEADER_BYTES + 12..], OPTION_IA_NA);
        for lease in associations.into_iter().flat_map(|association| options(&association[12..], OPTION_IAADDR)) {
            assert!(lease[..16] == address_of(frame[11]) || lease[16..24] == [0; 8], "a NIC gets only its own address");
        }
    }
    true
}

/// The data of the DHCPv6 options with this code.
fn options(mut bytes: &[u8], code: u8) -> Vec<&[u8]> {
    let mut matching = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk::<4>() {
        let (data, rest) = rest.split_at(u16::from_be_bytes([header[2], header[3]]).into());
        matching.extend((header[..2] == [0, code]).then_some(data));
        bytes = rest;
    }
    assert!(bytes.is_empty(), "the last option is complete");
    matching
}

fn address_of(nic: u8) -> [u8; 16] {
    Ipv6Addr::new(0xfd00, 1, 2, 3, 0, 0, 0xa01, 0x1000 + u16::from(nic)).octets()
}

/// Lets an insertion or deletion pass the length checks of IPv6 and UDP.
fn with_correct_lengths(frame: &[u8]) -> Vec<u8> {
    let mut frame = frame.to_vec();
    if let Some(length @ 8..) = frame.len().checked_sub(HEADER_BYTES) {
        frame[PAYLOAD_LENGTH].copy_from_slice(&(length as u16).to_be_bytes());
        if frame[NEXT_HEADER_OFFSET] == UDP {
            frame.copy_within(PAYLOAD_LENGTH, HEADER_BYTES + 4);
        }
    }
    frame
}

fn samples() -> Vec<Vec<u8>> {
    let ipv4 = |kind: u8| {
        let options = [99, 130, 83, 99, 50, 4, 10, 1, 16, 4, 54, 4, 10, 1, 16, 1, 61, 2, 0, 7, 53, 1, kind, 255];
        [&[1, 1, 6, 0, 0xde, 0xad, 0xbe, 0xef][..], &[0; 20], &NIC_MAC, &[0; 202], &options].concat()
    };
    let frame = |group: &str, protocol: u8, payload: &[u8]| {
        let [source, group] = ["fe80::4", group].map(|text| text.parse::<Ipv6Addr>().expect("an address").octets());
        let header = [0x86, 0xdd, 0x60, 0, 0, 0, 0, 0, protocol, 255];
        with_correct_lengths(&[&[0x33, 0x33], &group[12..], &NIC_MAC, &header, &source, &group, payload].concat())
    };
    let option = |code: u8, parts: &[&[u8]]| [vec![0, code, 0, parts.concat().len() as u8], parts.concat()].concat();
    let (client, server) = (option(1, &[&[0, 3, 0, 1], &NIC_MAC]), option(2, &[&[0, 3, 0, 1, 2, 0, 0, 0, 0, 1]]));
    let address = option(3, &[&[0; 12], &option(5, &[&address_of(4), &[1; 8]])]);
    let prefix = option(25, &[&[0; 12], &option(26, &[&[1; 8], &[56], &address_of(2)])]);
    let ipv6 = |kind: u8, options: &[&[u8]]| {
        let headers = [2, 0x22, 2, 0x23, 0, 0, 0, 0, kind, 7, 8, 9];
        frame("ff02::1:2", UDP, &[&headers[..], &client, &options.concat()].concat())
    };
    // Discover, Request and Inform.
    let mut samples = [1, 3, 8].map(ipv4).to_vec();
    // Solicit, Confirm and Rebind; Request, Renew and Release; Information-request and a router solicitation.
    samples.extend([1, 4, 6].map(|kind| ipv6(kind, &[&address])));
    samples.extend([3, 5, 8].map(|kind| ipv6(kind, &[&server, &address, &prefix])));
    samples
        .extend([ipv6(11, &[]), frame("ff02::2", ICMPV6, &[&[133, 0, 0, 0, 0, 0, 0, 0, 1, 1][..], &NIC_MAC].concat())]);
    samples
}
