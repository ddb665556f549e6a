//! `lab show storm`: two learners and one voter of five hosts become unreachable at once, which suggests a network
//! failure. Lease expiry then does not fence, but a fence device does. Later, fencing is disarmed and rearmed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::fence_device::FenceDevices;
use super::guest::{Guest, GuestSpec};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

/// Twice as long as a host that is lost alone keeps its guests.
const QUIET_DURATION: Duration = Duration::from_secs(60);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    stage.enable_watchdogs().await?;
    stage.form_ready_cluster().await?;
    let via = stage.leader(HostId(1)).await?;
    let voters = voters(stage, via).await?;
    ensure!(voters.len() == 3, "{voters:?} vote, not three hosts");
    let learners: Vec<HostId> = stage.hosts().filter(|host| !voters.contains(host)).collect();
    let [lease_only_host, power_fenced_host] = learners[..] else {
        anyhow::bail!("{learners:?} do not vote, not two hosts")
    };
    let voter = *voters.iter().find(|host| **host != via).context("there are three voters")?;
    FenceDevices::install(stage, via, [power_fenced_host].into_iter()).await?;
    let mut guests = Vec::new();
    for (name, disk, guest_host) in [("db1", "shared1", lease_only_host), ("db2", "shared2", power_fenced_host)] {
        let guest_spec = GuestSpec { vcpus: 1, disks: &[disk], address: None, has_agent: false, is_ha: true };
        let guest = Guest::define(stage, via, name, &guest_spec).await?;
        guest.start(stage, via, guest_host).await?;
        guests.push(guest);
    }
    let [waiting_guest, restarted_guest] = &guests[..] else { anyhow::bail!("there are two guests") };
    let mut table = ResultTable::default();

    stage.log_step(&format!(
        "{lease_only_host}, {power_fenced_host} and {voter} are cut off; {power_fenced_host} has a fence device"
    ));
    let (epoch, cut_at) = (waiting_guest.epoch(stage, via).await?, Instant::now());
    for host in [lease_only_host, power_fenced_host, voter] {
        stage.change_link(host, LinkChange::Cut).await?;
    }
    let placed_s = wait_until_placed_elsewhere(stage, via, restarted_guest, power_fenced_host).await?;
    table.add_duration_with_target("fence device: its guest is started elsewhere after", placed_s, 40.0);
    tokio::time::sleep(QUIET_DURATION.saturating_sub(cut_at.elapsed())).await;
    ensure!(waiting_guest.epoch(stage, via).await? == epoch, "{} has another permit", waiting_guest.name);
    stage.quorate(via, &["host", "show", &lease_only_host.to_string()]).await?;
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(
        status.contains("3 of 5 hosts are unreachable"),
        "`quorate status` does not explain why {} waits",
        waiting_guest.name
    );

    stage.log_step("the network is restored");
    let healed_ns = stage.now_ns();
    for host in [lease_only_host, power_fenced_host, voter] {
        stage.change_link(host, LinkChange::Heal).await?;
    }
    let counts = async || Ok(stage.counter_samples(lease_only_host, &waiting_guest.id, healed_ns)?.first().cloned());
    let resumed = stage.wait_until(&format!("{} counts", waiting_guest.name), Duration::from_secs(90), counts).await?;
    ensure!(waiting_guest.epoch(stage, via).await? == epoch, "{} has another permit", waiting_guest.name);
    let all_counters = stage.counter_samples(lease_only_host, &waiting_guest.id, 0)?;
    ensure!(
        all_counters.first().is_some_and(|first| first.boot_id == resumed.boot_id),
        "{} rebooted",
        waiting_guest.name
    );
    table.row("lease only: the guest waits, and resumes when the network is back", "same boot".to_owned(), "same boot");
    // Its fence device has power-cycled it, so it may still be booting.
    stage.wait_for_hostd(power_fenced_host).await?;
    stage.wait_until_hosts_up().await?;

    stage.log_step("fencing is disarmed, and a host loses its power");
    stage.quorate(via, &["fencing", "disarm"]).await?;
    stage.power(lease_only_host, PowerAction::Off).await?;
    tokio::time::sleep(QUIET_DURATION).await;
    ensure!(waiting_guest.epoch(stage, via).await? == epoch, "{} has another permit", waiting_guest.name);
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(status.contains("quorate site fencing arm"), "`quorate status` does not suggest arming fencing");
    stage.quorate(via, &["fencing", "arm"]).await?;
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(status.contains("its watchdog is suspended"), "lease expiry fences a host whose watchdog is suspended");
    stage.quorate(via, &["host", "fence", &lease_only_host.to_string(), "--confirm-off"]).await?;
    let placed_s = wait_until_placed_elsewhere(stage, via, waiting_guest, lease_only_host).await?;
    table
        .add_duration("armed again and confirmed off: the guest of the lost host is started elsewhere after", placed_s);
    table.print();
    Ok(())
}

async fn voters(stage: &ScenarioContext, via: HostId) -> Result<Vec<HostId>> {
    let ids = stage.quorate_json(via, &["status"]).await?["member"]["voters"]
        .as_array()
        .context("no voters in the status")?
        .clone();
    let host_list = stage.quorate_json(via, &["host", "list"]).await?;
    let hosts = host_list["items"].as_array().context("`host list` lists nothing")?;
    let voting = hosts.iter().filter(|host| ids.contains(&host["id"]));
    voting
        .map(|host| host["name"].as_str().context("a host without a name")?.parse().map_err(anyhow::Error::msg))
        .collect()
}

/// Seconds until the guest has another host.
async fn wait_until_placed_elsewhere(
    stage: &ScenarioContext,
    via: HostId,
    guest: &Guest,
    old_host: HostId,
) -> Result<f64> {
    let started = Instant::now();
    let what = format!("{} has another host", guest.name);
    let placed = async || Ok(guest.current_host(stage, via).await.ok().filter(|host| *host != old_host));
    stage.wait_until(&what, PLACEMENT_TIMEOUT, placed).await?;
    Ok(started.elapsed().as_secs_f64())
}
