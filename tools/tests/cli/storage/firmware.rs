//! UEFI variables and TPM state share one disk, which stays with its VM while that does not use it.

use super::guests::{GUEST, wait_for_progress};
use crate::site::{Host, TestDir, until};

/// Returns the warnings.
fn change(host: &Host, options: &str) -> String {
    let mut output = None;
    until(options, || {
        output.insert(host.command(&format!("vm change db {options}")).output().unwrap()).status.success()
    });
    String::from_utf8(output.unwrap().stderr).unwrap()
}

fn site_with_uefi_vm(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    host.ok("vm create db --image writer.raw --firmware uefi --tpm true");
    until("the variables are created", || host.json("disk show db-efivars")["item"]["status"] == "Ok");
    host.qemu_io("db-efivars", "write -P 7 0 2M");
    host
}

fn variables(host: &Host) -> serde_json::Value {
    host.json("vm show db")["item"]["spec"]["uefi_variables"].take()
}

#[test]
fn variables_are_used_again_after_a_switch_to_bios_and_are_deleted_with_the_vm() {
    let dir = TestDir::new();
    let host = site_with_uefi_vm(&dir);
    let original = variables(&host);
    assert!(change(&host, "--firmware bios").contains("`quorate vm set db --firmware uefi --tpm true`"));
    change(&host, "--cdrom none");
    assert!(host.ok("vm show db").contains("disk:db-efivars"));
    host.rejects("vm create thief --size 1MiB --uefi-variables disk:db-efivars", "it is attached to VM db");
    host.when_idle("vm clone db copy");
    assert!(!host.names("disk").contains(&"copy-efivars".to_owned()), "the clone has the TPM keys");
    host.ok("vm delete copy");

    change(&host, "--firmware uefi --tpm true");
    assert!(change(&host, "--tpm false").contains("the TPM state of VM db stays in disk:db-efivars"));
    assert_eq!(variables(&host), original);
    assert!(host.content("db-efivars") == vec![7; 2 << 20]);

    change(&host, "--firmware bios");
    host.when_idle("vm delete db");
    assert_eq!(host.names("disk"), [""; 0]);
    until("no volume is left", || dir.volumes().is_empty());
}

#[test]
fn variables_that_are_given_up_are_reported() {
    let dir = TestDir::new();
    let host = site_with_uefi_vm(&dir);
    change(&host, "--firmware bios");
    assert!(change(&host, "--uefi-variables=").contains("disk:db-efivars has the former UEFI variables"));
    assert!(variables(&host).is_null());
    host.ok("disk delete db-efivars");
}

#[test]
fn with_kvm_a_bios_guest_with_unused_variables_runs_and_has_snapshots() {
    let dir = TestDir::new();
    let host = site_with_uefi_vm(&dir);
    change(&host, GUEST);
    host.ok("vm start db --wait");
    wait_for_progress(&host, "db", "db-root");
    host.ok("snapshot create db live");
    assert!(host.content("db-efivars --snapshot live") == vec![7; 2 << 20]);
}

#[test]
fn a_copy_has_the_variables_but_not_the_tpm_state_unless_it_is_kept() {
    let dir = TestDir::new();
    let host = site_with_uefi_vm(&dir);
    let mut erased = vec![7; 2 << 20];
    erased[0x10_A000..].fill(0);
    assert!(host.warnings("vm clone db new").contains("BitLocker"));
    for line in [
        "vm clone db twin --keep-tpm",
        "template create db base --keep-tpm",
        "vm create fresh --template base",
        "vm create kept --template base --keep-tpm",
    ] {
        host.when_idle(line);
    }
    for vm in ["new", "fresh"] {
        assert!(host.content(&format!("{vm}-efivars")) == erased, "{vm}");
    }
    for vm in ["db", "twin", "kept"] {
        assert!(host.content(&format!("{vm}-efivars")) == vec![7; 2 << 20], "{vm}");
    }
}

#[test]
fn a_unique_import_reports_that_it_keeps_the_tpm_keys() {
    let dir = TestDir::new();
    let host = site_with_uefi_vm(&dir);
    host.when_idle("vm export db db.ova");
    let warnings = host.warnings("import db.ova --upload --name twin --unique");
    assert!(warnings.contains("TPM keys stay"), "{warnings}");
    assert!(host.content("twin-efivars") == vec![7; 2 << 20]);
}
