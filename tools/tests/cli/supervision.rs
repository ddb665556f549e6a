//! A failed background task ends hostd, and the site continues without that host. Faults are injected through
//! `consensus::tasks`, in real hostd processes.

use std::fs;
use std::process::Command;

use crate::site::{Host, TestDir, until};

/// `EX_SOFTWARE`, as documented in docs/guides/hosts.md.
const TASK_FAILED: i32 = 70;

/// The first host of a new site, with fault injection enabled.
fn first_host(dir: &TestDir) -> Host {
    fs::create_dir_all(dir.path("n1/faults")).unwrap();
    dir.site("n1")
}

/// Three voters, of which n1 is the leader.
fn three_hosts(dir: &TestDir) -> [Host; 3] {
    let hosts = [first_host(dir), dir.host("n2"), dir.host("n3")];
    for host in &hosts[1..] {
        host.ok(&format!("join --wait {}", hosts[0].ok("token create")));
    }
    let voters = |host: &Host| host.json("status")["member"]["voters"].as_array().map_or(0, Vec::len);
    until("all hosts are voters", || hosts.iter().all(|host| voters(host) == 3));
    hosts
}

fn inject(dir: &TestDir, fault: &str) {
    fs::write(dir.path("n1/faults").join(fault), "").unwrap();
}

#[track_caller]
fn exit_code(host: &mut Host) -> Option<i32> {
    until("hostd exits", || host.process.try_wait().unwrap().is_some());
    host.process.wait().unwrap().code()
}

#[track_caller]
fn assert_task_failure(dir: &TestDir, n1: &mut Host, message: &str) {
    assert_eq!(exit_code(n1), Some(TASK_FAILED), "{message}");
    let log = fs::read_to_string(dir.path("n1/log")).unwrap();
    assert!(log.contains(message), "the log lacks {message:?}:\n{log}");
}

fn wait_for_new_leader(host: &Host) {
    until("another host is the leader", || {
        matches!(host.json("status")["member"]["leader_name"].as_str(), Some("n2" | "n3"))
    });
}

#[test]
fn a_panic_in_the_fencing_task_ends_hostd_and_another_host_takes_over() {
    let dir = TestDir::new();
    // One failover runs with the periods of a release build.
    dir.sh("echo QUORATE_TEST_TIME_SCALE=1 >environment");
    let [mut n1, n2, _n3] = three_hosts(&dir);
    inject(&dir, "grants-and-fencing.panic");
    assert_task_failure(&dir, &mut n1, "task grants-and-fencing panicked: injected fault");
    wait_for_new_leader(&n2);
    // The rules accept this only after the fencing task of the new leader has marked n1 as unresponsive.
    until("n1 is fenced", || n2.try_to("host fence n1 --confirm-off").is_ok());

    fs::remove_file(dir.path("n1/faults/grants-and-fencing.panic")).unwrap();
    n1.restart();
    until("n1 is up again", || n2.json("host show n1")["item"]["status"] == "Up");
}

#[test]
fn a_panic_in_one_power_fencing_attempt_ends_hostd() {
    let dir = TestDir::new();
    let [mut n1, n2, _n3] = three_hosts(&dir);
    // No such fence agent is installed, so nothing outside this test can be contacted.
    n2.ok("fence-device create n3 bmc --agent fence_not_installed");
    until("n1 is up", || n2.json("host show n1")["item"]["status"] == "Up");
    inject(&dir, "power-fencing-attempt.panic");
    // The order goes to n1, the first host that is up. Its response may be lost when it exits.
    let _ = n2.try_to("host power n3 on --no-wait");
    assert_task_failure(&dir, &mut n1, "task power-fencing-attempt panicked: injected fault");
    wait_for_new_leader(&n2);

    until("a write is committed", || n2.try_to("fencing disarm").is_ok());
}

#[test]
fn the_unexpected_return_of_any_long_running_task_ends_hostd() {
    let tasks = "raft-core raft-guard raft-reads raft-pull ca-key leader-metrics certificate-renewal grants-and-fencing \
                 sealing-keys \
                 lease power-fencing address-report fence-device-checks watchdog-client watchdog-facts planner membership spm-release \
                 placement placement-retry evacuation balancer power-saving event-retention agent liveness-probes vmm-logs serial-logs upgrade storage networks sampler ballooning ksm topology-report cpu-pinning host-devices usb-devices webhooks service-status \
                 watchdog-suspension failover-terms history-check \
                 audit path-bindings ldap-recheck token-issuers capabilities service-report tls-listener unix-listener site-certificate offsite";
    let dir = TestDir::new();
    let mut n1 = first_host(&dir);
    n1.kill();
    for task in tasks.split_whitespace() {
        dir.sh("rm -f n1/faults/* n1/log");
        inject(&dir, &format!("{task}.return"));
        n1.respawn();
        assert_task_failure(&dir, &mut n1, &format!("task {task} returned unexpectedly"));
    }
}

#[test]
fn a_task_that_keeps_failing_is_shown_by_every_host_until_it_recovers() {
    let dir = TestDir::new();
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.join(&n1);
    let healthy_seq = n1.json("host list")["applied_seq"].clone();
    dir.sh("echo unreadable >n2/memory/meminfo");
    n1.ok("cluster set Default --ballooning true");

    let alarm = "host n2: background task ballooning keeps failing: cannot read the available memory";
    let shows_alarm = |host: &Host| host.ok("host show n2").contains(alarm);
    let gauge = || {
        let metrics = dir.sh("curl -sSf --unix-socket n2/run/hostd.sock http://hostd/metrics");
        let series = r#"quorate_background_task_failing{task="ballooning"} "#;
        metrics.lines().find_map(|line| line.strip_prefix(series)).map(str::to_owned)
    };
    until("both hosts show the task", || shows_alarm(&n1) && shows_alarm(&n2));
    assert!(!n2.ok("host show n1").contains(alarm));
    assert!(!n1.ok(&format!("--at {healthy_seq} host show n2")).contains(alarm));
    assert_eq!(gauge().as_deref(), Some("1"));

    dir.sh("cp n1/memory/meminfo n2/memory/meminfo");
    until("no host shows the task", || !shows_alarm(&n1) && !shows_alarm(&n2));
    assert_eq!(gauge().as_deref(), Some("0"));
}

#[test]
fn leaving_the_site_and_sigterm_are_not_task_failures() {
    let dir = TestDir::new();
    let [n1, _n2, mut n3] = three_hosts(&dir);
    n1.ok("host maintenance n3 --wait");
    n3.ok("leave");
    n3.ok(&format!("join --wait {}", n1.ok("token create")));
    assert!(Command::new("kill").arg(n3.process.id().to_string()).status().unwrap().success());
    assert_eq!(exit_code(&mut n3), Some(0));
    let log = fs::read_to_string(dir.path("n3/log")).unwrap();
    assert!(!log.contains("returned unexpectedly"), "{log}");
}
