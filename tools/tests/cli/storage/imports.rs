//! Importing storage domains of another site or of oVirt.

use std::os::unix::fs::FileExt;

use super::guests::{GUEST, wait_for_progress};
use crate::site::{SCRIPTS, TestDir, until};

#[test]
fn with_kvm_a_new_site_has_all_that_was_on_the_domains_of_the_old() {
    let dir = TestDir::new();
    let (old, new) = (dir.site("old"), dir.site("new"));
    old.ok("storage add one --shared ~/one");
    old.ok(&format!("vm create web --image writer.raw {GUEST} --start --wait"));
    wait_for_progress(&old, "web", "web-root");
    old.ok("template create web base");
    old.ok("vm stop web --power-off --wait");
    old.ok("storage add two --shared ~/two");
    old.ok("disk create data --size 8MiB --storage two");
    old.ok("disk attach data web");
    old.ok("snapshot create web both");
    old.ok("vm create thin --template base");
    let inventory = |host: &crate::site::Host| {
        let vm = host.json("vm show web")["item"].take();
        let [disks, templates] = ["disk list", "template list"].map(|line| host.json(line)["items"].take());
        let listed = host.json("snapshot list web");
        let [snapshots, schedule] = ["items", "schedule"].map(|key| listed[key].clone());
        [vm["id"].clone(), vm["spec"].clone(), disks, templates, snapshots, schedule]
    };
    let before = inventory(&old);
    until("the domain metadata is current", || {
        new.ok("--dry-run storage import one --shared ~/one").contains("thin, web")
    });
    until("no job is left", || dir.volumes().len() == 6 && old.json("job list")["items"][0].is_null());
    old.ok("storage detach two");

    new.rejects("storage import one --shared ~/one", "another site");
    until("the import succeeds", || new.try_to("storage import one --shared ~/one --force").is_ok());
    new.rejects("vm start web", "quorate storage import");
    new.ok("storage import two --shared ~/two");
    assert_eq!(inventory(&new), before);
    new.ok("snapshot restore web both");
    for vm in ["web", "thin"] {
        new.ok(&format!("vm start {vm} --wait"));
        wait_for_progress(&new, vm, &format!("{vm}-root"));
    }
    until("the old site stops using the domain", || {
        old.ok("storage show one").contains("another site has imported the domain")
    });
}

#[test]
fn a_domain_of_ovirt_is_read_without_harm_and_taken_over_when_its_hosts_are_gone() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let id = dir.sh(&format!("{SCRIPTS}/make-ovirt-domain one writer.raw --attached"));
    let everything = || dir.sh("find one -type f ! -name ids | sort | xargs cksum");
    let before = everything();
    let found = host.ok("--dry-run storage import old --shared ~/one");
    assert!(
        ["web, win", "base@1", "is illegal", "new UEFI variables"].iter().all(|expected| found.contains(expected)),
        "{found}"
    );
    host.rejects("storage add old --shared ~/one", "quorate storage import");
    host.rejects("storage import old --shared ~/one", "a data center of oVirt");

    let ids = std::fs::File::options().write(true).open(dir.path(&format!("one/{id}/dom_md/ids"))).unwrap();
    let stamp = |time: u64| ids.write_all_at(&time.to_le_bytes(), 152).unwrap();
    stamp(1);
    std::thread::scope(|scope| {
        let (import, mut time) =
            (scope.spawn(|| host.rejects("storage import old --shared ~/one --force", "renews its lease")), 1);
        until("the import fails", || {
            time += 1;
            stamp(time);
            import.is_finished()
        });
    });
    assert_eq!(everything(), before);

    stamp(0);
    let metadata = format!("one/{id}/dom_md/metadata");
    // Only root can give the file to VDSM's user.
    dir.sh(&format!("chmod 660 {metadata}; [ $(id -u) != 0 ] || chown 36:36 {metadata}"));
    let owner_and_mode = || dir.sh(&format!("stat -c %u:%g:%a {metadata}"));
    let original = owner_and_mode();
    host.ok("storage import old --shared ~/one --force");
    assert_eq!(owner_and_mode(), original);
    assert_eq!(host.names("disk"), ["base_Disk1", "web_Disk1", "win-efivars", "디스크-1"]);
    let web = host.json("vm show web")["item"].take();
    let (vm, nic) = (web["id"].as_str().unwrap(), &web["spec"]["nics"][0]);
    assert_eq!(vm, dir.sh(&format!("python3 -c 'import uuid; print(uuid.uuid5(uuid.UUID(\"{id}\"), \"web\"))'")));
    assert!(
        nic["bridge"] == "ovirtmgmt" && nic["mac"].as_str().unwrap().replace(':', "") == format!("566f{}", &vm[..8]),
        "{nic}"
    );
    dir.sh(&format!("grep -x _SHA_CKSUM=$(grep -v ^_ {metadata} | tr -d '\\n' | sha1sum | cut -c -40) {metadata}; rm -r one/{id}/images"));
    assert_eq!((host.content("web_Disk1")[12 << 20], host.check("web_Disk1")), (0x22, 3));
    host.ok("snapshot restore web before-update");
    assert_eq!(host.content("web_Disk1")[12 << 20], 0x11);
    assert_eq!(host.json("vm show web")["item"]["spec"]["memory_mib"], 96);

    dir.sh(&format!("{SCRIPTS}/make-ovirt-domain two writer.raw --version 4"));
    host.ok("storage import older --shared ~/two");
    assert_eq!(host.names("vm"), ["web", "web-2", "win", "win-2"]);
    assert_eq!(host.content("web_Disk1-2").len(), 16 << 20);
}
