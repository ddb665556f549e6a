//! `lab show recover`: two of three hosts are lost permanently, and the operator recovers the third. Their guests
//! restart, no acknowledged write is lost, and hosts of the old site are rejected.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::guest::{Guest, GuestSpec, field};
use super::join::probe_api;
use super::stage::Stage;
use super::table::Table;
use crate::control::PowerAction;
use crate::state::HostId;

const SURVIVOR: HostId = HostId(1);
const LOST: [HostId; 2] = [HostId(2), HostId(3)];
const RECOVER_ARGS: [&str; 3] = ["site", "recover", "--all-other-hosts-are-off"];
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn run(stage: &mut Stage) -> Result<()> {
    let mut table = Table::default();
    stage.form_ready_cluster().await?;
    let guest = Guest::define(
        stage,
        SURVIVOR,
        "web1",
        &GuestSpec { vcpus: 1, disks: &["shared1"], address: None, agent: false, lease: true },
    )
    .await?;
    guest.start(stage, SURVIVOR, LOST[0]).await?;
    let epoch = guest.epoch(stage, SURVIVOR).await?;
    stage.quorate(LOST[1], &["host", "set", "host1", "--failure-domain", "rack1"]).await?;

    stage.log_step("power off two of three hosts");
    for host in LOST {
        stage.power(host, PowerAction::Off).await?;
    }
    let rejected = stage.try_quorate(SURVIVOR, &["token", "create"]).await?;
    ensure!(rejected.code != 0, "something was committed without a majority");

    stage.log_step("recover the surviving host");
    let begun = Instant::now();
    let running = stage.try_quorate(SURVIVOR, &RECOVER_ARGS).await?;
    ensure!(running.code != 0 && running.stderr.contains("in use"), "hostd runs: {}", running.stderr);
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
    guest.counts(stage, SURVIVOR, since_ns).await?;
    guest.reaches(stage, SURVIVOR, "Up", TIMEOUT).await?;
    table.seconds("first command -> the lost host's guest runs here", begun.elapsed().as_secs_f64());
    ensure!(guest.epoch(stage, SURVIVOR).await? > epoch, "the guest has no new permit");
    let shown = stage.query(SURVIVOR, &["host", "show", "host1"]).await?;
    ensure!(
        field(&shown, "failure_domain").is_some_and(|domain| domain == "rack1"),
        "an acknowledged change is missing: {shown}"
    );
    let events = stage.quorate(SURVIVOR, &["events", "--from", "oldest"]).await?;
    for kind in ["SiteRecovered", "HostRemoved", "VmPermitReleased"] {
        ensure!(events.contains(kind), "the log has no {kind}");
    }

    stage.log_step("a lost host returns with its old state and is rejected");
    let back_ns = stage.now_ns();
    stage.power(LOST[0], PowerAction::On).await?;
    stage.wait_for_hostd(LOST[0]).await?;
    let knocked = probe_api(stage, LOST[0], SURVIVOR).await?;
    ensure!(knocked.contains("no connection"), "a host of the old generation was accepted: {knocked}");
    let logged = stage.sh(SURVIVOR, "grep -m1 'another cluster' /var/log/hostd.log").await?;
    println!("{SURVIVOR}'s log | {}", logged.trim());
    // A restarted follower may report its former leader until its election timeout.
    stage
        .until("the old host has no leader", TIMEOUT, async || {
            let status = stage.query(LOST[0], &["status"]).await?;
            Ok(status["member"]["leader"].is_null().then_some(()))
        })
        .await?;
    ensure!(stage.counters(LOST[0], &guest.id, back_ns)?.is_empty(), "its guest runs a second time");

    stage.log_step("wipe both hosts and join them again");
    stage.power(LOST[1], PowerAction::On).await?;
    for host in LOST {
        stage.wait_for_hostd(host).await?;
        stage
            .sh(host, "service hostd stop; cd /var/lib/quorate && rm -rf identity raft marks; service hostd start")
            .await?;
        stage.wait_for_hostd(host).await?;
        let token = stage.new_token(SURVIVOR).await?;
        stage.join(host, &token).await?;
    }
    stage.voters_reach(stage.host_count()).await?;
    ensure!(guest.epoch(stage, LOST[1]).await? > epoch, "the new hosts do not see the guest's new permit");
    table.row("voters afterwards", "3", "3");
    table.print();
    Ok(())
}
