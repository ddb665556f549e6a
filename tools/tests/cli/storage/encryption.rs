//! Encrypted disks, judged by cryptsetup and by a search for plain text. `lab show domains` has NFS and LUNs.

use std::fs;
use std::process::Command;

use super::guests::{GUEST, boots, last, wait_for_progress};
use super::migration::{settle, three_hosts};
use crate::site::{Host, TestDir, until};

const MARKER: &str = "a marker in plain text";

/// Runs the calling test again where encrypted volumes work. True in that process.
fn is_with_dm_crypt() -> bool {
    const INSIDE: &str = "QUORATE_TEST_INSIDE_DM_CRYPT";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/dm_crypt/run"));
    command.arg(std::env::current_exe().unwrap()).args(["--exact", std::thread::current().name().unwrap()]);
    let output = command.env(INSIDE, "yes").output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    false
}

/// Puts the marker into `writer.raw`, and returns that image. The guest itself writes the copy in its boot counter's
/// sector back.
fn marked_image(dir: &TestDir) -> Vec<u8> {
    for offset in [512 + 64, 6 << 20] {
        dir.sh(&format!("echo {MARKER} | dd of=writer.raw bs=1 seek={offset} conv=notrunc"));
    }
    fs::read(dir.path("writer.raw")).unwrap()
}

#[track_caller]
fn assert_no_plain_text(dir: &TestDir, text: &str) {
    assert_eq!(dir.sh(&format!("grep -rlF '{text}' one two || true")), "");
}

fn confirm_key(dir: &TestDir, host: &Host, domain: &str) {
    fs::write(dir.path("saved.key"), host.ok(&format!("storage export-key {domain}"))).unwrap();
    host.ok(&format!("storage import-key {domain} --key-file ~/saved.key"));
}

/// The image in the top volume of a disk, decrypted by cryptsetup alone.
fn decrypt(dir: &TestDir, host: &Host, disk: &str) {
    let shown = host.json(&format!("disk show {disk}"))["item"].take();
    let (domain, volume) = (shown["storage"].as_str().unwrap(), shown["layers"][0]["id"].as_str().unwrap());
    fs::write(dir.path("key"), host.ok(&format!("storage export-key {domain}"))).unwrap();
    dir.sh(&format!(
        "rm -f header; cp {domain}/quorate/*/vol/{volume} decrypted
        cryptsetup reencrypt --decrypt --batch-mode --force-offline-reencrypt --header header decrypted <key"
    ));
}

#[test]
fn with_luks_no_operation_leaves_plain_text_and_another_site_needs_the_key() {
    if !is_with_dm_crypt() {
        return;
    }
    let dir = TestDir::new();
    let (host, mut image) = (dir.site("n1"), marked_image(&dir));
    host.ok("storage create one --path ~/one");
    host.ok("storage create two --path ~/two");
    host.ok("disk upload writer.raw --name plain --storage one");
    assert_ne!(dir.sh(&format!("grep -rlF '{MARKER}' one || true")), "", "the search finds plain text");
    host.ok("storage export-key one");
    host.rejects("disk copy plain raw --encrypted", "the only host that has their key");
    confirm_key(&dir, &host, "one");
    confirm_key(&dir, &host, "two");
    host.ok("disk copy plain raw --encrypted --preallocated");
    host.ok("disk delete plain");
    until("the plain disk is gone", || dir.volumes().len() == 1);
    host.ok("storage set one --encrypt true");
    host.ok("vm create db --image writer.raw --storage one --firmware bios");

    host.ok("snapshot create db before");
    for disk in ["raw", "db-root"] {
        host.ok(&format!("disk resize {disk} 20MiB"));
        host.qemu_io(disk, "write -P 7 18M 4k");
    }
    assert!(host.content("db-root --snapshot before") == image);
    image.resize(20 << 20, 0);
    image[18 << 20..][..4096].fill(7);
    host.ok("snapshot delete db before");
    host.when_idle("disk move db-root two");
    fs::write(dir.path("sheet"), host.ok("repository create vault --directory ~/vault")).unwrap();
    host.ok("repository confirm vault --key-file ~/sheet");
    host.when_idle("backup create db");
    host.ok("backup restore db --as restored --storage two");
    for disk in ["raw", "db-root", "restored-root"] {
        assert!(host.content(disk) == image, "{disk}");
    }
    let found = host.json("storage encryption two")["item"].take();
    assert_eq!(found["encrypted"], serde_json::json!(["db-root", "restored-root"]), "{found}");
    assert_no_plain_text(&dir, MARKER);
    decrypt(&dir, &host, "restored-root");
    dir.sh("qemu-img convert -f qcow2 decrypted converted");
    assert!(fs::read(dir.path("converted")).unwrap() == image);
    decrypt(&dir, &host, "raw");
    assert!(fs::read(dir.path("decrypted")).unwrap()[..image.len()] == image);

    let key = fs::read_to_string(dir.path("key")).unwrap();
    assert_eq!(dir.sh(&format!("grep -rlsF {} n1 one vault || true", key.trim())), "");
    fs::write(dir.path("wrong"), host.ok("storage export-key two")).unwrap();
    host.release_domain("one");
    let other = dir.site("n2");
    other.ok("storage import one --path ~/one");
    other.rejects("disk download raw locked.raw", "quorate storage import-key one");
    other.rejects("storage import-key one --key-file ~/wrong", "this is another key");
    // As a Windows editor saves it.
    fs::write(dir.path("key"), format!("\u{feff}{} \r\n", key.trim().to_uppercase())).unwrap();
    other.ok("storage import-key one --key-file ~/key");
    assert!(other.content("raw") == image);
}

#[test]
fn with_kvm_with_luks_a_guest_migrates_with_its_encrypted_local_disk_and_saves_no_plain_memory() {
    if !is_with_dm_crypt() {
        return;
    }
    let dir = TestDir::new();
    let ((leader, hosts), image) = (three_hosts(&dir), marked_image(&dir));
    hosts[0].ok("storage set one --encrypt true");
    hosts[0].ok(&format!("vm create web --image writer.raw --storage one {GUEST} --start --wait"));
    let written = last(&wait_for_progress(&leader, "web", "web-root"));
    leader.when_idle("snapshot create web kept --memory");
    leader.when_idle("vm migrate web --to n2 --wait");
    assert_eq!(settle(&leader), 1);
    let now = wait_for_progress(&leader, "web", "web-root");
    assert!(boots(&now) == 1 && last(&now) > written && now[6 << 20..] == image[6 << 20..]);
    assert!(now[512 + 64..].starts_with(MARKER.as_bytes()));
    assert_eq!(leader.json("storage encryption two")["item"]["encrypted"], serde_json::json!(["web-root"]));
    // The firmware has its name in the guest's memory.
    for text in [MARKER, "SeaBIOS"] {
        assert_no_plain_text(&dir, text);
    }
    leader.ok("vm stop web --power-off --wait");
    leader.when_idle("snapshot restore web kept");
    leader.ok("vm start web --wait");
    assert_eq!(boots(&wait_for_progress(&leader, "web", "web-root")), 1, "the guest resumed without rebooting");
}

#[test]
fn with_luks_encrypted_disks_survive_the_loss_of_the_only_voter() {
    if !is_with_dm_crypt() {
        return;
    }
    let dir = TestDir::new();
    let (mut n1, mut n2, image) = (dir.site("n1"), dir.host("n2"), marked_image(&dir));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    for domain in ["one", "two"] {
        n1.ok(&format!("storage create {domain} --shared ~/{domain}"));
        n1.ok(&format!("storage set {domain} --encrypt true"));
    }
    n1.ok("disk upload writer.raw --name known --storage one");
    n2.catch_up();
    n2.save_state("lagging");
    // The log that n2 recovers from has neither this disk nor the key of its domain.
    n1.ok("disk upload writer.raw --name missed --storage two");
    n1.release_domain("two");
    n1.kill();
    n2.restore_state("lagging");
    n2.recover();

    n2.ok("storage activate one");
    assert!(n2.content("known") == image);
    n2.ok("storage delete two --force");
    n2.ok("storage import two --shared ~/two --force");
    assert!(n2.content("missed") == image);
    assert_no_plain_text(&dir, MARKER);

    let alarm = "disks of storage domain one would be lost";
    assert!(n2.ok("status").contains(alarm));
    n2.rejects("disk create new --size 1MiB --storage one", alarm);
    confirm_key(&dir, &n2, "one");
    assert!(!n2.ok("status").contains(alarm));
}
