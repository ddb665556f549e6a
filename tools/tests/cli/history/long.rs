//! A script of resizes, deletions, a lost majority and a power cut, on a site with guests. Its steps are always the same:
//! `QUORATE_HISTORY_MINUTES` only scales the pauses between them.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use rustix::process::Pid;

use super::record::ModelVmState::{Absent, Missing, Stopped, Unknown, Up};
use super::record::{Change, Comparison, ModelVmState, Range, Record, SAMPLE_S, Vm, now_s};
use super::rig::{HOSTS, Rig, vcpu_seconds, wait_for};
use super::{reports, views};
use crate::site::until;

/// The guests that run throughout. `web` survives the lost majority, `db` loses its lease, and `app` loses its host.
const GUESTS: [&str; 3] = ["web", "db", "app"];
/// After an outage, the log learns in several steps what became of a host or a guest.
const RECOVERING: &[ModelVmState] = &[Up, Stopped, Missing, Unknown];

struct Script {
    rig: Rig,
    record: Record,
    comparison: Comparison,
    /// The VMM of each running guest.
    vmms: BTreeMap<String, Pid>,
    /// A twelfth of the script: each of four rounds and two outages pauses for two.
    pause_s: f64,
}

/// The busy and the total time of this machine's CPUs.
fn cpu_ticks() -> (f64, f64) {
    let stat = fs::read_to_string("/proc/stat").unwrap();
    let ticks: Vec<f64> = stat.split_whitespace().skip(1).take(8).map(|it| it.parse().unwrap()).collect();
    let total: f64 = ticks.iter().sum();
    (total - ticks[3] - ticks[4], total)
}

fn memory_percent() -> f64 {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap();
    let kib = |name: &str| -> f64 {
        meminfo.split_whitespace().skip_while(|it| *it != name).nth(1).unwrap().parse().unwrap()
    };
    100.0 - 100.0 * kib("MemAvailable:") / kib("MemTotal:")
}

impl Script {
    fn new(minutes: f64) -> Script {
        let (rig, mut record) = (Rig::new(), Record::default());
        HOSTS.iter().for_each(|host| record.set(host, &[Absent, Stopped, Up, Missing]));
        rig.hosts[0].ok("init --wait");
        for host in &rig.hosts[1..] {
            host.ok(&format!("join --wait {}", rig.hosts[0].ok("token create")));
        }
        rig.wait_for_hosts();
        HOSTS.iter().for_each(|host| record.set(host, &[Up]));
        let mut script =
            Script { rig, record, comparison: Comparison::default(), vmms: BTreeMap::new(), pause_s: minutes * 5.0 };
        script.run("storage add data --shared ~/one");
        script.run("disk create kept --size 16MiB");
        script.record.disks.insert("kept".to_owned(), 16);
        for (name, host) in GUESTS.into_iter().zip(["n1", "n1", "n2"]) {
            script.create_vm(name, Vm { host, is_ha: name == "db", ..Vm::default() });
            script.start_vm(name);
        }
        // The machine has no bridge for this guest, so it is never started.
        script.create_vm("spare", Vm { has_nic: true, ..Vm::default() });
        script
    }

    fn run(&self, line: &str) {
        println!("{} quorate {line}", jiff::Timestamp::now());
        self.rig.hosts[0].when_idle(line);
    }

    /// Runs a command that `report changes` must list as `text`.
    fn change(&mut self, line: &str, text: String) {
        let before_s = now_s();
        self.run(line);
        self.record.changes.push(Change { at: Range(before_s, now_s()), text });
    }

    /// The length of a pause is the test's input, so there is no condition to wait for.
    fn pause(&mut self, seconds: f64) {
        let end_s = now_s() + seconds;
        while now_s() < end_s {
            self.record.memory_percent.push(memory_percent());
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn vm(&mut self, name: &str) -> &mut Vm {
        self.record.vms.get_mut(name).unwrap()
    }

    fn create_vm(&mut self, name: &str, vm: Vm) {
        let nic = if vm.has_nic { " --nic id=eth0,bridge=br0" } else { "" };
        let ha = if vm.is_ha { " --ha" } else { "" };
        self.record.set(name, &[Absent, Stopped]);
        let line = format!("vm create {name} --image ticker.raw --firmware bios --vcpus 1 --memory 64MiB{nic}{ha}");
        self.change(&line, format!("VmDefined vm {name}"));
        self.record.set(name, &[Stopped]);
        self.record.vms.insert(name.to_owned(), Vm { vcpus: 1, memory_mib: 64, disk_mib: 16, ..vm });
    }

    fn delete_vm(&mut self, name: &str) {
        self.record.set(name, &[Stopped, Absent]);
        self.change(&format!("vm delete {name}"), format!("VmDeleted vm {name}"));
        self.record.set(name, &[Absent]);
        self.vm(name).is_deleted = true;
    }

    /// The VMM of a guest that the log has as `Up`, if it really exists.
    fn find_vmm(&self, name: &str) -> Option<Pid> {
        let vm = self.rig.show(&format!("vm show {name}"));
        self.rig.vmm(vm["host_name"].as_str()?, vm["id"].as_str()?).filter(|_| vm["status"] == "Up")
    }

    fn start_vm(&mut self, name: &str) {
        self.record.set(name, &[Stopped, Up]);
        self.run_start(name);
    }

    fn run_start(&mut self, name: &str) {
        self.run(&format!("vm start {name} --host {} --wait", self.record.vms[name].host));
        self.note_start(name);
    }

    fn note_start(&mut self, name: &str) {
        self.record.set(name, &[Up]);
        self.vm(name).starts += 1;
        let mut vmm = None;
        until("the guest has a VMM", || {
            vmm = self.find_vmm(name);
            vmm.is_some()
        });
        self.vmms.insert(name.to_owned(), vmm.unwrap());
    }

    /// Records the CPU time of a guest whose VMM is about to end.
    fn note_exit(&mut self, name: &str) {
        let cpu_s = self.vmms.remove(name).map_or(0.0, vcpu_seconds);
        self.vm(name).cpu_s += cpu_s;
    }

    fn stop_vm(&mut self, name: &str) {
        self.note_exit(name);
        self.record.set(name, &[Up, Stopped]);
        self.run(&format!("vm stop {name} --power-off --wait"));
        self.record.set(name, &[Stopped]);
    }

    /// Resizes a VM and two disks, and creates and deletes a VM, a disk and a user.
    fn round(&mut self, round: u32) {
        let (temporary, user) = (format!("temp{round}"), format!("user{round}"));
        self.create_vm(&temporary, Vm { host: "n3", ..Vm::default() });
        self.start_vm(&temporary);
        self.run("disk create scratch --size 8MiB");
        self.record.disks.insert("scratch".to_owned(), 8);
        self.change(&format!("user add {user}"), format!("UserDefined user {user}@local"));
        self.record.users.push(user);
        let grant = format!("RoleGranted vm web group team{round}@local, role operator");
        self.change(&format!("role grant operator --group team{round} --vm web"), grant);

        let (vcpus, memory_mib, disk_mib) = (1 + round % 2, 64 + 32 * round, 16 + 16 * round);
        self.change(
            &format!("vm change web --vcpus {vcpus} --memory {memory_mib}MiB"),
            "VmSpecChanged vm web".to_owned(),
        );
        self.run(&format!("disk resize web-root {disk_mib}MiB"));
        let web = self.vm("web");
        (web.vcpus, web.memory_mib, web.disk_mib) = (vcpus, memory_mib, disk_mib);
        self.stop_vm("web");
        self.start_vm("web");
        self.run(&format!("disk resize kept {}MiB", disk_mib + 8));
        self.record.disks.insert("kept".to_owned(), disk_mib + 8);
        self.pause(self.pause_s);
        views::compare_latest(&self.rig, &self.record, &format!("round {round}, created"), &mut self.comparison);

        self.stop_vm(&temporary);
        self.pause(self.pause_s / 2.0);
        self.delete_vm(&temporary);
        self.run("disk delete scratch");
        self.record.disks.remove("scratch");
        if self.record.users.len() > 1 {
            let user = self.record.users.remove(0);
            self.change(&format!("user remove {user}"), format!("UserRemoved user {user}@local"));
        }
        self.pause(self.pause_s / 2.0);
        views::compare_latest(&self.rig, &self.record, &format!("round {round}, deleted"), &mut self.comparison);
    }

    fn vcpus_run(&self, name: &str) -> bool {
        let before_s = vcpu_seconds(self.vmms[name]);
        // The interval of the measurement. A running guest has 36 timer interrupts in it.
        std::thread::sleep(Duration::from_secs(2));
        vcpu_seconds(self.vmms[name]) - before_s > 0.000_1
    }

    /// Cuts the power of the hosts from index `first` on. The log records nothing meanwhile, because no majority is left.
    fn outage(&mut self, first: usize) {
        let hosts = &HOSTS[first..];
        let killed: Vec<&str> =
            GUESTS.into_iter().filter(|name| hosts.contains(&self.record.vms[*name].host)).collect();
        let lost = [hosts, &killed[..]].concat();
        let began_s = now_s();
        println!("{} power off {hosts:?}", jiff::Timestamp::now());
        killed.iter().for_each(|name| self.note_exit(name));
        lost.iter().chain(&["db"]).for_each(|name| self.record.set(name, &[Up, Unknown]));
        self.rig.power_off(first);
        lost.iter().for_each(|name| self.record.set(name, &[Unknown]));
        if !killed.contains(&"db") {
            until("db has lost its lease", || !self.vcpus_run("db"));
            self.record.set("db", &[Unknown]);
        }
        // The lower limit makes an outage that is not reported differ by more than the tolerance.
        self.pause((2.0 * self.pause_s).max(3.0 * SAMPLE_S));

        println!("{} power on {hosts:?}", jiff::Timestamp::now());
        HOSTS.iter().chain(&GUESTS).for_each(|name| self.record.set(name, RECOVERING));
        self.rig.power_on(first);
        self.rig.wait_for_hosts();
        HOSTS.iter().for_each(|host| self.record.set(host, &[Up]));
        for name in GUESTS {
            self.recover_guest(name, killed.contains(&name));
        }
        self.record.outages.push(Range(began_s, now_s()));
    }

    /// Waits until the log knows what became of a guest, and has it run on its own host again.
    fn recover_guest(&mut self, name: &str, was_killed: bool) {
        let show = format!("vm show {name}");
        until(&format!("{name} runs or is down"), || {
            self.find_vmm(name).is_some() || self.rig.show(&show)["status"] == "Down"
        });
        let vm = self.rig.show(&show);
        if vm["status"] == "Down" {
            // The outage lasts until the guest is up.
            self.run_start(name);
        } else if vm["host_name"] != self.record.vms[name].host {
            self.note_start(name);
            self.stop_vm(name);
            self.start_vm(name);
        } else if was_killed || self.find_vmm(name) != self.vmms.get(name).copied() {
            self.note_start(name);
        } else {
            until(&format!("{name} has resumed"), || self.vcpus_run(name));
            self.record.set(name, &[Up]);
        }
    }

    /// Lets the guests run until the end of a minute, which is returned, and measures their CPU usage meanwhile.
    fn finish(&mut self) -> f64 {
        let (began_s, before) = (now_s(), GUESTS.map(|name| vcpu_seconds(self.vmms[name])));
        let end_s = ((began_s + SAMPLE_S) / 60.0).ceil() * 60.0;
        self.pause(end_s - began_s);
        for (name, before_s) in GUESTS.into_iter().zip(before) {
            let percent = 100.0 * (vcpu_seconds(self.vmms[name]) - before_s) / (now_s() - began_s);
            self.vm(name).idle_cpu_percent = percent;
            self.note_exit(name);
        }
        end_s
    }

    /// Waits until a warehouse has the status and the usage of every host in the minute that ends at `end_s`.
    fn wait_for_warehouse(&mut self, name: &str, url: &str, end_s: f64) {
        let sql = format!(
            "SELECT COUNT(*) AS hosts FROM v1_host_minutes WHERE to_ms >= {end_s}000 AND status = 1 AND measured_ms > 0 \
                           GROUP BY to_ms ORDER BY 1 DESC LIMIT 1"
        );
        let is_current = wait_for(|| {
            let output = Rig::dwhd(url).args(["query", &sql]).output().unwrap();
            String::from_utf8_lossy(&output.stdout).split_whitespace().eq(["hosts", "3"])
        });
        self.comparison.equal(&format!("{name}: has the last minute"), true, is_current);
        let verify = Rig::dwhd(url).arg("verify").output().unwrap();
        self.comparison.equal(&format!("{name}: dwhd verify"), Some(0), verify.status.code());
    }
}

#[test]
#[ignore = "needs KVM, and runs for QUORATE_HISTORY_MINUTES, 60 by default; use the nextest profile `long`"]
fn reports_match_a_long_script_of_resizes_deletions_a_lost_majority_and_a_power_cut() {
    let minutes = std::env::var("QUORATE_HISTORY_MINUTES").map_or(60.0, |text| text.parse::<f64>().unwrap());
    let (began_s, first_ticks) = (now_s(), cpu_ticks());
    let mut script = Script::new(minutes);
    script.round(1);
    script.outage(1);
    script.round(2);
    let middle_s = now_s();
    script.round(3);
    script.outage(0);
    script.round(4);
    let (end_s, last_ticks) = (script.finish(), cpu_ticks());
    script.record.cpu_percent = 100.0 * (last_ticks.0 - first_ticks.0) / (last_ticks.1 - first_ticks.1);
    fs::write(script.rig.dir.path("record.txt"), format!("{:#?}", script.record)).unwrap();

    let whole = Range(began_s, end_s);
    let periods = [("lost majority", Range(began_s, middle_s)), ("power cut", Range(middle_s, end_s)), ("all", whole)];
    for (name, url) in script.rig.warehouses() {
        script.wait_for_warehouse(&name, &url, end_s);
        let mut reports = reports::Reports {
            rig: &script.rig,
            record: &script.record,
            name,
            url,
            comparison: &mut script.comparison,
        };
        for (label, period) in periods {
            reports.compare_uptime(label, period);
        }
        reports.compare_usage(whole);
        reports.compare_changes(whole);
    }
    views::compare_statuses(&script.rig, &script.record, whole, &mut script.comparison);
    let table = script.comparison.table();
    fs::write(script.rig.dir.path("comparison.txt"), &table).unwrap();
    println!("{table}");
    let mismatches = &script.comparison.mismatches;
    assert!(mismatches.is_empty(), "{} figures differ from the record:\n{}", mismatches.len(), mismatches.join("\n"));
}
