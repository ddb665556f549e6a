//! Tests the clipboard and resize requests, from a viewer's bytes to the agent's messages and the EDID.

use std::io::{Read, Write};
use std::sync::Arc;

use flate2::Compression;

use super::protocol::encoding::{EXTENDED_CLIPBOARD, EXTENDED_DESKTOP_SIZE, RAW};
use super::testing::{Guest, InMemoryConnection, TestViewer};
use super::{ConnectionOrigin, Screen};
use crate::pci::PciFunction;
use crate::sandbox::ThreadRole;
use crate::vdagent::tests::{LINUX, RELEASE, copy, drain, le, paste, start_agent, utf8};
use crate::vdagent::{MAX_TEXT_BYTES, VdagentChannel};

type Viewer = TestViewer<InMemoryConnection>;

const REQUEST: [u8; 4] = [2, 0, 0, 1];
const NOTIFY: [u8; 4] = [8, 0, 0, 1];
const PROVIDE: [u8; 4] = [16, 0, 0, 1];
const CAPS: [u8; 8] = [31, 0, 0, 1, 0, 0, 0, 0];

fn guest() -> (Guest, Arc<VdagentChannel>) {
    let (mut guest, agent) = (Guest::new(256, 256), VdagentChannel::new().unwrap());
    guest.screen = Screen::with_features("guest", true, Some(agent.clone()));
    guest.screen.set_display(Some(guest.machine()));
    agent.with(|bridge| start_agent(bridge, LINUX));
    (guest, agent)
}

fn extended(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind, 0, 0, 0], &(-(body.len() as i32)).to_be_bytes(), body].concat()
}

/// Sends bytes in small pieces, and returns all output.
fn exchange(viewer: &mut Viewer, bytes: &[u8]) -> Vec<u8> {
    bytes.chunks(5).for_each(|piece| viewer.send(piece));
    let mut output = Vec::new();
    viewer.stream.read_to_end(&mut output).unwrap();
    output
}

fn connect(guest: &Guest) -> Viewer {
    let mut viewer = guest.connect(&[RAW, EXTENDED_CLIPBOARD]);
    assert_eq!(exchange(&mut viewer, &[]), extended(3, &CAPS));
    viewer
}

fn sized(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
}

fn provide(text: &str) -> Vec<u8> {
    let mut zlib = flate2::write::ZlibEncoder::new(PROVIDE.to_vec(), Compression::default());
    zlib.write_all(&sized(text)).unwrap();
    zlib.flush().unwrap();
    extended(6, zlib.get_ref())
}

fn request(viewer: &mut Viewer) -> Vec<u8> {
    let (message, mut text) = (exchange(viewer, &extended(6, &REQUEST)), Vec::new());
    assert_eq!(message, extended(3, &[&PROVIDE, &message[12..]].concat()));
    flate2::read::ZlibDecoder::new(&message[12..]).read_to_end(&mut text).unwrap();
    text
}

#[test]
fn viewer_text_reaches_only_the_guest_and_ends_with_the_last_viewer() {
    let (guest, agent) = guest();
    let (mut viewer, mut other) = (connect(&guest), connect(&guest));
    assert_eq!(exchange(&mut viewer, &extended(6, &NOTIFY)), extended(3, &REQUEST));
    for lines in [1, 20_000] {
        assert_eq!(exchange(&mut viewer, &provide(&("암호\r\n".repeat(lines) + "\0"))), b"");
        assert_eq!(agent.with(paste), utf8(&"암호\n".repeat(lines)));
    }
    assert_eq!(exchange(&mut other, &extended(6, &REQUEST)), b"");
    drop((viewer, other));
    assert_eq!(agent.with(drain), [(RELEASE, vec![])]);
}

#[test]
fn guest_text_follows_the_current_update_and_survives_a_migration() {
    let (source, agent) = guest();
    let mut viewer = connect(&source);
    viewer.request(false);
    viewer.stream.advance();
    agent.with(|bridge| copy(bridge, "한글\n"));
    assert_eq!(viewer.receive(), 16);
    assert_eq!(exchange(&mut viewer, &[]), extended(3, &NOTIFY));

    let (destination, next_agent) = guest();
    next_agent.with(|bridge| bridge.restore(agent.with(|saved| saved.clone())));
    viewer.stream = destination.direct(ConnectionOrigin::Migrated);
    viewer.set_encodings(&[EXTENDED_CLIPBOARD]);
    assert_eq!(exchange(&mut viewer, &[]), extended(3, &CAPS), "the text is not announced twice");
    assert_eq!(request(&mut viewer), sized("한글\r\n\0"));
    destination.screen.end();
    assert_eq!(exchange(&mut viewer, &extended(6, &REQUEST)), b"", "the exit could truncate a message");
}

#[test]
fn zlib_fits_the_stack_of_a_viewer_thread() {
    let (guest, agent) = guest();
    let (mut viewer, message) = (connect(&guest), provide("in\0"));
    let round_trip = move || {
        viewer.send(&message);
        assert_eq!(agent.with(paste), utf8("in"));
        agent.with(|bridge| copy(bridge, "out"));
        exchange(&mut viewer, &[]);
        request(&mut viewer)
    };
    assert_eq!(ThreadRole::Stream.spawn("", round_trip).unwrap().join().unwrap(), sized("out\0"));
}

#[test]
fn a_viewer_without_the_extension_exchanges_latin_1() {
    let (guest, agent) = guest();
    let mut viewer = guest.connect(&[RAW]);
    exchange(&mut viewer, b"\x06\0\0\0\0\0\0\x04caf\xe9");
    assert_eq!(agent.with(paste), utf8("café"));
    agent.with(|bridge| copy(bridge, "é한"));
    assert_eq!(exchange(&mut viewer, &[]), b"\x03\0\0\0\0\0\0\x02\xe9?");
}

#[test]
fn unusable_viewer_text_withdraws_the_previous_one() {
    let (guest, agent) = guest();
    let (mut viewer, long) = (connect(&guest), "x".repeat(2 * MAX_TEXT_BYTES));
    for message in [extended(6, long.as_bytes()), provide(&long), extended(6, &PROVIDE), extended(6, &[1])] {
        exchange(&mut viewer, &provide("old\0"));
        assert_eq!(agent.with(paste), utf8("old"));
        viewer.send(&message);
        assert_eq!(agent.with(drain), [(RELEASE, vec![])]);
    }
}

#[test]
fn a_guest_without_a_clipboard_offers_none() {
    let mut viewer = Guest::new(64, 64).connect(&[EXTENDED_CLIPBOARD]);
    assert_eq!(exchange(&mut viewer, &extended(6, &NOTIFY)), b"");
}

/// Returns the status of the response.
fn resize(viewer: &mut Viewer, width: u16, height: u16) -> usize {
    viewer.sizes.clear();
    viewer.send(&[&[251, 0][..], &width.to_be_bytes(), &height.to_be_bytes(), &[1, 0], &[0; 16]].concat());
    viewer.update(true);
    viewer.sizes[0].1
}

/// Reads the EDID's preferred mode, and runs `meanwhile` in the middle of the block.
fn preferred_mode(guest: &Guest, meanwhile: impl FnOnce()) -> [u16; 2] {
    let mut edid = [0; 128];
    guest.vga.bar_read(2, 0, &mut edid[..57]);
    meanwhile();
    guest.vga.bar_read(2, 57, &mut edid[57..]);
    assert_eq!(edid.iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte)), 0);
    [56, 59].map(|at| u16::from_le_bytes([edid[at], edid[at + 2] >> 4]))
}

#[test]
fn a_resize_request_reaches_the_agent_and_the_edid_of_later_boots() {
    let (guest, agent) = guest();
    let mut viewer = guest.connect(&[EXTENDED_DESKTOP_SIZE]);
    assert_eq!(preferred_mode(&guest, || assert_eq!(resize(&mut viewer, 1501, 901), 4)), [1280, 800]);
    for (width, height) in [(0, 0), (639, 480), (4096, 480), (3840, 2160)] {
        assert_eq!(resize(&mut viewer, width, height), 3);
    }
    assert_eq!(agent.with(drain), [(2, le(&[1, 0, 901, 1496, 32, 0, 0]))]);
    assert_eq!(preferred_mode(&guest, || ()), [1496, 901]);
    let rebooted = Guest::new(64, 64);
    guest.screen.set_display(None);
    guest.screen.set_display(Some(rebooted.machine()));
    assert_eq!(preferred_mode(&rebooted, || ()), [1496, 901]);
}

#[test]
fn older_machine_types_keep_their_edid() {
    let guest = Guest::new(64, 64);
    assert_eq!(resize(&mut guest.connect(&[EXTENDED_DESKTOP_SIZE]), 1024, 768), 1);
    assert_eq!(preferred_mode(&guest, || ()), [1280, 800]);
}
