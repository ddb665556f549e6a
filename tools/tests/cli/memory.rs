//! Ballooning and KSM with a real VMM, and with a directory in place of `/proc/meminfo` and `/sys/kernel/mm/ksm`.
//! `lab show overcommit` has guests with a balloon driver, and real memory pressure.

use std::fs;

use serde_json::json;

use crate::site::{Host, TestDir, until};

fn set_available_percent(dir: &TestDir, percent: u64) {
    dir.sh(&format!(
        "cd n1/memory; printf 'MemTotal: 10240000 kB\nMemAvailable: {} kB\n' >new; mv new meminfo",
        percent * 102_400
    ));
}

fn wait_for_balloon_target(dir: &TestDir, mib: u64) {
    until(&format!("the balloon is asked to take {mib} MiB"), || {
        let metrics = dir.sh("curl -sS --unix-socket n1/run/hostd.sock http://hostd/metrics");
        let series = r#"quorate_host_balloon_bytes{kind="target",name="web""#;
        metrics.lines().any(|line| line.starts_with(series) && line.ends_with(&format!("}} {}", mib << 20)))
    });
}

/// Whether the kernel lists a mapping of the VMM as registered with KSM.
fn is_mergeable(dir: &TestDir) -> bool {
    let flags = dir.sh("grep VmFlags /proc/$(pgrep -f \"vmm .*$PWD/n1/run/vm/\" | head -n 1)/smaps");
    flags.split_whitespace().any(|flag| flag == "mg")
}

#[test]
fn an_overcommitted_host_balloons_and_merges_only_by_policy_with_kvm_with_seabios() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    let capacity_mib = host.json("host show n1")["item"]["capacity"]["memory_mib"].as_u64().unwrap();
    // Leaves 200 MiB for guests.
    dir.sh(&format!("sed -i 's/^reserved_memory_mib.*/reserved_memory_mib = {}/' n1/hostd.toml", capacity_mib + 56));
    dir.sh("rm n1/memory/ksm/pages_sharing");
    set_available_percent(&dir, 3);
    host.restart();
    until("the capacity is reported", || host.json("host show n1")["item"]["capacity"]["memory_mib"] == 200);

    host.ok("cluster set Default --memory-overcommit 150");
    host.ok("vm create web --firmware bios --cdrom none --no-nics --memory 256MiB --guaranteed-memory 202MiB");
    host.rejects("vm start web", "guaranteed memory: 202 MiB needed, 200 of 200 MiB free");
    host.rejects("vm set web --memory 128MiB", "use 64 MiB to the VM's memory of 128 MiB");
    host.ok("vm set web --guaranteed-memory auto");
    assert_eq!(host.json("vm show web")["item"]["spec"].get("guaranteed_memory_mib"), None);
    host.ok("vm set web --guaranteed-memory 96MiB");
    let shown = host.ok("vm show web");
    assert!(shown.lines().any(|line| line.starts_with("guaranteed memory") && line.ends_with("96 MiB")), "{shown}");
    host.ok("vm start web --wait");
    assert!(!is_mergeable(&dir));
    host.ok("vm stop web --power-off --wait");

    host.ok("cluster set Default --ballooning true --ksm true");
    assert_eq!(host.json("cluster list")["items"][0]["memory"], json!({"ballooning": true, "ksm": true}));
    host.ok("vm start web --wait");
    assert_eq!(is_mergeable(&dir), fs::exists("/sys/kernel/mm/ksm").unwrap());
    wait_for_balloon_target(&dir, 256 - 96);
    let has_alarm = |host: &Host, text: &str| host.try_to("status").unwrap_or_else(|it| it).contains(text);
    assert!(has_alarm(&host, "host n1 is overcommitted and has only 300 of 10000 MiB"));
    until("the missing KSM file is reported", || has_alarm(&host, "cannot control KSM: cannot read"));
    dir.sh("echo 0 >n1/memory/ksm/pages_sharing");
    until("KSM runs", || dir.sh("cat n1/memory/ksm/run").trim() == "1");

    // A new hostd finds the inflated balloon, and deflates it only as far as the manual target.
    host.ok("vm memory web 200MiB");
    host.restart();
    wait_for_balloon_target(&dir, 256 - 96);
    host.ok("cluster set Default --ballooning false --ksm false");
    set_available_percent(&dir, 50);
    wait_for_balloon_target(&dir, 256 - 200);
    until("KSM stops", || dir.sh("cat n1/memory/ksm/run").trim() == "0");
    until("both alarms are cleared", || !has_alarm(&host, "overcommitted") && !has_alarm(&host, "KSM"));
    host.ok("vm stop web --power-off --wait");
}
