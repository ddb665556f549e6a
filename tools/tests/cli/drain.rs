//! Shutting down all hosts of a site, as a UPS does.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use crate::site::{Host, TestDir, until};

#[test]
fn with_kvm_with_seabios_the_quorum_outlasts_a_guest_that_shuts_down_with_the_site() {
    let dir = TestDir::new();
    let [mut n1, mut n2, mut n3] = ["n1", "n2", "n3"].map(|name| dir.host_without_cgroups(name));
    n1.init(&[]);
    n2.join(&n1);
    n3.join(&n1);
    until("three hosts vote", || n1.json("status")["member"]["voters"].as_array().unwrap().len() == 3);
    n1.enable_lease_fencing();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/slow_shutdown.s");
    dir.sh(&format!("as --32 -o db.o {source}; objcopy -O binary db.o images/db.raw; truncate -s 1M images/db.raw"));
    let disk = dir.path("images/db.raw");
    n1.ok("vm create db --disk id=root,path=~/images/db.raw --firmware bios --memory 64MiB --no-nics --release lease");
    n1.ok("vm start db --host n1 --wait");
    until("the guest has enabled its power button", || fs::read(&disk).unwrap()[512] == 1);

    let drain_and_power_off = |host: &mut Host| {
        host.ok("host drain --timeout 60s");
        host.kill();
    };
    let needed = "the guests on n1 need this host for the quorum";
    let stays = |host: &Host| {
        until(needed, || host.try_to("host drain --timeout 1s").expect_err("it must stay").contains(needed));
    };
    drain_and_power_off(&mut n2);
    stays(&n3);
    n1.rejects("host drain --timeout 1s", "timed out");
    until("the guest is shutting down", || fs::read(&disk).unwrap()[512] == 2);
    stays(&n3);

    File::options().write(true).open(&disk).unwrap().write_all_at(&[1], 1024).unwrap();
    drain_and_power_off(&mut n3);
    drain_and_power_off(&mut n1);
    n1.restart();
    n3.restart();
    until("the exit is in the log", || n3.json("vm show db")["item"]["last_exit"]["reason"] == "guest_powered_off");
    // The cleanup would wait for this stop after it has ended the quorum.
    n3.ok("vm stop db --power-off --wait");
}

#[test]
fn a_dead_hostd_does_not_hold_up_the_shutdown() {
    let dir = TestDir::new();
    let mut host = dir.host("n1");
    host.init(&[]);
    host.kill();
    host.rejects("host drain --timeout 90s", "this host is not drained");
}
