//! Saved contexts, several VMs in one command, the question before data is destroyed, and reboots.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::access::token_options;
use crate::site::{Host, TestDir, until};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Runs `quorate` without `--socket`, as on a workstation. Returns its exit code and all of its output.
fn workstation(dir: &TestDir, line: &str) -> (i32, String) {
    let mut command = Command::new(QUORATE);
    let output = command
        .args(line.split(' '))
        .env("XDG_CONFIG_HOME", dir.path("config"))
        .current_dir(dir.path(""))
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn a_login_is_saved_privately_and_a_failed_one_changes_nothing() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --kernel ~/images/k");
    let [admin, viewer] = ["admin", "viewer"]
        .map(|purpose| token_options(&dir, &host, purpose, &host.ok(&format!("token create --purpose {purpose}"))));
    let expect = |line: &str, code: i32, text: &str| {
        let (actual, output) = workstation(&dir, line);
        assert!(actual == code && output.contains(text), "{line}: {actual}: {output}");
    };
    expect(&format!("login rw {admin}"), 0, "the current context is rw");
    expect(&format!("login ro {viewer}"), 0, "the current context is ro");
    let token = dir.path("config/quorate/contexts/rw/token");
    assert_eq!(fs::metadata(&token).unwrap().permissions().mode() & 0o777, 0o600);

    let revoked = host.json("token create --purpose admin");
    host.ok(&format!("token delete {}", revoked["id"]));
    fs::write(dir.path("admin"), revoked["token"].as_str().unwrap()).unwrap();
    expect(&format!("login rw {admin}"), 1, "it was revoked");
    expect(&format!("login ../rw {viewer}"), 2, "name of the context is invalid");
    expect("vm set web --tag a", 1, "read-only");
    expect("vm set web --tag a --context rw", 0, "VM web updated");
    expect("vm set web --tag b --socket n1/run/hostd.sock", 0, "VM web updated");
    expect("--context rw --socket n1/run/hostd.sock vm list", 2, "conflicts");
    expect("--context rw leave", 2, "acts on this host");
    expect("context use typo", 3, "context typo does not exist");
    expect("context use rw", 0, "the current context is rw");
    expect("vm set web --tag c", 0, "VM web updated");
    expect("context delete rw", 0, "the current context is local");
    assert!(!token.exists());
    assert_eq!(dir.sh("ls -A config/quorate config/quorate/contexts").split_whitespace().count(), 5);
}

/// Runs `quorate` on a pseudo-terminal at which the user types `reply`, and returns the screen.
pub(crate) fn on_terminal(dir: &TestDir, host: &Host, line: &str, reply: &str) -> String {
    let command = format!("{QUORATE} --socket {} {line}", host.socket().display());
    dir.sh(&format!("echo {reply} | script -qec '{command}' /dev/null || echo exit $?"))
}

#[test]
fn several_vms_are_deleted_after_one_question_and_despite_a_failure() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    for name in ["a", "b", "c", "d"] {
        host.ok(&format!("vm create {name} --kernel ~/images/k"));
    }
    assert_eq!(host.ok("--dry-run vm delete a b").matches("VmDeleted").count(), 2);
    let declined = on_terminal(&dir, &host, "vm delete a b", "n");
    assert!(declined.contains("Delete the 2 VMs a, b with their disks") && declined.ends_with("exit 1"), "{declined}");
    host.rejects("vm delete a typo", "VM typo does not exist");
    assert_eq!(host.names("vm"), ["a", "b", "c", "d"]);

    host.ok("vm set d --delete-protection");
    let accepted = on_terminal(&dir, &host, "vm delete a d b a", "y");
    assert!(accepted.contains("failed for 1 of 3 VMs: d") && accepted.ends_with("exit 1"), "{accepted}");
    assert!(!on_terminal(&dir, &host, "vm delete c --yes", "n").contains("[y/N]"));
    assert_eq!(host.names("vm"), ["d"]);
}

#[test]
fn with_kvm_with_seabios_a_reboot_outlasts_hostd_and_applies_pending_changes() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/power_button.s");
    dir.sh(&format!("as --32 -o b.o {source}; objcopy -O binary b.o images/b.raw; truncate -s 1M images/b.raw"));
    host.ok("vm create web --disk id=root,path=~/images/b.raw --firmware bios --memory 64MiB --no-nics --start --wait");
    let wait_for_boot = |host: &Host| {
        until("the guest has enabled its power button", || fs::read(dir.path("images/b.raw")).unwrap()[512] == 1);
        dir.sh("dd if=/dev/zero of=images/b.raw bs=512 seek=1 count=1 conv=notrunc");
        until("the VM is up", || host.json("vm show web")["item"]["status"] == "Up");
        host.json("vm show web")["item"].take()
    };
    let first = wait_for_boot(&host);
    assert!(host.warnings("vm set web --memory 96MiB").contains("run `quorate vm reboot web`"));
    assert!(host.ok("vm reboot web --wait").starts_with("VM web is Up on host n1"));
    let second = wait_for_boot(&host);
    assert_eq!((&second["spec_pending"], &second["last_exit"]["reason"]), (&false.into(), &"guest_powered_off".into()));
    assert!(second["started"] != first["started"] && second["created"] == first["created"]);

    host.ok("vm reboot web --no-wait");
    host.restart();
    assert!(wait_for_boot(&host)["epoch"].as_u64() > second["epoch"].as_u64());
}
