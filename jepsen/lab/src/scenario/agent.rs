//! `lab show agent`: the QEMU guest agent reports guest information, runs commands, and reconnects after a hostd crash
//! and a guest reboot.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::agent_access;
use super::guest::{GUEST_BOOT_TIMEOUT, Guest, GuestSpec, find_field};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const ADDRESS: &str = "10.77.0.102";
/// The agent starts after userland, and the observer then reports at most every 30 s.
const FACTS_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    let (via, runner) = (HostId(1), HostId(2));
    let guest_spec = GuestSpec { vcpus: 1, disks: &[], address: Some(ADDRESS), has_agent: true, is_ha: false };
    let guest = Guest::define(stage, via, "web1", &guest_spec).await?;
    guest.start(stage, via, runner).await?;
    let booted_at = Instant::now();

    stage.log_step("guest information is replicated to every host");
    check_guest_facts(stage, &guest, ADDRESS).await?;
    table.add_duration("userland -> facts in the log", booted_at.elapsed().as_secs_f64());
    print!("{}", stage.quorate(HostId(3), &["vm", "list"]).await?);
    let script = format!("quorate events --entity vm/{} --from oldest | grep VmObservedGuest", guest.id);
    let events = stage.sh(HostId(3), &script).await?;
    println!("  {}", events.trim());
    ensure!(events.lines().count() == 1, "the guest's facts took more than one event");
    table.row("events needed", events.lines().count().to_string(), "1");

    stage.log_step("query the agent through another host");
    let status = stage.quorate_json(via, &["guest", "show", &guest.name]).await?;
    ensure!(find_field(&status, "health").and_then(Value::as_str) == Some("up"), "the agent is not up: {status}");
    let output = stage.quorate(via, &["guest", "exec", &guest.name, "--", "/bin/uname", "-r"]).await?;
    ensure!(output.contains("cloud-amd64"), "unexpected guest kernel: {output}");
    let failed = stage.try_quorate(via, &["guest", "exec", &guest.name, "--", "/bin/false"]).await?;
    ensure!(failed.code == 1, "expected exit code 1, got {}", failed.code);
    stage.quorate(via, &["guest", "set-time", &guest.name]).await?;
    agent_access::check_accounts(stage, via, &guest).await?;
    agent_access::check_memory_dump(stage, via, &guest).await?;

    stage.log_step("kill hostd; it reconnects to the agent without a new event");
    stage.sh(runner, "kill -9 $(cat /run/service/hostd/pid)").await?;
    let killed_at = Instant::now();
    wait_for_agent(stage, via, &guest, "up").await?;
    table.add_duration("hostd killed -> agent responds", killed_at.elapsed().as_secs_f64());
    let after_restart = stage.sh(runner, &script).await?;
    ensure!(after_restart.lines().count() == 1, "hostd reported the same facts again: {after_restart}");

    stage.log_step("reboot the guest");
    let since_ns = stage.now_ns();
    stage.quorate(via, &["guest", "reboot", &guest.name]).await?;
    guest.wait_for_boot(stage, runner, since_ns).await?;
    wait_for_agent(stage, via, &guest, "up").await?;

    agent_access::print_across_migration(stage, via, HostId(3), &guest).await?;

    stage.log_step("a stopped guest has no guest information");
    guest.stop(stage, via).await?;
    let rejected = stage.try_quorate(via, &["guest", "show", &guest.name]).await?;
    ensure!(rejected.code != 0, "querying a stopped guest succeeded");
    let status = guest.show(stage, via).await?;
    ensure!(find_field(&status, "guest").is_none_or(Value::is_null), "stale guest information: {status}");
    agent_access::restart_and_trim(stage, via, runner, &guest).await?;
    agent_access::check_serial_log_and_history(stage, via, runner, &guest).await?;
    table.print();
    Ok(())
}

/// Waits until the hostname, OS and address are in the log.
pub(crate) async fn check_guest_facts(stage: &ScenarioContext, guest: &Guest, address: &str) -> Result<()> {
    let guest_facts = stage
        .wait_until("the guest's facts", FACTS_TIMEOUT, async || {
            let vm_view = guest.show(stage, stage.hosts().last().context("a lab without hosts")?).await?;
            Ok(find_field(&vm_view, "guest").filter(|facts| !facts.is_null()).cloned())
        })
        .await?;
    let text = guest_facts.to_string();
    ensure!(guest_facts["hostname"] == guest.name.as_str(), "wrong hostname: {text}");
    ensure!(guest_facts["os"]["id"] == "debian", "wrong OS: {text}");
    let interfaces = guest_facts["interfaces"].as_array().context("no interfaces")?;
    let nic = interfaces.iter().find(|interface| interface["name"] == "eth0").context("no NIC")?;
    let addresses = nic["addresses"].as_array().context("no addresses")?;
    ensure!(addresses.contains(&Value::from(format!("{address}/24"))), "wrong address: {text}");
    Ok(())
}

pub(super) async fn wait_for_agent(stage: &ScenarioContext, via: HostId, guest: &Guest, health: &str) -> Result<()> {
    let what = format!("the agent of {} is {health}", guest.name);
    stage
        .wait_until(&what, GUEST_BOOT_TIMEOUT, async || {
            let response = stage.try_quorate_quietly(via, &["guest", "show", &guest.name, "-o", "json"]).await?;
            Ok((response.code == 0 && response.stdout.contains(&format!("\"health\": \"{health}\""))).then_some(()))
        })
        .await
}
