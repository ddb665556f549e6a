//! The processes of the long script: three hosts with a dwhd each, their guests, and a fourth dwhd that writes PostgreSQL.

use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::postgres::Postgres;
use crate::site::{Host, TestDir, until};

pub(crate) const HOSTS: [&str; 3] = ["n1", "n2", "n3"];
const TICKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/history/ticker.s");
/// What the guest `ticker.s` writes.
pub(crate) const GUEST_BYTES_PER_S: f64 = 4096.0 * 18.2 / 18.0;

pub(crate) struct Rig {
    // Declared before `dir`, so that the hosts are dropped first.
    pub hosts: [Host; 3],
    /// With the index of the host that each runs on.
    dwhds: Vec<(usize, Child)>,
    postgres: Postgres,
    pub dir: Rc<TestDir>,
}

/// Like `until`, but returns after a timeout, so that the caller can report what differs.
pub(crate) fn wait_for(mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > Duration::from_secs(120) {
            return false;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    true
}

/// The run time of an average vCPU of a VMM process, from the kernel.
pub(crate) fn vcpu_seconds(vmm: Pid) -> f64 {
    let threads = fs::read_dir(format!("/proc/{}/task", vmm.as_raw_nonzero())).into_iter().flatten().flatten();
    let run_ns = |thread: fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm")).ok().filter(|name| name.starts_with("vcpu-"))?;
        fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse::<f64>().ok()
    };
    let vcpus: Vec<f64> = threads.filter_map(run_ns).collect();
    vcpus.iter().sum::<f64>() / 1e9 / vcpus.len().max(1) as f64
}

impl Rig {
    /// The hosts belong to no site yet.
    pub(crate) fn new() -> Rig {
        let dir = Rc::new(TestDir::new());
        dir.sh(&format!(
            "as --32 -o ticker.o {TICKER}; objcopy -O binary ticker.o ticker.raw; truncate -s 16M ticker.raw"
        ));
        let postgres = Postgres::start();
        let hosts = HOSTS.map(|name| dir.host_without_cgroups(name));
        let mut rig = Rig { hosts, dwhds: Vec::new(), postgres, dir };
        (0..HOSTS.len()).for_each(|index| rig.start_dwhds(index));
        rig
    }

    /// The warehouses of a host. The second host also writes PostgreSQL, so both outages interrupt that.
    fn databases(&self, index: usize) -> Vec<(String, String)> {
        let own = (HOSTS[index].to_owned(), format!("sqlite:{}/dwh.db", self.dir.path(HOSTS[index]).display()));
        [own].into_iter().chain((index == 1).then(|| ("postgres".to_owned(), self.postgres.url()))).collect()
    }

    /// The name and the URL of every warehouse.
    pub(crate) fn warehouses(&self) -> Vec<(String, String)> {
        (0..HOSTS.len()).flat_map(|index| self.databases(index)).collect()
    }

    pub(crate) fn dwhd(url: &str) -> Command {
        let mut dwhd = Command::new(Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("dwhd"));
        dwhd.args(["--database", url]);
        dwhd
    }

    fn start_dwhds(&mut self, index: usize) {
        for (name, url) in self.databases(index) {
            let log = File::options().create(true).append(true).open(self.dir.path(&format!("dwhd-{name}.log")));
            let dwhd = Rig::dwhd(&url).arg("--socket").arg(self.hosts[index].socket()).stderr(log.unwrap()).spawn();
            self.dwhds.push((index, dwhd.expect("dwhd is built by `make test`")));
        }
    }

    /// The VMM process of the guest with this id on a host.
    pub(crate) fn vmm(&self, host: &str, id: &str) -> Option<Pid> {
        let socket = UnixStream::connect(self.dir.path(&format!("{host}/run/vm/{id}/vmm/control.sock"))).ok()?;
        Some(rustix::net::sockopt::socket_peercred(socket).ok()?.pid)
    }

    fn vmms(&self, index: usize) -> Vec<Pid> {
        let guests = fs::read_dir(self.dir.path(&format!("{}/run/vm", HOSTS[index]))).into_iter().flatten().flatten();
        guests.filter_map(|guest| self.vmm(HOSTS[index], &guest.file_name().to_string_lossy())).collect()
    }

    /// Kills hostd, dwhd and the guests of the hosts from index `first` on. No hostd sees another process end first.
    pub(crate) fn power_off(&mut self, first: usize) {
        let vmms: Vec<Pid> = (first..HOSTS.len()).flat_map(|index| self.vmms(index)).collect();
        self.hosts[first..].iter_mut().for_each(Host::kill);
        for vmm in vmms {
            // A VMM may have exited by itself.
            let _ = kill_process(vmm, Signal::KILL);
        }
        for (_, dwhd) in self.dwhds.iter_mut().filter(|(index, _)| *index >= first) {
            dwhd.kill().and_then(|()| dwhd.wait()).unwrap();
        }
        self.dwhds.retain(|(index, _)| *index < first);
    }

    pub(crate) fn power_on(&mut self, first: usize) {
        for index in first..HOSTS.len() {
            self.hosts[index].respawn();
            self.start_dwhds(index);
        }
    }

    /// The `item` of a `show` command, or null while the site does not respond.
    pub(crate) fn show(&self, what: &str) -> Value {
        let text = self.hosts[0].try_to(&format!("-o json {what}")).unwrap_or_default();
        serde_json::from_str::<Value>(&text).unwrap_or_default()["item"].clone()
    }

    pub(crate) fn wait_for_hosts(&self) {
        let is_settled = |host: &Host| {
            let status: Value =
                serde_json::from_str(&host.try_to("-o json status").unwrap_or_default()).unwrap_or_default();
            let member = &status["member"];
            member["counts"]["hosts_up"] == 3
                && member["leader_name"].is_string()
                && member["voters"].as_array().is_some_and(|voters| voters.len() == 3)
        };
        until("all hosts are up and vote", || self.hosts.iter().all(is_settled));
    }

    /// The rows of a query in PostgreSQL, sorted, with spaces between their columns; or the error.
    pub(crate) fn psql(&self, sql: &str) -> Vec<String> {
        let output =
            Command::new("psql").args(["-XAt", "-F", " ", "-c", sql]).arg(self.postgres.url()).output().unwrap();
        let text = if output.status.success() { output.stdout } else { output.stderr };
        let mut rows: Vec<String> = String::from_utf8_lossy(&text).lines().map(str::to_owned).collect();
        rows.sort();
        rows
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.power_off(0);
        if std::thread::panicking() {
            let dump = self.dir.path("postgres.sql");
            let _ = Command::new("pg_dump").arg("-f").arg(dump).arg(self.postgres.url()).status();
            eprintln!("the site, its warehouses and the record are kept in {}", self.dir.path("").display());
            std::mem::forget(Rc::clone(&self.dir));
        }
    }
}
