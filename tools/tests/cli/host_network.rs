//! Host networking on real Debian hosts (`tools/tests/host_network/run.py`), and the roles of subnets.

use std::path::Path;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use crate::site::{TestDir, until};

#[test]
fn with_containers_a_host_returns_from_every_failed_change_under_each_network_manager() {
    let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/host_network/run.py");
    assert!(Command::new(script).arg(programs).status().expect("the script starts").success());
}

#[test]
fn show_lists_the_lldp_neighbors_of_another_host_without_terminal_escapes_with_tun_with_tmpfs() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let dir = TestDir::new();
    dir.sh("mount --make-rprivate /; mount -t sysfs none /sys; ip link set lo up
        ip link add eno1 type veth peer sw1; ip link set eno1 up; ip link set sw1 up");
    let [one, two] = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    one.ok("init --no-network --wait");
    two.ok(&format!("join --wait {}", one.ok("token create")));
    // The port ID is `Gi1/7`, and the system name is `sw` with the escape sequence that clears a terminal.
    let frame = "0180c200000e 000130f9ada0 88cc 020704000130f9ada0 0406054769312f37 06020078 0a0673771b5b324a 0000";
    until("the neighbor is listed", || {
        dir.sh(&format!(
            "python3 -c 'from socket import *; socket(AF_PACKET, SOCK_RAW).sendto(bytes.fromhex(\"{frame}\"), (\"sw1\", 0))'"
        ));
        one.ok("host network show n2").contains("Gi1/7")
    });
    let neighbors = &one.json("host network show n2")["item"]["neighbors"];
    assert_eq!([&neighbors[0]["interface"], &neighbors[0]["system_name"]], ["eno1", "sw\u{fffd}[2J"]);
    one.rejects("host network set n2 --interface x,bond=eno1,mode=balance-alb,lacp_rate=fast", "not support lacp_rate");
}

/// Both hosts share one network namespace, so they differ only in their ports.
#[test]
fn migrations_and_consoles_use_their_subnets_or_fall_back_with_tun_with_kvm_with_seabios_with_tmpfs() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let dir = TestDir::new();
    dir.sh("mount --make-rprivate /; mount -t sysfs none /sys; ip link set lo up; ip link add br0 up type bridge
        ip address add 10.1.0.1/24 dev br0; ip address add 10.2.0.1/24 dev br0
        nft 'add table ip test; add chain ip test out { type filter hook output priority 0; }'
        for ip in 10.1.0.1 10.2.0.1; do nft add rule ip test out ip daddr $ip counter; done");
    let sent_to = |ip: &str| -> u64 {
        let rule = dir.sh(&format!("nft list table ip test | grep '{ip} counter'"));
        rule.split_whitespace().last().unwrap().parse().unwrap()
    };
    let [one, two] = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    one.ok("init --wait");
    two.ok(&format!("join --wait {}", one.ok("token create")));
    one.rejects("network role set migration 10.3.0.0/24", "no host has reported an address in 10.3.0.0/24");
    until("both hosts have reported their addresses", || {
        ["n1", "n2"].iter().all(|name| one.ok(&format!("host network show {name}")).contains("10.2.0.1/24"))
    });
    one.ok("network role set migration 10.1.0.0/24");
    one.ok("network role set display 10.2.0.0/24");
    until("both hosts listen in both subnets", || dir.sh("ss -Hltn src 10.0.0.0/8").lines().count() == 4);

    let image = dir.path("images/writer.raw");
    dir.sh("mkdir -p images; cp writer.raw images");
    one.ok(&format!("vm create web --disk id=root,path={},ro --firmware bios --memory 64MiB", image.display()));
    one.ok("vm start web --host n1 --wait");
    one.ok("vm migrate web --wait");
    assert!(sent_to("10.1.0.1") > 50_000 && sent_to("10.2.0.1") == 0, "{}", dir.sh("nft list ruleset"));
    assert!(!one.ok("events --kind MigrationNetworkBypassed").contains("MigrationNetworkBypassed"));
    one.ok("vm console web --for 1s");
    assert!(sent_to("10.2.0.1") > 0);

    dir.sh("nft add rule ip test out ip daddr 10.1.0.1 drop");
    one.ok("vm migrate web --wait");
    assert_eq!(one.json("vm show web")["item"]["host_name"], "n1");
    let bypasses = || one.ok("-o json events --kind MigrationNetworkBypassed");
    until("the fallback is recorded", || bypasses().contains("MigrationNetworkBypassed"));
    assert!(bypasses().contains("host n1 does not respond: the connection attempt timed out"), "{}", bypasses());
    one.ok("vm stop web --power-off --wait");

    // A hostd outside its unit must never start a trial on this machine.
    one.ok("host maintenance n2 --wait");
    until("the host rejects the change", || {
        one.try_to("host network set n2 --interface br0").unwrap_err().contains("does not run as hostd.service")
    });
}
