//! Helpers that save a guest in one VMM process and restore it in another.

use std::io::{Read, Write};

use serde_json::json;
use vmm::saved::frame::{FrameError, FrameKind, FrameReader};
use vmm_control::{Call, IncomingState, LiveMigrationLimits, Notice, PauseReason, RunState, SaveState};

use super::{TestClient, TestVm, wait_for};

/// A migration source.
pub(crate) fn source(behavior: &str) -> TestVm {
    let mut vm = TestVm::new(behavior);
    vm.set("memory_bytes", json!(16u64 << 20));
    vm
}

/// The migration destination for the same guest.
pub(crate) fn target(behavior: &str) -> TestVm {
    let mut vm = source(behavior);
    vm.add_args(&["--incoming"]);
    vm
}

pub(crate) fn run_call(vm: &TestVm, epoch: u64) -> Call {
    Call::Run { epoch, deadline_ns: None, started_marker: vm.path(&format!("started-{epoch}")) }
}

/// Saves the guest and returns the stream. The guest stays paused.
pub(crate) fn save(vm: &TestVm) -> Vec<u8> {
    save_while(vm, None)
}

/// Like [`save`], but with `live` limits the guest runs during pre-copy.
pub(crate) fn save_while(vm: &TestVm, live: Option<LiveMigrationLimits>) -> Vec<u8> {
    let mut client = vm.client();
    let reply = client.request(Call::SaveAttach { migration: None, live });
    assert!(reply.error.is_none(), "{reply:?}");
    let mut saved = Vec::new();
    client.reader.read_to_end(&mut saved).unwrap();
    wait_for("the save to end", || {
        let saving = vm.client().status().saving.unwrap();
        assert_eq!(saving.error, None);
        (saving.state == SaveState::Saved).then_some(())
    });
    saved
}

/// Sends a saved guest and returns the response frames with their messages.
pub(crate) fn send_saved(vm: &TestVm, saved: &[u8]) -> Vec<(FrameKind, String)> {
    let mut client = vm.client();
    let reply = client.request(Call::RestoreAttach);
    assert!(reply.error.is_none(), "{reply:?}");
    // A destination that rejects the guest stops reading.
    let _ = client.reader.get_mut().write_all(saved);
    let _ = client.reader.get_mut().shutdown(std::net::Shutdown::Write);
    let mut reader = FrameReader::without_preamble(&mut client.reader);
    let mut responses = Vec::new();
    loop {
        match reader.read() {
            Ok((kind, body)) => responses.push((kind, String::from_utf8(body.to_vec()).unwrap())),
            Err(FrameError::Truncated | FrameError::Read(_)) => return responses,
            Err(error) => panic!("{error}"),
        }
    }
}

pub(crate) fn load(vm: &TestVm, saved: &[u8]) {
    let mut client = vm.client();
    // The response proves that the VMM has accepted this client, which therefore gets the notice.
    client.status();
    let responses = send_saved(vm, saved);
    let kinds: Vec<_> = responses.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [FrameKind::Accepted, FrameKind::Loaded], "{responses:?}");
    client.wait_notice(|notice| *notice == Notice::Paused { reason: PauseReason::Incoming, quiesced: false });
    let status = client.status();
    assert_eq!(status.run, RunState::Paused { reason: PauseReason::Incoming });
    assert_eq!(status.incoming.unwrap().state, IncomingState::Loaded);
    assert_eq!(status.incoming.unwrap().bytes_received, saved.len() as u64);
}

pub(crate) fn run(vm: &TestVm, epoch: u64) -> TestClient {
    let mut client = vm.client();
    let reply = client.request(run_call(vm, epoch));
    assert!(reply.error.is_none(), "{reply:?}");
    client.wait_notice(|notice| *notice == Notice::Resumed);
    client
}

/// Asserts that the destination rejects the header with the expected message and never runs the guest.
pub(crate) fn assert_rejected(target: &mut TestVm, saved: &[u8], expected: &str) {
    target.start();
    let responses = send_saved(target, saved);
    assert_eq!(responses.len(), 1, "must be rejected before memory is transferred: {responses:?}");
    let (kind, message) = &responses[0];
    assert_eq!(*kind, FrameKind::Rejected);
    assert!(message.contains(expected), "{message} does not contain {expected}");
    assert_eq!(target.wait_exit().code(), Some(i32::from(vmm_control::ExitReason::RestoreFailed.exit_code())));
    assert!(!target.report().unwrap().ran);
}
