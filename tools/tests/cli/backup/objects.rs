//! Templates, ISO images, unattached and shareable disks, and excluded disks.

use serde_json::{Value, json};

use super::copies::{add_copy, field};
use super::failures::site_with_data;
use super::ledger::{between_maintenance, run_schedule};
use super::site_restore::restored_by;
use super::{add_repository, back_up, id_of, listed};
use crate::site::{Host, TestDir, until};

fn wait_until_idle(host: &Host) {
    until("no job is in progress", || host.json("job list")["items"].as_array().unwrap().is_empty());
}

fn unprotected(host: &Host) -> Value {
    let status = host.json("backup status")["item"].take();
    json!([status["templates"], status["other_disks"], status["vms"][0]["excluded_disks"]])
}

#[test]
fn a_site_with_its_templates_images_and_disks_is_restored_from_the_copy() {
    let dir = TestDir::new();
    let (mut host, data) = site_with_data(&dir, 3);
    add_copy(&dir, &host, 2);
    host.when_idle("template create db base");
    // The size is no multiple of 4096.
    dir.sh("head -c 1026K /dev/urandom >setup.iso; printf '\\001CD001' | dd of=setup.iso bs=1 seek=32768 conv=notrunc");
    host.ok("disk upload setup.iso --name setup.iso");
    host.ok("disk create spare --size 2MiB");
    host.ok("disk create quorum --size 1MiB --shareable");
    host.qemu_io("spare", "write -P 7 1M 64k");
    host.qemu_io("quorum", "write -P 9 4k 8k");
    host.when_idle("disk attach quorum db");
    host.when_idle("disk attach setup.iso db");
    let contents = |host: &Host| ["db-root", "setup.iso", "spare", "quorum"].map(|disk| host.content(disk));
    let definition = |host: &Host| host.json("vm show db")["item"]["spec"].take();
    let (expected, spec) = (contents(&host), definition(&host));
    assert_eq!(unprotected(&host)[0], json!(["base"]));

    run_schedule(&host, "vault", 2);
    until("all backups are copied", || field(&host, "offsite", "kind").len() == 5);
    // A copy that is already running can take a backup before the log has its result.
    until("everything is protected", || unprotected(&host) == json!([[], [], []]));
    host.ok("site backup");
    host.kill();
    dir.sh("rm -r vault n1/data");

    let (host, _) = restored_by(&dir, "n2", "site restore --directory ~/offsite --key-file copy-sheet");
    assert!(host.try_to("vm create web --template base").is_err());
    host.ok("backup restore-lost --all --repository offsite");
    assert!(contents(&host) == expected);
    assert_eq!(definition(&host), spec, "the VM refers to the same IDs");
    assert!(!host.ok("backup status").contains("restore-lost"));
    host.when_idle("vm create web --template base");
    assert!(host.content("web-root") == data);
}

#[test]
fn an_excluded_disk_is_left_out_and_a_deleted_template_or_disk_is_restored_by_name() {
    let dir = TestDir::new();
    let (host, data) = site_with_data(&dir, 2);
    dir.sh("head -c 1M /dev/urandom >scratch");
    host.ok("disk upload scratch --name scratch");
    let scratch = host.content("scratch");
    let of_disk = back_up(&host, "scratch --kind disk");
    host.when_idle("disk attach scratch db");
    host.ok("disk set scratch --backup false");
    host.rejects("backup create scratch --kind disk", "excludes it");
    assert!(host.warnings("backup create db").contains("disk scratch is excluded"));
    assert_eq!(unprotected(&host)[2], json!(["scratch"]));
    assert_eq!(listed(&host)[1]["size_bytes"], data.len());

    wait_until_idle(&host);
    host.qemu_io("scratch", "write -P 5 0 4k");
    let written = host.content("scratch");
    assert!(host.warnings("backup restore db --as copy").contains("disk scratch is left out"));
    host.when_idle("backup restore db --overwrite");
    assert!(host.content("scratch") == written && host.content("copy-root") == data);

    host.when_idle("template create copy base");
    let of_template = back_up(&host, "base --kind template");
    assert!(host.ok(&format!("backup show {}", id_of(&of_template))).contains("base@1"));
    between_maintenance(&host, &format!("backup verify {}", id_of(&of_template))).unwrap();
    host.rejects("backup restore base --kind template", "--as NAME");
    host.when_idle("template delete base");
    host.rejects("backup restore base", "has no backup");
    host.ok("backup restore base --kind template");
    host.when_idle("vm create web --template base");
    assert!(host.content("web-root") == data);

    host.ok("backup restore scratch --kind disk --as earlier");
    assert!(host.content("earlier") == scratch);
    host.ok(&format!("backup delete {}", id_of(&of_disk)));
    assert_eq!(listed(&host).iter().map(|it| &it["kind"]).collect::<Vec<_>>(), ["vm", "template"]);
}

#[test]
fn a_damaged_backup_of_a_disk_is_not_called_that_of_a_vm() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    host.ok("disk create archive --size 1MiB");
    back_up(&host, "archive --kind disk");
    dir.sh("rm vault/snapshots/*");
    host.rejects("repository verify vault", "of disk archive is missing");
    host.rejects("backup restore archive --kind disk --as copy", "damaged or missing");
}

const MIB: usize = 1 << 20;

/// The site has the domains `doomed` and `kept`.
fn site_with_domains(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    add_repository(dir, &host);
    host.ok("storage create doomed --shared ~/one");
    host.ok("storage create kept --shared ~/two");
    host
}

fn create_and_back_up_disk(host: &Host, name: &str, byte: u8) {
    host.ok(&format!("disk create {name} --size 1MiB --storage doomed"));
    host.qemu_io(name, &format!("write -P {byte} 0 1M"));
    back_up(host, &format!("{name} --kind disk"));
}

fn lose_domain(host: &Host) {
    wait_until_idle(host);
    host.when_idle("storage maintenance doomed");
    host.when_idle("storage delete doomed --force");
}

#[test]
fn a_name_means_the_disk_that_has_it_now_even_after_its_loss() {
    let dir = TestDir::new();
    let host = site_with_domains(&dir);
    create_and_back_up_disk(&host, "pb", 2);
    create_and_back_up_disk(&host, "pa", 1);
    host.ok("disk set pa --rename pa-old");
    host.ok("disk set pb --rename pa");
    assert_eq!(host.json("backup list pa-old")["items"][0]["vm"], "pa");
    host.ok("disk create pb --size 1MiB --storage kept");
    assert!(host.warnings("backup restore pb --kind disk --as former --storage kept").contains("of another disk"));
    host.ok("backup restore pa-old --kind disk --as renamed --storage kept");
    host.ok("backup restore pa --kind disk --as swapped --storage kept");

    lose_domain(&host);
    host.ok("backup restore pa --kind disk --as lost");
    host.ok("backup restore-lost --all");
    for (disk, byte) in [("former", 2), ("renamed", 1), ("swapped", 2), ("lost", 2), ("pa", 2), ("pa-old", 1)] {
        assert!(host.content(disk) == [byte; MIB], "{disk}");
    }
}

#[test]
fn a_reused_template_name_means_the_existing_template_or_else_the_latest() {
    let dir = TestDir::new();
    let (host, first) = site_with_data(&dir, 1);
    let content_of = |template: &str| {
        host.when_idle(&format!("vm create of-{template} --template {template}"));
        host.content(&format!("of-{template}-root"))
    };
    host.when_idle("template create db ty");
    back_up(&host, "ty --kind template");
    host.when_idle("template delete ty");
    wait_until_idle(&host);
    host.qemu_io("db-root", "write -P 2 0 1M");
    host.when_idle("template create db ty");
    assert!(host.warnings("backup restore ty --kind template --as former").contains("of another template"));
    back_up(&host, "ty --kind template");
    host.ok("backup restore ty --kind template --as existing");
    host.when_idle("template delete ty");
    assert!(host.warnings("backup restore ty@1 --kind template").contains("several templates had the name"));
    assert!(content_of("former") == first);
    assert!(content_of("existing") == [2; MIB] && content_of("ty") == [2; MIB]);
}

#[test]
fn restore_lost_combines_the_backups_of_vms_and_disks_and_names_what_it_leaves() {
    let dir = TestDir::new();
    let host = site_with_domains(&dir);
    host.ok("vm create v --size 1MiB --firmware bios --storage kept");
    create_and_back_up_disk(&host, "x3", 3);
    create_and_back_up_disk(&host, "x4", 4);
    host.when_idle("disk attach x3 v");
    host.qemu_io("x3", "write -P 5 0 1M");
    let newer = back_up(&host, "v");
    host.when_idle("disk detach x3 v");
    host.when_idle("disk attach x4 v");

    lose_domain(&host);
    let warnings = host.warnings("backup restore-lost --all");
    assert!(warnings.contains(&format!("backup restore v --backup {:.8} --as", id_of(&newer))), "{warnings}");
    assert!(host.content("x3") == [3; MIB] && host.content("x4") == [4; MIB]);
    assert!(!host.ok("backup status").contains("restore-lost"));
}

#[test]
fn the_advice_for_a_lost_excluded_disk_works() {
    let dir = TestDir::new();
    let host = site_with_domains(&dir);
    host.ok("disk create root --size 1MiB --storage kept");
    host.ok("disk create cache --size 1MiB --storage doomed");
    host.ok("vm create web --firmware bios --disk id=root,path=disk:root --disk id=tmp,path=disk:cache,backup=false");
    back_up(&host, "web");
    lose_domain(&host);
    host.rejects("backup restore-lost web", "`quorate vm hotunplug web tmp`");
    host.when_idle("vm hotunplug web tmp --no-wait");
    assert!(!host.ok("backup status").contains("restore-lost"));
}
