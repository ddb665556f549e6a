//! Disk sizes, warnings and error messages.

use crate::site::TestDir;

#[test]
fn a_size_with_a_plus_is_added() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 8MiB");
    for (typed, mib) in [("+16M", 24), ("32MiB", 32), ("+1MiB", 33)] {
        host.ok(&format!("disk resize data {typed}"));
        assert_eq!(host.json("disk show data")["item"]["bytes"], mib << 20, "{typed}");
    }
}

#[test]
fn a_highly_available_vm_is_warned_of_until_its_disk_is_shared() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --image writer.raw --firmware bios --ha");
    let show = || {
        host.command("vm show web").output().map(|it| [it.stdout, it.stderr].map(|it| String::from_utf8(it).unwrap()))
    };
    let [shown, warning] = show().unwrap();
    assert!(shown.contains("disk:web-root (16 MiB on local-n1), on error"), "{shown}");
    assert!(warning.contains("if n1 fails") && warning.contains("quorate disk move web-root"), "{warning}");
    host.ok("storage add one --shared ~/one");
    host.ok("disk move web-root one");
    let [_, warning] = show().unwrap();
    assert!(!warning.contains("disk move") && warning.contains("no other host"), "{warning}");
}

#[test]
fn a_job_that_fails_on_a_file_names_its_host() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 8MiB");
    dir.sh("rm n1/data/storage/quorate/*/vol/*");
    host.rejects("disk copy data other", "failed: on n1: ");
}

#[test]
fn a_file_that_is_adopted_twice_gives_two_independent_disks() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("qemu-img convert -O qcow2 writer.raw images/golden.qcow2");
    for vm in ["a", "b"] {
        host.ok(&format!("vm create {vm} --disk id=root,path=~/images/golden.qcow2,format=qcow2 --firmware bios"));
        host.ok(&format!("disk adopt {vm}"));
    }
    host.ok("snapshot create a before");
    host.qemu_io("b-root", "write -P 7 0 1M");
    assert!(host.content("a-root --snapshot before") == std::fs::read(dir.path("writer.raw")).unwrap());
    assert_eq!(host.content("b-root")[0], 7);
}

#[test]
fn adopt_lists_the_unused_files_and_those_to_keep() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("cd images; truncate -s 1M base own ro shared cd.iso
        for image in base own; do qemu-img create -f qcow2 -F raw -b $PWD/$image $image.top; done");
    let overlay = |id: &str| format!("--disk id={id},path=~/images/{id}.top,format=qcow2,backing=~/images/{id}:raw");
    host.ok(&format!(
        "vm create a --firmware bios {} {} --disk id=ro,path=~/images/ro,ro \
         --disk id=shared,path=~/images/shared,shareable --cdrom ~/images/cd.iso",
        overlay("base"),
        overlay("own")
    ));
    host.ok("vm create b --firmware bios --disk id=root,path=~/images/base,ro");
    let images = format!("{}/", dir.path("images").display());
    let files = |text: &str| -> Vec<String> {
        text.split_whitespace().filter_map(|word| word.strip_prefix(&images)).map(str::to_owned).collect()
    };
    let printed = host.ok("disk adopt a");
    let (unused, kept) = printed.split_once("Keep these files").expect(&printed);
    assert_eq!(files(unused), ["base.top", "own.top", "own"], "{printed}");
    assert_eq!(files(kept), ["base", "ro", "shared", "cd.iso"], "{printed}");
    assert!(kept.contains("read-only disk root of VM b"), "{printed}");
    let again = host.ok("disk adopt a");
    assert!(again.contains("has no files to adopt") && !again.contains("delete"), "{again}");
}

#[test]
fn adopt_warns_of_missing_uefi_variables_and_its_advice_loads_them() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("cp writer.raw images/root; head -c 528K /dev/urandom >nvram");
    host.ok("vm create db --disk id=root,path=~/images/root --uefi-variables ~/images/vars");
    let path = dir.path("images/vars").display().to_string();
    let advice = [format!("vm set db --uefi-variables {path}"), "disk adopt db".to_owned()];
    for line in ["--dry-run disk adopt db", "disk adopt db"] {
        let warnings = host.warnings(line);
        assert!(warnings.contains(&format!("{path} does not exist, so VM db gets empty UEFI variables")), "{warnings}");
        assert!(advice.iter().all(|command| warnings.contains(&format!("`quorate {command}`"))), "{warnings}");
    }

    dir.sh("cp nvram images/vars");
    host.when_idle(&advice[0]);
    assert!(!host.warnings(&advice[1]).contains("empty UEFI variables"));
    let variables = host.json("vm show db")["item"]["spec"]["uefi_variables"].take();
    let disk = variables.as_str().unwrap().strip_prefix("disk:").unwrap();
    assert!(host.content(disk).starts_with(&std::fs::read(dir.path("nvram")).unwrap()));
}

#[test]
fn a_preallocated_disk_stays_preallocated_when_it_grows() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 8MiB --preallocated");
    host.qemu_io("data", "write -P 7 7M 1M");
    host.ok("disk resize data 32MiB");
    let blocks: u64 = dir.sh(&format!("stat -Lc %b {}", host.ok("disk paths data"))).parse().unwrap();
    assert_eq!((blocks * 512) >> 20, 32);
    assert!(host.content("data") == [vec![0; 7 << 20], vec![7; 1 << 20], vec![0; 24 << 20]].concat());
}

#[test]
fn an_overlay_is_as_large_as_the_image_below_it_whatever_size_the_log_has() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create db --size 8MiB --firmware bios");
    // Release 6b0a5d2 stored such sizes when it imported oVirt volumes with stale metadata.
    dir.sh(&format!("qemu-img resize {} 16M", host.ok("disk paths db-root")));
    host.qemu_io("db-root", "write -P 7 15M 1M");
    host.ok("snapshot create db first");
    assert!(host.content("db-root") == [vec![0; 15 << 20], vec![7; 1 << 20]].concat());
}

#[test]
fn a_write_to_the_old_path_does_not_change_an_adopted_disk() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("cp writer.raw images/old.raw; head -c 16M /dev/urandom >next.raw");
    host.ok("vm create a --disk id=root,path=~/images/old.raw --firmware bios");
    host.ok("disk adopt a");
    dir.sh("cp next.raw images/old.raw");
    assert!(host.content("a-root") == std::fs::read(dir.path("writer.raw")).unwrap(), "the disk has changed");
}

#[test]
fn with_kvm_no_vm_writes_a_managed_disk_through_a_hard_link() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk upload writer.raw --name a");
    dir.sh(&format!("ln -L {} images/old.raw", host.ok("disk paths a")));
    host.ok("vm create b --disk id=root,path=~/images/old.raw --firmware bios --memory 64MiB --no-nics");
    host.rejects("vm start b", "hard link to a managed disk");
}

#[test]
fn a_disk_without_its_file_is_illegal_and_raises_an_alarm() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    host.ok("disk create lost --size 1MiB");
    dir.sh("rm n1/data/storage/quorate/*/vol/*");
    host.ok("disk create whole --size 1MiB");
    // The first probe is immediate.
    host.restart();
    host.catch_up();
    crate::site::until("the probe finds it", || host.ok("disk list").contains("Illegal"));
    assert_eq!(host.json("disk show whole")["item"]["status"], "Ok");
    assert!(host.ok("status").contains("a volume file of disk lost is missing"));
}
