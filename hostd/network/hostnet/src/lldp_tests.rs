use super::*;

/// A frame from the chassis 00:01:30:f9:ad:a0, with an interface name as its port ID.
pub(crate) fn frame(port: &[u8], seconds: u16, optional: &[(u8, &[u8])]) -> Vec<u8> {
    let (port, seconds) = ([&[5], port].concat(), seconds.to_be_bytes());
    let mandatory: [(u8, &[u8]); 3] = [(1, b"\x04\x00\x01\x30\xf9\xad\xa0"), (2, &port), (3, &seconds)];
    let mut frame = b"\x01\x80\xc2\x00\x00\x0e\x00\x01\x30\xf9\xad\xa0\x88\xcc".to_vec();
    for (kind, value) in mandatory.iter().chain(optional).chain(&[(0, &[][..])]) {
        frame.extend(((u16::from(*kind) << 9) | value.len() as u16).to_be_bytes());
        frame.extend(*value);
    }
    frame
}

/// Written by hand, so that it does not depend on [`frame`].
const SWITCH: &[u8] = b"\x01\x80\xc2\x00\x00\x0e\x00\x01\x30\xf9\xad\xa0\x88\xcc\
    \x02\x07\x04\x00\x01\x30\xf9\xad\xa0\x04\x04\x051/1\x06\x02\x00\x78\x08\x08rack 12\x00\x0a\x03sw1\
    \x10\x0e\x07\x06\x00\x01\x30\xf9\xad\xa0\x02\x00\x00\x03\xe9\x00\x10\x0c\x05\x01\xc0\x00\x02\x02\x02\x00\x00\x03\xe9\x00\
    \xfe\x06\x00\x12\x0f\x04\x05\xf2\xfe\x06\x00\x80\xc2\x01\x01\xe8\x00\x00\xff\xff";

#[test]
fn the_frame_of_a_switch_is_parsed() {
    let expected = LldpNeighbor {
        interface: String::new(),
        chassis_id: "00:01:30:f9:ad:a0".to_owned(),
        port_id: "1/1".to_owned(),
        system_name: Some("sw1".to_owned()),
        port_description: Some("rack 12".to_owned()),
        management_address: Some([192, 0, 2, 2].into()),
        vlan: Some(488),
    };
    assert_eq!(parse(SWITCH), Some((expected, Duration::from_secs(120))));
    assert_eq!(parse_identifier(b"\x04\x01\xc0\x00\x02\x02", 3).unwrap(), "192.0.2.2");
    assert_eq!(parse(&frame(b"a", 1, &[(127, b"\x00\x80\xc2\x01\x00\x00")])).unwrap().0.vlan, None);
}

#[test]
fn a_malformed_frame_or_one_that_a_bridge_forwards_is_ignored() {
    let changed = |offset: usize, byte: u8| [&SWITCH[..offset], &[byte], &SWITCH[offset + 1..]].concat();
    for (what, frame) in [
        ("the address of the nearest customer bridge", changed(5, 0)),
        ("another EtherType", changed(13, 0)),
        ("no chassis ID", changed(14, 0x0c)),
        ("a cut optional field", SWITCH[..38].to_vec()),
        ("an empty port ID", frame(b"", 120, &[])),
    ] {
        assert_eq!(parse(&frame), None, "{what}");
    }
    for offset in 0..SWITCH.len() {
        for frame in (0..=255).map(|byte| changed(offset, byte)).chain([SWITCH[..offset].to_vec()]) {
            let Some((it, _)) = parse(&frame) else { continue };
            let texts = [it.chassis_id, it.port_id].into_iter().chain(it.system_name).chain(it.port_description);
            assert!(!texts.collect::<String>().contains(char::is_control), "{frame:?}");
        }
    }
}

#[test]
fn text_is_one_short_line_without_escapes() {
    let name = |value: &[u8]| parse(&frame(b"a", 1, &[(5, value)])).unwrap().0.system_name;
    assert_eq!(name("\x1b[2Ja\nb\u{202e}c\u{9b} 서울".as_bytes()).unwrap(), "\u{fffd}[2Ja b\u{fffd}c\u{fffd} 서울");
    assert_eq!(name(b" \0"), None);
    assert_eq!(name(&[b'x'; 511]).unwrap(), "x".repeat(125) + "...");
    let port = |id: &[u8]| parse(&frame(id, 1, &[])).unwrap().0.port_id;
    assert_eq!(port(b"\x1b\xff"), "1b:ff");
    assert!(port(&[0xff; 500]).len() <= 128);
}

#[test]
fn neighbors_expire_and_a_flood_replaces_only_the_oldest() {
    let (mut table, start) = (NeighborTable::default(), Instant::now());
    let ports = |table: &NeighborTable, seconds: u64| -> String {
        table.neighbors("eno1", start + Duration::from_secs(seconds)).map(|it| it.port_id).collect()
    };
    for (port, seconds) in [(b"a", 120), (b"b", 10), (b"a", 120)] {
        table.receive(&frame(port, seconds, &[]), start);
    }
    assert_eq!([9, 10, 120].map(|seconds| ports(&table, seconds)), ["ba", "a", ""]);
    (b'c'..=b'z').for_each(|port| table.receive(&frame(&[port], u16::MAX, &[]), start));
    assert_eq!(ports(&table, 0), "wxyz");
    table.receive(&frame(b"a", 0, &[]), start);
    table.receive(&frame(b"y", 0, &[]), start);
    assert_eq!(ports(&table, 0), "wxz");
}
