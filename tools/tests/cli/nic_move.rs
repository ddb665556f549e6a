//! Moves the NIC of a running guest through the CLI, on a host in a network namespace of its own.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use nix::sched::{CloneFlags, unshare};

use crate::site::{TestDir, until};

const TAP: &str = "q020000000007";

fn is_link_up(dir: &TestDir) -> bool {
    let socket = dir.sh("find n1/run/vm -name control.sock");
    let mut stream = UnixStream::connect(dir.path(socket.trim())).unwrap();
    stream.write_all(b"{\"id\":1,\"method\":\"status\"}\n").unwrap();
    let status = BufReader::new(stream).lines().map(Result::unwrap).find(|line| line.contains("devices")).unwrap();
    status.split_once("\"link_up\":").unwrap().1.starts_with("true")
}

fn is_connected(dir: &TestDir, pin: &str) -> bool {
    dir.sh(&format!("nsenter --net=n1/run/netns/{pin} ip link show up master br0 || true")).contains(TAP)
}

/// Waits until hostd has recorded the end of the link reset.
fn wait_for_reset(dir: &TestDir, network: &str) {
    let has_record =
        || !dir.sh(&format!("find n1 -name nic-attachments -exec grep -l {network} {{}} + || true")).is_empty();
    until("the link has been reset", || is_link_up(dir) && has_record());
}

#[test]
fn a_nic_moves_without_a_restart_and_its_link_is_reset_with_tun_with_kvm_with_seabios() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let dir = TestDir::new();
    dir.sh("mount --make-rprivate /; ip link set lo up");
    let mut host = dir.site("n1");
    host.ok("network create front --layer2 --encrypt false");
    host.ok("network create back --layer2 --encrypt false");
    until("the host has an endpoint", || host.ok("events --kind HostOverlayChanged").contains("HostOverlayChanged"));
    let nic = "--nic id=net0,network=front,mac=02:00:00:00:00:07";
    host.ok(&format!("vm create web --image writer.raw --firmware bios --memory 64MiB {nic} --start --wait"));
    wait_for_reset(&dir, "front");
    let control_socket = || dir.sh("find n1/run/vm -name control.sock -printf '%i %T@'");
    let before = control_socket();

    host.ok("vm nic web net0 --network back");
    until("the link is down", || !is_link_up(&dir));
    assert!(is_connected(&dir, "back.p2") && !is_connected(&dir, "front.p1"));
    host.restart();
    wait_for_reset(&dir, "back");
    assert_eq!(control_socket(), before, "the VMM was restarted");

    host.when_idle("vm suspend web --wait");
    host.ok("vm nic web net0 --network front");
    host.ok("vm start web --wait");
    until("the link is down after the resume", || !is_link_up(&dir));
    assert!(is_connected(&dir, "front.p1") && !is_connected(&dir, "back.p2"));
    wait_for_reset(&dir, "front");
    host.ok("vm stop web --power-off --wait");
}
