//! A sandboxed VMM with multiqueue taps: its threads, its system calls and its descriptors.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use serde_json::json;
use vmm_control::{Call, Notice};

use super::firmware::{BIOS, machine};
use crate::support::tap::{is_attached, multiqueue_tap};
use crate::support::{TestVm, wait_for};

/// `cli; hlt`, in a loop.
const HALT_FOREVER: [u8; 4] = [0xfa, 0xf4, 0xeb, 0xfd];

fn wait_for_nic_threads(vm: &TestVm, expected: &[&str]) {
    wait_for("the NIC threads", || {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", vm.pid())).unwrap().flatten();
        let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
        let mut names: Vec<_> = names.filter_map(|name| Some(name.trim().strip_prefix("nic-")?.to_owned())).collect();
        names.sort();
        (names == expected).then_some(())
    });
}

/// Without a driver, only the first queue stays attached.
fn wait_for_detach(queues: &[OwnedFd]) {
    wait_for("the detach", || queues.iter().map(is_attached).eq([true, false]).then_some(()));
}

fn open_descriptors(vm: &TestVm) -> usize {
    let open = std::fs::read_dir(format!("/proc/{}/fd", vm.pid())).unwrap().flatten();
    open.filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|target| target.ends_with("net/tun"))).count()
}

#[test]
fn each_pair_has_a_thread_from_launch_or_hot_plug_to_unplug_with_seabios_with_tun() {
    let (mut vm, lan) = (machine(&HALT_FOREVER), multiqueue_tap(2));
    vm.set("machine", json!("q-bios-2")).set("vcpus", json!(2)).set("firmware", json!({"code": BIOS}));
    vm.set("nics", json!([{"id": "lan", "mac": "52:54:00:00:00:01"}])).add_args(&["--sandbox"]);
    for queue in &lan {
        vm.add_args(&["--tap-fd", &format!("lan={}", queue.as_raw_fd())]);
    }
    vm.start();
    let mut client = vm.client();
    wait_for_nic_threads(&vm, &["1-lan", "lan"]);
    wait_for_detach(&lan);

    let before = open_descriptors(&vm);
    let config = serde_json::from_value(json!({"id": "dmz", "mac": "52:54:00:00:00:02"})).unwrap();
    let (plug, three, dmz) = (Call::PlugNic { config }, multiqueue_tap(3), multiqueue_tap(2));
    client.request_with_fds(plug.clone(), &three.iter().map(AsFd::as_fd).collect::<Vec<_>>());
    client.wait_notice(|n| matches!(n, Notice::PlugFailed { message, .. } if message.contains("one per pair")));
    client.request_with_fds(plug, &dmz.iter().map(AsFd::as_fd).collect::<Vec<_>>());
    client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
    wait_for_nic_threads(&vm, &["1-dmz", "1-lan", "dmz", "lan"]);
    wait_for_detach(&dmz);

    client.request(Call::Unplug { id: "dmz".into(), force: true });
    client.wait_notice(|n| matches!(n, Notice::Unplugged { .. }));
    wait_for_nic_threads(&vm, &["1-lan", "lan"]);
    wait_for("the tap to be closed", || (open_descriptors(&vm) == before).then_some(()));
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0), "{}", vm.log());
}
