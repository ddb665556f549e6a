//! `lab show guest`: boots a stock Debian kernel and tests the remote console, ACPI shutdown, disk persistence and
//! networking. With `--cpus 2` the guest has two vCPUs.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

/// Outside the hosts' address range.
const ADDRESS: &str = "10.77.0.101";

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    let (via, runner) = (HostId(1), HostId(2));
    let vcpus = stage.cpus.min(2);
    let guest_spec = GuestSpec { vcpus, disks: &["shared1"], address: Some(ADDRESS), has_agent: false, is_ha: false };
    let guest = Guest::define(stage, via, "web1", &guest_spec).await?;

    stage.log_step("a stock Debian kernel reaches userland");
    let requested_ns = stage.now_ns();
    let first_boot = guest.start(stage, via, runner).await?;
    println!("  {runner} | {}", first_boot.line);
    ensure!(first_boot.line.contains(&format!("cpus={vcpus}")), "expected {vcpus} vCPUs: {}", first_boot.line);
    table.add_duration("vm start -> userland", (first_boot.t_ns - requested_ns) as f64 / 1e9);

    stage.log_step("open its console from another host");
    println!("host3# quorate vm console {}    # typed: cpus, disk-check", guest.name);
    let output = guest.run_on_console(stage, HostId(3), &["cpus", "disk-check"]).await?;
    output.lines().filter(|line| !line.starts_with("counter")).for_each(|line| println!("  {line}"));
    ensure!(output.contains(&format!("cpus {vcpus}")), "the guest did not respond on its console: {output}");
    let check =
        output.lines().find(|line| line.contains("disk-check ok")).context("the disk was not written and read")?;
    let written_checksum = field_value(check, "sha256").context("no checksum")?;

    stage.log_step("test its NIC from another host");
    check_network(stage, &guest, &mut table).await?;

    stage.log_step("shutdown by the ACPI power button");
    let started = Instant::now();
    guest.stop(stage, via).await?;
    table.add_duration("vm stop -> Down", started.elapsed().as_secs_f64());
    let lines = stage.console_lines(runner)?;
    let saw_button = lines.iter().any(|line| line.vm == guest.id && line.line.contains("power button"));
    ensure!(saw_button, "the guest saw no power button");

    stage.log_step("restart on another host and verify the disk");
    let second_boot = guest.start(stage, via, HostId(3)).await?;
    let pattern =
        stage.wait_for_console(HostId(3), "disk-pattern", first_boot.t_ns, super::guest::GUEST_BOOT_TIMEOUT).await?;
    println!("  host3 | {}", pattern.line);
    ensure!(pattern.line.contains("disk-pattern ok"), "the pattern does not match: {}", pattern.line);
    ensure!(
        field_value(&pattern.line, "sha256") == Some(written_checksum),
        "expected checksum {written_checksum}: {}",
        pattern.line
    );
    ensure!(
        field_value(&second_boot.line, "boot_id") != field_value(&first_boot.line, "boot_id"),
        "the boot ID did not change"
    );
    table.row("disk after restart on another host", "checksum equal", "equal");

    stage.log_step("restart with a named CPU model and one socket per vCPU");
    guest.stop(stage, via).await?;
    let topology = format!("{vcpus}x1x1");
    stage.quorate(via, &["vm", "change", &guest.name, "--cpu", "x86-64-v2", "--topology", &topology]).await?;
    guest.start(stage, via, HostId(3)).await?;
    let flags =
        "sh grep -m1 -wo sse4_2 /proc/cpuinfo; grep -m1 -wo avx2 /proc/cpuinfo; grep \"physical id\" /proc/cpuinfo";
    let output = guest.run_on_console(stage, via, &[flags]).await?;
    let has_flag = |word: &str| output.lines().any(|line| line.trim() == word);
    let sockets: BTreeSet<&str> =
        output.lines().filter_map(|line| line.trim().split_once("physical id")).map(|(_, id)| id).collect();
    ensure!(
        has_flag("sse4_2") && !has_flag("avx2") && sockets.len() == vcpus as usize,
        "wrong CPU model or topology: {output}"
    );
    table.row(&format!("x86-64-v2 in {vcpus} sockets"), format!("sse4_2, no avx2, {vcpus}"), "as defined");
    table.print();
    Ok(())
}

/// Pings the guest and sends a file from it to another host, which exercises segmentation offload.
async fn check_network(stage: &ScenarioContext, guest: &Guest, table: &mut ResultTable) -> Result<()> {
    const TRANSFER_MIB: u32 = 4;
    let peer_host = HostId(3);
    let pings = stage.sh(peer_host, &format!("ping -c 20 -i 0.2 -W 2 {ADDRESS}")).await?;
    let summary = |start: &str| pings.lines().find(|line| line.contains(start)).unwrap_or_default().to_owned();
    println!("  {}\n  {}", summary("packets transmitted"), summary("round-trip"));
    let packet_loss = parse_packet_loss(&pings).context("no packet loss figure in the ping output")?;
    ensure!(packet_loss == "0%", "pings were lost: {pings}");
    table.row("pings of 20 lost", packet_loss, "0%");

    // At EOF on stdin nc would half-close at once, and busybox nc at the other end would then exit.
    stage.sh(peer_host, "rm -f /tmp/got; (sleep 120 | nc -l -p 9000 >/tmp/got) >/dev/null 2>&1 </dev/null &").await?;
    let create_blob = format!(
        "sh dd if=/dev/urandom of=/tmp/blob bs=64k count={} 2>/dev/null; sha256sum /tmp/blob",
        TRANSFER_MIB * 16
    );
    let send = "sh nc 10.77.0.3 9000 </tmp/blob; echo all-sent";
    let output = guest.run_on_console(stage, peer_host, &[&create_blob, send]).await?;
    let sent_checksum =
        output.lines().find_map(|line| line.strip_suffix("  /tmp/blob")).context("the guest made no file")?;
    let received_checksum = stage.sh(peer_host, "sha256sum </tmp/got").await?;
    ensure!(
        received_checksum.starts_with(sent_checksum.trim()),
        "checksum mismatch: host3 received {received_checksum}, the guest sent {sent_checksum}"
    );
    table.row(&format!("{TRANSFER_MIB} MiB from the guest to a host"), "checksum equal", "equal");
    Ok(())
}

/// Extracts `0%` from `20 packets transmitted, 20 packets received, 0% packet loss`.
fn parse_packet_loss(output: &str) -> Option<String> {
    output.split(", ").find_map(|part| part.split_once(" packet loss")).map(|(share, _)| share.to_owned())
}

/// The value of `name=value` in a line.
fn field_value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}
