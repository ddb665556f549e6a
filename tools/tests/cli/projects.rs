//! Projects through the CLI, as a site admin and as members without a role on the site.

use serde_json::json;

use crate::access::{site_with_template, user_options};
use crate::site::TestDir;

#[test]
fn a_member_with_a_copy_of_a_site_iso_is_told_how_to_use_it() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("project create shop --cluster Default --domain one");
    let ann = user_options(&dir, &host, "ann", "admin --project shop");
    dir.sh("truncate -s 1M win.iso; printf '\\001CD001' | dd of=win.iso bs=1 seek=32768 conv=notrunc");
    host.ok("disk upload win.iso --storage one");
    host.rejects(&format!("{ann} disk download win.iso copy.iso"), "requires the role admin");
    for option in ["image", "driver-iso"] {
        let create = format!("{ann} vm create {option} --firmware bios --memory 64MiB --size 1MiB --{option}");
        host.rejects(&format!("{create} win.iso"), &format!("`--{option} disk:win.iso`"));
        host.when_idle(&format!("{create} disk:win.iso"));
    }
}

#[test]
fn a_member_does_the_daily_jobs_and_another_project_sees_none_of_them() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("repository create vault --directory ~/vault");
    for name in ["shop", "blog"] {
        host.ok(&format!("project create {name} --cluster Default --domain one --repository vault"));
    }
    let ann = user_options(&dir, &host, "ann", "admin --project shop");
    let bob = user_options(&dir, &host, "bob", "admin --project blog");
    for line in [
        "disk upload writer.raw --name shop-image",
        "disk download shop-image back.raw",
        "vm create shop-db --image shop-image --firmware bios --memory 64MiB",
        "vm why shop-db",
        "template create shop-db shop-gold",
        "vm create shop-thin --template shop-gold",
        "security-group create shop-web",
        "security-group allow shop-web in tcp 443",
        "backup create shop-db",
        "backup restore shop-db --as shop-copy",
        "backup create shop-image --kind disk",
        "backup create shop-gold --kind template",
    ] {
        host.when_idle(&format!("{ann} {line}"));
    }
    assert_eq!(host.content("shop-copy-root"), host.content("shop-db-root"));
    assert_eq!(host.names(&format!("{ann} vm")), ["shop-copy", "shop-db", "shop-thin"]);
    let lists = ["vm", "disk", "template", "security-group", "backup", "project"].map(|noun| format!("{noun} list"));
    for line in lists.iter().map(String::as_str).chain(["events", "job list --all"]) {
        let (own, other) = (host.ok(&format!("{ann} {line}")), host.ok(&format!("{bob} {line} -o json")));
        assert!(own.contains("shop") && !other.contains("shop"), "{line}:\n{own}\n{other}");
    }
    host.rejects(&format!("{bob} --project shop vm list"), "shop");
    let operator = user_options(&dir, &host, "kim", "operator --project shop");
    host.rejects(&format!("{operator} disk set shop-db-root --comment mine"), "the role admin on the project");
    for line in ["disk delete shop-image", "template delete shop-gold", "vm clone shop-db shop-twin"] {
        host.rejects(&format!("{operator} {line}"), "the role admin on your project");
    }
    host.rejects(&format!("{bob} backup create shop-image --kind disk"), "does not exist");
    host.rejects(&format!("{bob} backup create shop-gold --kind template"), "does not exist");

    host.when_idle("project assign blog vm/shop-copy");
    host.when_idle(&format!("{bob} vm set shop-copy --rename blog-db"));
    host.when_idle(&format!("{bob} vm delete blog-db"));
    let [of_ann, of_bob] = [&ann, &bob].map(|user| host.ok(&format!("{user} events")));
    assert!(of_ann.contains("VM shop-copy created") && !of_ann.contains("blog"), "{of_ann}");
    assert!(of_bob.contains("VM blog-db deleted") && !of_bob.contains("project shop"), "{of_bob}");
    assert!(host.ok("events --kind VmDeleted").contains("VM blog-db deleted"));
    assert!(!host.ok("events").contains("(unknown)"), "{}", host.ok("events"));

    let viewer = user_options(&dir, &host, "eve", "viewer --project shop");
    host.rejects(&format!("{viewer} disk download shop-image denied.raw"), "the role admin on your project");
    // This error comes after the access check.
    host.rejects(&format!("{viewer} network explain shop-db/none shop-thin:22"), "NIC none");
    for end in ["web", "missing", "192.0.2.7"] {
        host.rejects(&format!("{viewer} network explain shop-db {end}:22"), "must be VMs of your projects");
    }
    host.ok(&format!("{bob} security-group create own"));
    host.rejects(
        &format!("{bob} security-group allow own in tcp 22 from group shop-web"),
        "no security group shop-web",
    );
}

#[test]
fn an_admin_changes_a_project_and_sees_the_owners() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    assert!(!(host.ok("vm list") + &host.ok("vm show web")).to_lowercase().contains("project"));
    host.ok("project create shop --cluster Default --domain one --vcpus 4 --memory 1GiB");
    host.ok("project set shop --memory none --storage 1GiB");
    let shop = host.json("project show shop")["item"].take();
    assert_eq!(shop["limits"], json!({"vcpus": 4, "memory_mib": null, "storage_bytes": 1 << 30}));
    assert_eq!(shop["domains"], json!(["one"]));

    host.when_idle("project assign shop vm/web");
    host.ok("--project shop disk create data --size 1MiB");
    assert_eq!(host.names("--project shop vm"), ["web"]);
    assert!(host.ok("vm show web").lines().any(|line| line.starts_with("project:") && line.ends_with(" shop")));
    let disks = host.ok("disk list");
    let owner = |disk: &str| disks.lines().find(|line| line.starts_with(disk))?.rsplit(' ').next();
    assert_eq!(["NAME", "data", "web-root", "base.1-root"].map(owner), ["PROJECT", "shop", "shop", "-"].map(Some));
    host.rejects("project delete shop", "objects still belong to it, including VM web, disk ");
    host.ok("project release shop vm/web disk/data");
    assert_eq!(host.json("project show shop")["item"]["objects"], json!([]));
    host.rejects("--project typo disk create lost --size 1MiB", "typo");

    user_options(&dir, &host, "ann", "viewer --project shop");
    assert_eq!(host.json("role list --project shop")["items"][0]["scope"], "project");
    host.ok("role revoke --user ann --project shop");
    assert_eq!(host.json("role list --all")["items"], json!([]));
}

#[test]
fn a_tenant_is_not_advised_to_get_a_view_of_the_site() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("cluster set Default --isolated");
    let ann = user_options(&dir, &host, "ann", "admin --cluster Default");
    assert!(host.ok(&format!("{ann} vm why web")).contains("`quorate vm start web --dry-run`"));
    host.ok("role grant operator --user ann --storage one");
    host.rejects(&format!("{ann} disk upload writer.raw --name own"), "ask a site admin to upload the image");
}

#[test]
fn a_pool_that_cannot_refill_raises_an_alarm() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("storage add two --shared ~/two");
    host.ok("project create shop --cluster Default --domain one");
    host.when_idle("--project shop pool set desks --template base --size 0");
    host.when_idle("project set shop --domain two");
    host.when_idle("pool set desks --size 3");
    let status = host.ok("status");
    assert!(status.contains("pool desks cannot create its missing VMs: storage domain one"), "{status}");
    let ann = user_options(&dir, &host, "ann", "admin --project shop");
    host.ok("role grant operator --user ann --template base");
    host.rejects(&format!("{ann} vm create own --template base"), "the copy would be on storage domain one");
}

#[test]
fn a_restore_in_a_project_chooses_only_backups_of_its_vms() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    crate::backup::add_repository(&dir, &host);
    for domain in ["one", "two"] {
        host.ok(&format!("storage create {domain} --shared ~/{domain}"));
    }
    for name in ["shop", "blog"] {
        host.ok(&format!("project create {name} --cluster Default --domain one --domain two --repository vault"));
    }
    host.ok("--project blog vm create web --firmware bios --disk 1MiB --storage one");
    host.when_idle("backup create web");
    host.rejects("--project shop backup restore web --as copy", "does not belong to project shop");

    host.when_idle("project assign shop vm/web");
    host.when_idle("storage maintenance one");
    host.when_idle("storage delete one --force");
    host.when_idle("--project shop backup restore-lost web --storage two");
    assert_eq!(host.json("disk show web-root")["item"]["storage"], "two");
}
