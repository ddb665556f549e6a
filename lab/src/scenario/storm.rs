//! `lab show storm`: two learners and one voter of five hosts fall silent at once, so that the network is more likely to have failed than they.
//! Leases prove nothing then, and a fence device does. Later fencing is disarmed, and armed again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::fence_device::FenceDevices;
use super::guest::{Guest, Shape};
use super::stage::Stage;
use super::table::Table;
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

/// Twice as long as a host that is lost alone keeps its guests.
const QUIET_FOR: Duration = Duration::from_secs(60);
const PLACED_WITHIN: Duration = Duration::from_secs(60);

pub async fn tell(stage: &mut Stage) -> Result<()> {
    stage.hosts_are_watched().await?;
    stage.form_cluster().await?;
    let asker = stage.leader(HostId(1)).await?;
    let voters = voters(stage, asker).await?;
    ensure!(voters.len() == 3, "{voters:?} vote, not three hosts");
    let learners: Vec<HostId> = stage.hosts().filter(|host| !voters.contains(host)).collect();
    let [waits, switched] = learners[..] else { anyhow::bail!("{learners:?} do not vote, not two hosts") };
    let voter = *voters.iter().find(|host| **host != asker).context("there are three voters")?;
    FenceDevices::install(stage, asker, [switched].into_iter()).await?;
    let mut guests = Vec::new();
    for (name, disk, home) in [("db1", "shared1", waits), ("db2", "shared2", switched)] {
        let shape = Shape { vcpus: 1, disks: &[disk], address: None, agent: false, lease: true };
        let guest = Guest::define(stage, asker, name, &shape).await?;
        guest.start(stage, asker, home).await?;
        guests.push(guest);
    }
    let [kept, moved] = &guests[..] else { anyhow::bail!("there are two guests") };
    let mut table = Table::default();

    stage.say(&format!("{waits}, {switched} and {voter} are cut off; {switched} has a fence device"));
    let (epoch, cut) = (kept.epoch(stage, asker).await?, Instant::now());
    for host in [waits, switched, voter] {
        stage.link(host, LinkChange::Cut).await?;
    }
    let placed_s = placed_elsewhere(stage, asker, moved, switched).await?;
    table.seconds("fence device: its guest is started elsewhere after", placed_s, "<= 40 s");
    tokio::time::sleep(QUIET_FOR.saturating_sub(cut.elapsed())).await;
    ensure!(kept.epoch(stage, asker).await? == epoch, "{} has another permit", kept.name);
    stage.quorate(asker, &["host", "show", &waits.to_string()]).await?;
    let status = stage.quorate(asker, &["status"]).await?;
    ensure!(status.contains("3 of 5 hosts are silent"), "`quorate status` does not say why {} waits", kept.name);

    stage.say("the network is whole again");
    let healed_ns = stage.now_ns();
    for host in [waits, switched, voter] {
        stage.link(host, LinkChange::Heal).await?;
    }
    let counts = async || Ok(stage.counters(waits, &kept.id, healed_ns)?.first().cloned());
    let goes_on = stage.until(&format!("{} counts", kept.name), Duration::from_secs(90), counts).await?;
    ensure!(kept.epoch(stage, asker).await? == epoch, "{} has another permit", kept.name);
    let before = stage.counters(waits, &kept.id, 0)?;
    ensure!(before.first().is_some_and(|first| first.boot == goes_on.boot), "{} booted anew", kept.name);
    table.row(
        "lease alone: its guest waits, and goes on when the network is back",
        "same boot".to_owned(),
        "same boot",
    );
    stage.hosts_are_up().await?;

    stage.say("fencing is disarmed, and a host loses its power");
    stage.quorate(asker, &["fencing", "disarm"]).await?;
    stage.power(waits, PowerAction::Off).await?;
    tokio::time::sleep(QUIET_FOR).await;
    ensure!(kept.epoch(stage, asker).await? == epoch, "{} has another permit", kept.name);
    let status = stage.quorate(asker, &["status"]).await?;
    ensure!(status.contains("quorate fencing arm"), "`quorate status` does not say what to do");
    stage.quorate(asker, &["fencing", "arm"]).await?;
    let status = stage.quorate(asker, &["status"]).await?;
    ensure!(status.contains("its watchdog is suspended"), "lease expiry fences a host whose watchdog is suspended");
    stage.quorate(asker, &["host", "fence", &waits.to_string(), "--is-off"]).await?;
    let placed_s = placed_elsewhere(stage, asker, kept, waits).await?;
    table.seconds(
        "armed again and confirmed off: the guest of the lost host is started elsewhere after",
        placed_s,
        "at once",
    );
    table.print();
    Ok(())
}

async fn voters(stage: &Stage, asker: HostId) -> Result<Vec<HostId>> {
    let ids = stage.query(asker, &["status"]).await?["member"]["voters"].as_array().context("nobody votes")?.clone();
    let listed = stage.query(asker, &["host", "list"]).await?;
    let hosts = listed["items"].as_array().context("`host list` lists nothing")?;
    let voting = hosts.iter().filter(|host| ids.contains(&host["id"]));
    voting
        .map(|host| host["name"].as_str().context("a host without a name")?.parse().map_err(anyhow::Error::msg))
        .collect()
}

/// Seconds until the guest has another host.
async fn placed_elsewhere(stage: &Stage, asker: HostId, guest: &Guest, home: HostId) -> Result<f64> {
    let since = Instant::now();
    let what = format!("{} has another host", guest.name);
    let placed = async || Ok(guest.home(stage, asker).await.ok().filter(|host| *host != home));
    stage.until(&what, PLACED_WITHIN, placed).await?;
    Ok(since.elapsed().as_secs_f64())
}
