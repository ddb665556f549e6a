//! End-to-end scenarios (`lab demo` and `lab show NAME`) that measure the product's guarantees.
//!
//! A scenario drives hosts through the `quorate` CLI, injects power, network and disk faults, and trusts only evidence
//! from outside the hosts: console lines and disk writes timestamped by the lab. It ends with a table of measurements
//! and `NAME: ok`, or with the first violated guarantee.
//!
//! [`stage`] is the shared harness.

mod agent;
pub mod beside;
mod clocks;
mod demo;
mod domains;
mod failover;
mod fence_device;
mod firmware;
mod first_boot;
mod first_guest;
mod guest;
mod host_loss;
mod import;
mod install;
mod installer;
mod join;
mod lease;
mod memory;
mod migrate;
mod migrate_failures;
mod minority;
mod netboot;
mod plug;
mod portal;
mod poweroff;
pub mod probe;
mod readme;
mod reboot;
mod recover;
mod restart;
mod screen;
mod stage;
mod storage;
mod storm;
mod suspend;
mod table;
mod uefi;
mod viewer;

use anyhow::{Context, Result, ensure};

use self::install::Extra;
use crate::machine::AcceleratorChoice;
use crate::paths::LabDir;
use crate::state::{HostId, System};

/// The scenarios of `lab show`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Story {
    /// Three hosts, a guest, and the loss of the leader.
    Demo,
    /// Run the README's first cluster on three Debian hosts with systemd, then upgrade it.
    Install,
    /// Like `install`, plus disks on NFS and a LUN, a snapshot and a migration.
    InstallStorage,
    /// Like `install`, plus an installer ISO and a host reboot under five guests.
    Reboot,
    /// Host joins, rejected tokens, and a search for leaked secrets.
    Join,
    /// A Linux guest: console, vCPUs, ACPI shutdown, disk.
    Guest,
    /// cloud-init sets the hostname, SSH key and address of a Debian disk.
    FirstBoot,
    /// The UEFI half of `first-boot`, on one host.
    UefiBoot,
    /// UEFI variables stay consistent during writes, migration and host loss.
    Uefi,
    /// Import and boot libvirt, Proxmox VE and VMware VMs (only one with `--runs 1`), then boot an installer ISO.
    Import,
    /// A VM with an empty disk boots from the network.
    Netboot,
    /// A VNC session survives migrations.
    Screen,
    /// The QEMU guest agent: guest information, command execution, freezing.
    Agent,
    /// A guest on a qcow2 image over a base, and one whose storage is full.
    Storage,
    /// Storage domains of each type on Debian hosts: snapshots, thin growth, the loss of the SPM, imports.
    Domains,
    /// Debian hosts lose the network and their NFS server for a minute, with fencing armed and disarmed.
    Outage,
    /// Live-migrate a guest back and forth between two hosts.
    Migrate,
    /// The source, the target or the leader loses power during a migration.
    MigrateFailures,
    /// Hot-plug a disk and a NIC, migrate, and unplug them.
    Plug,
    /// HA guests restart elsewhere after a host loss, and no disk has two writers.
    HostLoss,
    /// Three of five hosts become unreachable at once; then fencing is disarmed.
    Storm,
    /// Suspend a guest to disk, power-cycle its host, and resume it.
    Suspend,
    /// hostd dies or restarts under a guest, and during starts.
    Restart,
    /// The leader loses power.
    Failover,
    /// A host is partitioned: its lease guests pause in time and resume later.
    Lease,
    /// Two of three hosts are partitioned for a minute.
    Minority,
    /// All hosts lose power at once during writes.
    Poweroff,
    /// Recover the cluster after the permanent loss of two of three hosts.
    Recover,
    /// Advance all clocks by 400 days, then stop hostd for two years.
    Clocks,
    /// Benchmark the VMM against QEMU with the same guest on one host.
    Beside,
    /// Compare the firmware boot times of the VMM and QEMU.
    Firmware,
}

impl Story {
    fn hosts(self) -> u8 {
        match self {
            // The fourth host forms a second cluster.
            Story::Join => 4,
            Story::Storm => 5,
            Story::Beside | Story::Firmware | Story::Import | Story::Netboot | Story::UefiBoot => 1,
            _ => 3,
        }
    }

    fn system(self) -> System {
        match self {
            Story::Beside | Story::Firmware => System::SmallWithQemu,
            Story::Install | Story::Reboot => System::Debian,
            Story::Domains | Story::Outage | Story::InstallStorage => System::DebianWithStorage,
            _ => System::Small,
        }
    }

    /// With two CPUs the emulator often hangs hosts that run guests; with one it rarely does.
    fn cpus(self) -> u32 {
        match self {
            Story::Demo
            | Story::Guest
            | Story::Install
            | Story::InstallStorage
            | Story::Reboot
            | Story::FirstBoot
            | Story::UefiBoot
            | Story::Uefi
            | Story::Screen
            | Story::Import
            | Story::Netboot
            | Story::Firmware
            | Story::Agent
            | Story::Domains
            | Story::Outage
            | Story::Storage => 1,
            Story::Migrate | Story::MigrateFailures | Story::Plug | Story::Suspend | Story::HostLoss | Story::Storm => {
                1
            }
            // Keeps the timings comparable with earlier measurements.
            _ => 2,
        }
    }
}

/// Scenario options.
#[derive(Debug, Clone, clap::Args)]
pub struct StoryOptions {
    #[arg(long, value_enum, default_value = "auto")]
    pub accel: AcceleratorChoice,
    /// CPUs per host [default: depends on the scenario].
    #[arg(long)]
    pub cpus: Option<u32>,
    /// Number of repetitions, for scenarios that repeat.
    #[arg(long)]
    pub runs: Option<u32>,
    /// One-way delay between all hosts, in milliseconds (scenario `failover`).
    #[arg(long, default_value_t = 0)]
    pub delay_ms: u32,
    /// Hang the leader's disk instead of powering it off (scenario `failover`).
    #[arg(long)]
    pub hang: bool,
    /// Give each host a fence device (scenario `host-loss`).
    #[arg(long)]
    pub fence_devices: bool,
    /// Inject only this fault (scenario `host-loss`).
    #[arg(long, value_enum)]
    pub blow: Option<host_loss::Blow>,
    /// Run only these comma-separated parts (scenario `domains`).
    #[arg(long, value_enum, value_delimiter = ',')]
    pub parts: Vec<domains::Part>,
    /// Make disks acknowledge FLUSH without persisting data. Power-loss scenarios must then fail.
    #[arg(long)]
    pub ignore_flush: bool,
    /// Leave the lab running afterwards.
    #[arg(long)]
    pub keep: bool,
}

/// Runs scenarios on a fresh lab, then shuts it down.
pub async fn tell(dir: &LabDir, scenarios: &[Story], options: &StoryOptions) -> Result<()> {
    let needs = |scenario: &Story| (scenario.system(), options.cpus.unwrap_or(scenario.cpus()));
    let first = scenarios.first().context("no scenario given")?;
    let (system, cpus) = needs(first);
    ensure!(
        scenarios.iter().all(|scenario| needs(scenario) == (system, cpus)),
        "these scenarios need different lab configurations"
    );
    let hosts = match (scenarios, &options.parts[..]) {
        ([Story::Domains], [domains::Part::Multipath]) => 2,
        _ => scenarios.iter().map(|scenario| scenario.hosts()).max().unwrap_or_default(),
    };
    let mut stage = stage::Stage::set(dir, hosts, cpus, system, options).await?;
    let mut result = Ok(());
    for scenario in scenarios {
        if scenario != first && result.is_ok() {
            result = stage.clear().await;
        }
        if result.is_ok() {
            result = run_one(&mut stage, *scenario, options).await;
        }
        if let (Ok(()), Some(name)) = (&result, clap::ValueEnum::to_possible_value(scenario)) {
            println!("\n{}: ok", name.get_name());
        }
    }
    stage.leave(result, options.keep).await
}

async fn run_one(stage: &mut stage::Stage, scenario: Story, options: &StoryOptions) -> Result<()> {
    let runs = |default: u32| options.runs.unwrap_or(default);
    let result = match scenario {
        Story::Demo => demo::tell(stage).await,
        Story::Install => install::tell(stage, Extra::None).await,
        Story::InstallStorage => install::tell(stage, Extra::SharedStorage).await,
        Story::Reboot => install::tell(stage, Extra::InstallerAndReboot).await,
        Story::Join => join::tell(stage).await,
        Story::Guest => first_guest::tell(stage).await,
        Story::FirstBoot => first_boot::tell(stage, HostId(2), Some(HostId(3))).await,
        Story::UefiBoot => first_boot::tell(stage, HostId(1), None).await,
        Story::Uefi => uefi::tell(stage, runs(200)).await,
        Story::Import => import::tell(stage, options.runs == Some(1)).await,
        Story::Netboot => netboot::tell(stage).await,
        Story::Screen => screen::tell(stage, runs(20)).await,
        Story::Agent => agent::tell(stage).await,
        Story::Migrate => migrate::tell(stage, runs(10)).await,
        Story::MigrateFailures => migrate_failures::tell(stage, runs(12)).await,
        Story::HostLoss => host_loss::tell(stage, runs(20), options.fence_devices, options.blow).await,
        Story::Storm => storm::tell(stage).await,
        Story::Plug => plug::tell(stage).await,
        Story::Suspend => suspend::tell(stage).await,
        Story::Storage => storage::tell(stage).await,
        Story::Domains => domains::tell(stage, &options.parts, runs(50)).await,
        Story::Outage => domains::outage::run(stage).await,
        Story::Restart => restart::tell(stage, runs(50)).await,
        Story::Failover => failover::tell(stage, runs(20), options).await,
        Story::Lease => lease::tell(stage, runs(20)).await,
        Story::Minority => minority::tell(stage).await,
        Story::Recover => recover::tell(stage).await,
        Story::Clocks => clocks::tell(stage).await,
        Story::Beside => beside::tell(stage, runs(5)).await,
        Story::Firmware => firmware::tell(stage, runs(5)).await,
        Story::Poweroff => poweroff::tell(stage, runs(20)).await,
    };
    match result {
        Ok(()) if options.ignore_flush => anyhow::bail!("the disks ignored FLUSH, but no data loss was detected"),
        Ok(()) => stage.vmms_are_light().await,
        result => result,
    }
}
