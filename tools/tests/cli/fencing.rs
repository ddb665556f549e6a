//! Debian's `fence_ipmilan` against `ipmi_sim`, on loopback. The power state of each simulated BMC is a file.

use std::fs;
use std::process::{Child, Command, Stdio};

use statemachine::state::PowerAction;

use crate::site::{Host, TestDir, reserve_port, until};

const PASSWORD: &str = "bmc-s3cret";
const KDUMP_SENDER: &str = "/usr/libexec/fence-agents/fence_kdump_send";

struct Bmc {
    process: Child,
    port: u16,
}

impl Bmc {
    /// The machine is on while `NAME/power` holds 1. A power command takes effect after `delay_s`.
    fn start(root: &TestDir, name: &str, is_on: bool, delay_s: u32) -> Bmc {
        let (home, port) = (root.path(name), reserve_port());
        fs::create_dir(&home).unwrap();
        let dir = home.display();
        let control = format!(
            "#!/bin/sh\ncd {dir}\ncase \"$1 $2\" in\n\
             'get power') echo power:$(cat power) ;;\n\
             'set power') (sleep {delay_s}; echo $3 >next; mv next power) >/dev/null 2>&1 & ;;\nesac\n"
        );
        let auths =
            ["callback", "user", "operator", "admin"].map(|role| format!("allowed_auths_{role} md5\n")).concat();
        let config = format!(
            "name \"{name}\"\nset_working_mc 0x20\nstartlan 1\naddr 127.0.0.1 {port}\npriv_limit admin\n{auths}\
             guid a123456789abcdefa123456789abcdef\nendlan\nchassis_control \"{dir}/control\"\n\
             user 2 true \"admin\" \"{PASSWORD}\" admin 10 md5\n"
        );
        let commands = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n";
        let power = if is_on { "1" } else { "0" };
        for (file, text) in [("control", &*control), ("lan.conf", &config), ("commands", commands), ("power", power)] {
            fs::write(home.join(file), text).unwrap();
        }
        root.sh(&format!("chmod +x {name}/control; echo {PASSWORD} >password"));
        let mut command = Command::new("ipmi_sim");
        command.args(["-n", "-c", "lan.conf", "-f", "commands", "-s", "."]).current_dir(&home).stdin(Stdio::null());
        let bmc = Bmc { process: command.spawn().expect("`make setup` installs openipmi"), port };
        let status = format!("ipmitool -I lan -H 127.0.0.1 -p {port} -U admin -P {PASSWORD} power status || true");
        until("the BMC responds", || root.sh(&status).starts_with("Chassis Power is"));
        bmc
    }

    /// The command that gives `host` this BMC.
    fn add_to(&self, host: &str) -> String {
        let options = format!("--option ip=127.0.0.1 --option ipport={} --option username=admin", self.port);
        format!("fence-device create {host} bmc --agent fence_ipmilan {options} --password-file password")
    }
}

impl Drop for Bmc {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// n1 is the only voter, so it continues without n2.
fn two_hosts(dir: &TestDir) -> (Host, Host) {
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    until("n2 is up", || n1.json("host show n2")["item"]["status"] == "Up");
    (n1, n2)
}

#[test]
fn a_right_bmc_switches_its_host_and_a_wrong_or_shared_one_is_not_used() {
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts(&dir);
    let (right, wrong) = (Bmc::start(&dir, "right", true, 0), Bmc::start(&dir, "wrong", false, 0));

    n1.ok(&wrong.add_to("n2"));
    n1.rejects("fence-device test n2", "as off while the host was running");
    assert!(n1.ok("host show n2").contains("bmc failed a test by reporting the running host as off"));
    n1.ok(&right.add_to("n2"));
    n1.ok("fence-device test n2");
    n1.rejects(&right.add_to("n1"), "address and plug of device bmc of host n2");

    // A heartbeat from a host that had stalled would cancel the power request.
    n2.kill();
    n1.ok("host power n2 off --wait");
    assert_eq!(dir.sh("cat right/power"), "0");
    n1.ok("host power n2 on --wait");
    until("the machine is on", || dir.sh("cat right/power") == "1");
    assert_eq!(dir.sh("cat wrong/power"), "0");
}

#[test]
fn a_slow_bmc_gets_its_power_timeout() {
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts(&dir);
    let bmc = Bmc::start(&dir, "slow", true, 46);
    n1.ok(&format!("{} --option power_timeout=120", bmc.add_to("n2")));
    n1.ok("fence-device test n2");
    n2.kill();
    n1.ok("host power n2 off --wait --timeout 3m");
    assert_eq!(dir.sh("cat slow/power"), "0");
}

#[test]
fn the_next_order_is_used_when_a_verified_bmc_fails() {
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts(&dir);
    let [first, second] = ["first", "second"].map(|name| Bmc::start(&dir, name, true, 0));
    n1.ok(&format!("{} --option power_timeout=2", first.add_to("n2")));
    n1.ok(&format!("{} --order 2", second.add_to("n2").replace(" bmc ", " spare ")));
    n1.ok("fence-device test n2");
    dir.sh("sed -i '/set power/d' first/control");
    n2.kill();
    n1.ok("host power n2 off --wait");
    assert_eq!(dir.sh("cat first/power; echo; cat second/power"), "1\n0");
}

#[test]
fn mistakes_in_a_definition_are_named() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let add = "fence-device create n1 bmc --agent fence_ipmilan --option username=admin";
    host.rejects(&format!("{add} --option power_timout=60"), "no option power_timout; did you mean power_timeout?");
    host.rejects(&format!("{add} --option lanplus=2"), "lanplus is a flag");
    dir.sh("echo 127.0.0.1 >address");
    host.rejects(&format!("{add} --secret-file ip=address"), "ip cannot be a secret");
    host.rejects("fence-device create n1 bmc --agent fence_ipmlan", "did you mean fence_ipmilan?");
    // Without an address the agent contacts nothing.
    host.ok(&format!("{add} --option power-timeout=60 --option lanplus=Yes --option login_timeout=5"));
    host.rejects("fence-device test n1", "fence address");
    let missing = host.command("fence-device delete n1 pdu").output().unwrap();
    assert_eq!(missing.status.code(), Some(3), "{}", String::from_utf8_lossy(&missing.stderr));
}

#[test]
fn every_credential_is_encrypted_and_reaches_the_agent() {
    let dir = TestDir::new();
    let (n1, _n2) = two_hosts(&dir);
    let bmc = Bmc::start(&dir, "bmc", true, 0);
    n1.ok(&bmc.add_to("n2").replace("--password-file password", "--secret-file passwd=password"));
    n1.ok("fence-device test n2");
    dir.sh("echo privacy-s3cret >privacy");
    let secrets = "--option community=community-s3cret --secret-file snmp_priv_passwd=privacy";
    // Without an address the agent contacts nothing.
    n1.ok(&format!("fence-device create n1 pdu --agent fence_apc_snmp --option plug=1 {secrets}"));

    let device = n1.json("host show n1")["item"]["fence_devices"][0].take();
    assert_eq!(device["secrets"], serde_json::json!(["community", "snmp_priv_passwd"]));
    let events = n1.ok("-o json events");
    assert!(events.contains("fence_apc_snmp") && !events.contains("s3cret"), "{events}");
    assert_ne!(dir.sh("grep -rl -D skip fence_apc_snmp n1 n2"), "");
    assert_eq!(dir.sh("grep -rl -D skip s3cret n1 n2 || true"), "");
}

#[test]
fn with_kvm_a_live_host_exports_the_status_of_a_lost_hosts_vm() {
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts(&dir);
    n1.ok("storage add one --shared ~/one");
    n1.ok("vm create web --image writer.raw --firmware bios --memory 64MiB");
    n1.ok("vm start web --host n2 --wait");
    let series = || {
        dir.sh("curl -sSf --unix-socket n1/run/hostd.sock http://host/metrics/vms | grep ^quorate_vm_status || true")
    };
    assert_eq!(series(), "");
    n2.kill();
    until("the VM is unknown", || n1.json("vm show web")["item"]["status"] == "Unknown");
    let exported = series();
    n2.restart();
    until("the VM is up", || n1.json("vm show web")["item"]["status"] == "Up");
    assert!(exported.starts_with(r#"quorate_vm_status{name="web",status="Unknown","#), "{exported}");
    assert_eq!(series(), "");
}

/// Both hosts can run the guests `db`, which is highly available, and `web`.
fn two_hosts_with_vms(dir: &TestDir) -> (Host, Host) {
    let (n1, n2) = (dir.host_without_cgroups("n1"), dir.host_without_cgroups("n2"));
    n1.ok("init --wait");
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    n1.ok("storage add one --shared ~/one");
    n1.ok("vm create db --image writer.raw --firmware bios --memory 64MiB --ha");
    n1.ok("vm create web --image writer.raw --firmware bios --memory 64MiB");
    (n1, n2)
}

#[test]
fn with_kvm_an_orderly_stop_of_hostd_does_not_cut_the_power() {
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts_with_vms(&dir);
    n2.enable_lease_fencing();
    let bmc = Bmc::start(&dir, "bmc", true, 0);
    n1.ok(&bmc.add_to("n2"));
    n1.ok("fence-device test n2");
    n1.ok("vm start db --host n2 --wait");
    assert!(n1.ok("host show n2").contains("bmc powers it off"));

    dir.sh(&format!("kill -TERM {}", n2.process.id()));
    n2.process.wait().unwrap();
    until("db runs on n1", || n1.json("vm show db")["item"]["host_name"] == "n1");
    assert_eq!(dir.sh("cat bmc/power"), "1");
    assert!(!n1.ok("-o json events").contains("HostPowerOrdered"));

    n2.respawn();
    until("the stop is withdrawn", || n1.ok("-o json events").matches("is_stopped").count() == 2);
}

#[test]
fn with_kvm_every_view_reports_that_a_vm_is_not_protected() {
    let dir = TestDir::new();
    let (n1, n2) = two_hosts_with_vms(&dir);
    let metric = || {
        let metrics = "curl -sSf --unix-socket n2/run/hostd.sock http://host/metrics/vms";
        dir.sh(&format!(r#"{metrics} | grep '^quorate_vm_ha_protected.name="db"' | cut -d' ' -f2"#))
    };
    let no_watchdog = "it has no watchdog";
    assert!(n1.warnings("vm start db --host n2 --wait").contains(no_watchdog));
    assert!(n1.warnings("vm show db").contains("host n1 is the only voter"));
    for line in ["status", "host show n2", "simulate host-failure n2"] {
        assert!(n1.ok(line).contains(no_watchdog), "{line}: {}", n1.ok(line));
    }
    assert!(n1.ok("host show n1").contains("no guest restarts elsewhere"));
    until("the VM is exported as unprotected", || metric() == "0");

    let bmc = Bmc::start(&dir, "bmc", true, 0);
    n1.ok(&format!("{} --option power_timeout=2", bmc.add_to("n2")));
    n1.ok("fence-device test n2");
    until("the VM is exported as protected", || metric() == "1");
    assert!(n1.ok("host show n2").contains("bmc passed its last test"));
    assert_eq!(n1.json("simulate host-failure n2")["vms"][0]["to"], "n1");

    drop(bmc);
    n1.try_to("fence-device test n2").expect_err("the BMC is gone");
    until("the VM is exported as unprotected again", || metric() == "0");
    let shown = n1.ok("host show n2");
    assert!(shown.contains("bmc failed its last test") && !shown.contains("powers it off"), "{shown}");
    assert!(n2.ok("status").contains("bmc failed its last check"), "{}", n2.ok("status"));
    assert_eq!(n1.json("simulate host-failure n2")["vms"][0]["fate"], "waits");
}

/// `fence_kdump_send`, as the crash kernel of a host on loopback runs it.
struct KdumpSender(Child);

impl Drop for KdumpSender {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn with_kvm_a_host_keeps_its_power_during_a_crash_dump_and_its_guests_restart_by_lease() {
    if !fs::exists(KDUMP_SENDER).unwrap() {
        eprintln!("skipped: {KDUMP_SENDER} is not installed; `apt install fence-agents`");
        return;
    }
    let dir = TestDir::new();
    let (n1, mut n2) = two_hosts_with_vms(&dir);
    n2.enable_lease_fencing();
    let (bmc, port) = (Bmc::start(&dir, "bmc", true, 0), reserve_port().to_string());
    n1.ok(&bmc.add_to("n2"));
    let options = format!("--option ipport={port} --option timeout=5 --option dump_timeout=300");
    n1.ok(&format!("fence-device create n2 kdump --agent fence_kdump {options}"));
    assert!(n1.ok("fence-device test n2").contains("kdump agent is installed"));
    n1.ok("vm start db --host n2 --wait");

    let arguments = ["-i", "1", "-p", port.as_str(), "127.0.0.1"];
    let sender = KdumpSender(Command::new(KDUMP_SENDER).args(arguments).spawn().unwrap());
    n2.kill();
    until("db runs on n1", || n1.json("vm show db")["item"]["host_name"] == "n1");
    let events = n1.ok("-o json events");
    assert!(events.contains("HostPowerOrdered") && !events.contains("HostPowerAnswered"), "{events}");
    assert_eq!(dir.sh("cat bmc/power"), "1");
    assert!(n1.ok("host show n2").contains("up to 300 s for the dump"));

    drop(sender);
    until("n2 is switched off and on", || {
        let order = n1.json("host show n2")["item"]["power_order"].take();
        order["action"] == serde_json::json!(PowerAction::On)
    });
    n2.restart();
    until("n2 is up", || n1.json("host show n2")["item"]["status"] == "Up");
}

/// A host saves its commit index at most once a second, after a write. Restarted before that and without a leader, it
/// would not know its own join.
fn wait_for_saved_commit_index(dir: &TestDir, host: &Host, name: &str) {
    until("the host has applied its join", || host.try_to(&format!("host show {name}")).is_ok());
    let modified = || fs::metadata(dir.path(name).join("data/raft/meta.redb")).unwrap().modified().unwrap();
    let mut writes = 0;
    // The first change may be of a save that began earlier, and the last of one that has not ended.
    for _ in 0..3 {
        let before = modified();
        until("the commit index is saved", || {
            writes += 1;
            host.ok(&format!("user add writer{writes}"));
            modified() != before
        });
    }
}

#[test]
fn a_host_that_returns_under_another_address_is_reported_by_every_host() {
    let dir = TestDir::new();
    let (n1, n2) = two_hosts(&dir);
    let mut n3 = dir.host("n3");
    n3.ok(&format!("join --wait {}", n1.ok("token create")));
    until("n3 is a voter", || n3.json("status")["member"]["voters"].as_array().map_or(0, Vec::len) == 3);
    let recorded = n1.json("host show n3")["item"]["address"].as_str().unwrap().to_owned();
    let current = format!("127.0.0.1:{}", reserve_port());
    wait_for_saved_commit_index(&dir, &n3, "n3");
    dir.sh(&format!("sed -i 's/{recorded}/{current}/' n3/hostd.toml"));
    n3.restart();

    let fix = format!("host set n3 --address {current}");
    let views = || [&n1, &n2, &n3].into_iter().flat_map(|host| ["status", "host show n3"].map(|line| host.ok(line)));
    until("every view has both addresses", || views().all(|view| view.contains(&fix) && view.contains(&recorded)));
    until("the address is changed", || n1.try_to(&fix).is_ok());
    until("no view has the alarm", || views().all(|view| !view.contains(&fix)));
}
