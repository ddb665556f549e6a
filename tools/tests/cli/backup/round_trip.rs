//! What is backed up is restored, byte for byte.

use std::fs;

use serde_json::Value;

use super::{add_repository, back_up, id_of, listed, read_with_restic, restic};
use crate::site::{Host, TestDir, until};

const MIB: usize = 1 << 20;

#[test]
fn with_restic_each_backup_equals_its_disk_and_reads_only_what_changed() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create db --size 64MiB --firmware bios");
    let (mut model, mut backups) = (vec![0; 64 * MIB], Vec::new());
    let mut check = |model: &Vec<u8>, read_mib: usize| {
        let backup = back_up(&host, "db");
        assert_eq!(backup["read_bytes"].as_u64().unwrap() as usize / MIB, read_mib, "{backup}");
        backups.push((id_of(&backup).to_owned(), model.clone()));
        until("the old checkpoint is merged", || {
            host.snapshots("db").iter().filter(|name| name.starts_with("backup-")).count() == 1
                && host.json("job list")["items"] == serde_json::json!([])
        });
    };
    let write = |model: &mut Vec<u8>, value: u8, at_mib: usize, mib: usize| {
        let pattern = if value == 0 { "-z -u".to_owned() } else { format!("-P {value}") };
        host.qemu_io("db-root", &format!("write {pattern} {at_mib}M {mib}M"));
        model[at_mib * MIB..][..mib * MIB].fill(value);
    };
    write(&mut model, 1, 0, 24);
    check(&model, 24);
    host.when_idle("snapshot create db early");
    let early = model.clone();
    write(&mut model, 2, 4, 4);
    write(&mut model, 0, 16, 4);
    check(&model, 4);
    check(&model, 0);
    // The disk then no longer descends from the last checkpoint.
    host.when_idle("snapshot restore db early");
    model = early;
    check(&model, 24);
    host.when_idle("disk resize db-root 80MiB");
    model.resize(80 * MIB, 0);
    write(&mut model, 3, 76, 4);
    check(&model, 28);

    for (number, (id, expected)) in backups.iter().enumerate() {
        host.ok(&format!("backup restore db --backup {} --as copy{number}", &id[..12]));
        assert!(host.content(&format!("copy{number}-root")) == *expected, "backup {number}");
        assert!(read_with_restic(&dir, &host, id, "root") == *expected, "backup {number}, by restic");
    }
    assert!(restic(&dir, "restic --no-lock check --read-data").contains("no errors were found"));

    host.rejects("backup restore db", "--overwrite");
    host.when_idle(&format!("backup restore db --backup {} --overwrite", backups[1].0));
    assert!(host.content("db-root") == backups[1].1);

    // The leader writes and removes the hold of a restore in the background.
    let without_holds = || {
        let mut all = listed(&host);
        all.iter_mut().for_each(|backup| drop(backup["held_by"].take()));
        all
    };
    let all = without_holds();
    assert_eq!(all.iter().map(id_of).collect::<Vec<_>>(), backups.iter().map(|(id, _)| id).collect::<Vec<_>>());
    host.ok(&format!("backup delete {}", &id_of(&all[0])[..8]));
    assert_eq!(without_holds(), all[1..]);
}

/// What the guest sees, without the ids of the site.
fn definition(host: &Host, vm: &str) -> Value {
    let mut shown = host.json(&format!("vm show {vm}"))["item"].take();
    shown["spec"]["disks"].as_array_mut().unwrap().iter_mut().for_each(|disk| drop(disk["path"].take()));
    shown["spec"]["uefi_variables"].take();
    let smbios = shown["spec"].as_object_mut().unwrap().remove("smbios");
    let identity = ["uuid", "serial"].map(|field| smbios.as_ref().map_or(&shown["id"], |smbios| &smbios[field]));
    serde_json::json!([shown["spec"], shown["scheduling"], identity])
}

#[test]
fn a_new_site_restores_a_whole_vm_from_the_repository_and_the_sheet_alone() {
    let dir = TestDir::new();
    let mut lost = dir.site("n1");
    add_repository(&dir, &lost);
    dir.sh("head -c 3M /dev/urandom >data; head -c 2M /dev/urandom >variables");
    lost.ok("disk upload data");
    lost.ok("disk create quorum --size 1MiB --shareable");
    lost.ok(
        "vm create win --image writer.raw --firmware uefi --tpm --secure-boot --vcpus 2 --memory 1GiB --priority 70 \
             --nic id=lan,bridge=br0,mac=52:54:00:12:34:56 --disk id=data,path=disk:data,bus=scsi --tag prod",
    );
    lost.qemu_io("win-efivars", &format!("write -s {} 0 2M", dir.path("variables").display()));
    let expected = definition(&lost, "win");
    lost.when_idle("disk attach quorum win");
    assert!(lost.ok("backup status").contains("not backed up: quorum"));
    assert!(lost.warnings("backup create win").contains("is not backed up"));
    lost.kill();
    dir.sh("rm -r n1");

    let host = dir.site("n2");
    host.rejects("repository create vault --directory ~/vault", "repository import");
    dir.sh("echo AAAA-AAAA-AAAA-AAAA-AAAA-AAAA-AAAA-AAAA >wrong");
    host.rejects("repository import vault --directory ~/vault --key-file wrong", "key");
    host.rejects("repository import vault --directory ~/one --key-file sheet", "has no repository");
    // As an editor on Windows saves it.
    dir.sh(r"(printf '\357\273\277'; sed 's/$/\r/' sheet) >saved");
    host.ok("repository import vault --directory ~/vault/ --key-file saved");
    host.rejects("repository prune vault", "--maintenance true");
    assert!(host.warnings("backup restore win").contains("is left out"));
    assert_eq!(definition(&host, "win"), expected);
    for (disk, file) in [("win-root", "writer.raw"), ("win-data", "data"), ("win-efivars", "variables")] {
        assert!(host.content(disk) == fs::read(dir.path(file)).unwrap(), "{disk}");
    }

    // The backup is of the lost VM, which had another id.
    host.rejects("backup restore win --overwrite", "--backup");
    host.ok("backup restore win --as test");
    let copy = definition(&host, "test");
    assert!(copy[2] != expected[2] && copy[0]["nics"][0]["mac"] != expected[0]["nics"][0]["mac"], "{copy}");
    // The tag was restored, and the copy has none.
    host.ok("backup schedule set hourly --tag prod --interval 1h --keep 1");
    let coverage = || {
        let vms = host.json("backup status")["item"]["vms"].take();
        vms.as_array().unwrap().iter().map(|vm| format!("{} {}", vm["name"], vm["coverage"])).collect::<Vec<_>>()
    };
    until("the schedule has run", || coverage() == [r#""test" "unscheduled""#, r#""win" "protected""#]);
}

#[test]
fn the_recovery_key_is_shown_only_until_it_is_confirmed_and_is_stored_nowhere() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let sheet = host.ok("repository create vault --directory ~/vault");
    let key = sheet.lines().find_map(|line| line.strip_prefix("Recovery key: ")).unwrap();
    assert_eq!(host.ok("repository key vault"), sheet);
    assert!(host.ok("status").contains("recovery key of repository vault is not confirmed"));
    fs::write(dir.path("typed"), key.replacen(|_| true, if key.starts_with('A') { "B" } else { "A" }, 1)).unwrap();
    host.rejects("repository confirm vault --key-file typed", "key");
    fs::write(dir.path("typed"), key.to_lowercase().replace('-', " ")).unwrap();
    host.ok("repository confirm vault --key-file typed");
    host.rejects("repository key vault", "no longer shown");
    assert!(!host.ok("status").contains("not confirmed"));
    host.ok("vm create db --size 8MiB --firmware bios");
    back_up(&host, "db");
    assert_eq!(dir.sh(&format!("grep -rlF -D skip {key} n1 vault || true")), "");
}

#[test]
fn a_deleted_vm_is_restored_from_its_newest_backup_by_any_of_its_names() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create old --size 1MiB --firmware bios");
    back_up(&host, "old");
    host.ok("vm set old --rename new");
    host.qemu_io("old-root", "write -P 7 0 1M");
    back_up(&host, "new");
    host.when_idle("vm delete new");
    assert!(host.warnings("backup restore old").contains("has the name new in this backup"));
    assert!(host.content("old-root") == [7; MIB]);
}

/// The commands are those of docs/guides/backup.md.
#[test]
fn with_restic_a_copy_that_restic_has_pulled_outlives_the_repository() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create db --image writer.raw --firmware bios");
    back_up(&host, "db");
    restic(
        &dir,
        "echo $RESTIC_PASSWORD >key.txt
         restic -r copy init
         restic -r copy copy --no-lock --from-repo vault --from-password-file key.txt
         restic -r copy forget --keep-within 30d --prune; rm -r vault",
    );
    host.ok("repository import copy --directory ~/copy --key-file sheet");
    host.ok("backup restore db --repository copy --as restored");
    assert!(host.content("restored-root") == fs::read(dir.path("writer.raw")).unwrap());
}

#[test]
fn a_thin_disk_that_exceeds_the_largest_file_of_ext4_is_restored() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create big --size 17TiB --firmware bios");
    host.qemu_io("big-root", "write -P 7 16385G 1M");
    back_up(&host, "big");
    for (option, disk) in [("--as copy", "copy-root"), ("--overwrite", "big-root")] {
        host.when_idle(&format!("backup restore big {option}"));
        host.qemu_io(disk, "read -P 7 16385G 1M");
        host.qemu_io(disk, "read -P 0 16384G 1M");
    }
}
