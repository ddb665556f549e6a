//! `lab show recover`: two of three hosts are lost permanently, and the operator recovers the third. Their guests
//! restart, no acknowledged write is lost, and hosts of the old site are rejected.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::guest::{Guest, GuestSpec, find_field};
use super::join::probe_api;
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::state::HostId;

const SURVIVOR: HostId = HostId(1);
const LOST_HOSTS: [HostId; 2] = [HostId(2), HostId(3)];
const RECOVER_ARGS: [&str; 3] = ["site", "recover", "--all-other-hosts-are-off"];
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_ready_cluster().await?;
    let guest = Guest::define(
        stage,
        SURVIVOR,
        "web1",
        &GuestSpec { vcpus: 1, disks: &["shared1"], address: None, has_agent: false, is_ha: true },
    )
    .await?;
    guest.start(stage, SURVIVOR, LOST_HOSTS[0]).await?;
    let epoch = guest.epoch(stage, SURVIVOR).await?;
    stage.quorate(LOST_HOSTS[1], &["host", "set", "host1", "--failure-domain", "rack1"]).await?;

    stage.log_step("power off two of three hosts");
    for host in LOST_HOSTS {
        stage.power(host, PowerAction::Off).await?;
    }
    let rejected = stage.try_quorate(SURVIVOR, &["token", "create"]).await?;
    ensure!(rejected.code != 0, "something was committed without a majority");

    stage.log_step("recover the surviving host");
    let started = Instant::now();
    let while_running = stage.try_quorate(SURVIVOR, &RECOVER_ARGS).await?;
    ensure!(while_running.code != 0 && while_running.stderr.contains("in use"), "hostd runs: {}", while_running.stderr);
    stage.sh(SURVIVOR, "service hostd stop").await?;
    let dry_run = stage.try_quorate(SURVIVOR, &["site", "recover"]).await?;
    ensure!(
        dry_run.code != 0 && dry_run.stderr.contains("nothing was changed"),
        "the dry run did not fail as expected: {}",
        dry_run.stderr
    );
    ensure!(
        dry_run.stdout.contains("host2, with 1 VM"),
        "the dry run does not list the removed hosts: {}",
        dry_run.stdout
    );
    stage.quorate(SURVIVOR, &RECOVER_ARGS).await?;
    stage.sh(SURVIVOR, "service hostd start").await?;
    stage.wait_for_hostd(SURVIVOR).await?;
    let since_ns = stage.now_ns();
    guest.wait_for_counter(stage, SURVIVOR, since_ns).await?;
    guest.wait_for_status(stage, SURVIVOR, "Up", TIMEOUT).await?;
    table.add_duration("first command -> the lost host's guest runs here", started.elapsed().as_secs_f64());
    ensure!(guest.epoch(stage, SURVIVOR).await? > epoch, "the guest has no new permit");
    let host_view = stage.quorate_json(SURVIVOR, &["host", "show", "host1"]).await?;
    ensure!(
        find_field(&host_view, "failure_domain").is_some_and(|domain| domain == "rack1"),
        "an acknowledged change is missing: {host_view}"
    );
    let events = stage.quorate(SURVIVOR, &["events", "--from", "oldest"]).await?;
    for kind in ["SiteRecovered", "HostRemoved", "VmPermitReleased"] {
        ensure!(events.contains(kind), "the log has no {kind}");
    }

    stage.log_step("a lost host returns with its old state and is rejected");
    let returned_ns = stage.now_ns();
    stage.power(LOST_HOSTS[0], PowerAction::On).await?;
    stage.wait_for_hostd(LOST_HOSTS[0]).await?;
    let probe_output = probe_api(stage, LOST_HOSTS[0], SURVIVOR).await?;
    ensure!(probe_output.contains("no connection"), "a host of the old generation was accepted: {probe_output}");
    let log_line = stage.sh(SURVIVOR, "grep -m1 'another cluster' /var/log/hostd.log").await?;
    println!("{SURVIVOR}'s log | {}", log_line.trim());
    // A restarted follower may report its former leader until its election timeout.
    stage
        .wait_until("the old host has no leader", TIMEOUT, async || {
            let status = stage.quorate_json(LOST_HOSTS[0], &["status"]).await?;
            Ok(status["member"]["leader"].is_null().then_some(()))
        })
        .await?;
    ensure!(stage.counter_samples(LOST_HOSTS[0], &guest.id, returned_ns)?.is_empty(), "its guest runs a second time");

    stage.log_step("wipe both hosts and join them again");
    stage.power(LOST_HOSTS[1], PowerAction::On).await?;
    for host in LOST_HOSTS {
        stage.wait_for_hostd(host).await?;
        stage
            .sh(host, "service hostd stop; cd /var/lib/quorate && rm -rf identity raft marks; service hostd start")
            .await?;
        stage.wait_for_hostd(host).await?;
        let token = stage.new_token(SURVIVOR).await?;
        stage.join(host, &token).await?;
    }
    stage.wait_for_voters(stage.host_count()).await?;
    ensure!(guest.epoch(stage, LOST_HOSTS[1]).await? > epoch, "the new hosts do not see the guest's new permit");
    table.row("voters afterwards", "3", "3");
    table.print();
    Ok(())
}
