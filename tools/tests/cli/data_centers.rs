//! Data centers, isolated clusters, custom roles, instance types and chosen ids, through the CLI.

use serde_json::json;

use crate::access::{site_with_template, user_options};
use crate::site::{TestDir, until};

const SMALL: &str = "--firmware bios --memory 64MiB";

#[test]
fn a_domain_moves_between_data_centers_with_its_data() {
    let dir = TestDir::new();
    let (west, east) = (dir.site("n1"), dir.host("n2"));
    east.ok(&format!("join --wait {}", west.ok("token create").trim()));
    west.ok("storage create one --shared ~/one");
    west.ok("data-center create east");
    west.ok("cluster create far --data-center East");
    west.ok("host maintenance n2 --wait");
    west.ok("host set n2 --cluster far");
    west.ok("host activate n2 --no-wait");
    dir.sh("mkdir -p two");
    east.ok("storage create two --shared ~/two");
    let summary = || {
        let listed = west.json("data-center list");
        json!(
            listed["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| json!([it["name"], it["spm"], it["storage"]]))
                .collect::<Vec<_>>()
        )
    };
    until("each data center has its SPM", || summary() == json!([["Default", "n1", ["one"]], ["east", "n2", ["two"]]]));

    // The upload goes through a host that is not connected to the domain.
    west.ok(&format!("vm create web --image writer.raw {SMALL} --cluster far"));
    let content = std::fs::read(dir.path("writer.raw")).unwrap();
    assert_eq!(west.content("web-root")[..content.len()], content);
    west.rejects(&format!("vm create mixed --size 1MiB {SMALL} --storage one --cluster far"), "in another data center");
    west.rejects("disk move web-root one", "in another data center");
    west.rejects("vm set web --cluster Default", "in another data center");
    west.rejects("data-center set Default --add-storage two", "storage detach two");

    west.when_idle("storage detach two");
    west.ok("data-center set Default --add-storage two");
    west.ok("storage activate two");
    west.ok("vm set web --cluster Default");
    drop(east);
    assert_eq!(west.content("web-root")[..content.len()], content);
}

#[test]
fn a_tenant_creates_vms_only_from_what_they_were_granted() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("cluster create lab --isolated");
    let ann = user_options(&dir, &host, "ann", "admin --cluster lab");
    for (line, object, grant) in [
        (
            "vm create own --size 16MiB --firmware uefi --memory 64MiB --storage one",
            "storage domain one",
            "--storage one",
        ),
        ("vm create thin --template base", "template base", "--template base"),
    ] {
        host.rejects(&format!("{ann} {line}"), &format!("{object} does not exist"));
        host.ok(&format!("role grant operator --user ann {grant}"));
        host.ok(&format!("{ann} {line}"));
    }
    host.rejects(&format!("{ann} vm set own --cdrom ~/images/any.iso"), "files of its hosts");
    // The job of an earlier disk with the same name stays hidden.
    host.ok("disk create reused --size 1MiB");
    host.when_idle("disk delete reused");
    host.ok(&format!("{ann} disk create reused --size 1MiB"));
    assert_eq!(host.ok(&format!("{ann} job list --all")).matches("reused").count(), 1);
    let disks = host.ok(&format!("{ann} disk list"));
    assert!(disks.contains("own-efivars") && !disks.contains("web-root"), "{disks}");
}

#[test]
fn a_custom_role_is_granted_changed_listed_and_revoked() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("role custom create Backup --permission vm.snapshot");
    let ann = user_options(&dir, &host, "ann", "backup --cluster Default");
    host.when_idle(&format!("{ann} snapshot create web nightly"));
    assert_eq!(host.snapshots("web"), ["nightly"]);
    host.rejects(&format!("{ann} vm delete web"), "needs the role admin");
    host.ok("role custom set backup --permission vm.create,disk.manage");
    host.rejects(&format!("{ann} snapshot create web second"), "needs the role admin");
    host.ok(&format!("{ann} vm create thin --template base"));
    host.ok(&format!("{ann} vm create empty --size 16MiB {SMALL}"));

    let expected =
        json!([{"role": "backup", "user": "ann@local", "group": null, "scope": "cluster", "object": "Default"}]);
    assert_eq!(host.json("role list --all")["items"], expected);
    assert!(host.warnings("role list").contains("role list --all"));
    host.ok("role grant viewer --user ann --cluster Default");
    host.rejects("role revoke admin --user ann --cluster Default", "is viewer on the cluster, not admin");
    assert!(host.warnings("role revoke --user ann --cluster Default").contains("still has the custom role backup"));
    host.rejects("role custom delete backup", "ann@local still has the role");
    host.ok("role revoke backup --user ann --cluster Default");
    assert_eq!(host.json(&format!("{ann} vm list"))["items"], json!([]));
}

#[test]
fn a_vm_gets_the_size_of_its_instance_type_and_the_chosen_id() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    let ids = [1, 2, 3].map(|number| format!("6f1c0a52-0000-4000-8000-00000000000{number}"));
    host.ok("instance-type create DB --vcpus 3 --memory 96MiB");
    host.ok(&format!("vm create a --size 1MiB --firmware bios --instance-type db --id {}", ids[0]));
    host.ok(&format!("vm create b --template base --instance-type Db --vcpus 2 --id {}", ids[1].to_uppercase()));
    host.ok("instance-type set db --memory 128MiB");
    for (name, id, vcpus) in [("a", &ids[0], 3), ("b", &ids[1], 2)] {
        let vm = host.json(&format!("vm show {name}"))["item"].take();
        assert_eq!(json!([vm["id"], vm["spec"]["vcpus"], vm["spec"]["memory_mib"]]), json!([id, vcpus, 96]));
    }
    host.rejects("vm set a --instance-type typo", "instance type typo does not exist");
    host.rejects(&format!("vm create c --size 1MiB {SMALL} --id {}", ids[0]), "in use by VM a");
    host.ok(&format!("disk create data --size 1MiB --id {}", ids[2]));
    assert_eq!(host.json("disk show data")["item"]["id"], ids[2]);
    assert_eq!(host.names("disk"), ["a-root", "b-root", "base.1-root", "data", "web-root"]);
}
