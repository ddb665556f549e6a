//! `lab show minority`: two of three hosts are cut off for a minute. Nothing is fenced, nothing starts twice.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::restart::check_one_boot_per_epoch;
use super::stage::{ScenarioContext, largest_gap};
use super::table::ResultTable;
use crate::control::LinkChange;
use crate::state::HostId;

const PARTITION_DURATION: Duration = Duration::from_secs(60);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    stage.form_ready_cluster().await?;
    let via = HostId(1);
    let leader = stage.leader(via).await?;
    let followers: Vec<HostId> = stage.hosts().filter(|host| *host != leader).collect();
    let cut_hosts = [leader, followers[0]];
    let lease_guest = Guest::define(
        stage,
        via,
        "lease1",
        &GuestSpec { vcpus: 1, disks: &["shared1"], address: None, has_agent: false, is_ha: true },
    )
    .await?;
    let operator_guest = Guest::define(
        stage,
        via,
        "operator1",
        &GuestSpec { vcpus: 1, disks: &["shared2"], address: None, has_agent: false, is_ha: false },
    )
    .await?;
    lease_guest.start(stage, via, cut_hosts[1]).await?;
    operator_guest.start(stage, via, cut_hosts[1]).await?;
    operator_guest.wait_for_counter(stage, cut_hosts[1], 0).await?;
    let (lease_epoch, operator_epoch) = (lease_guest.epoch(stage, via).await?, operator_guest.epoch(stage, via).await?);

    stage.log_step(&format!("{} and {} are cut off for a minute", cut_hosts[0], cut_hosts[1]));
    let started_ns = stage.now_ns();
    for host in cut_hosts {
        stage.change_link(host, LinkChange::Cut).await?;
    }
    tokio::time::sleep(PARTITION_DURATION).await;
    for host in cut_hosts {
        stage.change_link(host, LinkChange::Heal).await?;
    }
    let healed_ns = stage.now_ns();
    stage.log_step("the network is restored");
    for guest in [&lease_guest, &operator_guest] {
        let what = format!("{} counts", guest.name);
        stage
            .wait_until(&what, Duration::from_secs(120), async || {
                Ok(stage.counter_samples(cut_hosts[1], &guest.id, healed_ns)?.first().cloned())
            })
            .await?;
        guest.wait_for_status(stage, via, "Up", Duration::from_secs(120)).await?;
    }
    ensure!(lease_guest.epoch(stage, via).await? == lease_epoch, "the lease guest has another permit");
    ensure!(operator_guest.epoch(stage, via).await? == operator_epoch, "the operator guest has another permit");

    let (lease_gap, ..) =
        largest_gap(&stage.counter_samples(cut_hosts[1], &lease_guest.id, started_ns)?).context("silence")?;
    let (operator_gap, ..) =
        largest_gap(&stage.counter_samples(cut_hosts[1], &operator_guest.id, started_ns)?).context("silence")?;
    ensure!(lease_gap > 30.0, "the lease guest did not pause: largest gap {lease_gap:.1} s");
    ensure!(operator_gap < 5.0, "the operator guest stalled for {operator_gap:.1} s");
    let events = stage.sh(via, "quorate -o json events --from oldest --kind HostFenced,VmPermitGranted").await?;
    ensure!(!events.contains("HostFenced"), "a host was fenced");
    // The log also has the permits of earlier scenarios in this lab.
    let grants =
        events.lines().filter(|line| line.contains(&lease_guest.id) || line.contains(&operator_guest.id)).count();
    ensure!(grants == 2, "{grants} permits were granted for two starts");
    check_one_boot_per_epoch(stage)?;

    let mut table = ResultTable::default();
    table.row("lease guest: paused for", format!("{lease_gap:.2} s"), "pauses, then resumes in the same boot");
    table.row("operator guest: largest gap", format!("{operator_gap:.2} s"), "runs on");
    table.row("permits granted in all", grants.to_string(), "2, one a start");
    table.print();
    Ok(())
}
