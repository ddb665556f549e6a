//! `lab show host-loss`: fails a host under HA guests in several ways. The guests must restart elsewhere in about 30 s,
//! and no disk may have two writers, even after the host returns. `--fence-devices` adds power fencing with healthy and
//! faulty devices.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::fence_device::{self, Behavior, FenceDevices};
use super::guest::{BOOT_LIMIT, Guest, GuestSpec};
use super::migrate_failures::one_writer;
use super::stage::{DiskWrite, Stage};
use super::table::Table;
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

/// Each guest stamps its own disk every second.
const DISKS: [&str; 4] = ["shared1", "shared2", "shared3", "shared4"];
/// Target from the loss of a host until its guests start elsewhere. The table only marks a miss, because the time
/// depends on this machine. The failover simulation enforces it in virtual time.
const PROMISED_S: f64 = 40.0;
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(240);
/// Minimum duration of a stall.
const STALLED: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    PowerOff,
    /// Runs under load and reaches its storage, but no other host.
    CutOff,
    HostdStopped,
    /// Executes nothing while its clock keeps running.
    Stalled,
    /// Its clock stops too, so lease expiry proves nothing.
    Paused,
}

/// The fault, and the behavior of the host's fence device if it has one.
type Case = (Fault, Option<Behavior>);

const BY_LEASE: [Case; 4] =
    [(Fault::PowerOff, None), (Fault::CutOff, None), (Fault::HostdStopped, None), (Fault::Stalled, None)];
const BY_POWER: [Case; 8] = [
    (Fault::PowerOff, Some(Behavior::Healthy)),
    (Fault::CutOff, Some(Behavior::Healthy)),
    (Fault::Paused, Some(Behavior::Healthy)),
    (Fault::Stalled, Some(Behavior::Healthy)),
    (Fault::CutOff, Some(Behavior::Lies)),
    (Fault::CutOff, Some(Behavior::Locked)),
    (Fault::PowerOff, Some(Behavior::Slow)),
    (Fault::PowerOff, Some(Behavior::Dead)),
];

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Fault::PowerOff => "power off",
            Fault::CutOff => "network cut under load, guests alive on shared storage",
            Fault::HostdStopped => "hostd stopped",
            Fault::Stalled => "stopped by a signal for 60 s",
            Fault::Paused => "paused by its hypervisor",
        }
    }

    async fn inject(self, stage: &Stage, host: HostId) -> Result<()> {
        match self {
            Fault::PowerOff => stage.power(host, PowerAction::Off).await,
            Fault::CutOff => {
                let load = "for i in 1 2; do setsid timeout 45 sh -c 'while :; do :; done' >/dev/null 2>&1 & done";
                stage.sh(host, load).await?;
                stage.link(host, LinkChange::Cut).await
            }
            Fault::HostdStopped => stage.sh(host, "service hostd stop").await.map(drop),
            Fault::Stalled => stage.power(host, PowerAction::Stall).await,
            Fault::Paused => stage.power(host, PowerAction::Pause).await,
        }
    }

    /// A fence device may have power-cycled the host, in which case only its network needs repair.
    async fn repair(self, stage: &Stage, host: HostId, has_device: bool) -> Result<()> {
        if has_device {
            stage.link(host, LinkChange::Heal).await?;
            return stage.power(host, PowerAction::On).await;
        }
        match self {
            Fault::PowerOff => stage.power(host, PowerAction::On).await,
            Fault::CutOff => stage.link(host, LinkChange::Heal).await,
            Fault::HostdStopped => stage.sh(host, "service hostd start").await.map(drop),
            Fault::Stalled => stage.power(host, PowerAction::Unstall).await,
            Fault::Paused => stage.power(host, PowerAction::Resume).await,
        }
    }
}

/// `only` restricts the run to one fault.
pub(crate) async fn run(stage: &mut Stage, runs: u32, fence_devices: bool, only: Option<Fault>) -> Result<()> {
    stage.hosts_are_watched().await?;
    stage.form_ready_cluster().await?;
    let first = HostId(1);
    let devices = match fence_devices {
        true => Some(FenceDevices::install(stage, first, stage.hosts()).await?),
        false => None,
    };
    let all: &[Case] = if devices.is_some() { &BY_POWER } else { &BY_LEASE };
    let cases: Vec<Case> = all.iter().copied().filter(|(blow, _)| only.is_none_or(|only| only == *blow)).collect();
    ensure!(!cases.is_empty(), "this fault requires --fence-devices");
    let mut guests = Vec::new();
    for (number, disk) in DISKS.iter().enumerate() {
        let shape = GuestSpec { vcpus: 1, disks: &[disk], address: None, agent: false, lease: true };
        guests.push(Guest::define(stage, first, &format!("db{number}"), &shape).await?);
    }
    // Start with the leader's host: the site must elect a new leader before the lease timeout starts.
    let leader = stage.leader(first).await?;
    for guest in &guests {
        guest.start(stage, first, leader).await?;
    }
    stage.echo = false;
    let since_ns = stage.now_ns();
    let mut started: Vec<Vec<f64>> = vec![Vec::new(); cases.len()];
    for run in 0..runs as usize {
        let (blow, behavior) = cases[run % cases.len()];
        if let (Some(devices), Some(behavior)) = (&devices, behavior) {
            devices.set_behavior(behavior);
        }
        started[run % cases.len()].push(lose(stage, &guests, (blow, behavior)).await?);
        if let Some(devices) = &devices {
            devices.set_behavior(Behavior::Healthy);
        }
        settle(stage, &guests).await?;
        // A leader that was elected while the devices lied has disqualified them.
        for host in stage.hosts().filter(|_| behavior == Some(Behavior::Lies)) {
            fence_device::verify(stage, first, host).await?;
        }
    }
    let mut table = Table::default();
    for (case, mut took_s) in cases.iter().zip(started).filter(|(_, took_s)| !took_s.is_empty()) {
        table.spread_within(&format!("{} -> last guest is started elsewhere", name(*case)), &mut took_s, PROMISED_S);
    }
    let mut changes = 0;
    for disk in DISKS {
        changes += one_writer(&stage.writes(disk)?, since_ns).with_context(|| format!("{disk} had two writers"))?;
    }
    table.row("disk writer changes (never back to an older writer)", changes.to_string(), "");
    table.print();
    Ok(())
}

fn name((blow, behavior): Case) -> String {
    match behavior {
        None => blow.name().to_owned(),
        Some(behavior) => format!("{}, its fence device {}", blow.name(), format!("{behavior:?}").to_lowercase()),
    }
}

/// Fails the host with the most guests and returns the seconds until the last is placed elsewhere. Waits until they
/// write there, then restores the host.
async fn lose(stage: &Stage, guests: &[Guest], case: Case) -> Result<f64> {
    let (blow, behavior) = case;
    let homes = homes_of(stage, HostId(1), guests).await?;
    let lost = stage.hosts().max_by_key(|host| homes.iter().filter(|home| *home == host).count());
    let lost = lost.context("a lab has hosts")?;
    let via = stage.hosts().find(|host| *host != lost).context("a lab has three hosts")?;
    let moved: Vec<_> = guests.iter().zip(&homes).zip(DISKS).filter(|((_, home), _)| **home == lost).collect();
    stage.log_step(&format!("{lost} is lost under {} guests: {}", moved.len(), name(case)));
    blow.inject(stage, lost).await?;
    let lost_ns = stage.now_ns();
    let placed = async || Ok((!homes_of(stage, via, guests).await?.contains(&lost)).then_some(()));
    stage.until(&format!("the guests of {lost} have other hosts"), PLACEMENT_TIMEOUT, placed).await?;
    let last_ns = stage.now_ns();
    if behavior.is_some() {
        let shown = stage.query(via, &["host", "show", &lost.to_string()]).await?;
        println!("  `quorate host show {lost}`: {}; {}", shown["item"]["fencing"], shown["item"]["power_order"]);
    }
    for ((guest, _), disk) in &moved {
        let elsewhere = |write: &DiskWrite| write.t_ns > lost_ns && write.host != lost.0;
        let writes = async || Ok(stage.writes(disk)?.into_iter().find(elsewhere));
        let write = stage.until(&format!("{} writes elsewhere", guest.name), BOOT_LIMIT, writes).await?;
        println!("  {} writes on host{} after {:.1} s", guest.name, write.host, (write.t_ns - lost_ns) as f64 / 1e9);
    }
    if blow == Fault::Stalled {
        tokio::time::sleep(STALLED.saturating_sub(Duration::from_nanos(stage.now_ns() - lost_ns))).await;
    }
    blow.repair(stage, lost, behavior.is_some()).await?;
    Ok((last_ns - lost_ns) as f64 / 1e9)
}

/// The host of each guest. A query for each would add seconds to the measured time, because `via` is booting guests.
async fn homes_of(stage: &Stage, via: HostId, guests: &[Guest]) -> Result<Vec<HostId>> {
    let listed = stage.query(via, &["vm", "list"]).await?;
    let vms = listed["items"].as_array().context("`vm list` lists nothing")?;
    let home = |guest: &Guest| -> Result<HostId> {
        let name = vms.iter().find(|vm| vm["id"] == guest.id).and_then(|vm| vm["host_name"].as_str());
        name.with_context(|| format!("{} has no host", guest.name))?.parse().map_err(anyhow::Error::msg)
    };
    guests.iter().map(home).collect()
}

/// Waits until all hosts and guests are up.
async fn settle(stage: &Stage, guests: &[Guest]) -> Result<()> {
    for host in stage.hosts() {
        stage.wait_for_hostd(host).await?;
    }
    stage.voters_reach(stage.host_count()).await?;
    stage.hosts_are_up().await?;
    for guest in guests {
        guest.reaches(stage, HostId(1), "Up", Duration::from_secs(120)).await?;
    }
    Ok(())
}
