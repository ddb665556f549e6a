//! `lab show host-loss`: fails a host under HA guests in several ways. The guests must restart elsewhere in about 30 s,
//! and no disk may have two writers, even after the host returns. `--fence-devices` adds power fencing with healthy and
//! faulty devices.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::fence_device::{self, Behavior, FenceDevices};
use super::guest::{GUEST_BOOT_TIMEOUT, Guest, GuestSpec};
use super::migrate_failures::check_single_writer;
use super::stage::{DiskWrite, ScenarioContext};
use super::table::ResultTable;
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

/// Each guest stamps its own disk every second.
const DISKS: [&str; 4] = ["shared1", "shared2", "shared3", "shared4"];
/// Target from the loss of a host until its guests start elsewhere. The table only marks a miss, because the time
/// depends on this machine. The failover simulation enforces it in virtual time.
const FAILOVER_TARGET_S: f64 = 40.0;
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(240);
/// Minimum duration of a stall.
const STALL_DURATION: Duration = Duration::from_secs(60);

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

const LEASE_CASES: [Case; 4] =
    [(Fault::PowerOff, None), (Fault::CutOff, None), (Fault::HostdStopped, None), (Fault::Stalled, None)];
const POWER_FENCING_CASES: [Case; 8] = [
    (Fault::PowerOff, Some(Behavior::Healthy)),
    (Fault::CutOff, Some(Behavior::Healthy)),
    (Fault::Paused, Some(Behavior::Healthy)),
    (Fault::Stalled, Some(Behavior::Healthy)),
    (Fault::CutOff, Some(Behavior::FalseSuccess)),
    (Fault::CutOff, Some(Behavior::LoginRejected)),
    (Fault::PowerOff, Some(Behavior::Slow)),
    (Fault::PowerOff, Some(Behavior::Unresponsive)),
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

    async fn inject(self, stage: &ScenarioContext, host: HostId) -> Result<()> {
        match self {
            Fault::PowerOff => stage.power(host, PowerAction::Off).await,
            Fault::CutOff => {
                let load = "for i in 1 2; do setsid timeout 45 sh -c 'while :; do :; done' >/dev/null 2>&1 & done";
                stage.sh(host, load).await?;
                stage.change_link(host, LinkChange::Cut).await
            }
            Fault::HostdStopped => stage.sh(host, "service hostd stop").await.map(drop),
            Fault::Stalled => stage.power(host, PowerAction::Stall).await,
            Fault::Paused => stage.power(host, PowerAction::Pause).await,
        }
    }

    /// A fence device may have power-cycled the host, in which case only its network needs repair.
    async fn repair(self, stage: &ScenarioContext, host: HostId, has_device: bool) -> Result<()> {
        if has_device {
            stage.change_link(host, LinkChange::Heal).await?;
            return stage.power(host, PowerAction::On).await;
        }
        match self {
            Fault::PowerOff => stage.power(host, PowerAction::On).await,
            Fault::CutOff => stage.change_link(host, LinkChange::Heal).await,
            Fault::HostdStopped => stage.sh(host, "service hostd start").await.map(drop),
            Fault::Stalled => stage.power(host, PowerAction::Unstall).await,
            Fault::Paused => stage.power(host, PowerAction::Resume).await,
        }
    }
}

/// `only` restricts the run to one fault.
pub(crate) async fn run(
    stage: &mut ScenarioContext,
    runs: u32,
    fence_devices: bool,
    only_fault: Option<Fault>,
) -> Result<()> {
    stage.enable_watchdogs().await?;
    stage.form_ready_cluster().await?;
    let first_host = HostId(1);
    let devices = match fence_devices {
        true => Some(FenceDevices::install(stage, first_host, stage.hosts()).await?),
        false => None,
    };
    let all_cases: &[Case] = if devices.is_some() { &POWER_FENCING_CASES } else { &LEASE_CASES };
    let cases: Vec<Case> = all_cases
        .iter()
        .copied()
        .filter(|(fault, _)| only_fault.is_none_or(|only_fault| only_fault == *fault))
        .collect();
    ensure!(!cases.is_empty(), "this fault requires --fence-devices");
    let mut guests = Vec::new();
    for (number, disk) in DISKS.iter().enumerate() {
        let guest_spec = GuestSpec { vcpus: 1, disks: &[disk], address: None, has_agent: false, is_ha: true };
        guests.push(Guest::define(stage, first_host, &format!("db{number}"), &guest_spec).await?);
    }
    // Start with the leader's host: the site must elect a new leader before the lease timeout starts.
    let leader = stage.leader(first_host).await?;
    for guest in &guests {
        guest.start(stage, first_host, leader).await?;
    }
    stage.echo_commands = false;
    let since_ns = stage.now_ns();
    let mut failover_seconds: Vec<Vec<f64>> = vec![Vec::new(); cases.len()];
    for run in 0..runs as usize {
        let (fault, behavior) = cases[run % cases.len()];
        if let (Some(devices), Some(behavior)) = (&devices, behavior) {
            devices.set_behavior(behavior);
        }
        failover_seconds[run % cases.len()].push(lose_busiest_host(stage, &guests, (fault, behavior)).await?);
        if let Some(devices) = &devices {
            devices.set_behavior(Behavior::Healthy);
        }
        wait_for_recovery(stage, &guests).await?;
        // A leader that was elected while the devices lied has disqualified them.
        for host in stage.hosts().filter(|_| behavior == Some(Behavior::FalseSuccess)) {
            fence_device::verify(stage, first_host, host).await?;
        }
    }
    let mut table = ResultTable::default();
    for (case, mut took_s) in cases.iter().zip(failover_seconds).filter(|(_, took_s)| !took_s.is_empty()) {
        table.add_durations_with_target(
            &format!("{} -> last guest is started elsewhere", case_name(*case)),
            &mut took_s,
            FAILOVER_TARGET_S,
        );
    }
    let mut changes = 0;
    for disk in DISKS {
        changes += check_single_writer(&stage.disk_writes(disk)?, since_ns)
            .with_context(|| format!("{disk} had two writers"))?;
    }
    table.row("disk writer changes (never back to an older writer)", changes.to_string(), "");
    table.print();
    Ok(())
}

fn case_name((fault, behavior): Case) -> String {
    match behavior {
        None => fault.name().to_owned(),
        Some(behavior) => format!("{}, its fence device {}", fault.name(), format!("{behavior:?}").to_lowercase()),
    }
}

/// Fails the host with the most guests and returns the seconds until the last is placed elsewhere. Waits until they
/// write there, then restores the host.
async fn lose_busiest_host(stage: &ScenarioContext, guests: &[Guest], case: Case) -> Result<f64> {
    let (fault, behavior) = case;
    let guest_hosts = hosts_of(stage, HostId(1), guests).await?;
    let lost_host =
        stage.hosts().max_by_key(|host| guest_hosts.iter().filter(|guest_host| *guest_host == host).count());
    let lost_host = lost_host.context("a lab has hosts")?;
    let via = stage.hosts().find(|host| *host != lost_host).context("a lab has three hosts")?;
    let affected_guests: Vec<_> =
        guests.iter().zip(&guest_hosts).zip(DISKS).filter(|((_, guest_host), _)| **guest_host == lost_host).collect();
    stage.log_step(&format!("{lost_host} is lost under {} guests: {}", affected_guests.len(), case_name(case)));
    fault.inject(stage, lost_host).await?;
    let lost_ns = stage.now_ns();
    let are_all_placed = async || Ok((!hosts_of(stage, via, guests).await?.contains(&lost_host)).then_some(()));
    stage.wait_until(&format!("the guests of {lost_host} have other hosts"), PLACEMENT_TIMEOUT, are_all_placed).await?;
    let last_ns = stage.now_ns();
    if behavior.is_some() {
        let host_view = stage.quorate_json(via, &["host", "show", &lost_host.to_string()]).await?;
        println!(
            "  `quorate host show {lost_host}`: {}; {}",
            host_view["item"]["fencing"], host_view["item"]["power_order"]
        );
    }
    for ((guest, _), disk) in &affected_guests {
        let is_from_other_host = |write: &DiskWrite| write.t_ns > lost_ns && write.host != lost_host.0;
        let writes = async || Ok(stage.disk_writes(disk)?.into_iter().find(is_from_other_host));
        let write = stage.wait_until(&format!("{} writes elsewhere", guest.name), GUEST_BOOT_TIMEOUT, writes).await?;
        println!("  {} writes on host{} after {:.1} s", guest.name, write.host, (write.t_ns - lost_ns) as f64 / 1e9);
    }
    if fault == Fault::Stalled {
        tokio::time::sleep(STALL_DURATION.saturating_sub(Duration::from_nanos(stage.now_ns() - lost_ns))).await;
    }
    fault.repair(stage, lost_host, behavior.is_some()).await?;
    Ok((last_ns - lost_ns) as f64 / 1e9)
}

/// The host of each guest. A query for each would add seconds to the measured time, because `via` is booting guests.
async fn hosts_of(stage: &ScenarioContext, via: HostId, guests: &[Guest]) -> Result<Vec<HostId>> {
    let vm_list = stage.quorate_json(via, &["vm", "list"]).await?;
    let vms = vm_list["items"].as_array().context("`vm list` lists nothing")?;
    let host_of = |guest: &Guest| -> Result<HostId> {
        let name = vms.iter().find(|vm| vm["id"] == guest.id).and_then(|vm| vm["host_name"].as_str());
        name.with_context(|| format!("{} has no host", guest.name))?.parse().map_err(anyhow::Error::msg)
    };
    guests.iter().map(host_of).collect()
}

/// Waits until all hosts and guests are up.
async fn wait_for_recovery(stage: &ScenarioContext, guests: &[Guest]) -> Result<()> {
    for host in stage.hosts() {
        stage.wait_for_hostd(host).await?;
    }
    stage.wait_for_voters(stage.host_count()).await?;
    stage.wait_until_hosts_up().await?;
    for guest in guests {
        guest.wait_for_status(stage, HostId(1), "Up", Duration::from_secs(120)).await?;
    }
    Ok(())
}
