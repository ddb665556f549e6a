//! Drives the clipboard with a hostile agent and a hostile viewer, for the fuzz target and a seeded test.

use super::ClipboardBridge;
use super::wire::{Decoder, encode};
use crate::vnc::ConnectionOrigin;
use crate::vnc::cut_text::{CutText, ViewerClipboard};

/// Interprets `data` as steps: an operation, an argument, a length and that many bytes. Panics if a buffer exceeds its
/// bound, if migrations change the output, or if the clipboard does not work after the agent has restarted.
pub fn exercise_vdagent(data: &[u8]) {
    assert_eq!(run(data, false), run(data, true), "a migration changed the output");
}

fn run(mut data: &[u8], should_migrate: bool) -> Vec<u8> {
    let (mut bridge, mut viewer, mut output) = (ClipboardBridge::default(), ViewerClipboard::default(), Vec::new());
    let mut buffer = [0; 256];
    let mut seen_serial = bridge.attach_viewer(ConnectionOrigin::New);
    restart_agent(&mut bridge);
    while let Some((&[operation, argument, len], rest)) = data.split_first_chunk() {
        let bytes;
        (bytes, data) = rest.split_at(usize::from(len % 64).min(rest.len()));
        match operation % 16 {
            0 => bridge.receive(bytes),
            1..=4 => bridge.receive(&encode((argument % 10).into(), &[(argument / 10 % 2).into()], bytes)),
            5 => bridge.receive(&encode((argument % 10).into(), &[], bytes)),
            6 => bridge.set_port_open(argument % 2 == 1),
            7 => restart_agent(&mut bridge),
            8 => viewer.receive(CutText::Latin1(bytes.to_vec())),
            9 => viewer.receive(CutText::Extended(bytes.to_vec())),
            10 => viewer.receive(CutText::Extended([&[1 << (argument % 5), 0, 0, 1][..], bytes].concat())),
            11 if should_migrate => {
                bridge.restore(serde_json::from_value(serde_json::json!(bridge)).expect("a valid state"))
            }
            11 => {}
            _ => {
                let count = bridge.read(&mut buffer[..argument.into()]);
                output.extend(&buffer[..count]);
            }
        }
        viewer.synchronize(&mut bridge, &mut seen_serial);
        viewer.write_pending(argument % 2 == 1, &mut output);
        assert!(bridge.is_within_bounds());
    }
    restart_agent(&mut bridge);
    bridge.set_viewer_text(Ok(Some("text".into())));
    bridge.receive(&encode(8, &[1], &[]));
    let count = bridge.read(&mut buffer);
    let response = Decoder::default().decode(&mut &buffer[..count]).and_then(Result::ok);
    assert_eq!(response.expect("a response to the request").body, b"\x01\0\0\0text");
    output
}

fn restart_agent(bridge: &mut ClipboardBridge) {
    bridge.set_port_open(false);
    bridge.set_port_open(true);
    bridge.receive(&encode(6, &[0, u32::MAX], &[]));
}
