//! `quorate report` on every host, against the test's own record of what it did to the site.
//! This short script has no guests; `long` has the full one.

mod elected;
mod latest_views;
mod long;
#[path = "../../../dwh/tests/warehouse/postgres.rs"]
mod postgres;
mod record;
mod reports;
mod rig;
mod views;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::site::{Host, TestDir, until};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const SAMPLE_S: f64 = 15.0;
/// Hosts miss two samples in this time.
const OUTAGE: Duration = Duration::from_secs(31);

struct Script {
    // Declared before `dir`, so that the hosts are dropped first.
    hosts: [Host; 3],
    dir: TestDir,
    /// For each host: the seconds for which it was off, and the number of its outages.
    off: [(f64, u32); 3],
    /// The seconds spent on setup and outages, in which the log may have any host as not up.
    unsettled_s: f64,
    disk_mib: u64,
}

impl Script {
    /// Three voters, and a shared domain with one disk.
    fn new() -> Script {
        let (dir, began) = (TestDir::new(), Instant::now());
        let hosts = [dir.site("n1"), dir.host("n2"), dir.host("n3")];
        for host in &hosts[1..] {
            host.ok(&format!("join --wait {}", hosts[0].ok("token create")));
        }
        let voters = |host: &Host| host.json("status")["member"]["voters"].as_array().map_or(0, Vec::len);
        until("all hosts are voters", || hosts.iter().all(|host| voters(host) == 3));
        hosts[0].ok("storage add data --shared ~/one");
        hosts[0].ok("disk create kept --size 16MiB");
        Script { hosts, dir, off: [(0.0, 0); 3], unsettled_s: began.elapsed().as_secs_f64(), disk_mib: 16 }
    }

    fn change_disks(&mut self) {
        self.disk_mib += 16;
        self.hosts[0].when_idle(&format!("disk resize kept {}MiB", self.disk_mib));
        self.hosts[0].when_idle("disk create deleted --size 8MiB");
        self.hosts[0].when_idle("disk delete deleted");
    }

    /// The times of a host's samples in seconds. A sample's id is its time in milliseconds.
    fn samples(&self, name: &str) -> Vec<f64> {
        let lines = self.dir.sh(&format!("zcat {name}/data/samples/*.gz 2>/dev/null || true"));
        let samples = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        samples.map(|sample| sample["id"].as_f64().unwrap() / 1000.0).collect()
    }

    /// The seconds for which a host's samples were overdue, including a slow start on a loaded machine.
    fn unsampled_s(&self, name: &str) -> f64 {
        self.samples(name).windows(2).map(|two| (two[1] - two[0] - SAMPLE_S).max(0.0)).sum()
    }

    fn wait_for_samples(&self, earlier: [usize; 3]) {
        until("every host has a new sample", || {
            NAMES.iter().zip(earlier).all(|(name, count)| self.samples(name).len() > count)
        });
    }

    /// Stops all hosts but the first. The log records nothing meanwhile, because no majority is left.
    fn lose_majority(&mut self) {
        self.wait_for_samples([0; 3]);
        self.hosts[1..].iter_mut().for_each(Host::kill);
        let began = Instant::now();
        // The length of the outage is the test's input, so there is no condition to wait for.
        std::thread::sleep(OUTAGE);
        let earlier = NAMES.map(|name| self.samples(name).len());
        self.hosts[1..].iter_mut().for_each(Host::respawn);
        for (seconds, outages) in &mut self.off[1..] {
            *seconds += began.elapsed().as_secs_f64();
            *outages += 1;
        }
        self.wait_for_samples(earlier);
        let is_up = |host: &Host| {
            let status = host.try_to("-o json status").ok().and_then(|text| serde_json::from_str::<Value>(&text).ok());
            status.is_some_and(|status| status["member"]["counts"]["hosts_up"] == 3)
        };
        until("every host is up", || self.hosts.iter().all(is_up));
        self.unsettled_s += began.elapsed().as_secs_f64();
    }

    /// Fills each host's own warehouse, and compares its reports with the record.
    fn check(&self) {
        let dwhd = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("dwhd");
        for (host, name) in self.hosts.iter().zip(NAMES) {
            let database = format!("sqlite:{}/dwh.db", self.dir.path(name).display());
            let mut catchup = Command::new(&dwhd);
            catchup.args(["--database", &database, "catchup", "--socket"]).arg(host.socket());
            let report = |about: &str| -> Vec<Value> {
                serde_json::from_str(&host.ok(&format!("report {about} --database {database} -o json"))).unwrap()
            };
            // A restarted host can be unreachable for a moment, and disk jobs finish in the background.
            until("the warehouse has the samples of every host and the domain's one disk", || {
                let output = catchup.output().expect("dwhd is built by `make test`");
                let log = String::from_utf8_lossy(&output.stderr);
                if !output.status.success() || log.contains("cannot read the samples of host") {
                    eprintln!("{log}");
                    return false;
                }
                let capacity = report("capacity");
                let domains: Vec<&Value> = capacity.iter().filter(|row| row["storage_type"] == "shared").collect();
                eprintln!("{name} reports {domains:?}");
                matches!(domains[..], [it] if it["name"] == "data" && it["disks"] == 1 && it["disks_mib"] == self.disk_mib)
            });

            let uptime = report("hosts");
            assert_eq!(uptime.len(), 3, "{uptime:?}");
            for ((row, (off_s, outages)), subject) in uptime.iter().zip(self.off).zip(NAMES) {
                let [unknown_s, missing_s] = ["unknown_s", "missing_s"].map(|column| row[column].as_f64().unwrap());
                let least_s = off_s - SAMPLE_S * f64::from(outages);
                assert!(unknown_s + missing_s >= least_s, "{name} reports {row}; it was off for {off_s} s");
                let (unsampled_s, unsettled_s) = (self.unsampled_s(subject), self.unsettled_s);
                assert!(unknown_s <= unsampled_s + 1.0, "{name} reports {row}; {unsampled_s} s had no samples");
                assert!(missing_s <= unsettled_s + SAMPLE_S, "{name} reports {row}; {unsettled_s} s were unsettled");
            }
        }
    }
}

#[test]
fn every_host_reports_a_lost_majority_and_the_disks_of_a_domain() {
    let mut script = Script::new();
    script.change_disks();
    script.lose_majority();
    script.check();
}
