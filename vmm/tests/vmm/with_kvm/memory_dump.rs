//! End-to-end tests of `dump_attach` on any KVM.

use std::io::Read;

use serde_json::json;
use vmm_control::{Call, PauseReason, RunState};

use crate::support::migration::{save, source};
use crate::support::{TestClient, TestVm, wait_for};

const MEMORY_BYTES: usize = 16 << 20;

fn attach(vm: &TestVm) -> TestClient {
    let mut client = vm.client();
    let reply = client.request(Call::DumpAttach);
    assert!(reply.error.is_none(), "{reply:?}");
    client
}

fn read_core(mut client: TestClient) -> Vec<u8> {
    let mut core = Vec::new();
    client.reader.read_to_end(&mut core).unwrap();
    core
}

#[test]
fn a_dump_keeps_the_run_state_and_yields_to_a_save() {
    let mut vm = source("panic");
    vm.set("on_panic", json!("pause")).start();
    let mut client = vm.client();
    let panicked = RunState::Paused { reason: PauseReason::GuestPanicked };
    wait_for("the pause", || (client.status().run == panicked).then_some(()));
    let core = read_core(attach(&vm));
    assert!(core.starts_with(b"\x7fELF") && core.len() > MEMORY_BYTES);
    assert_eq!(client.status().run, panicked);

    let dump = attach(&vm);
    client.request(Call::Resume);
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Requested });
    assert!(read_core(dump) == core, "the guest ran during the dump");
    assert_eq!(client.status().run, RunState::Running);

    let dump = attach(&vm);
    save(&vm);
    assert!(read_core(dump).len() < MEMORY_BYTES);
    assert!(client.request(Call::DumpAttach).error.is_some());
}
