//! The conventions of the CLI that need a site: `show`, exit codes, table layouts, waiting and completion.

use crate::backup::add_repository;
use crate::habits::on_terminal;
use crate::site::{Host, TestDir, until};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

fn exit_code(host: &Host, line: &str) -> i32 {
    host.command(line).output().unwrap().status.code().unwrap()
}

fn first_column(table: &str) -> Vec<&str> {
    table.lines().skip(1).filter_map(|row| row.split(' ').next()).collect()
}

#[test]
fn objects_are_created_once_and_shown_and_a_missing_one_exits_with_3() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    add_repository(&dir, &host);
    host.ok("vm create web --firmware bios --size 1MiB");
    host.ok("vm snapshot web monday --wait --timeout 5m");
    host.ok("template create web base");
    host.ok("template create web base");
    assert_eq!(host.json("template show base")["item"]["version"], 2);
    assert_eq!(host.json("template show base@1")["item"]["version"], 1);
    host.ok("template create web base");
    host.when_idle("template delete base@3");
    for template in ["base@1", "base@3"] {
        let event = host.json(&format!("events --kind TemplateDefined --entity template/{template}"));
        assert_eq!(format!("base@{}", event["data"]["definition"]["version"]), template);
    }
    let webhook = format!("http://{}/ --kind HostFenced", receiver.local_addr().unwrap());
    for (noun, options) in [
        ("affinity", "--vms apart"),
        ("backup schedule", "--tag db --daily 02:00 --keep 3"),
        ("cluster", "--isolated no"),
        ("instance-type", "--vcpus 1 --memory 1.5GB"),
        ("pool", "--template base --size 0"),
        ("role custom", "--permission vm.power"),
        ("user", "--enabled false"),
        ("webhook", webhook.as_str()),
    ] {
        host.ok(&format!("{noun} create first {options}"));
        assert_eq!(exit_code(&host, &format!("{noun} create first {options}")), 1, "{noun}");
        let item = host.json(&format!("{noun} show first"))["item"].take();
        assert!(host.json(&format!("{noun} list"))["items"].as_array().unwrap().contains(&item), "{noun}");
        let fields = host.ok(&format!("{noun} show first"));
        assert!(fields.replace(' ', "").starts_with("name:first"), "{fields}");
    }
    assert_eq!(host.json("user show first")["item"]["disabled"], true);
    for object in ["disk set web-root", "storage set local-n1", "pool set first"] {
        host.rejects(object, "no change specified");
    }
    assert!(host.ok("user set first").contains("is unchanged"));

    let nouns = "affinity,backup repository,backup schedule,cluster,data-center,directory,disk,host,instance-type,\
        network,pool,project,quota,role custom,security-group,storage,template,user,vm,webhook";
    let others = "backup list,snapshot list,snapshot show web,snapshot delete web,fence-device list,\
        fence-device show n1,fence-device delete n1,vm hotunplug web,role list --cluster,role list --network";
    let lines = nouns.split(',').flat_map(|noun| [format!("{noun} show"), format!("{noun} delete")]);
    let mut lines: Vec<String> = lines.chain(others.split(',').map(str::to_owned)).collect();
    lines.retain(|line| exit_code(&host, &format!("{line} nosuch")) != 3);
    assert!(lines.is_empty(), "{lines:?}");
    assert_eq!(exit_code(&host, "vm stop web --timeout 120"), 0);
    for line in ["vm start web", "vm stop web --power-off"] {
        assert_eq!(exit_code(&host, &format!("{line} --no-wait --timeout 120")), 2, "{line}");
    }

    for line in ["backup list web", "affinity violations", "affinity status", "fence-device list"] {
        assert_eq!(host.json(line)["items"], serde_json::json!([]), "{line}");
    }
    let snapshots = host.json("snapshot list web");
    assert!(snapshots.get("item").is_none() && snapshots.get("schedule").is_some(), "{snapshots}");
    assert_eq!(snapshots["items"][0], host.json("snapshot show web monday")["item"]);

    // Only the first poll fits in this timeout, and the worker has not even started by then.
    assert_eq!(exit_code(&host, "backup create web --timeout 1ms"), 5);
    until("the backup has continued", || host.json("backup list web")["items"][0].is_object());
    let table = host.ok("backup list").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(table.starts_with("ID VM VM ID TIME REPOSITORY SCHEDULE CONSISTENCY SIZE ADDED STATUS"), "{table}");
}

#[test]
fn lists_are_in_natural_order_and_only_a_terminal_omits_internals() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    for (noun, options) in [("vm", "--kernel ~/images/k --tag a,b"), ("instance-type", "--vcpus 1 --memory 1G")] {
        for name in ["ci-10", "ci-2"] {
            host.ok(&format!("{noun} create {name} {options}"));
        }
        assert!(first_column(&host.ok(&format!("{noun} list"))).ends_with(&["ci-2", "ci-10"]), "{noun}");
    }
    assert!(host.warnings("vm set ci-2 --tag b,c").contains("the tags a;"));
    assert_eq!(first_column(&host.ok("vm list name=ci-10 or name=ci-2 --tag c --status stopped")), ["ci-2"]);

    let id = host.json("vm show ci-2")["item"]["id"].take();
    for (line, internal) in
        [("vm list", id.as_str().unwrap()), ("vm show ci-2", "epoch:"), ("vm set ci-2 --add-tag d", "(seq ")]
    {
        let brief = on_terminal(&dir, &host, line, "");
        assert!(brief.contains("ci-2") && !brief.contains(internal), "{brief}");
        assert!(on_terminal(&dir, &host, &format!("{line} -o wide"), "").contains(internal), "{line}");
        assert!(host.ok(line).contains(internal), "{line}");
    }
}

#[test]
fn a_label_that_no_host_has_gets_a_warning() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --kernel ~/images/k");
    assert!(host.warnings("vm set web --label prod").contains("required labels (prod)"));
    host.ok("host set n1 --label prod");
    assert!(!host.warnings("vm set web --vcpus 2").contains("required labels"));
}

#[test]
fn bash_completes_commands_options_and_names() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --kernel ~/images/k");
    host.ok("vm create db --kernel ~/images/k");
    let call = format!("COMP_LINE=$1 COMP_POINT=${{#1}} _quorate {QUORATE}; echo \"${{COMPREPLY[*]}}\"");
    std::fs::write(dir.path("complete"), format!("{}\n{call}", host.ok("completion bash"))).unwrap();
    for (line, expected) in [
        ("vm sta", "start"),
        ("vm stop ", "db web"),
        ("vm stop w", "web"),
        ("vm migrate web --to ", "n1"),
        ("vm migrate web --to=", "n1"),
        ("vm stop \"w", "web"),
    ] {
        assert_eq!(dir.sh(&format!("bash complete 'quorate --socket {} {line}'", host.socket().display())), expected);
    }
    assert_eq!(dir.sh("HOME=$PWD bash complete 'quorate --socket ~/n1/run/hostd.sock vm stop w'"), "web");
    assert_eq!(dir.sh("bash complete 'quorate --socket missing vm stop '"), "");
    assert_eq!(dir.sh("bash complete 'quorate --socket missing vm stop --pow'"), "--power-off");
}
