//! `lab show enterprise-linux`: three hosts that resemble Enterprise Linux (`jepsen/lab/enterprise-linux/convert`), and
//! a Debian host that serves NFS and later joins them.
//!
//! [`setup`] forms the site with the commands of the [`tutorial`]. That takes long, so a failed part does not end the
//! run.

mod bond;
mod capabilities;
mod ha;
mod mixed;
mod setup;
mod tutorial;
mod upload;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use self::mixed::Firmware;
use super::guest::Guest;
use super::network;
use super::stage::{CommandOutput, ScenarioContext, first_line};
use super::table::ResultTable;
use crate::machine;
use crate::state::HostId;

const ADMIN_HOST: HostId = HostId(1);
/// Gets the bond, and later loses power.
const VICTIM_HOST: HostId = HostId(3);
const DEBIAN_HOST: HostId = HostId(4);
/// For a package installation on several hosts in turn.
const COMMAND_TIMEOUT_S: u64 = 3600;
const WAIT_TIMEOUT: Duration = Duration::from_secs(900);

/// Those that can damage a host come last. UEFI sometimes crashes the emulator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// A second `host add` changes nothing.
    RepeatedAdd,
    /// `host show` and `host check` report what the kernel lacks.
    Capabilities,
    /// The tutorial's last commands: an NFS domain, and a guest from an uploaded image.
    FirstGuest,
    /// An upload is converted without Landlock.
    Upload,
    /// The network `default`, before and after a reload of firewalld.
    Firewalld,
    /// A BIOS guest migrates to a Debian host with other firmware, and back.
    BiosGuest,
    /// dnf and apt upgrade a mixed site under its guests.
    Upgrade,
    /// A bond under NetworkManager: one trial rolls back, and one is kept.
    Bond,
    /// An HA guest restarts after its host loses power.
    Ha,
    /// Like `bios-guest`, with UEFI.
    UefiGuest,
}

pub(crate) fn needs_debian_host(parts: &[Part]) -> bool {
    let uses_debian_host =
        |part: &Part| matches!(part, Part::FirstGuest | Part::BiosGuest | Part::Upgrade | Part::UefiGuest);
    parts.is_empty() || parts.iter().any(uses_debian_host)
}

/// Runs all parts if `parts` is empty.
pub(crate) async fn run(stage: &ScenarioContext, parts: &[Part], has_site: bool) -> Result<()> {
    let is_selected = |part: &Part| parts.is_empty() || parts.contains(part);
    let started = Instant::now();
    if !has_site && let Err(error) = setup::form_site(stage, is_selected(&Part::Upgrade)).await {
        print_diagnostics(stage, started).await;
        return Err(error);
    }
    let mut table = ResultTable::default();
    let mut failures = Vec::new();
    for part in Part::value_variants().iter().copied().filter(is_selected) {
        let name = part.to_possible_value().context("a part has no name")?.get_name().to_owned();
        stage.log_step(&format!("part {name}"));
        let started = Instant::now();
        let result = Box::pin(run_part(stage, part, &mut table)).await;
        let outcome = if result.is_ok() { "ok" } else { "FAILED" };
        stage.log_step(&format!("part {name}: {outcome}"));
        table.row(&format!("part {name}"), outcome, "ok");
        if let Err(error) = result {
            println!("{error:#}");
            failures.push(format!("{name}: {}", first_line(&error)));
            print_diagnostics(stage, started).await;
        }
        if let Some(host) = stage.hosts().find(|host| machine::emulator_crashed(&stage.dir, *host)) {
            failures.push(format!("the emulator of {host} crashed, so no further part ran"));
            break;
        }
        if let Err(error) = stage.delete_all_vms().await {
            failures.push(format!("delete the VMs of {name}: {}", first_line(&error)));
        }
    }
    table.print();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn run_part(stage: &ScenarioContext, part: Part, table: &mut ResultTable) -> Result<()> {
    match part {
        Part::RepeatedAdd => tutorial::repeat_host_add(stage).await,
        Part::Capabilities => capabilities::run(stage).await,
        Part::FirstGuest => tutorial::start_first_guest(stage).await,
        Part::Upload => upload::run(stage).await,
        Part::Firewalld => network::firewalld::run(stage, table).await,
        Part::BiosGuest => mixed::migrate(stage, Firmware::Bios).await,
        Part::Upgrade => mixed::upgrade(stage).await,
        Part::Bond => bond::run(stage).await,
        Part::Ha => ha::run(stage).await,
        Part::UefiGuest => mixed::migrate(stage, Firmware::Uefi).await,
    }
}

async fn print_diagnostics(stage: &ScenarioContext, since: Instant) {
    for host in stage.hosts() {
        let site = if host == ADMIN_HOST { "quorate host list; quorate vm list; quorate status" } else { "" };
        let script = format!("exec 2>&1; /srv/lab/evidence {}; {site}", since.elapsed().as_secs());
        match stage.run(host, &["/bin/sh", "-c", &script]).await {
            Ok(output) => print!("--- {host}\n{}", output.stdout),
            Err(error) => println!("--- {host}: {}", first_line(&error)),
        }
    }
}

/// Runs and prints a slow command line, which may fail. `stdout` has both streams.
async fn try_shell(stage: &ScenarioContext, host: HostId, line: &str) -> Result<CommandOutput> {
    stage.log_step(&format!("{host}# {line}"));
    // The agent sets no HOME, and returns the output only after the exit, so the host enforces the timeout.
    let script = format!("export HOME=/root; exec timeout -v {COMMAND_TIMEOUT_S} sh -ec \"$0\" 2>&1");
    let output = stage.run_with_timeout(host, &["/bin/sh", "-c", &script, line], COMMAND_TIMEOUT_S + 60).await?;
    output.stdout.lines().for_each(|line| println!("  {host} | {line}"));
    Ok(output)
}

async fn shell(stage: &ScenarioContext, host: HostId, line: &str) -> Result<String> {
    let output = try_shell(stage, host, line).await?;
    ensure!(output.code == 0, "`{line}` on {host} exited with {}", output.code);
    Ok(output.stdout)
}

/// Waits for the guest's agent.
async fn boot_id(stage: &ScenarioContext, guest: &Guest) -> Result<String> {
    let read = async || guest.sh(stage, ADMIN_HOST, "cat /proc/sys/kernel/random/boot_id").await.map(Some);
    stage.wait_until(&format!("the agent of {} responds", guest.name), WAIT_TIMEOUT, read).await
}

/// Returns the guest's boot ID.
async fn boot(stage: &ScenarioContext, guest: &Guest, host: HostId) -> Result<String> {
    let start = ["vm", "start", &guest.name, "--host", &host.to_string(), "--wait", "--timeout=3m"];
    stage.quorate(ADMIN_HOST, &start).await?;
    boot_id(stage, guest).await
}

/// Activates the host again even after a failure, for the parts that follow.
async fn in_maintenance(stage: &ScenarioContext, host: HostId, work: impl Future<Output = Result<()>>) -> Result<()> {
    let result = async {
        shell(stage, ADMIN_HOST, &format!("quorate host maintenance {host} --wait --timeout 10m")).await?;
        work.await
    }
    .await;
    let activated = shell(stage, ADMIN_HOST, &format!("quorate host activate {host} --no-wait")).await;
    result.and(activated)?;
    wait_until_up(stage, host).await
}

async fn wait_until_up(stage: &ScenarioContext, host: HostId) -> Result<()> {
    let is_up = async || Ok(host_status(stage, host).await?.filter(|status| status == "Up"));
    stage.wait_until(&format!("{host} is up"), WAIT_TIMEOUT, is_up).await.map(drop)
}

/// `None` if the host is not a member.
async fn host_status(stage: &ScenarioContext, host: HostId) -> Result<Option<String>> {
    let (host_list, name) = (stage.quorate_json(ADMIN_HOST, &["host", "list"]).await?, host.to_string());
    let hosts = host_list["items"].as_array().context("`host list` lists nothing")?;
    Ok(hosts.iter().find(|host| host["name"] == name).and_then(|host| host["status"].as_str()).map(str::to_owned))
}
