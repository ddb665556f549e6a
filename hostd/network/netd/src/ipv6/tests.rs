//! Frames are built and read by the offsets of RFC 4861 and RFC 8415, independently of etherparse.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use super::respond;
use super::router::AdvertisementSchedule;
use crate::index::{dual_stack_example, example_index};

const SOLICIT: u8 = 1;
const ADVERTISE: u8 = 2;
const REQUEST: u8 = 3;
const CONFIRM: u8 = 4;
const RENEW: u8 = 5;
const REBIND: u8 = 6;
const REPLY: u8 = 7;
const RELEASE: u8 = 8;
const DECLINE: u8 = 9;
const INFORMATION_REQUEST: u8 = 11;

const NA: u8 = 3;
const TA: u8 = 4;
const PD: u8 = 25;

const NIC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 4];
const GATEWAY: [u8; 6] = [2, 0, 0, 0, 0, 1];
const OWN: &str = "fd00:1:2:3::a01:1004";
const OTHER: &str = "fd00:1:2:3::a01:1002";
const OFF_LINK: &str = "fd99::";
/// Contains the MAC address of another NIC, as the DUID of a cloned VM does.
pub(crate) const CLIENT_ID: &[u8] = &[0, 1, 0, 10, 0, 3, 0, 1, 0x52, 0x54, 0, 0, 0, 2];
pub(crate) const SERVER_ID: &[u8] = &[0, 2, 0, 10, 0, 3, 0, 1, 2, 0, 0, 0, 0, 1];
const RAPID_COMMIT: &[u8] = &[0, 14, 0, 0];

const SOURCE_OFFSET: usize = 22;
const DESTINATION_OFFSET: usize = 38;

fn octets(address: &str) -> [u8; 16] {
    address.parse::<Ipv6Addr>().unwrap().octets()
}

/// Builds a frame from the NIC of `db.prod`. Its checksum is not filled in.
fn frame(group: &str, protocol: u8, hop_limit: u8, payload: &[u8]) -> Vec<u8> {
    let (group, [high, low]) = (octets(group), (payload.len() as u16).to_be_bytes());
    let header = [0x86, 0xdd, 0x60, 0, 0, 0, high, low, protocol, hop_limit];
    [&[0x33, 0x33], &group[12..], &NIC, &header, &octets("fe80::4"), &group, payload].concat()
}

pub(crate) fn solicitation(options: &[u8]) -> Vec<u8> {
    frame("ff02::2", 58, 255, &[&[133, 0, 0, 0, 0, 0, 0, 0], options].concat())
}

pub(crate) fn dhcp_frame(kind: u8, options: &[&[u8]]) -> Vec<u8> {
    let options = options.concat();
    let [high, low] = (12 + options.len() as u16).to_be_bytes();
    frame("ff02::1:2", 17, 1, &[&[2, 0x22, 2, 0x23, high, low, 0, 0, kind, 7, 8, 9], &options[..]].concat())
}

pub(crate) fn option(code: u8, data: &[u8]) -> Vec<u8> {
    [&[0, code], &(data.len() as u16).to_be_bytes(), data].concat()
}

pub(crate) fn ia(code: u8, id: u8, leases: &[&str]) -> Vec<u8> {
    let mut data = vec![0, 0, 0, id];
    data.resize(if code == TA { 4 } else { 12 }, 0);
    data.extend(leases.iter().flat_map(|lease| match code {
        PD => option(26, &[&[1; 8][..], &[56], &octets(lease)].concat()),
        _ => option(5, &[&octets(lease)[..], &[1; 8]].concat()),
    }));
    option(code, &data)
}

fn patched(mut frame: Vec<u8>, offset: usize, bytes: &[u8]) -> Vec<u8> {
    frame[offset..][..bytes.len()].copy_from_slice(bytes);
    frame
}

fn response(frame: &[u8]) -> Option<Vec<u8>> {
    respond(frame, &dual_stack_example())
}

fn describe(mut options: &[u8]) -> String {
    let mut words = Vec::new();
    while let [0, code, 0, length, rest @ ..] = options {
        let data;
        (data, options) = rest.split_at(usize::from(*length));
        let number = |at: usize| u32::from_be_bytes(data[at..][..4].try_into().unwrap());
        let address = |at: usize| Ipv6Addr::from(<[u8; 16]>::try_from(&data[at..][..16]).unwrap());
        let statuses = ["Success", "", "NoAddrsAvail", "NoBinding", "NotOnLink", "UseMulticast", "NoPrefixAvail"];
        words.push(match *code {
            NA => format!("NA{}({} {} {})", number(0), number(4), number(8), describe(&data[12..])),
            TA => format!("TA{}({})", number(0), describe(&data[4..])),
            PD => format!("PD{}({} {} {})", number(0), number(4), number(8), describe(&data[12..])),
            5 => format!("{} {} {}", address(0), number(16), number(20)),
            26 => format!("{}/{} {} {}", address(9), data[8], number(0), number(4)),
            7 => format!("preference {}", data[0]),
            13 => statuses[usize::from(data[1])].into(),
            14 => "rapid".into(),
            _ => panic!("unexpected option {code}"),
        });
    }
    assert!(options.is_empty());
    words.join(" ")
}

/// Checks the headers and both identifiers, and returns the message type and the other options.
fn outcome(frame: &[u8]) -> Option<(u8, String)> {
    let reply = response(frame)?;
    assert_eq!(reply[..12], [NIC, GATEWAY].concat());
    assert_eq!(reply[22..58], [&octets("fe80::1")[..], &octets("fe80::4"), &[2, 0x23, 2, 0x22]].concat());
    let options = reply[63..].strip_prefix(&[&[7, 8, 9], SERVER_ID, CLIENT_ID].concat()[..]).unwrap();
    Some((reply[62], describe(options)))
}

#[test]
fn a_solicitation_gets_a_managed_advertisement_without_a_default_router() {
    let advertisement = response(&solicitation(&[1, 1, 0x52, 0x54, 0, 0, 0, 4])).unwrap();
    let expected: [&[u8]; 10] = [
        &NIC,
        &GATEWAY,
        &[0x86, 0xdd, 0x60, 0, 0, 0, 0, 64, 58, 255],
        &octets("fe80::1"),
        &octets("fe80::4"),
        &[134, 0, 0, 0, 0, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &[1, 1, 2, 0, 0, 0, 0, 1],
        &[5, 1, 0, 0, 0, 0, 0x05, 0x6e],
        &[3, 4, 64, 0x80, 0, 1, 0x51, 0x80, 0, 1, 0x51, 0x80, 0, 0, 0, 0],
        &octets("fd00:1:2:3::"),
    ];
    assert_eq!(patched(advertisement, 56, &[0, 0]), expected.concat());

    let advertisement = response(&patched(solicitation(&[]), SOURCE_OFFSET, &[0; 16])).unwrap();
    assert_eq!((&advertisement[..6], &advertisement[38..54]), (&NIC[..], &octets("ff02::1")[..]));
}

#[test]
fn foreign_and_malformed_frames_are_ignored() {
    let (router, dhcp) = (|| solicitation(&[]), || dhcp_frame(SOLICIT, &[CLIENT_ID]));
    for valid in [router(), dhcp()] {
        assert!(response(&valid).is_some());
        assert_eq!(respond(&valid, &example_index(|_| {})), None, "no IPv6 subnet");
        assert_eq!(response(&valid[..valid.len() - 1]), None, "truncated");
        for (what, offset, bytes) in [
            ("unknown MAC", 11, &[99][..]),
            ("not IPv6", 12, &[8, 0]),
            ("multicast source", SOURCE_OFFSET, &[0xff]),
            ("for another guest", DESTINATION_OFFSET, &octets(OTHER)),
        ] {
            assert_eq!(response(&patched(valid.clone(), offset, bytes)), None, "{what}");
        }
    }
    for (what, frame) in [
        ("hop limit", patched(router(), 21, &[254])),
        ("advertisement", patched(router(), 54, &[134])),
        ("ICMP code", patched(router(), 55, &[1])),
        ("option of length 0", solicitation(&[1, 0, 0, 0, 0, 0, 0, 0])),
        ("option beyond the end", solicitation(&[1, 2, 0, 0, 0, 0, 0, 0])),
        ("link-layer address from ::", patched(solicitation(&[1, 1, 0, 0, 0, 0, 0, 0]), SOURCE_OFFSET, &[0; 16])),
        ("DHCP from ::", patched(dhcp(), SOURCE_OFFSET, &[0; 16])),
        ("other port", patched(dhcp(), 57, &[0x22])),
        ("DHCP option beyond the end", dhcp_frame(SOLICIT, &[CLIENT_ID, &[0, 8, 0, 2, 0]])),
        ("empty DUID", dhcp_frame(SOLICIT, &[&option(1, &[])])),
        ("short IA", dhcp_frame(SOLICIT, &[CLIENT_ID, &option(NA, &[0; 11])])),
        ("reply above the MTU", dhcp_frame(SOLICIT, &[CLIENT_ID, &ia(NA, 1, &[]).repeat(80)])),
    ] {
        assert_eq!(response(&frame), None, "{what}");
    }
}

#[test]
fn a_new_subnet_is_advertised_at_once_and_then_every_200_seconds() {
    let (start, mut schedule) = (Instant::now(), AdvertisementSchedule::default());
    let (on, off) = (dual_stack_example(), example_index(|_| {}));
    // The seconds since the start, the table, whether sending succeeds, and whether a frame is expected.
    for (seconds, index, succeeds, expected) in [
        (0, &off, true, false),
        (1, &on, false, true),
        (2, &on, true, true),
        (201, &on, true, false),
        (202, &on, true, true),
        (203, &off, true, false),
        (204, &on, true, true),
    ] {
        let mut sent = None;
        schedule.send_if_due(start + Duration::from_secs(seconds), index, |frame| {
            sent = Some([&frame[..6], &frame[38..55]].concat());
            succeeds
        });
        let multicast = [&[0x33, 0x33, 0, 0, 0, 1][..], &octets("ff02::1"), &[134]].concat();
        assert_eq!(sent, expected.then_some(multicast), "after {seconds} s");
    }
}

#[test]
fn each_dhcp_message_gets_the_reply_of_rfc_8415() {
    let lease = format!("NA1(43200 75600 {OWN} 86400 86400");
    let reply = |options: &str| Some((REPLY, options.replace("LEASE", &lease)));
    let na = |leases| ia(NA, 1, leases);
    let further = [ia(NA, 2, &[]), ia(TA, 3, &[]), ia(PD, 4, &["::"])].concat();
    let unavailable = "NA2(0 0 NoAddrsAvail) TA3(NoAddrsAvail) PD4(0 0 NoPrefixAvail)";
    for (kind, options, expected) in [
        (SOLICIT, vec![na(&[OFF_LINK])], Some((ADVERTISE, format!("preference 255 {lease})")))),
        (SOLICIT, vec![na(&[]), RAPID_COMMIT.into()], reply("rapid LEASE)")),
        (REQUEST, vec![na(&[OTHER]), further.clone()], reply(&format!("LEASE) {unavailable}"))),
        (REQUEST, vec![ia(NA, 2, &[]), na(&[OWN])], reply("NA2(0 0 NoAddrsAvail) LEASE)")),
        (REQUEST, vec![na(&[OFF_LINK])], reply("NA1(0 0 NotOnLink)")),
        (RENEW, vec![na(&[OWN]), further], reply(&format!("LEASE) {unavailable}"))),
        (RENEW, vec![na(&[OTHER])], reply(&format!("LEASE {OTHER} 0 0)"))),
        (REBIND, vec![na(&[OFF_LINK, OWN])], reply("LEASE fd99:: 0 0)")),
        (REBIND, vec![ia(PD, 4, &[OFF_LINK])], reply("PD4(0 0 fd99::/56 0 0 NoPrefixAvail)")),
        (CONFIRM, vec![na(&[OWN]), ia(PD, 4, &[OFF_LINK])], reply("Success")),
        (CONFIRM, vec![na(&[OWN, OFF_LINK])], reply("NotOnLink")),
        (CONFIRM, vec![na(&[OTHER])], reply("NotOnLink")),
        (CONFIRM, vec![na(&[])], None),
        (RELEASE, vec![na(&[OWN]), ia(PD, 4, &[OFF_LINK])], reply("Success PD4(0 0 NoBinding)")),
        (DECLINE, vec![na(&[OWN]), ia(NA, 2, &[OTHER])], reply("Success NA2(0 0 NoBinding)")),
        (INFORMATION_REQUEST, vec![], reply("")),
        (INFORMATION_REQUEST, vec![na(&[])], None),
    ] {
        let server_id = if [REQUEST, RENEW, RELEASE, DECLINE].contains(&kind) { SERVER_ID } else { &[] };
        let frame = dhcp_frame(kind, &[CLIENT_ID, server_id, &options.concat()]);
        assert_eq!(outcome(&frame), expected, "type {kind}: {}", describe(&options.concat()));
    }
}

#[test]
fn dhcp_messages_are_discarded_by_the_rules_of_section_16() {
    let frame = |kind, ids: &[&[u8]]| {
        let address = if kind == INFORMATION_REQUEST { Vec::new() } else { ia(NA, 1, &[OWN]) };
        dhcp_frame(kind, &[&ids.concat(), &address])
    };
    let unicast = |frame| patched(frame, DESTINATION_OFFSET, &octets("fe80::1"));
    let answered = |frame: &dyn Fn(u8) -> Vec<u8>| -> Vec<u8> {
        (0..=255).filter(|&kind| response(&frame(kind)).is_some()).collect()
    };
    assert_eq!(answered(&|kind| frame(kind, &[CLIENT_ID])), [SOLICIT, CONFIRM, REBIND, INFORMATION_REQUEST]);
    let both = [CLIENT_ID, SERVER_ID];
    assert_eq!(answered(&|kind| frame(kind, &both)), [REQUEST, RENEW, RELEASE, DECLINE, INFORMATION_REQUEST]);
    assert_eq!(answered(&|kind| frame(kind, &[])), [INFORMATION_REQUEST]);
    assert_eq!(answered(&|kind| frame(kind, &[SERVER_ID])), [INFORMATION_REQUEST]);
    assert!(answered(&|kind| frame(kind, &[CLIENT_ID, &option(2, b"other")])).is_empty());
    assert!(answered(&|kind| unicast(frame(kind, &[CLIENT_ID]))).is_empty());
    assert_eq!(answered(&|kind| unicast(frame(kind, &both))), [REQUEST, RENEW, RELEASE, DECLINE]);
    assert_eq!(outcome(&unicast(frame(RENEW, &both))), Some((REPLY, "UseMulticast".into())));
}
