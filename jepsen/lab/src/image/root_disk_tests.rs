//! Boots the root disk directly in QEMU, without a lab, which takes seconds instead of minutes and needs no nested
//! guest.

use std::process::Stdio;
use std::time::Duration;

use pnet_base::MacAddr;
use seed::{Addresses, Interface, Seed, User};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use super::*;
use crate::machine::EMULATOR;

/// Far longer than a boot takes; only a failure waits for it.
const BOOT_TIMEOUT: Duration = Duration::from_secs(240);

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAICVur2i7fm5MpAjDeEo+8LGzDepo8ZMRipjUUXpOaLiq alice@desk";
/// The key's fingerprint, from `ssh-keygen -l`.
const FINGERPRINT: &str = "SHA256:nExohU0hOAdY1Rsx3iQjh6qxT4uQxEuKVPUSr5jELbM";
const MACS: [MacAddr; 2] = [MacAddr(0x52, 0x54, 0, 1, 2, 3), MacAddr(0x52, 0x54, 0, 1, 2, 4)];

fn seed(instance_id: &str, host_name: &str) -> Seed {
    let user = User { name: "alice".to_owned(), ssh_keys: vec![KEY.to_owned()], sudo: false };
    let fixed = Addresses::Static(vec!["10.77.9.5/24".parse().expect("an address")]);
    Seed {
        instance_id: instance_id.to_owned(),
        host_name: host_name.to_owned(),
        user: Some(user),
        // Deliberately not in NIC order.
        network: vec![Interface::new(MACS[1], Addresses::Dhcp), Interface::new(MACS[0], fixed)],
        user_data: Some("#!/bin/bash\necho \"$(hostname) by bash, ${#BASH_VERSINFO[@]}\"\n".to_owned()),
        ..Seed::default()
    }
}

/// A guest whose serial line is read.
struct Guest {
    serial_output: Lines<BufReader<ChildStdout>>,
    emulator: Child,
}

impl Guest {
    fn boot(disk: &Path, seed: &Path) -> Guest {
        let drive = |path: &Path, more: &str| format!("if=virtio,format=raw,file={}{more}", path.display());
        let mut command = tokio::process::Command::new(EMULATOR);
        command.args(["-M", "q35", "-accel", "tcg", "-cpu", "max", "-m", "256", "-display", "none", "-no-reboot"]);
        command.args(["-nodefaults", "-serial", "stdio", "-device", "virtio-rng-pci"]);
        command.args(["-drive", &drive(disk, ""), "-drive", &drive(seed, ",readonly=on")]);
        for (number, mac) in MACS.iter().enumerate() {
            // No traffic leaves QEMU, whose DHCP server assigns address 15 of each network.
            command.args(["-netdev", &format!("user,id=n{number},restrict=on,net=10.0.{number}.0/24")]);
            command.args(["-device", &format!("virtio-net-pci,netdev=n{number},mac={mac},romfile=")]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut emulator = command.spawn().expect("the emulator starts");
        let serial_output = BufReader::new(emulator.stdout.take().expect("a pipe")).lines();
        Guest { serial_output, emulator }
    }

    /// Kills the emulator without shutting the guest down.
    async fn lose_power(mut self) {
        self.emulator.kill().await.expect("the emulator ends");
    }

    /// Reads all lines up to the boot summary line.
    async fn until_up(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let read = async {
            while let Some(line) = self.serial_output.next_line().await.expect("text") {
                lines.push(line.trim_end().to_owned());
                if line.contains(" boot host=") {
                    return true;
                }
            }
            false
        };
        let is_up = tokio::time::timeout(BOOT_TIMEOUT, read).await.unwrap_or(false);
        assert!(is_up, "the guest did not boot: {lines:#?}");
        lines
    }
}

#[tokio::test]
#[ignore = "three boots in an emulator take minutes; `lab show first-boot` shows the same through the product"]
async fn a_seed_is_applied_at_the_first_boot_and_not_again_in_an_emulator() {
    let lab = LabDir::find(None).expect("a directory");
    std::fs::create_dir_all(lab.images()).expect("a directory for images");
    let mut on_progress = |line: &str| println!("{line}");
    let packages = packages::fetch(&lab, &mut on_progress).expect("packages");
    let root = build(&lab, &packages, Kind::Cloud, &mut on_progress).expect("a root disk");

    let here = tempfile::tempdir().expect("a directory");
    let (disk, seed_disk) = (here.path().join("disk"), here.path().join("seed"));
    std::fs::copy(&root, &disk).expect("a copy of the root disk");
    let boot = |seed: &Seed| {
        std::fs::write(&seed_disk, seed.image(seed::SeedLayout::Original).expect("a seed")).expect("the seed's disk");
        Guest::boot(&disk, &seed_disk)
    };
    let expected = |boot: &str, host: &str| {
        format!("quorate-guest {boot} host={host} key={FINGERPRINT} address=10.77.9.5/24,10.0.1.15/24")
    };

    let mut first = boot(&seed("i-1", "web1.example.org"));
    let serial_output = first.until_up().await;
    assert_eq!(serial_output.last(), Some(&expected("first boot", "web1")), "{serial_output:#?}");
    assert!(serial_output.iter().any(|line| line == "user-data: web1 by bash, 6"), "{serial_output:#?}");
    first.lose_power().await;

    let mut later = boot(&seed("i-1", "web2"));
    let serial_output = later.until_up().await;
    assert_eq!(serial_output.last(), Some(&expected("later boot", "web1")), "{serial_output:#?}");
    assert!(!serial_output.iter().any(|line| line.starts_with("user-data:")), "{serial_output:#?}");
    later.lose_power().await;

    let mut renewed = boot(&seed("i-2", "web2"));
    let serial_output = renewed.until_up().await;
    assert_eq!(
        serial_output.last(),
        Some(&expected("first boot", "web2")),
        "another id is another first boot: {serial_output:#?}"
    );
}
