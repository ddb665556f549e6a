//! Kernel counters from `/proc` and `/sys`. Unreadable values are left at zero, because a partial sample is better than
//! none.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use hostd_api::kernel_status::{KernelStatus, LinkStatus};
use hostd_api::sample::{CpuTimes, HostSample, NicSample, VcpuSample};

const STAT_UTIME_FIELD: usize = 14;
const STAT_STIME_FIELD: usize = 15;
const STAT_RSS_FIELD: usize = 24;
const STAT_FIRST_FIELD_AFTER_COMM: usize = 3;

/// Milliseconds in a tick: `USER_HZ` is 100 on every architecture that guests run on.
const TICK_MS: u64 = 10;

pub fn host_sample() -> HostSample {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let meminfo = read("/proc/meminfo");
    let meminfo_bytes = |name: &str| number_after(&meminfo, name).unwrap_or(0) * 1024;
    let vmstat = read("/proc/vmstat");
    let pressure = |resource: &str| pressure_us(&read(&format!("/proc/pressure/{resource}")));
    HostSample {
        cpu: read_cpu_times().unwrap_or_default(),
        load_1min: read("/proc/loadavg").split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0),
        memory_total_bytes: meminfo_bytes("MemTotal:"),
        memory_available_bytes: meminfo_bytes("MemAvailable:"),
        swap_total_bytes: meminfo_bytes("SwapTotal:"),
        swap_free_bytes: meminfo_bytes("SwapFree:"),
        swapped_in_pages: number_after(&vmstat, "pswpin").unwrap_or(0),
        swapped_out_pages: number_after(&vmstat, "pswpout").unwrap_or(0),
        cpu_pressure_us: pressure("cpu"),
        memory_pressure_us: pressure("memory"),
        io_pressure_us: pressure("io"),
    }
}

pub fn status() -> KernelStatus {
    let read = |file: &str| fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let (meminfo, sysfs_net) = (read("meminfo"), Path::new("/sys/class/net"));
    let meminfo_bytes = |name: &str| number_after(&meminfo, name).map(|kib| kib * 1024);
    KernelStatus {
        cpu_name: read("cpuinfo")
            .lines()
            .find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1.to_owned())),
        load_5min: read("loadavg").split(' ').nth(1).and_then(|load| load.parse().ok()),
        memory_buffers_bytes: meminfo_bytes("Buffers:"),
        memory_cached_bytes: meminfo_bytes("Cached:"),
        memory_shared_bytes: meminfo_bytes("Shmem:"),
        swap_cached_bytes: meminfo_bytes("SwapCached:"),
        links: read_nics(sysfs_net)
            .into_keys()
            .map(|name| (name.clone(), link_status(&sysfs_net.join(name))))
            .collect(),
    }
}

fn link_status(path: &Path) -> LinkStatus {
    let number = |file: &str| fs::read_to_string(path.join(file)).ok()?.trim().parse::<u32>().ok();
    // A disabled interface fails the read of `carrier`.
    LinkStatus { is_up: number("carrier") == Some(1), mtu: number("mtu") }
}

/// The total and the available memory in bytes, from a file in the format of `/proc/meminfo`. The total excludes the
/// huge page pool, which is never available.
pub(crate) fn total_and_available_memory(meminfo: &Path) -> Option<(u64, u64)> {
    let meminfo = fs::read_to_string(meminfo).ok()?;
    let total_kib =
        number_after(&meminfo, "MemTotal:")?.saturating_sub(number_after(&meminfo, "Hugetlb:").unwrap_or(0));
    Some((total_kib * 1024, number_after(&meminfo, "MemAvailable:")? * 1024))
}

/// This host's cumulative CPU times since boot.
pub fn read_cpu_times() -> Option<CpuTimes> {
    parse_cpu_times(&fs::read_to_string("/proc/stat").ok()?)
}

/// Parses the first line of `/proc/stat`: `cpu user nice system idle iowait irq softirq steal guest ...`. Guest time is
/// already included in `user`.
fn parse_cpu_times(stat: &str) -> Option<CpuTimes> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_whitespace().map_while(|number| number.parse().ok()).collect();
    let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = ticks[..] else { return None };
    Some(CpuTimes {
        user_ms: (user + nice) * TICK_MS,
        system_ms: (system + irq + softirq) * TICK_MS,
        idle_ms: idle * TICK_MS,
        iowait_ms: iowait * TICK_MS,
        steal_ms: steal * TICK_MS,
    })
}

/// Parses lines like `MemTotal:  2048 kB`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name).filter(|rest| rest.starts_with(' ')))?;
    line.split_whitespace().next()?.parse().ok()
}

/// `some avg10=0.00 avg60=0.00 avg300=0.00 total=123`.
fn pressure_us(text: &str) -> Option<u64> {
    text.lines().find(|line| line.starts_with("some "))?.rsplit_once("total=")?.1.parse().ok()
}

/// Counters of NICs, bonds, VLANs and bridges.
pub fn nic_samples() -> BTreeMap<String, NicSample> {
    read_nics(Path::new("/sys/class/net"))
}

fn read_nics(sysfs_net: &Path) -> BTreeMap<String, NicSample> {
    let entries = fs::read_dir(sysfs_net).into_iter().flatten().flatten();
    let interfaces = entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
    // Taps, which have `tun_flags`, and the uplinks of networks belong to guests. The bonding module adds a file here.
    interfaces
        .filter(|(_, path)| path.is_dir())
        .filter(|(name, path)| {
            name != "lo" && !name.starts_with(overlay::UPLINK_PREFIX) && !path.join("tun_flags").exists()
        })
        .map(|(name, path)| (name, nic_sample(&path)))
        .collect()
}

fn nic_sample(path: &Path) -> NicSample {
    let text = |file: &str| fs::read_to_string(path.join(file)).ok();
    let count = |file: &str| text(&format!("statistics/{file}")).and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    NicSample {
        received_bytes: count("rx_bytes"),
        received_packets: count("rx_packets"),
        received_dropped: count("rx_dropped"),
        sent_bytes: count("tx_bytes"),
        sent_packets: count("tx_packets"),
        sent_dropped: count("tx_dropped"),
        // -1 where the driver does not know.
        speed_mbps: text("speed").and_then(|text| text.trim().parse().ok()).filter(|speed| *speed > 0),
    }
}

/// The resource usage of a process and its threads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProcessTimes {
    pub user_ms: u64,
    pub system_ms: u64,
    pub resident_bytes: u64,
    /// From the threads `vcpu-0`, `vcpu-1`, ...
    pub vcpus: Vec<VcpuSample>,
}

/// `None` if the process has exited.
pub fn process_times(pid: i32) -> Option<ProcessTimes> {
    let proc = format!("/proc/{pid}");
    let (user, system, resident_pages) = parse_process_stat(&fs::read_to_string(format!("{proc}/stat")).ok()?)?;
    let mut vcpus = BTreeMap::new();
    for thread in fs::read_dir(format!("{proc}/task")).into_iter().flatten().flatten() {
        let read = |file: &str| fs::read_to_string(thread.path().join(file)).unwrap_or_default();
        let Some(vcpu_index) =
            read("comm").trim().strip_prefix("vcpu-").and_then(|vcpu_index| vcpu_index.parse::<u32>().ok())
        else {
            continue;
        };
        let schedstat = read("schedstat");
        let mut nanosecond_fields = schedstat.split_whitespace().map_while(|field| field.parse::<u64>().ok());
        let mut next_ms = || nanosecond_fields.next().unwrap_or(0) / 1_000_000;
        vcpus.insert(vcpu_index, VcpuSample { run_ms: next_ms(), wait_ms: next_ms() });
    }
    Some(ProcessTimes {
        user_ms: user * TICK_MS,
        system_ms: system * TICK_MS,
        resident_bytes: resident_pages * rustix::param::page_size() as u64,
        vcpus: vcpus.into_values().collect(),
    })
}

/// The memory of a process, including what the host has swapped out: a guest still uses those pages.
pub(crate) fn resident_and_swapped_bytes(pid: i32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?.replace('\t', " ");
    Some((number_after(&status, "VmRSS:")? + number_after(&status, "VmSwap:").unwrap_or(0)) * 1024)
}

/// `utime`, `stime` and `rss` from `/proc/<pid>/stat`. A process name may contain spaces and parentheses.
fn parse_process_stat(stat: &str) -> Option<(u64, u64, u64)> {
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let number = |field: usize| fields.get(field - STAT_FIRST_FIELD_AFTER_COMM)?.parse().ok();
    Some((number(STAT_UTIME_FIELD)?, number(STAT_STIME_FIELD)?, number(STAT_RSS_FIELD)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_huge_page_pool_is_not_part_of_the_total() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "MemTotal:  1000 kB\nMemAvailable:  150 kB\nHugetlb:  800 kB\n").unwrap();
        assert_eq!(total_and_available_memory(file.path()), Some((200 << 10, 150 << 10)));
    }

    #[test]
    fn iowait_is_not_busy_and_guest_time_counts_once() {
        let times = parse_cpu_times("cpu  100 20 30 800 50 4 5 6 90 0\ncpu0 100 20 30 800 50 4 5 6 90 0\n").unwrap();
        let CpuTimes { user_ms, system_ms, idle_ms, iowait_ms, steal_ms } = times;
        assert_eq!([user_ms, system_ms, idle_ms, iowait_ms, steal_ms], [1200, 390, 8000, 500, 60]);
        assert_eq!((times.busy_ms(), times.total_cpu_ms()), (1650, 10_150));
        assert_eq!(parse_cpu_times("intr 1 2 3"), None);
    }

    #[test]
    fn a_process_may_be_called_anything() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 300 0 0 0 11 22 0 0 20 0 9 0 100 5000 33 18446744073709551615 1 1";
        assert_eq!(parse_process_stat(stat), Some((11, 22, 33)));
    }

    #[test]
    fn the_counters_of_this_machine_are_read() {
        let (host, own) = (host_sample(), process_times(std::process::id() as i32).unwrap());
        assert!(host.cpu.total_cpu_ms() > 0 && host.memory_available_bytes <= host.memory_total_bytes, "{host:?}");
        assert!(own.resident_bytes > 1 << 20 && own.vcpus.is_empty(), "{own:?}");
        assert_eq!(process_times(i32::MAX), None);
    }

    #[test]
    fn taps_and_loopback_are_not_listed_as_nics() {
        let sysfs_net = tempfile::tempdir().unwrap();
        let add_link = |name: &str, files: &[(&str, &str)]| {
            let path = sysfs_net.path().join(name);
            fs::create_dir_all(path.join("statistics")).unwrap();
            files.iter().for_each(|(file, text)| fs::write(path.join(file), text).unwrap());
        };
        add_link("eth0", &[("statistics/rx_bytes", "7\n"), ("statistics/tx_dropped", "2\n"), ("speed", "10000\n")]);
        add_link("br0", &[("speed", "-1\n")]);
        add_link("qt1", &[("tun_flags", "0x1002\n")]);
        add_link("lo", &[]);
        fs::write(sysfs_net.path().join("bonding_masters"), "").unwrap();
        let nics = read_nics(sysfs_net.path());
        assert_eq!(nics.keys().collect::<Vec<_>>(), ["br0", "eth0"]);
        let eth0 = nics["eth0"];
        assert_eq!((eth0.received_bytes, eth0.sent_dropped, eth0.speed_mbps), (7, 2, Some(10_000)));
        assert_eq!(nics["br0"], NicSample::default());
    }
}
