//! Tests the bridge with agents that frame their messages as the Linux and the Windows agent do.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{ClipboardBridge, ClipboardError, MAX_TEXT_BYTES};
use crate::vnc::ConnectionOrigin;

pub(crate) const CLIPBOARD: u32 = 4;
pub(crate) const CAPABILITIES: u32 = 6;
pub(crate) const GRAB: u32 = 7;
pub(crate) const REQUEST: u32 = 8;
pub(crate) const RELEASE: u32 = 9;
pub(crate) const LINUX: u32 = 0x3_8de7;
const WINDOWS: u32 = 0x46b7;

pub(crate) fn le(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// The body of a GRAB or REQUEST if `text` is empty, and otherwise of a CLIPBOARD message.
pub(crate) fn utf8(text: &str) -> Vec<u8> {
    [&le(&[1]), text.as_bytes()].concat()
}

fn chunked(kind: u32, body: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let message = [&le(&[1, kind, 0, 0, body.len() as u32]), body].concat();
    message.chunks(chunk_bytes).flat_map(|part| [&le(&[1, part.len() as u32]), part].concat()).collect()
}

pub(crate) fn message(kind: u32, body: &[u8]) -> Vec<u8> {
    chunked(kind, body, usize::MAX)
}

/// Reads all pending messages, with the checks of the real agents.
pub(crate) fn drain(bridge: &mut ClipboardBridge) -> Vec<(u32, Vec<u8>)> {
    let (mut stream, mut buffer) = (Vec::<u8>::new(), [0; 999]);
    while let count @ 1.. = bridge.read(&mut buffer) {
        stream.extend(&buffer[..count]);
    }
    let word = |bytes: &[u8], at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
    let (mut rest, mut partial, mut messages) = (&stream[..], Vec::<u8>::new(), Vec::new());
    while !rest.is_empty() {
        let end = 8 + word(rest, 4) as usize;
        assert!(word(rest, 0) == 1 && end <= 2048);
        partial.extend(&rest[8..end]);
        rest = &rest[end..];
        if partial.len() == 20 + word(&partial, 16) as usize {
            messages.push((word(&partial, 4), partial[20..].to_vec()));
            partial.clear();
        }
    }
    assert!(partial.is_empty());
    messages
}

/// Returns the messages that follow the bridge's capabilities.
pub(crate) fn start_agent(bridge: &mut ClipboardBridge, capabilities: u32) -> Vec<(u32, Vec<u8>)> {
    bridge.set_port_open(false);
    bridge.set_port_open(true);
    bridge.receive(&message(CAPABILITIES, &le(&[1, capabilities])));
    let mut messages = drain(bridge);
    assert_eq!(messages.remove(0), (CAPABILITIES, le(&[0, 0x26])));
    messages
}

fn grab(bridge: &mut ClipboardBridge) {
    bridge.receive(&message(GRAB, &le(&[2, 1])));
    assert_eq!(drain(bridge), [(REQUEST, utf8(""))]);
}

pub(crate) fn copy(bridge: &mut ClipboardBridge, text: &str) {
    grab(bridge);
    bridge.receive(&message(CLIPBOARD, &utf8(text)));
}

pub(crate) fn paste(bridge: &mut ClipboardBridge) -> Vec<u8> {
    assert_eq!(drain(bridge), [(GRAB, utf8(""))]);
    bridge.receive(&message(REQUEST, &utf8("")));
    let [(CLIPBOARD, body)] = &drain(bridge)[..] else { panic!("expected one CLIPBOARD message") };
    body.clone()
}

fn connected(capabilities: u32) -> ClipboardBridge {
    let mut bridge = ClipboardBridge::default();
    bridge.attach_viewer(ConnectionOrigin::New);
    assert_eq!(start_agent(&mut bridge, capabilities), []);
    bridge
}

#[test]
fn both_agents_exchange_long_text_with_their_line_endings() {
    for (capabilities, chunk_bytes, line) in [(LINUX, usize::MAX, "한글\n"), (WINDOWS, 2040, "한글\r\n")] {
        let (mut bridge, text, in_guest) = (connected(capabilities), "한글\n".repeat(999), utf8(&line.repeat(999)));
        bridge.set_viewer_text(Ok(Some(text.as_str().into())));
        assert_eq!(paste(&mut bridge), in_guest);
        for piece in [1, 7, 4096] {
            grab(&mut bridge);
            assert_eq!(bridge.guest_text(), None);
            chunked(CLIPBOARD, &in_guest, chunk_bytes).chunks(piece).for_each(|bytes| bridge.receive(bytes));
            assert_eq!(bridge.guest_text().as_deref(), Some(text.as_str()));
        }
    }
}

#[test]
fn oversized_text_is_skipped_and_the_next_one_arrives() {
    let mut bridge = connected(LINUX);
    for len in [MAX_TEXT_BYTES + 1, 2 * MAX_TEXT_BYTES, MAX_TEXT_BYTES] {
        copy(&mut bridge, &"x".repeat(len));
        assert_eq!(bridge.guest_text().map(|text| text.len()), (len == MAX_TEXT_BYTES).then_some(len));
    }
}

#[test]
fn a_late_response_does_not_replace_a_newer_copy() {
    let mut bridge = connected(LINUX);
    grab(&mut bridge);
    bridge.set_viewer_text(Ok(Some("new".into())));
    bridge.receive(&message(CLIPBOARD, &utf8("old")));
    assert_eq!(paste(&mut bridge), utf8("new"));
}

#[test]
fn viewer_text_outlives_the_agent_but_not_a_failed_copy() {
    let mut bridge = connected(LINUX);
    bridge.set_viewer_text(Ok(Some("text".into())));
    bridge.read(&mut [0; 5]);
    bridge.receive(&message(GRAB, &utf8(""))[..13]);
    assert_eq!(start_agent(&mut bridge, LINUX), [(GRAB, utf8(""))]);
    bridge.set_viewer_text(Err(ClipboardError::TooLong));
    assert_eq!(drain(&mut bridge), [(RELEASE, vec![])]);
    bridge.receive(&message(REQUEST, &utf8("")).repeat(1000));
    assert_eq!(drain(&mut bridge), vec![(CLIPBOARD, le(&[0])); 64]);
}

#[test]
fn a_copy_without_viewers_reaches_only_a_continued_viewer() {
    for (origin, requests) in [(ConnectionOrigin::New, 0), (ConnectionOrigin::Migrated, 1)] {
        let mut bridge = ClipboardBridge::default();
        start_agent(&mut bridge, LINUX);
        bridge.receive(&message(GRAB, &utf8("")));
        assert_eq!(drain(&mut bridge), []);
        bridge.attach_viewer(origin);
        assert_eq!(drain(&mut bridge), vec![(REQUEST, utf8("")); requests]);
    }
}

#[test]
fn random_input_keeps_the_bounds() {
    for seed in 0..50 {
        let mut data = [0; 4096];
        StdRng::seed_from_u64(seed).fill_bytes(&mut data);
        // Half of the runs have valid UTF-8.
        super::exercise::exercise_vdagent(&data.map(|byte| byte >> (seed % 2)));
    }
}
