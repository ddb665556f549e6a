//! Messages that misled a new user.

use std::fs;
use std::net::TcpListener;

use serde_json::json;

use crate::site::{TestDir, until};

#[test]
fn errors_name_their_object_and_a_command_that_works() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    host.ok("vm create web --kernel ~/images/missing");
    for (line, expected) in [
        ("vm show db", "VM db does not exist; see `quorate vm list`"),
        ("vm create web --kernel ~/images/missing", "VM web already exists"),
        ("storage show one", "storage domain one does not exist; see `quorate storage list`"),
        ("storage create o,ne --path ~/one", "storage domain name is invalid"),
        ("storage create one", "storage create [OPTIONS] <NAME> --iscsi <ADDRESS> --target <IQN>"),
        ("storage import one", "storage import [OPTIONS] <NAME> --iscsi <ADDRESS> --target <IQN>"),
        ("snapshot restore web old", "snapshot old does not exist; see `quorate snapshot list web`"),
        ("vm disk list web", "see 'quorate disk --help'"),
        ("vm reboot web", "only a running VM can be rebooted; run `quorate vm start web`"),
        ("vm create db --disk id=root,path=a", "write disk:a"),
        ("vm set web --cdrom cd.iso", "write disk:cd.iso"),
        ("vm hotplug web --disk id=data,path=a", "write disk:a"),
        ("vm hotplug web --disk id=data,path=/a,bus=sata,ro", "disk bus is invalid"),
        ("vm hotunplug web d1", "device ID is invalid: VM web has no disk or NIC d1; see `quorate vm show web`"),
        ("host log-level n1 inof", "\"inof\" is not a log level"),
    ] {
        host.rejects(line, expected);
    }
    assert!(host.ok("vm stop web --no-wait").starts_with("VM web is Down"));
    host.ok("vm create empty --firmware bios --size 1MiB");
    until("the boot check has read the disk", || {
        host.warnings("vm set empty --no-nics").contains("has no boot loader, so the guest cannot boot from it")
    });
    let jobs = host.ok("job list --all");
    assert!(jobs.split_whitespace().take(2).eq(["JOB", "CREATED"]), "{jobs}");
    let status = host.ok("status");
    assert!(status.lines().any(|line| line.split_whitespace().eq(["voters:", "n1"])), "{status}");

    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let saved = host.json(&format!("webhook set chat http://{}/ --kind HostFenced", receiver.local_addr().unwrap()));
    assert!(saved["seq"].is_u64() && saved["secret"].as_str().unwrap().len() == 43, "{saved}");

    // Releases started with a misspelled level.
    dir.sh("printf '\\n[log]\\nlevel = \"inof\"\\n' >>n1/hostd.toml");
    host.restart();
    let log = fs::read_to_string(dir.path("n1/log")).unwrap();
    let (_, after) = log.split_once("log.level is invalid: \"inof\" is not a log level").expect(&log);
    assert!(after.contains(" INFO "), "{after}");
}

#[test]
fn device_changes_report_what_they_detach_and_truncate() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("storage create one --path ~/one");
    host.ok("disk create kept --size 1MiB");
    host.ok("disk create logs --size 1MiB");
    host.ok("vm create web --firmware bios --disk id=root,path=disk:kept --disk id=data,path=disk:logs \
         --nic id=lan,bridge=br0 --nic id=wan,bridge=br1 --cdrom /cd.iso");
    let set = "vm set web --disk id=root,path=disk:kept --nic id=lan,bridge=br0 --cdrom none";
    for (line, verb) in [(format!("--dry-run {set}"), "would detach"), (set.to_owned(), "detached")] {
        let warnings = host.warnings(&line);
        let detached: Vec<&str> = warnings.lines().filter_map(|line| line.strip_prefix(verb)).collect();
        let expected = [" disk data (disk:logs)", " NIC wan (bridge br1)", " ISO image /cd.iso"];
        assert_eq!(detached, expected.map(|device| format!("{device} from VM web")), "{warnings}");
    }
    assert!(!host.warnings(set).contains("detached"));

    host.rejects("vm hotplug web --disk id=root,path=disk:logs", "VM web already has a disk with the ID root");
    host.rejects("vm hotplug web --nic id=lan,bridge=br1", "`quorate vm hotunplug web lan`");
    until("the host reports its interfaces", || host.json("host show n1")["item"]["machine"].is_object());
    let warnings = host.warnings("vm hotplug web --nic id=wan,bridge=no-such-br --no-wait");
    assert!(warnings.contains("no host has reported a bridge no-such-br"), "{warnings}");
    if let Some(known) = host.json("host show n1")["item"]["machine"]["nics"][0]["name"].as_str() {
        assert_eq!(host.warnings(&format!("vm hotplug web --nic id=known,bridge={known} --no-wait")), "");
    }
    let warnings = host.warnings("vm hotplug web --disk id=data,path=disk:logs,serial=0123456789abcdefghijK --no-wait");
    assert!(warnings.contains("the guest sees \"0123456789abcdefghij\""), "{warnings}");
    let warnings =
        host.warnings("vm hotplug web --disk id=scsi,path=/a,bus=scsi,serial=0123456789abcdefghijK --no-wait");
    assert!(!warnings.contains("the guest sees"), "{warnings}");
}

#[test]
fn with_kvm_a_vm_explains_pending_changes_its_exit_and_a_rejected_start() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("storage create one --path ~/one");
    host.ok("vm create web --image writer.raw --firmware bios --memory 64MiB --start --wait");
    let warnings = host.warnings("vm set web --memory 4TiB");
    assert!(warnings.contains("VM web is too large to start") && !warnings.contains("reboot"), "{warnings}");
    assert!(warnings.contains("is pending: the guest started with a maximum of 64 MiB"), "{warnings}");
    host.ok("vm create twin --firmware bios --memory 64MiB --disk id=root,path=~/images/disk.raw");
    host.ok("vm create other --firmware bios --memory 64MiB --disk id=root,path=~/images/disk.raw");
    dir.sh("cp writer.raw images/disk.raw");
    host.ok("vm start twin --no-wait");
    let simulated = host.ok("simulate start other");
    assert!(simulated.contains("would be rejected") && simulated.contains("in use by VM twin"), "{simulated}");

    // This guest ignores the power button.
    host.rejects("vm stop web --wait --timeout 1s", "run `quorate vm stop web --power-off`");
    host.ok("vm stop web --power-off --wait");
    let event = host.json("events --kind VmObservedExit --entity vm/web");
    let time = dir.sh(&format!("date -d {} '+%F %T'", event["at"]));
    let shown = host.ok("vm show web");
    assert!(shown.contains(&format!("powered_off on host n1 at {time}")), "{shown}");
    let log = || fs::read_to_string(dir.path("n1/log")).unwrap();
    until("the exit is logged", || log().contains("the guest has exited vm=web"));
    assert!(!log().contains("lost the connection to the VMM"), "{}", log());

    host.rejects("vm start web", "4194304 MiB of memory requested");
    let why = host.ok("vm why web");
    assert!(why.contains("(from an earlier run)") && why.contains("`quorate simulate start web`"), "{why}");
}

#[test]
fn with_kvm_an_unusable_path_is_reported_when_it_is_typed_and_by_why() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    for (line, file) in [
        ("vm create web --firmware bios --memory 64MiB --no-nics --disk id=root,path=~/images/typo.raw", "typo.raw"),
        ("vm set web --disk id=root,path=~/writer.raw", "writer.raw"),
    ] {
        for text in [host.warnings(line), host.ok("vm why web")] {
            assert!(text.contains("the start would be rejected") && text.contains(file), "{text}");
        }
    }
}

#[test]
fn a_mistyped_name_gets_a_suggestion() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web1 --size 1MiB --firmware bios");
    host.rejects("vm show WEB1", "did you mean web1?");
    host.rejects("disk show Web1_root", "did you mean web1-root?");
    dir.sh("echo correct-horse-battery > password");
    host.ok("user create alice --password-file password");
    let warnings = host.warnings("user set alcie --password-file password");
    assert!(warnings.contains("did not exist; if you meant alice"), "{warnings}");
}

#[test]
fn the_api_names_the_vm_of_a_missing_snapshot() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --kernel ~/images/missing");
    let expected = "snapshot old does not exist; see `quorate snapshot list web`";
    let problem = host.problem("POST", "/v1/vms/web/snapshots/old/restore", &json!({}));
    assert_eq!(json!([problem["status"], problem["detail"]]), json!([404, expected]));
    host.rejects("vm clone web copy --snapshot old", expected);
}

#[test]
fn the_api_names_the_device_that_has_a_plugged_id() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --size 1MiB --firmware bios --nic id=lan,bridge=br0");
    for (ids, expected) in [
        (["wan", "lan"], "VM web already has a NIC with the ID lan"),
        (["wan", "root"], "VM web already has a disk with the ID root"),
        (["wan", "wan"], "wan is listed twice"),
    ] {
        let nics = ids.map(|id| json!({"id": id, "bridge": "br1"}));
        let problem = host.problem("PATCH", "/v1/vms/web", &json!({"plug": {"nics": nics}}));
        assert_eq!(problem["status"], 422, "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(expected), "{problem}");
    }
}
