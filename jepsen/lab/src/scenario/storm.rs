//! `lab show storm`: two learners and one voter of five hosts become unreachable at once, which suggests a network
//! failure. Lease expiry then does not fence, but a fence device does. Later, fencing is disarmed and rearmed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::fence_device::FenceDevices;
use super::guest::{Guest, GuestSpec};
use super::stage::Stage;
use super::table::Table;
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

/// Twice as long as a host that is lost alone keeps its guests.
const QUIET_DURATION: Duration = Duration::from_secs(60);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(stage: &mut Stage) -> Result<()> {
    stage.hosts_are_watched().await?;
    stage.form_ready_cluster().await?;
    let via = stage.leader(HostId(1)).await?;
    let voters = voters(stage, via).await?;
    ensure!(voters.len() == 3, "{voters:?} vote, not three hosts");
    let learners: Vec<HostId> = stage.hosts().filter(|host| !voters.contains(host)).collect();
    let [waits, switched] = learners[..] else { anyhow::bail!("{learners:?} do not vote, not two hosts") };
    let voter = *voters.iter().find(|host| **host != via).context("there are three voters")?;
    FenceDevices::install(stage, via, [switched].into_iter()).await?;
    let mut guests = Vec::new();
    for (name, disk, home) in [("db1", "shared1", waits), ("db2", "shared2", switched)] {
        let shape = GuestSpec { vcpus: 1, disks: &[disk], address: None, agent: false, lease: true };
        let guest = Guest::define(stage, via, name, &shape).await?;
        guest.start(stage, via, home).await?;
        guests.push(guest);
    }
    let [kept, moved] = &guests[..] else { anyhow::bail!("there are two guests") };
    let mut table = Table::default();

    stage.log_step(&format!("{waits}, {switched} and {voter} are cut off; {switched} has a fence device"));
    let (epoch, cut) = (kept.epoch(stage, via).await?, Instant::now());
    for host in [waits, switched, voter] {
        stage.link(host, LinkChange::Cut).await?;
    }
    let placed_s = placed_elsewhere(stage, via, moved, switched).await?;
    table.seconds_within("fence device: its guest is started elsewhere after", placed_s, 40.0);
    tokio::time::sleep(QUIET_DURATION.saturating_sub(cut.elapsed())).await;
    ensure!(kept.epoch(stage, via).await? == epoch, "{} has another permit", kept.name);
    stage.quorate(via, &["host", "show", &waits.to_string()]).await?;
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(
        status.contains("3 of 5 hosts are unreachable"),
        "`quorate status` does not explain why {} waits",
        kept.name
    );

    stage.log_step("the network is restored");
    let healed_ns = stage.now_ns();
    for host in [waits, switched, voter] {
        stage.link(host, LinkChange::Heal).await?;
    }
    let counts = async || Ok(stage.counters(waits, &kept.id, healed_ns)?.first().cloned());
    let resumed = stage.until(&format!("{} counts", kept.name), Duration::from_secs(90), counts).await?;
    ensure!(kept.epoch(stage, via).await? == epoch, "{} has another permit", kept.name);
    let before = stage.counters(waits, &kept.id, 0)?;
    ensure!(before.first().is_some_and(|first| first.boot == resumed.boot), "{} rebooted", kept.name);
    table.row("lease only: the guest waits, and resumes when the network is back", "same boot".to_owned(), "same boot");
    // Its fence device has power-cycled it, so it may still be booting.
    stage.wait_for_hostd(switched).await?;
    stage.hosts_are_up().await?;

    stage.log_step("fencing is disarmed, and a host loses its power");
    stage.quorate(via, &["fencing", "disarm"]).await?;
    stage.power(waits, PowerAction::Off).await?;
    tokio::time::sleep(QUIET_DURATION).await;
    ensure!(kept.epoch(stage, via).await? == epoch, "{} has another permit", kept.name);
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(status.contains("quorate site fencing arm"), "`quorate status` does not suggest arming fencing");
    stage.quorate(via, &["fencing", "arm"]).await?;
    let status = stage.quorate(via, &["status"]).await?;
    ensure!(status.contains("its watchdog is suspended"), "lease expiry fences a host whose watchdog is suspended");
    stage.quorate(via, &["host", "fence", &waits.to_string(), "--confirm-off"]).await?;
    let placed_s = placed_elsewhere(stage, via, kept, waits).await?;
    table.seconds("armed again and confirmed off: the guest of the lost host is started elsewhere after", placed_s);
    table.print();
    Ok(())
}

async fn voters(stage: &Stage, via: HostId) -> Result<Vec<HostId>> {
    let ids =
        stage.query(via, &["status"]).await?["member"]["voters"].as_array().context("no voters in the status")?.clone();
    let listed = stage.query(via, &["host", "list"]).await?;
    let hosts = listed["items"].as_array().context("`host list` lists nothing")?;
    let voting = hosts.iter().filter(|host| ids.contains(&host["id"]));
    voting
        .map(|host| host["name"].as_str().context("a host without a name")?.parse().map_err(anyhow::Error::msg))
        .collect()
}

/// Seconds until the guest has another host.
async fn placed_elsewhere(stage: &Stage, via: HostId, guest: &Guest, home: HostId) -> Result<f64> {
    let since = Instant::now();
    let what = format!("{} has another host", guest.name);
    let placed = async || Ok(guest.home(stage, via).await.ok().filter(|host| *host != home));
    stage.until(&what, PLACEMENT_TIMEOUT, placed).await?;
    Ok(since.elapsed().as_secs_f64())
}
