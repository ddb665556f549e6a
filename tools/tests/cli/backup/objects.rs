//! Templates, ISO images, unattached and shareable disks, and excluded disks.

use serde_json::{Value, json};

use super::copies::{add_copy, field};
use super::failures::site_with_data;
use super::ledger::{between_maintenance, run_schedule};
use super::site_restore::restored_by;
use super::{back_up, id_of, listed};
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
    assert_eq!(unprotected(&host), json!([[], [], []]));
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
