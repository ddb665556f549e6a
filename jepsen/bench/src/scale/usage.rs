//! Reads the resource usage of each host from `/proc` and its directories.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use anyhow::{Context, ensure};
use hostd_api::routes;
use hostd_api::status::Role;

use super::hosts::{Host, Hosts};
use super::processes::{command_line, pids};
use crate::process::{anonymous_mib, cpu_time};

/// `USER_HZ` is 100 on Linux.
const TICK_MS: f64 = 10.0;
const STAT_BLOCK_BYTES: u64 = 512;
const STAT_IDLE_INDEX: usize = 3;
const STAT_CHILD_TIME_INDEX: usize = 12;
const LINK_COUNTERS: usize = 16;
const RX_BYTES: usize = 0;
const RX_PACKETS: usize = 1;
const TX_BYTES: usize = 8;
const TX_PACKETS: usize = 9;

/// A measured quantity. The order is that of the report's columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Metric {
    /// hostd, the programs that it runs, dwhd and netd.
    ServicesCpu,
    DwhdCpu,
    VmmCpu,
    ServicesMemory,
    VmmMemory,
    Packets,
    UdpSent,
    TcpSent,
    TcpConnections,
    Traffic,
    DataGrowth,
    TextLogGrowth,
}

impl Metric {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Metric::ServicesCpu => "CPU ms/s",
            Metric::DwhdCpu => "of it dwhd",
            Metric::VmmCpu => "VMM CPU ms/s",
            Metric::ServicesMemory => "MiB",
            Metric::VmmMemory => "VMM MiB",
            Metric::Packets => "packets/s",
            Metric::UdpSent => "UDP sent/s",
            Metric::TcpSent => "TCP sent/s",
            Metric::TcpConnections => "TCP opens/s",
            Metric::Traffic => "KiB/s",
            Metric::DataGrowth => "data KiB/s",
            Metric::TextLogGrowth => "text log B/s",
        }
    }

    fn is_counter(self) -> bool {
        !matches!(self, Metric::ServicesMemory | Metric::VmmMemory)
    }
}

pub(super) type Values = BTreeMap<Metric, f64>;

/// The counters of all hosts that have power, at one moment.
pub(super) struct Sample {
    taken_at: Instant,
    wall_time: SystemTime,
    hosts: BTreeMap<String, Values>,
    applied_seq: u64,
    machine_idle_ms: f64,
}

pub(super) struct HostUsage {
    pub role: Role,
    /// Whether its history database was written.
    pub records_history: bool,
    /// Counters are per second.
    pub values: Values,
}

/// The usage between two samples, of the hosts that had power at both.
pub(super) struct SiteUsage {
    pub hosts: Vec<HostUsage>,
    pub seconds: f64,
    pub commits: u64,
    pub machine_idle_cpus: f64,
}

impl Sample {
    pub(crate) async fn take(hosts: &Hosts) -> anyhow::Result<Sample> {
        let applied_seq = hosts.client()?.call(routes::status()).await?.member.map_or(0, |member| member.applied_seq.0);
        let mut by_namespace: BTreeMap<PathBuf, Vec<u32>> = BTreeMap::new();
        for pid in pids() {
            if let Ok(namespace) = fs::read_link(format!("/proc/{pid}/ns/pid")) {
                by_namespace.entry(namespace).or_default().push(pid);
            }
        }
        let (taken_at, wall_time) = (Instant::now(), SystemTime::now());
        let stat = fs::read_to_string("/proc/stat")?;
        // The fields `idle` and `iowait` of the first line.
        let machine_idle_ms = numbers(&stat).skip(STAT_IDLE_INDEX).take(2).sum::<f64>() * TICK_MS;
        let read = |host: &Host| Ok((host.name.clone(), read_host(host, &by_namespace)?));
        let hosts = hosts.powered().map(read).collect::<anyhow::Result<_>>()?;
        Ok(Sample { taken_at, wall_time, hosts, applied_seq, machine_idle_ms })
    }

    pub(crate) async fn usage_until_now(&self, hosts: &Hosts) -> anyhow::Result<SiteUsage> {
        let end = Sample::take(hosts).await?;
        let seconds = (end.taken_at - self.taken_at).as_secs_f64();
        let mut usage = Vec::new();
        for host in hosts.powered() {
            let (Some(before), Some(after)) = (self.hosts.get(&host.name), end.hosts.get(&host.name)) else { continue };
            let rate = |(metric, value): (&Metric, &f64)| match metric.is_counter() {
                true => (*metric, (value - before[metric]) / seconds),
                false => (*metric, *value),
            };
            let member = host
                .client
                .call(routes::status())
                .await?
                .member
                .with_context(|| format!("{} is no member", host.name))?;
            let modified = |file: &str| fs::metadata(host.data_dir().join(file)).and_then(|it| it.modified());
            let records_history = ["dwh.db", "dwh.db-wal"].into_iter().flat_map(modified).any(|at| at > self.wall_time);
            usage.push(HostUsage { role: member.role, records_history, values: after.iter().map(rate).collect() });
        }
        Ok(SiteUsage {
            hosts: usage,
            seconds,
            commits: end.applied_seq.saturating_sub(self.applied_seq),
            machine_idle_cpus: (end.machine_idle_ms - self.machine_idle_ms) / 1000.0 / seconds,
        })
    }
}

fn read_host(host: &Host, by_namespace: &BTreeMap<PathBuf, Vec<u32>>) -> anyhow::Result<Values> {
    let outer_pid = host.outer_pid().context("the host has no power")?;
    let namespace = fs::read_link(format!("/proc/{outer_pid}/ns/pid_for_children"))?;
    let processes: Vec<(String, u32)> = (by_namespace.get(&namespace).into_iter().flatten())
        .filter_map(|pid| Some((command_line(*pid)?.0, *pid)))
        .collect();
    let has_hostd = processes.iter().any(|(program, _)| program == "hostd");
    ensure!(has_hostd, "hostd has exited on {0}; see {0}/log in the data directory", host.name);
    let sum = |programs: &[&str], read: fn(u32) -> Option<f64>| {
        let matching = processes.iter().filter(|(program, _)| programs.contains(&program.as_str()));
        matching.filter_map(|(_, pid)| read(*pid)).fold(0.0, |sum, value| sum + value)
    };
    let services = ["hostd", "dwhd", "quorate-netd"];

    let devices = fs::read_to_string(format!("/proc/{outer_pid}/net/dev"))?;
    let (_, counters) = devices.split_once("eth0:").context("the host has no eth0")?;
    // Eight counters for each direction, which begin with bytes and packets.
    let link_counters: Vec<f64> = numbers(counters).take(LINK_COUNTERS).collect();
    let snmp = fs::read_to_string(format!("/proc/{outer_pid}/net/snmp"))?;
    let protocol = |name, field| snmp_counter(&snmp, name, field).with_context(|| format!("no counter {name} {field}"));
    Ok(Values::from([
        (Metric::ServicesCpu, sum(&services, cpu_ms)),
        (Metric::DwhdCpu, sum(&["dwhd"], cpu_ms)),
        (Metric::VmmCpu, sum(&["vmm"], cpu_ms)),
        (Metric::ServicesMemory, sum(&services, anonymous_mib)),
        (Metric::VmmMemory, sum(&["vmm"], anonymous_mib)),
        (Metric::Packets, link_counters[RX_PACKETS] + link_counters[TX_PACKETS]),
        (Metric::UdpSent, protocol("Udp:", "OutDatagrams")?),
        (Metric::TcpSent, protocol("Tcp:", "OutSegs")?),
        (Metric::TcpConnections, protocol("Tcp:", "ActiveOpens")? + protocol("Tcp:", "PassiveOpens")?),
        (Metric::Traffic, (link_counters[RX_BYTES] + link_counters[TX_BYTES]) / 1024.0),
        (Metric::DataGrowth, stored_bytes(&host.data_dir()) as f64 / 1024.0),
        (Metric::TextLogGrowth, ["log", "dwhd.log"].map(|it| stored_bytes(&host.home.join(it)) as f64).iter().sum()),
    ]))
}

fn numbers(text: &str) -> impl Iterator<Item = f64> {
    text.split_whitespace().filter_map(|word| word.parse().ok())
}

/// Each protocol has a line of names and a line of values.
fn snmp_counter(snmp: &str, protocol: &str, field: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with(protocol)).map(str::split_whitespace);
    lines.next()?.zip(lines.next()?).find(|(name, _)| *name == field)?.1.parse().ok()
}

/// The CPU time of a process, and of its children that have exited, such as `nft`.
fn cpu_ms(pid: u32) -> Option<f64> {
    let process_time = cpu_time(pid)?;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // `cutime` and `cstime` are fields 16 and 17, and the first number after the name is field 4.
    let child_ticks: f64 = numbers(stat.rsplit_once(')')?.1).skip(STAT_CHILD_TIME_INDEX).take(2).sum();
    Some(process_time.as_secs_f64() * 1000.0 + child_ticks * TICK_MS)
}

/// The size of a file or a directory tree, without holes.
fn stored_bytes(path: &Path) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|entry| stored_bytes(&entry.path())).sum()
        }
        Ok(metadata) => metadata.len().min(metadata.blocks() * STAT_BLOCK_BYTES),
        Err(_) => 0,
    }
}
