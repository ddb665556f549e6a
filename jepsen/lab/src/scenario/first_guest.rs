//! `lab show guest`: boots a stock Debian kernel and tests the remote console, ACPI shutdown, disk persistence and
//! networking. With `--cpus 2` the guest has two vCPUs.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::Stage;
use super::table::Table;
use crate::state::HostId;

/// Outside the hosts' address range.
const ADDRESS: &str = "10.77.0.101";

pub(crate) async fn run(stage: &mut Stage) -> Result<()> {
    let mut table = Table::default();
    stage.form_cluster().await?;
    let (via, runner) = (HostId(1), HostId(2));
    let vcpus = stage.cpus.min(2);
    let shape = GuestSpec { vcpus, disks: &["shared1"], address: Some(ADDRESS), agent: false, lease: false };
    let guest = Guest::define(stage, via, "web1", &shape).await?;

    stage.log_step("a stock Debian kernel reaches userland");
    let requested_ns = stage.now_ns();
    let up = guest.start(stage, via, runner).await?;
    println!("  {runner} | {}", up.line);
    ensure!(up.line.contains(&format!("cpus={vcpus}")), "expected {vcpus} vCPUs: {}", up.line);
    table.seconds("vm start -> userland", (up.t_ns - requested_ns) as f64 / 1e9);

    stage.log_step("open its console from another host");
    println!("host3# quorate vm console {}    # typed: cpus, disk-check", guest.name);
    let output = guest.console(stage, HostId(3), &["cpus", "disk-check"]).await?;
    output.lines().filter(|line| !line.starts_with("counter")).for_each(|line| println!("  {line}"));
    ensure!(output.contains(&format!("cpus {vcpus}")), "the guest did not respond on its console: {output}");
    let check =
        output.lines().find(|line| line.contains("disk-check ok")).context("the disk was not written and read")?;
    let written = word(check, "sha256").context("no checksum")?;

    stage.log_step("test its NIC from another host");
    network(stage, &guest, &mut table).await?;

    stage.log_step("shutdown by the ACPI power button");
    let begun = Instant::now();
    guest.stop(stage, via).await?;
    table.seconds("vm stop -> Down", begun.elapsed().as_secs_f64());
    let lines = stage.console(runner)?;
    let saw_button = lines.iter().any(|line| line.vm == guest.id && line.line.contains("power button"));
    ensure!(saw_button, "the guest saw no power button");

    stage.log_step("restart on another host and verify the disk");
    let again = guest.start(stage, via, HostId(3)).await?;
    let pattern = stage.wait_for_console(HostId(3), "disk-pattern", up.t_ns, super::guest::BOOT_LIMIT).await?;
    println!("  host3 | {}", pattern.line);
    ensure!(pattern.line.contains("disk-pattern ok"), "the pattern does not match: {}", pattern.line);
    ensure!(word(&pattern.line, "sha256") == Some(written), "expected checksum {written}: {}", pattern.line);
    ensure!(word(&again.line, "boot_id") != word(&up.line, "boot_id"), "the boot ID did not change");
    table.row("disk after restart on another host", "checksum equal", "equal");

    stage.log_step("restart with a named CPU model and one socket per vCPU");
    guest.stop(stage, via).await?;
    let topology = format!("{vcpus}x1x1");
    stage.quorate(via, &["vm", "change", &guest.name, "--cpu", "x86-64-v2", "--topology", &topology]).await?;
    guest.start(stage, via, HostId(3)).await?;
    let flags =
        "sh grep -m1 -wo sse4_2 /proc/cpuinfo; grep -m1 -wo avx2 /proc/cpuinfo; grep \"physical id\" /proc/cpuinfo";
    let output = guest.console(stage, via, &[flags]).await?;
    let has = |word: &str| output.lines().any(|line| line.trim() == word);
    let sockets: BTreeSet<&str> =
        output.lines().filter_map(|line| line.trim().split_once("physical id")).map(|(_, id)| id).collect();
    ensure!(has("sse4_2") && !has("avx2") && sockets.len() == vcpus as usize, "wrong CPU model or topology: {output}");
    table.row(&format!("x86-64-v2 in {vcpus} sockets"), format!("sse4_2, no avx2, {vcpus}"), "as defined");
    table.print();
    Ok(())
}

/// Pings the guest and sends a file from it to another host, which exercises segmentation offload.
async fn network(stage: &Stage, guest: &Guest, table: &mut Table) -> Result<()> {
    const MIB: u32 = 4;
    let from = HostId(3);
    let pings = stage.sh(from, &format!("ping -c 20 -i 0.2 -W 2 {ADDRESS}")).await?;
    let summary = |start: &str| pings.lines().find(|line| line.contains(start)).unwrap_or_default().to_owned();
    println!("  {}\n  {}", summary("packets transmitted"), summary("round-trip"));
    let lost = lost_pings(&pings).context("no packet loss figure in the ping output")?;
    ensure!(lost == "0%", "pings were lost: {pings}");
    table.row("pings of 20 lost", lost, "0%");

    // At EOF on stdin nc would half-close at once, and busybox nc at the other end would then exit.
    stage.sh(from, "rm -f /tmp/got; (sleep 120 | nc -l -p 9000 >/tmp/got) >/dev/null 2>&1 </dev/null &").await?;
    let make = format!("sh dd if=/dev/urandom of=/tmp/blob bs=64k count={} 2>/dev/null; sha256sum /tmp/blob", MIB * 16);
    let send = "sh nc 10.77.0.3 9000 </tmp/blob; echo all-sent";
    let output = guest.console(stage, from, &[&make, send]).await?;
    let sum = output.lines().find_map(|line| line.strip_suffix("  /tmp/blob")).context("the guest made no file")?;
    let got = stage.sh(from, "sha256sum </tmp/got").await?;
    ensure!(got.starts_with(sum.trim()), "checksum mismatch: host3 received {got}, the guest sent {sum}");
    table.row(&format!("{MIB} MiB from the guest to a host"), "checksum equal", "equal");
    Ok(())
}

/// Extracts `0%` from `20 packets transmitted, 20 packets received, 0% packet loss`.
fn lost_pings(output: &str) -> Option<String> {
    output.split(", ").find_map(|part| part.split_once(" packet loss")).map(|(share, _)| share.to_owned())
}

/// The value of `name=value` in a line.
fn word<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}
