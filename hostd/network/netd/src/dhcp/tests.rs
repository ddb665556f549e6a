//! Messages are built and read by the offsets of RFC 2131, independently of dhcproto.

use std::collections::BTreeMap;

use super::reply::{Reply, respond};
use crate::index::example_index;

const DISCOVER: u8 = 1;
const OFFER: u8 = 2;
const REQUEST: u8 = 3;
const DECLINE: u8 = 4;
const ACK: u8 = 5;
const NAK: u8 = 6;
const RELEASE: u8 = 7;
const INFORM: u8 = 8;

const NONE: [u8; 4] = [0; 4];
const GATEWAY: [u8; 4] = [10, 1, 16, 1];
const OWN: [u8; 4] = [10, 1, 16, 4];
const OTHER: [u8; 4] = [10, 1, 16, 2];
const BROADCAST: [u8; 4] = [255; 4];

/// Builds a request from the NIC of `db.prod`.
pub(crate) fn request(kind: u8, ciaddr: [u8; 4], options: &[(u8, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; 236];
    bytes[..8].copy_from_slice(&[1, 1, 6, 0, 0xde, 0xad, 0xbe, 0xef]);
    bytes[12..16].copy_from_slice(&ciaddr);
    bytes[28..34].copy_from_slice(&[0x52, 0x54, 0, 0, 0, 4]);
    bytes.extend([99, 130, 83, 99]);
    for (code, data) in options {
        bytes.extend([*code, data.len() as u8].iter().chain(*data));
    }
    bytes.extend([53, 1, kind, 255]);
    bytes
}

fn patched(mut bytes: Vec<u8>, offset: usize, value: u8) -> Vec<u8> {
    bytes[offset] = value;
    bytes
}

fn options(reply: &Reply) -> BTreeMap<u8, &[u8]> {
    let (mut options, mut rest) = (BTreeMap::new(), &reply.bytes[240..]);
    while rest[0] != 255 {
        let (data, next) = rest[2..].split_at(rest[1].into());
        options.insert(rest[0], data);
        rest = next;
    }
    options
}

/// Returns the message type, `yiaddr` and the destination.
fn outcome(request: &[u8]) -> Option<(u8, [u8; 4], [u8; 4])> {
    let reply = respond(request, &example_index(|_| {}))?;
    assert!(reply.bytes.len() >= 300);
    assert_eq!(reply.destination.port(), 68);
    Some((options(&reply)[&53][0], reply.bytes[16..20].try_into().unwrap(), reply.destination.ip().octets()))
}

#[test]
fn an_offer_has_the_address_and_all_options() {
    let discover = request(DISCOVER, NONE, &[(61, b"\x01\x52\x54\0\0\0\x02"), (12, b"web"), (50, &OTHER)]);
    let reply = respond(&discover, &example_index(|_| {})).unwrap();
    assert_eq!(reply.bytes[..8], [2, 1, 6, 0, 0xde, 0xad, 0xbe, 0xef]);
    assert_eq!(reply.bytes[16..20], OWN, "only chaddr identifies the NIC");
    assert_eq!(reply.bytes[28..240], discover[28..240]);
    let expected: [(u8, &[u8]); 14] = [
        (1, &[255, 255, 240, 0]),
        (3, &GATEWAY),
        (6, &GATEWAY),
        (12, b"db"),
        (15, b"default.internal"),
        (26, &1390_u16.to_be_bytes()),
        (28, &[10, 1, 31, 255]),
        (51, &86_400_u32.to_be_bytes()),
        (53, &[OFFER]),
        (54, &GATEWAY),
        (58, &43_200_u32.to_be_bytes()),
        (59, &75_600_u32.to_be_bytes()),
        (61, b"\x01\x52\x54\0\0\0\x02"),
        (119, b"\x07default\x08internal\0"),
    ];
    assert_eq!(options(&reply), expected.into());
}

#[test]
fn options_that_do_not_apply_are_omitted() {
    let codes = |request: Vec<u8>, has_nat| {
        let reply = respond(&request, &example_index(|table| table.has_nat = has_nat)).unwrap();
        options(&reply).into_keys().collect::<Vec<_>>()
    };
    for unnamed in [5, 6] {
        let discover = patched(request(DISCOVER, NONE, &[]), 33, unnamed);
        assert_eq!(codes(discover, false), [1, 6, 15, 26, 28, 51, 53, 54, 58, 59, 119]);
    }
    assert_eq!(codes(request(INFORM, OWN, &[]), true), [1, 3, 6, 12, 15, 26, 28, 53, 54, 119]);
    assert_eq!(codes(request(REQUEST, OTHER, &[(61, b"id")]), true), [53, 54, 61]);
}

#[test]
fn the_options_of_the_network_replace_or_extend_the_defaults() {
    let mut index = example_index(|_| {});
    index.dhcp = crate::DhcpSettings {
        dns_servers: vec![OTHER.into(), [192, 0, 2, 53].into()],
        search_domains: vec!["corp.example".to_owned()],
        ntp_servers: vec![OTHER.into()],
        routes: vec!["192.0.2.128/25".parse().unwrap(), "172.16.0.0/12".parse().unwrap()],
        boot_server: Some(OTHER.into()),
        boot_file: Some("pxelinux.0".to_owned()),
        uefi_boot_file: Some("shimx64.efi".to_owned()),
        ..Default::default()
    };
    let reply = respond(&request(DISCOVER, NONE, &[]), &index).unwrap();
    let found = options(&reply);
    assert_eq!([found[&6], found[&42], found[&15]], [&[10, 1, 16, 2, 192, 0, 2, 53][..], &OTHER, b"corp.example"]);
    assert_eq!(found[&119], b"\x04corp\x07example\0\x07default\x08internal\0");
    let routes = [&[25, 192, 0, 2, 128][..], &GATEWAY, &[12, 172, 16], &GATEWAY].concat();
    assert_eq!(found[&121], [&routes[..], &[0], &GATEWAY].concat());

    for (architecture, file) in [([0, 0], "pxelinux.0"), ([0, 7], "shimx64.efi"), ([0, 9], "shimx64.efi")] {
        let bytes = respond(&request(DISCOVER, NONE, &[(93, &architecture)]), &index).unwrap().bytes;
        assert_eq!(bytes[20..24], OTHER);
        assert_eq!(String::from_utf8_lossy(&bytes[108..236]).trim_end_matches('\0'), file);
    }

    let (http, pxe): (&[u8], &[u8]) = (b"HTTPClient:Arch:00016:UNDI:003001", b"PXEClient:Arch:00007:UNDI:003001");
    let url = "http://192.0.2.1/shimx64.efi";
    for (file, class, is_repeated) in [(url, http, true), (url, pxe, false), ("shimx64.efi", http, false)] {
        index.dhcp.uefi_boot_file = Some(file.to_owned());
        let reply = respond(&request(DISCOVER, NONE, &[(93, &[0, 16]), (60, class)]), &index).unwrap();
        assert_eq!(options(&reply).get(&60).copied(), is_repeated.then_some(&b"HTTPClient"[..]), "{file}");
    }

    index.dhcp.without_default_route.insert(OWN.into());
    let reply = respond(&request(DISCOVER, NONE, &[]), &index).unwrap();
    assert_eq!((options(&reply).get(&3), options(&reply)[&121]), (None, &routes[..]));
}

#[test]
fn each_client_state_gets_the_reply_of_rfc_2131() {
    let (ack, nak) = (Some((ACK, OWN, OWN)), Some((NAK, NONE, BROADCAST)));
    for (state, request, expected) in [
        ("init", request(DISCOVER, NONE, &[]), Some((OFFER, OWN, OWN))),
        ("selecting", request(REQUEST, NONE, &[(54, &GATEWAY), (50, &OWN)]), ack),
        ("selecting, wrong address", request(REQUEST, NONE, &[(54, &GATEWAY), (50, &OTHER)]), nak),
        ("selecting another server", request(REQUEST, NONE, &[(54, &OTHER), (50, &OWN)]), None),
        ("init-reboot", request(REQUEST, NONE, &[(50, &OWN)]), ack),
        ("init-reboot, wrong subnet", request(REQUEST, NONE, &[(50, &[192, 168, 0, 9])]), nak),
        ("renewing", request(REQUEST, OWN, &[]), ack),
        ("renewing, wrong address", request(REQUEST, OTHER, &[]), nak),
        ("no address", request(REQUEST, NONE, &[]), None),
        ("inform", request(INFORM, OWN, &[]), Some((ACK, NONE, OWN))),
        ("inform, wrong address", request(INFORM, OTHER, &[]), None),
        ("decline", request(DECLINE, NONE, &[(54, &GATEWAY), (50, &OWN)]), None),
        ("release", request(RELEASE, OWN, &[(54, &GATEWAY)]), None),
    ] {
        assert_eq!(outcome(&request), expected, "{state}");
    }
}

#[test]
fn the_broadcast_flag_applies_only_without_ciaddr() {
    assert_eq!(outcome(&patched(request(DISCOVER, NONE, &[]), 10, 0x80)), Some((OFFER, OWN, BROADCAST)));
    assert_eq!(outcome(&patched(request(REQUEST, OWN, &[]), 10, 0x80)), Some((ACK, OWN, OWN)));
}

#[test]
fn foreign_and_malformed_messages_are_ignored() {
    for (what, offset, value) in [
        ("reply", 0, 2),
        ("not Ethernet", 1, 6),
        ("hlen beyond the message", 2, 255),
        ("relayed", 24, 10),
        ("unknown MAC", 33, 99),
        ("wrong magic cookie", 236, 0),
        ("BOOTP", 240, 255),
    ] {
        assert_eq!(outcome(&patched(request(DISCOVER, NONE, &[]), offset, value)), None, "{what}");
    }
}

#[test]
fn malformed_options_that_the_server_does_not_use_are_skipped() {
    for code in [12, 80, 81, 94, 121, 151, 152, 153, 154, 155] {
        for data in [&[][..], &[0xff]] {
            assert_eq!(outcome(&request(DISCOVER, NONE, &[(code, data)])), Some((OFFER, OWN, OWN)), "option {code}");
        }
    }
}
