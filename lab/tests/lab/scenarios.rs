//! End-to-end tests in emulated hosts: `lab demo` and the shorter scenarios of `lab show`.
//!
//! They need root for a network namespace, and the product's binaries, which `make test` builds first. Those too slow
//! for CI run with `make test-lab`. The long scenarios (20 and 50 runs) and all others run with `make shows`.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

/// Short, because it contains sockets. Only one lab runs at a time (see .config/nextest.toml).
const LAB_DIR: &str = "/tmp/quorate-lab-test";
/// QEMU's SVM emulation hits an internal assertion in some UEFI boots (docs/development/lab.md). That is not a Quorate
/// failure, so the run is repeated.
const EMULATOR_CRASHED: &str = "Limits of the emulator";
const EMULATOR_TRIES: u32 = 6;

/// Prints each line as it arrives, so that a test that times out shows where it stopped.
fn echo(output: impl Read) -> Vec<String> {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    lines.map(|line| String::from_utf8_lossy(&line).into_owned()).inspect(|line| println!("{line}")).collect()
}

fn run_scenario(arguments: &[&str], last_line: &str) {
    let lab = Path::new(env!("CARGO_BIN_EXE_lab"));
    for program in ["dwhd", "hostd", "quorate", "quorate-backup", "quorate-netd", "quorate-watchdog", "vmm"] {
        let binary_path = lab.with_file_name(program);
        assert!(binary_path.exists(), "{} is not built; run `make test`", binary_path.display());
    }
    assert!(rustix::process::geteuid().is_root(), "a lab needs root for its network namespace: run `sudo make test`");
    for _ in 0..EMULATOR_TRIES {
        // A run that was interrupted leaves its lab up.
        let down = Command::new(lab).args(["--dir", LAB_DIR, "down"]).status().expect("lab starts");
        assert!(down.success(), "`lab down` failed");
        let mut command = Command::new(lab);
        command.args(["--dir", LAB_DIR]).args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("lab starts");
        let (stdout, stderr) = (child.stdout.take().expect("piped"), child.stderr.take().expect("piped"));
        let errors = std::thread::spawn(|| echo(stderr));
        let (stdout, stderr) = (echo(stdout), errors.join().expect("stderr is read"));
        let status = child.wait().expect("lab exits");
        if !stderr.iter().any(|line| line.contains(EMULATOR_CRASHED)) {
            assert!(status.success() && stdout.last().is_some_and(|line| line == last_line), "the scenario failed");
            return;
        }
    }
    panic!("QEMU crashed in each of {EMULATOR_TRIES} runs");
}

#[test]
fn three_hosts_form_a_cluster_run_a_guest_and_lose_their_leader() {
    run_scenario(&["demo"], "demo: ok");
}

#[test]
#[ignore = "`make test-lab`"]
fn the_package_makes_the_readme_cluster_and_a_guest_migrates_on_nfs_and_a_lun() {
    run_scenario(&["show", "install-storage"], "install-storage: ok");
}

#[test]
fn a_debian_disk_boots_by_uefi_and_applies_its_seed() {
    run_scenario(&["show", "uefi-boot"], "uefi-boot: ok");
}

/// These hosts lack the storage packages that our package recommends.
#[test]
#[ignore = "`make test-lab`"]
fn the_package_makes_the_readme_cluster_on_minimal_hosts() {
    run_scenario(&["show", "install"], "install: ok");
}

#[test]
#[ignore = "`make test-lab`"]
fn a_disk_that_booted_by_uefi_boots_by_bios_on_another_host() {
    run_scenario(&["show", "first-boot"], "first-boot: ok");
}

/// The imported VM has a disk whose initramfs has no driver but virtio-scsi.
#[test]
#[ignore = "5 minutes: `make test-lab`"]
fn an_imported_vm_and_an_installer_boot_unchanged() {
    run_scenario(&["show", "import", "--runs", "1"], "import: ok");
}

/// The scenarios share one lab, because booting its hosts takes as long as a scenario.
#[test]
#[ignore = "8 to 13 minutes: `make test-lab`"]
fn a_guest_moves_while_it_writes_takes_devices_and_sleeps_through_a_loss_of_power() {
    run_scenario(&["show", "migrate", "plug", "suspend", "--runs", "2"], "suspend: ok");
}

/// Two migrations; `lab show network` runs 20.
#[test]
#[ignore = "takes minutes: `make test-lab`"]
fn guests_on_the_default_network_keep_their_connections_across_migrations() {
    run_scenario(&["show", "network", "--runs", "2"], "network: ok");
}

#[test]
#[ignore = "takes minutes: `make test-lab`"]
fn guests_on_a_vlan_reach_each_other_and_a_faulty_switch_port_is_named() {
    run_scenario(&["show", "vlan"], "vlan: ok");
}

#[test]
#[ignore = "takes minutes: `make test-lab`"]
fn security_groups_limits_and_mirroring_follow_a_migrating_guest() {
    run_scenario(&["show", "security-groups"], "security-groups: ok");
}

#[test]
#[ignore = "takes minutes: `make test-lab`"]
fn connections_from_outside_follow_a_migrating_guest() {
    run_scenario(&["show", "inbound"], "inbound: ok");
}

/// One migration for each firmware type; `lab show emulated-devices` runs 20.
#[test]
#[ignore = "downloads fio and iperf3, and takes minutes: `make test-lab`"]
fn a_guest_without_virtio_drivers_boots_and_migrates_under_load() {
    run_scenario(&["show", "emulated-devices", "--runs", "2"], "emulated-devices: ok");
}
