//! `lab show overcommit`: guests with 150 % of a host's memory fill their page caches.
//!
//! The evidence comes from the kernels, not from hostd: the host's `/proc` and `/sys`, and the guests' consoles. A
//! control run without ballooning must end in the OOM killer, which shows that the load is sufficient.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest, INITRD, KERNEL};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const PAGES_PER_MIB: u64 = 256;

const HOST: HostId = HostId(1);
/// A small host with few guests, because nested, emulated guests fill memory slowly.
pub(crate) const HOST_MEMORY_MIB: u32 = 1280;
const GUEST_COUNT: u64 = 2;
const GUARANTEED_MIB: u64 = 128;
const DISK_PATH: &str = "/var/lib/quorate/images/zeros.raw";
/// The balloon of a nested, emulated guest is slow, so the guests grow slowly too.
const READ_MIB_PER_SECOND: u64 = 5;
const LOAD_TIMEOUT: Duration = Duration::from_secs(900);
const TIMEOUT: Duration = Duration::from_secs(300);
/// Each sample costs the host CPU time that the guests need.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The host's view of one load.
struct LoadResult {
    oom_kills: u64,
    lowest_available_mib: u64,
    duration: Duration,
}

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_ready_cluster().await?;
    stage.quorate(HOST, &["cluster", "set", "Default", "--memory-overcommit", "150", "--ballooning", "true"]).await?;
    let host = stage.quorate_json(HOST, &["host", "show", "host1"]).await?;
    let capacity_mib = host["item"]["capacity"]["memory_mib"].as_u64().context("`host show` has no capacity")?;
    let memory_mib = capacity_mib * 3 / 2 / GUEST_COUNT / 2 * 2;
    table.row(
        "memory of the guests / of the host, MiB",
        format!("{} / {capacity_mib}", GUEST_COUNT * memory_mib),
        "150 %",
    );
    stage.sh(HOST, &format!("mkdir -p $(dirname {DISK_PATH}) && truncate -s {memory_mib}M {DISK_PATH}")).await?;
    let mut guests = Vec::new();
    for number in 1..=GUEST_COUNT {
        guests.push(define(stage, &format!("vm{number}"), memory_mib).await?);
    }

    stage.log_step("the guests grow, with ballooning");
    let since_ns = stage.now_ns();
    let ballooned = run_load(stage, &guests).await?;
    ensure!(ballooned.oom_kills == 0, "the host's OOM killer ran although ballooning is on");
    let is_oom = |line: &str| line.contains("Out of memory") || line.contains("Kernel panic");
    ensure!(!stage.console_lines(HOST)?.iter().any(|line| is_oom(&line.line)), "a guest ran out of memory");
    table.add_duration("every guest has read as much as its memory", ballooned.duration.as_secs_f64());
    table.row("OOM kills on the host and in the guests", "0", "0");
    table.row("lowest available memory of the host, MiB", ballooned.lowest_available_mib.to_string(), "");
    for guest in &guests {
        let balloon_mib = balloon_mib(stage, guest)?;
        ensure!((1..=memory_mib - GUARANTEED_MIB).contains(&balloon_mib), "{} gave {balloon_mib} MiB", guest.name);
        let limit = format!("1 to {}", memory_mib - GUARANTEED_MIB);
        table.row(&format!("balloon of {}, MiB", guest.name), balloon_mib.to_string(), &limit);
    }

    stage.log_step("hostd restarts, one guest stops, and the other gets its memory back");
    stage.sh(HOST, "service hostd restart").await?;
    stage.wait_for_hostd(HOST).await?;
    for guest in &guests[1..] {
        power_off(stage, guest).await?;
    }
    let started = Instant::now();
    stage
        .wait_until("the balloon deflates", TIMEOUT, async || Ok((balloon_mib(stage, &guests[0])? == 0).then_some(())))
        .await?;
    table.add_duration("the last balloon is empty", started.elapsed().as_secs_f64());
    let boots =
        stage.console_lines(HOST)?.into_iter().filter(|it| it.t_ns >= since_ns && it.line.contains("quorate-guest up"));
    ensure!(boots.count() as u64 == GUEST_COUNT, "a guest has restarted");
    power_off(stage, &guests[0]).await?;

    stage.log_step("control: the same load without ballooning");
    stage.quorate(HOST, &["cluster", "set", "Default", "--ballooning", "false"]).await?;
    let control = run_load(stage, &guests).await?;
    ensure!(control.oom_kills > 0, "the host survived without ballooning, so the load proves nothing");
    table.row("OOM kills on the host without ballooning", control.oom_kills.to_string(), "at least 1");
    for guest in &guests {
        power_off(stage, guest).await?;
    }

    stage.log_step("the same load with KSM too, which merges the zeros that the guests read");
    stage.quorate(HOST, &["cluster", "set", "Default", "--ballooning", "true", "--ksm", "true"]).await?;
    start_all(stage, &guests).await?;
    fill_page_caches(stage, &guests).await?;
    let pages_sharing = async || read_host_number(stage, "cat /sys/kernel/mm/ksm/pages_sharing").await;
    let has_merged = async || {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        Ok(Some(pages_sharing().await?).filter(|pages| *pages >= 4096))
    };
    let pages = stage.wait_until("KSM saves 16 MiB", LOAD_TIMEOUT, has_merged).await?;
    table.row("memory saved by KSM, MiB", (pages / PAGES_PER_MIB).to_string(), "at least 16");
    for guest in &guests[1..] {
        power_off(stage, guest).await?;
    }
    stage.quorate(HOST, &["cluster", "set", "Default", "--ksm", "false"]).await?;
    let is_unmerged = async || {
        Ok((pages_sharing().await? + read_host_number(stage, "cat /sys/kernel/mm/ksm/run").await? == 0).then_some(()))
    };
    stage.wait_until("KSM stops and unmerges all pages", TIMEOUT, is_unmerged).await?;
    table.row("pages still merged after KSM is turned off", "0", "0");
    power_off(stage, &guests[0]).await?;
    table.print();
    Ok(())
}

async fn define(stage: &ScenarioContext, name: &str, memory_mib: u64) -> Result<Guest> {
    let (memory, guaranteed) = (format!("{memory_mib}MiB"), format!("{GUARANTEED_MIB}MiB"));
    let disk = format!("id=data,path={DISK_PATH},ro,mib-per-second={READ_MIB_PER_SECOND}");
    let command_line = format!("{COMMAND_LINE} disk=none");
    let mut arguments = vec!["vm", "create", name, "--memory", &memory, "--guaranteed-memory", &guaranteed];
    arguments.extend(["--kernel", KERNEL, "--initrd", INITRD, "--disk", &disk]);
    arguments.extend(["--cmdline", &command_line]);
    stage.quorate(HOST, &arguments).await?;
    Guest::lookup(stage, HOST, name).await
}

/// One at a time, because guests that boot together starve each other on one emulated CPU.
async fn start_all(stage: &ScenarioContext, guests: &[Guest]) -> Result<()> {
    for guest in guests {
        let since_ns = stage.now_ns();
        stage.quorate(HOST, &["vm", "start", &guest.name, "--no-wait"]).await?;
        stage.wait_for_console(HOST, "quorate-guest up", since_ns, GUEST_BOOT_TIMEOUT).await?;
    }
    Ok(())
}

async fn fill_page_caches(stage: &ScenarioContext, guests: &[Guest]) -> Result<()> {
    for guest in guests {
        guest.run_on_console(stage, HOST, &["sh /lib/guest/fill-cache /dev/vda >/dev/console 2>&1 &"]).await?;
    }
    Ok(())
}

async fn power_off(stage: &ScenarioContext, guest: &Guest) -> Result<()> {
    if guest.status(stage, HOST).await? != "Down" {
        stage.quorate(HOST, &["vm", "stop", &guest.name, "--power-off", "--wait"]).await?;
    }
    Ok(())
}

/// Starts the guests, and waits until each has read its whole disk or the host's OOM killer has run.
async fn run_load(stage: &ScenarioContext, guests: &[Guest]) -> Result<LoadResult> {
    let (started, since_ns) = (Instant::now(), stage.now_ns());
    let oom_kills = async || read_host_number(stage, "sed -n 's/^oom_kill //p' /proc/vmstat").await;
    let (kills_before, mut lowest_available_mib) = (oom_kills().await?, u64::MAX);
    start_all(stage, guests).await?;
    fill_page_caches(stage, guests).await?;
    let has_ended = async || {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let available_mib = read_host_number(stage, "awk '/^MemAvailable/ { print $2 }' /proc/meminfo").await? >> 10;
        lowest_available_mib = lowest_available_mib.min(available_mib);
        let balloons: Vec<_> = guests.iter().map(|guest| balloon_mib(stage, guest).unwrap_or(0)).collect();
        println!(
            "  {:5.0} s: {available_mib} MiB available, balloons {balloons:?} MiB",
            started.elapsed().as_secs_f64()
        );
        let lines = stage.console_lines(HOST)?;
        let finished_guests =
            lines.iter().filter(|line| line.t_ns >= since_ns && line.line.contains("fill-cache done")).count();
        let kills = oom_kills().await? - kills_before;
        Ok((kills > 0 || finished_guests == guests.len()).then_some(kills))
    };
    let oom_kills = stage.wait_until("the guests read their disks", LOAD_TIMEOUT, has_ended).await?;
    Ok(LoadResult { oom_kills, lowest_available_mib, duration: started.elapsed() })
}

/// The balloon size that the guest's kernel has last printed.
fn balloon_mib(stage: &ScenarioContext, guest: &Guest) -> Result<u64> {
    let lines = stage.console_lines(HOST)?;
    let mut guest_lines = lines.iter().rev().filter(|line| line.vm == guest.id);
    let pages = guest_lines.find_map(|line| line.line.trim().strip_prefix("balloon pages=")?.parse::<u64>().ok());
    Ok(pages.with_context(|| format!("{} has not printed its balloon size", guest.name))? / PAGES_PER_MIB)
}

async fn read_host_number(stage: &ScenarioContext, command: &str) -> Result<u64> {
    let output = stage.sh(HOST, command).await?;
    output.trim().parse().with_context(|| format!("{command:?} printed {output:?} instead of a number"))
}
