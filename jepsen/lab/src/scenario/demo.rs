//! `lab demo`: forms a cluster with two guests on its network, then powers off the leader while it runs the HA guest.
//!
//! It fails unless everything in the column PROMISE holds. The times have no targets here, because emulation dominates
//! them; the scenarios `join` and `host-loss` compare them with those for physical hosts.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest, INITRD, KERNEL};
use super::portal;
use super::probe::ApiCredentials;
use super::stage::{ConsoleLine, CounterSample, ScenarioContext, largest_gap};
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::nbd::ROOT_DISK;
use crate::state::HostId;

/// Covers lease expiry on the lost host and the guest's boot.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(150);
const PING: &str = "ping -c 1 -W 5";
const PING_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();

    stage.log_step("form a cluster of three hosts");
    stage.enable_network().await?;
    stage.enable_watchdogs().await?;
    let joins = stage.form_cluster().await?;
    for (join_seconds, host) in joins.iter().zip(2..) {
        table.add_duration(&format!("join of host{host}"), *join_seconds);
    }
    stage.quorate(HostId(2), &["status"]).await?;
    stage.quorate(HostId(3), &["host", "list"]).await?;
    portal::open(stage, HostId(3)).await?;

    stage.log_step("create an HA VM and boot it on the leader");
    let leader = stage.leader(HostId(1)).await?;
    let followers: Vec<HostId> = stage.hosts().filter(|host| *host != leader).collect();
    let [via, runner] = followers[..] else { anyhow::bail!("expected three hosts") };
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{ROOT_DISK}");
    let web1 =
        define(stage, via, "web1", &["--firmware", "bios", "--disk", &disk, "--hostname", "web1", "--ha"]).await?;
    let requested_ns = stage.now_ns();
    stage.quorate(via, &["vm", "start", "web1", "--host", &leader.to_string(), "--no-wait"]).await?;
    let web1_up = web1.wait_for_boot(stage, leader, requested_ns).await?;
    table.add_duration("vm start -> Linux guest in userland", (web1_up.t_ns - requested_ns) as f64 / 1e9);
    stage.quorate(via, &["vm", "why", "web1"]).await?;

    stage.log_step("boot a second VM from a kernel file on another host");
    let command_line = &format!("{COMMAND_LINE} address=dhcp");
    let kernel = ["--kernel", KERNEL, "--initrd", INITRD, "--cmdline", command_line];
    let web2 = define(stage, via, "web2", &kernel).await?;
    let web2_up = web2.start(stage, via, runner).await?;
    let is_counter_line =
        |line: &ConsoleLine| line.vm == web2.id && line.t_ns >= web2_up.t_ns && CounterSample::parse(line).is_some();
    stage
        .wait_until("web2 counts", GUEST_BOOT_TIMEOUT, async || {
            Ok(stage.console_lines(runner)?.iter().any(is_counter_line).then_some(()))
        })
        .await?;
    stage.quorate(via, &["vm", "list"]).await?;

    stage.log_step("the guest's console output");
    stage.wait_for_console(leader, "quorate-guest first boot host=web1", web1_up.t_ns, GUEST_BOOT_TIMEOUT).await?;
    let console_lines = stage.console_lines(leader)?;
    for line in console_lines.iter().filter(|line| line.t_ns >= requested_ns && line.line.contains("quorate-guest")) {
        println!("  {leader} | {}", line.line);
    }

    stage.log_step("the guests reach each other by name, across hosts");
    stage.wait_for_console(runner, "quorate-guest net address=", web2_up.t_ns, GUEST_BOOT_TIMEOUT).await?;
    let reply = ping_reply(stage, async || web1.sh(stage, via, &format!("{PING} web2.default.internal")).await).await?;
    println!("web1# ping web2.default.internal\n  {reply}");
    // web2 has no guest agent.
    let typed = format!("sh {PING} web1.default.internal");
    let reply = ping_reply(stage, async || web2.run_on_console(stage, via, &[&typed]).await).await?;
    println!("web2# ping web1.default.internal\n  {reply}");
    table.row("web1 and web2 ping each other by name", "replies", "replies");

    // A starved host can lose the leadership while its guest boots.
    let still_leads = stage.leader(via).await? == leader;
    let role = if still_leads { "leader" } else { "former leader" };
    stage.log_step(&format!("power off {leader}, the {role} and the host of web1"));
    let lost_at = Instant::now();
    let lost_ns = stage.now_ns();
    stage.power(leader, PowerAction::Off).await?;
    // Retry a write that is rejected or times out.
    stage.echo_commands = false;
    stage
        .wait_until("the next commit", Duration::from_secs(60), async || {
            let output = stage
                .try_quorate(via, &["vm", "create", "web3", "--vcpus", "1", "--memory", "64MiB", "--kernel", KERNEL])
                .await?;
            Ok((output.code == 0 || output.stderr.contains("already exists")).then_some(()))
        })
        .await?;
    let commit_seconds = lost_at.elapsed().as_secs_f64();
    stage.echo_commands = true;
    table.add_duration(&format!("{role} power-off -> next commit (via the CLI)"), commit_seconds);
    let new_leader = stage.leader(via).await?;
    ensure!(new_leader != leader, "{leader} is powered off but still the leader");
    table.row("new leader", new_leader.to_string(), "another host");

    stage.log_step("web1 restarts on a surviving host");
    stage.echo_commands = false;
    let new_host = stage
        .wait_until("web1 has another host", FAILOVER_TIMEOUT, async || {
            Ok(web1.current_host(stage, via).await.ok().filter(|new_host| *new_host != leader))
        })
        .await?;
    table.add_duration("host power-off -> web1 starts elsewhere", lost_at.elapsed().as_secs_f64());
    let web1_restarted = web1.wait_for_boot(stage, new_host, lost_ns).await?;
    stage.echo_commands = true;
    table.add_duration("  -> and its userland is reached", (web1_restarted.t_ns - lost_ns) as f64 / 1e9);
    stage.quorate(via, &["host", "show", &leader.to_string()]).await?;
    stage.quorate(via, &["vm", "list"]).await?;
    stage.quorate(via, &["events", "--from", "oldest", "--entity", "vm/web1"]).await?;

    stage.log_step("web2 is unaffected");
    let lines = stage.console_lines(runner)?;
    let web2_lines = lines.iter().filter(|line| line.vm == web2.id && line.t_ns >= web2_up.t_ns);
    let counters: Vec<CounterSample> = web2_lines.filter_map(CounterSample::parse).collect();
    let before = counters.iter().rfind(|counter| counter.t_ns < lost_ns);
    let after = counters.last();
    let (Some(before), Some(after)) = (before, after) else { anyhow::bail!("the guest's counter was never seen") };
    ensure!(
        after.value > before.value && after.boot_id == before.boot_id,
        "the counter stalled or restarted: {before:?}, {after:?}"
    );
    table.row("its counter when the leader was lost", before.value.to_string(), "");
    table.row("its counter now, same boot", after.value.to_string(), "increasing");
    if let Some((gap, from, to)) = largest_gap(&counters) {
        table.row("largest gap between two lines", format!("{gap:.2} s ({from} -> {to})"), "");
    }

    stage.log_step("history: VM placements and leaders");
    ApiCredentials::fetch(stage, via).await?.query_history(
        stage,
        &followers,
        &[VM_HISTORY_QUERY, LEADER_HISTORY_QUERY],
    )?;

    web1.wait_for_status(stage, via, "Up", GUEST_BOOT_TIMEOUT).await?;
    let current_host = web1.current_host(stage, via).await?;
    ensure!(current_host == new_host, "web1 restarted on {new_host}, but is on {current_host} now");
    table.row("web1 now", format!("Up on {new_host}"), "Up on a surviving host");

    table.print();
    Ok(())
}

const VM_HISTORY_QUERY: &str = "SELECT name, status, host_name, ROUND((to_ms - from_ms) / 1000.0, 1) AS seconds FROM v1_vm_statuses \
                   ORDER BY name, from_ms";
const LEADER_HISTORY_QUERY: &str =
    "SELECT host_name AS leader, ROUND((to_ms - from_ms) / 1000.0, 1) AS seconds FROM v1_leaders ORDER BY from_ms";

/// Returns the first reply in the output of `ping`. Retries, because a guest's agent may still be starting.
async fn ping_reply(stage: &ScenarioContext, ping: impl AsyncFn() -> Result<String>) -> Result<String> {
    let poll = async || {
        let output = ping().await?;
        let reply = output.lines().find(|line| line.contains("bytes from"));
        Ok(Some(reply.with_context(|| format!("ping printed {output:?}"))?.trim().to_owned()))
    };
    stage.wait_until("a guest's ping gets a reply", PING_TIMEOUT, poll).await
}

async fn define(stage: &ScenarioContext, via: HostId, name: &str, extra_arguments: &[&str]) -> Result<Guest> {
    let arguments: Vec<&str> =
        ["vm", "create", name, "--vcpus", "1", "--memory", "256MiB"].iter().chain(extra_arguments).copied().collect();
    stage.quorate(via, &arguments).await?;
    Guest::lookup(stage, via, name).await
}
