//! Saving a whole VM and restoring it: definition, disks, UEFI variables and TPM state.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::site::{Host, TestDir};

/// Fills the variables with random bytes, and returns them. The TPM's state is in the same volume.
fn write_variables(dir: &TestDir, host: &Host, disk: &str) -> Vec<u8> {
    dir.sh("head -c 1600K /dev/urandom >pattern; truncate -s 2M pattern");
    host.qemu_io(disk, &format!("write -s {} 0 2M", dir.path("pattern").display()));
    fs::read(dir.path("pattern")).unwrap()
}

/// The definition without the ids of disks, and with the UUID and the serial number that the guest sees.
fn definition(host: &Host, vm: &str) -> Value {
    let mut shown = host.json(&format!("vm show {vm}"))["item"].take();
    shown["spec"]["disks"].as_array_mut().unwrap().iter_mut().for_each(|disk| drop(disk["path"].take()));
    shown["spec"]["uefi_variables"].take();
    let smbios = shown["spec"].as_object_mut().unwrap().remove("smbios");
    let identity = ["uuid", "serial"].map(|field| smbios.as_ref().map_or(&shown["id"], |smbios| &smbios[field]));
    serde_json::json!([shown["spec"], shown["scheduling"], identity])
}

#[test]
fn an_exported_vm_is_restored_on_another_site_and_on_its_own() {
    let dir = TestDir::new();
    let (host, other) = (dir.site("n1"), dir.site("n2"));
    dir.sh(r#"head -c 3M /dev/urandom >data; printf '#!/bin/sh\necho "<a> & ]]> \303\274"\n' >script"#);
    host.ok("disk upload data");
    host.ok("vm create win --image writer.raw --firmware uefi --tpm --secure-boot --os windows --clock-offset +02:00 \
             --vcpus 2 --memory 1GiB --priority 70 --user-data script --nic id=lan,bridge=br0,mac=52:54:00:12:34:56 \
             --disk id=data,path=disk:data,bus=scsi,discard=ignore");
    let variables = write_variables(&dir, &host, "win-efivars");
    let (expected, root) = (definition(&host, "win"), fs::read(dir.path("writer.raw")).unwrap());
    assert!(expected[0]["tpm"] == true && expected[0]["secure_boot"] == true, "{expected}");
    host.ok("vm export win win.ova");
    assert_eq!(dir.path("win.ova").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    dir.sh("mkdir unpacked; cd unpacked; tar -xf ../win.ova; sha256sum -c vm.mf; cmp efivars.raw ../pattern");
    host.when_idle("vm delete win");

    for site in [&other, &host] {
        site.ok("import win.ova --upload --keep all");
        assert_eq!(definition(site, "win"), expected);
        assert!(site.content("win-root") == root && site.content("win-efivars") == variables);
        assert!(site.content("win-data") == fs::read(dir.path("data")).unwrap());
        site.ok("snapshot create win restored");
        site.when_idle("vm delete win");
    }
    assert_eq!(other.names("disk"), [""; 0]);

    dir.sh("cd unpacked; printf damaged | dd of=efivars.raw conv=notrunc");
    other.rejects("import unpacked/vm.ovf --upload", "but the manifest has");
    dir.sh("cd unpacked; rm vm.mf; sed -i 's|&quot;disk2.vmdk|\\&quot;../data|' vm.ovf");
    other.rejects("import unpacked/vm.ovf --upload", "is outside its directory");
    assert_eq!([other.names("disk"), other.names("vm")].concat(), [""; 0]);
}

#[test]
fn uefi_variables_are_backed_up_incrementally_and_accepted_after_an_upload() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create win --size 8MiB --firmware uefi --tpm");
    write_variables(&dir, &host, "win-efivars");
    host.ok("snapshot create win monday");
    host.ok("disk download win-efivars saved --snapshot monday");
    let mut expected = write_variables(&dir, &host, "win-efivars");
    host.qemu_io("win-efivars", "write -P 0 64K 512K");
    expected[64 << 10..576 << 10].fill(0);
    host.ok("snapshot create win tuesday");
    host.ok("disk download win-efivars saved --snapshot tuesday --since monday");
    assert!(fs::read(dir.path("saved")).unwrap() == expected);

    host.ok("disk upload saved");
    host.ok("disk upload saved --name thin --thin");
    host.ok("disk upload saved --name attached");
    host.ok("disk upload writer.raw");
    host.ok("disk attach attached win");
    for (disk, error) in [("thin", "--preallocated"), ("writer", "2 MiB"), ("attached", "it is a hard disk")] {
        host.rejects(&format!("vm create new --size 8MiB --tpm --uefi-variables disk:{disk}"), error);
    }
    host.rejects("vm create new --disk id=root,path=disk:saved --uefi-variables disk:saved", "contains UEFI variables");
    host.ok("vm create new --size 8MiB --tpm --uefi-variables disk:saved");
    assert_eq!(host.json("disk show saved")["item"]["content"], "variables");
    host.ok("snapshot create new restored");
    assert!(host.content("saved --snapshot restored") == expected);
}

#[test]
fn an_interrupted_import_is_finished_by_the_same_command() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create win --image writer.raw --firmware uefi --tpm");
    let (variables, root) = (write_variables(&dir, &host, "win-efivars"), host.content("win-root"));
    host.ok("snapshot create win export-1");
    host.ok("vm set win --description payroll");
    let warning = String::from_utf8(host.command("vm export win win.ova").output().unwrap().stderr).unwrap();
    assert!(warning.contains("quorate snapshot delete win export-1`"), "{warning}");
    assert!(warning.contains("its description, comment, tags"), "{warning}");

    // The requests that the CLI has sent when it is interrupted before, and after, it defines the VM.
    let vmdk_bytes: u64 = dir.sh("tar -xf win.ova; stat -c %s disk1.vmdk").parse().unwrap();
    let announce = |name: &str, format: &str, bytes: u64, allocation: &str| {
        let upload = serde_json::json!({ "format": format, "bytes": bytes });
        let body = serde_json::json!({ "name": name, "with_vm": true, "allocation": allocation, "upload": upload });
        dir.sh(&format!("curl -sSf --unix-socket n1/run/hostd.sock --json '{body}' http://host/v1/disks"));
    };
    for vm in ["early", "late"] {
        announce(&format!("{vm}-root"), "vmdk", vmdk_bytes, "thin");
        announce(&format!("{vm}-efivars"), "raw", 2 << 20, "preallocated");
        host.ok(&format!("disk upload efivars.raw --name {vm}-efivars"));
    }
    host.ok("vm create late --disk id=root,path=disk:late-root --uefi-variables disk:late-efivars --tpm");
    for vm in ["early", "late"] {
        host.ok(&format!("import win.ova --upload --name {vm}"));
        assert!(host.content(&format!("{vm}-root")) == root && host.content(&format!("{vm}-efivars")) == variables);
        host.rejects(&format!("import win.ova --upload --name {vm}"), "already exists");
    }
}
